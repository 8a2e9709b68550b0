//! Authenticates requests against a listener's SASL mechanisms: passwords by HTTP Basic, and tokens
//! by Bearer.
//!
//! Every request carries its credentials, and hashing a SCRAM password takes milliseconds. So
//! logins are cached. A cached login is valid until its password changes or its token expires.
//! A request that was admitted goes on after a change of the password, but not after a deletion.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;

use super::error::RestError;
use crate::broker::listeners::mechanisms::{Enabled, Verifier};
use crate::broker::metadata::errors::Complaints;
use crate::client::Security;
use crate::format::kraft_users::ScramRecord;
use crate::logger;
use crate::net::Revocation;
use crate::security::principal::ANONYMOUS;
use crate::security::scram::{self, Scram};
use crate::security::{quoted, unix_seconds};
use crate::server::in_process::InProcess;
use crate::tasks;

/// The capacity of the login cache. A full cache is cleared.
const LOGINS_KEPT_MAX: usize = 4096;

/// The time after which a cached token is verified again, since its key may have been withdrawn.
const TOKEN_KEPT: Duration = Duration::from_secs(10);

/// The longest time that a login waits in the queue for verification.
const QUEUE_WAIT_MAX: Duration = Duration::from_secs(3);

/// An authenticated principal, and the proof that its validity depends on.
pub(super) struct Login {
    pub principal: Arc<str>,
    proof: Proof,
}

enum Proof {
    /// A proof that can't change while the server runs: a certificate, a PLAIN password, or none.
    Lasting,
    /// The user's SCRAM record at the time of the login. A new password replaces the record, and a
    /// deletion sets the flag.
    Scram(ScramRecord, Revocation),
    Token {
        /// The token's expiry in seconds since 1970.
        expires: i64,
        verified: Instant,
    },
}

enum Credentials {
    Password { user: String, password: String },
    Token(String),
}

/// The kinds of [`Credentials`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum CredentialKind {
    Password,
    Token,
}

/// The cause of a failed login. It goes to the log, never to the client.
#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error("user {}: invalid user name or password", quoted(.user))]
    WrongPassword { user: String },
    /// The token's verifier has refused it, with this message.
    #[error("{0}")]
    InvalidToken(String),
    #[error("the token has expired")]
    ExpiredToken,
    #[error("no token is taken")]
    NoTokenMechanism,
}

/// The credentials with which the port logs in at other brokers. They are the caller's, never this
/// broker's.
#[derive(Clone)]
pub(super) struct Identity {
    pub security: Security,
    /// A keyed hash of the credentials, by which links are pooled.
    pub digest: Vec<u8>,
}

/// Verifies credentials and caches the successful logins.
pub(super) struct Logins {
    broker: InProcess,
    /// The key for hashing credentials. It is random, so that the cached hashes are of no use for
    /// guessing passwords elsewhere.
    key: hmac::Key,
    /// The successful logins, by the keyed hash of their `Authorization` header.
    cache: Mutex<HashMap<Vec<u8>, Arc<Login>>>,
    /// Lets one password be verified at a time. A flood of guesses then takes one thread, and
    /// delays nobody who is logged in.
    password_queue: Arc<Semaphore>,
    /// Lets one token be verified at a time.
    token_queue: Arc<Semaphore>,
    /// The rate limiter of warnings in the log.
    complaints: Mutex<Complaints>,
}

impl Login {
    /// Creates a login that never expires, for a client that needs no credentials.
    pub fn lasting(principal: &str) -> Arc<Login> {
        Arc::new(Login { principal: principal.into(), proof: Proof::Lasting })
    }

    /// Fails with 401 if the user has been deleted, or the token has expired.
    pub fn check(&self) -> Result<(), RestError> {
        match &self.proof {
            Proof::Scram(_, revocation) if revocation.is_revoked() => {
                Err(RestError::unauthorized("the user has been deleted"))
            }
            Proof::Token { expires, .. } if *expires <= unix_seconds() => {
                Err(RestError::unauthorized("the token has expired"))
            }
            Proof::Lasting | Proof::Scram(..) | Proof::Token { .. } => Ok(()),
        }
    }

    /// The time since the user was deleted, or `None` if that has not happened.
    pub fn deleted_for(&self) -> Option<Duration> {
        let Proof::Scram(_, revocation) = &self.proof else { return None };
        revocation.age()
    }

    /// Whether the user's password has changed since this login.
    fn has_old_password(&self, broker: &InProcess) -> bool {
        let Proof::Scram(record, _) = &self.proof else { return false };
        let key = (record.user.clone(), record.mechanism);
        broker.settings().credentials().get(&key) != Some(record)
    }
}

