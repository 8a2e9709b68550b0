//! UnregisterBroker (64), version 0. A standalone server's only broker is running, and so can't be
//! unregistered. Any other id gets BROKER_ID_NOT_REGISTERED.

use kafka_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use kafka_protocol::messages::unregister_broker_response::UnregisterBrokerResponse;

use crate::broker::api::text;
use crate::broker::state::Shared;
use crate::wire::error::ErrorCode;

/// Answers a request.
pub fn respond(shared: &Shared, request: &UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    let id = request.broker_id.0;
    let (error, message) = if id == shared.node.0 {
        let message = format!("Broker ID {id} is running, and is the only broker");
        (ErrorCode::InvalidRequest, message)
    } else {
        let message = format!("Broker ID {id} is not currently registered");
        (ErrorCode::BrokerIdNotRegistered, message)
    };
    UnregisterBrokerResponse::default()
        .with_error_code(error.to_wire())
        .with_error_message(Some(text(&message)))
}
