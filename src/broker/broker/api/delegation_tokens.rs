//! CreateDelegationToken (38), Renew (39), Expire (40) and Describe (41). All are refused, as by a
//! Kafka broker without `delegation.token.secret.key`. They are advertised because monitoring tools
//! guess a broker's version from these API keys.

use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenResponse,
    ExpireDelegationTokenResponse, RenewDelegationTokenResponse,
};

use crate::broker::api::text;
use crate::net::ConnectionInfo;
use crate::security::principal::ANONYMOUS;
use crate::wire::error::ErrorCode;

const NO_TIME: i64 = -1;

/// First version of CreateDelegationToken whose response names the requester.
const REQUESTER_FROM: i16 = 3;

/// Refuses to create a token. The response still names the owner and the requester.
pub fn create(
    connection: &ConnectionInfo,
    request: CreateDelegationTokenRequest,
    version: i16,
) -> CreateDelegationTokenResponse {
    let principal = connection.principal();
    let (caller_type, caller_name) = principal.split_once(':').unwrap_or_default();
    let (owner_type, owner_name) =
        match (request.owner_principal_type, request.owner_principal_name) {
            (Some(kind), Some(name)) if !name.is_empty() => (kind, name),
            _ => (text(caller_type), text(caller_name)),
        };

    let refusal = TokenRefusal::of(connection);
    let response = CreateDelegationTokenResponse::default()
        .with_error_code(refusal.code.to_wire())
        .with_principal_type(owner_type)
        .with_principal_name(owner_name)
        .with_issue_timestamp_ms(refusal.timestamp_ms)
        .with_expiry_timestamp_ms(refusal.timestamp_ms)
        .with_max_timestamp_ms(refusal.timestamp_ms);
    if version < REQUESTER_FROM {
        return response;
    }
    response
        .with_token_requester_principal_type(text(caller_type))
        .with_token_requester_principal_name(text(caller_name))
}

/// Refuses to renew a token.
pub fn renew(connection: &ConnectionInfo) -> RenewDelegationTokenResponse {
    let refusal = TokenRefusal::of(connection);
    RenewDelegationTokenResponse::default()
        .with_error_code(refusal.code.to_wire())
        .with_expiry_timestamp_ms(refusal.timestamp_ms)
}

/// Refuses to expire a token.
pub fn expire(connection: &ConnectionInfo) -> ExpireDelegationTokenResponse {
    let refusal = TokenRefusal::of(connection);
    ExpireDelegationTokenResponse::default()
        .with_error_code(refusal.code.to_wire())
        .with_expiry_timestamp_ms(refusal.timestamp_ms)
}

/// Refuses to list tokens.
pub fn describe(connection: &ConnectionInfo) -> DescribeDelegationTokenResponse {
    let refusal = TokenRefusal::of(connection);
    DescribeDelegationTokenResponse::default().with_error_code(refusal.code.to_wire())
}

struct TokenRefusal {
    code: ErrorCode,
    /// The value of the response's time fields. Kafka's broker and its controller differ in it.
    timestamp_ms: i64,
}

impl TokenRefusal {
    fn of(connection: &ConnectionInfo) -> TokenRefusal {
        if &*connection.principal() == ANONYMOUS {
            TokenRefusal {
                code: ErrorCode::DelegationTokenRequestNotAllowed,
                timestamp_ms: NO_TIME,
            }
        } else {
            TokenRefusal { code: ErrorCode::DelegationTokenAuthDisabled, timestamp_ms: 0 }
        }
    }
}
