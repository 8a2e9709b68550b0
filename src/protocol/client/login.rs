//! The client's side of SASL, and logging in again before a session ends (KIP-368).

use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinHandle;

use super::connection::Connection;
use super::error::ClientError;
use super::security::Credentials;
use crate::security::protocol::Mechanism;
use crate::security::scram::{self, Scram};
use crate::tasks;
use crate::wire::error::ErrorCode;

/// A login that has to be repeated.
pub(super) struct Session {
    /// This clone has no session, so that the login's own requests don't wait for the login.
    connection: Connection,
    credentials: Arc<Credentials>,
    renew_at: Option<Instant>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("renew_at", &self.renew_at).finish_non_exhaustive()
    }
}

/// Returns the error for a client without SASL if the listener requires a login. Such a listener
/// hangs up on ordinary requests, but names its mechanisms when asked for one that it lacks.
pub(super) async fn demand(connection: &Connection) -> Result<Option<ClientError>, ClientError> {
    let offered = connection.ask(&SaslHandshakeRequest::default()).await?.mechanisms;
    if offered.is_empty() {
        return Ok(None);
    }
    Ok(Some(ClientError::Refused {
        what: format!("connecting to {}", connection.address()),
        code: ErrorCode::SaslAuthenticationFailed.to_wire(),
        message: format!("the listener wants a SASL login, by one of {offered:?}"),
    }))
}

type SessionGuard = OwnedMutexGuard<Session>;

impl Session {
    /// Logs in. Returns `None` if the login never expires.
    pub async fn begin(
        connection: Connection,
        credentials: Arc<Credentials>,
    ) -> Result<Option<Arc<Mutex<Session>>>, ClientError> {
        let mut session = Session { connection, credentials, renew_at: None };
        session.log_in().await?;
        if session.renew_at.is_none() {
            return Ok(None);
        }
        Ok(Some(Arc::new(Mutex::new(session))))
    }

    /// Locks the session for sending a request. Logs in again first if the session is about to end.
    pub async fn turn(session: Arc<Mutex<Session>>) -> Result<SessionGuard, ClientError> {
        let turn = session.lock_owned().await;
        if turn.renew_at.is_none_or(|at| Instant::now() < at) {
            return Ok(turn);
        }
        let connection = turn.connection.clone();
        Session::renew(turn).await.map_err(|_| connection.lost())?
    }

    /// Logs in again in a separate task, so that a cancelled caller leaves no login half done.
    fn renew(mut turn: SessionGuard) -> JoinHandle<Result<SessionGuard, ClientError>> {
        tasks::spawn(async move { turn.log_in().await.map(|()| turn) })
    }

    async fn log_in(&mut self) -> Result<(), ClientError> {
        let last = match &*self.credentials {
            Credentials::Password { scram: None, user, password } => {
                self.handshake(Mechanism::Plain).await?;
                self.token(format!("\0{user}\0{password}")).await?
            }
            Credentials::Password { scram: Some(scram), user, password } => {
                self.scram(*scram, user, password.clone()).await?
            }
            Credentials::Token(tokens) => {
                let outcome = self.bearer(tokens.message().await?).await;
                if let Err(ClientError::Refused { .. }) = outcome {
                    tokens.forget().await;
                }
                outcome?
            }
            Credentials::GivenToken(token) => {
                self.bearer(format!("n,,\x01auth=Bearer {token}\x01\x01")).await?
            }
        };
        self.renew_at = match u64::try_from(last.session_lifetime_ms) {
            Ok(0) | Err(_) => None,
            // The login is repeated after four fifths of the session's lifetime.
            Ok(lifetime_ms) => {
                Instant::now().checked_add(Duration::from_millis(lifetime_ms) / 5 * 4)
            }
        };
        Ok(())
    }

    async fn scram(
        &self,
        scram: Scram,
        user: &str,
        password: String,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        self.handshake(Mechanism::Scram(scram)).await?;
        let first = scram::client_first(user, &scram::random_word());
        let challenge = self.token(first.clone()).await?.auth_bytes;
        let prove =
            move || scram::client_final(scram, &password, &first, str::from_utf8(&challenge).ok()?);
        let proved = tasks::spawn_blocking(prove).await.ok().flatten();
        let (proof, expected) = proved.ok_or_else(|| self.failure("the challenge is unsound"))?;
        let last = self.token(proof).await?;
        if last.auth_bytes != expected {
            return Err(
                self.failure("the broker does not know the password; it may be an impostor")
            );
        }
        Ok(last)
    }

    async fn bearer(&self, message: String) -> Result<SaslAuthenticateResponse, ClientError> {
        self.handshake(Mechanism::OAuthBearer).await?;
        let last = self.token(message).await?;
        if !last.auth_bytes.is_empty() {
            self.token("\x01".to_owned()).await?;
            return Err(self.failure("the token is refused"));
        }
        Ok(last)
    }

    async fn handshake(&self, mechanism: Mechanism) -> Result<(), ClientError> {
        let request = SaslHandshakeRequest::default().with_mechanism(mechanism.name().into());
        let response = self.connection.ask(&request).await?;
        let message = match response.mechanisms.as_slice() {
            [] => "the listener takes no login; see security.protocol".to_owned(),
            offered => format!("the listener offers {offered:?}; see sasl.mechanism"),
        };
        ClientError::check_message(response.error_code, Some(&message), || self.what())
    }

    async fn token(&self, token: String) -> Result<SaslAuthenticateResponse, ClientError> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
        let response = self.connection.ask(&request).await?;
        ClientError::check_message(response.error_code, response.error_message.as_deref(), || {
            self.what()
        })?;
        Ok(response)
    }

    fn what(&self) -> String {
        format!("logging in at {}", self.connection.address())
    }

    fn failure(&self, why: &str) -> ClientError {
        let code = ErrorCode::SaslAuthenticationFailed.to_wire();
        ClientError::Refused { what: self.what(), code, message: why.to_owned() }
    }
}
