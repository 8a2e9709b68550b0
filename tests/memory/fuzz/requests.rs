//! Requests of every API and version, written from their schemas. Fields get values by their names,
//! from few enough that requests meet each other's topics, groups and transactions.

use bytes::BufMut;
use uringlog::format::{consumer_protocol, varint};
use uringlog::units::{ProducerEpoch, ProducerId, Sequence};
use uringlog::wire::guard::Kind::{Array, Blob, Bytes, Optional, Struct, Text};
use uringlog::wire::guard::{self, Field, Kind};
use uringlog::wire::versions::{ApiRange, api};
use uringlog::{BatchBuilder, Codec};

use super::dice::Dice;
use super::{mutate, records};

/// None of these names a file, an address or a limit of connections: a live broker gets them.
const CONFIGS: &str = "cleanup.policy|compression.type|compression.gzip.level|delete.retention.ms|\
    file.delete.delay.ms|flush.messages|flush.ms|index.interval.bytes|max.message.bytes|\
    max.compaction.lag.ms|min.compaction.lag.ms|min.cleanable.dirty.ratio|message.timestamp.type|\
    message.timestamp.before.max.ms|message.timestamp.after.max.ms|retention.bytes|retention.ms|\
    segment.bytes|segment.ms|segment.jitter.ms|segment.index.bytes|log.retention.ms|log.roll.ms|\
    producer.id.expiration.ms|consumer.session.timeout.ms|consumer.heartbeat.interval.ms";

const fn field(name: &'static str, kind: Kind, since: i16) -> Field {
    Field { name, kind, since, until: i16::MAX }
}

const NAME: Field = Field { until: 12, ..field("topic name", Text, 0) };
const ID: Field = field("topic id", Bytes(16), 13);
const INDEX: Field = field("partition index", Bytes(4), 0);
const PRODUCED: Field = field("partitions", Array(&Struct(&[INDEX, field("records", Blob, 0)])), 0);
const PRODUCE: &[Field] = &[
    field("transactional id", Text, 3),
    field("acks", Bytes(2), 0),
    field("timeout", Bytes(4), 0),
    field("topics", Array(&Struct(&[NAME, ID, PRODUCED])), 0),
];
const FETCHED: &[Field] = &[
    INDEX,
    field("current leader epoch", Bytes(4), 9),
    field("offset", Bytes(8), 0),
    field("current leader epoch", Bytes(4), 12),
    field("log start", Bytes(8), 5),
    field("max bytes", Bytes(4), 0),
];
const FETCH: &[Field] = &[
    Field { until: 14, ..field("replica id", Bytes(4), 0) },
    field("max wait", Bytes(4), 0),
    field("min bytes", Bytes(4), 0),
    field("max bytes", Bytes(4), 0),
    field("isolation level", Bytes(1), 0),
    field("session id", Bytes(4), 7),
    field("session epoch", Bytes(4), 7),
    field(
        "topics",
        Array(&Struct(&[NAME, ID, field("partitions", Array(&Struct(FETCHED)), 0)])),
        0,
    ),
    field("forgotten", Array(&Struct(&[NAME, ID, field("partitions", Array(&Bytes(4)), 0)])), 7),
    field("rack", Text, 11),
];

/// What a broker has handed out.
#[derive(Default)]
pub struct Known {
    pub topic_ids: Vec<u128>,
    pub member: String,
    pub generation: i32,
    pub member_epoch: i32,
    pub producer: (i64, i16),
    pub session: i32,
}

struct Writer<'a> {
    dice: &'a mut Dice,
    known: &'a Known,
    key: i16,
    version: i16,
    is_flexible: bool,
    /// One value in so many is chosen without regard to its field.
    tameness: usize,
    out: Vec<u8>,
}

/// A frame without its size.
pub fn request(dice: &mut Dice, known: &Known, range: &ApiRange) -> Vec<u8> {
    let versions = (range.max - range.served_min + 1) as usize;
    let (key, version) = (range.key, range.served_min + dice.below(versions) as i16);
    let fields = match key {
        api::PRODUCE => PRODUCE,
        api::FETCH => FETCH,
        _ => guard::request_fields(key).expect("every served API has a schema"),
    };
    let (is_flexible, tameness) = (range.is_flexible(version), dice.pick(&[1_000, 20, 6]));
    let out = header(key, version);
    let mut writer = Writer { dice, known, key, version, is_flexible, tameness, out };
    writer.tags();
    writer.value("", Struct(fields));
    writer.out
}

