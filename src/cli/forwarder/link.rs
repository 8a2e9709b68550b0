//! A connection to one broker of the hub, over a network that may be slow or may vanish.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rustix::net::{Shutdown, sockopt};

use super::trouble::Trouble;
use crate::client::{
    Acks, Client, ClientError, ClientOptions, Cluster, Connection, ConnectionOptions,
    ProduceOutcome, ProducerIdentity, TopicPartition, decode_produce_outcome, encode_produce,
};
use crate::config::ForwardConfig;

/// The time limit of connecting with TLS and a login, and of a request for metadata.
const SETUP_TIME_MAX: Duration = Duration::from_secs(30);

/// The kernel ends a connection whose peer acknowledges nothing for so long.
const UNACKNOWLEDGED_MS_MAX: u32 = 60_000;
const KEEPALIVE_EVERY: Duration = Duration::from_secs(15);

/// The time that the hub's leader gets for its replicas.
const REPLICATION_MS_MAX: i32 = 30_000;

/// A connection whose cluster is known. It is cheap to clone, and closes with its last clone.
#[derive(Clone)]
pub(super) struct Link {
    connection: Connection,
    client: Client,
    socket: Arc<Socket>,
    /// The hub's cluster id, without white space.
    pub cluster_id: String,
}

/// A second descriptor of the connection's socket.
struct Socket {
    descriptor: OwnedFd,
    /// The number of responses that are due.
    calls: AtomicUsize,
    is_closed: AtomicBool,
}

impl Link {
    /// Connects and logs in. The certificates are read each time, so renewed ones need no restart.
    pub async fn open(
        address: &str,
        config: &ForwardConfig,
        own_cluster_id: &str,
    ) -> Result<Link, Trouble> {
        let link = Link::connect(address, config).await.map_err(|error| Trouble::at_hub(&error))?;
        if link.cluster_id == one_word(own_cluster_id) {
            let cause = format!("{address} is this server, or a copy of its data directory");
            let remedy = "name another cluster in uringlog.forward.bootstrap.servers, or correct the \
                          address that the hub advertises";
            return Err(Trouble::new(cause, remedy));
        }
        Ok(link)
    }

    async fn connect(address: &str, config: &ForwardConfig) -> Result<Link, ClientError> {
        let security = config.security.load()?;
        let options = ConnectionOptions {
            client_id: config.client_id.clone(),
            connect_timeout: SETUP_TIME_MAX,
            ..ConnectionOptions::default()
        };
        let mut socket = None;
        let mut prepare = |stream: &tokio::net::TcpStream| {
            socket = Some(Socket::of(stream)?);
            Ok(())
        };
        let connection =
            Connection::open_prepared(address, &options, &security, &mut prepare).await?;
        let socket = Arc::new(socket.expect("a connection has a socket"));

        // Each call has a time limit of its own.
        let timeout = Duration::from_secs(u64::from(u32::MAX));
        let retry_pause = Duration::from_secs(1);
        let options =
            ClientOptions { connection: options, timeout, retry_pause, auto_create: true };
        let client = Client::over(connection.clone(), None, options);
        let mut link = Link { connection, client, socket, cluster_id: String::new() };
        link.cluster_id = one_word(&link.metadata(&[]).await?.id.unwrap_or_default());
        Ok(link)
    }

    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Whether no response is due.
    pub fn is_idle(&self) -> bool {
        self.socket.calls.load(Ordering::Relaxed) == 0
    }

    pub fn is_closed(&self) -> bool {
        self.connection.is_closed() || self.socket.is_closed.load(Ordering::Relaxed)
    }

    /// Asks for the brokers and these topics, which a hub may create on that occasion.
    pub async fn metadata(&self, topics: &[&str]) -> Result<Cluster, ClientError> {
        self.call(SETUP_TIME_MAX, self.client.metadata(Some(topics))).await
    }

    pub async fn producer_id(&self, patience: Duration) -> Result<ProducerIdentity, ClientError> {
        self.call(patience, self.client.init_producer_id()).await
    }

    /// Sends a batch once, with `acks=all`.
    pub async fn produce(
        &self,
        to: &TopicPartition,
        batch: Bytes,
        patience: Duration,
    ) -> Result<ProduceOutcome, ClientError> {
        let acks = (Acks::All, REPLICATION_MS_MAX);
        let request = encode_produce(&self.connection, (&to.topic, to.partition), batch, acks)?;
        let version = request.header.version;
        let body = self.call(patience, self.connection.exchange(request)).await?;
        decode_produce_outcome(&self.connection, version, body)
    }

    /// Waits for a response, and closes the connection if none comes. Keepalive finds a dead link
    /// sooner, but is on only meanwhile, so that an idle link carries nothing.
    pub async fn call<T>(
        &self,
        patience: Duration,
        response: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        self.socket.begin_call();
        let outcome = tokio::time::timeout(patience, response).await;
        self.socket.end_call();
        outcome.unwrap_or_else(|_| {
            self.socket.close();
            let what = format!("waiting for an answer of {}", self.connection.address());
            Err(ClientError::Timeout { what, after: patience, last: String::new() })
        })
    }
}

/// A position's metadata has the cluster id as one of its words.
fn one_word(text: &str) -> String {
    text.replace(char::is_whitespace, "_")
}

impl Socket {
    fn of(stream: &impl AsFd) -> io::Result<Socket> {
        let descriptor = stream.as_fd().try_clone_to_owned()?;
        sockopt::set_tcp_user_timeout(&descriptor, UNACKNOWLEDGED_MS_MAX)?;
        sockopt::set_tcp_keepidle(&descriptor, KEEPALIVE_EVERY)?;
        sockopt::set_tcp_keepintvl(&descriptor, KEEPALIVE_EVERY)?;
        Ok(Socket { descriptor, calls: AtomicUsize::new(0), is_closed: AtomicBool::new(false) })
    }

    // The options fail only on a socket that has ended, which the call then reports.
    fn begin_call(&self) {
        if self.calls.fetch_add(1, Ordering::Relaxed) == 0 {
            let _ = sockopt::set_socket_keepalive(&self.descriptor, true);
        }
    }

    fn end_call(&self) {
        if self.calls.fetch_sub(1, Ordering::Relaxed) == 1 {
            let _ = sockopt::set_socket_keepalive(&self.descriptor, false);
        }
    }

    /// Ends the connection's tasks, and discards the bytes that still wait for the link.
    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        let _ = sockopt::set_socket_linger(&self.descriptor, Some(Duration::ZERO));
        let _ = rustix::net::shutdown(&self.descriptor, Shutdown::Both);
    }
}

/// A connection's reading task would otherwise wait for a silent peer for ever.
impl Drop for Socket {
    fn drop(&mut self) {
        let _ = rustix::net::shutdown(&self.descriptor, Shutdown::Both);
    }
}
