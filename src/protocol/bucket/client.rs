//! Repeats a request until the store accepts it, and applies the store's corrections: of the
//! region, the clock and the URL.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use url::Url;

use super::credentials::Provider;
use super::encryption;
use super::endpoint::{Endpoint, may_follow, origin, url_setting};
use super::environment::Environment;
use super::error::{AttemptError, FailureKind, SettingError};
use super::refusal::{Context, Refusal};
use super::request::{Action, Attempt};
use super::retry::Retries;
use super::transport::{HttpResponse, Transport};
use crate::security::unix_seconds;

/// A smaller difference between the clocks cannot be the cause of a refusal.
const SKEW_SECONDS_MIN: u64 = 30;

/// The state that all requests to one bucket share.
pub struct Client {
    pub transport: Transport,
    environment: Environment,
    provider: Provider,
    retries: Retries,
    encryption: Option<&'static str>,
    endpoint: Mutex<Endpoint>,
    /// The store's clock minus ours, as requests are signed with it. Only a refusal changes it.
    signing_skew_seconds: AtomicI64,
    /// The store's clock minus ours, as the last response has shown it.
    seen_skew_seconds: AtomicI64,
}

impl Client {
    pub fn new(bucket: &str, environment: Environment) -> Result<Client, SettingError> {
        let settings = environment.settings()?;
        let endpoint = Endpoint::read(&settings, bucket)?;
        Ok(Client {
            provider: Provider::find(&settings)?,
            transport: Transport::new(&settings, &endpoint.url(""), url_setting(&settings))?,
            retries: Retries::read(&settings)?,
            encryption: encryption::algorithm(&settings)?,
            endpoint: Mutex::new(endpoint),
            signing_skew_seconds: AtomicI64::new(0),
            seen_skew_seconds: AtomicI64::new(0),
            environment,
        })
    }

    pub fn endpoint(&self) -> Endpoint {
        self.lock_endpoint().clone()
    }

    pub fn credentials_source(&self) -> &str {
        &self.provider.name
    }

    /// The time on the store's clock, in seconds since the epoch.
    pub fn store_seconds(&self) -> i64 {
        unix_seconds() + self.seen_skew_seconds.load(Ordering::Relaxed)
    }

    /// Repeats the request until `parse` accepts its body, which is `None` for an absent key.
    pub fn send<T>(
        &self,
        key: &str,
        action: Action<'_>,
        parse: &dyn Fn(Option<Vec<u8>>) -> Result<T, AttemptError>,
    ) -> Result<T, AttemptError> {
        let mut redirect = None;
        self.retries.run(&mut |is_timeout_final| {
            let attempt = self.attempt(key, action, redirect.as_ref())?;
            let response = attempt.send(&self.transport, is_timeout_final)?;
            if let Some(seconds) = response.skew_seconds() {
                self.seen_skew_seconds.store(seconds, Ordering::Relaxed);
            }
            let refusal = Refusal::read(&response);
            let is_after_end = matches!(action, Action::Range { .. }) && response.status == 416;
            if action.is_success(&response, &refusal) {
                parse(Some(action.body(response)?))
            } else if is_after_end {
                parse(Some(Vec::new()))
            } else if action.allows_absence() && refusal.code == "NoSuchKey" {
                parse(None)
            } else {
                Err(self.handle_refusal(&attempt, &response, &refusal, &mut redirect))
            }
        })
    }

    fn attempt<'a>(
        &self,
        key: &str,
        action: Action<'a>,
        redirect: Option<&Url>,
    ) -> Result<Attempt<'a>, AttemptError> {
        let endpoint = self.endpoint();
        Ok(Attempt {
            action,
            url: redirect.cloned().unwrap_or_else(|| endpoint.url(key)),
            endpoint,
            keys: self.provider.keys(&self.environment, None)?,
            skew_seconds: self.signing_skew_seconds.load(Ordering::Relaxed),
            encryption: self.encryption,
        })
    }

    /// Explains a refusal, and corrects its cause for the next attempt if that is possible.
    fn handle_refusal(
        &self,
        attempt: &Attempt<'_>,
        response: &HttpResponse,
        refusal: &Refusal,
        redirect: &mut Option<Url>,
    ) -> AttemptError {
        let mut failure = self.explain(attempt, refusal);
        let mut is_corrected = false;
        if matches!(response.status, 300..=403) {
            is_corrected |= self.correct_region(attempt, refusal);
            is_corrected |= self.correct_clock(attempt, response);
        }
        if !is_corrected && let Some(target) = redirect_target(&attempt.url, response) {
            failure.why = format!(
                "{} redirects to {}; set {} to the address that serves the bucket",
                origin(&attempt.url),
                origin(&target),
                self.transport.variable
            );
            // With another path, an upload or a deletion could reach another object.
            let keeps_path = target.path().ends_with(attempt.url.path());
            is_corrected = keeps_path && may_follow(&attempt.url, &target);
            *redirect = is_corrected.then_some(target);
        } else if refusal.is_about_credentials() {
            match self.provider.keys(&self.environment, Some(&attempt.keys)) {
                Ok(current) => is_corrected |= current != attempt.keys,
                Err(no_keys) => return no_keys,
            }
        }
        if is_corrected {
            failure.kind = FailureKind::Corrected;
        }
        failure
    }

    fn explain(&self, attempt: &Attempt<'_>, refusal: &Refusal) -> AttemptError {
        let keys = &attempt.keys;
        let is_upload = matches!(attempt.action, Action::Put { .. });
        refusal.explain(&Context {
            origin: &origin(&attempt.url),
            variable: self.transport.variable,
            permission: attempt.action.permission(),
            source: &self.provider.name,
            secrets: &[keys.key(), keys.secret(), keys.token().unwrap_or_default()],
            lacks_encryption: is_upload && attempt.encryption.is_none(),
        })
    }

    /// Adopts the region that the store names. Returns whether the attempt used a different region.
    fn correct_region(&self, attempt: &Attempt<'_>, refusal: &Refusal) -> bool {
        let Some(region) = &refusal.region else { return false };
        let Some(moved) = attempt.endpoint.in_region(region) else { return false };
        *self.lock_endpoint() = moved;
        true
    }

    /// Adopts the store's clock, and returns `true`, if the attempt was signed with a clock that is
    /// too far from it. A signed URL from a wrong clock gets a plain `AccessDenied`, so the error
    /// code does not reveal a skew.
    fn correct_clock(&self, attempt: &Attempt<'_>, response: &HttpResponse) -> bool {
        let Some(seconds) = response.skew_seconds() else { return false };
        if seconds.abs_diff(attempt.skew_seconds) < SKEW_SECONDS_MIN {
            return false;
        }
        self.signing_skew_seconds.store(seconds, Ordering::Relaxed);
        true
    }

    fn lock_endpoint(&self) -> MutexGuard<'_, Endpoint> {
        self.endpoint.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn redirect_target(from: &Url, response: &HttpResponse) -> Option<Url> {
    if !(300..400).contains(&response.status) {
        return None;
    }
    from.join(response.header("location")?).ok()
}
