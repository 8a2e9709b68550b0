//! The JSON Web Key Set (JWKS) with which OAuth tokens are verified. A thread keeps the keys
//! current, so no login waits for the provider.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use crate::config::ListenerSettings;
use crate::logger;
use crate::security::http::Endpoint;
use crate::security::jaas::Jaas;
use crate::security::jwt::{Claims, Expected, KeySet, TokenError};
use crate::security::tls::{SettingError, TlsSettings};
use crate::security::unix_seconds;

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time from one fetch to a fetch ahead of schedule. It keeps clients with made-up key
/// ids from flooding the provider.
const EARLY_EVERY: Duration = Duration::from_secs(10);

/// The pauses between the attempts at the start, when the provider may be starting too.
const START_PAUSES_MS: [u64; 5] = [100, 200, 400, 800, 1600];

/// Verifies the tokens of one listener.
pub struct Jwks {
    endpoint: Endpoint,
    refresh: Duration,
    expected: Expected,
    keys: Mutex<Arc<KeySet>>,
    /// Whether a token has named an unknown key, or the last fetch has failed.
    needs_early_fetch: AtomicBool,
}

impl Jwks {
    /// Reads the settings, and the keys if they are in a file. As in Kafka, the `ssl.*` settings
    /// for the provider are options of the login module.
    pub(super) fn load(settings: ListenerSettings<'_>, jaas: &Jaas) -> Result<Jwks, SettingError> {
        // Strimzi's options and one of Kafka's restrict the accepted tokens, so they must not be
        // ignored.
        let is_restriction =
            |name: &str| name.starts_with("oauth.") || name == "unsecuredValidatorRequiredScope";
        if let Some(name) = jaas.options.keys().find(|name| is_restriction(name)) {
            let why = format!("{name:?} would not be obeyed; use the settings sasl.oauthbearer.*");
            return Err(SettingError::new("sasl.jaas.config", why));
        }

        let Some(url) = settings.text(URL) else {
            let why = "it is not set, and unsigned tokens are never taken";
            return Err(SettingError::new(URL, why));
        };
        let tls = TlsSettings::read(|name| jaas.options.get(name).map(String::as_str));
        let endpoint = Endpoint::new(url, &tls).map_err(url_error)?;

        let text = |name| settings.text(&format!("sasl.oauthbearer.{name}"));
        let audiences = text("expected.audience").into_iter().flat_map(|list| list.split(','));
        let expected = Expected {
            issuer: text("expected.issuer").map(str::to_owned),
            audiences: audiences.map(|audience| audience.trim().to_owned()).collect(),
            skew_seconds: settings.number("sasl.oauthbearer.clock.skew.seconds").cast_signed(),
            subject_claim: text("sub.claim.name").unwrap_or("sub").to_owned(),
        };

        let refresh_ms = settings.number("sasl.oauthbearer.jwks.endpoint.refresh.ms");
        let jwks = Jwks {
            endpoint,
            refresh: Duration::from_millis(refresh_ms),
            expected,
            keys: Mutex::default(),
            needs_early_fetch: AtomicBool::new(false),
        };
        if jwks.is_file() {
            jwks.fetch()?;
        }
        Ok(jwks)
    }

    /// The warnings about settings that let in more clients than is likely intended.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Endpoint::Http(uri, None) = &self.endpoint {
            let risk = "whoever can change its answer can log in as anybody";
            warnings.push(format!("{uri} has no TLS: {risk}"));
        }
        if self.expected.issuer.is_none() {
            let risk = "a token of any issuer that signs with these keys gets in";
            warnings.push(format!("sasl.oauthbearer.expected.issuer is not set: {risk}"));
        }
        warnings
    }

    /// Fetches the keys, and starts the thread that keeps them current.
    pub(super) fn watch(self: &Arc<Jwks>) -> Result<(), SettingError> {
        self.fetch_with_retries()?;

        let jwks = Arc::downgrade(self);
        match crate::threads::spawn("jwks", move || keep_current(&jwks)) {
            Ok(_) => Ok(()),
            Err(error) => Err(SettingError::new(URL, error.to_string())),
        }
    }

    fn fetch_with_retries(&self) -> Result<(), SettingError> {
        let began = Instant::now();
        let mut outcome = self.fetch();
        for pause_ms in START_PAUSES_MS {
            if outcome.is_ok() || EARLY_EVERY <= began.elapsed() {
                break;
            }
            thread::sleep(Duration::from_millis(pause_ms));
            outcome = self.fetch();
        }
        outcome
    }

    /// Verifies a token. This takes up to a millisecond, and may read a file.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn verify(&self, token: &str) -> Result<Claims, TokenError> {
        let verify = || {
            let keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner).clone();
            keys.verify(token, &self.expected, unix_seconds())
        };
        let outcome = verify();
        if matches!(outcome, Err(TokenError::UnknownKey(_))) {
            // A file is read again at once. A provider is left to the thread.
            if self.is_file() && self.fetch().is_ok() {
                return verify();
            }
            self.needs_early_fetch.store(true, Ordering::Relaxed);
        }
        outcome
    }

    fn is_file(&self) -> bool {
        matches!(self.endpoint, Endpoint::File(_))
    }

    fn fetch(&self) -> Result<(), SettingError> {
        let json = self.endpoint.fetch(None).map_err(|failure| url_error(failure.why))?;
        let keys = KeySet::parse(&json).map_err(url_error)?;
        *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
        Ok(())
    }
}

/// Attributes an error to the setting that names the endpoint.
fn url_error(why: impl Display) -> SettingError {
    SettingError::new(URL, why.to_string())
}

/// Fetches the keys whenever that is due, until the listener is gone.
fn keep_current(jwks: &Weak<Jwks>) {
    let mut last_fetch = Instant::now();
    let mut early_allowed_from = Instant::now();
    let mut last_failure = None;
    loop {
        thread::sleep(CHECK_INTERVAL);
        let Some(jwks) = jwks.upgrade() else { return };

        let now = Instant::now();
        let mut is_due = jwks.is_file() || jwks.refresh <= now - last_fetch;
        if early_allowed_from <= now {
            is_due |= jwks.needs_early_fetch.swap(false, Ordering::Relaxed);
        }
        if !is_due {
            continue;
        }

        last_fetch = now;
        early_allowed_from = now + EARLY_EVERY;
        let failure = jwks.fetch().err();
        if let Some(error) = &failure {
            jwks.needs_early_fetch.store(true, Ordering::Relaxed);
            if failure != last_failure {
                logger::warn!("the keys of tokens stay as they were: {error}");
            }
        }
        last_failure = failure;
    }
}
