//! Loads the certificates, users and limits that the listeners' settings name, and keeps them
//! current. This code blocks on files, name resolution or an OAuth provider, so no shard calls it.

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
use crate::broker::process_memory;
use crate::config::{ConfigFault, ListenerConfig, MemoryUse, ServerConfig};
use crate::format::kraft_users::ScramRecord;
use crate::logger;
use crate::net::{ConnectionLimits, ListenerPolicy};
use crate::security::tls::{ServerTls, SettingError, TlsSettings};
use crate::units::{ByteCount, usize_of};
use mechanisms::{Enabled, Verifier};

/// The sockets that listen on one port, each with its address.
pub type Bound = Vec<(std::net::SocketAddr, std::net::TcpListener)>;

/// The reason why a start can't obey a restriction that was set at run time.
#[derive(Debug, thiserror::Error)]
pub enum StoredSettingError {
    /// This server can't apply the setting, and its configuration has another value.
    #[error(
        "{name:?} was set at run time, which this server can't follow, and the configuration may \
         let in more clients; give it the same value there, or delete it with \
         kafka-configs.sh while Kafka serves this directory"
    )]
    Unsupported {
        /// The setting's name.
        name: String,
    },
    /// A trust store that was set at run time can't be loaded.
    #[error(
        "listener {listener}: {error}; its trust store was replaced at run time, so the \
         configuration's is not used instead: restore the file, or name the same trust store in \
         the configuration"
    )]
    TrustStore {
        /// The listener's name.
        listener: String,
        /// The failure to load the stores.
        error: SettingError,
    },
}

/// All listeners of a broker. The default value has none.
#[derive(Default)]
pub struct Listeners {
    /// The listeners, in the order of the settings.
    pub all: Vec<Listener>,
    /// The stores for connections to other nodes.
    pub outbound: outbound::Outbound,
    /// The connection limits of all listeners.
    pub limits: ConnectionLimits,
    /// The credentials of `uringlog.first.user`.
    pub first_user: Vec<ScramRecord>,
    /// The warnings about the listeners' logins, one line each.
    pub warnings: Vec<String>,
    /// The credentials that a new metadata log begins with.
    pub initial_users: Vec<ScramRecord>,
    /// The settings of the newest image, for threads that have no image.
    settings: Mutex<Arc<Settings>>,
}

/// One listener.
pub struct Listener {
    /// The listener's name, in upper case.
    pub name: String,
    /// The rules that the network layer applies to the listener's connections.
    pub policy: Arc<ListenerPolicy>,
    /// The SASL mechanisms. There are none if the listener has no SASL.
    pub mechanisms: Vec<Enabled>,
}

impl Listeners {
    /// Reads all files that the settings name. No OAuth provider is contacted yet.
    ///
    /// # Errors
    /// The first setting that can't be obeyed.
    pub fn load(config: &ServerConfig) -> Result<Listeners, ConfigFault> {
        let mut all = Vec::new();
        for (number, listener) in config.listeners.iter().enumerate() {
            all.push(Listener::load(config, number, listener)?);
        }

        let limits = ConnectionLimits::default();
        limits.enforce(limits::rules(config, &Settings::default())?);
        let budget = config.memory;
        limits.watch_memory(move || process_memory::is_full(&budget));

        let mut warnings = all.iter().flat_map(Listener::warnings).collect();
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

    /// The users and quotas that the shards currently apply.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Notes the settings of the image that the first shard now shows.
    pub fn show(&self, settings: Arc<Settings>) {
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner) = settings;
    }

    /// Fetches the keys for OAuth tokens, and keeps the keys and the certificates current from now
    /// on.
    ///
    /// # Errors
    /// A provider does not respond, or a thread can't be started.
    pub fn watch(&self, config: &ServerConfig) -> Result<(), ConfigFault> {
        for warning in &self.warnings {
            logger::warn!("{warning}");
        }
        for Listener { name, policy, mechanisms } in &self.all {
            let settings = config.of_listener(name);
            if let Some(tls) = &policy.tls {
                certificates::watch(name, tls).map_err(|error| settings.fault(error))?;
            }
            for Enabled { mechanism, verifier, .. } in mechanisms {
                if let Verifier::Tokens(jwks) = verifier {
                    jwks.watch().map_err(|error| settings.of_mechanism(*mechanism).fault(error))?;
                }
            }
        }
        Ok(())
    }

    /// Checks that a change of the settings at run time could be applied.
    ///
    /// # Errors
    /// The first setting that could not be applied.
    pub fn check(&self, before: &ServerConfig, after: &ServerConfig) -> Result<(), ConfigFault> {
        for listener in self.with_tls() {
            let old_tls = listener.tls_settings(before);
            let new_tls = listener.tls_settings(after);
            if old_tls != new_tls {
                let settings = after.of_listener(&listener.name);
                ServerTls::load(new_tls).map_err(|error| settings.fault(error))?;
            }
        }
        self.outbound.check(before, after)?;
        limits::rules(after, &Settings::default())?;
        Ok(())
    }