/// Without tagged fields.
pub fn header(key: i16, version: i16) -> Vec<u8> {
    [&key.to_be_bytes()[..], &version.to_be_bytes(), b"\0\0\0\x07\0\x01c"].concat()
}

impl Writer<'_> {
    fn value(&mut self, name: &str, kind: Kind) {
        let is_wild = self.dice.one_in(self.tameness);
        match kind {
            Bytes(16) => {
                let ids = &self.known.topic_ids;
                let id = ids.get(self.dice.below(ids.len())).filter(|_| !is_wild);
                self.out.put_u128(id.copied().unwrap_or(self.dice.below(3) as u128));
            }
            Bytes(width) => {
                let number = if is_wild { self.dice.edge(width) } else { self.number(name) };
                self.out.put_int(number, width);
            }
            Text | Blob | Array(_) if self.is_null(name, is_wild) => self.length(kind, -1),
            Text | Blob => {
                let bytes = match kind {
                    Text => self.text(name, is_wild).into_bytes(),
                    _ => self.blob(name, is_wild),
                };
                self.length(kind, bytes.len() as i64);
                self.out.extend(bytes);
            }
            Array(element) => {
                let count = self.dice.pick(match name {
                    _ if is_wild => &[0, 0, 3, 9],
                    "assignments" if self.key != api::SYNC_GROUP => &[0, 0, 0, 1],
                    "forgotten" | "topic partitions" | "deletions" => &[0, 0, 0, 1],
                    _ if name.contains("filter") => &[0, 0, 1, 2],
                    _ => &[1, 1, 1, 2],
                });
                self.length(kind, count);
                (0..count).for_each(|_| self.value(name, *element));
            }
            Optional(_) if self.dice.one_in(2) => self.out.put_i8(-1),
            Optional(fields) => {
                self.out.put_i8(1);
                self.value(name, Struct(fields));
            }
            Struct(fields) => {
                let version = self.version;
                let present = fields.iter().filter(|it| (it.since..=it.until).contains(&version));
                present.for_each(|it| self.value(it.name, it.kind));
                self.tags();
            }
        }
    }

    fn is_null(&mut self, name: &str, is_wild: bool) -> bool {
        match name {
            "instance" | "group instance id" | "topic regex" | "assignor"
            | "configuration keys" => !self.dice.one_in(4),
            "assignments" if self.key == api::CREATE_PARTITIONS => !self.dice.one_in(4),
            _ => is_wild && self.dice.one_in(4),
        }
    }

    fn length(&mut self, kind: Kind, length: i64) {
        match self.is_flexible {
            true => varint::put_u32(&mut self.out, (length + 1) as u32),
            false => self.out.put_int(length, if matches!(kind, Text) { 2 } else { 4 }),
        }
    }

    fn tags(&mut self) {
        if self.is_flexible && self.dice.one_in(4 * self.tameness) {
            let value = self.dice.bytes(17);
            self.out.extend([1, self.dice.below(4) as u8, value.len() as u8]);
            self.out.extend(value);
        } else if self.is_flexible {
            self.out.push(0);
        }
    }

    fn number(&mut self, name: &str) -> i64 {
        let Known { generation, member_epoch, producer, session, .. } = *self.known;
        let is_acl = (api::DESCRIBE_ACLS..=api::DELETE_ACLS).contains(&self.key);
        let is_new = self.key == api::INIT_PRODUCER_ID && self.version % 2 == 1;
        let choices: &[i64] = match name {
            "producer id" | "producer epoch" if is_new => &[-1],
            "producer id" => &[producer.0],
            "producer epoch" => &[producer.1.into()],
            "generation" | "generation id" => &[generation.into(), generation.into(), -1],
            "member epoch" => &[member_epoch.into(), member_epoch.into(), 0, 0, -1, -2],
            "session id" => &[0, 0, session.into()],
            "session epoch" => &[-1, -1, 0, 0, 1, 2],
            "replica id" | "current leader epoch" | "retention time" => &[-1],
            "acks" | "replication factor" => &[-1, 1],
            "rebalance timeout" => &[1, 5],
            "session timeout" | "transaction timeout" => &[5, 10_000, 10_000],
            "timeout" | "max bytes" | "iterations" | "partition limit" => &[4_096],
            "timestamp" => &[-6, -5, -4, -3, -2, -1, 0, records::THEN.0 + 4_000],
            "offset" => &[0, 0, 0, 1, 3, 8, -1],
            "value" => &[1.0, 1e9, 1e300, f64::NAN].map(|it| it.to_bits() as i64),
            "pattern type" => &[1, 2, 3, 3, 4],
            "permission type" => &[2, 3],
            _ if is_acl => &[1, 2, 2, 3, 4, 5],
            "resource type" | "resource types" => &[2, 2, 2, 2, 4, 8, 16, 32],
            "operation" | "match type" | "max version level" => &[0, 0, 0, 1, 2, 3],
            "partitions" if self.key == api::CREATE_TOPICS => &[-1, 2],
            "count" | "mechanism" | "upgrade type" | "broker ids" => &[1, 1, 2, 3],
            _ => &[0, 0, 1],
        };
        self.dice.pick(choices)
    }

    fn text(&mut self, name: &str, is_wild: bool) -> String {
        let words = match name {
            "member" | "member id" if !self.dice.one_in(3) => &self.known.member,
            "member" | "member id" => "||m",
            "topic name" | "topic names" if self.dice.one_in(12) => {
                "c.d|c_d|__consumer_offsets|__transaction_state|__cluster_metadata"
            }
            "resource name" => "a|a|a|b|1||*|kafka-cluster",
            "config name" | "configuration keys" => CONFIGS,
            "config value" if !self.dice.one_in(4) => return mutate::decimal(self.dice),
            "config value" => "compact|compact,delete|lz4|LogAppendTime|50000",
            "protocol type" => "consumer",
            "protocol name" | "assignor" => "range|range|range|uniform",
            "topic regex" | "transactional id pattern" => ".*|[ab]+|(a{1,9}){2}",
            "principal" => "User:a|User:*",
            "host" => "*",
            "entity type" => "user|client-id",
            "entity name" | "match" => "c|ANONYMOUS",
            "key" if self.key == api::ALTER_CLIENT_QUOTAS => {
                "producer_byte_rate|consumer_byte_rate"
            }
            "feature" => "metadata.version|transaction.version|group.version",
            "states filter" | "state filters" | "types filter" => "Stable|Empty|Ongoing|classic",
            _ => "a|a|a|b",
        };
        let word = self.dice.word(words);
        match self.dice.below(4) {
            _ if !is_wild => word.to_owned(),
            0 => String::new(),
            // Around the longest topic name, and the longest text of the older encoding.
            1 => "x".repeat(self.dice.pick(&[249, 250, 32_767, 32_768])),
            _ => mutate::string(self.dice, word),
        }
    }

    fn blob(&mut self, name: &str, is_wild: bool) -> Vec<u8> {
        let owned = [("a".to_owned(), vec![0, self.dice.pick(&[1, 1, -1, i32::MAX])])];
        let mut bytes = match name {
            "records" => return self.batch(is_wild),
            "metadata" => consumer_protocol::encode_subscription(&["a".to_owned()], &owned, 1),
            "assignment" => consumer_protocol::encode_assignment(1, &owned),
            _ => vec![1; self.dice.pick(&[32, 64])],
        };
        if is_wild {
            mutate::bytes(self.dice, &mut bytes);
        }
        bytes
    }

    fn batch(&mut self, is_wild: bool) -> Vec<u8> {
        let (dice, (id, epoch)) = (&mut *self.dice, self.known.producer);
        let codec = if dice.one_in(6) { dice.pick(&records::CODECS) } else { Codec::None };
        let mut builder = BatchBuilder::new(codec);
        if dice.one_in(2) {
            let sequence = Sequence(dice.pick(&[0, 0, 0, 1, 2, 3, i32::MAX]));
            builder = builder.with_producer(ProducerId(id), ProducerEpoch(epoch), sequence);
            builder = if dice.one_in(3) { builder } else { builder.transactional() };
        }
        let mut bytes = records::filled(dice, builder).as_bytes().to_vec();
        if is_wild || dice.one_in(5) {
            records::spoil_log(dice, &mut bytes);
        }
        bytes
    }
}
