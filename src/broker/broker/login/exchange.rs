//! Exchanges the tokens of each SASL mechanism. A refused client gets Kafka's message, which is the
//! same for a wrong password and an unknown user. The real cause goes to the log.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::steps::LoginContext;
use crate::broker::listeners::jwks::Jwks;
use crate::broker::listeners::mechanisms::{Enabled, Passwords, Verifier};
use crate::broker::metadata::settings::Settings;
use crate::net::Revocation;
use crate::security::jwt::{Claims, TokenError};
use crate::security::principal::ANONYMOUS;
use crate::security::scram::{self, Challenge, Scram};
use crate::security::{quoted, unix_seconds};
use crate::tasks;

const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// The token that the client has to send next.
pub enum Exchange {
    /// The first token of any mechanism.
    First,
    /// The response to a SCRAM challenge. An unknown user has no revocation.
    Proof(Box<Challenge>, Option<Revocation>),
    /// A client that has been told why its OAuth token is invalid acknowledges that, and is refused
    /// only then (RFC 7628).
    Acknowledgement,
}

/// The server's response to a token that it does not refuse.
pub struct TokenResponse {
    /// The token for the client.
    pub reply: String,
    /// The authenticated user, or `None` if the client has to send another token.
    pub user: Option<User>,
}

pub struct User {
    pub name: String,
    /// The remaining lifetime of the user's credential, if that expires.
    pub valid_for: Option<Duration>,
    /// The flag of the user's credential, if that can be deleted.
    pub revocation: Option<Revocation>,
}

/// The refusal of a login.
pub struct Denial {
    /// The cause, for the log.
    pub reason: String,
    /// The message for the client.
    pub message: String,
}

/// The first message of OAUTHBEARER.
struct BearerMessage<'a> {
    /// The user as whom the client wants to act, if it names one.
    authorization_id: Option<String>,
    token: &'a str,
}

impl User {
    fn without_expiry(name: &str) -> User {
        User { name: name.to_owned(), valid_for: None, revocation: None }
    }
}

impl Exchange {
    /// Handles the client's next token.
    pub async fn step(
        &mut self,
        LoginContext { broker, connection, .. }: LoginContext<'_>,
        enabled: &Enabled,
        token: &[u8],
    ) -> Result<TokenResponse, Denial> {
        let invalid = |reason: &str| {
            let prefix = if &*connection.principal() == ANONYMOUS { "" } else { "re-" };
            let message = format!(
                "Authentication failed during {prefix}authentication due to invalid credentials \
                 with SASL mechanism {}",
                enabled.mechanism.name()
            );
            Denial { reason: reason.to_owned(), message }
        };
        let token = str::from_utf8(token).map_err(|_| invalid("the token is not UTF-8"))?;

        match (&*self, &enabled.verifier) {
            (Exchange::First, Verifier::Passwords(passwords)) => {
                let name = verify_plain(passwords, token)?;
                Ok(TokenResponse { reply: String::new(), user: Some(User::without_expiry(name)) })
            }
            (Exchange::First, Verifier::Credentials(scram)) => {
                broker.served().await;
                let settings = broker.image().settings().clone();
                let challenge = challenge(&settings, *scram, token).map_err(invalid)?;
                let revocation = settings.revocation(&challenge.credential);
                let reply = challenge.message.clone();
                *self = Exchange::Proof(Box::new(challenge), revocation);
                Ok(TokenResponse { reply, user: None })
            }
            (Exchange::Proof(challenge, revocation), _) => {
                let name = &challenge.credential.user;
                let refused = |why| invalid(&format!("user {}: {why}", quoted(name)));
                let reply = challenge.verify(token).map_err(refused)?;
                if revocation.as_ref().is_some_and(Revocation::is_revoked) {
                    return Err(refused("it was deleted during the login"));
                }
                let user = User { revocation: revocation.clone(), ..User::without_expiry(name) };
                Ok(TokenResponse { reply, user: Some(user) })
            }
            (Exchange::First, Verifier::Tokens(jwks)) => {
                let message = parse_bearer(token).ok_or_else(|| invalid("no bearer token"))?;
                match verify_jwt(jwks.clone(), message.token.to_owned()).await {
                    Ok(claims) => {
                        let user = user_of(claims, message.authorization_id)?;
                        Ok(TokenResponse { reply: String::new(), user: Some(user) })
                    }
                    Err(error) => {
                        // The cause is logged now, because some clients never acknowledge.
                        broker.log_client_fault(|| {
                            format!("{}: OAUTHBEARER: {error}", connection.peer)
                        });
                        *self = Exchange::Acknowledgement;
                        Ok(TokenResponse { reply: INVALID_TOKEN.to_owned(), user: None })
                    }
                }
            }
            (Exchange::Acknowledgement, _) => Err(Denial {
                reason: "invalid token".to_owned(),
                message: INVALID_TOKEN.to_owned(),
            }),
        }
    }
}

