//! Decides whether a new backup is worse than the previous one. This module does no I/O: it works
//! on plain data, which `inventory` reads.
//!
//! Only the ends of logs are compared, because retention, DeleteRecords and compaction remove
//! records on purpose. The metadata of the source, the data directory, says which partitions the
//! source should still have.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::manifest::{Manifest, Piece};
use super::overlap::Overlap;
use super::source::Partition;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::{Registration, Role};
use crate::format::id;
use crate::format::loss_report::{Loss, LossKind};
use crate::format::names::{CLUSTER_METADATA, PartitionDirectory};
use crate::format::properties::DirectoryId;
use crate::units::BrokerId;

/// One way in which the source is worse than the previous backup, or may be.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Regression {
    /// A server has run on the destination.
    #[error(
        "a server has run on the backup ({0}), and may have acknowledged records that are nowhere \
         else; if the arguments were swapped, the data directory comes first"
    )]
    Served(String),
    /// The newest backup in a bucket cannot be compared with the source.
    #[error("the file list {0} is damaged, so its records are unknown")]
    Unreadable(String),
    /// The source was formatted anew, or is another server's.
    #[error(
        "the source is another data directory: its directory.id is {source_id}, and the backup's \
         is {backup_id}"
    )]
    OtherDirectory {
        /// The directory id of the source.
        source_id: DirectoryId,
        /// The directory id of the previous backup.
        backup_id: DirectoryId,
    },
    /// The source lacks a log that it should have.
    #[error("{0} is missing in the source")]
    Missing(String),
    /// A log of the source has lost its end, or is an old copy.
    #[error("{name} ends at offset {end} in the source, and at {backup_end} in the backup")]
    EndsEarlier {
        /// The partition's folder.
        name: String,
        /// The log end offset in the source.
        end: u64,
        /// The log end offset in the previous backup.
        backup_end: u64,
    },
    /// A replica has the records, and does not know yet that they are committed.
    #[error("{0} has not caught up with its leader; try again when it has")]
    Lagging(String),
    /// The source has assigned the backup's offsets to other records.
    #[error(
        "{0} has other records at offset {1} than the backup: the source has lost records, or is \
         an old copy, and has given out their offsets again"
    )]
    Diverged(String, u64),
    /// The source was restored from an older backup.
    #[error("the source was restored from an older backup, in which {0} ended at offset {1}")]
    RestoredFromOlder(String, u64),
    /// A segment is gone or damaged.
    #[error("{} lacks offsets {} to before {} in the source", .0, .1.start, .1.end)]
    Hole(String, Range<u64>),
    /// The source's `lost.jsonl` has a line that the backup's lacks.
    #[error("{0} has reported a loss: {1}")]
    ReportedLoss(String, Loss),
}

/// The contents of a finished backup.
#[derive(Default)]
pub struct Inventory {
    /// The broker of a cluster whose replicas the backup has; `None` for a standalone server.
    pub member: Option<BrokerId>,
    /// The state of the metadata log; `None` if that log is absent or can't be read.
    pub image: Option<Image>,
    /// The logs, by the names of their folders.
    pub logs: BTreeMap<String, Log>,
    /// The losses of the commit journals.
    pub journal_losses: Vec<Loss>,
}

/// One partition of a backup.
#[derive(Default)]
pub struct Log {
    pub topic_id: Option<String>,
    pub end: u64,
    /// The source has to keep the same records up to this offset; see `Entry::source_end`.
    pub source_end: u64,
    /// The segments that were copied without damage.
    pub pieces: Vec<Piece>,
    /// The lines of the partition's `lost.jsonl`.
    pub losses: Vec<Loss>,
    /// The offsets of damaged batches that a backup in a bucket leaves to its restore.
    pub unrepaired: Vec<u64>,
}

