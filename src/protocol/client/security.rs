//! A client's encryption and credentials, read from the settings of Kafka's clients.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::error::ClientError;
use super::tokens::Tokens;
use crate::security::jaas::Jaas;
use crate::security::protocol::{Mechanism, SecurityProtocol};
use crate::security::scram::Scram;
use crate::security::tls::{ClientTls, SettingError, TlsSettings};

const PROTOCOL: &str = "security.protocol";
const JAAS: &str = "sasl.jaas.config";

/// TLS and SASL of a client; the default is neither. Cheap to clone.
#[derive(Clone, Default)]
pub struct Security {
    pub(super) tls: Option<Arc<ClientTls>>,
    pub(super) sasl: Option<Arc<Credentials>>,
}

pub(super) enum Credentials {
    /// A login by SCRAM, or by PLAIN if `scram` is `None`.
    Password { scram: Option<Scram>, user: String, password: String },
    /// A login by OAUTHBEARER, with tokens from a file or a provider.
    Token(Tokens),
    /// A login by OAUTHBEARER with a fixed token, which can't be renewed.
    GivenToken(String),
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_tls = self.tls.is_some();
        let has_sasl = self.sasl.is_some();
        f.write_str(SecurityProtocol { has_tls, has_sasl }.name())
    }
}

impl Security {
    /// Takes `security.protocol`, `ssl.*` and `sasl.*` by the names of Java's client or of
    /// librdkafka, and reads the files that they name. Other settings are passed over.
    ///
    /// # Errors
    /// [`ClientError::Argument`] names the setting that can't be obeyed.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Security, ClientError> {
        read(properties).map_err(|error| ClientError::Argument(error.to_string()))
    }

    /// The TLS key store and trust store, which all clones share.
    #[doc(hidden)]
    pub fn tls(&self) -> Option<Arc<ClientTls>> {
        self.tls.clone()
    }

    /// The mechanism of the login, if that is SCRAM.
    #[doc(hidden)]
    pub fn scram(&self) -> Option<Scram> {
        match self.sasl.as_deref()? {
            Credentials::Password { scram, .. } => *scram,
            Credentials::Token(_) | Credentials::GivenToken(_) => None,
        }
    }

    /// Returns these TLS settings with a login by SCRAM, or by PLAIN if `scram` is `None`.
    #[doc(hidden)]
    pub fn with_password(&self, scram: Option<Scram>, user: String, password: String) -> Security {
        let sasl = Some(Arc::new(Credentials::Password { scram, user, password }));
        Security { tls: self.tls.clone(), sasl }
    }

    /// Returns these TLS settings with a login by a token that was obtained elsewhere.
    #[doc(hidden)]
    pub fn with_token(&self, token: String) -> Security {
        Security { tls: self.tls.clone(), sasl: Some(Arc::new(Credentials::GivenToken(token))) }
    }
}

fn read(properties: &BTreeMap<String, String>) -> Result<Security, SettingError> {
    let value = |name: &str| properties.get(name).map(String::as_str);
    // A user who sets `ssl.*` or `sasl.*` but forgets the protocol gets an error, not plain text.
    let has_security_settings =
        properties.keys().any(|key| key.starts_with("ssl.") || key.starts_with("sasl."));
    let protocol = value(PROTOCOL).unwrap_or(if has_security_settings { "" } else { "PLAINTEXT" });
    let protocol = SecurityProtocol::named(protocol).ok_or_else(|| {
        SettingError::new(PROTOCOL, "set it to SASL_SSL, SSL, SASL_PLAINTEXT or PLAINTEXT")
    })?;
    let mut security = Security::default();
    if protocol.has_tls {
        security.tls = Some(Arc::new(ClientTls::load(TlsSettings::read(value))?));
    }
    if protocol.has_sasl {
        security.sasl = Some(Arc::new(credentials(properties)?));
    }
    Ok(security)
}

fn credentials(properties: &BTreeMap<String, String>) -> Result<Credentials, SettingError> {
    let jaas = properties.get(JAAS).map(|config| config.parse::<Jaas>()).transpose();
    let options = jaas.map_err(|why| SettingError::new(JAAS, why))?.unwrap_or_default().options;
    let find = |names: &[&str]| {
        names.iter().find_map(|name| options.get(*name).or(properties.get(*name))).cloned()
    };
    let need = |names: &[&'static str]| {
        find(names).ok_or_else(|| SettingError::new(names[names.len() - 1], "it is not set"))
    };
    let mechanism = find(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or_default();
    let scram = match Mechanism::named(&mechanism) {
        None => {
            let why = format!("set it to one of {}", Mechanism::NAMES);
            return Err(SettingError::new("sasl.mechanism", why));
        }
        Some(Mechanism::Plain) => None,
        Some(Mechanism::Scram(scram)) => Some(scram),
        Some(Mechanism::OAuthBearer) => {
            return Tokens::new(properties, &options).map(Credentials::Token);
        }
    };
    let user = need(&["username", "sasl.username"])?;
    Ok(Credentials::Password { scram, user, password: need(&["password", "sasl.password"])? })
}
