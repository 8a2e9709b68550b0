//! A client of a whole cluster. It keeps connections, finds leaders, and retries when they change.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};
use kafka_protocol::messages::{MetadataRequest, TopicName};
use tokio::time::Instant;

use super::connection::{Connection, ConnectionOptions};
use super::error::ClientError;
use super::login;
use super::produce::check_topic;
use super::security::Security;
use super::silence;
use crate::sorting::DynSort;
use crate::tasks;
use crate::units::TopicId;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::versions::api;

/// The settings of a [`Client`].
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The settings of each connection.
    pub connection: ConnectionOptions,
    /// The time limit of a call, including all its retries.
    pub timeout: Duration,
    /// Pause before another try.
    pub retry_pause: Duration,
    /// Whether asking for a topic creates it, where the broker allows that.
    pub auto_create: bool,
}

impl Default for ClientOptions {
    fn default() -> ClientOptions {
        ClientOptions {
            connection: ConnectionOptions::default(),
            timeout: Duration::from_secs(30),
            retry_pause: Duration::from_millis(100),
            auto_create: false,
        }
    }
}

/// A client of one cluster. Cheap to clone; clones share connections.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    bootstrap: Vec<String>,
    options: ClientOptions,
    security: Security,
    /// The connection that was passed to [`Client::over`]. Metadata requests use it, and so do all
    /// other requests if `connect` is `None`.
    given: Option<Connection>,
    connect: Option<Connect>,
    /// The lock is never held across an `.await`.
    state: Mutex<State>,
}

/// Gives a gateway's client its connection to an address.
pub struct Connect(pub Box<dyn Fn(String) -> Connecting + Send + Sync>);

type Connecting = BoxFuture<'static, Result<Connection, ClientError>>;

impl std::fmt::Debug for Connect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connect")
    }
}

/// A reference to a client that does not keep the client alive.
pub(super) struct WeakClient(Weak<Inner>);

impl WeakClient {
    pub(super) fn upgrade(&self) -> Option<Client> {
        Some(Client { inner: self.0.upgrade()? })
    }
}

#[derive(Debug, Default)]
struct State {
    /// The address that [`Client::any_connection`] chose last. Brokers learn of a change at
    /// different times, so staying with one broker keeps the metadata from going back in time.
    last_asked: Option<String>,
    /// Whether a response has ever named more than one broker.
    has_several_brokers: bool,
    /// Whether a task looks for connections that have gone silent.
    is_watched: bool,
    /// The shared connections, by address.
    connections: HashMap<String, Connection>,
    /// Addresses of brokers, by their number.
    brokers: HashMap<i32, String>,
    /// Addresses of leaders, by topic and partition.
    leaders: HashMap<String, HashMap<i32, String>>,
}

/// The cluster's metadata, as one broker reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cluster {
    /// The cluster's id, if it has one.
    pub id: Option<String>,
    /// The broker that changes go to.
    pub controller: i32,
    /// All brokers.
    pub brokers: Vec<Broker>,
    /// The topics asked for.
    pub topics: Vec<Topic>,
}

/// A broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    /// Its number.
    pub id: i32,
    /// Host and port.
    pub address: String,
}

/// A topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Its id; all zero when the broker doesn't say.
    pub id: TopicId,
    /// The error code. Unless it is 0, nothing more is known about the topic.
    pub error_code: i16,
    /// Its partitions, by number.
    pub partitions: Vec<Partition>,
}

/// A partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// Its number.
    pub index: i32,
    /// The error code. Unless it is 0, the partition can't be used.
    pub error_code: i16,
    /// The leader's number; -1 when there is none.
    pub leader: i32,
    /// The leader's epoch; -1 when the broker doesn't say.
    pub leader_epoch: i32,
    /// Brokers that hold it.
    pub replicas: Vec<i32>,
    /// The replicas that are in sync.
    pub in_sync: Vec<i32>,
}

impl Client {
    /// Connects to the first of the `bootstrap` brokers (host:port, separated by commas) that
    /// answers. Has to be called on a tokio runtime with I/O and time.
    ///
    /// # Errors
    /// [`ClientError::Argument`] for a malformed address, or the error of the last broker tried.
    pub async fn connect(bootstrap: &str, options: ClientOptions) -> Result<Client, ClientError> {
        Client::connect_secured(bootstrap, options, Security::default()).await
    }

