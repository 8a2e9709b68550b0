//! The listeners at work: what their settings name is loaded here and kept current. All of it
//! blocks, on files, names or an OAuth provider, so no shard calls it.

pub mod certificates;

pub mod outbound;

pub mod jwks;

pub mod mechanisms;

mod limits;

pub mod first_user;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::broker::metadata::settings::Settings;
use crate::config::{ConfigFault, ListenerConfig, MemoryUse, ServerConfig};
use crate::format::kraft_users::ScramRecord;
use crate::logger;
use crate::net::{ConnectionLimits, ListenerPolicy};
use crate::security::tls::ServerTls;
use crate::units::{ByteCount, usize_of};
use mechanisms::{Enabled, Verifier};

/// Listeners on one port, each with its address.
pub type Bound = Vec<(std::net::SocketAddr, std::net::TcpListener)>;

/// All listeners of a broker; the default is none.
#[derive(Default)]
pub struct Listeners {
    /// In the order of the settings.
    pub all: Vec<Listener>,
    /// The stores for connections to other nodes.
    pub outbound: outbound::Outbound,
    /// The connection limits of all listeners.
    pub limits: ConnectionLimits,
    /// The credentials of `uringlog.first.user`.
    pub first_user: Vec<ScramRecord>,
    /// About their logins, a line each.
    pub warnings: Vec<String>,
    /// The credentials that a new metadata log begins with.
    pub initial_users: Vec<ScramRecord>,
    /// Those of the newest image, for threads that have none.
    settings: Mutex<Arc<Settings>>,
}

/// One listener.
pub struct Listener {
    /// In upper case.
    pub name: String,
    /// What the network does for it.
    pub policy: Arc<ListenerPolicy>,
    /// Empty without SASL.
    pub mechanisms: Vec<Enabled>,
}

impl Listeners {
    /// Reads all files that the settings name; no provider is asked yet.
    ///
    /// # Errors
    /// The first setting that can't be obeyed.
    pub fn load(config: &ServerConfig) -> Result<Listeners, ConfigFault> {
        let all =
            config.listeners.iter().enumerate().map(|(at, it)| Listener::load(config, at, it));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        let limits = ConnectionLimits::default();
        limits.enforce(limits::rules(config, &Settings::default())?);
        let mut warnings = Vec::from_iter(all.iter().flat_map(Listener::warnings));
        let first_user = first_user::credentials(config, &mut warnings)?;
        let initial_users = first_user::initial_users(config);
        Ok(Listeners {
            all,
            outbound: outbound::Outbound::default(),
            limits,
            first_user,
            warnings,
            initial_users,
            settings: Mutex::default(),
        })
    }

