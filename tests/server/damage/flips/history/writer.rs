//! A client that notes in the model what the server has acknowledged.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};
use uringlog::units::{ProducerEpoch, ProducerId, Sequence};
use uringlog::{BatchBuilder, Codec};

use super::RECENT;
use crate::api::admin::alter;
use crate::api::commits::coordinated;
use crate::api::transactions::client::{Cluster, Producer};
use crate::damage::flips::consumer::{self, OF_TOPIC};
use crate::damage::flips::model::{
    CONSUMED, Commit, Fate, Model, OFFSETS, Record, TRANSACTIONS, Topic, batch_of,
};
use crate::support::client::{Client, PRODUCE, text};
use crate::support::process::Broker;
use crate::support::wait;

/// EndTxn and TxnOffsetCommit of transaction version 2.
const VERSION_2: i16 = 5;

/// Each transactional id's producer and next sequence number.
type Producers = BTreeMap<String, (Producer, i32)>;

pub struct Writer {
    cluster: Cluster,
    pub client: Client,
    pub model: Model,
    /// A record's timestamp is this plus ten times its offset.
    pub time: i64,
    producers: Producers,
}

/// A writer between two servers.
#[derive(Default)]
pub struct Paused {
    pub model: Model,
    producers: Producers,
}

impl Paused {
    pub fn resume(self, broker: Broker) -> Writer {
        let Paused { model, producers } = self;
        let client = broker.connect();
        Writer { cluster: Cluster::new(broker), client, model, time: RECENT, producers }
    }
}

impl Writer {
    pub fn new(broker: Broker) -> Writer {
        Paused::default().resume(broker)
    }

    pub fn stop(self) -> Paused {
        let (stopped, _) = self.cluster.broker.stop();
        assert!(stopped.status.success(), "{}", stopped.output);
        Paused { model: self.model, producers: self.producers }
    }

    pub fn kill(self) -> Model {
        self.cluster.broker.kill();
        self.model
    }

    pub fn create(&mut self, name: &'static str, configs: &[(&str, &str)]) {
        self.client.create(name, 1, configs);
        self.note_topic(name);
    }

    pub fn create_and_delete(&mut self, name: &'static str) {
        self.create(name, &[]);
        self.client.delete(name);
        self.model.deleted = (name, self.model.topics.pop().expect("it was just noted").id);
    }

    pub fn start_coordinators(&mut self) {
        coordinated(&mut self.client);
        for name in ["1", "2", "3"] {
            let producer = self.cluster.init(name, i32::MAX);
            self.producers.insert(name.to_owned(), (producer, 0));
            self.model.producers.insert(name.to_owned(), producer.0);
        }
        self.note_topic(OFFSETS);
        self.note_topic(TRANSACTIONS);
    }

    fn note_topic(&mut self, name: &'static str) {
        let id = consumer::topics(&mut self.client)[name];
        let configs = consumer::configs(&mut self.client, name);
        self.model.topics.push(Topic { name, id, configs, ..Topic::default() });
    }

    pub fn alter(&mut self, topic: &str, name: &str, value: &str) {
        assert_eq!(alter(&mut self.client, (OF_TOPIC, topic), (name, 0, Some(value)), false), 0);
        self.model.topic(topic).configs.insert(name.to_owned(), value.to_owned());
    }

    pub fn open_all(&mut self) {
        for topic in &self.model.topics {
            self.client.end(topic.name, 0);
        }
    }

    /// Each word is a batch, with a letter for each record's key; a capital makes a tombstone. A
    /// digit before it names the transactional id that writes. `1+` commits, and `1-` aborts.
    pub fn play(&mut self, topic: &str, words: &str) {
        for word in words.split_whitespace() {
            match word.split_at(usize::from(word.starts_with(char::is_numeric))) {
                (name, end @ ("+" | "-")) => self.end_in(topic, name, end == "+"),
                (name, keys) => self.write(topic, name, keys),
            }
        }
    }

    fn write(&mut self, topic: &str, name: &str, keys: &str) {
        let noted = self.model.topic(topic);
        let record = |(key, offset): (char, i64)| Record {
            offset,
            time: self.time + 10 * offset,
            key: key.to_ascii_lowercase().to_string(),
            value: key.is_lowercase().then(|| format!("{topic:.4}-{offset:04}")),
        };
        let records: Vec<Record> = keys.chars().zip(noted.end..).map(record).collect();
        let builder = BatchBuilder::new(Codec::None);
        let fate = if let Some(((id, epoch), sequence)) = self.producers.get_mut(name) {
            let builder =
                builder.with_producer(ProducerId(*id), ProducerEpoch(*epoch), Sequence(*sequence));
            let batch = batch_of(builder.transactional(), &records);
            assert_eq!(self.cluster.produce(name, PRODUCE, topic, 0, batch), 0);
            *sequence += i32::try_from(records.len()).expect("a few");
            Fate::Open { producer: *id }
        } else {
            assert_eq!(self.client.accepted(topic, 0, batch_of(builder, &records)), noted.end);
            Fate::Plain
        };
        noted.end = records.last().expect("a word has letters").offset + 1;
        noted.records.extend(records.into_iter().map(|record| (record, fate)));
    }

    fn end_in(&mut self, topic: &str, name: &str, commits: bool) {
        let open = Fate::Open { producer: self.end(name, commits) };
        let noted = self.model.topic(topic);
        let fate = if commits { Fate::Committed { marker: noted.end } } else { Fate::Aborted };
        noted.records.iter_mut().filter(|entry| entry.1 == open).for_each(|entry| entry.1 = fate);
        noted.end += 1;
        assert_eq!(self.client.end(topic, 0), noted.end);
    }

    /// Waits until the markers are written, and gives the producer id.
    fn end(&mut self, name: &str, commits: bool) -> i64 {
        let (producer, _) = self.producers[name];
        let next = self.cluster.end(name, VERSION_2, producer, commits).expect("it was open");
        self.producers.insert(name.to_owned(), (next, 0));
        let state = || self.cluster.describe(name).transaction_state;
        wait::until("the transaction is complete", || state().starts_with("Complete"));
        producer.0
    }

    pub fn commit(&mut self, group: &'static str, offset: i64) {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text(CONSUMED)))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        coordinated(&mut self.client);
        let from = self.client.end(OFFSETS, 0);
        assert_eq!(self.client.call(&request, 8).topics[0].partitions[0].error_code, 0);
        let stored_at = from..self.client.end(OFFSETS, 0);
        self.model.commits.push(Commit { group, offset, stored_at });
    }

    pub fn commit_in_transaction(&mut self, group: &'static str, offset: i64, commits: bool) {
        let from = self.client.end(OFFSETS, 0);
        let (producer, _) = self.producers["1"];
        let key = (group, CONSUMED, 0);
        assert_eq!(self.cluster.commit_offset("1", VERSION_2, producer, key, offset), 0);
        self.end("1", commits);
        let stored_at = from..self.client.end(OFFSETS, 0);
        self.model.commits.extend(commits.then_some(Commit { group, offset, stored_at }));
    }
}