    /// Connects like [`Client::connect`], with TLS and a login on every connection.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub async fn connect_secured(
        bootstrap: &str,
        options: ClientOptions,
        security: Security,
    ) -> Result<Client, ClientError> {
        let bootstrap: Vec<String> =
            bootstrap.split(',').map(|address| address.trim().to_owned()).collect();
        for address in &bootstrap {
            check_address(address)?;
        }
        let state = Mutex::default();
        let inner = Inner { bootstrap, options, security, given: None, connect: None, state };
        let client = Client { inner: Arc::new(inner) };
        client.any_connection().await?;
        Ok(client)
    }

    /// A client that asks this connection for metadata. Without `connect`, the client sends all
    /// requests there, whichever addresses the metadata names.
    #[doc(hidden)]
    pub fn over(
        connection: Connection,
        connect: Option<Connect>,
        options: ClientOptions,
    ) -> Client {
        let bootstrap = vec![connection.address().to_owned()];
        let given = Some(connection);
        let security = Security::default();
        let state = Mutex::default();
        Client { inner: Arc::new(Inner { bootstrap, options, security, given, connect, state }) }
    }

    /// Another client of the same brokers, as the same user, with connections of its own.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub async fn sibling(&self, options: ClientOptions) -> Result<Client, ClientError> {
        let security = self.inner.security.clone();
        let sibling =
            Client::connect_secured(&self.addresses().join(","), options, security).await?;
        if self.has_several_brokers() {
            sibling.state().has_several_brokers = true;
            sibling.watch();
        }
        Ok(sibling)
    }

    /// Opens an unshared connection. A client that cannot connect returns its given connection.
    pub(super) async fn open(&self, address: &str) -> Result<Connection, ClientError> {
        let Inner { options, security, given, connect, .. } = &*self.inner;
        let opened = match (connect, given) {
            (Some(connect), _) => connect.0(address.to_owned()).await,
            (None, Some(given)) => return unless_closed(given),
            (None, None) => Connection::open_secured(address, &options.connection, security).await,
        };
        match opened {
            // Another broker takes its work over, so this is worth another try.
            Err(ClientError::Timeout { .. }) if self.has_several_brokers() => {
                let source = io::ErrorKind::TimedOut.into();
                Err(ClientError::Connect { address: address.to_owned(), source })
            }
            other => other,
        }
    }

    /// Whether the cluster has had more than one broker, as far as the client has seen.
    #[doc(hidden)]
    pub fn has_several_brokers(&self) -> bool {
        self.state().has_several_brokers
    }

    /// The bootstrap addresses, followed by those of the other known brokers.
    pub(super) fn addresses(&self) -> Vec<String> {
        let mut addresses = self.inner.bootstrap.clone();
        let state = self.state();
        if state.has_several_brokers {
            let mut others: Vec<String> = state.brokers.values().cloned().collect();
            others.retain(|address| !addresses.contains(address));
            others.dyn_sort();
            addresses.extend(others);
        }
        addresses
    }

    pub(super) fn connections(&self) -> Vec<Connection> {
        self.state()
            .connections
            .values()
            .filter(|connection| !connection.is_closed())
            .cloned()
            .collect()
    }

    /// The options that the client was created with.
    pub fn options(&self) -> &ClientOptions {
        &self.inner.options
    }

    /// The TLS settings and the login that the client was created with.
    #[doc(hidden)]
    pub fn security(&self) -> &Security {
        &self.inner.security
    }

    /// Returns the brokers and the named topics, or all topics if `topics` is `None`.
    ///
    /// # Errors
    /// [`ClientError`]. An unknown topic does not fail the call: it has its own error code.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<Cluster, ClientError> {
        self.retried("asking for metadata".to_owned(), move || self.try_metadata(topics)).await
    }

    async fn try_metadata(&self, topics: Option<&[&str]>) -> Result<Cluster, ClientError> {
        for topic in topics.unwrap_or_default() {
            check_topic(topic)?;
        }
        self.metadata_at(&self.any_connection().await?, topics).await
    }

    /// Asks one broker for metadata, and caches the addresses of brokers and leaders.
    pub(super) async fn metadata_at(
        &self,
        connection: &Connection,
        topics: Option<&[&str]>,
    ) -> Result<Cluster, ClientError> {
        let header = connection.header(api::METADATA)?;
        let name = |topic: &&str| {
            let name = TopicName(StrBytes::from_string((*topic).to_owned()));
            MetadataRequestTopic::default().with_name(Some(name))
        };
        let mut request = MetadataRequest::default();
        request.topics = topics.map(|topics| topics.iter().map(name).collect());
        // Version 0 has no null list: an empty list asks for all topics. Versions before 4 cannot
        // turn off the creation of topics.
        if header.version == 0 {
            request.topics.get_or_insert_default();
        }
        request.allow_auto_topic_creation = self.inner.options.auto_create || header.version < 4;
        let response = connection.call_with(header, &request).await?;
        let cluster = Cluster::from(&response);
        self.note(&cluster);
        Ok(cluster)
    }

    /// A connection to the partition's leader.
    ///
    /// # Errors
    /// [`ClientError::NoLeader`], [`ClientError::Refused`] for an unknown topic, or the failure to
    /// connect.
    pub async fn leader(&self, topic: &str, partition: i32) -> Result<Connection, ClientError> {
        self.connection_to(&self.leader_address(topic, partition).await?).await
    }

    /// Host and port of the partition's leader.
    #[doc(hidden)]
    pub async fn leader_address(&self, topic: &str, partition: i32) -> Result<String, ClientError> {
        let known = |state: &State| state.leaders.get(topic)?.get(&partition).cloned();
        let found = known(&self.state());
        if let Some(address) = found {
            return Ok(address);
        }
        for topic in &self.try_metadata(Some(&[topic])).await?.topics {
            ClientError::check(topic.error_code, || format!("looking for topic {:?}", topic.name))?;
        }
        let found = known(&self.state());
        found.ok_or(ClientError::NoLeader { topic: topic.to_owned(), partition })
    }

    /// A connection to the broker with this number.
    ///
    /// # Errors
    /// [`ClientError::Argument`] if the cluster has no such broker, or the failure to connect.
    pub async fn broker(&self, id: i32) -> Result<Connection, ClientError> {
        let known = self.state().brokers.get(&id).cloned();
        let address = match known {
            Some(address) => Some(address),
            None => {
                self.try_metadata(Some(&[])).await?;
                self.state().brokers.get(&id).cloned()
            }
        };
        let Some(address) = address else {
            let mut ids: Vec<i32> = self.state().brokers.keys().copied().collect();
            ids.dyn_sort();
            let text = format!("the cluster has no broker {id}, but {ids:?}");
            return Err(ClientError::Argument(text));
        };
        self.connection_to(&address).await
    }

    /// A connection to the broker that changes go to.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn controller(&self) -> Result<Connection, ClientError> {
        let cluster = self.try_metadata(Some(&[])).await?;
        match cluster.controller {
            // No controller is named. Every broker relays changes to it.
            -1 => self.any_connection().await,
            id => match self.broker(id).await {
                // With KRaft the metadata names an arbitrary broker, even a dead one that is not
                // fenced yet.
                Err(ClientError::Connect { .. }) if self.has_several_brokers() => {
                    self.any_connection().await
                }
                other => other,
            },
        }
    }

    /// Forgets where leaders are, so that the next call looks again.
    pub fn forget_leaders(&self) {
        self.state().leaders.clear();
    }

    /// A connection to any broker.
    ///
    /// # Errors
    /// The error of the last broker tried.
    pub async fn any_connection(&self) -> Result<Connection, ClientError> {
        if let Some(given) = &self.inner.given {
            return unless_closed(given);
        }
        let last_asked = self.state().last_asked.clone();
        if let Some(connection) = last_asked.as_ref().and_then(|address| self.connected(address)) {
            return Ok(connection);
        }
        let mut addresses = self.addresses();
        // Open connections come first. The broker that was asked last comes at the end: its
        // connection has ended, and it may take long to refuse another.
        addresses.dyn_sort_by_key(|address| {
            let needs_connection = self.connected(address).is_none();
            let was_asked_last = Some(address) == last_asked.as_ref();
            (needs_connection, was_asked_last)
        });
        let mut failed = None;
        for address in addresses {
            match self.connection_to(&address).await {
                Ok(connection) => {
                    self.state().last_asked = Some(address);
                    return Ok(connection);
                }
                Err(error) => failed = Some(error),
            }
        }
        Err(failed.expect("splitting a text yields at least one address"))
    }

    fn connected(&self, address: &str) -> Option<Connection> {
        self.state().connections.get(address).filter(|connection| !connection.is_closed()).cloned()
    }

    #[doc(hidden)]
    pub async fn connection_to(&self, address: &str) -> Result<Connection, ClientError> {
        if let Some(connection) = self.connected(address) {
            return Ok(connection);
        }
        let opened = self.open(address).await?;
        // Another caller may have connected meanwhile, and requests keep their order only on one.
        let connection = self.connected(address).unwrap_or(opened);
        self.state().connections.insert(address.to_owned(), connection.clone());
        // A client that was sent to a coordinator may never ask who the brokers are.
        if 1 < self.state().connections.len() {
            self.watch();
        }
        Ok(connection)
    }

    fn watch(&self) {
        if self.inner.given.is_some() {
            return;
        }
        let was_watched = std::mem::replace(&mut self.state().is_watched, true);
        if !was_watched {
            tasks::spawn(silence::watch(WeakClient(Arc::downgrade(&self.inner))));
        }
    }

    fn note(&self, cluster: &Cluster) {
        let addresses: HashMap<i32, &String> =
            cluster.brokers.iter().map(|broker| (broker.id, &broker.address)).collect();
        let mut partitions = cluster.topics.iter().flat_map(|topic| &topic.partitions);
        let has_several =
            1 < cluster.brokers.len() || partitions.any(|partition| 1 < partition.replicas.len());
        if has_several {
            self.watch();
        }
        let mut state = self.state();
        let owned = |broker: &Broker| (broker.id, broker.address.clone());
        state.brokers = cluster.brokers.iter().map(owned).collect();
        state.has_several_brokers |= has_several;
        for topic in &cluster.topics {
            let leader = |partition: &Partition| {
                Some((partition.index, (*addresses.get(&partition.leader)?).clone()))
            };
            let leaders = topic.partitions.iter().filter_map(leader).collect();
            state.leaders.insert(topic.name.clone(), leaders);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock().expect("nothing panics while it holds the lock")
    }

    /// Repeats `attempt` until it succeeds, fails permanently, or the call's time is over.
    pub(super) fn retried<T: Send, F>(
        &self,
        what: String,
        attempt: impl Fn() -> F + Sync,
    ) -> impl Future<Output = Result<T, ClientError>>
    where
        F: Future<Output = Result<T, ClientError>> + Send,
    {
        self.tries(what).run(Retry::Always, attempt)
    }

    /// Repeats `attempt` only if another broker may take the work over. A broker that is alone is
    /// asked once, and an unknown topic is never waited for.
    pub(super) fn retried_elsewhere<T: Send, F>(
        &self,
        what: String,
        attempt: impl Fn() -> F + Sync,
    ) -> impl Future<Output = Result<T, ClientError>>
    where
        F: Future<Output = Result<T, ClientError>> + Send,
    {
        self.tries(what).run(Retry::Elsewhere, attempt)
    }

    pub(super) fn tries(&self, what: String) -> Tries<'_> {
        Tries { client: self, what, start: Instant::now(), last: "no answer came".to_owned() }
    }
}

