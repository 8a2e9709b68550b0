//! The content of a data directory's checkpoint files.
//!
//! Each file has at most one *line* for each partition, with one offset. A partition's folder keeps
//! a *copy* of its log start and first dirty offset, which *confirms* those two lines; see
//! [`offset_copies`](super::offset_copies).

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::format::checksums::OffsetCopy;
use crate::format::names::TopicName;
use crate::units::{Offset, PartitionId, TopicId};

/// A partition, by name.
pub type PartitionKey = (TopicName, PartitionId);

/// The content of the checkpoint files at the server's start. A file that can't be read counts as
/// empty, which only makes recovery read more than necessary.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Checkpoints {
    pub(super) recovery_points: HashMap<PartitionKey, Offset>,
    pub(super) log_starts: HashMap<PartitionKey, Offset>,
    pub(super) first_dirty: HashMap<PartitionKey, Offset>,
    /// `None` unless that file was read. A standalone log shows all its records, and needs none.
    pub(super) high_watermarks: Option<HashMap<PartitionKey, Offset>>,
    /// Whether the folders had copies of `log_starts` when that file was written.
    pub(super) are_starts_confirmed: bool,
    /// Whether the folders had copies of `first_dirty` when that file was written.
    pub(super) is_dirty_confirmed: bool,
    /// The names of the folders that had no copies, whatever the two flags above say.
    pub(super) lacking_copies: HashSet<String>,
}

/// One partition's lines. A wrong log start or first dirty offset may remove records.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Lines {
    /// See [`Checkpoints::log_start`].
    pub log_start: Option<Offset>,
    /// See [`Checkpoints::first_dirty`].
    pub first_dirty: Option<Offset>,
    /// See [`Checkpoints::recovery_point`]. This line removes nothing, but it reveals a folder that
    /// is older than the checkpoint files.
    pub recovery_point: Option<Offset>,
    /// Whether the folder had a copy of the log start when that line was written.
    pub is_start_confirmed: bool,
    /// Whether the folder had a copy of the first dirty offset when that line was written.
    pub is_dirty_confirmed: bool,
}

impl Lines {
    /// Whether the partition has neither a log start nor a first dirty offset.
    pub fn is_empty(&self) -> bool {
        self.log_start.is_none() && self.first_dirty.is_none()
    }

    /// Whether the folder may lack the copy of the log start or of the first dirty offset.
    pub fn has_unconfirmed(&self) -> bool {
        (self.log_start.is_some() && !self.is_start_confirmed)
            || (self.first_dirty.is_some() && !self.is_dirty_confirmed)
    }
}

impl Checkpoints {
    /// The topics that the files name. A topic appears once for each of its lines.
    pub fn topics(&self) -> impl Iterator<Item = &TopicName> {
        let files = [&self.recovery_points, &self.log_starts, &self.first_dirty];
        files.into_iter().flat_map(HashMap::keys).map(|(topic, _)| topic)
    }

    /// The partitions that have had records, according to their recovery points.
    pub fn filled(&self) -> impl Iterator<Item = &PartitionKey> {
        self.recovery_points.iter().filter(|(_, point)| Offset(0) < **point).map(|(key, _)| key)
    }

    /// The partition's first offset that may not be durable.
    pub fn recovery_point(&self, key: &PartitionKey) -> Option<Offset> {
        self.recovery_points.get(key).copied()
    }

    /// The partition's first readable offset, if that lies after the base of its first segment.
    pub fn log_start(&self, key: &PartitionKey) -> Option<Offset> {
        self.log_starts.get(key).copied()
    }

    /// The partition's first offset that the cleaner has not processed, if it has processed any.
    pub fn first_dirty(&self, key: &PartitionKey) -> Option<Offset> {
        self.first_dirty.get(key).copied()
    }

    /// The partition's lines, which have yet to be compared with its folder.
    pub fn lines(&self, key: &PartitionKey) -> Lines {
        let (topic, partition) = key;
        let has_copy = !self.lacking_copies.contains(&format!("{topic}-{partition}"));
        Lines {
            log_start: self.log_start(key),
            first_dirty: self.first_dirty(key),
            recovery_point: self.recovery_point(key),
            is_start_confirmed: self.are_starts_confirmed && has_copy,
            is_dirty_confirmed: self.is_dirty_confirmed && has_copy,
        }
    }

