//! Authenticates requests against a listener's SASL mechanisms: passwords by HTTP Basic, and tokens
//! by Bearer.
//!
//! Every request carries its credentials, and hashing a SCRAM password takes milliseconds. So
//! logins are cached. A cached login is valid until its password changes or its token expires.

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
    Scram(ScramRecord),
    Token {
        expires: i64,
        verified: Instant,
    },
}

enum Credentials {
    Password { user: String, password: String },
    Token(String),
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
    kept: Mutex<HashMap<Vec<u8>, Arc<Login>>>,
    /// Lets one password be verified at a time. A flood of guesses then takes one thread, and
    /// delays nobody who is logged in.
    passwords: Arc<Semaphore>,
    tokens: Arc<Semaphore>,
    complaints: Mutex<Complaints>,
}

impl Login {
    /// Creates a login that never expires, for a client that needs no credentials.
    pub fn lasting(principal: &str) -> Arc<Login> {
        Arc::new(Login { principal: principal.into(), proof: Proof::Lasting })
    }

    /// Whether the login is still valid: its password is unchanged, or its token has not expired.
    pub fn holds(&self, broker: &InProcess) -> bool {
        match &self.proof {
            Proof::Lasting => true,
            Proof::Scram(record) => {
                let place = (record.user.clone(), record.mechanism);
                broker.settings().credentials().get(&place) == Some(record)
            }
            Proof::Token { expires, .. } => unix_seconds() < *expires,
        }
    }

    /// Fails with 401 if the login is no longer valid.
    pub fn check(&self, broker: &InProcess) -> Result<(), RestError> {
        let ended = || RestError::unauthorized("the password has changed, or the token expired");
        self.holds(broker).then_some(()).ok_or_else(ended)
    }
}

impl Logins {
    pub fn new(broker: InProcess) -> Logins {
        Logins {
            broker,
            key: hmac::Key::new(hmac::HMAC_SHA256, scram::random_word().as_bytes()),
            kept: Mutex::default(),
            passwords: Arc::new(Semaphore::new(1)),
            tokens: Arc::new(Semaphore::new(1)),
            complaints: Mutex::default(),
        }
    }

    /// Whether requests need credentials. If not, `Authorization` is ignored.
    pub fn are_demanded(&self) -> bool {
        !self.broker.listener().mechanisms.is_empty()
    }

    /// The values of `WWW-Authenticate`.
    pub fn challenges(&self) -> impl Iterator<Item = HeaderValue> {
        let basic = self.first(false).map(|_| "Basic realm=\"uringlog\", charset=\"UTF-8\"");
        let bearer = self.first(true).map(|_| "Bearer realm=\"uringlog\"");
        basic.into_iter().chain(bearer).map(HeaderValue::from_static)
    }

    /// Authenticates a request by its `Authorization` header.
    pub async fn prove(
        &self,
        headers: &HeaderMap,
        peer: SocketAddr,
    ) -> Result<Arc<Login>, RestError> {
        let offered = headers.get(header::AUTHORIZATION).ok_or_else(|| self.demand())?;
        let digest = self.digest(offered);
        if let Some(login) = self.known(&digest) {
            return Ok(login);
        }
        let credentials = credentials(offered).ok_or_else(|| self.demand())?;
        let is_token = matches!(credentials, Credentials::Token(_));
        let first = self.first(is_token).ok_or_else(|| self.demand())?;
        let queue = if is_token { &self.tokens } else { &self.passwords };
        let busy = || RestError::unavailable("too many logins wait to be verified; try again");
        let waited = tokio::time::timeout(QUEUE_WAIT_MAX, queue.clone().acquire_owned()).await;
        let permit = waited.map_err(|_| busy())?.map_err(|_| busy())?;
        // A shipper's connections all begin at once.
        if let Some(login) = self.known(&digest) {
            return Ok(login);
        }
        let broker = self.broker.clone();
        let verifying = move || (verify(&broker, &credentials, peer), permit);
        let (verified, permit) = tasks::spawn_blocking(verifying).await.map_err(|_| busy())?;
        let verified = verified.map(|login| self.keep(digest, login));
        drop(permit);
        let reason = match verified {
            Ok(login) => return Ok(login),
            Err(reason) => reason,
        };
        first.failures.count();
        self.complain(|| format!("{peer}: login failed at the REST port: {reason}"));
        tokio::time::sleep(self.broker.listener().policy.refusal_delay).await;
        // The same words for an unknown user and a wrong password; the cause is in the log.
        let what = if is_token { "token" } else { "user name or password" };
        Err(RestError::unauthorized(format!("the login failed: invalid {what}")))
    }

