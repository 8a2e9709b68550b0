//! The records that only Kafka's controllers write, most of them about brokers and controllers.

use super::partitions::nullable_directories;
use super::{CONFIG, KraftError};
use crate::format::compact::{CompactError, Reader};
use crate::format::properties::DirectoryId;
use crate::sorting::DynSort;
use crate::units::BrokerId;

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
/// 1 fences the broker, -1 ends that.
pub(super) const CHANGED_FENCING_TAG: u32 = 0;
const CHANGED_SHUTDOWN_TAG: u32 = 1;
const CHANGED_DIRECTORIES_TAG: u32 = 2;
const CHANGED_CORDONED_TAG: u32 = 3;

/// Fewest bytes of an endpoint and of a feature's range.
const ITEM_BYTES_MIN: usize = 6;

/// A record that this broker reads and never writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClusterRecord {
    /// A broker appears, or its registration is replaced.
    RegisterBroker(Box<BrokerRegistration>),
    /// A broker is gone.
    UnregisterBroker(BrokerId),
    /// Something about a broker changes.
    BrokerChange(BrokerChange),
    /// A controller appears.
    RegisterController(BrokerId),
    /// A controller is gone (Kafka 4.4).
    UnregisterController(BrokerId),
    /// The partitions of this topic, or of all for an empty name, lose their eligible replicas.
    ClearElr(String),
    /// How far a migration from ZooKeeper is.
    MigrationState,
    /// A delegation token, which nobody can log in with here, or a config of a resource type that
    /// this broker doesn't have.
    Unused {
        /// A later record with the same key replaces it.
        key: Vec<String>,
        /// Whether it only removes the earlier one.
        is_removal: bool,
    },
}

/// A broker as the controllers know it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct BrokerRegistration {
    /// Its node id.
    pub id: BrokerId,
    /// Tells one run of its process from another.
    pub incarnation: [u8; 16],
    /// Its broker epoch.
    pub epoch: i64,
    /// Its listeners.
    pub endpoints: Vec<Endpoint>,
    /// The features that it supports, in order: name, lowest and highest level.
    pub features: Vec<(String, i16, i16)>,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// A fenced broker is in no ISR but as its last member, and clients are not told of it.
    pub is_fenced: bool,
    /// Whether it is in controlled shutdown.
    pub is_shutting_down: bool,
    /// Its log directories that are online.
    pub directories: Vec<DirectoryId>,
    /// Those of them that get no new replicas; `None` until the broker has said.
    pub cordoned: Option<Vec<DirectoryId>>,
}

/// Where a listener is reached.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// Its advertised host.
    pub host: String,
    /// Its advertised port.
    pub port: u16,
    /// 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub protocol: i16,
}

