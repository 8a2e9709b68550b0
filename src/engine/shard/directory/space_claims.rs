//! Compares the size limits of all shards' logs with the free space.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::data_directory::DataDirectory;
use crate::log::manager::SpaceClaim;
use crate::logger;
use crate::units::ByteCount;

/// The limits must exceed the disk for this long before a warning. The free space is measured only
/// once a second, and new partitions open one by one.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The claims of all shards of a data directory.
#[derive(Default)]
pub(super) struct SpaceClaims(Mutex<State>);

#[derive(Default)]
struct State {
    sum: SpaceClaim,
    exceeds_disk_since: Option<Instant>,
    /// The sum of the limits at the warning. Only lower limits that fit allow another warning.
    warned_bytes: Option<u128>,
}

impl DataDirectory {
    /// Replaces a shard's claim. Returns the free space that its logs may count on.
    pub(crate) fn claim_space(&self, old_claim: SpaceClaim, claim: SpaceClaim) -> ByteCount {
        let free = self.reserve.free_space();
        let mut state = self.space_claims.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.sum.replace_part(old_claim, claim);
        state.warn_if_beyond(free);
        let is_short_for_all =
            self.reserve.is_disk_nearly_full() || u128::from(free.0) < state.sum.transition_bytes;
        if is_short_for_all { ByteCount(0) } else { free }
    }
}

impl State {
    fn warn_if_beyond(&mut self, free: ByteCount) {
        let needed_bytes = self.sum.bytes_max;
        let room_bytes = self.sum.used_bytes + u128::from(free.0);
        if needed_bytes <= room_bytes {
            self.exceeds_disk_since = None;
            self.warned_bytes.take_if(|warned_bytes| needed_bytes < *warned_bytes);
            return;
        }
        let since = self.exceeds_disk_since.get_or_insert_with(Instant::now);
        if self.warned_bytes.is_some() || since.elapsed() < WARN_AFTER {
            return;
        }
        self.warned_bytes = Some(needed_bytes);
        logger::warn!(
            "the size limits cannot fit the disk: the partitions with a limit may grow to {} MiB \
             together, and there is room for {} MiB. Add space, or give up older records with a \
             lower retention.bytes, which applies to each partition. For a tiered topic lower only \
             local.retention.bytes, which deletes nothing from the bucket. A segment that is large \
             already stays until newer ones reach the limit, or until it is trimmed",
            needed_bytes.div_ceil(1 << 20),
            room_bytes >> 20
        );
    }
}
