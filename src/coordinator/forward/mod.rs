//! The decisions of a forwarder, which copies partitions to another cluster: the *hub*.
//!
//! Each partition has its own producer id at the hub, and one batch in flight:
//!
//! 1. Read from the position, and choose the batch's end.
//! 2. Commit the position with a *plan*: that end, and the batch's producer id and sequence.
//! 3. Send the batch. Until there is an answer, send the same records with the same numbers.
//! 4. Commit the end as the position, together with the next plan if there is one.
//!
//! Kafka recognizes a duplicate by its numbers and never by its content. So **the numbers of a plan
//! never name other records**. Whenever a plan is given up, and for each new plan after a start,
//! the partition takes a new producer id.
//!
//! The layer `forwarder` does the reading, committing and sending. This module is not a stable
//! interface.

mod position;

mod retry;

mod window;

mod sizing;

mod partition;

#[cfg(test)]
mod simulation;

pub use partition::{Answer, Commit, Contents, LogBounds, Outcome, Partition, Rules, Selection};
pub use position::{Place, Producer, hub_partition, metadata_of_reset};
pub use retry::Retry;
pub use sizing::SizeLimits;
pub use window::{Flight, Window};