impl Logins {
    pub fn new(broker: InProcess) -> Logins {
        Logins {
            broker,
            key: hmac::Key::new(hmac::HMAC_SHA256, scram::random_word().as_bytes()),
            cache: Mutex::default(),
            password_queue: Arc::new(Semaphore::new(1)),
            token_queue: Arc::new(Semaphore::new(1)),
            complaints: Mutex::default(),
        }
    }

    /// Whether requests need credentials. If not, `Authorization` is ignored.
    pub fn are_required(&self) -> bool {
        !self.broker.listener().mechanisms.is_empty()
    }

    /// The values of `WWW-Authenticate`.
    pub fn challenges(&self) -> impl Iterator<Item = HeaderValue> {
        let basic = self
            .accepts(CredentialKind::Password)
            .then_some("Basic realm=\"uringlog\", charset=\"UTF-8\"");
        let bearer = self.accepts(CredentialKind::Token).then_some("Bearer realm=\"uringlog\"");
        basic.into_iter().chain(bearer).map(HeaderValue::from_static)
    }

    /// Authenticates a request by its `Authorization` header.
    pub async fn authenticate(
        &self,
        headers: &HeaderMap,
        peer: SocketAddr,
    ) -> Result<Arc<Login>, RestError> {
        let offered = headers.get(header::AUTHORIZATION).ok_or_else(|| self.login_required())?;
        let digest = self.digest(offered);
        if let Some(login) = self.cached_login(&digest) {
            return Ok(login);
        }

        let credentials = parse_credentials(offered).ok_or_else(|| self.login_required())?;
        let kind = match credentials {
            Credentials::Password { .. } => CredentialKind::Password,
            Credentials::Token(_) => CredentialKind::Token,
        };
        let mechanism = self.first_mechanism(kind).ok_or_else(|| self.login_required())?;

        let queue = match kind {
            CredentialKind::Password => &self.password_queue,
            CredentialKind::Token => &self.token_queue,
        };
        let busy = || RestError::unavailable("too many logins wait to be verified; try again");
        let acquired = tokio::time::timeout(QUEUE_WAIT_MAX, queue.clone().acquire_owned()).await;
        let Ok(Ok(permit)) = acquired else { return Err(busy()) };
        // A log shipper opens all its connections at once, so another request may have verified the
        // same credentials during the wait.
        if let Some(login) = self.cached_login(&digest) {
            return Ok(login);
        }

        // The permit goes to the other thread and back. So it stays taken during the verification
        // even if this request is cancelled, and afterwards until the login is in the cache.
        let broker = self.broker.clone();
        let verifying = move || (verify(&broker, &credentials, peer), permit);
        let (outcome, permit) = tasks::spawn_blocking(verifying).await.map_err(|_| busy())?;
        let reason = match outcome {
            Ok(login) => return Ok(self.add_to_cache(digest, login)),
            Err(reason) => reason,
        };
        drop(permit);

        mechanism.failures.count();
        self.warn_rate_limited(|| format!("{peer}: login failed at the REST port: {reason}"));
        tokio::time::sleep(self.broker.listener().policy.refusal_delay).await;
        // An unknown user and a wrong password get the same message. Only the log has the cause.
        let what = match kind {
            CredentialKind::Password => "user name or password",
            CredentialKind::Token => "token",
        };
        Err(RestError::unauthorized(format!("the login failed: invalid {what}")))
    }

    /// Returns the credentials for other brokers of a request that was admitted as `login`. A login
    /// by client certificate has none, because only the client has the private key.
    pub fn identity(&self, login: &Login, headers: &HeaderMap, tls: &Security) -> Option<Identity> {
        if !self.are_required() {
            let anonymous = Identity { security: tls.clone(), digest: Vec::new() };
            return (&*login.principal == ANONYMOUS).then_some(anonymous);
        }
        let offered = headers.get(header::AUTHORIZATION)?;
        let scram = match &login.proof {
            Proof::Scram(record, _) => Scram::of_code(record.mechanism),
            Proof::Lasting | Proof::Token { .. } => None,
        };
        let security = match parse_credentials(offered)? {
            Credentials::Password { user, password } => tls.with_password(scram, user, password),
            Credentials::Token(token) => tls.with_token(token),
        };
        Some(Identity { security, digest: self.digest(offered) })
    }

    fn digest(&self, offered: &HeaderValue) -> Vec<u8> {
        hmac::sign(&self.key, offered.as_bytes()).as_ref().to_vec()
    }

    /// Logs a warning, subject to a rate limit.
    pub fn warn_rate_limited(&self, line: impl FnOnce() -> String) {
        self.complaints.lock().unwrap_or_else(PoisonError::into_inner).write(Instant::now(), line);
    }

    /// Returns the listener's first mechanism that verifies this kind of credentials.
    fn first_mechanism(&self, kind: CredentialKind) -> Option<&Enabled> {
        self.broker.listener().mechanisms.iter().find(|mechanism| match mechanism.verifier {
            Verifier::Tokens(_) => kind == CredentialKind::Token,
            _ => kind == CredentialKind::Password,
        })
    }

