//! CreateDelegationToken (38), Renew (39), Expire (40) and Describe (41): answered as by a broker
//! without `delegation.token.secret.key`. Monitoring guesses a broker's version from these keys.

use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenResponse,
    ExpireDelegationTokenResponse, RenewDelegationTokenResponse,
};

use crate::broker::api::text;
use crate::net::ConnectionInfo;
use crate::security::principal::ANONYMOUS;
use crate::wire::error::ErrorCode;

const NO_TIME: i64 = -1;

/// Names the owner and the requester, and no token.
pub fn create(
    connection: &ConnectionInfo,
    request: CreateDelegationTokenRequest,
    version: i16,
) -> CreateDelegationTokenResponse {
    let principal = connection.principal();
    let (kind, name) = principal.split_once(':').unwrap_or_default();
    let owner = request.owner_principal_type.zip(request.owner_principal_name);
    let owner = owner.filter(|it| !it.1.is_empty()).unwrap_or((text(kind), text(name)));
    let (code, time) = refusal(connection);
    let (kind, name) = if version < 3 { ("", "") } else { (kind, name) };
    CreateDelegationTokenResponse::default()
        .with_error_code(code)
        .with_principal_type(owner.0)
        .with_principal_name(owner.1)
        .with_token_requester_principal_type(text(kind))
        .with_token_requester_principal_name(text(name))
        .with_issue_timestamp_ms(time)
        .with_expiry_timestamp_ms(time)
        .with_max_timestamp_ms(time)
}

/// Renews nothing.
pub fn renew(connection: &ConnectionInfo) -> RenewDelegationTokenResponse {
    let (code, time) = refusal(connection);
    RenewDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(time)
}

/// Ends nothing.
pub fn expire(connection: &ConnectionInfo) -> ExpireDelegationTokenResponse {
    let (code, time) = refusal(connection);
    ExpireDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(time)
}

/// Lists nothing.
pub fn describe(connection: &ConnectionInfo) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse::default().with_error_code(refusal(connection).0)
}

/// The error, and what stands for a time beside it: Kafka's broker and controller differ in that.
fn refusal(connection: &ConnectionInfo) -> (i16, i64) {
    match &*connection.principal() {
        ANONYMOUS => (ErrorCode::DelegationTokenRequestNotAllowed.to_wire(), NO_TIME),
        _ => (ErrorCode::DelegationTokenAuthDisabled.to_wire(), 0),
    }
}
