//! Checks the entries of a segment's offset index and time index against the batches that they
//! name. The scan of the segment supplies the batches in order.

use std::io;
use std::path::{Path, PathBuf};

use super::finding::{FileDamage, Finding};
use crate::disk::log_file::read_whole;
use crate::format::index::{self, IndexError, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::scan::are_zeros;
use crate::internals::PendingEntries;
use crate::log::{Durability, LogConfig};
use crate::units::u64_of;

/// The files of a segment.
#[derive(Clone, Debug)]
pub struct SegmentPaths {
    pub log: PathBuf,
    pub offset_index: PathBuf,
    pub time_index: PathBuf,
    pub transaction_index: PathBuf,
}

/// Reads all of a file other than a `.log`. Returns `None` if the file does not exist.
///
/// # Errors
/// The finding that says why the file can't be read.
pub fn read_file(path: &Path) -> Result<Option<Vec<u8>>, Finding> {
    let error = match read_whole(path) {
        Ok(bytes) => return Ok(Some(bytes)),
        Err(error) => error,
    };
    match error.kind() {
        io::ErrorKind::NotFound if path.is_symlink() => {
            Err(Finding::damage(path, None, "a link that leads nowhere: is its disk mounted?"))
        }
        io::ErrorKind::NotFound => Ok(None),
        io::ErrorKind::FileTooLarge => Err(Finding::damage(path, None, error)),
        _ => Err(Finding::unseen(path, format!("cannot be read: {error}"))),
    }
}

/// Like [`read_file`], but adds the error to `findings`, and then returns `None`.
pub fn read_or_report(path: &Path, findings: &mut Vec<Finding>) -> Option<Vec<u8>> {
    match read_file(path) {
        Ok(bytes) => bytes,
        Err(finding) => {
            findings.push(finding);
            None
        }
    }
}

/// The facts about a batch that index entries refer to.
#[derive(Clone, Copy, Debug)]
pub struct IndexedBatch {
    /// The position of the batch in the `.log`.
    pub at: u64,
    pub last_offset: i64,
    pub max_timestamp: i64,
}

/// The check of a segment's two indexes.
pub struct Indexes {
    base: i64,
    /// The entries that have not been compared with a batch yet.
    pending: PendingEntries,
    /// The damage in the offset index. It is `None` if the file is missing or unreadable.
    offset_damage: Option<FileDamage>,
    /// The damage in the time index. It is `None` if the file is missing or unreadable.
    time_damage: Option<FileDamage>,
    offset_entry_count: usize,
    time_entry_count: usize,
    /// The largest timestamp of the batches so far.
    newest_timestamp: i64,
}

impl Indexes {
    /// Reads both indexes, and checks their layout.
    ///
    /// `allows_padding` says whether zeros may follow the last entry. They do in an index that is
    /// being written, or that was being written when its broker was killed.
    pub fn read(
        base: i64,
        paths: &SegmentPaths,
        allows_padding: bool,
        findings: &mut Vec<Finding>,
    ) -> Indexes {
        let offset_bytes = read_or_report(&paths.offset_index, findings);
        let time_bytes = read_or_report(&paths.time_index, findings);

        let offset_damage = offset_bytes.as_deref().map(|bytes| {
            let used = index::offset_index_used(bytes);
            let order = index::check_offset_index(&bytes[..used]);
            let path = &paths.offset_index;
            check_layout(path, bytes, used, OFFSET_ENTRY_BYTES, allows_padding, order)
        });
        let time_damage = time_bytes.as_deref().map(|bytes| {
            let used = index::time_index_used(bytes);
            let order = index::check_time_index(&bytes[..used]);
            check_layout(&paths.time_index, bytes, used, TIME_ENTRY_BYTES, allows_padding, order)
        });

        let pending =
            PendingEntries::new(&offset_bytes.unwrap_or_default(), &time_bytes.unwrap_or_default());
        Indexes {
            base,
            offset_entry_count: pending.offsets_left(),
            time_entry_count: pending.times_left(),
            pending,
            offset_damage,
            time_damage,
            newest_timestamp: -1,
        }
    }

    /// Whether the offset index exists and could be read.
    pub fn has_offset_index(&self) -> bool {
        self.offset_damage.is_some()
    }

    /// Whether the time index exists and could be read.
    pub fn has_time_index(&self) -> bool {
        self.time_damage.is_some()
    }

    /// Checks the pending entries that point to this batch, or to a place before it.
    pub fn check_batch(&mut self, batch: IndexedBatch) {
        self.check_offset_entries(batch);
        self.check_time_entries(batch);
        self.newest_timestamp = self.newest_timestamp.max(batch.max_timestamp);
    }

    fn check_offset_entries(&mut self, batch: IndexedBatch) {
        let Some(damage) = &mut self.offset_damage else { return };
        let last_offset = batch.last_offset;
        while let Some((entry_at, entry)) = self.pending.next_offset(batch.at) {
            let position = entry.position;
            let offset = self.base + i64::from(entry.relative_offset);
            if u64::from(position) < batch.at {
                let what = format!("the entry points to {position}, where no batch begins");
                damage.add(entry_at, what);
            } else if offset != last_offset {
                let what = format!(
                    "the entry says offset {offset} for position {position}; the batch there ends \
                     with offset {last_offset}"
                );
                damage.add(entry_at, what);
            }
        }
    }

    fn check_time_entries(&mut self, batch: IndexedBatch) {
        let Some(damage) = &mut self.time_damage else { return };
        let IndexedBatch { last_offset, max_timestamp, .. } = batch;
        let last_relative_offset = last_offset.saturating_sub(self.base);
        let newest = self.newest_timestamp;
        while let Some((entry_at, entry)) = self.pending.next_time(last_relative_offset) {
            let time = entry.timestamp;
            let offset = self.base + i64::from(entry.relative_offset);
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
            damage.add(entry_at, what);
        }
    }

    /// Returns all findings after the last batch. An entry that is still pending names no batch.
    pub fn finish(mut self, log_bytes: u64) -> Vec<Finding> {
        let mut findings = Vec::new();
        findings.extend(self.note_empty_offset_index(log_bytes));

        if let Some(mut damage) = self.offset_damage {
            while let Some((entry_at, entry)) = self.pending.next_offset(u64::MAX) {
                let what = format!(
                    "the entry points to {}, after the last batch; the log has {log_bytes} bytes",
                    entry.position
                );
                damage.add(entry_at, what);
            }
            findings.extend(damage.into_findings());
        }

        if let Some(mut damage) = self.time_damage {
            while let Some((entry_at, entry)) = self.pending.next_time(i64::MAX) {
                let offset = self.base + i64::from(entry.relative_offset);
                damage.add(entry_at, format!("offset {offset} is after the last batch"));
            }
            findings.extend(damage.into_findings());
        }
        findings
    }

    /// Returns a note if somebody seems to have emptied the offset index, which leaves it valid.
    ///
    /// A broker writes each time entry together with an offset entry, except at a roll or a stop.
    fn note_empty_offset_index(&self, log_bytes: u64) -> Option<Finding> {
        let path = self.offset_damage.as_ref()?.path();
        let count = self.time_entry_count;
        if self.offset_entry_count != 0 || count <= 1 {
            return None;
        }

        // A broker begins the index interval anew at each start. So the index is rightly empty if
        // each time entry comes from a stop, and no run has written a whole interval.
        let interval = LogConfig::defaults(Durability::Device).index_interval_bytes;
        if log_bytes <= u64_of(count) * interval.0 {
            return None;
        }
        let what = format!(
            "no entry, where the time index has {count}: reads scan the segment from its start"
        );
        Some(Finding::note(path, what))
    }
}

/// Reports faults in an index file's length, in its order, and in the bytes after its entries. The
/// entries take up the first `used` bytes.
fn check_layout(
    path: &Path,
    bytes: &[u8],
    used: usize,
    entry_bytes: usize,
    allows_padding: bool,
    order: Result<(), IndexError>,
) -> FileDamage {
    let mut damage = FileDamage::new(path);
    if !bytes.len().is_multiple_of(entry_bytes) {
        damage.add(None, format!("{} bytes are no multiple of {entry_bytes}", bytes.len()));
    }
    if let Err(error) = order {
        damage.add(None, error);
    }

    let tail = &bytes[used..];
    if !are_zeros(tail) {
        damage.add(u64_of(used), "what follows the last entry is neither an entry nor zeros");
    } else if !tail.is_empty() && !allows_padding {
        let what = format!(
            "{} bytes of zeros after the last entry of a sealed segment's index: Kafka takes them \
             for entries",
            tail.len()
        );
        damage.add(u64_of(used), what);
    }
    damage
}
