//! The offsets that groups have committed.
//!
//! An offset that is committed inside a transaction is *pending*. It takes effect when the
//! transaction commits, and is dropped when the transaction aborts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::coordinator::Origin;
use crate::format::group_records::CommittedOffset;
use crate::sorting::DynSort;
use crate::units::{ProducerId, TopicId};

/// A topic's name and the number of one of its partitions.
pub type Partition = (Arc<str>, i32);

/// The memory of an offset: its slot in a half-full node of its map, its copy of the topic's name,
/// and its copies in monitoring.
const OFFSET_BYTES: usize = 416;

/// The memory of the first node of a group's map of offsets.
const FIRST_NODE_BYTES: usize = 1280;

/// The memory that monitoring uses for each topic in which a group has offsets.
const TOPIC_BYTES: usize = 512;

/// The further memory of a pending offset, for its set in [`Offsets::pending_producers`].
const PENDING_BYTES: usize = 256;

/// The memory of the first nodes of the maps that an open transaction has for a group.
const PENDING_GROUP_BYTES: usize = 2560;

/// An offset with its position in the order of all commits.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    committed: CommittedOffset,
    /// The number of the commit. Of two offsets for one partition, the higher number wins.
    commit_number: u64,
}

/// The offsets of one group, or the pending offsets of one transaction for one group.
type GroupOffsets = BTreeMap<Partition, Entry>;

/// The producers that have a pending offset, by group and partition.
type PendingProducers = BTreeMap<Arc<str>, BTreeMap<Partition, BTreeSet<ProducerId>>>;

/// The committed and the pending offsets of all groups.
#[derive(Clone, Default, Debug)]
pub struct Offsets {
    /// The committed offsets by group.
    groups: BTreeMap<Arc<str>, GroupOffsets>,
    /// The pending offsets by producer and group.
    pending: BTreeMap<ProducerId, BTreeMap<Arc<str>, GroupOffsets>>,
    /// An index of `pending`.
    pending_producers: PendingProducers,
    /// The number of offsets that were committed so far, including pending ones.
    commit_count: u64,
    /// The memory of all offsets, and of the maps in `pending`.
    bytes: usize,
}

/// The memory of an offset. The group's name counts, since the offset's tombstone repeats it and
/// all tombstones of a deletion are made at once.
fn offset_bytes(group: &str, partition: &Partition, committed: &CommittedOffset) -> usize {
    let (topic, number) = partition;
    // The memory of a topic is charged to its partition 0.
    let topic_bytes = if *number == 0 { TOPIC_BYTES } else { 0 };
    OFFSET_BYTES + topic_bytes + group.len() + topic.len() + committed.metadata.len()
}

/// The memory of a pending offset.
fn pending_bytes(group: &str, partition: &Partition, committed: &CommittedOffset) -> usize {
    PENDING_BYTES + offset_bytes(group, partition, committed)
}

impl Offsets {
    /// Stores an offset that a group has committed.
    pub fn commit(&mut self, group: &Arc<str>, partition: Partition, committed: CommittedOffset) {
        let entry = self.next_entry(committed);
        self.insert(group, partition, entry);
    }

    /// Stores an offset, unless the group has committed the partition again since.
    fn insert(&mut self, group: &Arc<str>, partition: Partition, entry: Entry) {
        let group_offsets = self.groups.entry(group.clone()).or_default();
        if let Some(old) = group_offsets.get(&partition) {
            if entry.commit_number < old.commit_number {
                return;
            }
            self.bytes -= offset_bytes(group, &partition, &old.committed);
        }
        self.bytes += offset_bytes(group, &partition, &entry.committed);
        group_offsets.insert(partition, entry);
    }

