//! What groups have committed, and what open transactions are about to change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::format::group_records::CommittedOffset;
use crate::units::{ProducerId, TopicId};

/// A partition as a group knows it.
pub type Partition = (Arc<str>, i32);

/// An offset's slot in a half-full node of its map, its copy of the topic's name, and its copies in
/// monitoring.
const OFFSET_BYTES: usize = 416;

/// The first node of a group's map of offsets.
const FIRST_NODE_BYTES: usize = 1280;

/// What monitoring keeps for a topic that a group has offsets of.
const TOPIC_BYTES: usize = 512;

/// An open transaction's offset also has an entry in [`Offsets::open`], with a set of its own.
const PENDING_BYTES: usize = 256;

/// The first nodes of the maps that an open transaction has for a group.
const PENDING_GROUP_BYTES: usize = 2560;

/// An offset with its place among all that were committed.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    committed: CommittedOffset,
    /// Rises with every commit: the later one counts.
    order: u64,
}

/// Offsets of one group, or of one producer's transaction for one group.
type OfGroup = BTreeMap<Partition, Entry>;

/// Committed offsets.
#[derive(Clone, Default, Debug)]
pub struct Offsets {
    groups: BTreeMap<Arc<str>, OfGroup>,
    /// By producer: what counts if its transaction is committed.
    pending: BTreeMap<ProducerId, BTreeMap<Arc<str>, OfGroup>>,
    /// The producers with a pending offset, by group and partition.
    open: BTreeMap<Arc<str>, BTreeMap<Partition, BTreeSet<ProducerId>>>,
    commits: u64,
    /// The memory of all offsets, and of the maps in `pending`.
    bytes: usize,
}

/// The memory of an offset. The group's name counts, since the offset's tombstone repeats it and
/// all tombstones of a deletion are made at once.
fn offset_bytes(group: &str, partition: &Partition, committed: &CommittedOffset) -> usize {
    let (topic, number) = partition;
    // The first partition stands for its topic.
    let of_topic = if *number == 0 { TOPIC_BYTES } else { 0 };
    OFFSET_BYTES + of_topic + group.len() + topic.len() + committed.metadata.len()
}

fn pending_bytes(group: &str, partition: &Partition, committed: &CommittedOffset) -> usize {
    PENDING_BYTES + offset_bytes(group, partition, committed)
}

impl Offsets {
    /// A group has committed an offset.
    pub fn commit(&mut self, group: &Arc<str>, partition: Partition, committed: CommittedOffset) {
        let entry = self.entry(committed);
        self.insert(group, partition, entry);
    }

    /// Keeps an offset, unless the group has a later one.
    fn insert(&mut self, group: &Arc<str>, partition: Partition, entry: Entry) {
        let of_group = self.groups.entry(group.clone()).or_default();
        if let Some(old) = of_group.get(&partition) {
            if entry.order < old.order {
                return;
            }
            self.bytes -= offset_bytes(group, &partition, &old.committed);
        }
        self.bytes += offset_bytes(group, &partition, &entry.committed);
        of_group.insert(partition, entry);
    }

