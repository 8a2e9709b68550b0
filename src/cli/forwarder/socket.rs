//! A connection to one broker of the hub, over a network that may be slow or may vanish.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use rustix::net::{Shutdown, sockopt};

use super::link::SETUP_TIME_MAX;
use super::sides::{Access, Channel, Description, Logs, Wanted, topic_name};
use crate::client::{
    Acks, ClientError, Cluster, Connection, ConnectionOptions, ProduceOutcome, ProducerIdentity,
    TopicPartition, decode_produce_outcome, encode_produce_by_id,
};
use crate::config::ForwardConfig;
use crate::format::acl::Operation;
use crate::units::TopicId;
use crate::wire::circle::{self, CIRCLE_TAG};
use crate::wire::error::ErrorCode;
use crate::wire::versions::api;

/// The kernel ends a connection whose peer acknowledges nothing for so long.
const UNACKNOWLEDGED_MS_MAX: u32 = 60_000;
const KEEPALIVE_EVERY: Duration = Duration::from_secs(15);

/// The time that the hub's leader gets for its replicas.
const REPLICATION_MS_MAX: i32 = 30_000;

/// The pause before a broker that has no producer ids yet is asked again.
const ID_PAUSE: Duration = Duration::from_millis(500);

/// The first versions of Metadata that can forbid the creation of topics, that tell a client its
/// rights, and that have tagged fields.
const NO_CREATION_FROM: i16 = 4;
const RIGHTS_FROM: i16 = 8;
const TAGS_FROM: i16 = 9;

pub(super) struct Socket {
    connection: Connection,
    /// A second descriptor of the connection's socket.
    descriptor: OwnedFd,
    is_closed: Cell<bool>,
}

impl Channel for Socket {
    type Network = Arc<ForwardConfig>;

    /// The certificates are read each time, so renewed ones need no restart.
    async fn open(config: &Arc<ForwardConfig>, address: &str) -> Result<Socket, ClientError> {
        let security = config.security.load()?;
        let options = ConnectionOptions {
            client_id: config.client_id.clone(),
            connect_timeout: SETUP_TIME_MAX,
            ..ConnectionOptions::default()
        };
        let mut descriptor = None;
        let mut prepare = |stream: &tokio::net::TcpStream| {
            descriptor = Some(watch(stream)?);
            Ok(())
        };
        let connection =
            Connection::open_prepared(address, &options, &security, &mut prepare).await?;
        let descriptor = descriptor.expect("a connection has a socket");
        Ok(Socket { connection, descriptor, is_closed: Cell::new(false) })
    }

    fn is_closed(&self) -> bool {
        self.connection.is_closed() || self.is_closed.get()
    }

    // The options fail only on a socket that has ended, which the next request then reports.
    fn close(&self) {
        self.is_closed.set(true);
        let _ = sockopt::set_socket_linger(&self.descriptor, Some(Duration::ZERO));
        let _ = rustix::net::shutdown(&self.descriptor, Shutdown::Both);
    }

    /// Keepalive finds a dead link sooner, but an idle link is to carry nothing.
    fn set_waiting(&self, is_waiting: bool) {
        let _ = sockopt::set_socket_keepalive(&self.descriptor, is_waiting);
    }

    fn logs(&self) -> &impl Logs {
        &self.connection
    }

    async fn describe(
        &self,
        topics: &[Wanted],
        may_create: bool,
    ) -> Result<Description, ClientError> {
        let version = self.connection.header(api::METADATA)?.version;
        let topics = topics.iter().map(|Wanted { name, path }| {
            let topic = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
            if version < TAGS_FROM || path.is_empty() {
                return topic;
            }
            topic.with_unknown_tagged_field(CIRCLE_TAG, circle::encode(path))
        });
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(may_create || version < NO_CREATION_FROM)
            .with_include_topic_authorized_operations(RIGHTS_FROM <= version);
        let response = self.connection.call(&request).await?;
        let access = response
            .topics
            .iter()
            .filter_map(|topic| Some((topic.name.as_ref()?.to_string(), access_to(topic))));
        Ok(Description { cluster: Cluster::from(&response), access: access.collect() })
    }

    async fn producer_id(&self) -> Result<ProducerIdentity, ClientError> {
        loop {
            match self.connection.init_producer_id().await {
                // A Kafka broker answers so until it has got a block of ids from its controller.
                Err(error) if error.code() == Some(ErrorCode::CoordinatorLoadInProgress) => {
                    tokio::time::sleep(ID_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    async fn produce(
        &self,
        to: &TopicPartition,
        topic_id: TopicId,
        batch: Bytes,
    ) -> Result<ProduceOutcome, ClientError> {
        let TopicPartition { topic, partition } = to;
        let acks = (Acks::All, REPLICATION_MS_MAX);
        let connection = &self.connection;
        let request = encode_produce_by_id(connection, (topic, *partition), topic_id, batch, acks)?;
        let version = request.header.version;
        let body = connection.exchange(request).await?;
        let mut outcome = decode_produce_outcome(connection, version, body)?;
        // The response may have only the topic's id.
        if let Err(ClientError::Refused { what, .. }) = &mut outcome.result {
            *what = format!("produce to partition {partition} of topic {topic:?}");
        }
        Ok(outcome)
    }
}

/// A connection's reading task would otherwise wait for a silent peer for ever.
impl Drop for Socket {
    fn drop(&mut self) {
        let _ = rustix::net::shutdown(&self.descriptor, Shutdown::Both);
    }
}

fn watch(stream: &impl AsFd) -> io::Result<OwnedFd> {
    let descriptor = stream.as_fd().try_clone_to_owned()?;
    sockopt::set_tcp_user_timeout(&descriptor, UNACKNOWLEDGED_MS_MAX)?;
    sockopt::set_tcp_keepidle(&descriptor, KEEPALIVE_EVERY)?;
    sockopt::set_tcp_keepintvl(&descriptor, KEEPALIVE_EVERY)?;
    Ok(descriptor)
}

fn access_to(topic: &MetadataResponseTopic) -> Access {
    let rights = topic.topic_authorized_operations;
    let denies = |operation: Operation| 0 <= rights && rights & i32::from(operation.bit()) == 0;
    let field = topic.unknown_tagged_fields.get(&CIRCLE_TAG);
    Access {
        denies_reading: denies(Operation::Read),
        denies_writing: denies(Operation::Write),
        circle: field.and_then(|field| circle::decode(field).pop()),
        is_same_server: field.is_some_and(Bytes::is_empty),
    }
}