    /// The users and quotas that the shards go by.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The first shard shows an image with these.
    pub fn show(&self, settings: Arc<Settings>) {
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner) = settings;
    }

    /// Fetches the keys of tokens, and keeps them and the certificates current from here on.
    ///
    /// # Errors
    /// A provider doesn't answer, or there is no thread.
    pub fn watch(&self, config: &ServerConfig) -> Result<(), ConfigFault> {
        self.warnings.iter().for_each(|it| logger::warn!("{it}"));
        for Listener { name, policy, mechanisms } in &self.all {
            let settings = config.of_listener(name);
            if let Some(tls) = &policy.tls {
                certificates::watch(name, tls).map_err(|it| settings.fault(it))?;
            }
            for Enabled { mechanism, verifier, .. } in mechanisms {
                if let Verifier::Tokens(jwks) = verifier {
                    jwks.watch().map_err(|it| settings.of_mechanism(*mechanism).fault(it))?;
                }
            }
        }
        Ok(())
    }

    /// Whether a change at run time could be followed.
    ///
    /// # Errors
    /// The first setting that couldn't.
    pub fn check(&self, before: &ServerConfig, after: &ServerConfig) -> Result<(), ConfigFault> {
        for listener in self.all.iter().filter(|it| it.policy.tls.is_some()) {
            let [before, after] = [before, after].map(|it| it.of_listener(&listener.name));
            let [old, new] = [before, after].map(|it| it.tls(!listener.mechanisms.is_empty()));
            if old != new {
                ServerTls::load(new).map_err(|it| after.fault(it))?;
            }
        }
        self.outbound.check(before, after)?;
        limits::rules(after, &Settings::default()).map(drop)
    }

    /// Whether a start can obey the restrictions that were set at run time before it.
    ///
    /// # Errors
    /// The first one without which more clients could get in, and the remedy.
    pub fn check_stored(&self, config: &ServerConfig, settings: &Settings) -> Result<(), String> {
        let (all, own) = settings.of_brokers(config.node_id);
        let changed = config.changed(&all, &own);
        let stored = all.into_iter().chain(own).collect();
        // The offline commands open no listener.
        if let Some(name) = config.weakened(&stored).filter(|_| !self.all.is_empty()) {
            return Err(format!(
                "{name:?} was set at run time, which this server can't follow, and the \
                 configuration may let in more clients; give it the same value there, or delete \
                 it with `uringlog config unset` while Kafka serves this directory"
            ));
        }
        for listener in self.all.iter().filter(|it| it.policy.tls.is_some()) {
            let [fixed, wanted] = [config, &changed]
                .map(|it| it.of_listener(&listener.name).tls(!listener.mechanisms.is_empty()));
            if !wanted.has_trust_store_of(&fixed) {
                ServerTls::load(wanted).map_err(|error| {
                    format!(
                        "listener {}: {error}; its trust store was replaced at run time, so the \
                         configuration's is not used instead: restore the file, or name the same \
                         trust store in the configuration",
                        listener.name
                    )
                })?;
            }
        }
        Ok(())
    }

    /// Takes what was set at run time. What can't be obeyed is told, and stays as it was.
    pub fn follow(&self, config: &ServerConfig, settings: &Settings) {
        let (all, own) = settings.of_brokers(config.node_id);
        let (ignored, all): (Vec<_>, Vec<_>) =
            all.keys().partition(|it| config.ignores_as_default(it));
        for name in ignored {
            logger::warn!(
                "{name:?} is stored for all brokers, where it has no effect; delete it there, and \
                 configure each broker"
            );
        }
        for name in config.unheeded(all.into_iter().chain(own.keys())) {
            logger::warn!(
                "{name:?} was set at run time and has no effect here; move it to the configuration \
                 file"
            );
        }
        for Listener { name, policy, mechanisms } in &self.all {
            if let Some(tls) = &policy.tls {
                let wanted = config.of_listener(name).tls(!mechanisms.is_empty());
                certificates::tell(name, tls.reload(Some(wanted)));
            }
        }
        self.outbound.reload(Some(config));
        match limits::rules(config, settings) {
            Ok(rules) => self.limits.enforce(rules),
            Err(fault) => logger::warn!("the limits of connections stay as they were: {fault}"),
        }
    }

    /// Whether any has TLS or SASL.
    pub fn have_locks(&self) -> bool {
        self.all.iter().any(|it| it.policy.tls.is_some() || !it.mechanisms.is_empty())
    }

    /// Looks at the files of certificates now.
    pub fn reload(&self) {
        self.outbound.reload(None);
        for Listener { name, policy, .. } in &self.all {
            certificates::tell(name, policy.tls.as_ref().and_then(|tls| tls.reload(None)));
        }
    }
}

impl Listener {
    fn warnings(&self) -> impl Iterator<Item = String> {
        let warnings = self.mechanisms.iter().flat_map(|it| match &it.verifier {
            Verifier::Tokens(jwks) => jwks.warnings(),
            Verifier::Passwords(_) | Verifier::Credentials(_) => Vec::new(),
        });
        warnings.map(|it| format!("listener {}: {it}", self.name))
    }

    fn load(
        config: &ServerConfig,
        number: usize,
        ListenerConfig { name, protocol, .. }: &ListenerConfig,
    ) -> Result<Listener, ConfigFault> {
        let settings = config.of_listener(name);
        let tls = protocol.has_tls.then(|| ServerTls::load(settings.tls(protocol.has_sasl)));
        let login_bytes_max = ByteCount(settings.number("sasl.server.max.receive.size"));
        let span = |name| Duration::from_millis(settings.number(name));
        let handshakes_max = config.memory.portion(MemoryUse::Handshakes);
        let policy = ListenerPolicy {
            number,
            tls: tls.transpose().map_err(|it| settings.fault(it))?.map(Arc::new),
            login_bytes_max: protocol.has_sasl.then_some(login_bytes_max),
            timeout: span("uringlog.login.timeout.ms"),
            refusal_delay: span("connection.failed.authentication.delay.ms"),
            large_handshakes: handshakes_max.map(usize_of).map(Semaphore::new),
            ..ListenerPolicy::default()
        };
        let mechanisms = if protocol.has_sasl { mechanisms::load(settings)? } else { Vec::new() };
        Ok(Listener { name: name.clone(), policy: Arc::new(policy), mechanisms })
    }
}
