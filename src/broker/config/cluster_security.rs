//! TLS and SASL towards controllers and leaders. As in Kafka, a broker that connects to a listener
//! of another node uses its own settings for the listener of that name.

use std::collections::BTreeMap;
use std::fmt;

use super::cluster::join_setting;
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

/// The settings that a TLS client needs.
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

/// The settings that an OAUTHBEARER client needs beside its login module.
const TOKENS: [&str; 4] = [
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
];

/// The settings with which this broker connects to one listener of other nodes. The files that they
/// name are read only by [`ClientSettings::security`].
#[derive(Clone, PartialEq, Eq)]
pub struct ClientSettings {
    /// The listener's security protocol.
    pub protocol: SecurityProtocol,
    listener: String,
    /// The settings under the names that Kafka's clients use. Some of them are secrets.
    properties: BTreeMap<String, String>,
    /// Whether the key store is used, if there is one.
    shows_certificate: bool,
    /// The place at which a fault of these settings is reported.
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

    /// The TLS settings of these connections in `config`, which was changed at run time.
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

    /// Collects the settings for `listener`. `mechanism_setting` is the name of the setting that
    /// selects the SASL mechanism.
    fn read(
        config: &ServerConfig,
        listener: &str,
        protocol: SecurityProtocol,
        mechanism_setting: &str,
    ) -> Result<ClientSettings, ConfigFault> {
        let settings = config.of_listener(listener);
        let mut pairs = vec![("security.protocol", protocol.name())];
        if protocol.has_tls {
            for name in TLS {
                if let Some(value) = settings.tls_text(name) {
                    pairs.push((name, value));
                }
            }
            // An empty value is passed on, because it switches the check of host names off.
            if let Some(algorithm) = settings.own(NAME_CHECK).or(config.value(NAME_CHECK)) {
                pairs.push((NAME_CHECK, algorithm));
            }
        }
        if protocol.has_sasl {
            pairs.extend(sasl_properties(config, listener, mechanism_setting)?);
        }
        let properties = pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(ClientSettings {
            protocol,
            listener: listener.to_owned(),
            properties: properties.collect(),
            shows_certificate: true,
            origin: config.origin(join_setting(config)),
        })
    }
}

impl ServerConfig {
    /// Whether the setting configures the key store or trust store for connections to controllers.
    pub(super) fn is_store_for_controllers(&self, name: &str) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let Some(parts) = prefixed::split(name) else { return false };
        parts.listener == cluster.controller_listener.to_lowercase() && parts.is_store_setting()
    }

    /// The TLS settings with which the REST port connects to its listener on other brokers. They
    /// have no login, because the port logs in as its caller.
    ///
    /// Without SASL a certificate is an identity, so this broker's certificate is never presented.
    /// With SASL it is presented only if the port has demanded a certificate of the caller too.
    pub(crate) fn rest_to_brokers(&self) -> ClientSettings {
        let (login_listener, _) = self.rest_listeners();
        let ListenerConfig { name, protocol, .. } = &self.listeners[login_listener];
        let transport = SecurityProtocol { has_sasl: false, ..*protocol };
        let mut settings = ClientSettings::read(self, name, transport, INTER_BROKER_MECHANISM)
            .expect("only a login can be at fault");

        let shows_certificate =
            protocol.has_sasl && self.of_listener(name).tls_with_login().requires_certificate();
        if !shows_certificate {
            settings.shows_certificate = false;
            settings.properties.retain(|name, _| !name.starts_with("ssl.key"));
        }
        settings
    }
}

/// Whether a setting, named without its listener's prefix, is read by the listener's clients.
pub(super) fn is_client_setting(base: &str) -> bool {
    TLS.contains(&base) || TOKENS.contains(&base) || [JAAS, NAME_CHECK].contains(&base)
}

