//! The records that only Kafka's controllers write, most of them about brokers and controllers.

use super::partitions::read_nullable_directories;
use super::{CONFIG, KraftError};
use crate::format::compact::{CompactError, Reader};
use crate::format::properties::DirectoryId;
use crate::format::skip_tags;
use crate::sorting::DynSort;
use crate::units::BrokerId;

// KRaft's numbers of the record types.
const REGISTER_BROKER: u32 = 0;
const UNREGISTER_BROKER: u32 = 1;
const FENCE_BROKER: u32 = 7;
const UNFENCE_BROKER: u32 = 8;
const DELEGATION_TOKEN: u32 = 10;
pub(super) const BROKER_CHANGE: u32 = 17;
const MIGRATION_STATE: u32 = 21;
const REMOVE_DELEGATION_TOKEN: u32 = 26;
const REGISTER_CONTROLLER: u32 = 27;
const CLEAR_ELIGIBLE: u32 = 28;
const UNREGISTER_CONTROLLER: u32 = 29;

const REGISTER_BROKER_VERSION: u32 = 4;
const SHUTDOWN_SINCE: u32 = 1;
const MIGRATING_SINCE: u32 = 2;
const DIRECTORIES_TAG: u32 = 0;
const CORDONED_TAG: u32 = 1;

const BROKER_CHANGE_VERSION: u32 = 3;
/// The field's value is 1 to fence the broker, and -1 to unfence it.
pub(super) const CHANGED_FENCING_TAG: u32 = 0;
const CHANGED_SHUTDOWN_TAG: u32 = 1;
const CHANGED_DIRECTORIES_TAG: u32 = 2;
const CHANGED_CORDONED_TAG: u32 = 3;

/// The smallest size of an endpoint or of a feature's range.
const ITEM_BYTES_MIN: usize = 6;

/// A record that this broker reads and never writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClusterRecord {
    /// Registers a broker, or replaces its registration.
    RegisterBroker(Box<BrokerRegistration>),
    /// Removes a broker's registration.
    UnregisterBroker(BrokerId),
    /// Changes some fields of a broker's registration.
    BrokerChange(BrokerChange),
    /// Registers a controller.
    RegisterController(BrokerId),
    /// Removes a controller's registration (Kafka 4.4).
    UnregisterController(BrokerId),
    /// Clears the eligible leader replicas of this topic's partitions. An empty name means all
    /// topics.
    ClearElr(String),
    /// Records the progress of a migration from ZooKeeper.
    MigrationState,
    /// A record that this broker only keeps. It is either a delegation token, with which nobody can
    /// log in here, or a config of a resource type that this broker lacks.
    Unused {
        /// The record's identity. A later record with the same key replaces this one.
        key: Vec<String>,
        /// Whether the record only removes the earlier record with its key.
        is_removal: bool,
    },
}

/// A broker as the controllers know it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct BrokerRegistration {
    /// The broker's node id.
    pub id: BrokerId,
    /// A random id that tells one run of the broker's process from another.
    pub incarnation: [u8; 16],
    /// The broker epoch.
    pub epoch: i64,
    /// The broker's listeners.
    pub endpoints: Vec<Endpoint>,
    /// The supported features, sorted. Each has its name, its lowest level and its highest level.
    pub features: Vec<(String, i16, i16)>,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
    /// Whether the broker is fenced. Clients are not told of a fenced broker, and it stays in an
    /// ISR only if it is the last member.
    pub is_fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub is_shutting_down: bool,
    /// The broker's log directories that are online.
    pub directories: Vec<DirectoryId>,
    /// The directories that get no new replicas. This is `None` until the broker has reported them.
    pub cordoned: Option<Vec<DirectoryId>>,
}

/// The address of a listener.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub protocol: i16,
}

/// A change of a broker's registration. A field that is `None` stays as it is.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the fields are those of a registration")]
pub struct BrokerChange {
    pub id: BrokerId,
    pub epoch: i64,
    pub is_fenced: Option<bool>,
    /// Only a new registration ends a controlled shutdown.
    pub begins_shutdown: bool,
    pub directories: Option<Vec<DirectoryId>>,
    pub cordoned: Option<Vec<DirectoryId>>,
}

