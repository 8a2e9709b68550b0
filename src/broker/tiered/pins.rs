//! Pins are objects under the tiered prefix that keep the segments of backups from being deleted.
//!
//! ```text
//! uringlog-pins/DESTINATION-NUMBER            the segments that one backup lists
//! uringlog-pins/DESTINATION-RUN-N.running     all segments, while a backup runs and renews it
//! ```
//!
//! `DESTINATION` is a hash of the backups' location. Backups write and delete the pins, and a
//! server only reads them.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::document;
use crate::bucket::{Bucket, Location, Object};
use crate::format::remote::RemotePartition;

/// The start of the pins' keys.
pub const PREFIX: &str = "uringlog-pins/";
/// The end of the key of a running backup's pin.
pub const RUNNING_SUFFIX: &str = ".running";

/// A running backup gives up long before its pin has been unchanged for this time.
const RUNNING_EXPIRES_AFTER: Duration = Duration::from_secs(300);
const PIN_BYTES_MAX: u64 = 64 << 20;

/// The content of a finished backup's pin.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Pin {
    /// The URL of the backups; `None` if they share the tiered prefix, and so move with it.
    pub destination: Option<String>,
    /// The key of the backup's file list there. The pin lapses if that object is gone.
    pub list: String,
    /// The base offsets of the pinned segments, by [`RemotePartition::prefix`].
    pub bases: BTreeMap<String, Range<u64>>,
}

/// A server's view of the pins.
#[derive(Default)]
pub struct Pins {
    seen: BTreeMap<String, Seen>,
}

struct Seen {
    object: Object,
    since: Instant,
    /// `None` for the pin of a running backup.
    pin: Option<Pin>,
    holds: bool,
}

impl Pins {
    /// Lists the pins, and downloads those that have changed.
    ///
    /// # Errors
    /// One line with the cause and the remedy. Nothing may be deleted then.
    pub fn refresh(&mut self, bucket: &Bucket) -> Result<(), String> {
        let mut listed = bucket.list(PREFIX).map_err(|it| it.to_string())?;
        // Deletion cannot be undone, so a pin is gone only if a second listing lacks it too.
        listed.extend(bucket.list(PREFIX).map_err(|it| it.to_string())?);
        let listed = BTreeMap::from_iter(listed.into_iter().map(|it| (it.key.clone(), it)));
        self.seen.retain(|key, it| listed.get(key) == Some(&it.object));
        for (key, object) in listed {
            if !self.seen.contains_key(&key) {
                self.seen.extend(Seen::read(bucket, object)?.map(|it| (key, it)));
            }
        }
        // The pins after a destination's oldest backup hold without a request.
        let mut kept = HashSet::new();
        for Seen { since, pin, holds, .. } in self.seen.values_mut() {
            *holds = match &*pin {
                None => since.elapsed() < RUNNING_EXPIRES_AFTER,
                Some(pin) => kept.contains(&pin.destination) || !pin.has_lapsed(bucket),
            };
            kept.extend(pin.as_ref().filter(|_| *holds).map(|it| it.destination.clone()));
        }
        Ok(())
    }

    /// Whether a backup is running, which may list any segment.
    pub fn hold_all(&self) -> bool {
        self.seen.values().any(|it| it.holds && it.pin.is_none())
    }

    /// The ranges of a partition's base offsets that finished backups have pinned.
    pub fn bases(&self, partition: &RemotePartition) -> Vec<Range<u64>> {
        let (prefix, holding) = (partition.prefix(), self.seen.values().filter(|it| it.holds));
        holding.filter_map(|it| it.pin.as_ref()?.bases.get(&prefix).cloned()).collect()
    }
}

impl Seen {
    /// Returns `None` if a backup has deleted the pin since the listing.
    fn read(bucket: &Bucket, object: Object) -> Result<Option<Seen>, String> {
        let (key, mut pin) = (&object.key, None);
        if !key.ends_with(RUNNING_SUFFIX) {
            let bytes = bucket.get(key, PIN_BYTES_MAX).map_err(|it| it.to_string())?;
            let Some(bytes) = bytes else { return Ok(None) };
            pin = Some(document::decode(&bytes).map_err(|why| {
                format!(
                    "{}/{} {why}, so the segments that its backup needs are unknown; take a new \
                     backup, then delete that object",
                    bucket.location(),
                    key.escape_debug()
                )
            })?);
        }
        Ok(Some(Seen { object, since: Instant::now(), pin, holds: true }))
    }
}

impl Pin {
    /// A backup that the server cannot reach counts as kept.
    fn has_lapsed(&self, bucket: &Bucket) -> bool {
        let location = match &self.destination {
            Some(url) => Location::of(Path::new(url)).ok().flatten(),
            None => Some(bucket.location().clone()),
        };
        location.is_some_and(|it| bucket.lacks(&it, &self.list))
    }
}