    /// Lowers or removes the partition's offsets beyond `end`. Returns whether there were any.
    pub(super) fn cut(&mut self, key: &PartitionKey, end: Offset) -> bool {
        let mut is_cut = false;

        // The recovery point keeps its line, which tells a folder that is not mounted from one that
        // has never existed.
        if let Some(recovery_point) = self.recovery_points.get_mut(key)
            && end < *recovery_point
        {
            *recovery_point = Offset(0);
            is_cut = true;
        }

        if let Some(high_watermarks) = &mut self.high_watermarks
            && let Some(high_watermark) = high_watermarks.get_mut(key)
            && end < *high_watermark
        {
            *high_watermark = end;
            is_cut = true;
        }

        for offsets in [&mut self.log_starts, &mut self.first_dirty] {
            if offsets.get(key).is_some_and(|&offset| end < offset) {
                offsets.remove(key);
                is_cut = true;
            }
        }
        is_cut
    }
}

/// One partition's offsets for the next checkpoint files.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PartitionReport {
    /// The partition.
    pub key: PartitionKey,
    /// The first offset that is not known to be durable.
    pub recovery_point: Offset,
    /// The log start, if it must be remembered because it lies after the first segment's base.
    pub log_start: Option<Offset>,
    /// The first offset that the cleaner has not processed, if it has processed any.
    pub first_dirty: Option<Offset>,
    /// The first offset that consumers may not read.
    pub high_watermark: Offset,
    /// The copy that the partition's folder gets before the checkpoint files are written.
    pub folder: Folder,
}

/// The source of the copy that a partition's folder gets.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Folder {
    /// The log is open, and has supplied the copy.
    Open(OffsetCopy),
    /// The log is not open. The copy is derived from these lines and from the folder's files.
    Unopened(TopicId, Lines),
    /// The log is not open and belongs to a tiered topic, so nothing is written to its folder.
    Tiered(Lines),
}

/// The parts of the reports whose change calls for a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Compared {
    All,
    AllButHighWatermarks,
}

/// The state in which a writer finds the checkpoint files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FoundFiles {
    Durable,
    /// Another process or a failed write may have left them only in the page cache.
    Unknown,
}

/// Remembers the reports that the checkpoint files hold. Hashes stand for the reports, because a
/// copy would take memory for each partition.
#[derive(Default, Debug)]
pub(super) struct WrittenReports {
    hasher: RandomState,
    hashes: Mutex<Option<Hashes>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Hashes {
    high_watermarks: u64,
    others: u64,
}

impl WrittenReports {
    pub fn matches(&self, reports: &[PartitionReport], compared: Compared) -> bool {
        let Some(written) = *self.lock() else { return false };
        let current = self.hash(reports);
        match compared {
            Compared::All => written == current,
            Compared::AllButHighWatermarks => written.others == current.others,
        }
    }

    pub fn remember(&self, reports: &[PartitionReport]) {
        *self.lock() = Some(self.hash(reports));
    }

    /// A writer calls this first, because a failure may leave only some of the files replaced.
    pub fn forget(&self) -> FoundFiles {
        match self.lock().take() {
            Some(_) => FoundFiles::Durable,
            None => FoundFiles::Unknown,
        }
    }

    fn hash(&self, reports: &[PartitionReport]) -> Hashes {
        let mut high_watermarks = self.hasher.build_hasher();
        let mut others = self.hasher.build_hasher();
        for report in reports {
            let PartitionReport {
                key,
                recovery_point,
                log_start,
                first_dirty,
                high_watermark,
                folder,
            } = report;
            high_watermark.hash(&mut high_watermarks);
            (key, recovery_point, log_start, first_dirty, folder).hash(&mut others);
        }
        Hashes { high_watermarks: high_watermarks.finish(), others: others.finish() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Hashes>> {
        self.hashes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
