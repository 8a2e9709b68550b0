//! The metadata records of KRaft, which describe topics, partitions, configs and more. Each is the
//! value of one record in `__cluster_metadata-0`.
//!
//! ```text
//! frame version uvarint (1) | record type uvarint | record version uvarint | flexible struct
//! ```
//!
//! This module reads all record types of Kafka 4.3 and 4.4. A standalone broker owns its metadata
//! log, and must be able to hand the whole log back to Kafka. It therefore never skips a record
//! that it cannot obey, such as a delegation token, but treats that record as an error.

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
use crate::format::skip_tags;
use crate::format::varint;
use crate::units::{BrokerId, ProducerId, TopicId};

const FRAME_VERSION: u32 = 1;

// KRaft's numbers of the record types.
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

// Kafka's numbers of the resource types that have configs.
const RESOURCE_TOPIC: i8 = 2;
const RESOURCE_BROKER: i8 = 4;
const RESOURCE_CLIENT_METRICS: i8 = 16;
const RESOURCE_GROUP: i8 = 32;

/// The version in which partition records are written. It has directories and eligible replicas.
const PARTITION_VERSION: u32 = 2;
const CHANGE_VERSION: u32 = 2;

/// Why a record can't be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KraftError {
    /// The bytes aren't a flexible struct of the type.
    #[error("metadata record: {0}")]
    Compact(#[from] CompactError),
    /// The frame version is not 1.
    #[error("metadata record of frame version {0}, only 1 is supported")]
    Frame(u32),
    /// This broker does not know the record's type or version.
    #[error("metadata record of type {kind}, version {version} is not supported")]
    Unknown {
        /// KRaft's number of the type.
        kind: u32,
        /// The version.
        version: u32,
    },
    /// A partition number is negative.
    #[error("metadata record: partition {0} is negative")]
    Partition(i32),
    /// A topic's name is illegal.
    #[error("metadata record: {0}")]
    Topic(#[from] TopicNameError),
    /// A config belongs to a resource type that has no configs in this broker.
    #[error("metadata record: configs of resource type {0} are not supported")]
    Resource(i8),
    /// An ACL has an unknown code, so the broker could not enforce it.
    #[error("metadata record of an ACL: {0}")]
    Acl(#[from] UnknownCode),
}

/// The resource that a config belongs to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigResource {
    /// A topic, by name.
    Topic(TopicName),
    /// A broker, by its id as text. The empty string means all brokers.
    Broker(String),
    /// A subscription to clients' metrics, by name.
    ClientMetrics(String),
    /// A group, by its id.
    Group(String),
}

/// One metadata record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MetadataRecord {
    /// Creates a topic.
    Topic {
        /// The topic's name.
        name: TopicName,
        /// The topic's id.
        topic_id: TopicId,
    },
    /// Creates a partition, or replaces its whole state.
    Partition(PartitionRecord),
    /// Changes some fields of a partition's state.
    PartitionChange(PartitionChange),
    /// Sets a config, or removes it if the value is null.
    Config {
        /// The resource that the config belongs to.
        resource: ConfigResource,
        /// Kafka's name of the config.
        name: String,
        /// The value as text.
        value: Option<String>,
    },
    /// Deletes a topic with its partitions and configs.
    RemoveTopic {
        /// The topic's id.
        topic_id: TopicId,
    },
    /// Sets the level of a feature, such as `metadata.version`.
    FeatureLevel {
        /// The feature's name.
        name: String,
        /// The feature's level.
        level: i16,
    },
    /// Records that a block of producer ids was handed out.
    ProducerIds {
        /// The broker that got the block.
        broker: BrokerId,
        /// The broker's epoch at that time.
        broker_epoch: i64,
        /// The first id that has not been handed out.
        next: ProducerId,
    },
    /// Sets or removes a quota of clients or users.
    ClientQuota(QuotaRecord),
    /// Sets a user's credential.
    UserScramCredential(ScramRecord),
    /// Removes a user's credential.
    RemoveUserScramCredential {
        /// The user.
        user: String,
        /// The SCRAM mechanism, numbered as in [`ScramRecord`].
        mechanism: i8,
    },
    /// Creates an ACL.
    Acl {
        /// The id by which a later record can remove the ACL.
        id: AclId,
        /// The rule.
        acl: Acl,
    },
    /// Removes an ACL.
    RemoveAcl {
        /// The ACL's id.
        id: AclId,
    },
    /// Changes nothing.
    NoOp,
    /// Begins a transaction. The records after it take effect together or not at all.
    Begin,
    /// Commits the records since the last `Begin`.
    End,
    /// Discards the records since the last `Begin`.
    Abort,
    /// A record that only Kafka's controllers write.
    Cluster(ClusterRecord),
}

