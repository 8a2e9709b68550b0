//! SaslAuthenticate (36), versions 0 to 2. Outside a login, the request gets ILLEGAL_SASL_STATE.
//! The requests of a login never get here; see `broker::login`.

use kafka_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;

use crate::broker::api::text;
use crate::wire::error::ErrorCode;

/// Kafka's message. Kafka counts every client of a listener without SASL as authenticated.
const MESSAGE: &str = "SaslAuthenticate request received after successful authentication";

/// Refuses a request, whatever credentials it has.
pub fn respond() -> SaslAuthenticateResponse {
    SaslAuthenticateResponse::default()
        .with_error_code(ErrorCode::IllegalSaslState.to_wire())
        .with_error_message(Some(text(MESSAGE)))
}
