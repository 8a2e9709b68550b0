//! SaslHandshake (17), versions 0 and 1: out of place (error 34). A login never gets here; see
//! `broker::login`.

use kafka_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;

use crate::wire::error::ErrorCode;

/// Answers a request, whatever mechanism it names.
pub fn respond() -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.to_wire())
}
