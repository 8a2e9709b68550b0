//! Three controllers, as an observer meets them.

use std::collections::BTreeSet;

use bytes::BytesMut;
use uringlog::format::kraft::MetadataRecord;
use uringlog::format::kraft_snapshot::{Snapshot, SnapshotId};
use uringlog::replica::observer::{FetchTarget, LogEnd, ObserverResponse, Piece, Request};
use uringlog::units::{LeaderEpoch, Offset, Timestamp, TopicId};
use uringlog::{BatchBuilder, Codec, NewRecord, RecordBatch, TopicName};

use crate::random::Random;

pub const ADDRESSES: [&str; 3] = ["a:1", "b:1", "c:1"];

/// Topics are numbers, and none comes twice.
pub type Topics = BTreeSet<u64>;

/// A batch, and what holds after it.
#[derive(Clone, Default)]
pub struct Entry {
    pub bytes: Vec<u8>,
    pub end: LogEnd,
    pub topics: Topics,
    /// The topics as an open transaction would leave them.
    pub open: Option<Topics>,
}

impl Entry {
    pub fn batch(&self) -> RecordBatch {
        RecordBatch::decode(BytesMut::from(&self.bytes[..])).expect("it was built here")
    }
}

/// What one leader has.
#[derive(Clone)]
pub struct Leader {
    pub place: usize,
    pub epoch: LeaderEpoch,
    pub log: Vec<Entry>,
    /// How many entries a majority has.
    pub committed: usize,
    /// How many entries the snapshot stands for; only the model still has them.
    pub deleted: usize,
}

pub struct Quorum {
    pub leader: Leader,
    /// The former leader, which has not heard of the election.
    pub deposed: Option<Leader>,
    /// Tells this cluster's batches from another's.
    time: i64,
    next_topic: u64,
}

pub fn topic(number: u64) -> MetadataRecord {
    let name = TopicName::new(&number.to_string()).expect("a legal name");
    MetadataRecord::Topic { name, topic_id: topic_id(number) }
}

pub fn topic_id(number: u64) -> TopicId {
    TopicId((u128::from(number) + 1_000).to_be_bytes())
}

fn level() -> MetadataRecord {
    MetadataRecord::FeatureLevel { name: "metadata.version".to_owned(), level: 30 }
}

impl Quorum {
    /// With its feature level committed.
    pub fn new(time: i64) -> Quorum {
        let leader =
            Leader { place: 0, epoch: LeaderEpoch(1), log: Vec::new(), committed: 1, deleted: 0 };
        let mut quorum = Quorum { leader, deposed: None, time, next_topic: 0 };
        quorum.append_value(&level().encode());
        quorum
    }

