//! TLS and SASL towards controllers and leaders. As in Kafka, a broker connects with the settings
//! of the listener that it connects to, as its own configuration has them.

use std::collections::BTreeMap;
use std::fmt;

use super::cluster::joining;
use super::cluster_settings::{
    CONTROLLER_MECHANISM, INTER_BROKER_LISTENER, INTER_BROKER_MECHANISM, INTER_BROKER_PROTOCOL,
    NAME_CHECK,
};
use super::source::{Given, Origin};
use super::{ConfigFault, ListenerConfig, ServerConfig, listeners, prefixed};
use crate::client::Security;
use crate::security::protocol::{Mechanism, SecurityProtocol};
use crate::security::tls::TlsSettings;

const JAAS: &str = "sasl.jaas.config";

/// The settings of a TLS client.
const TLS: [&str; 11] = [
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
];

/// The settings of an OAUTHBEARER client, apart from its login module.
const TOKENS: [&str; 4] = [
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
];

/// The settings with which this broker connects to one listener of other nodes. The files that they
/// name have not been read yet.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientSettings {
    /// The listener's security protocol.
    pub protocol: SecurityProtocol,
    listener: String,
    /// By the names of Kafka's clients, secrets among them.
    properties: BTreeMap<String, String>,
    /// Whether the key store is used, if there is one.
    shows_certificate: bool,
    /// The place at which a fault in these settings is reported.
    origin: Origin,
}

impl fmt::Debug for ClientSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.listener, self.protocol.name())
    }
}

impl ClientSettings {
    /// Reads the key stores.
    ///
    /// # Errors
    /// The setting that can't be obeyed.
    pub fn security(&self) -> Result<Security, ConfigFault> {
        Security::from_properties(&self.properties).map_err(|error| self.fault(&error))
    }

    /// The name of the listener that is connected to.
    pub(crate) fn listener(&self) -> &str {
        &self.listener
    }

    /// The `ssl.*` of these connections in a configuration that was changed at run time.
    pub(crate) fn tls_in(&self, config: &ServerConfig) -> TlsSettings {
        let settings = config.of_listener(&self.listener);
        TlsSettings::read(|name| match name {
            _ if name.starts_with("ssl.key") && !self.shows_certificate => None,
            _ if TLS.contains(&name) => settings.tls_text(name),
            _ => self.properties.get(name).map(String::as_str),
        })
    }

    pub(crate) fn fault(&self, error: &dyn fmt::Display) -> ConfigFault {
        ConfigFault::Contradiction {
            origin: self.origin.clone(),
            text: format!("{error} (to connect to the listener {} of other nodes)", self.listener),
        }
    }

    /// `mechanism` is the name of the setting that has it.
    fn read(
        config: &ServerConfig,
        listener: &str,
        protocol: SecurityProtocol,
        mechanism: &str,
    ) -> Result<ClientSettings, ConfigFault> {
        let settings = config.of_listener(listener);
        let mut pairs = vec![("security.protocol", protocol.name())];
        if protocol.has_tls {
            pairs.extend(
                TLS.into_iter()
                    .filter_map(|tls_name| Some((tls_name, settings.tls_text(tls_name)?))),
            );
            // An empty value switches the check off.
            let check = settings.own(NAME_CHECK).or(config.value(NAME_CHECK));
            pairs.extend(check.map(|algorithm| (NAME_CHECK, algorithm)));
        }
        if protocol.has_sasl {
            pairs.extend(login(config, listener, mechanism)?);
        }
        let properties = pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(ClientSettings {
            protocol,
            listener: listener.to_owned(),
            properties: properties.collect(),
            shows_certificate: true,
            origin: config.origin(joining(config)),
        })
    }
}

impl ServerConfig {
    /// Whether a name is that of a key or trust store's setting for connections to controllers.
    pub(super) fn is_store_for_controllers(&self, name: &str) -> bool {
        let Some((parts, cluster)) = prefixed::split(name).zip(self.cluster.as_ref()) else {
            return false;
        };
        parts.listener == cluster.controller_listener.to_lowercase()
            && ["ssl.key", "ssl.trust"].iter().any(|prefix| parts.base.starts_with(prefix))
    }

    /// TLS of the REST port towards the same listener of other brokers. The login is the caller's.
    ///
    /// Without SASL a certificate is an identity, so this broker's is never shown there. With SASL
    /// it is shown only if the port has demanded one of the caller too.
    pub(crate) fn rest_to_brokers(&self) -> ClientSettings {
        let ListenerConfig { name, protocol, .. } = &self.listeners[self.rest_listeners().0];
        let transport = SecurityProtocol { has_sasl: false, ..*protocol };
        let mut settings = ClientSettings::read(self, name, transport, INTER_BROKER_MECHANISM)
            .expect("only a login can be at fault");
        if !(protocol.has_sasl && self.of_listener(name).tls(true).requires_certificate()) {
            settings.shows_certificate = false;
            settings.properties.retain(|name, _| !name.starts_with("ssl.key"));
        }
        settings
    }
}

