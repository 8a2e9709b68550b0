//! A request from the append of its batches to its response.
//!
//! The frame counts against the memory limits of the connection and the shard until its batches are
//! stored, even if the response has left earlier. Otherwise a producer that is faster than the disk
//! would fill the memory.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use smallvec::SmallVec;

use super::pending::{self, Pending, Pendings, WaitLimit};
use super::sent_parts::RequestParts;
use crate::broker::api::leader_hints::Hints;
use crate::broker::state::BrokerShard;
use crate::net::Response;
use crate::wire::produce::{PartitionResponse, ProduceResponse};
use crate::wire::topics::TopicGroups;

/// The facts that decide when and how a request is answered.
#[derive(Clone, Copy)]
pub struct Terms {
    pub version: i16,
    pub correlation_id: i32,
    pub throttle_ms: i32,
    pub acks: i16,
    /// This is `None` with acks=0, where no response waits.
    pub wait_limit: Option<WaitLimit>,
    pub hints: Hints,
}

/// A request whose batches are appended, refused or on their way to other shards.
pub struct Unanswered {
    pub terms: Terms,
    topics: TopicGroups,
    pendings: Pendings,
    /// The number of batches at the start of `pendings` that wait for nothing on this shard.
    due_count: usize,
    /// The batches on other shards.
    parts: RequestParts,
}

impl Unanswered {
    pub fn new(
        terms: Terms,
        topics: TopicGroups,
        pendings: Pendings,
        parts: RequestParts,
    ) -> Unanswered {
        Unanswered { terms, topics, pendings, due_count: 0, parts }
    }

    /// Polls until this shard's batches are due and the other shards have responded.
    pub fn poll_due(&mut self, broker: &BrokerShard, context: &mut Context<'_>) -> Poll<()> {
        for pending in &mut self.pendings[self.due_count..] {
            ready!(pending.poll_due(broker, context));
            self.due_count += 1;
        }
        self.parts.poll_responses(&mut self.pendings, context)
    }

    /// Responds when every batch is due or has timed out.
    pub async fn respond_within_limit(mut self, broker: Rc<BrokerShard>) -> Response {
        if pending::wait(&broker, &mut self.pendings, self.terms.wait_limit).await {
            self.due_count = self.pendings.len();
        }
        poll_fn(|context| self.parts.poll_responses(&mut self.pendings, context)).await;
        self.respond(&broker)
    }

    /// Responds now. The batches that are not due have timed out.
    pub fn respond(self, broker: &Rc<BrokerShard>) -> Response {
        if self.terms.acks == 0 {
            let mut responses = self.pendings.iter().map(Pending::response);
            let failure = responses.find(|response| !response.error.is_none());
            return failure.map_or(Response::Nothing, close_after_failure);
        }
        let has_timed_out = self.due_count < self.pendings.len() || self.parts.has_timed_out();
        match self.encode(broker) {
            Response::Parts(response) if has_timed_out => {
                let broker = broker.clone();
                let memory_released = async move {
                    pending::wait_until_released(&broker, self.pendings).await;
                    self.parts.wait_until_released().await;
                };
                Response::Early(response, Box::pin(memory_released))
            }
            other => other,
        }
    }

    fn encode(&self, broker: &BrokerShard) -> Response {
        let mut partitions: SmallVec<_, 1> = self.pendings.iter().map(Pending::response).collect();
        let nodes = self.terms.hints.for_produce(broker, &self.topics, &mut partitions);
        let response = ProduceResponse {
            version: self.terms.version,
            correlation_id: self.terms.correlation_id,
            topics: &self.topics,
            partitions: &partitions,
            nodes: &nodes,
            throttle_ms: self.terms.throttle_ms,
        };
        match response.encode_sharing(&mut broker.spare.borrow_mut()) {
            Ok(frame) => Response::bytes(frame.freeze()),
            Err(error) => Response::Close(format!("Produce: {error}")),
        }
    }
}

/// Closes the connection, which is the only way to report a failure to a producer with acks=0.
fn close_after_failure(response: PartitionResponse) -> Response {
    let PartitionResponse { index, error, message, .. } = response;
    let detail = message.map_or_else(String::new, |message| format!(": {message}"));
    Response::Close(format!("Produce with acks=0 failed for partition {index}: {error}{detail}"))
}