fn unless_closed(connection: &Connection) -> Result<Connection, ClientError> {
    if connection.is_closed() { Err(connection.lost()) } else { Ok(connection.clone()) }
}

/// Fails unless the address is of the form host:port.
fn check_address(address: &str) -> Result<(), ClientError> {
    match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(()),
        _ => Err(ClientError::Argument(format!("{address:?} is no address of the form HOST:PORT"))),
    }
}

/// The retry state of one call.
pub(super) struct Tries<'a> {
    client: &'a Client,
    what: String,
    start: Instant,
    /// The text of the last error.
    last: String,
}

/// The policies of [`Client::retried`] and [`Client::retried_elsewhere`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    Always,
    Elsewhere,
}

/// Polls a call's current try, or starts the next one if the last has ended.
type PollTry<'a> = dyn FnMut(&mut Context<'_>) -> Poll<Result<(), ClientError>> + Send + 'a;

impl Tries<'_> {
    /// Hides the types of a call without allocating, so that [`Tries::repeat`] is compiled once.
    async fn run<T: Send, F>(
        self,
        retry: Retry,
        attempt: impl Fn() -> F + Sync,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>> + Send,
    {
        let mut current = pin!(None::<F>);
        let mut value = None;
        let mut poll = |context: &mut Context<'_>| {
            if current.is_none() {
                current.set(Some(attempt()));
            }
            let started = current.as_mut().as_pin_mut().expect("a try has been started");
            let outcome = ready!(started.poll(context));
            current.set(None);
            value = Some(outcome?);
            Poll::Ready(Ok(()))
        };
        self.repeat(retry, &mut poll).await?;
        Ok(value.expect("the last try has succeeded"))
    }

    /// The retry loop. A timeout is not retriable, so a try that it has cut off is never resumed.
    async fn repeat(mut self, retry: Retry, poll: &mut PollTry<'_>) -> Result<(), ClientError> {
        loop {
            let attempt = poll_fn(&mut *poll);
            let outcome = match retry {
                Retry::Always => self.limited(attempt).await,
                Retry::Elsewhere => attempt.await,
            };
            let Err(error) = outcome else { return Ok(()) };
            // Boxed, or every call's future would need room for these rare steps.
            if retry == Retry::Elsewhere && !Box::pin(self.may_succeed_elsewhere(&error)).await {
                return Err(error);
            }
            Box::pin(self.pause(error)).await?;
        }
    }

    async fn may_succeed_elsewhere(&self, error: &ClientError) -> bool {
        if error.code() == Some(ErrorCode::UnknownTopicOrPartition) || !error.is_retriable() {
            return false;
        }
        // The try may not have asked who the brokers are.
        let _ = self.limited(self.client.try_metadata(Some(&[]))).await;
        self.client.has_several_brokers()
    }

    /// Waits before the next try. Fails instead if `error` is permanent or the time is over.
    pub(super) async fn pause(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.is_retriable()
            || self.client.inner.given.as_ref().is_some_and(Connection::is_closed)
        {
            return Err(error);
        }
        let previous_error = std::mem::replace(&mut self.last, error.to_string());
        // A listener that requires SASL hangs up on a client that has not logged in. So if the
        // connection is lost twice in the same way, ask the listener whether that is the cause.
        if let ClientError::Lost { address, .. } = &error
            && previous_error == self.last
            && self.client.inner.given.is_none()
            && self.client.inner.security.sasl.is_none()
            && let Ok(Some(refusal)) =
                self.limited(async { login::demand(&self.client.open(address).await?).await }).await
        {
            return Err(refusal);
        }
        let options = self.client.options();
        if self.start.elapsed() + options.retry_pause >= options.timeout {
            return Err(self.timeout());
        }
        self.client.forget_leaders();
        tokio::time::sleep(options.retry_pause).await;
        Ok(())
    }

    /// Runs a try, for at most what is left of the call's time.
    pub(super) async fn limited<T>(
        &self,
        attempt: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let timeout = self.client.options().timeout;
        match tokio::time::timeout_at(self.start + timeout, attempt).await {
            Ok(result) => result,
            Err(_) => Err(self.timeout()),
        }
    }

    fn timeout(&self) -> ClientError {
        let what = self.what.clone();
        let last = self.last.clone();
        ClientError::Timeout { what, after: self.client.options().timeout, last }
    }
}