    /// Checks that a start can obey the restrictions that an earlier run has stored at run time.
    ///
    /// # Errors
    /// The first restriction that can't be obeyed, if more clients could get in without it.
    pub fn check_stored(
        &self,
        config: &ServerConfig,
        settings: &Settings,
    ) -> Result<(), StoredSettingError> {
        let (for_all_brokers, for_this_broker) = settings.of_brokers(config.node_id);
        let changed_config = config.changed(&for_all_brokers, &for_this_broker);
        let stored = for_all_brokers.into_iter().chain(for_this_broker).collect();
        // The offline commands open no listener, so they let no client in.
        if let Some(name) = config.weakened(&stored)
            && !self.all.is_empty()
        {
            return Err(StoredSettingError::Unsupported { name: name.to_owned() });
        }

        for listener in self.with_tls() {
            let configured_tls = listener.tls_settings(config);
            let stored_tls = listener.tls_settings(&changed_config);
            if stored_tls.has_trust_store_of(&configured_tls) {
                continue;
            }
            if let Err(error) = ServerTls::load(stored_tls) {
                let listener = listener.name.clone();
                return Err(StoredSettingError::TrustStore { listener, error });
            }
        }
        Ok(())
    }

    /// Applies the settings that were made at run time. A setting that can't be obeyed is logged,
    /// and its old value stays in force.
    pub fn follow(&self, config: &ServerConfig, settings: &Settings) {
        warn_of_ineffective_settings(config, settings);

        for listener in &self.all {
            if let Some(tls) = &listener.policy.tls {
                let outcome = tls.reload(Some(listener.tls_settings(config)));
                certificates::log_reload(&listener.name, outcome);
            }
        }
        self.outbound.reload(Some(config));

        match limits::rules(config, settings) {
            Ok(rules) => self.limits.enforce(rules),
            Err(fault) => logger::warn!("the limits of connections stay as they were: {fault}"),
        }
    }

    /// Whether any listener has TLS or SASL.
    pub fn have_tls_or_sasl(&self) -> bool {
        self.all.iter().any(|listener| listener.policy.tls.is_some() || listener.has_sasl())
    }

    /// Reloads the certificates whose files have changed, without waiting for the next check.
    pub fn reload(&self) {
        self.outbound.reload(None);
        for Listener { name, policy, .. } in &self.all {
            if let Some(tls) = &policy.tls {
                certificates::log_reload(name, tls.reload(None));
            }
        }
    }

    fn with_tls(&self) -> impl Iterator<Item = &Listener> {
        self.all.iter().filter(|listener| listener.policy.tls.is_some())
    }
}

/// Warns of the settings that were stored at run time and have no effect on this broker.
fn warn_of_ineffective_settings(config: &ServerConfig, settings: &Settings) {
    let (for_all_brokers, for_this_broker) = settings.of_brokers(config.node_id);
    let (ignored_defaults, other_defaults): (Vec<_>, Vec<_>) =
        for_all_brokers.keys().partition(|name| config.ignores_as_default(name));
    for name in ignored_defaults {
        logger::warn!(
            "{name:?} is stored for all brokers, where it has no effect; delete it there, and \
             configure each broker"
        );
    }
    for name in config.unheeded(other_defaults.into_iter().chain(for_this_broker.keys())) {
        logger::warn!(
            "{name:?} was set at run time and has no effect here; move it to the configuration \
             file"
        );
    }
}

impl Listener {
    fn has_sasl(&self) -> bool {
        !self.mechanisms.is_empty()
    }

    /// The TLS settings that this listener has in `config`.
    fn tls_settings(&self, config: &ServerConfig) -> TlsSettings {
        config.of_listener(&self.name).tls(self.has_sasl())
    }

    fn warnings(&self) -> impl Iterator<Item = String> {
        let warnings = self.mechanisms.iter().flat_map(|enabled| match &enabled.verifier {
            Verifier::Tokens(jwks) => jwks.warnings(),
            Verifier::Passwords(_) | Verifier::Credentials(_) => Vec::new(),
        });
        warnings.map(|warning| format!("listener {}: {warning}", self.name))
    }

    fn load(
        config: &ServerConfig,
        number: usize,
        ListenerConfig { name, protocol, .. }: &ListenerConfig,
    ) -> Result<Listener, ConfigFault> {
        let settings = config.of_listener(name);
        let tls = if protocol.has_tls {
            let tls_settings = settings.tls(protocol.has_sasl);
            let tls = ServerTls::load(tls_settings).map_err(|error| settings.fault(error))?;
            Some(Arc::new(tls))
        } else {
            None
        };

        let login_bytes_max = ByteCount(settings.number("sasl.server.max.receive.size"));
        let duration = |name| Duration::from_millis(settings.number(name));
        let handshakes_max = config.memory.portion(MemoryUse::Handshakes);
        let policy = ListenerPolicy {
            awaits_topics: (!config.declared_topics.is_empty()).into(),
            number,
            tls,
            login_bytes_max: protocol.has_sasl.then_some(login_bytes_max),
            timeout: duration("uringlog.login.timeout.ms"),
            refusal_delay: duration("connection.failed.authentication.delay.ms"),
            large_handshakes: handshakes_max.map(usize_of).map(Semaphore::new),
            ..ListenerPolicy::default()
        };

        let mechanisms = if protocol.has_sasl { mechanisms::load(settings)? } else { Vec::new() };
        Ok(Listener { name: name.clone(), policy: Arc::new(policy), mechanisms })
    }
}