    /// The memory that all offsets take.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + FIRST_NODE_BYTES * self.groups.len()
    }

    /// The memory that these offsets would add if the group committed them.
    pub fn growth(&self, group: &str, offsets: &[(Partition, CommittedOffset)]) -> usize {
        let mut growth = if self.groups.contains_key(group) { 0 } else { FIRST_NODE_BYTES };
        for (partition, new) in offsets {
            let old = self.get(group, partition);
            let old_bytes = old.map_or(0, |old| offset_bytes(group, partition, old));
            growth += offset_bytes(group, partition, new).saturating_sub(old_bytes);
        }
        growth
    }

    /// The memory that these offsets would add at most while their transaction is open.
    pub fn pending_growth(group: &str, offsets: &[(Partition, CommittedOffset)]) -> usize {
        let bytes = offsets.iter().map(|(partition, new)| pending_bytes(group, partition, new));
        PENDING_GROUP_BYTES + bytes.sum::<usize>()
    }

    /// Stores an offset that a producer has committed for a group as part of its transaction.
    pub fn commit_pending(
        &mut self,
        producer_id: ProducerId,
        group: &Arc<str>,
        partition: Partition,
        committed: CommittedOffset,
    ) {
        let entry = self.next_entry(committed);
        let transaction = self.pending.entry(producer_id).or_default();
        if !transaction.contains_key(group) {
            self.bytes += PENDING_GROUP_BYTES;
        }
        self.bytes += pending_bytes(group, &partition, &entry.committed);
        let group_offsets = transaction.entry(group.clone()).or_default();
        if let Some(old) = group_offsets.insert(partition.clone(), entry) {
            self.bytes -= pending_bytes(group, &partition, &old.committed);
        }

        let by_partition = self.pending_producers.entry(group.clone()).or_default();
        by_partition.entry(partition).or_default().insert(producer_id);
    }

    /// Gives an offset the next commit number.
    fn next_entry(&mut self, committed: CommittedOffset) -> Entry {
        self.commit_count += 1;
        Entry { committed, commit_number: self.commit_count }
    }

    /// Ends a producer's transaction. If the transaction `commits`, its offsets take effect, except
    /// in partitions that the group has committed again since.
    pub fn complete(&mut self, producer_id: ProducerId, commits: bool) {
        let Some(transaction) = self.pending.remove(&producer_id) else { return };
        for (group, offsets) in transaction {
            self.bytes -= PENDING_GROUP_BYTES;
            for (partition, entry) in offsets {
                self.remove_pending_producer(&group, &partition, producer_id);
                self.bytes -= pending_bytes(&group, &partition, &entry.committed);
                if commits {
                    self.insert(&group, partition, entry);
                }
            }
        }
    }

    /// Removes a producer from `pending_producers`, and with it any collection that becomes empty.
    fn remove_pending_producer(
        &mut self,
        group: &Arc<str>,
        partition: &Partition,
        producer_id: ProducerId,
    ) {
        let Some(by_partition) = self.pending_producers.get_mut(group) else { return };
        if let Some(producers) = by_partition.get_mut(partition) {
            producers.remove(&producer_id);
            if producers.is_empty() {
                by_partition.remove(partition);
            }
        }
        if by_partition.is_empty() {
            self.pending_producers.remove(group);
        }
    }

    /// Removes a group's committed offset and all its pending offsets in a partition.
    pub fn remove(&mut self, group: &Arc<str>, partition: &Partition) {
        if let Some(group_offsets) = self.groups.get_mut(group) {
            if let Some(old) = group_offsets.remove(partition) {
                self.bytes -= offset_bytes(group, partition, &old.committed);
            }
            if group_offsets.is_empty() {
                self.groups.remove(group);
            }
        }

        let Some(by_partition) = self.pending_producers.get(group) else { return };
        let Some(producers) = by_partition.get(partition) else { return };
        for producer_id in producers.clone() {
            self.remove_pending_producer(group, partition, producer_id);
            if let Some(transaction) = self.pending.get_mut(&producer_id)
                && let Some(group_offsets) = transaction.get_mut(group)
                && let Some(old) = group_offsets.remove(partition)
            {
                self.bytes -= pending_bytes(group, partition, &old.committed);
            }
        }
    }

    /// The offset that a group has committed in a partition.
    pub fn get(&self, group: &str, partition: &Partition) -> Option<&CommittedOffset> {
        self.groups.get(group)?.get(partition).map(|entry| &entry.committed)
    }

    /// The committed offsets of a group, ordered by topic and partition.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&Partition, &CommittedOffset)> {
        let entries = self.groups.get(group).into_iter().flatten();
        entries.map(|(partition, entry)| (partition, &entry.committed))
    }

    /// The committed offsets of all groups, each with its group's name.
    pub fn all(&self) -> impl Iterator<Item = (&Arc<str>, &Partition, &CommittedOffset)> {
        self.groups.iter().flat_map(|(group, offsets)| {
            offsets.iter().map(move |(partition, entry)| (group, partition, &entry.committed))
        })
    }

    /// The group and the partition of each committed or pending offset, some of them repeated.
    pub fn keys(&self) -> impl Iterator<Item = (&Arc<str>, &Partition)> {
        let with_pending = self.groups.iter().chain(self.pending.values().flatten());
        with_pending.flat_map(|(group, offsets)| offsets.keys().map(move |key| (group, key)))
    }

    /// A group's committed offset in a partition, followed by the pending offsets that may still
    /// replace it, in the order of their commits.
    pub fn succession(
        &self,
        group: &str,
        partition: &Partition,
    ) -> Vec<(Origin, &CommittedOffset)> {
        let committed = self.groups.get(group).and_then(|offsets| offsets.get(partition));
        let mut entries = Vec::from_iter(committed.map(|entry| (Origin::Own, entry)));
        let producers = self.pending_producers.get(group).and_then(|all| all.get(partition));
        for &producer_id in producers.into_iter().flatten() {
            let entry = &self.pending[&producer_id][group][partition];
            if committed.is_none_or(|committed| committed.commit_number < entry.commit_number) {
                entries.push((Origin::Transaction(producer_id), entry));
            }
        }
        entries.dyn_sort_by_key(|(_, entry)| entry.commit_number);
        entries.into_iter().map(|(origin, entry)| (origin, &entry.committed)).collect()
    }

    /// The number of a group's committed and pending offsets.
    pub fn count(&self, group: &str) -> usize {
        let mut count = self.groups.get(group).map_or(0, BTreeMap::len);
        if self.pending_producers.contains_key(group) {
            for transaction in self.pending.values() {
                count += transaction.get(group).map_or(0, BTreeMap::len);
            }
        }
        count
    }

    /// Whether an open transaction has a pending offset for the group in this partition.
    pub fn is_open(&self, group: &str, partition: &Partition) -> bool {
        let Some(by_partition) = self.pending_producers.get(group) else { return false };
        by_partition.contains_key(partition)
    }

    /// The partitions in which a group has a committed or a pending offset.
    pub fn partitions(&self, group: &str) -> BTreeSet<Partition> {
        let committed = self.groups.get(group).into_iter().flat_map(BTreeMap::keys);
        let pending = self.pending_producers.get(group).into_iter().flat_map(BTreeMap::keys);
        committed.chain(pending).cloned().collect()
    }

    /// Whether a group has any committed or pending offset.
    pub fn has_any(&self, group: &str) -> bool {
        self.groups.contains_key(group) || self.pending_producers.contains_key(group)
    }

    /// The group and the partition of each committed or pending offset in these topics. An offset
    /// with another topic id is left out, because it belongs to another topic of the same name.
    pub fn of_topics(&self, topics: &BTreeMap<&str, TopicId>) -> BTreeSet<(Arc<str>, Partition)> {
        let pending = self.pending.values().flatten();
        let mut matching = BTreeSet::new();
        for (group, offsets) in self.groups.iter().chain(pending) {
            for (partition, entry) in offsets {
                let (topic, _) = partition;
                let Some(&topic_id) = topics.get(topic.as_ref()) else { continue };
                let stored_id = entry.committed.topic_id;
                if stored_id == TopicId::ZERO || stored_id == topic_id {
                    matching.insert((group.clone(), partition.clone()));
                }
            }
        }
        matching
    }

    /// Asserts that the index and the count of bytes agree with the offsets.
    #[cfg(test)]
    pub fn check(&self) {
        let mut pending_producers = PendingProducers::new();
        for (producer, transaction) in &self.pending {
            for (group, offsets) in transaction {
                for partition in offsets.keys() {
                    let by_partition = pending_producers.entry(group.clone()).or_default();
                    by_partition.entry(partition.clone()).or_default().insert(*producer);
                }
            }
        }
        assert_eq!(self.pending_producers, pending_producers);

        let mut bytes = 0;
        for (group, partition, committed) in self.all() {
            bytes += offset_bytes(group, partition, committed);
        }
        for (group, offsets) in self.pending.values().flatten() {
            bytes += PENDING_GROUP_BYTES;
            for (partition, entry) in offsets {
                bytes += pending_bytes(group, partition, &entry.committed);
            }
        }
        assert_eq!(self.bytes, bytes);
        assert!(self.groups.values().all(|offsets| !offsets.is_empty()));
    }
}
