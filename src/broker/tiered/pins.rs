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

use super::document::{self, Unreadable};
use crate::bucket::{Bucket, BucketError, Location, Object};
use crate::format::remote::RemotePartition;
use crate::units::Offset;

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
    revision: u64,
}

/// The segments of one partition that a finished backup has pinned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PinnedRange {
    /// The pin's key.
    pub key: String,
    /// The base offsets of the segments.
    pub bases: Range<u64>,
}

/// Why a server reads the pins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// The server only wants to know whether they have changed.
    Watching,
    /// The server is about to delete the segments that no pin keeps.
    Deleting,
}

/// Why the pins are not known. Nothing may be deleted then.
#[derive(Debug, thiserror::Error)]
pub enum PinError {
    /// The store did not answer.
    #[error(transparent)]
    Store(#[from] BucketError),
    /// The pin with this URL cannot be decoded.
    #[error(
        "{0} {1}, so the segments that its backup needs are unknown; take a new backup, then \
         delete that object"
    )]
    Unreadable(String, Unreadable),
}

struct Seen {
    object: Object,
    backup: Backup,
    /// Whether the pin has neither expired nor lapsed.
    is_in_force: bool,
}

enum Backup {
    Running { unchanged_since: Instant },
    Finished(Pin),
}

impl Pins {
    /// Lists the pins, and downloads those that have changed.
    ///
    /// # Errors
    /// [`PinError`].
    pub fn refresh(&mut self, bucket: &Bucket, purpose: Purpose) -> Result<(), PinError> {
        let mut objects = bucket.list(PREFIX)?;
        if purpose == Purpose::Deleting {
            // Deletion cannot be undone, so a pin is gone only if a second listing lacks it too.
            objects.extend(bucket.list(PREFIX)?);
        }
        let by_key = objects.into_iter().map(|object| (object.key.clone(), object));
        let listed = BTreeMap::from_iter(by_key);
        let count = self.seen.len();
        self.seen.retain(|key, seen| listed.get(key) == Some(&seen.object));
        if self.seen.len() < count {
            self.revision += 1;
        }
        for (key, object) in listed {
            if !self.seen.contains_key(&key)
                && let Some(backup) = Backup::read(bucket, &key)?
            {
                self.seen.insert(key, Seen { object, backup, is_in_force: true });
                self.revision += 1;
            }
        }
        self.judge(Instant::now(), &|pin| pin.has_lapsed(bucket));
        Ok(())
    }

    /// A number that grows whenever a pin comes, changes, goes, expires or lapses.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether a backup is running, which may list any segment.
    pub fn is_backup_running(&self) -> bool {
        self.running_keys().next().is_some()
    }

    /// The ranges of a partition that finished backups have pinned.
    pub fn ranges(&self, partition: &RemotePartition) -> Vec<PinnedRange> {
        self.ranges_under(&partition.prefix())
    }

    /// Tells the operator that a finished backup's pin keeps expired segments of these partitions.
    pub fn explain_finished(
        &self,
        prefix: &Location,
        key: &str,
        partitions: &[&RemotePartition],
    ) -> Option<String> {
        let Backup::Finished(pin) = &self.seen.get(key)?.backup else { return None };
        let (first, others) = partitions.split_first()?;
        let names = match others.len() {
            0 => first.to_string(),
            count => format!("{first} and {count} more"),
        };
        let destination = pin.destination.clone().unwrap_or_else(|| prefix.to_string());
        Some(format!(
            "The pin {prefix}/{} delays the deletion of expired objects of {names}, because the \
             backup {}/{} needs them. They go after that backup. If it was removed by hand, delete \
             the pin too.",
            key.escape_debug(),
            destination.escape_debug(),
            pin.list.escape_debug()
        ))
    }

    /// Tells the operator that running backups delay all deletions. Returns one sentence per pin,
    /// by the pin's key.
    pub fn explain_running(&self, prefix: &Location) -> BTreeMap<String, String> {
        let explain = |key: &String| {
            let sentence = format!(
                "The pin {prefix}/{} delays all deletions while its backup runs. The pin of a \
                 killed backup expires after five minutes.",
                key.escape_debug()
            );
            (key.clone(), sentence)
        };
        self.running_keys().map(explain).collect()
    }

