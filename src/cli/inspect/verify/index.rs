//! Index entries against the batches that they name, while these go by in order.

use std::io;
use std::path::{Path, PathBuf};

use super::finding::{Finding, Limited};
use crate::disk::log_file::read_whole;
use crate::format::index::{self, IndexError, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::scan::are_zeros;
use crate::internals::PendingEntries;
use crate::log::{Durability, LogConfig};
use crate::units::u64_of;

/// A file that is no `.log`, read whole; `None` when there is none.
///
/// # Errors
/// Why it can't be looked at.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, Finding> {
    match read_whole(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound && path.is_symlink() => {
            Err(Finding::damage(path, None, "a link that leads nowhere: is its disk mounted?"))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(Finding::damage(path, None, error.to_string()))
        }
        Err(error) => Err(Finding::unseen(path, format!("cannot be read: {error}"))),
    }
}

/// A batch as it goes by.
#[derive(Clone, Copy, Debug)]
pub struct Passing {
    /// Its first byte.
    pub at: u64,
    /// Its last offset.
    pub last_offset: i64,
    /// Its largest timestamp.
    pub max_timestamp: i64,
}

/// The two indexes of a segment.
pub struct Indexes {
    base: i64,
    entries: PendingEntries,
    /// The findings about the offset index; `None` if the file is missing or unreadable.
    offsets: Option<Limited>,
    /// The findings about the time index; `None` if the file is missing or unreadable.
    times: Option<Limited>,
    /// The number of time entries, if the offset index has no entry.
    times_alone: Option<usize>,
    newest: i64,
}

impl Indexes {
    /// Reads both; `may_have_tail` says whether zeros may follow the last entry, as they do in an
    /// index that is being written, or was when its broker was killed.
    pub fn read(
        base: i64,
        paths: &Paths,
        may_have_tail: bool,
        findings: &mut Vec<Finding>,
    ) -> Indexes {
        let mut load = |path: &Path| match read(path) {
            Ok(bytes) => bytes,
            Err(finding) => {
                findings.push(finding);
                None
            }
        };
        let offset_bytes = load(&paths.offsets);
        let time_bytes = load(&paths.times);
        let offsets = offset_bytes.as_deref().map(|bytes| {
            let used = index::offset_index_used(bytes);
            let order = index::check_offset_index(&bytes[..used]);
            checked(&paths.offsets, bytes, used, OFFSET_ENTRY_BYTES, may_have_tail, order)
        });
        let times = time_bytes.as_deref().map(|bytes| {
            let used = index::time_index_used(bytes);
            let order = index::check_time_index(&bytes[..used]);
            checked(&paths.times, bytes, used, TIME_ENTRY_BYTES, may_have_tail, order)
        });
        let entries =
            PendingEntries::new(&offset_bytes.unwrap_or_default(), &time_bytes.unwrap_or_default());
        let times_alone = (entries.offsets_left() == 0).then(|| entries.times_left());
        Indexes { base, entries, offsets, times, times_alone, newest: -1 }
    }

    /// Checks the entries that this batch decides.
    pub fn pass(&mut self, batch: Passing) {
        let Passing { last_offset, max_timestamp, .. } = batch;
        let base = self.base;
        let newest = self.newest;
        while let Some(found) = &mut self.offsets
            && let Some((at, entry)) = self.entries.next_offset(batch.at)
        {
            let position = entry.position;
            let offset = base + i64::from(entry.relative_offset);
            if u64::from(position) < batch.at {
                found.damage(at, format!("the entry points to {position}, where no batch begins"));
            } else if offset != last_offset {
                let what = format!(
                    "the entry says offset {offset} for position {position}; the batch there ends \
                     with offset {last_offset}"
                );
                found.damage(at, what);
            }
        }
        while let Some(found) = &mut self.times
            && let Some((at, entry)) = self.entries.next_time(last_offset.saturating_sub(base))
        {
            let time = entry.timestamp;
            let offset = base + i64::from(entry.relative_offset);
            let what = if offset != last_offset {
                format!("no batch ends with offset {offset} of the entry")
            } else if time != max_timestamp {
                format!(
                    "the entry says time {time} for offset {offset}; the batch that ends there has \
                     {max_timestamp}"
                )
            } else if time < newest {
                format!("the entry's time {time} is not the newest so far, which is {newest}")
            } else {
                continue;
            };
            found.damage(at, what);
        }
        self.newest = newest.max(max_timestamp);
    }

    /// Returns all findings after the last batch. An entry that is still pending names no batch.
    pub fn finish(mut self, log_bytes: u64) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.emptied(log_bytes));
        if let Some(mut found) = self.offsets {
            while let Some((at, entry)) = self.entries.next_offset(u64::MAX) {
                let what = format!(
                    "the entry points to {}, after the last batch; the log has {log_bytes} bytes",
                    entry.position
                );
                found.damage(at, what);
            }
            findings.extend(found.into_findings());
        }
        if let Some(mut found) = self.times {
            while let Some((at, entry)) = self.entries.next_time(i64::MAX) {
                let offset = self.base + i64::from(entry.relative_offset);
                found.damage(at, format!("offset {offset} is after the last batch"));
            }
            findings.extend(found.into_findings());
        }
        findings
    }

    /// An entry of the time index comes with one of the offset index, but for those of a roll or a
    /// stop. Without any, somebody may have emptied the file; it is whole all the same.
    fn emptied(&self, log_bytes: u64) -> Option<Finding> {
        let offsets = self.offsets.as_ref()?;
        let count = self.times_alone?;
        // These bytes are counted anew at each start.
        let interval = LogConfig::defaults(Durability::Device).index_interval_bytes;
        let is_due = u64_of(count) * interval.0 < log_bytes;
        (1 < count && is_due).then(|| {
            Finding::note(offsets.path(), format!(
                "no entry, where the time index has {count}: reads scan the segment from its start"
            ))
        })
    }

    /// Which of the two files are there.
    pub fn are_there(&self) -> (bool, bool) {
        (self.offsets.is_some(), self.times.is_some())
    }
}

/// Reports faults in an index file's length, in its order, and in the bytes after its entries.
fn checked(
    path: &Path,
    bytes: &[u8],
    used: usize,
    entry_bytes: usize,
    may_have_tail: bool,
    order: Result<(), IndexError>,
) -> Limited {
    let mut found = Limited::new(path);
    if !bytes.len().is_multiple_of(entry_bytes) {
        let what = format!("{} bytes are no multiple of {entry_bytes}", bytes.len());
        found.damage(None, what);
    }
    if let Err(what) = order {
        found.damage(None, what);
    }
    let tail = &bytes[used..];
    if !are_zeros(tail) {
        found.damage(u64_of(used), "what follows the last entry is neither an entry nor zeros");
    } else if !tail.is_empty() && !may_have_tail {
        found.damage(
            u64_of(used),
            format!(
                "{} bytes of zeros after the last entry of a sealed segment's index: Kafka takes \
             them for entries",
                tail.len()
            ),
        );
    }
    found
}

/// The files of a segment.
#[derive(Clone, Debug)]
pub struct Paths {
    /// `.log`.
    pub log: PathBuf,
    /// `.index`.
    pub offsets: PathBuf,
    /// `.timeindex`.
    pub times: PathBuf,
    /// `.txnindex`.
    pub aborted: PathBuf,
}
