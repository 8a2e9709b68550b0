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
    /// Which.
    pub mechanism: Mechanism,
    /// What it checks against.
    pub verifier: Verifier,
    /// Logins that succeeded, repeated ones too.
    pub successes: Counter,
    /// Logins that were refused.
    pub failures: Counter,
}

/// Where the users of a mechanism come from.
pub enum Verifier {
    /// The settings.
    Passwords(Passwords),
    /// The metadata log.
    Credentials(Scram),
    /// A provider.
    Tokens(Arc<Jwks>),
}

/// The users of PLAIN. Hashes are compared, so that the time doesn't tell a length either.
pub struct Passwords(HashMap<String, Digest>);

impl Passwords {
    /// Whether the user exists and has this password.
    pub fn has(&self, user: &str, password: &str) -> bool {
        let given = digest(&SHA256, password.as_bytes());
        self.0.get(user).is_some_and(|known| known.as_ref().ct_eq(given.as_ref()).into())
    }
}

pub(super) fn load(settings: ListenerSettings<'_>) -> Result<Vec<Enabled>, ConfigFault> {
    let fault = |why: &str| {
        settings.fault(SettingError::new(ENABLED, format!("{why}; choose of {}", Mechanism::NAMES)))
    };
    let mut all = Vec::<Enabled>::new();
    for name in settings.text(ENABLED).ok_or_else(|| fault("it is not set"))?.split(',') {
        let mechanism =
            Mechanism::named(name).ok_or_else(|| fault(&format!("there is no {name:?}")))?;
        let settings = settings.of_mechanism(mechanism);
        let verifier = verifier(settings, mechanism).map_err(|it| settings.fault(it))?;
        let (successes, failures) = Default::default();
        all.retain(|it| it.mechanism != mechanism);
        all.push(Enabled { mechanism, verifier, successes, failures });
    }
    Ok(all)
}

fn verifier(
    settings: ListenerSettings<'_>,
    mechanism: Mechanism,
) -> Result<Verifier, SettingError> {
    let jaas = settings.own(JAAS).filter(|it| !it.is_empty()).map(str::parse::<Jaas>);
    let jaas = jaas.transpose().map_err(|why| SettingError::new(JAAS, why))?;
    let class = mechanism.login_module();
    if jaas.as_ref().is_some_and(|it| it.class != class) {
        return Err(SettingError::new(JAAS, format!("Java plugins can't be loaded; use {class}")));
    }
    let jaas = jaas.unwrap_or_default();
    Ok(match mechanism {
        Mechanism::Scram(scram) => Verifier::Credentials(scram),
        Mechanism::OAuthBearer => Verifier::Tokens(Arc::new(Jwks::load(settings, &jaas)?)),
        Mechanism::Plain => {
            let users = HashMap::from_iter(jaas.options.iter().filter_map(|(name, password)| {
                Some((name.strip_prefix("user_")?.to_owned(), digest(&SHA256, password.as_bytes())))
            }));
            if users.is_empty() {
                let why = format!(
                    "PLAIN has no users; write listener.name.LISTENER.plain.{JAAS}={class} \
                     required user_NAME=\"PASSWORD\";"
                );
                return Err(SettingError::new(JAAS, why));
            }
            Verifier::Passwords(Passwords(users))
        }
    })
}
