//! The way into the broker for the REST port: connections inside the process, each as a principal
//! that the port has proved. They are socket pairs, so no other process can open one.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use crate::broker::clients::quota::{self, PRODUCER_BYTE_RATE};
use crate::broker::listeners::Listener;
use crate::broker::metadata::settings::Settings;
use crate::broker::state::Shared;
use crate::broker::state::write_rules::WriteRules;
use crate::client::Security;
use crate::client::join_address;
use crate::config::{ConfigFault, ServerConfig};
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::monitor::Monitor;
use crate::monitor::rest::RestTraffic;
use crate::net::{Dispatcher, ListenerPolicy};
use crate::security::tls::ServerTls;

/// A running broker as the REST port sees it; cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct InProcess {
    shared: Arc<Shared>,
    dispatcher: Dispatcher,
    monitor: Monitor,
    /// The policy of in-process connections: their listener's number, without TLS or a login.
    policy: Arc<ListenerPolicy>,
    /// The number of the listener whose TLS the port has.
    encrypts_as: Option<usize>,
}

impl InProcess {
    pub(super) fn new(shared: Arc<Shared>, dispatcher: Dispatcher, monitor: Monitor) -> InProcess {
        let (number, encrypts_as) = shared.config.rest_listeners();
        let policy = ListenerPolicy { number, is_in_process: true, ..ListenerPolicy::default() };
        InProcess { shared, dispatcher, monitor, policy: Arc::new(policy), encrypts_as }
    }

    /// The settings at the start.
    pub fn config(&self) -> &ServerConfig {
        &self.shared.config
    }

    /// The users and quotas now.
    pub fn settings(&self) -> Arc<Settings> {
        self.shared.listeners.settings()
    }

    /// The listener whose logins and limits apply.
    pub fn listener(&self) -> &Listener {
        &self.shared.listeners.all[self.policy.number]
    }

    /// The port's TLS if it has any, and the listener that this belongs to.
    pub fn tls(&self) -> Option<(&ServerTls, &ListenerPolicy)> {
        let policy: &ListenerPolicy = &self.shared.listeners.all[self.encrypts_as?].policy;
        Some((policy.tls.as_deref()?, policy))
    }

    /// Loads the TLS of the port's connections to other brokers, and keeps it current.
    pub fn security_to_brokers(&self) -> Result<Security, ConfigFault> {
        let outbound = &self.shared.listeners.outbound;
        let security = outbound.load(&self.config().rest_to_brokers())?;
        let (all, own) = self.settings().of_brokers(self.shared.node);
        outbound.reload(Some(&self.config().changed(&all, &own)));
        Ok(security)
    }

    /// The names that the server listens on or tells its clients.
    pub fn host_names(&self) -> Vec<String> {
        let config = self.config();
        let own = config.listeners.iter().map(|it| &it.address).chain(&config.rest.address);
        let told = self.shared.endpoints.iter().map(|it| it.host.clone());
        own.map(|it| it.host.clone()).chain(told).collect()
    }

    /// What the metrics show of the port.
    pub fn traffic(&self) -> Arc<RestTraffic> {
        self.monitor.rest.clone()
    }

    /// A connection that the broker takes for one of this principal from this address.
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

    /// What a topic accepts from this principal at this address.
    pub async fn write_rules(
        &self,
        topic: TopicName,
        principal: Arc<str>,
        peer: IpAddr,
    ) -> WriteRules {
        let rules = self.monitor.ask_any(move |it| it.write_rules(&topic, &principal, peer)).await;
        rules.unwrap_or(WriteRules::Unavailable)
    }

    /// Whether this principal at this address may read a topic; `None` when the broker has stopped.
    pub async fn may_read(&self, topic: String, principal: Arc<str>, peer: IpAddr) -> Option<bool> {
        self.monitor.ask_any(move |it| it.allows(Operation::Read, &topic, &principal, peer)).await
    }

    /// Host and port by which the port's listener names this broker.
    pub fn address(&self) -> String {
        let own = &self.shared.endpoints[self.policy.number];
        join_address(&own.host, own.port.into())
    }

    /// How long the principal has to wait for its quota because of what it has produced here.
    pub fn producer_wait(&self, principal: &str, client_id: &str) -> Duration {
        let settings = self.settings();
        let user = principal.split_once(':').map_or("", |it| it.1);
        if settings.quotas().is_empty() {
            return Duration::ZERO;
        }
        let limit = quota::limit(settings.quotas(), user, client_id, PRODUCER_BYTE_RATE);
        let meters = self.shared.meters.lock().unwrap_or_else(PoisonError::into_inner);
        let until_ms = limit.map_or(0, |it| meters.held_until_ms(&it));
        Duration::from_millis(until_ms).saturating_sub(self.shared.started.elapsed())
    }
}