impl MetadataRecord {
    /// Encodes the record as a value for the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.header().put(&mut out);
        self.put_fields(&mut out);
        out
    }

    fn header(&self) -> Header {
        let (kind, version) = match self {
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
        };
        Header { kind, version }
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
        let mut reader = Reader::new(value);
        let Header { kind, version } = Header::read(&mut reader)?;
        let record = match (kind, version) {
            (PARTITION, 0..=PARTITION_VERSION) => {
                MetadataRecord::Partition(PartitionRecord::read(&mut reader, version)?)
            }
            (PARTITION_CHANGE, 0..=CHANGE_VERSION) => {
                MetadataRecord::PartitionChange(PartitionChange::read(&mut reader)?)
            }
            _ if cluster::is_known(kind, version) => {
                MetadataRecord::Cluster(cluster::read(&mut reader, kind, version)?)
            }
            (_, 0) => {
                let record = decode_fields(&mut reader, kind)?;
                skip_tags(&mut reader)?;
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
                let mut reader = Reader::new(value);
                let header = Header::read(&mut reader)?;
                let record = cluster::read_for_member(&mut reader, header.kind)?;
                skip_tags(&mut reader)?;
                reader.end()?;
                Ok(MetadataRecord::Cluster(record))
            }
            decoded => decoded,
        }
    }
}

/// The type and the version of a record, which precede its fields.
struct Header {
    kind: u32,
    version: u32,
}

impl Header {
    fn read(reader: &mut Reader<'_>) -> Result<Header, KraftError> {
        let frame_version = reader.uvarint()?;
        if frame_version != FRAME_VERSION {
            return Err(KraftError::Frame(frame_version));
        }
        let kind = reader.uvarint()?;
        let version = reader.uvarint()?;
        Ok(Header { kind, version })
    }

    fn put(&self, out: &mut Vec<u8>) {
        varint::put_u32(out, FRAME_VERSION);
        varint::put_u32(out, self.kind);
        varint::put_u32(out, self.version);
    }
}

/// Reads the fields of a record of version 0, up to its tagged fields.
fn decode_fields(reader: &mut Reader<'_>, kind: u32) -> Result<MetadataRecord, KraftError> {
    Ok(match kind {
        TOPIC => MetadataRecord::Topic {
            name: TopicName::new(reader.string()?)?,
            topic_id: TopicId(reader.array()?),
        },
        CONFIG => MetadataRecord::Config {
            resource: decode_config_resource(reader)?,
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
        CLIENT_QUOTA => MetadataRecord::ClientQuota(kraft_users::read_quota(reader)?),
        USER_SCRAM_CREDENTIAL => {
            MetadataRecord::UserScramCredential(kraft_users::read_scram(reader)?)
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

fn decode_config_resource(reader: &mut Reader<'_>) -> Result<ConfigResource, KraftError> {
    let resource_type = reader.i8()?;
    let name = reader.string()?;
    match resource_type {
        RESOURCE_TOPIC => Ok(ConfigResource::Topic(TopicName::new(name)?)),
        RESOURCE_BROKER => Ok(ConfigResource::Broker(name.to_owned())),
        RESOURCE_CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name.to_owned())),
        RESOURCE_GROUP => Ok(ConfigResource::Group(name.to_owned())),
        _ => Err(KraftError::Resource(resource_type)),
    }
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