/// The facts about a partition of the source that its [`Log`] in the new backup doesn't show.
#[derive(Clone, Copy, Default)]
pub struct Observation {
    /// The end of the log in the source, which in a cluster may be after the high watermark.
    pub stored_end: u64,
    pub is_compacted: bool,
    /// The number of leading [`Log::losses`] that the source has reported. The later ones come from
    /// the repair of the copy.
    pub reported_losses: usize,
    pub overlap: Overlap,
}

/// The previous and the new backup, with further facts about the source.
pub struct Comparison<'a> {
    pub previous: &'a Inventory,
    pub next: &'a Inventory,
    /// One observation for each log of `next`.
    pub observations: &'a BTreeMap<String, Observation>,
    /// The folders that have had records, according to the source's checkpoints.
    pub checkpointed: &'a BTreeSet<String>,
    /// The backup that the source was restored from, unless `previous` was taken after that
    /// restore.
    pub restored_from: Option<&'a Manifest>,
}

impl Observation {
    pub fn of(partition: &Partition, is_member: bool) -> Observation {
        let stored_end = if is_member { partition.stored_end.0 } else { 0 };
        Observation { stored_end, is_compacted: partition.is_compacted, ..Observation::default() }
    }
}

impl Inventory {
    /// The metadata of the topic that a folder is named after.
    fn topic(&self, folder: &str) -> Option<&Arc<Topic>> {
        let directory = PartitionDirectory::parse(folder).ok()?;
        self.image.as_ref()?.topic(directory.topic.as_str())
    }

    fn registration(&self, folder: &str) -> Option<&Registration> {
        let directory = PartitionDirectory::parse(folder).ok()?;
        self.topic(folder)?.registration(directory.partition)
    }

    /// The policy has to be checked too, because a server that was killed in its first pass of
    /// compaction has left no other note of that pass.
    fn has_compact_policy(&self, folder: &str) -> bool {
        let policy = self.topic(folder).and_then(|topic| topic.overrides.get("cleanup.policy"));
        policy.is_some_and(|policy| policy.contains("compact"))
    }

    /// The names and ids of the topics that have a folder, without the metadata log.
    fn topic_ids(&self) -> BTreeMap<String, Option<&str>> {
        let mut topic_ids = BTreeMap::new();
        for (folder, log) in &self.logs {
            if let Ok(directory) = PartitionDirectory::parse(folder)
                && directory.topic.as_str() != CLUSTER_METADATA
            {
                topic_ids.insert(directory.topic.to_string(), log.topic_id.as_deref());
            }
        }
        topic_ids
    }
}