/// A change of a broker's registration; `None` where a field stays.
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
    /// Its listener of this name.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|it| it.name.eq_ignore_ascii_case(listener))
    }

    /// Whether a replica that is assigned to this directory is online (`DirectoryId#isOnline`).
    pub fn has_online(&self, directory: DirectoryId) -> bool {
        let is_open = [DirectoryId::MIGRATING, DirectoryId::UNASSIGNED].contains(&directory);
        directory != DirectoryId::LOST
            && (is_open || self.directories.is_empty() || self.directories.contains(&directory))
    }

    /// Whether all its directories are cordoned.
    pub fn is_cordoned(&self) -> bool {
        let cordoned = self.cordoned.as_deref().unwrap_or_default();
        !cordoned.is_empty() && self.directories.iter().all(|it| cordoned.contains(it))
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

/// Whether [`take`] reads it.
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
pub(super) fn take(
    reader: &mut Reader<'_>,
    kind: u32,
    version: u32,
) -> Result<ClusterRecord, KraftError> {
    let record = match kind {
        REGISTER_BROKER => return Ok(take_registration(reader, version)?),
        BROKER_CHANGE => return Ok(take_change(reader)?),
        UNREGISTER_BROKER => ClusterRecord::UnregisterBroker(take_broker(reader)?.id),
        FENCE_BROKER | UNFENCE_BROKER => {
            let is_fenced = Some(kind == FENCE_BROKER);
            ClusterRecord::BrokerChange(BrokerChange { is_fenced, ..take_broker(reader)? })
        }
        REGISTER_CONTROLLER => {
            let id = BrokerId(reader.i32()?);
            let _incarnation = reader.array::<16>()?;
            let _can_migrate = reader.i8()?;
            reader.items(ITEM_BYTES_MIN, take_endpoint)?;
            reader.items(ITEM_BYTES_MIN, take_feature)?;
            ClusterRecord::RegisterController(id)
        }
        MIGRATION_STATE => reader.i8().map(|_| ClusterRecord::MigrationState)?,
        CLEAR_ELIGIBLE => ClusterRecord::ClearElr(reader.string()?.to_owned()),
        _ => return Err(KraftError::Unknown { kind, version }),
    };
    reader.tagged(|_, _| Ok(()))?;
    Ok(record)
}

/// Reads a record of version 0 that a standalone broker refuses, up to its tagged fields.
pub(super) fn take_for_member(
    reader: &mut Reader<'_>,
    kind: u32,
) -> Result<ClusterRecord, KraftError> {
    let text = |reader: &mut Reader<'_>| reader.string().map(str::to_owned);
    let (key, is_removal) = match kind {
        UNREGISTER_CONTROLLER => {
            return Ok(ClusterRecord::UnregisterController(BrokerId(reader.i32()?)));
        }
        DELEGATION_TOKEN => {
            let _owner = reader.string()?;
            let _requester = reader.string()?;
            let _renewers = reader.items(1, Reader::string)?;
            let _times = reader.array::<24>()?;
            (vec![text(reader)?], false)
        }
        REMOVE_DELEGATION_TOKEN => (vec![text(reader)?], true),
        CONFIG => {
            let key = vec![reader.i8()?.to_string(), text(reader)?, text(reader)?];
            (key, reader.nullable_string()?.is_none())
        }
        _ => return Err(KraftError::Unknown { kind, version: 0 }),
    };
    Ok(ClusterRecord::Unused { key, is_removal })
}

fn take_registration(reader: &mut Reader<'_>, version: u32) -> Result<ClusterRecord, CompactError> {
    let id = BrokerId(reader.i32()?);
    if MIGRATING_SINCE <= version {
        reader.i8()?;
    }
    let mut broker = BrokerRegistration {
        id,
        incarnation: reader.array()?,
        epoch: reader.i64()?,
        endpoints: reader.items(ITEM_BYTES_MIN, take_endpoint)?,
        features: reader.items(ITEM_BYTES_MIN, take_feature)?,
        rack: reader.nullable_string()?.map(str::to_owned),
        is_fenced: reader.i8()? != 0,
        is_shutting_down: SHUTDOWN_SINCE <= version && reader.i8()? != 0,
        directories: Vec::new(),
        cordoned: None,
    };
    // Kafka's snapshots have them in the order of a hash map.
    broker.features.dyn_sort();
    reader.tagged(|tag, mut field| {
        match tag {
            DIRECTORIES_TAG => {
                broker.directories = nullable_directories(&mut field)?.unwrap_or_default();
            }
            CORDONED_TAG => broker.cordoned = nullable_directories(&mut field)?,
            _ => return Ok(()),
        }
        field.end()
    })?;
    Ok(ClusterRecord::RegisterBroker(Box::new(broker)))
}

fn take_change(reader: &mut Reader<'_>) -> Result<ClusterRecord, CompactError> {
    let mut change = take_broker(reader)?;
    reader.tagged(|tag, mut field| {
        match tag {
            CHANGED_FENCING_TAG => {
                change.is_fenced = Some(field.i8()?).filter(|it| *it != 0).map(i8::is_positive);
            }
            CHANGED_SHUTDOWN_TAG => change.begins_shutdown = field.i8()? != 0,
            CHANGED_DIRECTORIES_TAG => {
                change.directories = nullable_directories(&mut field)?.filter(|it| !it.is_empty());
            }
            CHANGED_CORDONED_TAG => change.cordoned = nullable_directories(&mut field)?,
            _ => return Ok(()),
        }
        field.end()
    })?;
    Ok(ClusterRecord::BrokerChange(change))
}

/// A broker's id and epoch, as a change of nothing.
fn take_broker(reader: &mut Reader<'_>) -> Result<BrokerChange, CompactError> {
    let id = BrokerId(reader.i32()?);
    let epoch = reader.i64()?;
    Ok(BrokerChange { id, epoch, ..BrokerChange::default() })
}

fn take_endpoint(reader: &mut Reader<'_>) -> Result<Endpoint, CompactError> {
    let name = reader.string()?.to_owned();
    let host = reader.string()?.to_owned();
    let port = u16::from_be_bytes(reader.array()?);
    let protocol = reader.i16()?;
    reader.tagged(|_, _| Ok(()))?;
    Ok(Endpoint { name, host, port, protocol })
}

fn take_feature(reader: &mut Reader<'_>) -> Result<(String, i16, i16), CompactError> {
    let range = (reader.string()?.to_owned(), reader.i16()?, reader.i16()?);
    reader.tagged(|_, _| Ok(()))?;
    Ok(range)
}
