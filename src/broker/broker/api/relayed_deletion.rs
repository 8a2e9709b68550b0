//! The audit lines of a DeleteTopics request that a cluster's controller answers.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{DeleteTopicsResponse, ResponseHeader};
use kafka_protocol::protocol::{Decodable, HeaderVersion};

use super::delete_topics;
use crate::broker::authorization::audit::Author;
use crate::broker::state::BrokerShard;
use crate::net::ConnectionInfo;
use crate::wire::control::{self, Request};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame;

/// A request that is being relayed. The controller may carry it out although no response comes
/// back, so dropping this value logs the topics whose outcome is unknown.
pub(super) struct RelayedDeletion {
    author: Author,
    version: i16,
    /// The names of the existing topics that the request refers to, and that have no outcome yet.
    unanswered: BTreeSet<String>,
}

impl RelayedDeletion {
    /// Notes the topics of a DeleteTopics frame before it is relayed.
    pub fn begin(
        broker: &BrokerShard,
        connection: &ConnectionInfo,
        frame: BytesMut,
    ) -> Result<RelayedDeletion, WireError> {
        let (header, body) = frame::split(frame)?;
        let Request::DeleteTopics(request) = control::decode(&header, body)? else {
            unreachable!("the caller has checked the API key");
        };
        let image = broker.image();
        let requested = delete_topics::requested_topics(request, header.version);
        let existing = requested.iter().filter_map(|state| delete_topics::find(&image, state).ok());
        Ok(RelayedDeletion {
            author: Author::of(connection),
            version: header.version,
            unanswered: existing.map(|topic| topic.name.to_string()).collect(),
        })
    }

    /// Logs the topics that the controller has deleted. `response` begins with its header.
    pub fn log_response(mut self, response: &Bytes) {
        let Some(decoded) = decode(response.clone(), self.version) else { return };
        let mut has_timed_out = false;
        for result in &decoded.responses {
            if result.error_code == ErrorCode::RequestTimedOut.to_wire() {
                has_timed_out = true;
                continue;
            }
            let Some(name) = result.name.as_ref().map(|name| name.as_str()) else { continue };
            self.unanswered.remove(name);
            if result.error_code == ErrorCode::None.to_wire() {
                self.author.log("deleted topic", &name);
            }
        }
        // Only a timeout leaves an outcome unknown. Any other name that remains belongs to a topic
        // that was refused by id, since such a refusal may lack the name.
        if !has_timed_out {
            self.unanswered.clear();
        }
    }
}

impl Drop for RelayedDeletion {
    fn drop(&mut self) {
        for name in &self.unanswered {
            self.author.log("asked, with an unknown outcome, to delete topic", name);
        }
    }
}

fn decode(mut response: Bytes, version: i16) -> Option<DeleteTopicsResponse> {
    ResponseHeader::decode(&mut response, DeleteTopicsResponse::header_version(version)).ok()?;
    control::decode_response(version, BytesMut::from(&response[..])).ok()
}
