//! What the answer to a batch waits for.
//!
//! | acks | the batch has to be | refused with |
//! |---|---|---|
//! | 0, 1; any in standalone mode | stored here | |
//! | all, in a cluster | below the high watermark | 19 before the append, 20 after it |
//!
//! A leadership that ends first makes either error 6.

use std::rc::Rc;

use tokio::time::{Instant, timeout_at};

use super::answers::{accepted, failed, timed_out};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::log::Appended;
use crate::shard::Partition;
use crate::wire::error::ErrorCode;
use crate::wire::produce::PartitionAnswer;

const ALL: i16 = -1;

/// What a request asks of its batches.
#[derive(Clone, Copy)]
pub enum Acks {
    Stored,
    Replicated { deadline: Instant },
}

impl Acks {
    pub fn of(broker: &BrokerShard, acks: i16, deadline: Instant) -> Acks {
        if acks == ALL && broker.is_member() { Acks::Replicated { deadline } } else { Acks::Stored }
    }

    /// Before the append.
    pub fn check(self, broker: &BrokerShard, location: Location) -> Result<(), ErrorCode> {
        match self {
            Acks::Stored => Ok(()),
            Acks::Replicated { .. } => broker.check_min_isr(location),
        }
    }
}

/// The answer to a batch that [`Acks::check`] has refused.
pub fn refusal(broker: &BrokerShard, location: Location, code: ErrorCode) -> PartitionAnswer {
    let message = broker.with_leadership(location, |it| {
        let (size, least) = (it.isr().count(), it.min_isr());
        format!("replicas in sync: {size}, and acks=all needs {least} (min.insync.replicas)")
    });
    PartitionAnswer { message, ..PartitionAnswer::refused(index_of(location), code) }
}

/// Waits for the followers, and gives the answer to a batch that was just appended.
///
/// A request holds its memory until this ends, and the high watermark may stand still for ever. So
/// after the deadline only the disk is waited for.
pub fn replicated(
    broker: &Rc<BrokerShard>,
    location: Location,
    partition: &Partition,
    appended: Appended,
    deadline: Instant,
) -> impl Future<Output = PartitionAnswer> + use<> {
    let committed = partition.wait_for_high_watermark(appended.due);
    let stored = partition.wait_until_stored(appended.due);
    let (broker, index) = (broker.clone(), index_of(location));
    async move {
        let answer = match timeout_at(deadline, committed).await {
            Ok(committed) => committed.map(|()| {
                let error = broker.check_replicated(location).err().unwrap_or(ErrorCode::None);
                PartitionAnswer { error, ..accepted(index, &appended) }
            }),
            Err(_) => stored.await.map(|()| timed_out(index)),
        };
        answer.unwrap_or_else(|error| failed(index, &error))
    }
}

fn index_of(location: Location) -> i32 {
    location.partition.0.cast_signed()
}
