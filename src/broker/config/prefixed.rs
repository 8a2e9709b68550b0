//! Settings of one listener: `listener.name.LISTENER.[MECHANISM.]NAME` beats `NAME`.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use super::mode::Mode;
use super::table::Setting;
use super::{ConfigFault, Origin, ServerConfig};
use crate::security::protocol::Mechanism;
use crate::security::tls::{SettingError, TlsSettings};

/// The HTTP port's name as a listener.
pub const HTTP_LISTENER: &str = "HTTP";

/// The parts of `listener.name.LISTENER.[MECHANISM.]BASE`.
pub(super) struct Prefixed<'a> {
    pub listener: &'a str,
    pub mechanism: Option<Mechanism>,
    pub base: &'a str,
}

pub(super) fn split(name: &str) -> Option<Prefixed<'_>> {
    let (listener, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    if let Some((word, base)) = rest.split_once('.')
        && let Some(mechanism) = Mechanism::named(word)
    {
        return Some(Prefixed { listener, mechanism: Some(mechanism), base });
    }
    Some(Prefixed { listener, mechanism: None, base: rest })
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
}

/// The setting of that name, with or without a prefix. Prefixed names are kept for ever, like
/// those of the table; callers have checked the listener, so there are few.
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

    pub(super) fn origin(&self, name: &str) -> Origin {
        let value = self.given.get(name).or(self.given.get(super::LISTEN));
        value.map_or(Origin::Flag("default"), |value| value.origin.clone())
    }
}

impl<'a> ListenerSettings<'a> {
    /// The settings as one of the listener's SASL mechanisms sees them.
    pub fn of_mechanism(self, mechanism: Mechanism) -> ListenerSettings<'a> {
        ListenerSettings { mechanism: Some(mechanism), ..self }
    }

    /// The value that is set with this listener's prefix.
    pub fn own(self, name: &str) -> Option<&'a str> {
        self.config.value(&self.given_as(name)?)
    }

    /// The listener's own value of a setting, or else the server's; `None` if it is empty.
    pub fn text(self, name: &str) -> Option<&'a str> {
        self.own(name).or(self.config.value(name)).filter(|text| !text.is_empty())
    }

    /// The listener's value of a numeric setting that has a default and can't be negative.
    pub fn number(self, name: &str) -> u64 {
        self.text(name).and_then(|text| text.parse().ok()).expect("it was checked against its type")
    }

    /// The listener's `ssl.*` settings. Where clients log in by other means, only a prefixed
    /// `ssl.client.auth` counts (KIP-684).
    pub fn tls(self, has_login: bool) -> TlsSettings {
        TlsSettings::read(|name| match name {
            "ssl.client.auth" if has_login => self.own(name),
            _ => self.tls_text(name),
        })
    }

    /// The value of one of the listener's `ssl.*` settings, on either side of a connection.
    pub(super) fn tls_text(self, name: &str) -> Option<&'a str> {
        match name {
            // It belongs to the key store that it was set beside.
            "ssl.key.location" if self.has_other("ssl.keystore.location") => self.own(name),
            _ => self.text(name),
        }
    }

    /// The error at the place where its setting was given.
    pub fn fault(self, SettingError { setting, why }: SettingError) -> ConfigFault {
        match self.given_as(setting) {
            Some(name) => self.config.fault(&name, &why),
            None => self.config.fault(setting, &format!("{why} (listener {})", self.listener)),
        }
    }

    fn has_other(self, name: &str) -> bool {
        self.own(name).zip(self.config.value(name)).is_some_and(|(own, common)| own != common)
    }

    fn given_as(self, name: &str) -> Option<String> {
        let inner = self.mechanism.map(|mechanism| format!("{}.", mechanism.name()));
        let full = |inner| format!("listener.name.{}.{inner}{name}", self.listener).to_lowercase();
        let mut names = inner.into_iter().chain([String::new()]).map(full);
        names.find(|name| self.config.given.contains_key(name.as_str()))
    }
}
