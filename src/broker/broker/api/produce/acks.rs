//! What the response to a batch waits for.
//!
//! | acks | the batch has to be | refused with |
//! |---|---|---|
//! | 0, 1; any in standalone mode | stored here | |
//! | all, in a cluster | below the high watermark | 19 before the append, 20 after it |
//!
//! A leadership that ends first makes either error 6.

use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::wire::error::ErrorCode;
use crate::wire::produce::PartitionResponse;

const ALL: i16 = -1;

/// What a request asks of its batches.
#[derive(Clone, Copy)]
pub enum Acks {
    Stored,
    Replicated,
}

impl Acks {
    pub fn of(broker: &BrokerShard, acks: i16) -> Acks {
        if acks == ALL && broker.is_member() { Acks::Replicated } else { Acks::Stored }
    }

    /// Before the append.
    pub fn check(self, broker: &BrokerShard, location: Location) -> Result<(), ErrorCode> {
        match self {
            Acks::Stored => Ok(()),
            Acks::Replicated => broker.check_min_isr(location),
        }
    }
}

/// The response to a batch that [`Acks::check`] has refused.
pub fn refusal(broker: &BrokerShard, location: Location, code: ErrorCode) -> PartitionResponse {
    let message = broker.with_leadership(location, |it| {
        let size = it.isr().count();
        let least = it.min_isr();
        format!("replicas in sync: {size}, and acks=all needs {least} (min.insync.replicas)")
    });
    PartitionResponse {
        message,
        ..PartitionResponse::refused(location.partition.0.cast_signed(), code)
    }
}
