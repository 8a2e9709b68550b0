//! Finds committed offsets, and start offsets of share groups, that lie beyond the end of their
//! log.
//!
//! Both the offsets and the logs are read as the next start would see them, which includes the
//! records in the commit journals. A server may be running, so the order matters: first the
//! offsets, then the journals, and then the logs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::finding::Finding;
use super::internal_log::{name_of, replay};
use super::journals::Journals;
use super::partition::Partition;
use super::root::partition_of;
use crate::broker::coordinators::Kind;
use crate::coordinator::group::Offsets;
use crate::coordinator::group::beyond_end::BeyondEnd;
use crate::disk::log_file::LogFileError;
use crate::format::batch::BatchHeader;
use crate::format::control;
use crate::format::group_records::{CommittedOffset, Key};
use crate::format::journal::PartitionName;
use crate::format::names::DirectoryState;
use crate::format::record::RecordView;
use crate::format::share_records::ShareRecord;
use crate::format::share_state::ShareKey;
use crate::inspect::reached::Reached;
use crate::units::Offset;

/// The start offsets that one share coordinator has.
type ShareStarts = BTreeMap<ShareKey, Offset>;

/// The offsets that the groups of a directory have committed.
pub struct Committed {
    root: PathBuf,
    /// One entry for each partition of `__consumer_offsets`.
    group_offsets: Vec<Offsets>,
    /// One entry for each partition of `__share_group_state`.
    share_starts: Vec<ShareStarts>,
    /// The commit journals, as they were after the offsets had been read.
    journals: Journals,
}

/// The end of the log in one folder.
struct LogEnd<'a> {
    folder: &'a Path,
    /// The offset after the last batch that was read from the log or from the journals.
    end: i64,
    /// The result of [`unread_end`].
    unread_end: i64,
}

impl LogEnd<'_> {
    fn is_before(&self, offset: i64) -> bool {
        self.end.max(self.unread_end) < offset
    }
}

impl Committed {
    /// Reads the offsets. The caller must do this before it lists the logs.
    ///
    /// Returns `None` if there are no offsets. If they can't be read, it also adds a note.
    pub fn read(root: &Path, findings: &mut Vec<Finding>) -> Option<Committed> {
        match Committed::try_read(root) {
            Ok(committed) => committed,
            Err(error) => {
                let what = format!("offsets of groups are unchecked: {error}");
                findings.push(Finding::note(root, what));
                None
            }
        }
    }

    fn try_read(root: &Path) -> Result<Option<Committed>, LogFileError> {
        let group_offsets = read_group_offsets(root)?;
        let share_starts = replay(root, Kind::ShareState, apply_share_record)?;
        let has_commits = group_offsets.iter().any(|offsets| offsets.all().next().is_some());
        if !has_commits && share_starts.is_empty() {
            return Ok(None);
        }

        let keeps_batches = |_| false;
        let journals = Journals::read(root, keeps_batches)?;
        Ok(Some(Committed { root: root.to_owned(), group_offsets, share_starts, journals }))
    }