impl BrokerRegistration {
    /// The broker's listener with this name, ignoring case.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name.eq_ignore_ascii_case(listener))
    }

    /// Whether a replica that is assigned to this directory is online (`DirectoryId#isOnline`).
    pub fn has_online(&self, directory: DirectoryId) -> bool {
        if directory == DirectoryId::LOST {
            return false;
        }
        let is_undetermined =
            [DirectoryId::MIGRATING, DirectoryId::UNASSIGNED].contains(&directory);
        is_undetermined || self.directories.is_empty() || self.directories.contains(&directory)
    }

    /// Whether all of the broker's directories are cordoned, so that it gets no new replicas.
    pub fn is_cordoned(&self) -> bool {
        let cordoned = self.cordoned.as_deref().unwrap_or_default();
        !cordoned.is_empty()
            && self.directories.iter().all(|directory| cordoned.contains(directory))
    }

    /// Applies a change.
    pub fn merge(&mut self, change: &BrokerChange) {
        self.is_fenced = change.is_fenced.unwrap_or(self.is_fenced);
        self.is_shutting_down |= change.begins_shutdown;
        if let Some(directories) = &change.directories {
            self.directories.clone_from(directories);
        }
        if change.cordoned.is_some() {
            self.cordoned.clone_from(&change.cordoned);
        }
    }
}

/// Whether [`read`] supports this record type in this version.
pub(super) fn is_known(kind: u32, version: u32) -> bool {
    match kind {
        REGISTER_BROKER => version <= REGISTER_BROKER_VERSION,
        BROKER_CHANGE => version <= BROKER_CHANGE_VERSION,
        UNREGISTER_BROKER | FENCE_BROKER | UNFENCE_BROKER => version == 0,
        MIGRATION_STATE | REGISTER_CONTROLLER | CLEAR_ELIGIBLE => version == 0,
        _ => false,
    }
}

/// Reads a record with its tagged fields.
pub(super) fn read(
    reader: &mut Reader<'_>,
    kind: u32,
    version: u32,
) -> Result<ClusterRecord, KraftError> {
    let record = match kind {
        REGISTER_BROKER => return Ok(read_registration(reader, version)?),
        BROKER_CHANGE => return Ok(read_change(reader)?),
        UNREGISTER_BROKER => ClusterRecord::UnregisterBroker(read_id_and_epoch(reader)?.id),
        FENCE_BROKER | UNFENCE_BROKER => {
            let is_fenced = Some(kind == FENCE_BROKER);
            ClusterRecord::BrokerChange(BrokerChange { is_fenced, ..read_id_and_epoch(reader)? })
        }
        REGISTER_CONTROLLER => {
            let id = BrokerId(reader.i32()?);
            let _incarnation = reader.array::<16>()?;
            let _can_migrate = reader.i8()?;
            reader.items(ITEM_BYTES_MIN, read_endpoint)?;
            reader.items(ITEM_BYTES_MIN, read_feature)?;
            ClusterRecord::RegisterController(id)
        }
        MIGRATION_STATE => {
            let _state = reader.i8()?;
            ClusterRecord::MigrationState
        }
        CLEAR_ELIGIBLE => ClusterRecord::ClearElr(reader.string()?.to_owned()),
        _ => return Err(KraftError::Unknown { kind, version }),
    };
    skip_tags(reader)?;
    Ok(record)
}

