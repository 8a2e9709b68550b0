//! Metadata records of KRaft: topics, partitions, configs. One stands in the value of each record
//! of `__cluster_metadata-0`.
//!
//! ```text
//! frame version uvarint (1) | record type uvarint | record version uvarint | flexible struct
//! ```
//!
//! Read are all types of Kafka 4.3 and 4.4. A standalone broker owns its log and must give it back
//! to Kafka whole, so for it what it can't obey (delegation tokens) is an error, never skipped.

mod partitions;

mod cluster;

mod registrations;

pub use cluster::{BrokerChange, BrokerRegistration, ClusterRecord, Endpoint};
pub use partitions::{PartitionChange, PartitionRecord};
pub use registrations::Registrations;

use crate::format::acl::{Acl, AclId, UnknownCode};
use crate::format::compact::{CompactError, Reader, put_nullable_string, put_string, put_tagged};
use crate::format::kraft_users::{self, QuotaRecord, ScramRecord};
use crate::format::names::{TopicName, TopicNameError};
use crate::format::varint;
use crate::units::{BrokerId, ProducerId, TopicId};

const FRAME_VERSION: u32 = 1;

const TOPIC: u32 = 2;
const PARTITION: u32 = 3;
const CONFIG: u32 = 4;
const PARTITION_CHANGE: u32 = 5;
const REMOVE_TOPIC: u32 = 9;
const FEATURE_LEVEL: u32 = 12;
const PRODUCER_IDS: u32 = 15;
const USER_SCRAM_CREDENTIAL: u32 = 11;
const CLIENT_QUOTA: u32 = 14;
const ACL: u32 = 18;
const REMOVE_ACL: u32 = 19;
const NO_OP: u32 = 20;
const REMOVE_USER_SCRAM_CREDENTIAL: u32 = 22;
const BEGIN_TRANSACTION: u32 = 23;
const END_TRANSACTION: u32 = 24;
const ABORT_TRANSACTION: u32 = 25;

/// Version of the partition record that is written: with directories and eligible replicas.
const PARTITION_VERSION: u32 = 2;
const CHANGE_VERSION: u32 = 2;

/// Why a record can't be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KraftError {
    /// The bytes aren't a flexible struct of the type.
    #[error("metadata record: {0}")]
    Compact(#[from] CompactError),
    /// A frame version other than 1.
    #[error("metadata record of frame version {0}, only 1 is supported")]
    Frame(u32),
    /// A type or version that this broker doesn't know.
    #[error("metadata record of type {kind}, version {version} is not supported")]
    Unknown {
        /// KRaft's number of the type.
        kind: u32,
        /// The version.
        version: u32,
    },
    /// A partition number below 0.
    #[error("metadata record: partition {0} is negative")]
    Partition(i32),
    /// A topic whose name breaks the rules.
    #[error("metadata record: {0}")]
    Topic(#[from] TopicNameError),
    /// A resource that has no configs.
    #[error("metadata record: configs of resource type {0} are not supported")]
    Resource(i8),
    /// An ACL that could not be obeyed.
    #[error("metadata record of an ACL: {0}")]
    Acl(#[from] UnknownCode),
}

/// What a config belongs to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigResource {
    /// A topic, by name.
    Topic(TopicName),
    /// A broker by its number as text; empty for all brokers.
    Broker(String),
    /// A subscription to clients' metrics, by name.
    ClientMetrics(String),
    /// A group, by its id.
    Group(String),
}

/// One metadata record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MetadataRecord {
    /// A topic exists.
    Topic {
        /// Its name.
        name: TopicName,
        /// Its id.
        topic_id: TopicId,
    },
    /// A partition exists or is replaced as a whole.
    Partition(PartitionRecord),
    /// Something about a partition changes.
    PartitionChange(PartitionChange),
    /// A config is set, or removed by a null value.
    Config {
        /// What it belongs to.
        resource: ConfigResource,
        /// Kafka's name of the config.
        name: String,
        /// The value as text.
        value: Option<String>,
    },
    /// A topic is gone, with its partitions and configs.
    RemoveTopic {
        /// Its id.
        topic_id: TopicId,
    },
    /// A feature's level, `metadata.version` above all.
    FeatureLevel {
        /// Name of the feature.
        name: String,
        /// Its level.
        level: i16,
    },
    /// A block of producer ids was handed out.
    ProducerIds {
        /// To this broker.
        broker: BrokerId,
        /// In this epoch of it.
        broker_epoch: i64,
        /// The first id that wasn't.
        next: ProducerId,
    },
    /// A quota of clients or users is set or removed.
    ClientQuota(QuotaRecord),
    /// A user gets a credential.
    UserScramCredential(ScramRecord),
    /// A user's credential is gone.
    RemoveUserScramCredential {
        /// The user.
        user: String,
        /// As in [`ScramRecord`].
        mechanism: i8,
    },
    /// An ACL exists.
    Acl {
        /// What its removal will call it.
        id: AclId,
        /// The rule.
        acl: Acl,
    },
    /// An ACL is gone.
    RemoveAcl {
        /// Its id.
        id: AclId,
    },
    /// Says nothing.
    NoOp,
    /// The records behind it count all together, or not at all.
    Begin,
    /// Those since the last beginning count.
    End,
    /// Those since the last beginning don't.
    Abort,
    /// What only Kafka's controllers write.
    Cluster(ClusterRecord),
}

