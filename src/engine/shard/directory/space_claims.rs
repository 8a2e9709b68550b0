//! Compares the size limits of all shards' logs with the free space, and applies retention at once
//! to the logs that are short of space.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::log::log_manager::SpaceClaim;
use crate::logger;
use crate::units::ByteCount;

/// The limits must exceed the disk for this long before a warning. The free space is measured only
/// once a second, and new partitions open one by one.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The claims of all shards of a data directory.
#[derive(Default)]
pub(crate) struct SpaceClaims(pub(crate) Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) sum: SpaceClaim,
    exceeds_disk_since: Option<Instant>,
    /// The sum of the limits at the warning. Only lower limits that fit allow another warning.
    warned_bytes: Option<u128>,
}

impl State {
    pub(crate) fn warn_if_beyond(&mut self, free: ByteCount) {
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
