//! Enforces the order of a login's frames, which is the same for all mechanisms.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    ApiVersionsResponse, MetadataResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};

use super::exchange::{Denial, Exchange, TokenResponse, User};
use crate::broker::api::{api_versions, sasl_handshake};
use crate::broker::listeners::Listener;
use crate::broker::state::BrokerShard;
use crate::logger;
use crate::net::{Admission, ConnectionInfo};
use crate::security::protocol::Mechanism;
use crate::security::quoted;
use crate::wire::admin::AdminRequest::{SaslAuthenticate, SaslHandshake};
use crate::wire::control::{self, Request, encode};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::{self, RequestHeader};
use crate::wire::versions::{self, api};

/// The longest session is ten years. Clients count in nanoseconds, and would overflow on a token
/// that never expires.
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The largest request that is decoded before a login, apart from SASL tokens.
const REQUEST_BYTES_MAX: usize = 8 << 10;

/// The state of a connection's logins.
#[derive(Default)]
pub struct Login {
    stage: LoginStep,
    /// The index, among the listener's mechanisms, of the one with which a login has succeeded.
    successful_mechanism: Option<usize>,
    /// The time at which the last re-authentication began.
    pub renewed_at: Option<Instant>,
}

#[derive(Default)]
enum LoginStep {
    /// The client may send ApiVersions or SaslHandshake.
    #[default]
    Start,
    /// ApiVersions has been served, so SaslHandshake has to follow.
    AfterApiVersions,
    /// The handshake has succeeded, and the client sends tokens.
    Tokens(Box<Attempt>),
}

/// A login between its handshake and its last token.
struct Attempt {
    /// The index of the mechanism among the listener's.
    mechanism: usize,
    /// Whether the tokens come as bare frames, and not in SaslAuthenticate.
    is_bare: bool,
    exchange: Exchange,
}

/// The shard, the listener and the connection on which a login takes place.
#[derive(Clone, Copy)]
pub struct LoginContext<'a> {
    pub broker: &'a BrokerShard,
    pub listener: &'a Listener,
    pub connection: &'a ConnectionInfo,
}

/// The reason why a login ends its connection.
pub enum LoginFailure {
    /// The connection is closed at once, without a response.
    Malformed(String),
    /// The connection is closed after the listener's delay, and after `last_frame` has been sent.
    Denied { reason: String, last_frame: Option<Bytes> },
}

impl From<WireError> for LoginFailure {
    fn from(error: WireError) -> LoginFailure {
        LoginFailure::Malformed(format!("before the login: {error}"))
    }
}

impl Login {
    /// Handles the client's next frame, and returns the response frame.
    pub async fn step(
        &mut self,
        context: LoginContext<'_>,
        frame: BytesMut,
    ) -> Result<Bytes, LoginFailure> {
        let may_ask_versions = match std::mem::take(&mut self.stage) {
            LoginStep::Tokens(attempt) => return self.handle_token(context, attempt, frame).await,
            LoginStep::Start => true,
            LoginStep::AfterApiVersions => false,
        };

        let is_expected = match frame::peek(&frame) {
            Some((api::API_VERSIONS, _)) => may_ask_versions,
            Some((api::SASL_HANDSHAKE, _)) => true,
            _ => false,
        };
        if !is_expected || REQUEST_BYTES_MAX < frame.len() {
            return Err(LoginFailure::Malformed(format!(
                "listener {} wants a SASL login first; the client's security.protocol probably \
                 lacks SASL",
                context.listener.name
            )));
        }
        self.handle_request(context, frame)
    }

