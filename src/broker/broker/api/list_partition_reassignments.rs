//! ListPartitionReassignments (46), version 0. A standalone server never has a reassignment in
//! progress, so the list is empty.

use kafka_protocol::messages::ListPartitionReassignmentsResponse;

/// Answers a request, whatever it asks for.
pub fn respond() -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse::default().with_error_message(None)
}
