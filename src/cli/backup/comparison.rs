//! Decides whether a new backup is worse than the previous one. These are functions of plain data,
//! which `inventory` reads.
//!
//! Only the ends of logs are compared, because retention, DeleteRecords and compaction remove
//! records on purpose. The source's own metadata says which partitions it should still have.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::manifest::{Manifest, Piece};
use super::overlap::Overlap;
use super::source::Partition;
use crate::broker::metadata::image::Image;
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
        /// The source's.
        source_id: DirectoryId,
        /// The backup's.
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
        /// Where it ends in the source.
        end: u64,
        /// Where it ends in the backup.
        backup_end: u64,
    },
    /// A replica has the records, and does not know yet that they are committed.
    #[error("{0} has not caught up with its leader; try again when it has")]
    Lagging(String),
    /// The source has given out the offsets again.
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
    /// The broker of a cluster whose replicas it has; `None` for a standalone server.
    pub member: Option<BrokerId>,
    /// `None` if its metadata log is absent or can't be read.
    pub image: Option<Image>,
    /// By the name of the folder.
    pub logs: BTreeMap<String, Log>,
    /// The losses of the commit journals.
    pub journal_losses: Vec<Loss>,
}

/// One partition of a backup.
#[derive(Default)]
pub struct Log {
    pub topic_id: Option<String>,
    pub end: u64,
    /// Up to here the source has to keep these very records; see `Entry::source_end`.
    pub source_end: u64,
    /// The segments that were copied without damage.
    pub pieces: Vec<Piece>,
    /// The lines of its `lost.jsonl`.
    pub losses: Vec<Loss>,
    /// The offsets of damaged batches that a backup in a bucket leaves to its restore.
    pub unrepaired: Vec<u64>,
}

/// The run's findings about a partition of the source, beside its [`Log`].
#[derive(Clone, Copy, Default)]
pub struct Observed {
    /// Where the log ends in the source, which in a cluster may be after the high watermark.
    pub stored_end: u64,
    pub is_compacted: bool,
    /// How many of the losses are the source's. The others come from the repair of the copy.
    pub reported_losses: usize,
    pub overlap: Overlap,
}

/// The two backups, and what else is known of the source.
pub struct Comparison<'a> {
    pub previous: &'a Inventory,
    pub next: &'a Inventory,
    /// For each log of `next`.
    pub observed: &'a BTreeMap<String, Observed>,
    /// The folders that have had records, according to the source's checkpoints.
    pub checkpointed: &'a BTreeSet<String>,
    /// The backup that the source was restored from, unless `previous` was taken after that
    /// restore.
    pub restored_from: Option<&'a Manifest>,
}

impl Observed {
    pub fn of(partition: &Partition, is_member: bool) -> Observed {
        let stored_end = if is_member { partition.stored_end.0 } else { 0 };
        Observed { stored_end, is_compacted: partition.is_compacted, ..Observed::default() }
    }
}

impl Inventory {
    fn registration(&self, name: &str) -> Option<&Registration> {
        let named = PartitionDirectory::parse(name).ok()?;
        self.image.as_ref()?.topic(named.topic.as_str())?.registration(named.partition)
    }

    /// A server that was killed in its first pass of compaction has noted nothing of that pass.
    fn has_compact_policy(&self, name: &str) -> bool {
        let topic = PartitionDirectory::parse(name).ok().zip(self.image.as_ref());
        let topic = topic.and_then(|(named, image)| image.topic(named.topic.as_str()));
        let policy = topic.and_then(|it| it.overrides.get("cleanup.policy"));
        policy.is_some_and(|it| it.contains("compact"))
    }

    /// The names and ids of the topics that have a folder.
    fn topics(&self) -> BTreeMap<String, Option<&str>> {
        let topics = self.logs.iter().filter_map(|(name, log)| {
            Some((PartitionDirectory::parse(name).ok()?.topic.to_string(), log.topic_id.as_deref()))
        });
        topics.filter(|(name, _)| name != CLUSTER_METADATA).collect()
    }
}

