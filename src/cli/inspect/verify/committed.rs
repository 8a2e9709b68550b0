//! Committed offsets and start offsets of share groups beyond the end of their log.
//!
//! Both come from the files as the next start would have them: with what the commit journals hold.
//! A server may be running, so the offsets are read before the journals, and those before the logs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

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
type Starts = BTreeMap<ShareKey, Offset>;

/// What the groups of a directory have committed.
pub struct Committed {
    root: PathBuf,
    coordinators: Vec<Offsets>,
    starts: Vec<Starts>,
    /// Read after the offsets.
    journals: Journals,
}

impl Committed {
    /// Before the logs are listed. `None` without offsets, or with a note if they can't be read.
    pub fn read(root: &Path, findings: &mut Vec<Finding>) -> Option<Committed> {
        let read = || -> Result<_, LogFileError> {
            let coordinators = coordinators(root)?;
            let starts = replay(root, Kind::ShareState, apply_start)?;
            if coordinators.iter().all(|it| it.all().next().is_none()) && starts.is_empty() {
                return Ok(None);
            }
            let journals = Journals::read(root, |_| false)?;
            Ok(Some(Committed { root: root.to_owned(), coordinators, starts, journals }))
        };
        let note = |error| Finding::note(root, format!("offsets of groups are unchecked: {error}"));
        read().map_err(|error| findings.push(note(error))).ok()?
    }

    /// One note for each offset beyond the end of one of these logs.
    pub fn check<'a>(&self, partitions: impl Iterator<Item = &'a Partition>) -> Vec<Finding> {
        let reached = Reached::read(&self.root);
        let is_live = |it: &&Partition| {
            it.is_seen && partition_of(&it.path).is_some_and(|it| it.state == DirectoryState::Live)
        };
        let partitions = Vec::from_iter(partitions.filter(is_live));
        let mut findings = self.check_commits(&partitions, &reached);
        if !self.starts.is_empty() {
            findings.extend(self.check_starts(&partitions, &reached));
        }
        findings
    }

    fn check_starts(&self, partitions: &[&Partition], reached: &Reached) -> Vec<Finding> {
        let logs = BTreeMap::from_iter(partitions.iter().filter_map(|it| {
            Some((name_of(&it.path)?, (&it.path, self.end_of(it), unread_to(it, reached))))
        }));
        let findings = self.starts.iter().flatten().filter_map(|(key, start)| {
            let name = PartitionName { topic: key.topic, partition: key.partition };
            let &(path, end, unread_to) = logs.get(&name)?;
            let committed = start.to_wire();
            let group = key.group.clone();
            let topic = partition_of(path)?.topic.as_str().into();
            let partition = key.partition.0.cast_signed();
            let it = BeyondEnd { group, topic, partition, committed, end };
            (end.max(unread_to) < committed).then(|| Finding::note(path, it.sentence(usize::MAX)))
        });
        findings.collect()
    }

    fn check_commits(&self, partitions: &[&Partition], reached: &Reached) -> Vec<Finding> {
        let logs = BTreeMap::from_iter(partitions.iter().filter_map(|partition| {
            let of = partition_of(&partition.path)?;
            let key = (of.topic.as_str().into(), i32::try_from(of.partition.0).ok()?);
            Some((key, (&partition.path, self.end_of(partition), unread_to(partition, reached))))
        }));
        let mut found = Vec::new();
        for (group, at, committed) in self.coordinators.iter().flat_map(Offsets::all) {
            let Some(&(path, end, unread_to)) = logs.get(at) else { continue };
            if end.max(unread_to) < committed.offset {
                found.push((path, end, (group, at, committed.offset)));
            }
        }
        if found.is_empty() {
            return Vec::new();
        }
        // A running server may have made the topic anew since, or compacted the offsets meanwhile.
        if let Ok(again) = coordinators(&self.root) {
            found.retain(|&(.., (group, at, offset))| {
                again.iter().any(|it| it.get(group, at).is_some_and(|it| it.offset == offset))
            });
        }
        let findings = found.into_iter().map(|(path, end, (group, at, committed))| {
            let group = group.clone();
            let (topic, partition) = at.clone();
            let it = BeyondEnd { group, topic, partition, committed, end };
            // The files are sound, and a client may commit any offset.
            Finding::note(path, it.sentence(usize::MAX))
        });
        findings.collect()
    }

    fn end_of(&self, partition: &Partition) -> i64 {
        let end = partition.range().1;
        let rest = name_of(&partition.path).and_then(|it| self.journals.after(it, end).last());
        rest.map_or(end, |(end, _)| end)
    }
}

/// How far records may go that lie after a damaged batch header, where the reading has ended.
fn unread_to(partition: &Partition, reached: &Reached) -> i64 {
    let last = partition.segments.last();
    if last.is_none_or(|it| it.walked.as_ref().is_none_or(|walked| it.bytes <= walked.bytes)) {
        return 0;
    }
    let evidence = reached.of(&partition.path);
    evidence.point.max(evidence.checkpoint).map_or(0, |it| i64::try_from(it.0).unwrap_or(0))
}

/// The offsets of each partition of `__consumer_offsets`.
fn coordinators(root: &Path) -> Result<Vec<Offsets>, LogFileError> {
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
    let at = (topic.into(), partition);
    match record.value.map(CommittedOffset::decode) {
        None => offsets.remove(&group, &at),
        Some(Ok(committed)) if header.is_transactional() => {
            offsets.commit_pending(header.producer_id, &group, at, committed);
        }
        Some(Ok(committed)) => offsets.commit(&group, at, committed),
        Some(Err(_)) => {}
    }
}

fn apply_start(starts: &mut Starts, _: &BatchHeader, record: &RecordView<'_>) {
    let decoded = ShareRecord::decode(record.key.unwrap_or_default(), record.value);
    let Ok(Some((key, record))) = decoded else { return };
    let before = starts.remove(&key);
    let start = match record {
        ShareRecord::Snapshot { state, .. } => state.start,
        ShareRecord::Update { change, .. } => change.start.or(before),
        ShareRecord::Tombstone => None,
    };
    starts.extend(start.map(|it| (key, it)));
}