    fn accepts(&self, kind: CredentialKind) -> bool {
        self.first_mechanism(kind).is_some()
    }

    /// Returns the 401 for a request without usable credentials.
    fn login_required(&self) -> RestError {
        let mut ways = Vec::new();
        if self.accepts(CredentialKind::Password) {
            ways.push("a user and password by Basic (curl -u USER)");
        }
        if self.accepts(CredentialKind::Token) {
            ways.push("a token by Bearer");
        }
        RestError::unauthorized(format!("this port wants a login: {}", ways.join(", or ")))
    }

    /// Returns the cached login, unless it is no longer valid or is due to be verified again.
    fn cached_login(&self, digest: &[u8]) -> Option<Arc<Login>> {
        let login = self.cache().get(digest).cloned()?;
        if let Proof::Token { verified, .. } = login.proof
            && TOKEN_KEPT < verified.elapsed()
        {
            return None;
        }
        (login.check().is_ok() && !login.has_old_password(&self.broker)).then_some(login)
    }

    fn add_to_cache(&self, digest: Vec<u8>, login: Login) -> Arc<Login> {
        let mut cache = self.cache();
        let login = Arc::new(login);
        if LOGINS_KEPT_MAX <= cache.len() {
            cache.clear();
        }
        cache.insert(digest, login.clone());
        login
    }

    fn cache(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Arc<Login>>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Parses the value of an `Authorization` header.
fn parse_credentials(offered: &HeaderValue) -> Option<Credentials> {
    let (scheme, payload) = offered.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Token(payload.trim().to_owned()));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }

    let bytes = STANDARD.decode(payload.trim()).ok()?;
    let text = match String::from_utf8(bytes) {
        Ok(text) => text,
        // Python's `requests` and older clients send Latin-1.
        Err(error) => error.into_bytes().into_iter().map(char::from).collect(),
    };
    let (user, password) = text.split_once(':')?;
    Some(Credentials::Password { user: user.to_owned(), password: password.to_owned() })
}

/// Tries the credentials with each mechanism of the listener, which takes milliseconds.
fn verify(
    broker: &InProcess,
    offered: &Credentials,
    peer: SocketAddr,
) -> Result<Login, LoginError> {
    for enabled in &broker.listener().mechanisms {
        let proved = match (offered, &enabled.verifier) {
            (Credentials::Password { user, password }, Verifier::Passwords(known)) => {
                let is_right = !password.is_empty() && known.has(user, password);
                is_right.then(|| (user.clone(), Proof::Lasting))
            }
            (Credentials::Password { user, password }, Verifier::Credentials(scram)) => {
                prove_password(broker, *scram, user, password).map(|proof| (user.clone(), proof))
            }
            (Credentials::Token(token), Verifier::Tokens(jwks)) => {
                let claims = jwks
                    .verify(token)
                    .map_err(|error| LoginError::InvalidToken(error.to_string()))?;
                // The verifier tolerates clock skew, but a login ends exactly at the expiry.
                if claims.expires <= unix_seconds() {
                    return Err(LoginError::ExpiredToken);
                }
                let proof = Proof::Token { expires: claims.expires, verified: Instant::now() };
                Some((claims.subject, proof))
            }
            _ => None,
        };
        if let Some((user, proof)) = proved {
            let principal = format!("User:{user}");
            let mechanism = enabled.mechanism.name();
            enabled.successes.count();
            logger::info!("{peer} is {} by {mechanism} at the REST port", quoted(&principal));
            return Ok(Login { principal: principal.into(), proof });
        }
    }
    Err(match offered {
        Credentials::Password { user, .. } => LoginError::WrongPassword { user: user.clone() },
        Credentials::Token(_) => LoginError::NoTokenMechanism,
    })
}

/// Returns a proof if the password matches the user's SCRAM record. The password of an unknown user
/// is hashed too, so that the response time doesn't reveal which users exist.
fn prove_password(broker: &InProcess, scram: Scram, user: &str, password: &str) -> Option<Proof> {
    let settings = broker.settings();
    let records = settings.credentials();
    let similar_record = records.values().find(|record| record.mechanism == scram.code());
    let decoy = scram.decoy(user, similar_record);
    let record = records.get(&(user.to_owned(), scram.code())).cloned().unwrap_or(decoy);

    let salted_password = scram.salted(password, &record.salt, record.iterations);
    let (stored_key, _) = scram.keys(&salted_password);
    let is_match = bool::from(stored_key.as_slice().ct_eq(record.stored_key.as_slice()));
    // The user may have been deleted while the password was hashed.
    let revocation = settings.revocation(&record).filter(|flag| !flag.is_revoked())?;
    is_match.then_some(Proof::Scram(record, revocation))
}