/// Whether a setting of the controllers' listener is one that their clients read.
pub(super) fn is_of_clients(base: &str) -> bool {
    TLS.contains(&base) || TOKENS.contains(&base) || [JAAS, NAME_CHECK].contains(&base)
}

/// Plain text is assumed only where nothing speaks of anything else.
pub(super) fn to_controllers(
    written: &[Given],
    config: &ServerConfig,
) -> Result<ClientSettings, ConfigFault> {
    let listener = listeners::of_controllers(written);
    let prefix = format!("listener.name.{}.", listener.to_lowercase());
    let has_security =
        config.listeners.iter().any(|candidate| candidate.protocol != SecurityProtocol::default())
            || config.non_empty(CONTROLLER_MECHANISM).is_some()
            || config.given.keys().any(|name| name.starts_with(&prefix));
    let may_be_plain = !has_security && !listeners::has_entry_for_controllers(written);
    let protocol = listeners::protocol(written, &listener)
        .or_else(|why| if may_be_plain { Ok(SecurityProtocol::default()) } else { Err(why) })
        .map_err(|why| {
            let why = format!("the controllers' listener {why}, as in {listener}:SSL");
            config.fault(joining(config), &why)
        })?;
    ClientSettings::read(config, &listener, protocol, CONTROLLER_MECHANISM)
}

/// With the name of the inter-broker listener.
pub(super) fn to_leaders(config: &ServerConfig) -> Result<(String, ClientSettings), ConfigFault> {
    let ListenerConfig { name, protocol, .. } = inter_broker_listener(config)?;
    let settings = ClientSettings::read(config, name, *protocol, INTER_BROKER_MECHANISM)?;
    Ok((name.clone(), settings))
}

fn inter_broker_listener(config: &ServerConfig) -> Result<&ListenerConfig, ConfigFault> {
    let named = |name: &str| {
        config.listeners.iter().find(|candidate| candidate.name.eq_ignore_ascii_case(name))
    };
    let names: Vec<_> = config.listeners.iter().map(|listener| listener.name.as_str()).collect();
    let all = names.join(", ");
    let lacking = |setting: &str, name: &str| {
        let why = format!("this broker has no listener {name:?}, only {all}; add it to listeners");
        config.fault(setting, &why)
    };
    match (config.non_empty(INTER_BROKER_LISTENER), config.non_empty(INTER_BROKER_PROTOCOL)) {
        (Some(_), Some(_)) => {
            let why = format!("{INTER_BROKER_LISTENER} is set too; keep one");
            Err(config.fault(INTER_BROKER_PROTOCOL, &why))
        }
        (Some(name), None) => named(name).ok_or_else(|| lacking(INTER_BROKER_LISTENER, name)),
        (None, Some(name)) => match named(name) {
            Some(listener) if Some(listener.protocol) == SecurityProtocol::named(name) => {
                Ok(listener)
            }
            Some(listener) => {
                let name = &listener.name;
                let protocol = listener.protocol.name();
                let why = format!("{name} speaks {protocol}; name it in {INTER_BROKER_LISTENER}");
                Err(config.fault(INTER_BROKER_PROTOCOL, &why))
            }
            None => Err(lacking(INTER_BROKER_PROTOCOL, name)),
        },
        (None, None) => {
            let only = if let [only] = config.listeners.as_slice() { Some(only) } else { None };
            only.or(named("PLAINTEXT")).ok_or_else(|| {
                let why = format!("say in {INTER_BROKER_LISTENER} which of {all} brokers use");
                config.fault(joining(config), &why)
            })
        }
    }
}

/// The `sasl.*` of a client. `setting` names the mechanism.
fn login<'a>(
    config: &'a ServerConfig,
    listener: &'a str,
    setting: &str,
) -> Result<Vec<(&'static str, &'a str)>, ConfigFault> {
    let fault = |why: String| match config.non_empty(setting) {
        Some(_) => config.fault(setting, &why),
        None => config.fault(joining(config), &why),
    };
    let mechanism = config.value(setting).and_then(Mechanism::named).ok_or_else(|| {
        fault(format!("{listener} has SASL; set {setting} to one of {}", Mechanism::NAMES))
    })?;
    let settings = config.of_listener(listener).of_mechanism(mechanism);
    let module = settings.own(JAAS).filter(|text| !text.is_empty());
    let mut pairs = vec![("sasl.mechanism", mechanism.name())];
    pairs.extend(module.map(|jaas_config| (JAAS, jaas_config)));
    if mechanism == Mechanism::OAuthBearer {
        pairs.extend(
            TOKENS
                .into_iter()
                .filter_map(|token_setting| Some((token_setting, settings.text(token_setting)?))),
        );
    } else if module.is_none() {
        let name = format!("listener.name.{listener}.{}.{JAAS}", mechanism.name()).to_lowercase();
        return Err(fault(format!("this broker's own username and password belong in {name}")));
    }
    Ok(pairs)
}
