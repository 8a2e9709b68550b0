//! The meaning of `acks`: the state that a batch must reach before its response leaves.
//!
//! - With acks=0 or acks=1, and with any value on a standalone server, the batch must be stored on
//!   this broker.
//! - With acks=all in a cluster, the batch must be below the high watermark. If too few replicas
//!   are in sync, it gets NOT_ENOUGH_REPLICAS before the append, and
//!   NOT_ENOUGH_REPLICAS_AFTER_APPEND after it.
//!
//! In both cases the batch gets NOT_LEADER_OR_FOLLOWER if the leadership ends first.

use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::wire::error::ErrorCode;
use crate::wire::produce::PartitionResponse;

const ALL: i16 = -1;

/// The state that a request's batches must reach.
#[derive(Clone, Copy)]
pub enum Acks {
    Stored,
    Replicated,
}

impl Acks {
    pub fn of(broker: &BrokerShard, acks: i16) -> Acks {
        if acks == ALL && broker.is_member() { Acks::Replicated } else { Acks::Stored }
    }

    /// Checks before the append that enough replicas are in sync.
    pub fn check(self, broker: &BrokerShard, location: Location) -> Result<(), ErrorCode> {
        match self {
            Acks::Stored => Ok(()),
            Acks::Replicated => broker.check_min_isr(location),
        }
    }
}

/// The response to a batch that [`Acks::check`] has refused.
pub fn refusal(broker: &BrokerShard, location: Location, code: ErrorCode) -> PartitionResponse {
    let message = broker.with_leadership(location, |leadership| {
        let isr_size = leadership.isr().count();
        let min_isr = leadership.min_isr();
        format!("replicas in sync: {isr_size}, and acks=all needs {min_isr} (min.insync.replicas)")
    });
    PartitionResponse {
        message,
        ..PartitionResponse::refused(location.partition.0.cast_signed(), code)
    }
}
