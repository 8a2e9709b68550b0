//! Decides when the folders of deleted partitions are removed.

use std::collections::BTreeMap;
use std::time::SystemTime;

/// The schedule of removals. A folder is due a delay after this process has first seen it.
#[derive(Default, Debug)]
pub struct Sweep {
    /// The uptime at which each folder was first seen, by the folder's name.
    first_seen_ms: BTreeMap<String, u64>,
    /// The data directory's modification time before each of the last two listings. One listing is
    /// not enough, because a rename in the same tick of the kernel's clock keeps that time.
    listed_times: [Option<SystemTime>; 2],
}

impl Sweep {
    /// Whether a data directory with this modification time is known to have nothing to remove.
    pub(crate) fn is_idle(&self, modified: Option<SystemTime>) -> bool {
        let is_unchanged = modified.is_some() && self.listed_times == [modified, modified];
        is_unchanged && self.first_seen_ms.is_empty()
    }

    /// Takes the modification time that the data directory had before a listing.
    pub(crate) fn note_listing(&mut self, modified: Option<SystemTime>) {
        let [_, previous] = self.listed_times;
        self.listed_times = [previous, modified];
    }

    /// Takes the names of the folders that exist at `uptime_ms`, and returns those that are due.
    pub fn due(&mut self, names: &[String], uptime_ms: u64, delay_ms: u64) -> Vec<String> {
        self.first_seen_ms.retain(|name, _| names.contains(name));
        let mut due_names = Vec::new();
        for name in names {
            let first_seen_ms = *self.first_seen_ms.entry(name.clone()).or_insert(uptime_ms);
            if delay_ms <= uptime_ms - first_seen_ms {
                due_names.push(name.clone());
            }
        }
        due_names
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_unchanged_directory_without_deleted_partitions_is_listed_twice() {
        let mut sweep = Sweep::default();
        let mut listings = |seconds: Option<u64>, names: &[String]| {
            let modified =
                seconds.map(|seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
            let mut count = 0;
            while count < 10 && !sweep.is_idle(modified) {
                sweep.note_listing(modified);
                sweep.due(names, 0, 60);
                count += 1;
            }
            count
        };
        assert_eq!(listings(None, &[]), 10);
        assert_eq!(listings(Some(1), &[]), 2);
        assert_eq!(listings(Some(2), &["a".to_owned()]), 10);
        assert_eq!(listings(Some(3), &[]), 2);
    }

    #[test]
    fn deleted_partitions_are_due_a_delay_after_they_were_seen() {
        let mut sweep = Sweep::default();
        let names = ["a".to_owned(), "b".to_owned()];
        assert!(sweep.due(&names[..1], 0, 60).is_empty());
        assert!(sweep.due(&names, 59, 60).is_empty());
        assert_eq!(sweep.due(&names, 60, 60), ["a"]);
        assert_eq!(sweep.due(&names[1..], 119, 60), ["b"]);
    }
}