    /// Returns the credentials for other brokers of a request that was admitted as `login`. A login
    /// by client certificate has none, because only the client has the private key.
    pub fn identity(&self, login: &Login, headers: &HeaderMap, tls: &Security) -> Option<Identity> {
        if !self.are_demanded() {
            let anonymous = Identity { security: tls.clone(), digest: Vec::new() };
            return (&*login.principal == ANONYMOUS).then_some(anonymous);
        }
        let offered = headers.get(header::AUTHORIZATION)?;
        let scram = match &login.proof {
            Proof::Scram(record) => Scram::of_code(record.mechanism),
            Proof::Lasting | Proof::Token { .. } => None,
        };
        let security = match credentials(offered)? {
            Credentials::Password { user, password } => tls.with_password(scram, user, password),
            Credentials::Token(token) => tls.with_token(token),
        };
        Some(Identity { security, digest: self.digest(offered) })
    }

    fn digest(&self, offered: &HeaderValue) -> Vec<u8> {
        hmac::sign(&self.key, offered.as_bytes()).as_ref().to_vec()
    }

    /// Logs a warning, subject to a rate limit.
    pub fn complain(&self, line: impl FnOnce() -> String) {
        self.complaints.lock().unwrap_or_else(PoisonError::into_inner).write(Instant::now(), line);
    }

    /// The listener's first mechanism for tokens, or for passwords.
    fn first(&self, for_tokens: bool) -> Option<&Enabled> {
        let mut all = self.broker.listener().mechanisms.iter();
        all.find(|it| matches!(it.verifier, Verifier::Tokens(_)) == for_tokens)
    }

    fn demand(&self) -> RestError {
        let basic = self.first(false).map(|_| "a user and password by Basic (curl -u USER)");
        let bearer = self.first(true).map(|_| "a token by Bearer");
        let ways = Vec::from_iter(basic.into_iter().chain(bearer)).join(", or ");
        RestError::unauthorized(format!("this port wants a login: {ways}"))
    }

    fn known(&self, digest: &[u8]) -> Option<Arc<Login>> {
        let login = self.kept().get(digest).cloned()?;
        let is_old =
            matches!(login.proof, Proof::Token { verified, .. } if TOKEN_KEPT < verified.elapsed());
        (!is_old && login.holds(&self.broker)).then_some(login)
    }

    fn keep(&self, digest: Vec<u8>, login: Login) -> Arc<Login> {
        let mut kept = self.kept();
        let login = Arc::new(login);
        if LOGINS_KEPT_MAX <= kept.len() {
            kept.clear();
        }
        kept.insert(digest, login.clone());
        login
    }

    fn kept(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Arc<Login>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn credentials(offered: &HeaderValue) -> Option<Credentials> {
    let (scheme, rest) = offered.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Token(rest.trim().to_owned()));
    }
    let pair =
        STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    // Python's `requests` and older clients send Latin-1.
    let pair = String::from_utf8(pair)
        .unwrap_or_else(|it| it.into_bytes().into_iter().map(char::from).collect());
    let (user, password) = pair.split_once(':')?;
    Some(Credentials::Password { user: user.to_owned(), password: password.to_owned() })
}

/// Tries the credentials with each mechanism of the listener, which takes milliseconds. The error
/// text is for the log.
fn verify(broker: &InProcess, offered: &Credentials, peer: SocketAddr) -> Result<Login, String> {
    for enabled in &broker.listener().mechanisms {
        let proved = match (offered, &enabled.verifier) {
            (Credentials::Password { user, password }, Verifier::Passwords(known)) => {
                let is_right = !password.is_empty() && known.has(user, password);
                is_right.then(|| (user.clone(), Proof::Lasting))
            }
            (Credentials::Password { user, password }, Verifier::Credentials(scram)) => {
                let record = matching_record(broker, *scram, user, password);
                record.map(|it| (user.clone(), Proof::Scram(it)))
            }
            (Credentials::Token(token), Verifier::Tokens(jwks)) => {
                let claims = jwks.verify(token).map_err(|it| it.to_string())?;
                // The allowed skew lets it pass above, but a session ends at this time too.
                if claims.expires <= unix_seconds() {
                    return Err("the token has expired".to_owned());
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
        Credentials::Password { user, .. } => {
            format!("user {}: invalid user name or password", quoted(user))
        }
        Credentials::Token(_) => "no token is taken".to_owned(),
    })
}

/// Returns the user's SCRAM record if the password matches. The password of an unknown user is
/// hashed too, so that the response time doesn't reveal which users exist.
fn matching_record(
    broker: &InProcess,
    scram: Scram,
    user: &str,
    password: &str,
) -> Option<ScramRecord> {
    let settings = broker.settings();
    let known = settings.credentials();
    let decoy = scram.decoy(user, known.values().find(|it| it.mechanism == scram.code()));
    let record = known.get(&(user.to_owned(), scram.code())).cloned().unwrap_or(decoy);
    let (stored_key, _) = scram.keys(&scram.salted(password, &record.salt, record.iterations));
    bool::from(stored_key.as_slice().ct_eq(record.stored_key.as_slice())).then_some(record)
}