impl MetadataRecord {
    /// The record's value as it stands in the log.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let (kind, version) = self.kind();
        for number in [FRAME_VERSION, kind, version] {
            varint::put_u32(&mut out, number);
        }
        self.put_fields(&mut out);
        out
    }

    fn kind(&self) -> (u32, u32) {
        match self {
            MetadataRecord::Topic { .. } => (TOPIC, 0),
            MetadataRecord::Partition(_) => (PARTITION, PARTITION_VERSION),
            MetadataRecord::Config { .. } => (CONFIG, 0),
            MetadataRecord::RemoveTopic { .. } => (REMOVE_TOPIC, 0),
            MetadataRecord::FeatureLevel { .. } => (FEATURE_LEVEL, 0),
            MetadataRecord::ProducerIds { .. } => (PRODUCER_IDS, 0),
            MetadataRecord::PartitionChange(_) => (PARTITION_CHANGE, CHANGE_VERSION),
            MetadataRecord::ClientQuota(_) => (CLIENT_QUOTA, 0),
            MetadataRecord::UserScramCredential(_) => (USER_SCRAM_CREDENTIAL, 0),
            MetadataRecord::RemoveUserScramCredential { .. } => (REMOVE_USER_SCRAM_CREDENTIAL, 0),
            MetadataRecord::Acl { .. } => (ACL, 0),
            MetadataRecord::RemoveAcl { .. } => (REMOVE_ACL, 0),
            MetadataRecord::NoOp => (NO_OP, 0),
            MetadataRecord::Begin => (BEGIN_TRANSACTION, 0),
            MetadataRecord::End => (END_TRANSACTION, 0),
            MetadataRecord::Abort => (ABORT_TRANSACTION, 0),
            MetadataRecord::Cluster(_) => unreachable!("it is read, never written"),
        }
    }

    fn put_fields(&self, out: &mut Vec<u8>) {
        let mut tagged = Vec::new();
        match self {
            MetadataRecord::Topic { name, topic_id } => {
                put_string(out, name.as_str());
                out.extend(topic_id.0);
            }
            MetadataRecord::Partition(partition) => tagged = partition.put(out),
            MetadataRecord::PartitionChange(change) => tagged = change.put(out),
            MetadataRecord::Config { resource, name, value } => {
                let (kind, resource_name) = match resource {
                    ConfigResource::Topic(topic) => (RESOURCE_TOPIC, topic.as_str()),
                    ConfigResource::Broker(broker) => (RESOURCE_BROKER, broker.as_str()),
                    ConfigResource::ClientMetrics(name) => (RESOURCE_CLIENT_METRICS, name.as_str()),
                    ConfigResource::Group(group) => (RESOURCE_GROUP, group.as_str()),
                };
                out.extend(kind.to_be_bytes());
                put_string(out, resource_name);
                put_string(out, name);
                put_nullable_string(out, value.as_deref());
            }
            MetadataRecord::RemoveTopic { topic_id } => out.extend(topic_id.0),
            MetadataRecord::FeatureLevel { name, level } => {
                put_string(out, name);
                out.extend(level.to_be_bytes());
            }
            MetadataRecord::ProducerIds { broker, broker_epoch, next } => {
                out.extend(broker.0.to_be_bytes());
                out.extend(broker_epoch.to_be_bytes());
                out.extend(next.0.to_be_bytes());
            }
            MetadataRecord::ClientQuota(quota) => kraft_users::put_quota(out, quota),
            MetadataRecord::UserScramCredential(scram) => kraft_users::put_scram(out, scram),
            MetadataRecord::RemoveUserScramCredential { user, mechanism } => {
                put_string(out, user);
                out.extend(mechanism.to_be_bytes());
            }
            MetadataRecord::Acl { id, acl } => put_acl(out, *id, acl),
            MetadataRecord::RemoveAcl { id } => out.extend(id),
            MetadataRecord::NoOp
            | MetadataRecord::Begin
            | MetadataRecord::End
            | MetadataRecord::Abort
            | MetadataRecord::Cluster(_) => {}
        }
        put_tagged(out, &tagged);
    }

    /// Reads a record's value, as a standalone broker does.
    ///
    /// # Errors
    /// [`KraftError`].
    pub fn decode(value: &[u8]) -> Result<MetadataRecord, KraftError> {
        let (kind, version, mut reader) = split(value)?;
        let record = match (kind, version) {
            (PARTITION, 0..=PARTITION_VERSION) => {
                MetadataRecord::Partition(PartitionRecord::take(&mut reader, version)?)
            }
            (PARTITION_CHANGE, 0..=CHANGE_VERSION) => {
                MetadataRecord::PartitionChange(PartitionChange::take(&mut reader)?)
            }
            _ if cluster::is_known(kind, version) => {
                MetadataRecord::Cluster(cluster::take(&mut reader, kind, version)?)
            }
            (_, 0) => {
                let record = decode_fields(&mut reader, kind)?;
                reader.tagged(|_, _| Ok(()))?;
                record
            }
            _ => return Err(KraftError::Unknown { kind, version }),
        };
        reader.end()?;
        Ok(record)
    }

    /// Decodes a record for a member of a cluster. Unlike [`MetadataRecord::decode`], it also
    /// accepts the records of Kafka 4.4 and those that concern only other nodes.
    ///
    /// # Errors
    /// [`KraftError`].
    pub fn decode_in_cluster(value: &[u8]) -> Result<MetadataRecord, KraftError> {
        match MetadataRecord::decode(value) {
            Err(KraftError::Unknown { version: 0, .. } | KraftError::Resource(_)) => {
                let (kind, _, mut reader) = split(value)?;
                let record = cluster::take_for_member(&mut reader, kind)?;
                reader.tagged(|_, _| Ok(()))?;
                reader.end()?;
                Ok(MetadataRecord::Cluster(record))
            }
            decoded => decoded,
        }
    }
}