impl From<&MetadataResponse> for Cluster {
    fn from(response: &MetadataResponse) -> Cluster {
        let brokers = response.brokers.iter().map(|broker| Broker {
            id: broker.node_id.0,
            address: join_address(&broker.host, broker.port),
        });
        Cluster {
            id: response.cluster_id.as_deref().map(str::to_owned),
            controller: response.controller_id.0,
            brokers: brokers.collect(),
            topics: response.topics.iter().map(Topic::from).collect(),
        }
    }
}

/// Host and port as one text; an IPv6 address is put into brackets.
pub fn join_address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl From<&MetadataResponseTopic> for Topic {
    fn from(response: &MetadataResponseTopic) -> Topic {
        let mut partitions: Vec<Partition> = response
            .partitions
            .iter()
            .map(|partition| Partition {
                index: partition.partition_index,
                error_code: partition.error_code,
                leader: partition.leader_id.0,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replica_nodes.iter().map(|node| node.0).collect(),
                in_sync: partition.isr_nodes.iter().map(|node| node.0).collect(),
            })
            .collect();
        partitions.dyn_sort_by_key(|partition| partition.index);
        Topic {
            name: response.name.as_deref().map(|name| name.to_string()).unwrap_or_default(),
            id: TopicId(response.topic_id.into_bytes()),
            error_code: response.error_code,
            partitions,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for good in ["localhost:9092", "[::1]:9092", "10.0.0.1:1"] {
            check_address(good).expect(good);
        }
        for bad in ["localhost", ":9092", "localhost:", "localhost:99999", ""] {
            check_address(bad).expect_err(bad);
        }
        assert_eq!(join_address("::1", 9), "[::1]:9");
        assert_eq!(join_address("h", 9), "h:9");
    }
}
