//! The keys that tokens are signed with, kept current by a thread. No login waits for a provider.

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
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Between two fetches ahead of time: strangers with made-up key ids must not flood the provider.
const EARLY_EVERY: Duration = Duration::from_secs(10);

/// Pauses between the tries at the start; the provider may be starting too.
const START_PAUSES_MS: [u64; 5] = [100, 200, 400, 800, 1600];

/// What checks the tokens of one listener.
pub struct Jwks {
    endpoint: Endpoint,
    refresh: Duration,
    expected: Expected,
    keys: Mutex<Arc<KeySet>>,
    /// A token has named a key that isn't there, or the last fetch has failed.
    is_wanted: AtomicBool,
}

impl Jwks {
    /// As in Kafka, the `ssl.*` for the provider are options of the login module.
    pub(super) fn load(settings: ListenerSettings<'_>, jaas: &Jaas) -> Result<Jwks, SettingError> {
        // Strimzi's options, and one of Kafka's, which narrow down whose tokens count.
        let narrows =
            |it: &str| it.starts_with("oauth.") || it == "unsecuredValidatorRequiredScope";
        if let Some(name) = jaas.options.keys().find(|it| narrows(it)) {
            let why = format!("{name:?} would not be obeyed; use the settings sasl.oauthbearer.*");
            return Err(SettingError::new("sasl.jaas.config", why));
        }
        let fault = |why: String| SettingError::new(URL, why);
        let unset = || fault("it is not set, and unsigned tokens are never taken".to_owned());
        let tls = TlsSettings::read(|name| jaas.options.get(name).map(String::as_str));
        let endpoint = Endpoint::new(settings.text(URL).ok_or_else(unset)?, &tls).map_err(fault)?;
        let text = |name| settings.text(&format!("sasl.oauthbearer.{name}"));
        let audiences = text("expected.audience").into_iter().flat_map(|it| it.split(','));
        let expected = Expected {
            issuer: text("expected.issuer").map(str::to_owned),
            audiences: audiences.map(|it| it.trim().to_owned()).collect(),
            skew_seconds: settings.number("sasl.oauthbearer.clock.skew.seconds").cast_signed(),
            subject_claim: text("sub.claim.name").unwrap_or("sub").to_owned(),
        };
        let refresh_ms = settings.number("sasl.oauthbearer.jwks.endpoint.refresh.ms");
        let refresh = Duration::from_millis(refresh_ms);
        let jwks =
            Jwks { endpoint, refresh, expected, keys: Mutex::default(), is_wanted: false.into() };
        if jwks.is_file() {
            jwks.fetch().map_err(fault)?;
        }
        Ok(jwks)
    }

    /// About settings that let in more than is likely meant.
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

    pub(super) fn watch(self: &Arc<Jwks>) -> Result<(), SettingError> {
        let again = |outcome: Result<(), String>, ms| {
            outcome.or_else(|_| {
                thread::sleep(Duration::from_millis(ms));
                self.fetch()
            })
        };
        let began = Instant::now();
        let pauses = START_PAUSES_MS.into_iter().take_while(|_| began.elapsed() < EARLY_EVERY);
        pauses.fold(self.fetch(), again).map_err(|why| SettingError::new(URL, why))?;
        let jwks = Arc::downgrade(self);
        let started =
            thread::Builder::new().name("jwks".to_owned()).spawn(move || look_after(&jwks));
        started.map(drop).map_err(|error| SettingError::new(URL, format!("no thread: {error}")))
    }

    /// Takes up to a millisecond, and may read a file.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn verify(&self, token: &str) -> Result<Claims, TokenError> {
        let verify = || {
            let keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner).clone();
            keys.verify(token, &self.expected, unix_seconds())
        };
        match verify() {
            Err(TokenError::UnknownKey(_)) if self.is_file() && self.fetch().is_ok() => verify(),
            Err(error @ TokenError::UnknownKey(_)) => {
                self.is_wanted.store(true, Ordering::Relaxed);
                Err(error)
            }
            outcome => outcome,
        }
    }

    fn is_file(&self) -> bool {
        matches!(self.endpoint, Endpoint::File(_))
    }

    fn fetch(&self) -> Result<(), String> {
        let keys = KeySet::parse(&self.endpoint.fetch(None).map_err(|it| it.why)?)?;
        *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
        Ok(())
    }
}

fn look_after(jwks: &Weak<Jwks>) {
    let mut fetched = Instant::now();
    let mut early_from = Instant::now();
    let mut told = None;
    loop {
        thread::sleep(LOOK_EVERY);
        let (Some(jwks), now) = (jwks.upgrade(), Instant::now()) else { return };
        let is_early = early_from <= now && jwks.is_wanted.swap(false, Ordering::Relaxed);
        if is_early || jwks.is_file() || jwks.refresh <= now - fetched {
            fetched = now;
            early_from = now + EARLY_EVERY;
            let failure = jwks.fetch().err();
            jwks.is_wanted.fetch_or(failure.is_some(), Ordering::Relaxed);
            if let Some(why) = failure.as_ref().filter(|_| failure != told) {
                logger::warn!("the keys of tokens stay as they were: {URL}: {why}");
            }
            told = failure;
        }
    }
}
