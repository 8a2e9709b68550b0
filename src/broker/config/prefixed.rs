//! Settings of one listener: `listener.name.LISTENER.[MECHANISM.]NAME` overrides `NAME`.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use super::mode::Mode;
use super::table::Setting;
use super::{ConfigFault, Origin, ServerConfig};
use crate::security::protocol::Mechanism;
use crate::security::tls::{SettingError, TlsSettings};

/// The HTTP port's name as a listener.
pub const HTTP_LISTENER: &str = "HTTP";

/// The parts of a name of the form `listener.name.LISTENER.[MECHANISM.]BASE`.
pub(super) struct Prefixed<'a> {
    pub listener: &'a str,
    pub mechanism: Option<Mechanism>,
    pub base: &'a str,
}

/// Splits a name into its parts; `None` if the name has no listener's prefix.
pub(super) fn split(name: &str) -> Option<Prefixed<'_>> {
    let (listener, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    if let Some((word, base)) = rest.split_once('.')
        && let Some(mechanism) = Mechanism::named(word)
    {
        return Some(Prefixed { listener, mechanism: Some(mechanism), base });
    }
    Some(Prefixed { listener, mechanism: None, base: rest })
}

/// The name without a listener's prefix, if it has one.
pub(super) fn base_name(name: &str) -> &str {
    split(name).map_or(name, |parts| parts.base)
}

/// The name of the setting with the login module for one mechanism of a listener. The listener and
/// the mechanism are not converted to lower case.
pub(super) fn jaas_config_name(listener: &str, mechanism: Mechanism) -> String {
    format!("listener.name.{listener}.{}.sasl.jaas.config", mechanism.name())
}

impl Prefixed<'_> {
    /// The setting, if it may have this prefix.
    pub fn setting(&self, mode: Mode) -> Option<&'static Setting> {
        let is_allowed = match self.base {
            "sasl.jaas.config" => self.mechanism.is_some(),
            "connections.max.reauth.ms" => true,
            "max.connections" | "max.connection.creation.rate" => self.mechanism.is_none(),
            base if self.mechanism.is_some() => base.starts_with("sasl.oauthbearer."),
            base => base.starts_with("ssl.") || base.starts_with("sasl."),
        };
        if is_allowed { mode.server(self.base) } else { None }
    }

    /// Whether the setting configures a key, a key store or a trust store.
    pub fn is_store_setting(&self) -> bool {
        self.base.starts_with("ssl.key") || self.base.starts_with("ssl.trust")
    }
}

/// The setting of that name, with or without a prefix.
///
/// A [`Setting`] has a static name, so each prefixed name is leaked once. There are few such names,
/// because callers have checked that the listener exists.
pub(super) fn setting(name: &str, mode: Mode) -> Option<Setting> {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let Some(prefixed) = split(name) else { return mode.server(name).copied() };
    let base = prefixed.setting(mode)?;

    let name = name.to_lowercase();
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    let name = names.get(name.as_str()).copied().unwrap_or_else(|| name.leak());
    names.insert(name);
    Some(Setting { name, default: None, ..*base })
}

/// The settings as one listener sees them.
#[derive(Clone, Copy)]
pub struct ListenerSettings<'a> {
    config: &'a ServerConfig,
    listener: &'a str,
    mechanism: Option<Mechanism>,
}

impl ServerConfig {
    /// The settings as the listener of this name sees them.
    pub fn of_listener<'a>(&'a self, listener: &'a str) -> ListenerSettings<'a> {
        ListenerSettings { config: self, listener, mechanism: None }
    }

    /// A fault of a setting, at the place where it was given.
    pub fn fault(&self, name: &str, why: &str) -> ConfigFault {
        ConfigFault::Contradiction { origin: self.origin(name), text: format!("{name}: {why}") }
    }

    /// The place where a setting was given. For a setting that is not given, it is the place of the
    /// listen address.
    pub(super) fn origin(&self, name: &str) -> Origin {
        let value = self.given.get(name).or(self.given.get(super::LISTEN));
        value.map_or(Origin::Flag("default"), |value| value.origin.clone())
    }
}

impl<'a> ListenerSettings<'a> {
    /// The settings as one SASL mechanism of this listener sees them.
    pub fn of_mechanism(self, mechanism: Mechanism) -> ListenerSettings<'a> {
        ListenerSettings { mechanism: Some(mechanism), ..self }
    }

    /// The value that is given with this listener's prefix, without a fallback to the server's.
    pub fn own(self, name: &str) -> Option<&'a str> {
        self.config.value(&self.given_name(name)?)
    }

    /// The listener's own value of a setting, or else the server's; `None` if it is empty.
    pub fn text(self, name: &str) -> Option<&'a str> {
        self.own(name).or(self.config.value(name)).filter(|value| !value.is_empty())
    }

    /// The listener's value of a numeric setting that has a default and can't be negative.
    pub fn number(self, name: &str) -> u64 {
        self.text(name).and_then(|text| text.parse().ok()).expect("it was checked against its type")
    }

    /// The listener's `ssl.*` settings. `has_login` says that clients authenticate in another way
    /// than by a certificate. Then `ssl.client.auth` counts only with the prefix (KIP-684).
    pub fn tls(self, has_login: bool) -> TlsSettings {
        TlsSettings::read(|name| match name {
            "ssl.client.auth" if has_login => self.own(name),
            _ => self.tls_text(name),
        })
    }

    /// The TLS settings for clients that authenticate by SASL or by a token.
    pub(super) fn tls_with_login(self) -> TlsSettings {
        let has_login = true;
        self.tls(has_login)
    }

    /// The value in force for one `ssl.*` setting, on either side of a connection.
    pub(super) fn tls_text(self, name: &str) -> Option<&'a str> {
        match name {
            // The server's key file belongs to the server's key store, not to the listener's.
            "ssl.key.location" if self.overrides("ssl.keystore.location") => self.own(name),
            _ => self.text(name),
        }
    }

    /// Turns the error into a fault at the place where its setting was given.
    pub fn fault(self, error: SettingError) -> ConfigFault {
        let SettingError { setting, why } = error;
        match self.given_name(setting) {
            Some(name) => self.config.fault(&name, &why),
            None => self.config.fault(setting, &format!("{why} (listener {})", self.listener)),
        }
    }

    /// Whether the listener and the server both have a value for the setting, and the two differ.
    fn overrides(self, name: &str) -> bool {
        match (self.own(name), self.config.value(name)) {
            (Some(listener_value), Some(server_value)) => listener_value != server_value,
            _ => false,
        }
    }

    /// The prefixed name under which a setting is given. A name with the mechanism is preferred.
    fn given_name(self, name: &str) -> Option<String> {
        let listener = self.listener;
        if let Some(mechanism) = self.mechanism {
            let full_name =
                format!("listener.name.{listener}.{}.{name}", mechanism.name()).to_lowercase();
            if self.config.given.contains_key(full_name.as_str()) {
                return Some(full_name);
            }
        }
        let full_name = format!("listener.name.{listener}.{name}").to_lowercase();
        self.config.given.contains_key(full_name.as_str()).then_some(full_name)
    }
}