impl Comparison<'_> {
    /// The topics that only the previous backup has. Once the source's metadata log has been
    /// replaced by a snapshot, a deleted topic can't be told from one that an old copy never had.
    pub fn dropped_topics(&self) -> Vec<String> {
        let new_ids = self.next.topic_ids();
        let mut dropped = Vec::new();
        for (topic, old_id) in self.previous.topic_ids() {
            let is_kept = new_ids.get(&topic).is_some_and(|new_id| may_be_same_id(old_id, *new_id));
            if !is_kept {
                dropped.push(topic);
            }
        }
        dropped
    }

    /// All reasons against replacing the previous backup.
    pub fn regressions(&self) -> Vec<Regression> {
        let mut regressions = Vec::new();
        regressions.extend(self.compare_cluster_metadata());

        for (name, old) in &self.previous.logs {
            if !self.is_expected(name, old.topic_id.as_deref()) {
                continue;
            }
            match self.next.logs.get(name) {
                Some(new) if is_same_topic(old, new) => {
                    regressions.extend(self.compare_log(name, old, new));
                }
                _ => regressions.push(Regression::Missing(name.clone())),
            }
        }

        // The source may also have lost a partition that was made after the previous backup.
        for name in self.checkpointed {
            let is_in_a_backup =
                self.previous.logs.contains_key(name) || self.next.logs.contains_key(name);
            if !is_in_a_backup && self.is_assigned(name, None) == Some(true) {
                regressions.push(Regression::Missing(name.clone()));
            }
        }

        regressions.extend(self.reported_losses());
        regressions
    }

    /// In a cluster, a broker's metadata log is only a cache of the controllers' log. So only the
    /// end offsets of the two images are compared.
    fn compare_cluster_metadata(&self) -> Option<Regression> {
        if self.previous.member.is_none() || self.next.member.is_none() {
            return None;
        }
        let name = metadata_folder_name();
        let backup_end = self.previous.image.as_ref()?.log_end.0;
        let Some(image) = &self.next.image else { return Some(Regression::Missing(name)) };
        let end = image.log_end.0;
        (end < backup_end).then_some(Regression::EndsEarlier { name, end, backup_end })
    }

    /// Whether the source should still have a log of the previous backup.
    fn is_expected(&self, name: &str, topic_id: Option<&str>) -> bool {
        let was_member = self.previous.member.is_some();
        let is_member = self.next.member.is_some();
        if name == metadata_folder_name() {
            return !was_member && !is_member;
        }
        if let Some(is_assigned) = self.is_assigned(name, topic_id) {
            return is_assigned;
        }
        // The metadata lacks the topic, which usually means that somebody has deleted it. That does
        // not follow if the metadata log can't be read, or if founding or leaving a cluster has
        // begun a new metadata log.
        self.next.image.is_none() || was_member != is_member
    }

    /// Whether the source's metadata assigns this partition to the source. Returns `None` if the
    /// metadata has no such topic or, in a cluster, no such partition.
    fn is_assigned(&self, name: &str, topic_id: Option<&str>) -> Option<bool> {
        let image = self.next.image.as_ref()?;
        let directory = PartitionDirectory::parse(name).ok()?;
        let topic = image.topic(directory.topic.as_str())?;
        if topic_id.is_some_and(|expected| expected != id::encode(topic.id.0)) {
            return None;
        }

        let registration = topic.registration(directory.partition);
        let Some(node) = self.next.member else { return Some(registration.is_some()) };
        // A replica that a reassignment adds again starts empty.
        let is_being_added = registration?.adding().contains(&node);
        Some(image.role(topic, directory.partition, node) != Role::None && !is_being_added)
    }

    fn compare_log(&self, name: &str, old: &Log, new: &Log) -> Option<Regression> {
        let observation = self.observations.get(name)?;
        let name = name.to_owned();
        let backup_end = old.source_end;
        let ends_earlier = new.end < backup_end;
        if ends_earlier && backup_end <= observation.stored_end {
            return Some(Regression::Lagging(name));
        }
        if self.follows_new_leader(&name, observation.overlap) {
            return None;
        }
        if ends_earlier {
            return Some(Regression::EndsEarlier { name, end: new.end, backup_end });
        }
        if let Overlap::DiffersAt(offset) = observation.overlap {
            return Some(Regression::Diverged(name, offset));
        }
        if observation.overlap == Overlap::Unknown
            && let Some(end) = self.end_at_restore(&name, old)
        {
            return Some(Regression::RestoredFromOlder(name, end));
        }

        let is_compacted = observation.is_compacted || self.next.has_compact_policy(&name);
        let hole = new_hole(old, new, &Observation { is_compacted, ..*observation })?;
        Some(Regression::Hole(name, hole))
    }

    /// The end of the log when the source was restored, if the previous backup has later records.
    fn end_at_restore(&self, name: &str, old: &Log) -> Option<u64> {
        let entry = self.restored_from?.partitions.get(name)?;
        let is_older = entry.topic_id == old.topic_id && entry.log_end < old.source_end;
        is_older.then_some(entry.log_end)
    }

    /// Whether a leader was elected since the previous backup, and this replica has followed that
    /// leader: the replica is in sync, or has the leader's records in place of its own. The replica
    /// then has the cluster's log, however far it had to truncate.
    fn follows_new_leader(&self, name: &str, overlap: Overlap) -> bool {
        let Some(node) = self.next.member else { return false };
        let Some(old) = self.previous.registration(name) else { return false };
        let Some(new) = self.next.registration(name) else { return false };
        let has_new_leader = new.leader_epoch > old.leader_epoch && new.replicas().len() > 1;
        let has_followed = new.isr().contains(&node) || matches!(overlap, Overlap::DiffersAt(_));
        has_new_leader && has_followed
    }

    /// The losses that the source has reported since the previous backup. Once the operator has
    /// accepted a loss, it is in the previous backup's reports too, and blocks no further backup.
    fn reported_losses(&self) -> Vec<Regression> {
        let mut regressions = Vec::new();
        if let Some(loss) = new_loss(&self.previous.journal_losses, &self.next.journal_losses) {
            regressions.push(Regression::ReportedLoss("a commit journal".to_owned(), loss.clone()));
        }
        for (name, new) in &self.next.logs {
            let Some(observation) = self.observations.get(name) else { continue };
            let Some(reported) = new.losses.get(..observation.reported_losses) else { continue };
            let known: &[Loss] = match self.previous.logs.get(name) {
                Some(old) if is_same_topic(old, new) => &old.losses,
                _ => &[],
            };
            if let Some(loss) = new_loss(known, reported) {
                regressions.push(Regression::ReportedLoss(name.clone(), loss.clone()));
            }
        }
        regressions
    }
}

