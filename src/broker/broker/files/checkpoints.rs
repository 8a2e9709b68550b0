//! What the checkpoint files of a data directory say about its partitions.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::format::checksums::OffsetCopy;
use crate::format::names::TopicName;
use crate::units::{Offset, PartitionId, TopicId};

/// A partition, by name.
pub type PartitionKey = (TopicName, PartitionId);

/// What the checkpoint files said at the start. A file that can't be read counts as empty: recovery
/// then reads more than it would have to.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Checkpoints {
    pub(super) recovery_points: HashMap<PartitionKey, Offset>,
    pub(super) log_starts: HashMap<PartitionKey, Offset>,
    pub(super) first_dirty: HashMap<PartitionKey, Offset>,
    /// `None` unless they were asked for: a standalone log shows all that it has.
    pub(super) high_watermarks: Option<HashMap<PartitionKey, Offset>>,
    pub(super) are_starts_confirmed: bool,
    pub(super) is_dirty_confirmed: bool,
    /// The folders to which those two don't apply.
    pub(super) lacking_copies: HashSet<String>,
}

/// The two lines of a partition that may remove records.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Lines {
    /// See [`Checkpoints::log_start`].
    pub log_start: Option<Offset>,
    /// See [`Checkpoints::first_dirty`].
    pub first_dirty: Option<Offset>,
    /// See [`Checkpoints::recovery_point`]. It removes nothing, but shows a folder that is older.
    pub recovery_point: Option<Offset>,
    /// Whether the folder had a copy of the log start when its file was written.
    pub is_start_confirmed: bool,
    /// Whether the folder had a copy of the first dirty offset when its file was written.
    pub is_dirty_confirmed: bool,
}

impl Lines {
    /// Whether the partition has neither.
    pub fn is_empty(&self) -> bool {
        self.log_start.is_none() && self.first_dirty.is_none()
    }

    /// Whether the folder may lack the copy of one.
    pub fn has_unconfirmed(&self) -> bool {
        (self.log_start.is_some() && !self.is_start_confirmed)
            || (self.first_dirty.is_some() && !self.is_dirty_confirmed)
    }
}

impl Checkpoints {
    /// The topics that they name, each many times.
    pub fn topics(&self) -> impl Iterator<Item = &TopicName> {
        let files = [&self.recovery_points, &self.log_starts, &self.first_dirty];
        files.into_iter().flat_map(HashMap::keys).map(|(topic, _)| topic)
    }

    /// The partitions that have had records, according to their recovery points.
    pub fn filled(&self) -> impl Iterator<Item = &PartitionKey> {
        self.recovery_points.iter().filter(|(_, point)| Offset(0) < **point).map(|(key, _)| key)
    }

    /// First offset of the partition that may not be durable.
    pub fn recovery_point(&self, key: &PartitionKey) -> Option<Offset> {
        self.recovery_points.get(key).copied()
    }

    /// First offset of the partition that is still readable, if it lies behind its first segment's.
    pub fn log_start(&self, key: &PartitionKey) -> Option<Offset> {
        self.log_starts.get(key).copied()
    }

    /// First offset of the partition that the cleaner has not gone over, if it has cleaned any.
    pub fn first_dirty(&self, key: &PartitionKey) -> Option<Offset> {
        self.first_dirty.get(key).copied()
    }

    /// Its log start and first dirty offset, before its folder has confirmed them.
    pub fn lines(&self, key: &PartitionKey) -> Lines {
        let has_copy = !self.lacking_copies.contains(&format!("{}-{}", key.0, key.1));
        Lines {
            log_start: self.log_start(key),
            first_dirty: self.first_dirty(key),
            recovery_point: self.recovery_point(key),
            is_start_confirmed: self.are_starts_confirmed && has_copy,
            is_dirty_confirmed: self.is_dirty_confirmed && has_copy,
        }
    }

    /// Forgets the partition's offsets beyond `end`; whether there were any.
    pub(super) fn cut(&mut self, key: &PartitionKey, end: Offset) -> bool {
        // This line stays: it tells a folder that is not mounted from one that never was.
        let point = self.recovery_points.get_mut(key).filter(|it| end < **it);
        let mut is_cut = point.map(|it| *it = Offset(0)).is_some();
        let lines = self.high_watermarks.as_mut();
        let line = lines.and_then(|it| it.get_mut(key)).filter(|it| end < **it);
        is_cut |= line.map(|it| *it = end).is_some();
        for file in [&mut self.log_starts, &mut self.first_dirty] {
            is_cut |= Some(&end) < file.get(key) && file.remove(key).is_some();
        }
        is_cut
    }
}

/// What a partition contributes to the checkpoint files.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PartitionReport {
    /// Which partition.
    pub key: PartitionKey,
    /// First offset not known durable.
    pub recovery_point: Offset,
    /// Log start, when it must be remembered: it lies behind the first segment's base.
    pub log_start: Option<Offset>,
    /// First offset that the cleaner has not gone over, if it has cleaned any.
    pub first_dirty: Option<Offset>,
    /// First offset that consumers may not read.
    pub high_watermark: Offset,
    /// What its folder is to have first.
    pub folder: Folder,
}

/// What a partition's folder is to say of its offsets.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Folder {
    /// As its log has them.
    Open(OffsetCopy),
    /// What follows from these lines and from what it has.
    Unopened(TopicId, Lines),
    /// Nothing: the folder belongs to a tiered topic and is not open, so it is not written to.
    Tiered(Lines),
}

/// Remembers the reports that the checkpoint files hold. A hash stands for the reports, because a
/// copy would take memory for each partition.
#[derive(Default, Debug)]
pub(super) struct WrittenReports {
    hasher: RandomState,
    hash: Mutex<Option<u64>>,
}

impl WrittenReports {
    pub fn matches(&self, reports: &[PartitionReport]) -> bool {
        *self.lock() == Some(self.hasher.hash_one(reports))
    }

    pub fn remember(&self, reports: &[PartitionReport]) {
        *self.lock() = Some(self.hasher.hash_one(reports));
    }

    /// A writer calls this first, because a failure may leave only some of the files replaced.
    pub fn forget(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<u64>> {
        self.hash.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
