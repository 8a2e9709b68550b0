//! Committed offsets beyond the end of their log.
//!
//! Both come from the files as the next start would have them: with what the commit journals hold.
//! A server may be running, so the offsets are read before the journals, and those before the logs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::finding::Finding;
use super::journals::{self, Journals};
use super::partition::Partition;
use super::root::partition_of;
use crate::broker::coordinators::Kind;
use crate::coordinator::group::Offsets;
use crate::coordinator::group::beyond_end::BeyondEnd;
use crate::disk::log_file::{LogFile, LogFileError};
use crate::format::batch::{BatchHeader, HEADER_BYTES, MAGIC_V2};
use crate::format::group_records::{CommittedOffset, Key};
use crate::format::journal::PartitionName;
use crate::format::names::DirectoryState;
use crate::format::record::RecordsIter;
use crate::format::{codec, control};
use crate::inspect::reached::{Reached, topic_id_of};
use crate::units::ByteCount;

/// As a coordinator has it.
const DECOMPRESSED_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// What the groups of a directory have committed.
pub struct Committed {
    root: PathBuf,
    coordinators: Vec<Offsets>,
    /// Read after the offsets.
    journals: Journals,
}

impl Committed {
    /// Before the logs are listed. `None` without offsets, or with a note if they can't be read.
    pub fn read(root: &Path, findings: &mut Vec<Finding>) -> Option<Committed> {
        let read = || -> Result<_, LogFileError> {
            let coordinators = coordinators(root)?;
            if coordinators.iter().all(|it| it.all().next().is_none()) {
                return Ok(None);
            }
            let journals = Journals::read(root, |_| false)?;
            Ok(Some(Committed { root: root.to_owned(), coordinators, journals }))
        };
        let note = |error| Finding::note(root, format!("offsets of groups are unchecked: {error}"));
        read().map_err(|error| findings.push(note(error))).ok()?
    }

    /// One note for each offset beyond the end of one of these logs.
    pub fn check<'a>(&self, partitions: impl Iterator<Item = &'a Partition>) -> Vec<Finding> {
        let reached = Reached::read(&self.root);
        let logs =
            BTreeMap::from_iter(partitions.filter(|it| it.is_seen).filter_map(|partition| {
                let of =
                    partition_of(&partition.path).filter(|it| it.state == DirectoryState::Live)?;
                let key = (of.topic.as_str().into(), i32::try_from(of.partition.0).ok()?);
                Some((
                    key,
                    (&partition.path, self.end_of(partition), unread_to(partition, &reached)),
                ))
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
            let (group, (topic, partition)) = (group.clone(), at.clone());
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

fn name_of(folder: &Path) -> Option<PartitionName> {
    Some(PartitionName { topic: topic_id_of(folder)?, partition: partition_of(folder)?.partition })
}

/// The offsets of each partition of `__consumer_offsets`.
fn coordinators(root: &Path) -> Result<Vec<Offsets>, LogFileError> {
    let entries = std::fs::read_dir(root).map_err(LogFileError::read(root))?;
    let is_of_groups = |path: &PathBuf| {
        let live = partition_of(path).filter(|it| it.state == DirectoryState::Live);
        live.is_some_and(|it| it.topic.as_str() == Kind::Groups.topic_name())
    };
    let folders = Vec::from_iter(entries.flatten().map(|it| it.path()).filter(is_of_groups));
    if folders.is_empty() {
        return Ok(Vec::new());
    }
    let names = Vec::from_iter(folders.iter().map(|it| name_of(it)));
    // First, because a running server moves records from the journals to the logs.
    let journals = Journals::read(root, |name| names.contains(&Some(name)))?;
    let load = |(folder, name): (&PathBuf, &Option<PartitionName>)| {
        let mut replay = Replay::default();
        for segment in Partition::list(folder, &mut Vec::new()).segments {
            replay.end = replay.end.max(segment.base);
            replay.segment(&mut LogFile::open(&segment.paths.log)?)?;
        }
        let end = replay.end;
        let rest = name.iter().flat_map(|name| journals.after(*name, end));
        for (header, bytes) in rest.flat_map(|(_, bytes)| journals::batches(bytes)) {
            replay.batch(&header, bytes);
        }
        Ok(replay.offsets)
    };
    folders.iter().zip(&names).map(load).collect()
}

/// Passes over what is damaged, which has its own findings.
#[derive(Default)]
struct Replay {
    offsets: Offsets,
    /// The offset after the last batch.
    end: i64,
}

impl Replay {
    fn segment(&mut self, log: &mut LogFile) -> Result<(), LogFileError> {
        let mut at = 0;
        loop {
            let found = match log.batch(at, log.length()) {
                Ok(Some(found)) => found,
                Ok(None) | Err(LogFileError::Corrupt { .. }) => return Ok(()),
                Err(error @ LogFileError::Read { .. }) => return Err(error),
            };
            if let (MAGIC_V2, Ok((header, true))) = (found.magic, log.header(found)) {
                self.batch(&header, log.bytes(found.at, found.size)?);
            }
            at = found.end();
        }
    }

    fn batch(&mut self, header: &BatchHeader, bytes: &[u8]) {
        self.end = self.end.max(journals::end_of(header));
        let (Ok(codec), Some(packed)) = (header.codec(), bytes.get(HEADER_BYTES..)) else { return };
        let Ok(payload) = codec::decompress(codec, packed, DECOMPRESSED_BYTES_MAX) else { return };
        for record in RecordsIter::new(header, &payload).map_while(Result::ok) {
            if !header.is_control() {
                self.record(header, record.key.unwrap_or_default(), record.value);
            } else if let Ok(kind @ (control::ABORT | control::COMMIT)) = control::kind(record.key)
            {
                self.offsets.complete(header.producer_id, kind == control::COMMIT);
            }
        }
    }

    fn record(&mut self, header: &BatchHeader, key: &[u8], value: Option<&[u8]>) {
        let Ok(Key::Offset { group, topic, partition }) = Key::decode(key) else { return };
        let (group, at) = (group.into(), (topic.into(), partition));
        match value.map(CommittedOffset::decode) {
            None => self.offsets.remove(&group, &at),
            Some(Ok(committed)) if header.is_transactional() => {
                self.offsets.commit_pending(header.producer_id, &group, at, committed);
            }
            Some(Ok(committed)) => self.offsets.commit(&group, at, committed),
            Some(Err(_)) => {}
        }
    }
}
