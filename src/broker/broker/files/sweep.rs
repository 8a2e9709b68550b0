//! When what is left of deleted topics goes.

use std::collections::BTreeMap;
use std::time::SystemTime;

/// When the directories of deleted partitions are due for removal: a delay after they were first
/// seen, by this process.
#[derive(Default, Debug)]
pub struct Sweep {
    seen: BTreeMap<String, u64>,
    /// The data directory's modification time before each of the last two listings. One listing is
    /// not enough, because a rename in the same tick of the kernel's clock keeps that time.
    listed: [Option<SystemTime>; 2],
}

impl Sweep {
    /// Whether a data directory with this modification time is known to have nothing to remove.
    pub(crate) fn is_idle(&self, modified: Option<SystemTime>) -> bool {
        self.seen.is_empty() && modified.is_some() && self.listed == [modified; 2]
    }

    /// Takes the modification time that the data directory had before a listing.
    pub(crate) fn note_listing(&mut self, modified: Option<SystemTime>) {
        self.listed = [self.listed[1], modified];
    }

    /// Takes the names that are there so long after the start, and returns those that are due.
    pub fn due(&mut self, names: &[String], uptime_ms: u64, delay_ms: u64) -> Vec<String> {
        self.seen.retain(|name, _| names.contains(name));
        let is_due = |name: &&String| {
            let since = *self.seen.entry(String::clone(name)).or_insert(uptime_ms);
            delay_ms <= uptime_ms - since
        };
        names.iter().filter(is_due).cloned().collect()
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
            let modified = seconds.map(|it| SystemTime::UNIX_EPOCH + Duration::from_secs(it));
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