    /// Returns a note for each offset that lies beyond the end of one of these logs.
    pub fn check<'a>(&self, partitions: impl Iterator<Item = &'a Partition>) -> Vec<Finding> {
        let reached = Reached::read(&self.root);
        let is_live = |partition: &Partition| {
            partition_of(&partition.path).is_some_and(|name| name.state == DirectoryState::Live)
        };
        let partitions: Vec<&Partition> =
            partitions.filter(|partition| partition.is_fully_read && is_live(partition)).collect();

        let mut findings = self.check_commits(&partitions, &reached);
        if !self.share_starts.is_empty() {
            findings.extend(self.check_share_starts(&partitions, &reached));
        }
        findings
    }

    fn check_share_starts(&self, partitions: &[&Partition], reached: &Reached) -> Vec<Finding> {
        let mut logs = BTreeMap::new();
        for partition in partitions {
            if let Some(name) = name_of(&partition.path) {
                logs.insert(name, self.log_end(partition, reached));
            }
        }

        let mut findings = Vec::new();
        for (key, start) in self.share_starts.iter().flatten() {
            let name = PartitionName { topic: key.topic, partition: key.partition };
            let Some(log) = logs.get(&name) else { continue };
            let Some(folder_name) = partition_of(log.folder) else { continue };
            if log.is_before(start.to_wire()) {
                let beyond_end = BeyondEnd {
                    group: key.group.clone(),
                    topic: folder_name.topic.as_str().into(),
                    partition: key.partition.0.cast_signed(),
                    committed: start.to_wire(),
                    end: log.end,
                };
                findings.push(note(log.folder, &beyond_end));
            }
        }
        findings
    }

    fn check_commits(&self, partitions: &[&Partition], reached: &Reached) -> Vec<Finding> {
        let mut logs = BTreeMap::new();
        for partition in partitions {
            let Some(name) = partition_of(&partition.path) else { continue };
            let Ok(number) = i32::try_from(name.partition.0) else { continue };
            let topic: Arc<str> = name.topic.as_str().into();
            logs.insert((topic, number), self.log_end(partition, reached));
        }

        let mut suspects = Vec::new();
        for (group, key, committed) in self.group_offsets.iter().flat_map(Offsets::all) {
            let Some(log) = logs.get(key) else { continue };
            if log.is_before(committed.offset) {
                let (topic, partition) = key.clone();
                let beyond_end = BeyondEnd {
                    group: group.clone(),
                    topic,
                    partition,
                    committed: committed.offset,
                    end: log.end,
                };
                suspects.push((log.folder, beyond_end));
            }
        }
        if suspects.is_empty() {
            return Vec::new();
        }

        // Meanwhile a running server may have recreated the topic, or compacted the offsets.
        if let Ok(current_offsets) = read_group_offsets(&self.root) {
            suspects.retain(|(_, suspect)| is_still_committed(suspect, &current_offsets));
        }
        suspects.iter().map(|(folder, beyond_end)| note(folder, beyond_end)).collect()
    }

    fn log_end<'a>(&self, partition: &'a Partition, reached: &Reached) -> LogEnd<'a> {
        let mut end = partition.end();
        if let Some(name) = name_of(&partition.path)
            && let Some(last_entry) = self.journals.entries_after(name, end).last()
        {
            end = last_entry.end;
        }
        LogEnd { folder: &partition.path, end, unread_end: unread_end(partition, reached) }
    }
}

/// An offset beyond the end is no damage: the files are sound, and a client may commit any offset.
fn note(folder: &Path, beyond_end: &BeyondEnd) -> Finding {
    Finding::note(folder, beyond_end.sentence(usize::MAX))
}

fn is_still_committed(suspect: &BeyondEnd, group_offsets: &[Offsets]) -> bool {
    let key = (suspect.topic.clone(), suspect.partition);
    let mut commits = group_offsets.iter().filter_map(|offsets| offsets.get(&suspect.group, &key));
    commits.any(|commit| commit.offset == suspect.committed)
}

/// Returns the offset that the unread records at the end of a log may reach, or 0 if there are
/// none. Records stay unread if the scan of the last segment stops at a damaged batch header.
fn unread_end(partition: &Partition, reached: &Reached) -> i64 {
    let Some(last_segment) = partition.segments.last() else { return 0 };
    let Some(scan) = &last_segment.scan else { return 0 };
    if last_segment.bytes <= scan.bytes {
        return 0;
    }

    let evidence = reached.of(&partition.path);
    let Some(reached_offset) = evidence.point.max(evidence.checkpoint) else { return 0 };
    i64::try_from(reached_offset.0).unwrap_or(0)
}

/// Reads the offsets in each partition of `__consumer_offsets`.
pub fn read_group_offsets(root: &Path) -> Result<Vec<Offsets>, LogFileError> {
    replay(root, Kind::Groups, |offsets: &mut Offsets, header, record| {
        if !header.is_control() {
            apply_commit(offsets, header, record);
        } else if let Ok(kind @ (control::ABORT | control::COMMIT)) = control::kind(record.key) {
            offsets.complete(header.producer_id, kind == control::COMMIT);
        }
    })
}

fn apply_commit(offsets: &mut Offsets, header: &BatchHeader, record: &RecordView<'_>) {
    let key = record.key.unwrap_or_default();
    let Ok(Key::Offset { group, topic, partition }) = Key::decode(key) else { return };
    let group = group.into();
    let topic_partition = (topic.into(), partition);

    let Some(value) = record.value else {
        offsets.remove(&group, &topic_partition);
        return;
    };
    let Ok(committed) = CommittedOffset::decode(value) else { return };
    if header.is_transactional() {
        offsets.commit_pending(header.producer_id, &group, topic_partition, committed);
    } else {
        offsets.commit(&group, topic_partition, committed);
    }
}

fn apply_share_record(starts: &mut ShareStarts, _: &BatchHeader, record: &RecordView<'_>) {
    let decoded = ShareRecord::decode(record.key.unwrap_or_default(), record.value);
    let Ok(Some((key, record))) = decoded else { return };
    let previous_start = starts.remove(&key);
    let start = match record {
        ShareRecord::Snapshot { state, .. } => state.start,
        ShareRecord::Update { change, .. } => change.start.or(previous_start),
        ShareRecord::Tombstone => None,
    };
    if let Some(start) = start {
        starts.insert(key, start);
    }
}
