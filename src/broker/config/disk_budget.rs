//! Fits the server's own files, the commit journals and the reserve, to a small file system.
//!
//! By default they take at most a quarter of it. That depends on its size and not on its free
//! space, so every start comes to the same sizes. Sizes that are given stay.

use super::{ServerConfig, WRITE_CACHE_BYTES_DEFAULT};
use crate::shard::JournalMode;
use crate::units::{ByteCount, u64_of};

const JOURNAL: &str = "journal.bytes";
const RESERVE: &str = "uringlog.reserve.bytes";
const MIB: u64 = 1 << 20;

/// The server's own files may take the file system's size divided by this number.
const DISK_DIVISOR: u64 = 4;
/// The reserve grows by at most this much for records that are only in the journals.
const UNWRITTEN_BYTES_MAX: u64 = 128 * MIB;

/// The outcome of [`ServerConfig::fit_disk`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct DiskBudget {
    /// The settings whose defaults were lowered, with the values in force.
    pub defaults: Vec<(&'static str, String)>,
    /// The room that the defaults have left for unwritten records.
    unwritten_room: Option<u64>,
    advice: Option<String>,
}

impl ServerConfig {
    /// Lowers the default sizes for a file system of `disk_bytes`. Call it after
    /// [`ServerConfig::fit_memory`], which sizes the write cache.
    pub fn fit_disk(&mut self, disk_bytes: ByteCount, shards: usize) {
        let budget = disk_bytes.0 / DISK_DIVISOR;
        let journals = if self.journal.mode == JournalMode::Never { 0 } else { u64_of(shards) };
        let needed = |config: &ServerConfig| config.reserve_bytes.0 + config.for_journals(journals);
        if needed(self) <= budget {
            return;
        }

        // A full disk needs the reserve more than large journals, so the reserve keeps half.
        self.lower_reserve(budget / 2);
        if !self.is_given(JOURNAL) {
            while MIB < self.journal.bytes.0 && budget < needed(self) {
                self.journal.bytes.0 -= MIB;
            }
            self.disk.defaults.push((JOURNAL, self.journal.bytes.0.to_string()));
            self.lower_reserve(budget.saturating_sub(self.for_journals(journals)));
            let fixed_bytes = journals * self.journal.bytes.0 + self.reserve_bytes.0;
            self.disk.unwritten_room = Some(budget.saturating_sub(fixed_bytes));
        }
        if !self.is_given(RESERVE) {
            self.disk.defaults.push((RESERVE, self.reserve_bytes.0.to_string()));
        }

        if budget < needed(self) {
            let journal_bytes = ByteCount(journals * self.journal.bytes.0);
            self.disk.advice = advice_on_journals(journal_bytes, disk_bytes);
        }
    }

    /// Advice for a full disk, if the commit journals take too much of it.
    pub fn journal_advice(&self) -> Option<&str> {
        self.disk.advice.as_deref()
    }

    /// The disk space that the records in the write caches of all shards may need after a crash.
    pub fn unwritten_bytes_max(&self, shards: u64) -> ByteCount {
        let cache = self.write_cache_bytes_max.unwrap_or(ByteCount(WRITE_CACHE_BYTES_DEFAULT));
        // Logs are synced in turn, so their files lack at most about half of what a journal holds.
        let bytes = cache.0.min(shards * self.journal.bytes.0) / 2;
        ByteCount(bytes.min(UNWRITTEN_BYTES_MAX).min(self.disk.unwritten_room.unwrap_or(u64::MAX)))
    }

    /// The bytes of the journals, and of the part of the reserve that covers their records.
    fn for_journals(&self, journals: u64) -> u64 {
        let is_reserved = 0 < self.reserve_bytes.0;
        let covered_bytes = if is_reserved { self.unwritten_bytes_max(journals).0 } else { 0 };
        journals * self.journal.bytes.0 + covered_bytes
    }

    fn lower_reserve(&mut self, bytes: u64) {
        if !self.is_given(RESERVE) {
            let whole_bytes = (bytes / MIB).max(1) * MIB;
            self.reserve_bytes = self.reserve_bytes.min(ByteCount(whole_bytes));
        }
    }
}

/// Advice for journals that take this much of a disk, unless they fit the budget.
pub fn advice_on_journals(journal_bytes: ByteCount, disk_bytes: ByteCount) -> Option<String> {
    // The reserve adds about half of the journals' size.
    let is_excessive = disk_bytes.0 / DISK_DIVISOR < journal_bytes.0 + journal_bytes.0 / 2;
    is_excessive.then(|| {
        format!(
            "the commit journals take {} of the disk's {} MiB; a restart with a lower {JOURNAL} \
             or fewer shards frees space and loses no record",
            journal_bytes.0 / MIB,
            disk_bytes.0 / MIB
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    fn fitted(disk_mib: u64, shards: usize, set: &[&str]) -> ServerConfig {
        let set = set.iter().copied().map(str::to_owned).collect();
        let mut config = ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid");
        config.fit_disk(ByteCount(disk_mib * MIB), shards);
        config
    }

    /// Checks the MiB of a journal, of the reserve and for unwritten records, and whether there is
    /// advice.
    fn check(disk_mib: u64, shards: usize, set: &[&str], expected: ([u64; 3], bool)) {
        let config = fitted(disk_mib, shards, set);
        let unwritten = config.unwritten_bytes_max(u64_of(shards));
        let sizes = [config.journal.bytes, config.reserve_bytes, unwritten];
        assert_eq!((sizes.map(|bytes| bytes.0 / MIB), config.journal_advice().is_some()), expected);
        assert_eq!(config.value(JOURNAL), Some(config.journal.bytes.0.to_string().as_str()));
        assert_eq!(config.value(RESERVE), Some(config.reserve_bytes.0.to_string().as_str()));
    }

    #[test]
    fn sizes_that_fit_a_quarter_stay_and_others_shrink() {
        check(832, 2, &[], ([64, 16, 64], false));
        check(828, 2, &[], ([63, 16, 63], false));
        check(280, 4, &[], ([9, 16, 18], false));
        check(40, 8, &[], ([1, 1, 1], false));
        check(16, 8, &[], ([1, 1, 0], true));
    }

    #[test]
    fn given_sizes_are_obeyed() {
        check(280, 4, &["journal.bytes=67108864"], ([64, 16, 128], true));
        check(280, 4, &["uringlog.reserve.bytes=41943040"], ([5, 40, 10], false));
        check(280, 4, &["uringlog.reserve.bytes=0"], ([17, 0, 2], false));
    }

    #[test]
    fn the_defaults_fit_wherever_the_smallest_files_do() {
        for shards in 1..=16 {
            for disk_mib in (4 * (shards + 1)..3_000).step_by(37) {
                let config = fitted(disk_mib, usize::try_from(shards).expect("small"), &[]);
                let bytes = config.reserve_bytes.0 + config.for_journals(shards);
                assert!(bytes <= disk_mib * MIB / 4, "{shards} shards on {disk_mib} MiB");
            }
        }
    }
}