/// A source that was formatted anew may have the same cluster id, but never the same directory id.
pub fn compare_directory_ids(
    backup_id: Option<DirectoryId>,
    source_id: Option<DirectoryId>,
) -> Option<Regression> {
    let backup_id = backup_id?;
    let source_id = source_id?;
    (backup_id != source_id).then_some(Regression::OtherDirectory { source_id, backup_id })
}

pub fn metadata_folder_name() -> String {
    format!("{CLUSTER_METADATA}-0")
}

fn is_same_topic(one: &Log, other: &Log) -> bool {
    may_be_same_id(one.topic_id.as_deref(), other.topic_id.as_deref())
}

/// A folder that has lost its `partition.metadata` has no topic id, and still belongs to the topic
/// that it is named after.
fn may_be_same_id(one: Option<&str>, other: Option<&str>) -> bool {
    one.is_none() || other.is_none() || one == other
}

/// The newest loss of acknowledged records that occurs more often in `new` than in `old`.
fn new_loss<'a>(old: &[Loss], new: &'a [Loss]) -> Option<&'a Loss> {
    if old.starts_with(new) {
        return None;
    }
    let count = |losses: &[Loss], loss: &Loss| losses.iter().filter(|other| *other == loss).count();
    new.iter().rfind(|loss| loss.kind != LossKind::Torn && count(new, loss) > count(old, loss))
}

/// Finds offsets in the middle of a log that the previous backup has, and that the source has lost
/// without reporting it: a segment is gone, or the copy has found damage.
fn new_hole(old: &Log, new: &Log, observation: &Observation) -> Option<Range<u64>> {
    let mut holes = Vec::new();
    for loss in new.losses.iter().skip(observation.reported_losses) {
        if loss.kind == LossKind::Quarantined {
            holes.extend(offsets_of(loss));
        }
    }
    holes.extend(new.unrepaired.iter().map(|&offset| offset..offset + 1));

    // Damage and compaction leave gaps between the pieces too. A log still counts as compacted
    // after its policy has changed, because it keeps its first dirty offset.
    let is_damaged = new.losses.len() != observation.reported_losses || !new.unrepaired.is_empty();
    if !is_damaged && !observation.is_compacted {
        for (piece, next_piece) in new.pieces.iter().zip(new.pieces.iter().skip(1)) {
            if piece.next < next_piece.base {
                holes.push(piece.next..next_piece.base);
            }
        }
    }

    let is_in_old = |hole: &Range<u64>| {
        old.pieces.iter().any(|piece| overlaps(hole, &(piece.base..piece.next)))
    };
    let is_reported = |hole: &Range<u64>| {
        let reported = &new.losses[..observation.reported_losses];
        reported.iter().filter_map(offsets_of).any(|lost| overlaps(hole, &lost))
    };
    holes.into_iter().find(|hole| is_in_old(hole) && !is_reported(hole))
}

