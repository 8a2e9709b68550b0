//! The access of the REST port and the forwarder to the broker. Both open connections inside the
//! process, the port each as a principal that it has authenticated. The connections are socket
//! pairs, so no other process can open one.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use crate::broker::clients::quota::{self, PRODUCER_BYTE_RATE};
use crate::broker::listeners::Listener;
use crate::broker::metadata::settings::Settings;
use crate::broker::state::Shared;
use crate::broker::state::circles::Circles;
use crate::broker::state::forwarding::Forwarding;
use crate::broker::state::write_rules::WriteRules;
use crate::client::Security;
use crate::client::join_address;
use crate::config::{ConfigFault, ServerConfig};
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::monitor::Monitor;
use crate::monitor::rest::RestTraffic;
use crate::net::{ConnectionLimits, Dispatcher, ListenerPolicy};
use crate::security::tls::ServerTls;

/// The forwarder's principal. No login yields this type, and the name grants nothing.
const FORWARDER: &str = "Server:forwarder";

/// A running broker as the REST port and the forwarder see it. It is cheap to clone, and usable
/// from any thread.
#[derive(Clone)]
pub struct InProcess {
    shared: Arc<Shared>,
    dispatcher: Dispatcher,
    monitor: Monitor,
    /// The policy of in-process connections: their listener's number, without TLS or a login.
    policy: Arc<ListenerPolicy>,
    /// The number of the listener whose TLS settings the port uses.
    tls_listener: Option<usize>,
}

impl InProcess {
    pub(super) fn new(shared: Arc<Shared>, dispatcher: Dispatcher, monitor: Monitor) -> InProcess {
        let (number, tls_listener) = shared.config.rest_listeners();
        let policy = ListenerPolicy { number, is_in_process: true, ..ListenerPolicy::default() };
        InProcess { shared, dispatcher, monitor, policy: Arc::new(policy), tls_listener }
    }

    /// The data directory.
    pub fn directory(&self) -> &Path {
        self.shared.log_dir().path()
    }

    /// The settings at the start.
    pub fn config(&self) -> &ServerConfig {
        &self.shared.config
    }

    /// The current users and quotas.
    pub fn settings(&self) -> Arc<Settings> {
        self.shared.listeners.settings()
    }

    /// The listener whose logins and limits apply.
    pub fn listener(&self) -> &Listener {
        &self.shared.listeners.all[self.policy.number]
    }

    /// The port's TLS if it has any, and the policy of the listener that the TLS belongs to.
    pub fn tls(&self) -> Option<(&ServerTls, &ListenerPolicy)> {
        let policy: &ListenerPolicy = &self.shared.listeners.all[self.tls_listener?].policy;
        Some((policy.tls.as_deref()?, policy))
    }

    /// Loads the TLS of the port's connections to other brokers, and keeps it current.
    pub fn security_to_brokers(&self) -> Result<Security, ConfigFault> {
        let outbound = &self.shared.listeners.outbound;
        let security = outbound.load(&self.config().rest_to_brokers())?;
        let (for_all_brokers, for_this_broker) = self.settings().of_brokers(self.shared.node);
        let current_config = self.config().changed(&for_all_brokers, &for_this_broker);
        outbound.reload(Some(&current_config));
        Ok(security)
    }

    /// The names that the server listens on or tells its clients.
    /// The host names that the server listens on or advertises.
    pub fn host_names(&self) -> Vec<String> {
        let config = self.config();
        let mut names = Vec::new();
        names.extend(config.listeners.iter().map(|listener| listener.address.host.clone()));
        if let Some(address) = &config.rest.address {
            names.push(address.host.clone());
        }
        names.extend(self.shared.endpoints.iter().map(|endpoint| endpoint.host.clone()));
        names
    }

    /// The port's counters, which the metrics show.
    pub fn traffic(&self) -> Arc<RestTraffic> {
        self.monitor.rest.clone()
    }

    /// The forwarder's counters and problems, which the metrics and the status page show.
    pub fn forwarding(&self) -> Arc<Forwarding> {
        self.shared.forwarding.clone()
    }

    /// The routes of the forwarded topics, by which the broker notices a circle.
    pub fn circles(&self) -> Arc<Circles> {
        self.shared.circles.clone()
    }

    /// Keeps other clients from changing the forwarder's group, for as long as the result lives.
    pub async fn lock_forward_positions(&self) -> tokio::sync::OwnedMutexGuard<()> {
        self.shared.forward_positions.clone().lock_owned().await
    }

    /// The id of this server's cluster.
    pub fn cluster_id(&self) -> &str {
        &self.shared.cluster_id
    }

    /// Opens the forwarder's connection, which has the server's own rights. It needs no login, and
    /// counts against no quota or limit on connections.
    ///
    /// # Errors
    /// No descriptor is left.
    pub fn connect_forwarder(&self) -> Result<UnixStream, crate::net::ConnectError> {
        let policy = ListenerPolicy {
            number: self.policy.number,
            is_in_process: true,
            is_forwarder: true,
            ..ListenerPolicy::default()
        };
        let peer = SocketAddr::from(([127, 0, 0, 1], 0));
        let no_limits = ConnectionLimits::default();
        self.dispatcher.connect(FORWARDER.into(), peer, Arc::new(policy), &no_limits)
    }

    /// Opens a connection that the broker treats as coming from this principal at this address.
    ///
    /// # Errors
    /// A limit of connections is reached, or no descriptor is left.
    pub fn connect(
        &self,
        principal: Arc<str>,
        peer: SocketAddr,
    ) -> Result<UnixStream, crate::net::ConnectError> {
        let limits = &self.shared.listeners.limits;
        self.dispatcher.connect(principal, peer, self.policy.clone(), limits)
    }

    /// The rules for writes to a topic by this principal at this address.
    pub async fn write_rules(
        &self,
        topic: TopicName,
        principal: Arc<str>,
        peer: IpAddr,
    ) -> WriteRules {
        let rules =
            self.monitor.ask_any(move |broker| broker.write_rules(&topic, &principal, peer)).await;
        rules.unwrap_or(WriteRules::Unavailable)
    }

    /// Whether this principal at this address may read a topic; `None` when the broker has stopped.
    pub async fn may_read(&self, topic: String, principal: Arc<str>, peer: IpAddr) -> Option<bool> {
        self.monitor
            .ask_any(move |broker| broker.allows(Operation::Read, &topic, &principal, peer))
            .await
    }

    /// The host and port that the REST port's listener advertises for this broker.
    pub fn address(&self) -> String {
        let endpoint = &self.shared.endpoints[self.policy.number];
        join_address(&endpoint.host, endpoint.port.into())
    }

    /// The time for which the principal's quota makes it wait, because of what it has produced on
    /// this broker.
    pub fn producer_wait(&self, principal: &str, client_id: &str) -> Duration {
        let settings = self.settings();
        let user = principal.split_once(':').map_or("", |(_type, name)| name);
        if settings.quotas().is_empty() {
            return Duration::ZERO;
        }
        let limit = quota::limit(settings.quotas(), user, client_id, PRODUCER_BYTE_RATE);
        let meters = self.shared.meters.lock().unwrap_or_else(PoisonError::into_inner);
        let until_ms = limit.map_or(0, |limit| meters.wait_end_ms(&limit));
        Duration::from_millis(until_ms).saturating_sub(self.shared.started.elapsed())
    }
}