/// Reads a record of version 0 that only a member of a cluster accepts. The caller reads the tagged
/// fields.
pub(super) fn read_for_member(
    reader: &mut Reader<'_>,
    kind: u32,
) -> Result<ClusterRecord, KraftError> {
    match kind {
        UNREGISTER_CONTROLLER => Ok(ClusterRecord::UnregisterController(BrokerId(reader.i32()?))),
        DELEGATION_TOKEN => {
            let _owner = reader.string()?;
            let _requester = reader.string()?;
            let _renewers = reader.items(1, Reader::string)?;
            let _three_timestamps = reader.array::<24>()?;
            let token_id = reader.string()?.to_owned();
            Ok(ClusterRecord::Unused { key: vec![token_id], is_removal: false })
        }
        REMOVE_DELEGATION_TOKEN => {
            let token_id = reader.string()?.to_owned();
            Ok(ClusterRecord::Unused { key: vec![token_id], is_removal: true })
        }
        CONFIG => {
            let resource_type = reader.i8()?.to_string();
            let resource_name = reader.string()?.to_owned();
            let config_name = reader.string()?.to_owned();
            let value = reader.nullable_string()?;
            let key = vec![resource_type, resource_name, config_name];
            Ok(ClusterRecord::Unused { key, is_removal: value.is_none() })
        }
        _ => Err(KraftError::Unknown { kind, version: 0 }),
    }
}

fn read_registration(reader: &mut Reader<'_>, version: u32) -> Result<ClusterRecord, CompactError> {
    let id = BrokerId(reader.i32()?);
    if version >= MIGRATING_SINCE {
        let _is_migrating = reader.i8()?;
    }
    let mut broker = BrokerRegistration {
        id,
        incarnation: reader.array()?,
        epoch: reader.i64()?,
        endpoints: reader.items(ITEM_BYTES_MIN, read_endpoint)?,
        features: reader.items(ITEM_BYTES_MIN, read_feature)?,
        rack: reader.nullable_string()?.map(str::to_owned),
        is_fenced: reader.i8()? != 0,
        is_shutting_down: version >= SHUTDOWN_SINCE && reader.i8()? != 0,
        directories: Vec::new(),
        cordoned: None,
    };
    // Kafka's snapshots list the features in the order of a hash map.
    broker.features.dyn_sort();

    reader.tagged(|tag, mut field| {
        match tag {
            DIRECTORIES_TAG => {
                broker.directories = read_nullable_directories(&mut field)?.unwrap_or_default();
            }
            CORDONED_TAG => broker.cordoned = read_nullable_directories(&mut field)?,
            _ => return Ok(()),
        }
        field.end()
    })?;
    Ok(ClusterRecord::RegisterBroker(Box::new(broker)))
}

fn read_change(reader: &mut Reader<'_>) -> Result<ClusterRecord, CompactError> {
    let mut change = read_id_and_epoch(reader)?;
    reader.tagged(|tag, mut field| {
        match tag {
            CHANGED_FENCING_TAG => {
                change.is_fenced = match field.i8()? {
                    0 => None,
                    fencing => Some(fencing > 0),
                };
            }
            CHANGED_SHUTDOWN_TAG => change.begins_shutdown = field.i8()? != 0,
            CHANGED_DIRECTORIES_TAG => {
                let directories = read_nullable_directories(&mut field)?;
                change.directories = directories.filter(|directories| !directories.is_empty());
            }
            CHANGED_CORDONED_TAG => change.cordoned = read_nullable_directories(&mut field)?,
            _ => return Ok(()),
        }
        field.end()
    })?;
    Ok(ClusterRecord::BrokerChange(change))
}

/// Reads a broker's id and epoch into a change that has no other fields yet.
fn read_id_and_epoch(reader: &mut Reader<'_>) -> Result<BrokerChange, CompactError> {
    let id = BrokerId(reader.i32()?);
    let epoch = reader.i64()?;
    Ok(BrokerChange { id, epoch, ..BrokerChange::default() })
}

fn read_endpoint(reader: &mut Reader<'_>) -> Result<Endpoint, CompactError> {
    let name = reader.string()?.to_owned();
    let host = reader.string()?.to_owned();
    let port = u16::from_be_bytes(reader.array()?);
    let protocol = reader.i16()?;
    skip_tags(reader)?;
    Ok(Endpoint { name, host, port, protocol })
}

fn read_feature(reader: &mut Reader<'_>) -> Result<(String, i16, i16), CompactError> {
    let name = reader.string()?.to_owned();
    let level_min = reader.i16()?;
    let level_max = reader.i16()?;
    skip_tags(reader)?;
    Ok((name, level_min, level_max))
}
