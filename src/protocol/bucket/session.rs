//! Temporary keys, and the time at which they are renewed.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use rusty_s3::Credentials;

use super::error::AttemptError;
use super::retry::Retries;
use super::transport::HttpResponse;

/// Temporary keys. The times are the wall clock's, which also advances while a host is suspended.
pub struct Session {
    pub keys: Credentials,
    renew_at: SystemTime,
    expires_at: SystemTime,
}

impl Session {
    /// The lifetime is measured on the clock of the `response`, because ours may be wrong.
    pub fn issued(
        keys: Credentials,
        expiry: Timestamp,
        response: &HttpResponse,
        now: SystemTime,
    ) -> Self {
        let issued_at = response.date().unwrap_or_else(Timestamp::now);
        let seconds = expiry.as_second() - issued_at.as_second();
        let lifetime = Duration::from_secs(seconds.try_into().unwrap_or(0));
        Session::new(keys, now, now + lifetime)
    }

    /// Returns the session, or a new one after half of its lifetime. While `issue` fails, a valid
    /// session stays in use, and the next try comes after half of the time that is left.
    pub fn renewed(
        session: Option<Session>,
        now: SystemTime,
        retries: &Retries,
        issue: &dyn Fn() -> Result<Session, AttemptError>,
    ) -> Result<Session, AttemptError> {
        match session {
            Some(session) if now < session.renew_at => Ok(session),
            Some(Session { keys, expires_at, .. }) if now < expires_at => {
                Ok(issue().unwrap_or_else(|_| Session::new(keys, now, expires_at)))
            }
            _ => retries.run(&mut |_| issue()),
        }
    }

    fn new(keys: Credentials, now: SystemTime, expires_at: SystemTime) -> Session {
        let left = expires_at.duration_since(now).unwrap_or_default();
        Session { keys, renew_at: now + left / 2, expires_at }
    }
}
