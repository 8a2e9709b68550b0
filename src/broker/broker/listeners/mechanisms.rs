//! The SASL mechanisms of a listener, and what each checks a client against.

use std::collections::HashMap;
use std::sync::Arc;

use ring::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq;

use super::jwks::Jwks;
use crate::config::{ConfigFault, ListenerSettings};
use crate::net::Counter;
use crate::security::jaas::Jaas;
use crate::security::protocol::Mechanism;
use crate::security::scram::Scram;
use crate::security::tls::SettingError;

const ENABLED: &str = "sasl.enabled.mechanisms";
const JAAS: &str = "sasl.jaas.config";

/// A mechanism that a listener offers.
pub struct Enabled {
    /// The mechanism.
    pub mechanism: Mechanism,
    /// The source of the mechanism's users.
    pub verifier: Verifier,
    /// The logins that succeeded, including re-authentications.
    pub successes: Counter,
    /// The logins that were refused.
    pub failures: Counter,
}

/// The source of a mechanism's users.
pub enum Verifier {
    /// PLAIN has its users in the settings.
    Passwords(Passwords),
    /// SCRAM has its users in the metadata log.
    Credentials(Scram),
    /// OAUTHBEARER trusts the tokens of a provider.
    Tokens(Arc<Jwks>),
}

/// The users of PLAIN, with hashes of their passwords. Comparing hashes keeps the duration of a
/// check from revealing a password's length.
pub struct Passwords(HashMap<String, Digest>);

impl Passwords {
    /// Whether the user exists and has this password.
    pub fn has(&self, user: &str, password: &str) -> bool {
        let given = digest(&SHA256, password.as_bytes());
        let Some(expected) = self.0.get(user) else { return false };
        expected.as_ref().ct_eq(given.as_ref()).into()
    }
}

/// Loads the mechanisms that a listener's settings enable.
pub(super) fn load(settings: ListenerSettings<'_>) -> Result<Vec<Enabled>, ConfigFault> {
    let fault = |why: &str| {
        settings.fault(SettingError::new(ENABLED, format!("{why}; choose of {}", Mechanism::NAMES)))
    };
    let names = settings.text(ENABLED).ok_or_else(|| fault("it is not set"))?;

    let mut mechanisms = Vec::<Enabled>::new();
    for name in names.split(',') {
        let mechanism =
            Mechanism::named(name).ok_or_else(|| fault(&format!("there is no {name:?}")))?;
        let settings = settings.of_mechanism(mechanism);
        let verifier = load_verifier(settings, mechanism).map_err(|error| settings.fault(error))?;

        // If a mechanism is named twice, the later entry counts.
        mechanisms.retain(|earlier| earlier.mechanism != mechanism);
        mechanisms.push(Enabled {
            mechanism,
            verifier,
            successes: Counter::default(),
            failures: Counter::default(),
        });
    }
    Ok(mechanisms)
}

fn load_verifier(
    settings: ListenerSettings<'_>,
    mechanism: Mechanism,
) -> Result<Verifier, SettingError> {
    let jaas = settings.own(JAAS).filter(|text| !text.is_empty()).map(str::parse::<Jaas>);
    let jaas = jaas.transpose().map_err(|why| SettingError::new(JAAS, why))?;
    let class = mechanism.login_module();
    if jaas.as_ref().is_some_and(|jaas| jaas.class != class) {
        return Err(SettingError::new(JAAS, format!("Java plugins can't be loaded; use {class}")));
    }
    let jaas = jaas.unwrap_or_default();

    Ok(match mechanism {
        Mechanism::Scram(scram) => Verifier::Credentials(scram),
        Mechanism::OAuthBearer => Verifier::Tokens(Arc::new(Jwks::load(settings, &jaas)?)),
        Mechanism::Plain => Verifier::Passwords(load_passwords(&jaas, class)?),
    })
}

/// Reads the users of PLAIN from the options `user_NAME` of the login module `class`.
fn load_passwords(jaas: &Jaas, class: &str) -> Result<Passwords, SettingError> {
    let mut users = HashMap::new();
    for (option, password) in &jaas.options {
        if let Some(user) = option.strip_prefix("user_") {
            users.insert(user.to_owned(), digest(&SHA256, password.as_bytes()));
        }
    }
    if users.is_empty() {
        let why = format!(
            "PLAIN has no users; write listener.name.LISTENER.plain.{JAAS}={class} \
             required user_NAME=\"PASSWORD\";"
        );
        return Err(SettingError::new(JAAS, why));
    }
    Ok(Passwords(users))
}
