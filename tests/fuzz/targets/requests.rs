//! Requests of every API and version, written from their schemas. Fields get values by their names,
//! from few enough that requests meet each other's topics, groups and transactions.

use std::sync::LazyLock;

use bytes::BufMut;
use uringlog::format::schema::{self, Field, Kind, Schemas};
use uringlog::format::{consumer_protocol, varint};
use uringlog::units::{ProducerEpoch, ProducerId, Sequence};
use uringlog::wire::guard;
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

/// The broker decodes these by hand, so it has no schema of them.
static BY_HAND: LazyLock<Schemas> =
    LazyLock::new(|| schema::messages(include_str!("requests.txt")));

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
    let key = range.key;
    let version = range.served_min + dice.below(versions) as i16;
    let fields = match key {
        api::PRODUCE | api::FETCH | api::SHARE_FETCH | api::SHARE_ACKNOWLEDGE => {
            &BY_HAND[&key].fields[..]
        }
        _ => guard::request_fields(key).expect("every served API has a schema"),
    };
    let is_flexible = range.is_flexible(version);
    let tameness = dice.pick(&[1_000, 20, 6]);
    let out = header(key, version);
    let mut writer = Writer { dice, known, key, version, is_flexible, tameness, out };
    writer.tags();
    writer.fields(fields);
    writer.out
}

/// Without tagged fields.
pub fn header(key: i16, version: i16) -> Vec<u8> {
    [&key.to_be_bytes()[..], &version.to_be_bytes(), b"\0\0\0\x07\0\x01c"].concat()
}