    /// Serves ApiVersions or SaslHandshake.
    fn handle_request(
        &mut self,
        context: LoginContext<'_>,
        frame: BytesMut,
    ) -> Result<Bytes, LoginFailure> {
        let (header, body) = frame::split(frame)?;
        let RequestHeader { api_key, version, .. } = header;
        if api_key == api::API_VERSIONS && !versions::is_supported(api_key, version) {
            return Ok(control::api_versions_unsupported(header.correlation_id)?);
        }

        match decode(&header, body)? {
            Request::ApiVersions(request) => {
                let response = api_versions::respond(context.broker, &request, &header);
                let is_served = response.error_code == 0;
                self.stage = if is_served { LoginStep::AfterApiVersions } else { LoginStep::Start };
                Ok(encode(&header, response)?)
            }
            Request::Admin(SaslHandshake(request)) => {
                self.handshake(context.listener, &header, &request.mechanism)
            }
            _ => unreachable!("the key was one of the two"),
        }
    }

    /// Begins an attempt with the mechanism that the client has named.
    fn handshake(
        &mut self,
        listener: &Listener,
        header: &RequestHeader,
        requested: &str,
    ) -> Result<Bytes, LoginFailure> {
        let names = || listener.mechanisms.iter().map(|enabled| enabled.mechanism.name());
        let response =
            SaslHandshakeResponse::default().with_mechanisms(names().map(Into::into).collect());
        let Some(mechanism) = names().position(|name| name == requested) else {
            let response = response.with_error_code(ErrorCode::UnsupportedSaslMechanism.to_wire());
            let reason = format!("{} is not in sasl.enabled.mechanisms", quoted(requested));
            let last_frame = Some(encode(header, response)?);
            return Err(LoginFailure::Denied { reason, last_frame });
        };

        let is_bare = header.version == 0;
        let attempt = Attempt { mechanism, is_bare, exchange: Exchange::First };
        self.stage = LoginStep::Tokens(Box::new(attempt));
        Ok(encode(header, response)?)
    }

    async fn handle_token(
        &mut self,
        context: LoginContext<'_>,
        mut attempt: Box<Attempt>,
        frame: BytesMut,
    ) -> Result<Bytes, LoginFailure> {
        if self.successful_mechanism.is_some_and(|earlier| earlier != attempt.mechanism) {
            let reason = "it has changed its mechanism".to_owned();
            return Err(LoginFailure::Denied { reason, last_frame: None });
        }

        let (header, token) = if attempt.is_bare {
            (None, frame.freeze())
        } else {
            let (header, token) = decode_token(frame)?;
            (Some(header), token)
        };

        let enabled = &context.listener.mechanisms[attempt.mechanism];
        let refuse = |Denial { reason, message }| {
            enabled.failures.count();
            let response = SaslAuthenticateResponse::default()
                .with_error_code(ErrorCode::SaslAuthenticationFailed.to_wire())
                .with_error_message(Some(message.into()));
            let last_frame = header.as_ref().and_then(|header| encode(header, response).ok());
            let reason = format!("{}: {reason}", enabled.mechanism.name());
            LoginFailure::Denied { reason, last_frame }
        };
        let TokenResponse { reply, user } =
            attempt.exchange.step(context, enabled, &token).await.map_err(refuse)?;

        let mut lifetime_ms = 0;
        match user {
            Some(user) => {
                lifetime_ms = self.admit(context, enabled.mechanism, &user).map_err(refuse)?;
                self.successful_mechanism = Some(attempt.mechanism);
                enabled.successes.count();
            }
            None => self.stage = LoginStep::Tokens(attempt),
        }
        Ok(encode_token(header.as_ref(), reply, lifetime_ms)?)
    }