    /// Appends a record that no observer need understand.
    pub fn append_value(&mut self, value: &[u8]) -> &mut Entry {
        let before = self.leader.log.last().cloned().unwrap_or_default();
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&NewRecord::value(Timestamp(self.time), value));
        let mut batch = builder.build();
        batch.assign(before.end.offset, self.leader.epoch);
        let end = LogEnd::after(batch.header()).expect("its offsets are small");
        self.leader.log.push(Entry { bytes: batch.as_bytes().to_vec(), end, ..before });
        self.leader.log.last_mut().expect("just appended")
    }

    pub fn append(&mut self, record: &MetadataRecord) {
        let Entry { topics, open, .. } = self.append_value(&record.encode());
        match record {
            MetadataRecord::Begin => *open = Some(topics.clone()),
            MetadataRecord::End => *topics = open.take().expect("it has begun"),
            MetadataRecord::Abort => *open = None,
            MetadataRecord::Topic { name, .. } => {
                open.as_mut().unwrap_or(topics).insert(name.as_str().parse().expect("a number"));
            }
            MetadataRecord::RemoveTopic { topic_id: id } => {
                open.as_mut().unwrap_or(topics).retain(|number| topic_id(*number) != *id);
            }
            _ => {}
        }
    }

    pub fn create_topic(&mut self) -> u64 {
        self.next_topic += 1;
        self.append(&topic(self.next_topic));
        self.next_topic
    }

    pub fn append_any(&mut self, random: &mut Random) {
        let last = self.leader.log.last().expect("the level is there");
        let is_open = last.open.is_some();
        let topics = last.open.as_ref().unwrap_or(&last.topics);
        match (random.below(8), topics.first().copied()) {
            (0, _) if is_open => self.append(&MetadataRecord::Abort),
            (1 | 2, _) if is_open => self.append(&MetadataRecord::End),
            (0, _) => self.append(&MetadataRecord::Begin),
            (3, Some(number)) => {
                self.append(&MetadataRecord::RemoveTopic { topic_id: topic_id(number) })
            }
            (4, _) => self.append(&MetadataRecord::NoOp),
            _ => _ = self.create_topic(),
        }
    }

    /// A leader commits nothing before a record of its own epoch.
    pub fn commit(&mut self, count: usize) {
        let Leader { log, committed, epoch, .. } = &mut self.leader;
        if *committed < count && log[count - 1].end.epoch == *epoch {
            *committed = count;
        }
    }

    pub fn commit_all(&mut self) {
        self.commit(self.leader.log.len());
    }

    /// The new leader has so many entries, and at least the committed ones.
    pub fn elect(&mut self, kept: usize) {
        self.deposed = Some(self.leader.clone());
        let leader = &mut self.leader;
        leader.log.truncate(kept.max(leader.committed));
        leader.place = (leader.place + 1) % ADDRESSES.len();
        leader.epoch.0 += 1;
        let is_open = leader.log.last().is_some_and(|entry| entry.open.is_some());
        self.append(if is_open { &MetadataRecord::Abort } else { &MetadataRecord::NoOp });
    }

    /// Replaces what is committed by a snapshot.
    pub fn delete_log(&mut self) {
        let leader = &mut self.leader;
        if leader.log[leader.committed - 1].open.is_none() {
            leader.deleted = leader.committed;
        }
    }

    /// A response has at most `batches_max` batches, or a hundred times as many bytes of a
    /// snapshot.
    pub fn respond(&self, request: &Request, batches_max: usize) -> ObserverResponse {
        let mut leaders = [Some(&self.leader), self.deposed.as_ref()].into_iter().flatten();
        match leaders.find(|leader| ADDRESSES[leader.place] == request.address) {
            Some(leader) if leader.epoch == request.epoch => leader.serve(request, batches_max),
            other => {
                let leader = other.unwrap_or(&self.leader);
                let address = Some(ADDRESSES[leader.place].to_owned());
                ObserverResponse::NotLeader { epoch: leader.epoch, leader: address }
            }
        }
    }
}

impl Leader {
    pub fn high_watermark(&self) -> Option<Offset> {
        let end = self.log[self.committed - 1].end;
        (end.epoch == self.epoch).then_some(end.offset)
    }

    fn snapshot_id(&self) -> Option<SnapshotId> {
        let end = self.log[self.deleted.checked_sub(1)?].end;
        Some(SnapshotId { end: end.offset, epoch: end.epoch })
    }

    fn snapshot(&self) -> Vec<u8> {
        let Entry { end, topics, .. } = &self.log[self.deleted - 1];
        let records = [level()].into_iter().chain(topics.iter().map(|number| topic(*number)));
        let values = records.map(|record| record.encode()).collect();
        Snapshot { values, ..Snapshot::default() }.encode(end.epoch, Timestamp(0))
    }

    fn serve(&self, request: &Request, batches_max: usize) -> ObserverResponse {
        match request.wanted {
            FetchTarget::Log { from, .. } => {
                assert!(from.epoch <= request.epoch, "a controller would call that invalid");
                self.fetch(from, batches_max)
            }
            FetchTarget::Snapshot { id, position } if Some(id) == self.snapshot_id() => {
                let bytes = self.snapshot();
                let rest = &bytes[position.0 as usize..];
                let part = BytesMut::from(&rest[..rest.len().min(100 * batches_max)]);
                ObserverResponse::Piece(Piece {
                    id,
                    size: bytes.len() as u64,
                    position,
                    bytes: part,
                })
            }
            FetchTarget::Snapshot { .. } => ObserverResponse::Failed,
        }
    }

    /// Every entry has one offset.
    fn fetch(&self, from: LogEnd, batches_max: usize) -> ObserverResponse {
        let snapshot = self.snapshot_id();
        if let Some(id) =
            snapshot.filter(|snapshot| from.offset < snapshot.end || from.epoch < snapshot.epoch)
        {
            return ObserverResponse::Snapshot(id);
        }
        let first = from.offset.0 as usize;
        if 0 < first && self.log.get(first - 1).is_none_or(|entry| entry.end != from) {
            return ObserverResponse::Diverging;
        }
        let entries = self.log[first..].iter().take(batches_max);
        let records = entries.flat_map(|entry| entry.bytes.iter().copied()).collect();
        ObserverResponse::Records { records, high_watermark: self.high_watermark() }
    }
}
