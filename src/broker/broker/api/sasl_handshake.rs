//! SaslHandshake (17), versions 0 and 1. Outside a login, the request gets ILLEGAL_SASL_STATE. The
//! requests of a login never get here; see `broker::login`.

use kafka_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;

use crate::wire::error::ErrorCode;

/// Answers a request, whatever mechanism it names.
pub fn respond() -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.to_wire())
}
