//! The tokens of each mechanism. A client hears Kafka's words, which are the same for a wrong
//! password and an unknown user; the cause goes to the log.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::steps::Visit;
use crate::broker::listeners::jwks::Jwks;
use crate::broker::listeners::mechanisms::{Enabled, Passwords, Verifier};
use crate::broker::state::BrokerShard;
use crate::security::jwt::{Claims, TokenError};
use crate::security::principal::ANONYMOUS;
use crate::security::scram::{self, Challenge, Scram};
use crate::security::{quoted, unix_seconds};
use crate::tasks;

const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// Which token comes next.
pub enum Exchange {
    First,
    Proof(Box<Challenge>),
    /// RFC 7628: a client that has heard why its token is bad says so, and is refused then.
    Acknowledgement,
}

pub struct User {
    pub name: String,
    /// How long its credential still holds.
    pub valid_for: Option<Duration>,
}

pub struct Denial {
    /// For the log.
    pub reason: String,
    /// For the client.
    pub message: String,
}

impl Exchange {
    /// The reply to a token, and the user when it was the last.
    pub async fn step(
        &mut self,
        Visit { broker, connection, .. }: Visit<'_>,
        enabled: &Enabled,
        token: &[u8],
    ) -> Result<(String, Option<User>), Denial> {
        let invalid = |reason: &str| Denial {
            reason: reason.to_owned(),
            message: format!(
                "Authentication failed during {}authentication due to invalid credentials with \
                 SASL mechanism {}",
                if &*connection.principal() == ANONYMOUS { "" } else { "re-" },
                enabled.mechanism.name()
            ),
        };
        let token = str::from_utf8(token).map_err(|_| invalid("the token is not UTF-8"))?;
        let lasting = |name: &str| Some(User { name: name.to_owned(), valid_for: None });
        match (&*self, &enabled.verifier) {
            (Exchange::First, Verifier::Passwords(known)) => {
                Ok((String::new(), lasting(plain(known, token)?)))
            }
            (Exchange::First, Verifier::Credentials(scram)) => {
                let challenge = challenge(broker, *scram, token).await.map_err(invalid)?;
                let reply = challenge.message.clone();
                *self = Exchange::Proof(Box::new(challenge));
                Ok((reply, None))
            }
            (Exchange::Proof(challenge), _) => {
                let user = &challenge.credential.user;
                let refused = |why| invalid(&format!("user {}: {why}", quoted(user)));
                Ok((challenge.verify(token).map_err(refused)?, lasting(user)))
            }
            (Exchange::First, Verifier::Tokens(jwks)) => {
                let (acts_as, jwt) = bearer(token).ok_or_else(|| invalid("no bearer token"))?;
                match verify(jwks.clone(), jwt.to_owned()).await {
                    Ok(claims) => Ok((String::new(), Some(holder(claims, acts_as)?))),
                    Err(error) => {
                        // Told now: some clients leave without another word.
                        broker.log_client_fault(|| {
                            format!("{}: OAUTHBEARER: {error}", connection.peer)
                        });
                        *self = Exchange::Acknowledgement;
                        Ok((INVALID_TOKEN.to_owned(), None))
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

/// `[authorization id] NUL user NUL password`.
fn plain<'a>(known: &Passwords, token: &'a str) -> Result<&'a str, Denial> {
    let parts: Vec<_> = token.splitn(4, '\0').collect();
    let [acts_as, user, password] = parts[..] else {
        let message =
            format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", parts.len());
        return Err(Denial { reason: message.clone(), message });
    };
    let why = match (user, password) {
        ("", _) => "username not specified",
        (_, "") => "password not specified",
        _ if !known.has(user, password) => "Invalid username or password",
        _ if acts_as.is_empty() || acts_as == user => return Ok(user),
        _ => "Client requested an authorization id that is different from username",
    };
    let reason = format!("user {}: {why}", quoted(user));
    Err(Denial { reason, message: format!("Authentication failed: {why}") })
}

/// An unknown user is challenged too. Kafka refuses it here, which tells who exists.
async fn challenge(
    broker: &BrokerShard,
    scram: Scram,
    first: &str,
) -> Result<Challenge, &'static str> {
    broker.served().await;
    let image = broker.image();
    let known = image.settings().credentials();
    Challenge::new(scram, first, &scram::random_word(), |user| {
        let decoy = scram.decoy(user, known.values().find(|it| it.mechanism == scram.code()));
        known.get(&(user.to_owned(), scram.code())).cloned().unwrap_or(decoy)
    })
}

/// `n,[a=user],^Aauth=Bearer token^A[name=value^A ...]^A`.
fn bearer(message: &str) -> Option<(Option<String>, &str)> {
    let (acts_as, pairs) = message.strip_prefix("n,")?.split_once(",\x01")?;
    let acts_as = match acts_as {
        "" => None,
        named => Some(scram::unescaped(named.strip_prefix("a=")?)?),
    };
    let mut pairs = pairs.strip_suffix("\x01\x01")?.split('\x01');
    let (scheme, token) = pairs.find_map(|it| it.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some((acts_as, token.trim_start()))
}

/// Off the shard, and one at a time: a flood of tokens takes one thread's share and no more.
async fn verify(jwks: Arc<Jwks>, token: String) -> Result<Claims, TokenError> {
    static TURN: Semaphore = Semaphore::const_new(1);
    let _turn = TURN.acquire().await;
    let verified = tasks::spawn_blocking(move || jwks.verify(&token)).await;
    verified.unwrap_or(Err(TokenError::Malformed))
}

fn holder(Claims { subject, expires }: Claims, acts_as: Option<String>) -> Result<User, Denial> {
    if let Some(other) = acts_as.filter(|it| *it != subject) {
        let message = format!(
            "Authentication failed: Client requested an authorization id ({other}) that is \
             different from the token's principal name ({subject})"
        );
        return Err(Denial { reason: quoted(&message), message });
    }
    let seconds = (expires - unix_seconds()).try_into().unwrap_or(0);
    Ok(User { name: subject, valid_for: Some(Duration::from_secs(seconds)) })
}