/// The settings for connections to controllers. If their listener has no known protocol, plain text
/// is assumed only where no other setting hints at TLS or SASL.
pub(super) fn to_controllers(
    written: &[Given],
    config: &ServerConfig,
) -> Result<ClientSettings, ConfigFault> {
    let listener = listeners::controller_listener(written);
    let prefix = format!("listener.name.{}.", listener.to_lowercase());
    let plain_text = SecurityProtocol::default();
    let hints_at_security = config.listeners.iter().any(|other| other.protocol != plain_text)
        || config.non_empty(CONTROLLER_MECHANISM).is_some()
        || config.given.keys().any(|name| name.starts_with(&prefix));
    let may_be_plain = !hints_at_security && !listeners::must_map_controllers(written);

    let protocol = match listeners::protocol(written, &listener) {
        Ok(protocol) => protocol,
        Err(_) if may_be_plain => plain_text,
        Err(error) => {
            let why = format!("the controllers' listener {error}, as in {listener}:SSL");
            return Err(config.fault(join_setting(config), &why));
        }
    };
    ClientSettings::read(config, &listener, protocol, CONTROLLER_MECHANISM)
}

/// The settings for connections to the inter-broker listener of other brokers.
pub(super) fn to_leaders(config: &ServerConfig) -> Result<ClientSettings, ConfigFault> {
    let listener = inter_broker_listener(config)?;
    ClientSettings::read(config, &listener.name, listener.protocol, INTER_BROKER_MECHANISM)
}

fn inter_broker_listener(config: &ServerConfig) -> Result<&ListenerConfig, ConfigFault> {
    let names: Vec<&str> = config.listeners.iter().map(|listener| listener.name.as_str()).collect();
    let names = names.join(", ");
    let find = |name: &str| {
        config.listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(name))
    };
    let missing = |setting: &str, name: &str| {
        let why =
            format!("this broker has no listener {name:?}, only {names}; add it to listeners");
        config.fault(setting, &why)
    };

    match (config.non_empty(INTER_BROKER_LISTENER), config.non_empty(INTER_BROKER_PROTOCOL)) {
        (Some(_), Some(_)) => {
            let why = format!("{INTER_BROKER_LISTENER} is set too; keep one");
            Err(config.fault(INTER_BROKER_PROTOCOL, &why))
        }
        (Some(name), None) => find(name).ok_or_else(|| missing(INTER_BROKER_LISTENER, name)),
        // A protocol selects the listener that is named after it.
        (None, Some(protocol_name)) => {
            let listener =
                find(protocol_name).ok_or_else(|| missing(INTER_BROKER_PROTOCOL, protocol_name))?;
            if SecurityProtocol::named(protocol_name) == Some(listener.protocol) {
                return Ok(listener);
            }
            let name = &listener.name;
            let protocol = listener.protocol.name();
            let why = format!("{name} speaks {protocol}; name it in {INTER_BROKER_LISTENER}");
            Err(config.fault(INTER_BROKER_PROTOCOL, &why))
        }
        (None, None) => {
            if let [only_listener] = config.listeners.as_slice() {
                return Ok(only_listener);
            }
            find("PLAINTEXT").ok_or_else(|| {
                let why = format!("say in {INTER_BROKER_LISTENER} which of {names} brokers use");
                config.fault(join_setting(config), &why)
            })
        }
    }
}

/// The `sasl.*` properties of a client of `listener`. The value of `setting` is the mechanism.
fn sasl_properties<'a>(
    config: &'a ServerConfig,
    listener: &'a str,
    setting: &str,
) -> Result<Vec<(&'static str, &'a str)>, ConfigFault> {
    let setting_at_fault =
        if config.non_empty(setting).is_some() { setting } else { join_setting(config) };
    let Some(mechanism) = config.value(setting).and_then(Mechanism::named) else {
        let why = format!("{listener} has SASL; set {setting} to one of {}", Mechanism::NAMES);
        return Err(config.fault(setting_at_fault, &why));
    };

    let settings = config.of_listener(listener).of_mechanism(mechanism);
    let mut pairs = vec![("sasl.mechanism", mechanism.name())];
    let login_module = settings.own(JAAS).filter(|module| !module.is_empty());
    if let Some(module) = login_module {
        pairs.push((JAAS, module));
    }

    if mechanism == Mechanism::OAuthBearer {
        for name in TOKENS {
            if let Some(value) = settings.text(name) {
                pairs.push((name, value));
            }
        }
    } else if login_module.is_none() {
        let name = prefixed::jaas_config_name(listener, mechanism).to_lowercase();
        let why = format!("this broker's own username and password belong in {name}");
        return Err(config.fault(setting_at_fault, &why));
    }
    Ok(pairs)
}