impl Writer<'_> {
    fn value(&mut self, name: &str, kind: &Kind) {
        let is_wild = self.dice.one_in(self.tameness);
        match kind {
            Kind::Uuid => {
                let ids = &self.known.topic_ids;
                let id = ids.get(self.dice.below(ids.len()));
                let id = if is_wild { None } else { id };
                self.out.put_u128(id.copied().unwrap_or(self.dice.below(3) as u128));
            }
            Kind::String | Kind::Bytes | Kind::Array(_) if self.is_null(name, is_wild) => {
                self.length(kind, -1)
            }
            Kind::String | Kind::Bytes => {
                let bytes = match kind {
                    Kind::String => self.text(name, is_wild).into_bytes(),
                    _ => self.blob(name, is_wild),
                };
                self.length(kind, bytes.len() as i64);
                self.out.extend(bytes);
            }
            Kind::Array(element) => {
                let count = self.dice.pick(match name {
                    _ if is_wild => &[0, 0, 3, 9],
                    "assignments" if self.key != api::SYNC_GROUP => &[0, 0, 0, 1],
                    "acknowledgements" => &[0, 0, 1, 2],
                    "forgotten" | "topicPartitions" | "deletions" => &[0, 0, 0, 1],
                    _ if name.to_lowercase().contains("filter") => &[0, 0, 1, 2],
                    _ => &[1, 1, 1, 2],
                });
                self.length(kind, count);
                (0..count).for_each(|_| self.value(name, element));
            }
            Kind::Struct(fields) => self.fields(fields),
            fixed => {
                let width = fixed.width().expect("the other types have one");
                let number = if is_wild { self.dice.edge(width) } else { self.number(name) };
                self.out.put_int(number, width);
            }
        }
    }

    fn fields(&mut self, fields: &[Field]) {
        let version = self.version;
        for field in fields.iter().filter(|field| field.is_inline(version)) {
            if matches!(field.kind, Kind::Struct(_)) && field.nullable.contains(version) {
                let is_null = self.dice.one_in(2);
                self.out.put_i8(if is_null { -1 } else { 1 });
                if is_null {
                    continue;
                }
            }
            self.value(field.name, &field.kind);
        }
        self.tags();
    }

    fn is_null(&mut self, name: &str, is_wild: bool) -> bool {
        match name {
            "instance" | "groupInstanceId" | "topicRegex" | "assignor" | "configurationKeys" => {
                !self.dice.one_in(4)
            }
            "assignments" if self.key == api::CREATE_PARTITIONS => !self.dice.one_in(4),
            _ => is_wild && self.dice.one_in(4),
        }
    }

    fn length(&mut self, kind: &Kind, length: i64) {
        match self.is_flexible {
            true => varint::put_u32(&mut self.out, (length + 1) as u32),
            false => self.out.put_int(length, if matches!(kind, Kind::String) { 2 } else { 4 }),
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
            "producerId" | "producerEpoch" if is_new => &[-1],
            "producerId" => &[producer.0],
            "producerEpoch" => &[producer.1.into()],
            "generation" | "generationId" => &[generation.into(), generation.into(), -1],
            "memberEpoch" => &[member_epoch.into(), member_epoch.into(), 0, 0, -1, -2],
            "sessionId" => &[0, 0, session.into()],
            "sessionEpoch" => &[-1, -1, 0, 0, 1, 2],
            "replicaId" | "currentLeaderEpoch" | "retentionTime" => &[-1],
            "acks" | "replicationFactor" => &[-1, 1],
            "rebalanceTimeout" => &[1, 5],
            "sessionTimeout" | "transactionTimeout" => &[5, 10_000, 10_000],
            "timeout" | "maxBytes" | "iterations" | "partitionLimit" => &[4_096],
            "timestamp" => &[-6, -5, -4, -3, -2, -1, 0, records::THEN.0 + 4_000],
            "offset" => &[0, 0, 0, 1, 3, 8, -1],
            "value" => &[1.0, 1e9, 1e300, f64::NAN].map(|number| number.to_bits() as i64),
            "acknowledgeTypes" => &[0, 1, 1, 2, 3, 4],
            "patternType" => &[1, 2, 3, 3, 4],
            "permissionType" => &[2, 3],
            _ if is_acl => &[1, 2, 2, 3, 4, 5],
            "resourceType" | "resourceTypes" => &[2, 2, 2, 2, 4, 8, 16, 32],
            "operation" | "matchType" | "maxVersionLevel" => &[0, 0, 0, 1, 2, 3],
            "partitions" if self.key == api::CREATE_TOPICS => &[-1, 2],
            "count" | "mechanism" | "upgradeType" | "brokerIds" => &[1, 1, 2, 3],
            _ => &[0, 0, 1],
        };
        self.dice.pick(choices)
    }

    fn text(&mut self, name: &str, is_wild: bool) -> String {
        let words = match name {
            "member" | "memberId" if !self.dice.one_in(3) => &self.known.member,
            "member" | "memberId" => "||m",
            "topicName" | "topicNames" if self.dice.one_in(12) => {
                "c.d|c_d|__consumer_offsets|__transaction_state|__cluster_metadata"
            }
            "resourceName" => "a|a|a|b|1||*|kafka-cluster",
            "configName" | "configurationKeys" => CONFIGS,
            "configValue" if !self.dice.one_in(4) => return mutate::decimal(self.dice),
            "configValue" => "compact|compact,delete|lz4|LogAppendTime|50000",
            "protocolType" => "consumer",
            "protocolName" | "assignor" => "range|range|range|uniform",
            "topicRegex" | "transactionalIdPattern" => ".*|[ab]+|(a{1,9}){2}",
            "principal" => "User:a|User:*",
            "host" => "*",
            "entityType" => "user|client-id",
            "entityName" | "match" => "c|ANONYMOUS",
            "key" if self.key == api::ALTER_CLIENT_QUOTAS => {
                "producer_byte_rate|consumer_byte_rate"
            }
            "feature" => "metadata.version|transaction.version|group.version|share.version",
            "statesFilter" | "stateFilters" | "typesFilter" => "Stable|Empty|Ongoing|classic",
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
        let dice = &mut *self.dice;
        let (id, epoch) = self.known.producer;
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
