//! The order of a login's frames, whatever its mechanism.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    ApiVersionsResponse, MetadataResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};

use super::exchange::{Denial, Exchange, User};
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

/// Ten years. Clients count in nanoseconds, and would overflow on a token that is good for ever.
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The largest request that is decoded before a login, apart from SASL tokens.
const REQUEST_BYTES_MAX: usize = 8 << 10;

/// What a connection remembers of its logins.
#[derive(Default)]
pub struct Login {
    stage: LoginStep,
    /// The place among the listener's of the mechanism that has succeeded.
    proved_by: Option<usize>,
    /// When it last began to log in again.
    pub renewed: Option<Instant>,
}

#[derive(Default)]
enum LoginStep {
    #[default]
    Start,
    /// ApiVersions has been answered.
    Greeted,
    Tokens(Box<Attempt>),
}

struct Attempt {
    mechanism: usize,
    is_bare: bool,
    exchange: Exchange,
}

#[derive(Clone, Copy)]
pub struct Visit<'a> {
    pub broker: &'a BrokerShard,
    pub listener: &'a Listener,
    pub connection: &'a ConnectionInfo,
}

/// Why the connection ends.
pub enum LoginFailure {
    /// At once, without a word.
    Malformed(String),
    /// After the delay, with this last frame.
    Denied(String, Option<Bytes>),
}

impl From<WireError> for LoginFailure {
    fn from(error: WireError) -> LoginFailure {
        LoginFailure::Malformed(format!("before the login: {error}"))
    }
}

impl Login {
    /// The frame that answers this one.
    pub async fn step(&mut self, visit: Visit<'_>, frame: BytesMut) -> Result<Bytes, LoginFailure> {
        match (std::mem::take(&mut self.stage), frame::peek(&frame)) {
            (LoginStep::Tokens(attempt), _) => self.token(visit, attempt, frame).await,
            (LoginStep::Start, Some((api::API_VERSIONS, _)))
            | (_, Some((api::SASL_HANDSHAKE, _)))
                if frame.len() <= REQUEST_BYTES_MAX =>
            {
                self.opening(visit, frame)
            }
            _ => Err(LoginFailure::Malformed(format!(
                "listener {} wants a SASL login first; the client's security.protocol probably \
                 lacks SASL",
                visit.listener.name
            ))),
        }
    }

    fn opening(&mut self, visit: Visit<'_>, frame: BytesMut) -> Result<Bytes, LoginFailure> {
        let (header, body) = frame::split(frame)?;
        let RequestHeader { api_key, version, .. } = header;
        if api_key == api::API_VERSIONS && !versions::is_supported(api_key, version) {
            return Ok(control::api_versions_unsupported(header.correlation_id)?);
        }
        let name = match decode(&header, body)? {
            Request::ApiVersions(request) => {
                let response = api_versions::respond(visit.broker, &request, version);
                self.stage =
                    if response.error_code == 0 { LoginStep::Greeted } else { LoginStep::Start };
                return Ok(encode(&header, response)?);
            }
            Request::Admin(SaslHandshake(request)) => request.mechanism,
            _ => unreachable!("the key was one of the two"),
        };
        let names = || visit.listener.mechanisms.iter().map(|it| it.mechanism.name());
        let response =
            SaslHandshakeResponse::default().with_mechanisms(names().map(Into::into).collect());
        let Some(mechanism) = names().position(|it| it == name.as_str()) else {
            let response = response.with_error_code(ErrorCode::UnsupportedSaslMechanism.to_wire());
            let reason = format!("{} is not in sasl.enabled.mechanisms", quoted(&name));
            return Err(LoginFailure::Denied(reason, Some(encode(&header, response)?)));
        };
        let attempt = Attempt { mechanism, is_bare: version == 0, exchange: Exchange::First };
        self.stage = LoginStep::Tokens(Box::new(attempt));
        Ok(encode(&header, response)?)
    }