/// A record's type and version, and a reader at its first field.
fn split(value: &[u8]) -> Result<(u32, u32, Reader<'_>), KraftError> {
    let mut reader = Reader::new(value);
    match reader.uvarint()? {
        FRAME_VERSION => Ok((reader.uvarint()?, reader.uvarint()?, reader)),
        frame => Err(KraftError::Frame(frame)),
    }
}

const RESOURCE_TOPIC: i8 = 2;
const RESOURCE_BROKER: i8 = 4;
const RESOURCE_CLIENT_METRICS: i8 = 16;
const RESOURCE_GROUP: i8 = 32;

fn decode_fields(reader: &mut Reader<'_>, kind: u32) -> Result<MetadataRecord, KraftError> {
    Ok(match kind {
        TOPIC => MetadataRecord::Topic {
            name: TopicName::new(reader.string()?)?,
            topic_id: TopicId(reader.array()?),
        },
        CONFIG => MetadataRecord::Config {
            resource: match (reader.i8()?, reader.string()?) {
                (RESOURCE_TOPIC, name) => ConfigResource::Topic(TopicName::new(name)?),
                (RESOURCE_BROKER, name) => ConfigResource::Broker(name.to_owned()),
                (RESOURCE_CLIENT_METRICS, name) => ConfigResource::ClientMetrics(name.to_owned()),
                (RESOURCE_GROUP, name) => ConfigResource::Group(name.to_owned()),
                (other, _) => return Err(KraftError::Resource(other)),
            },
            name: reader.string()?.to_owned(),
            value: reader.nullable_string()?.map(str::to_owned),
        },
        REMOVE_TOPIC => MetadataRecord::RemoveTopic { topic_id: TopicId(reader.array()?) },
        FEATURE_LEVEL => {
            MetadataRecord::FeatureLevel { name: reader.string()?.to_owned(), level: reader.i16()? }
        }
        PRODUCER_IDS => MetadataRecord::ProducerIds {
            broker: BrokerId(reader.i32()?),
            broker_epoch: reader.i64()?,
            next: ProducerId(reader.i64()?),
        },
        CLIENT_QUOTA => MetadataRecord::ClientQuota(kraft_users::take_quota(reader)?),
        USER_SCRAM_CREDENTIAL => {
            MetadataRecord::UserScramCredential(kraft_users::take_scram(reader)?)
        }
        REMOVE_USER_SCRAM_CREDENTIAL => MetadataRecord::RemoveUserScramCredential {
            user: reader.string()?.to_owned(),
            mechanism: reader.i8()?,
        },
        ACL => MetadataRecord::Acl { id: reader.array()?, acl: decode_acl(reader)? },
        REMOVE_ACL => MetadataRecord::RemoveAcl { id: reader.array()? },
        NO_OP => MetadataRecord::NoOp,
        BEGIN_TRANSACTION => MetadataRecord::Begin,
        END_TRANSACTION => MetadataRecord::End,
        ABORT_TRANSACTION => MetadataRecord::Abort,
        _ => return Err(KraftError::Unknown { kind, version: 0 }),
    })
}

fn decode_acl(reader: &mut Reader<'_>) -> Result<Acl, KraftError> {
    Ok(Acl {
        resource_type: reader.i8()?.try_into()?,
        name: reader.string()?.to_owned(),
        pattern: reader.i8()?.try_into()?,
        principal: reader.string()?.to_owned(),
        host: reader.string()?.to_owned(),
        operation: reader.i8()?.try_into()?,
        permission: reader.i8()?.try_into()?,
    })
}

fn put_acl(out: &mut Vec<u8>, id: AclId, acl: &Acl) {
    out.extend(id);
    out.extend(acl.resource_type.code().to_be_bytes());
    put_string(out, &acl.name);
    out.extend(acl.pattern.code().to_be_bytes());
    put_string(out, &acl.principal);
    put_string(out, &acl.host);
    out.extend(acl.operation.code().to_be_bytes());
    out.extend(acl.permission.code().to_be_bytes());
}

#[cfg(test)]
#[path = "kraft/tests.rs"]
mod tests;