/// Checks the token of PLAIN, `[authorization id] NUL user NUL password`, and returns the user.
fn verify_plain<'a>(passwords: &Passwords, token: &'a str) -> Result<&'a str, Denial> {
    let parts: Vec<_> = token.splitn(4, '\0').collect();
    let [authorization_id, user, password] = parts[..] else {
        let message =
            format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", parts.len());
        return Err(Denial { reason: message.clone(), message });
    };

    let why = if user.is_empty() {
        "username not specified"
    } else if password.is_empty() {
        "password not specified"
    } else if !passwords.has(user, password) {
        "Invalid username or password"
    } else if !authorization_id.is_empty() && authorization_id != user {
        "Client requested an authorization id that is different from username"
    } else {
        return Ok(user);
    };
    let reason = format!("user {}: {why}", quoted(user));
    Err(Denial { reason, message: format!("Authentication failed: {why}") })
}

/// Creates the SCRAM challenge for a client's first message. An unknown user is challenged too,
/// with a decoy credential. Kafka refuses such a user here, which reveals which users exist.
fn challenge(
    settings: &Settings,
    scram: Scram,
    first_message: &str,
) -> Result<Challenge, &'static str> {
    let credentials = settings.credentials();
    Challenge::new(scram, first_message, &scram::random_word(), |user| {
        let model = credentials.values().find(|credential| credential.mechanism == scram.code());
        let decoy = scram.decoy(user, model);
        credentials.get(&(user.to_owned(), scram.code())).cloned().unwrap_or(decoy)
    })
}

/// Parses `n,[a=user],^Aauth=Bearer token^A[name=value^A ...]^A`, where `^A` is the byte 1.
fn parse_bearer(message: &str) -> Option<BearerMessage<'_>> {
    let (authorization, pairs) = message.strip_prefix("n,")?.split_once(",\x01")?;
    let authorization_id = if authorization.is_empty() {
        None
    } else {
        let escaped_id = authorization.strip_prefix("a=")?;
        Some(scram::unescaped(escaped_id)?)
    };

    let mut pairs = pairs.strip_suffix("\x01\x01")?.split('\x01');
    let auth = pairs.find_map(|pair| pair.strip_prefix("auth="))?;
    let (scheme, token) = auth.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return None;
    }
    Some(BearerMessage { authorization_id, token: token.trim_start() })
}

/// Verifies a token on another thread. Only one is verified at a time, so a flood of tokens
/// occupies at most one thread.
async fn verify_jwt(jwks: Arc<Jwks>, token: String) -> Result<Claims, TokenError> {
    static ONE_AT_A_TIME: Semaphore = Semaphore::const_new(1);
    let _permit = ONE_AT_A_TIME.acquire().await;
    let outcome = tasks::spawn_blocking(move || jwks.verify(&token)).await;
    outcome.unwrap_or(Err(TokenError::Malformed))
}

/// The user of a verified token. The client may not act as another user.
fn user_of(claims: Claims, authorization_id: Option<String>) -> Result<User, Denial> {
    let Claims { subject, expires } = claims;
    if let Some(other) = authorization_id
        && other != subject
    {
        let message = format!(
            "Authentication failed: Client requested an authorization id ({other}) that is \
             different from the token's principal name ({subject})"
        );
        return Err(Denial { reason: quoted(&message), message });
    }
    let seconds = (expires - unix_seconds()).try_into().unwrap_or(0);
    Ok(User { name: subject, valid_for: Some(Duration::from_secs(seconds)), revocation: None })
}