    async fn token(
        &mut self,
        visit: Visit<'_>,
        mut attempt: Box<Attempt>,
        frame: BytesMut,
    ) -> Result<Bytes, LoginFailure> {
        if self.proved_by.is_some_and(|before| before != attempt.mechanism) {
            return Err(LoginFailure::Denied("it has changed its mechanism".to_owned(), None));
        }
        let (header, token) = if attempt.is_bare { (None, frame.freeze()) } else { unwrap(frame)? };
        let enabled = &visit.listener.mechanisms[attempt.mechanism];
        let refuse = |Denial { reason, message }| {
            enabled.failures.count();
            let response = SaslAuthenticateResponse::default()
                .with_error_code(ErrorCode::SaslAuthenticationFailed.to_wire())
                .with_error_message(Some(message.into()));
            let frame = header.as_ref().and_then(|header| encode(header, response).ok());
            LoginFailure::Denied(format!("{}: {reason}", enabled.mechanism.name()), frame)
        };
        let (reply, user) = attempt.exchange.step(visit, enabled, &token).await.map_err(refuse)?;
        let mut lifetime_ms = 0;
        match user {
            Some(user) => {
                lifetime_ms = self.admit(visit, enabled.mechanism, &user).map_err(refuse)?;
                self.proved_by = Some(attempt.mechanism);
                enabled.successes.count();
            }
            None => self.stage = LoginStep::Tokens(attempt),
        }
        Ok(wrap(header.as_ref(), reply, lifetime_ms)?)
    }

    /// Lets the user in, and says for how many milliseconds; 0 is for ever.
    fn admit(&self, visit: Visit<'_>, mechanism: Mechanism, user: &User) -> Result<i64, Denial> {
        let Visit { broker, listener, connection } = visit;
        let before = connection.principal();
        let principal = format!("User:{}", user.name);
        if self.proved_by.is_some() && *before != principal {
            let message = format!(
                "Cannot change principals during re-authentication from {}: User.{}",
                before.replacen(':', ".", 1),
                user.name
            );
            return Err(Denial { reason: quoted(&message), message });
        }
        let config = broker.config();
        let settings = config.of_listener(&listener.name).of_mechanism(mechanism);
        let most = Some(settings.number("connections.max.reauth.ms")).filter(|ms| *ms != 0);
        let lifetime = most.map(Duration::from_millis).into_iter().chain(user.valid_for).min();
        let lifetime = lifetime.map(|it| it.clamp(Duration::from_millis(1), LIFETIME_MAX));
        logger::info!("{} is {} by {}", connection.peer, quoted(&principal), mechanism.name());
        connection.set_principal(principal.into());
        connection
            .admit(lifetime.map_or(Admission::Granted, |it| Admission::Until(Instant::now() + it)));
        Ok(lifetime.unwrap_or_default().as_millis().try_into().expect("it was clamped"))
    }
}

fn decode(header: &RequestHeader, body: BytesMut) -> Result<Request, WireError> {
    versions::check(header.api_key, header.version)?;
    control::decode(header, body)
}

/// The token in a SaslAuthenticate.
fn unwrap(frame: BytesMut) -> Result<(Option<RequestHeader>, Bytes), LoginFailure> {
    let (header, body) = frame::split(frame)?;
    let denied =
        |frame| LoginFailure::Denied("another request came instead of a token".to_owned(), frame);
    // The decoders of the other APIs are not for strangers.
    let is_decoded = match header.api_key {
        api::API_VERSIONS | api::SASL_HANDSHAKE | api::METADATA => body.len() <= REQUEST_BYTES_MAX,
        other => other == api::SASL_AUTHENTICATE,
    };
    let code = ErrorCode::IllegalSaslState.to_wire();
    let response = match is_decoded.then(|| decode(&header, body)).transpose()? {
        Some(Request::Admin(SaslAuthenticate(it))) => return Ok((Some(header), it.auth_bytes)),
        Some(Request::Admin(SaslHandshake(_))) => encode(&header, sasl_handshake::respond()),
        Some(Request::ApiVersions(_)) => {
            encode(&header, ApiVersionsResponse::default().with_error_code(code))
        }
        Some(Request::Metadata(request)) => {
            let refused = MetadataResponseTopic::default().with_error_code(code);
            let topics = request.topics.into_iter().flatten();
            let topics = topics.map(|it| refused.clone().with_name(it.name)).collect();
            encode(&header, MetadataResponse::default().with_topics(topics).with_error_code(code))
        }
        _ => return Err(denied(None)),
    };
    Err(denied(response.ok()))
}

fn wrap(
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