impl Comparison<'_> {
    /// The topics that only the previous backup has. After a snapshot of the source's metadata log,
    /// nothing tells a deleted topic from one that an old copy never had.
    pub fn dropped_topics(&self) -> Vec<String> {
        let kept = self.next.topics();
        let mut dropped = self.previous.topics();
        dropped.retain(|name, id| {
            kept.get(name).is_none_or(|now| now.is_some() && id.is_some() && *now != *id)
        });
        dropped.into_keys().collect()
    }

    /// All that speaks against replacing the previous backup.
    pub fn regressions(&self) -> Vec<Regression> {
        let mut found = Vec::from_iter(self.of_cluster_metadata());
        for (name, before) in &self.previous.logs {
            match self.next.logs.get(name).filter(|it| is_same_topic(before, it)) {
                _ if !self.is_expected(name, before.topic_id.as_deref()) => {}
                Some(now) => found.extend(self.of_log(name, before, now)),
                None => found.push(Regression::Missing(name.clone())),
            }
        }
        let is_unknown = |name: &&String| {
            !self.previous.logs.contains_key(*name) && !self.next.logs.contains_key(*name)
        };
        let absent = self.checkpointed.iter().filter(is_unknown);
        let absent = absent.filter(|name| self.is_assigned(name, None) == Some(true));
        found.extend(absent.cloned().map(Regression::Missing));
        found.extend(self.reported_losses());
        found
    }

    /// A member's metadata log is a cache of the controllers', so only its image is compared.
    fn of_cluster_metadata(&self) -> Option<Regression> {
        self.previous.member.and(self.next.member)?;
        let name = metadata_name();
        let backup_end = self.previous.image.as_ref()?.log_end.0;
        match self.next.image.as_ref().map(|it| it.log_end.0) {
            None => Some(Regression::Missing(name)),
            Some(end) if end < backup_end => {
                Some(Regression::EndsEarlier { name, end, backup_end })
            }
            Some(_) => None,
        }
    }

    /// Whether the source should still have a log of the previous backup.
    fn is_expected(&self, name: &str, topic_id: Option<&str>) -> bool {
        if name == metadata_name() {
            return self.previous.member.or(self.next.member).is_none();
        }
        // Founding or leaving a cluster begins another metadata log. That one may lack a topic
        // without anybody having deleted it, and so may one that can't be read.
        let is_same_log = self.previous.member.is_some() == self.next.member.is_some();
        self.is_assigned(name, topic_id).unwrap_or(!is_same_log || self.next.image.is_none())
    }

    /// Whether the source's metadata gives it this partition; `None` if that has no such topic.
    fn is_assigned(&self, name: &str, topic_id: Option<&str>) -> Option<bool> {
        let image = self.next.image.as_ref()?;
        let named = PartitionDirectory::parse(name).ok()?;
        let topic = image.topic(named.topic.as_str());
        let topic = topic.filter(|it| topic_id.is_none_or(|own| own == id::encode(it.id.0)))?;
        let Some(node) = self.next.member else {
            return Some(topic.registration(named.partition).is_some());
        };
        // A replica that a reassignment adds again starts empty.
        let is_added = topic.registration(named.partition)?.adding().contains(&node);
        Some(image.role(topic, named.partition, node) != Role::None && !is_added)
    }

    fn of_log(&self, name: &str, before: &Log, now: &Log) -> Option<Regression> {
        let observed = self.observed.get(name)?;
        let backup_end = before.source_end;
        let own = || name.to_owned();
        match observed.overlap {
            _ if now.end < backup_end && backup_end <= observed.stored_end => {
                Some(Regression::Lagging(own()))
            }
            _ if self.follows_new_leader(name, observed.overlap) => None,
            _ if now.end < backup_end => {
                Some(Regression::EndsEarlier { name: own(), end: now.end, backup_end })
            }
            Overlap::DiffersAt(offset) => Some(Regression::Diverged(own(), offset)),
            Overlap::Unknown if let Some(end) = self.end_at_restore(name, before) => {
                Some(Regression::RestoredFromOlder(own(), end))
            }
            Overlap::Unknown | Overlap::Continues => {
                let is_compacted = observed.is_compacted || self.next.has_compact_policy(name);
                let observed = Observed { is_compacted, ..*observed };
                new_hole(before, now, &observed).map(|it| Regression::Hole(own(), it))
            }
        }
    }

    /// Where the log ended when the source was restored, if the previous backup has more than that.
    fn end_at_restore(&self, name: &str, before: &Log) -> Option<u64> {
        let entry = self.restored_from?.partitions.get(name);
        let entry = entry.filter(|it| it.topic_id == before.topic_id)?;
        Some(entry.log_end).filter(|end| *end < before.source_end)
    }

    /// Whether an election has taken place since the previous backup, and this replica has followed
    /// it: the replica is in sync, or has the new leader's records in place of its own. Its log is
    /// then the cluster's, however far it had to truncate.
    fn follows_new_leader(&self, name: &str, overlap: Overlap) -> bool {
        let states = self.previous.registration(name).zip(self.next.registration(name));
        states.zip(self.next.member).is_some_and(|((before, now), node)| {
            before.leader_epoch < now.leader_epoch
                && 1 < now.replicas().len()
                && (now.isr().contains(&node) || matches!(overlap, Overlap::DiffersAt(_)))
        })
    }

    /// An accepted loss is in the previous backup's reports, so each refuses only until then.
    fn reported_losses(&self) -> Vec<Regression> {
        let of_journals = new_loss(&self.previous.journal_losses, &self.next.journal_losses);
        let of_journals = of_journals.map(|it| ("a commit journal", it));
        let of_logs = self.next.logs.iter().filter_map(|(name, now)| {
            let before = self.previous.logs.get(name).filter(|it| is_same_topic(it, now));
            let reported = now.losses.get(..self.observed.get(name)?.reported_losses)?;
            Some((name.as_str(), new_loss(before.map_or(&[], |it| &it.losses), reported)?))
        });
        let all = of_journals.into_iter().chain(of_logs);
        all.map(|(name, loss)| Regression::ReportedLoss(name.to_owned(), loss.clone())).collect()
    }
}

