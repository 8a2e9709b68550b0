//! Lowers the offsets that groups have committed beyond a cut.
//!
//! A log that has lost its end gives the same offsets to new records, which a group with a later
//! offset would skip.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::coordinator::group::commit::{may_be_same_topic, offset_record};
use crate::coordinator::group::machine::{GroupCoordinator, GroupOutput};
use crate::coordinator::group::offsets::Partition;
use crate::coordinator::{Origin, Write};
use crate::format::group_records::CommittedOffset;
use crate::internals::shell::shell_word;
use crate::units::{LeaderEpoch, Offset, TopicId};

/// The offsets at which logs have lost their ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cuts {
    /// The topic's id and the offset, by the topic's name and the partition's number.
    pub offsets: BTreeMap<(Arc<str>, i32), (TopicId, Offset)>,
    /// A group that moves its offsets itself.
    pub exempt_group: &'static str,
}

/// A committed or pending offset that lies beyond a cut.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeyondCut {
    group: Arc<str>,
    partition: Partition,
    origin: Origin,
    committed: i64,
    cut: Offset,
}

impl Cuts {
    /// The cut that an offset lies beyond, if there is one.
    fn exceeded_by(&self, partition: &Partition, committed: &CommittedOffset) -> Option<Offset> {
        let &(topic_id, cut) = self.offsets.get(partition)?;
        let is_same_topic = may_be_same_topic(committed.topic_id, topic_id);
        (is_same_topic && cut.to_wire() < committed.offset).then_some(cut)
    }
}

impl GroupCoordinator {
    /// The offsets that [`Request::LogsCut`](super::Request::LogsCut) would lower.
    pub fn beyond_cuts(&self, cuts: &Cuts) -> Vec<BeyondCut> {
        let mut found = Vec::new();
        for (group, partition) in self.in_cut_partitions(cuts) {
            for (origin, committed) in self.offsets.succession(&group, &partition) {
                if let Some(cut) = cuts.exceeded_by(&partition, committed) {
                    let group = group.clone();
                    let partition = partition.clone();
                    let committed = committed.offset;
                    found.push(BeyondCut { group, partition, origin, committed, cut });
                }
            }
        }
        found
    }

    /// Commits the cuts in place of the offsets beyond them. The latest commit wins, so the pending
    /// offsets after a lowered one are written again too, each within its transaction.
    pub(super) fn lower_to_cuts(&mut self, cuts: &Cuts) -> GroupOutput {
        let mut own_records = Vec::new();
        let mut transactional_writes = Vec::new();
        for (group, partition) in self.in_cut_partitions(cuts) {
            for (origin, offset) in self.replacements(cuts, &group, &partition) {
                let record = offset_record(&group, &partition, Some(&offset));
                match origin {
                    Origin::Own => {
                        self.offsets.commit(&group, partition.clone(), offset);
                        own_records.push(record);
                    }
                    Origin::Transaction(producer_id) => {
                        let records = vec![record];
                        let write =
                            Write::Transactional { producer_id, producer_epoch: None, records };
                        transactional_writes.push(write);
                    }
                }
            }
        }

        let mut output = GroupOutput::nothing();
        self.write_all(&mut output, own_records);
        output.writes.append(&mut transactional_writes);
        output
    }

    /// A group's offsets in a partition from the first one beyond the cut on, as they should be.
    fn replacements(
        &self,
        cuts: &Cuts,
        group: &str,
        partition: &Partition,
    ) -> Vec<(Origin, CommittedOffset)> {
        let mut replacements = Vec::new();
        for (origin, old) in self.offsets.succession(group, partition) {
            if let Some(cut) = cuts.exceeded_by(partition, old) {
                // The old epoch was that of a lost record.
                let leader_epoch = LeaderEpoch::NONE.0;
                let new = CommittedOffset { offset: cut.to_wire(), leader_epoch, ..old.clone() };
                replacements.push((origin, new));
            } else if !replacements.is_empty() {
                replacements.push((origin, old.clone()));
            }
        }
        replacements
    }

    /// The groups that have offsets in partitions with a cut, each with those partitions.
    fn in_cut_partitions(&self, cuts: &Cuts) -> BTreeSet<(Arc<str>, Partition)> {
        let mut keys = BTreeSet::new();
        for (group, partition) in self.offsets.keys() {
            if cuts.offsets.contains_key(partition) && **group != *cuts.exempt_group {
                keys.insert((group.clone(), partition.clone()));
            }
        }
        keys
    }
}

impl fmt::Display for BeyondCut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BeyondCut { group, partition: (topic, number), origin, committed, cut } = self;
        let kind = match origin {
            Origin::Own => "committed",
            Origin::Transaction(_) => "pending",
        };
        // The name comes last, because the log cuts a long line.
        write!(
            f,
            "{topic}-{number} was cut at offset {cut}, and new records reuse the later offsets. So \
             the {kind} offset is lowered from {committed} to {cut} for group {}",
            shell_word(group)
        )
    }
}
