//! The requests with which a broker registers with the controller, sends heartbeats, and gets
//! blocks of producer ids.

use std::ops::Range;

use super::{Body, Call, api};
use crate::format::properties::DirectoryId;
use crate::units::BrokerId;
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::versions::ApiRange;
use crate::wire::write::Writer;

const CORDONED_FROM: i16 = 2;

const OFFLINE_DIRECTORIES_TAG: u64 = 0;
const CORDONED_DIRECTORIES_TAG: u64 = 1;

/// Registers a broker, or amends the registration of the same incarnation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerRegistration {
    /// This broker.
    pub broker: BrokerId,
    /// The cluster that the broker wants to join.
    pub cluster_id: String,
    /// A random id that the broker draws at each start.
    pub incarnation: [u8; 16],
    /// The listeners for clients and brokers.
    pub listeners: Vec<Listener>,
    /// Every feature that the broker knows.
    pub features: Vec<SupportedFeature>,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
    /// The broker's usable log directories.
    pub directories: Vec<DirectoryId>,
    /// The broker epoch of the previous run if that run stopped cleanly, and -1 otherwise.
    pub previous_broker_epoch: i64,
}

/// A listener as it is advertised.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listener {
    /// The listener's name, in capitals.
    pub name: String,
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// The levels of a feature that a node can work with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SupportedFeature {
    /// The feature.
    pub name: String,
    /// The lowest level.
    pub min: i16,
    /// The highest level.
    pub max: i16,
}

/// The broker epoch, or why there is none.
pub type Registered = Result<i64, ErrorCode>;

impl Call for BrokerRegistration {
    type Response = Registered;
    /// Before version 4 no feature may have 0 as its lowest level.
    const API: ApiRange = api(62, "BrokerRegistration", 4, 4);

    fn encode(&self, writer: &mut Writer, _: i16) {
        const IS_MIGRATING_FROM_ZOOKEEPER: bool = false;
        writer.i32(self.broker.0);
        writer.text(Some(&self.cluster_id));
        writer.raw(&self.incarnation);
        writer.list(&self.listeners, |writer, listener| {
            writer.text(Some(&listener.name));
            writer.text(Some(&listener.host));
            writer.i16(listener.port.cast_signed());
            writer.i16(listener.security_protocol);
        });
        writer.list(&self.features, |writer, feature| {
            writer.text(Some(&feature.name));
            writer.i16(feature.min);
            writer.i16(feature.max);
        });
        writer.text(self.rack.as_deref());
        writer.flag(IS_MIGRATING_FROM_ZOOKEEPER);
        writer.directory_ids(&self.directories);
        writer.i64(self.previous_broker_epoch);
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Registered, WireError> {
        let error = body.throttle_and_error()?;
        let epoch = body.i64("broker epoch")?;
        body.skip_tags("tagged fields")?;
        match error {
            ErrorCode::None if epoch < 0 => {
                Err(WireError::Length { what: "broker epoch", length: epoch })
            }
            ErrorCode::None => Ok(Ok(epoch)),
            error => Ok(Err(error)),
        }
    }

    fn is_misdirected(response: &Registered) -> bool {
        *response == Err(ErrorCode::NotController)
    }
}

/// Keeps a broker's session alive, and tells the controller which state the broker wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerHeartbeat {
    /// This broker.
    pub broker: BrokerId,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    /// The last offset of the metadata log that the broker has applied, or -1 for none.
    pub metadata_offset: i64,
    /// Whether the broker asks to be fenced, because it is not ready for clients.
    pub wants_fence: bool,
    /// Whether the broker is stopping.
    pub wants_shutdown: bool,
    /// Directories that have failed.
    pub offline_directories: Vec<DirectoryId>,
    /// The directories that should get no new replicas. `None` leaves the set unchanged. Versions
    /// before 2 lack the field, and so always mean `None`.
    pub cordoned_directories: Option<Vec<DirectoryId>>,
}

/// The controller's response to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatResponse {
    /// The broker has applied its own registration.
    pub is_caught_up: bool,
    /// The broker is fenced.
    pub is_fenced: bool,
    /// The broker may stop now.
    pub should_shut_down: bool,
}

impl Call for BrokerHeartbeat {
    type Response = Result<HeartbeatResponse, ErrorCode>;
    const API: ApiRange = api(63, "BrokerHeartbeat", 1, 2);

    fn encode(&self, writer: &mut Writer, version: i16) {
        writer.i32(self.broker.0);
        writer.i64(self.broker_epoch);
        writer.i64(self.metadata_offset);
        writer.flag(self.wants_fence);
        writer.flag(self.wants_shutdown);

        let has_offline = !self.offline_directories.is_empty();
        let cordoned =
            if version >= CORDONED_FROM { self.cordoned_directories.as_ref() } else { None };
        writer.tag_count(u64::from(has_offline) + u64::from(cordoned.is_some()));
        if has_offline {
            writer.tagged(OFFLINE_DIRECTORIES_TAG, |writer| {
                writer.directory_ids(&self.offline_directories)
            });
        }
        if let Some(cordoned) = cordoned {
            writer.tagged(CORDONED_DIRECTORIES_TAG, |writer| writer.directory_ids(cordoned));
        }
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        let error = body.throttle_and_error()?;
        let response = HeartbeatResponse {
            is_caught_up: body.flag("is caught up")?,
            is_fenced: body.flag("is fenced")?,
            should_shut_down: body.flag("should shut down")?,
        };
        body.skip_tags("tagged fields")?;
        Ok(if error.is_none() { Ok(response) } else { Err(error) })
    }

    fn is_misdirected(response: &Self::Response) -> bool {
        *response == Err(ErrorCode::NotController)
    }
}

/// Asks for producer ids that no other broker gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AllocateProducerIds {
    /// This broker.
    pub broker: BrokerId,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
}

/// A range of producer ids, or the error. The range is not empty and has no negative id.
pub type ProducerIdBlock = Result<Range<i64>, ErrorCode>;

impl Call for AllocateProducerIds {
    type Response = ProducerIdBlock;
    const API: ApiRange = api(67, "AllocateProducerIds", 0, 0);

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.i32(self.broker.0);
        writer.i64(self.broker_epoch);
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<ProducerIdBlock, WireError> {
        let error = body.throttle_and_error()?;
        let start = body.i64("first id")?;
        let length = i64::from(body.i32("number of ids")?);
        body.skip_tags("tagged fields")?;

        if !error.is_none() {
            return Ok(Err(error));
        }
        match start.checked_add(length) {
            Some(end) if 0 <= start && start < end => Ok(Ok(start..end)),
            _ => Err(WireError::Length { what: "block of producer ids", length }),
        }
    }

    fn is_misdirected(response: &ProducerIdBlock) -> bool {
        *response == Err(ErrorCode::NotController)
    }
}