/// A source that was formatted anew may have the same cluster id, but never the same directory id.
pub fn of_directory_ids(
    backup_id: Option<DirectoryId>,
    source_id: Option<DirectoryId>,
) -> Option<Regression> {
    let (backup_id, source_id) = backup_id.zip(source_id).filter(|(one, other)| one != other)?;
    Some(Regression::OtherDirectory { source_id, backup_id })
}

pub fn metadata_name() -> String {
    format!("{CLUSTER_METADATA}-0")
}

/// A folder that has lost its `partition.metadata` still belongs to the topic of its name.
fn is_same_topic(one: &Log, other: &Log) -> bool {
    one.topic_id.is_none() || other.topic_id.is_none() || one.topic_id == other.topic_id
}

/// The newest loss of acknowledged records that `now` has more often than `before`.
fn new_loss<'a>(before: &[Loss], now: &'a [Loss]) -> Option<&'a Loss> {
    if before.starts_with(now) {
        return None;
    }
    let count = |all: &[Loss], loss: &Loss| all.iter().filter(|it| *it == loss).count();
    let mut lost = now.iter().rev().filter(|it| it.kind != LossKind::Torn);
    lost.find(|loss| count(before, loss) < count(now, loss))
}

/// Offsets in the middle of a log that the previous backup has, and that the source has lost
/// without reporting it: a segment is gone, or the copy has found damage.
fn new_hole(before: &Log, now: &Log, observed: &Observed) -> Option<Range<u64>> {
    let offsets = |it: &Loss| Some(it.from?.0..it.to?.0);
    let repaired = now.losses.iter().skip(observed.reported_losses);
    let repaired = repaired.filter(|it| it.kind == LossKind::Quarantined).filter_map(offsets);
    let repaired = repaired.chain(now.unrepaired.iter().map(|it| *it..it + 1));
    // Compaction leaves gaps too. A log keeps its first dirty offset when its policy changes.
    let is_whole = !observed.is_compacted
        && now.losses.len() == observed.reported_losses
        && now.unrepaired.is_empty();
    let gaps = now.pieces.windows(2).filter(|pair| is_whole && pair[0].next < pair[1].base);
    let gaps = gaps.map(|pair| pair[0].next..pair[1].base);
    let meet = |one: &Range<u64>, other: Range<u64>| one.start < other.end && other.start < one.end;
    repaired.chain(gaps).find(|hole| {
        before.pieces.iter().any(|it| meet(hole, it.base..it.next))
            && !now.losses[..observed.reported_losses]
                .iter()
                .filter_map(offsets)
                .any(|it| meet(hole, it))
    })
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
        let brokers = |ids: &[i32]| Vec::from_iter(ids.iter().copied().map(BrokerId));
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
        let observed =
            Observed { stored_end: now.stored_end, overlap: now.overlap, ..Observed::default() };
        let comparison = Comparison {
            previous: &inventory(BEFORE),
            next: &inventory(now),
            observed: &[("t-0".to_owned(), observed)].into(),
            checkpointed: &BTreeSet::new(),
            restored_from: None,
        };
        let found = String::from_iter(comparison.regressions().iter().map(ToString::to_string));
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{found}");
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