fn offsets_of(loss: &Loss) -> Option<Range<u64>> {
    Some(loss.from?.0..loss.to?.0)
}

fn overlaps(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::kraft::{MetadataRecord, PartitionRecord};
    use crate::format::names::TopicName;
    use crate::units::{LeaderEpoch, Offset, PartitionId, TopicId};

    const ID: TopicId = TopicId([7; 16]);

    /// Broker 1's copy of `t-0`, and what its metadata says of that partition.
    #[derive(Clone, Copy)]
    struct Replica {
        end: Option<u64>,
        stored_end: u64,
        overlap: Overlap,
        epoch: i32,
        replicas: &'static [i32],
        isr: &'static [i32],
        adding: &'static [i32],
        metadata_end: u64,
    }

    const BEFORE: Replica = Replica {
        end: Some(10),
        stored_end: 0,
        overlap: Overlap::Unknown,
        epoch: 3,
        replicas: &[1, 2],
        isr: &[1, 2],
        adding: &[],
        metadata_end: 50,
    };

    fn inventory(replica: Replica) -> Inventory {
        let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let partition = PartitionRecord {
            replicas: brokers(replica.replicas),
            isr: brokers(replica.isr),
            adding: brokers(replica.adding),
            leader_epoch: LeaderEpoch(replica.epoch),
            ..PartitionRecord::single(ID, PartitionId(0), BrokerId(2), DirectoryId([9; 16]))
        };
        let mut image = Image::of_cluster();
        let name = TopicName::new("t").expect("a legal name");
        image.apply(&MetadataRecord::Topic { name, topic_id: ID }).expect("it is new");
        image.apply(&MetadataRecord::Partition(partition)).expect("its topic is there");
        image.log_end = Offset(replica.metadata_end);
        let log =
            |end| Log { topic_id: Some(id::encode(ID.0)), end, source_end: end, ..Log::default() };
        let logs = replica.end.map(|end| ("t-0".to_owned(), log(end))).into_iter().collect();
        Inventory { member: Some(BrokerId(1)), image: Some(image), logs, ..Inventory::default() }
    }

    #[track_caller]
    fn check(now: Replica, expected: &str) {
        let observation = Observation {
            stored_end: now.stored_end,
            overlap: now.overlap,
            ..Observation::default()
        };
        let comparison = Comparison {
            previous: &inventory(BEFORE),
            next: &inventory(now),
            observations: &[("t-0".to_owned(), observation)].into(),
            checkpointed: &BTreeSet::new(),
            restored_from: None,
        };
        let text: String = comparison.regressions().iter().map(ToString::to_string).collect();
        assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "{text}");
    }

    #[test]
    fn a_replica_may_go_or_shrink_only_as_its_cluster_says() {
        let gone = Replica { end: None, ..BEFORE };
        let shorter = Replica { end: Some(4), ..BEFORE };
        check(BEFORE, "");
        check(gone, "t-0 is missing");
        check(Replica { replicas: &[2, 3], isr: &[2, 3], ..gone }, "");
        check(Replica { isr: &[2], adding: &[1], ..shorter }, "");
        check(shorter, "t-0 ends at offset 4");
        check(Replica { epoch: 4, ..shorter }, "");
        check(Replica { epoch: 4, isr: &[2], ..shorter }, "t-0 ends at offset 4");
        check(Replica { epoch: 4, isr: &[2], overlap: Overlap::DiffersAt(3), ..shorter }, "");
        check(Replica { epoch: 4, replicas: &[1], isr: &[1], ..shorter }, "t-0 ends at offset 4");
        check(Replica { epoch: 4, stored_end: 10, ..shorter }, "has not caught up");
        check(Replica { metadata_end: 49, ..BEFORE }, "__cluster_metadata-0 ends at offset 49");
    }
}