    /// Admits the user to the APIs. Returns the session's lifetime in milliseconds, or 0 if the
    /// session does not expire.
    fn admit(
        &self,
        context: LoginContext<'_>,
        mechanism: Mechanism,
        user: &User,
    ) -> Result<i64, Denial> {
        let LoginContext { broker, listener, connection } = context;
        let old_principal = connection.principal();
        let principal = format!("User:{}", user.name);
        if self.successful_mechanism.is_some() && *old_principal != principal {
            let message = format!(
                "Cannot change principals during re-authentication from {}: User.{}",
                old_principal.replacen(':', ".", 1),
                user.name
            );
            return Err(Denial { reason: quoted(&message), message });
        }

        let config = broker.config();
        let settings = config.of_listener(&listener.name).of_mechanism(mechanism);
        let lifetime = session_lifetime(settings.number("connections.max.reauth.ms"), user);

        logger::info!("{} is {} by {}", connection.peer, quoted(&principal), mechanism.name());
        connection.set_principal(principal.into());
        connection.set_revocation(user.revocation.clone());
        let Some(lifetime) = lifetime else {
            connection.admit(Admission::Granted);
            return Ok(0);
        };
        connection.admit(Admission::Until(Instant::now() + lifetime));
        Ok(lifetime.as_millis().try_into().expect("it was clamped"))
    }
}

/// The shorter of the listener's limit and the credential's lifetime, or `None` if there is
/// neither. A `reauth_ms` of 0 means no limit.
fn session_lifetime(reauth_ms: u64, user: &User) -> Option<Duration> {
    let lifetime = if reauth_ms == 0 {
        user.valid_for?
    } else {
        let limit = Duration::from_millis(reauth_ms);
        user.valid_for.map_or(limit, |valid_for| valid_for.min(limit))
    };
    Some(lifetime.clamp(Duration::from_millis(1), LIFETIME_MAX))
}

fn decode(header: &RequestHeader, body: BytesMut) -> Result<Request, WireError> {
    versions::check(header.api_key, header.version)?;
    control::decode(header, body)
}

/// Extracts the token from a SaslAuthenticate request. Any other request fails the login, and gets
/// ILLEGAL_SASL_STATE if it is of an API that clients use while they connect.
fn decode_token(frame: BytesMut) -> Result<(RequestHeader, Bytes), LoginFailure> {
    let (header, body) = frame::split(frame)?;
    let denied = |last_frame| LoginFailure::Denied {
        reason: "another request came instead of a token".to_owned(),
        last_frame,
    };

    // A client that has not logged in must not reach the decoders of the other APIs.
    let may_decode = match header.api_key {
        api::SASL_AUTHENTICATE => true,
        api::API_VERSIONS | api::SASL_HANDSHAKE | api::METADATA => body.len() <= REQUEST_BYTES_MAX,
        _ => false,
    };
    if !may_decode {
        return Err(denied(None));
    }

    let code = ErrorCode::IllegalSaslState.to_wire();
    let response = match decode(&header, body)? {
        Request::Admin(SaslAuthenticate(request)) => return Ok((header, request.auth_bytes)),
        Request::Admin(SaslHandshake(_)) => encode(&header, sasl_handshake::respond()),
        Request::ApiVersions(_) => {
            encode(&header, ApiVersionsResponse::default().with_error_code(code))
        }
        Request::Metadata(request) => {
            let refused = MetadataResponseTopic::default().with_error_code(code);
            let topics = request.topics.into_iter().flatten();
            let topics = topics.map(|topic| refused.clone().with_name(topic.name)).collect();
            encode(&header, MetadataResponse::default().with_topics(topics).with_error_code(code))
        }
        _ => return Err(denied(None)),
    };
    Err(denied(response.ok()))
}

/// Encodes the server's token as a SaslAuthenticate response, or as a bare frame if there is no
/// request header.
fn encode_token(
    header: Option<&RequestHeader>,
    reply: String,
    lifetime_ms: i64,
) -> Result<Bytes, WireError> {
    let Some(header) = header else {
        let length = u32::try_from(reply.len()).expect("replies are short");
        return Ok([&length.to_be_bytes(), reply.as_bytes()].concat().into());
    };
    let response = SaslAuthenticateResponse::default()
        .with_auth_bytes(reply.into())
        .with_session_lifetime_ms(if header.version == 0 { 0 } else { lifetime_ms });
    encode(header, response)
}