    /// The memory that all offsets take.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + FIRST_NODE_BYTES * self.groups.len()
    }

    /// The memory that these offsets would add if the group committed them.
    pub fn growth(&self, group: &str, offsets: &[(Partition, CommittedOffset)]) -> usize {
        let growth = |(partition, new): &(Partition, CommittedOffset)| {
            let old = self.get(group, partition);
            let old_bytes = old.map_or(0, |old| offset_bytes(group, partition, old));
            offset_bytes(group, partition, new).saturating_sub(old_bytes)
        };
        let first = if self.groups.contains_key(group) { 0 } else { FIRST_NODE_BYTES };
        first + offsets.iter().map(growth).sum::<usize>()
    }

    /// The memory that these offsets would add at most while their transaction is open.
    pub fn pending_growth(group: &str, offsets: &[(Partition, CommittedOffset)]) -> usize {
        let bytes = offsets.iter().map(|(partition, new)| pending_bytes(group, partition, new));
        PENDING_GROUP_BYTES + bytes.sum::<usize>()
    }

    /// A producer has committed an offset for a group as part of its transaction.
    pub fn commit_pending(
        &mut self,
        producer_id: ProducerId,
        group: &Arc<str>,
        partition: Partition,
        committed: CommittedOffset,
    ) {
        let entry = self.entry(committed);
        let of_producer = self.pending.entry(producer_id).or_default();
        if !of_producer.contains_key(group) {
            self.bytes += PENDING_GROUP_BYTES;
        }
        self.bytes += pending_bytes(group, &partition, &entry.committed);
        let old = of_producer.entry(group.clone()).or_default().insert(partition.clone(), entry);
        self.bytes -= old.map_or(0, |old| pending_bytes(group, &partition, &old.committed));
        let open = self.open.entry(group.clone()).or_default();
        open.entry(partition).or_default().insert(producer_id);
    }

    fn entry(&mut self, committed: CommittedOffset) -> Entry {
        self.commits += 1;
        Entry { committed, order: self.commits }
    }

    /// A producer's transaction is over. Its offsets count from now on, unless it is aborted, or
    /// the group has committed the partition since.
    pub fn complete(&mut self, producer_id: ProducerId, commits: bool) {
        for (group, offsets) in self.pending.remove(&producer_id).unwrap_or_default() {
            self.bytes -= PENDING_GROUP_BYTES;
            for (partition, entry) in offsets {
                self.close(&group, &partition, producer_id);
                self.bytes -= pending_bytes(&group, &partition, &entry.committed);
                if commits {
                    self.insert(&group, partition, entry);
                }
            }
        }
    }

    fn close(&mut self, group: &Arc<str>, partition: &Partition, producer_id: ProducerId) {
        let Some(open) = self.open.get_mut(group) else { return };
        if let Some(producers) = open.get_mut(partition) {
            producers.remove(&producer_id);
            if producers.is_empty() {
                open.remove(partition);
            }
        }
        if open.is_empty() {
            self.open.remove(group);
        }
    }

    /// Forgets an offset, and what open transactions wanted to make of it.
    pub fn remove(&mut self, group: &Arc<str>, partition: &Partition) {
        if let Some(of_group) = self.groups.get_mut(group) {
            let old = of_group.remove(partition);
            self.bytes -= old.map_or(0, |old| offset_bytes(group, partition, &old.committed));
            if of_group.is_empty() {
                self.groups.remove(group);
            }
        }
        let producers = self.open.get(group).and_then(|open| open.get(partition)).cloned();
        for producer_id in producers.unwrap_or_default() {
            self.close(group, partition, producer_id);
            let of_producer = self.pending.get_mut(&producer_id);
            if let Some(offsets) = of_producer.and_then(|it| it.get_mut(group)) {
                let old = offsets.remove(partition);
                self.bytes -= old.map_or(0, |old| pending_bytes(group, partition, &old.committed));
            }
        }
    }

    /// The offset of a partition.
    pub fn get(&self, group: &str, partition: &Partition) -> Option<&CommittedOffset> {
        self.groups.get(group)?.get(partition).map(|entry| &entry.committed)
    }

    /// All offsets of a group.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&Partition, &CommittedOffset)> {
        let of_group = self.groups.get(group).into_iter().flatten();
        of_group.map(|(partition, entry)| (partition, &entry.committed))
    }

    /// The offsets of all groups.
    pub fn all(&self) -> impl Iterator<Item = (&Arc<str>, &Partition, &CommittedOffset)> {
        self.groups.iter().flat_map(|(group, offsets)| {
            offsets.iter().map(move |(partition, entry)| (group, partition, &entry.committed))
        })
    }

    /// How many offsets a group has, those of open transactions included.
    pub fn count(&self, group: &str) -> usize {
        let pending = |of_producer: &BTreeMap<Arc<str>, OfGroup>| {
            of_producer.get(group).map_or(0, BTreeMap::len)
        };
        let pending: usize = match self.open.contains_key(group) {
            true => self.pending.values().map(pending).sum(),
            false => 0,
        };
        self.groups.get(group).map_or(0, BTreeMap::len) + pending
    }

    /// Whether an open transaction is about to change the offset.
    pub fn is_open(&self, group: &str, partition: &Partition) -> bool {
        self.open.get(group).is_some_and(|open| open.contains_key(partition))
    }

    /// All partitions that a group has an offset of, or an open transaction for it.
    pub fn partitions(&self, group: &str) -> BTreeSet<Partition> {
        let committed = self.groups.get(group).into_iter().flat_map(BTreeMap::keys);
        let open = self.open.get(group).into_iter().flat_map(BTreeMap::keys);
        committed.chain(open).cloned().collect()
    }

    /// Whether a group has an offset, or an open transaction for one.
    pub fn has_any(&self, group: &str) -> bool {
        self.groups.contains_key(group) || self.open.contains_key(group)
    }

    /// All groups and partitions of topics that are gone; an offset with another topic id stays.
    pub fn of_topics(&self, topics: &BTreeMap<&str, TopicId>) -> BTreeSet<(Arc<str>, Partition)> {
        let is_of_topic = |(partition, entry): &(&Partition, &Entry)| {
            let its_id = entry.committed.topic_id;
            topics.get(&*partition.0).is_some_and(|id| its_id == TopicId::ZERO || its_id == *id)
        };
        let pending = self.pending.values().flatten();
        let all = self.groups.iter().chain(pending);
        let of_group = |(group, offsets): (&Arc<str>, &OfGroup)| {
            let found = offsets.iter().filter(is_of_topic);
            found.map(|(partition, _)| (group.clone(), partition.clone())).collect::<Vec<_>>()
        };
        all.flat_map(of_group).collect()
    }

    /// Everything that follows from something else does.
    #[cfg(test)]
    pub fn check(&self) {
        let mut open: BTreeMap<Arc<str>, BTreeMap<Partition, BTreeSet<ProducerId>>> =
            BTreeMap::new();
        for (producer, groups) in &self.pending {
            for (group, offsets) in groups {
                for partition in offsets.keys() {
                    let of_group = open.entry(group.clone()).or_default();
                    of_group.entry(partition.clone()).or_default().insert(*producer);
                }
            }
        }
        assert_eq!(self.open, open);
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