    /// Decides which pins are in force. Those after a destination's oldest backup stay so without a
    /// call of `has_lapsed`, which costs a request.
    fn judge(&mut self, now: Instant, has_lapsed: &dyn Fn(&Pin) -> bool) {
        let mut kept_destinations = HashSet::new();
        for seen in self.seen.values_mut() {
            let is_in_force = match &seen.backup {
                Backup::Running { unchanged_since } => {
                    now.saturating_duration_since(*unchanged_since) < RUNNING_EXPIRES_AFTER
                }
                Backup::Finished(pin) if kept_destinations.contains(&pin.destination) => true,
                Backup::Finished(pin) if has_lapsed(pin) => false,
                Backup::Finished(pin) => {
                    kept_destinations.insert(pin.destination.clone());
                    true
                }
            };
            if is_in_force != seen.is_in_force {
                seen.is_in_force = is_in_force;
                self.revision += 1;
            }
        }
    }

    fn running_keys(&self) -> impl Iterator<Item = &String> {
        let is_running =
            |seen: &Seen| seen.is_in_force && matches!(seen.backup, Backup::Running { .. });
        self.seen.iter().filter(move |(_, seen)| is_running(seen)).map(|(key, _)| key)
    }

    fn ranges_under(&self, partition_prefix: &str) -> Vec<PinnedRange> {
        let mut ranges = Vec::new();
        for (key, seen) in &self.seen {
            if seen.is_in_force
                && let Backup::Finished(pin) = &seen.backup
                && let Some(bases) = pin.bases.get(partition_prefix)
            {
                ranges.push(PinnedRange { key: key.clone(), bases: bases.clone() });
            }
        }
        ranges
    }
}

impl PinnedRange {
    /// Whether the segments with this base offset are pinned.
    pub fn contains(&self, base: Offset) -> bool {
        self.bases.contains(&base.0)
    }
}

impl Backup {
    /// Returns `None` if a backup has deleted the pin since the listing.
    fn read(bucket: &Bucket, key: &str) -> Result<Option<Backup>, PinError> {
        if key.ends_with(RUNNING_SUFFIX) {
            return Ok(Some(Backup::Running { unchanged_since: Instant::now() }));
        }
        let Some(bytes) = bucket.get(key, PIN_BYTES_MAX)? else { return Ok(None) };
        match document::decode(&bytes) {
            Ok(pin) => Ok(Some(Backup::Finished(pin))),
            Err(why) => {
                let url = format!("{}/{}", bucket.location(), key.escape_debug());
                Err(PinError::Unreadable(url, why))
            }
        }
    }
}

impl Pin {
    /// Whether the backup's file list is known to be gone. A backup that the server cannot reach
    /// counts as still existing.
    fn has_lapsed(&self, bucket: &Bucket) -> bool {
        let location = match &self.destination {
            Some(url) => Location::of(Path::new(url)).ok().flatten(),
            None => Some(bucket.location().clone()),
        };
        location.is_some_and(|location| bucket.lacks(&location, &self.list))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(pins: &mut Pins, key: &str, backup: Backup) {
        let object =
            Object { key: key.to_owned(), bytes: 1, modified_ms: 5, md5: None, is_archived: false };
        pins.seen.insert(key.to_owned(), Seen { object, backup, is_in_force: true });
    }

    #[test]
    fn a_running_backup_holds_all_until_its_pin_expires() {
        let began = Instant::now();
        let mut pins = Pins::default();
        add(&mut pins, "a.running", Backup::Running { unchanged_since: began });
        pins.judge(began + RUNNING_EXPIRES_AFTER / 2, &|_| true);
        assert!(pins.is_backup_running());
        assert_eq!(pins.revision(), 0);
        pins.judge(began + RUNNING_EXPIRES_AFTER, &|_| true);
        assert!(!pins.is_backup_running());
        assert_eq!(pins.revision(), 1);
    }

    #[test]
    fn only_the_pins_of_removed_backups_lapse() {
        let mut pins = Pins::default();
        for (key, list) in [("a-1", "gone"), ("a-2", "kept"), ("a-3", "kept"), ("b-1", "gone")] {
            let pin = Pin {
                destination: Some(key[..1].to_owned()),
                list: list.to_owned(),
                bases: BTreeMap::from([("p/".to_owned(), 0..8)]),
            };
            add(&mut pins, key, Backup::Finished(pin));
        }
        pins.judge(Instant::now(), &|pin| pin.list == "gone");
        let keys = Vec::from_iter(pins.ranges_under("p/").into_iter().map(|range| range.key));
        assert_eq!(keys, ["a-2", "a-3"]);
        assert_eq!(pins.ranges_under("q/"), []);
        assert!(!pins.is_backup_running());
    }
}
