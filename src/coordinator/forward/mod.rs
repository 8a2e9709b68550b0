//! The decisions of a forwarder, which copies partitions to another cluster: the *hub*.
//!
//! Each partition has its own producer id at the hub, and one batch in flight:
//!
//! 1. On a new connection, and after a failure, verify that the hub has what it has acknowledged.
//! 2. Read from the position, and choose the batch's end.
//! 3. Commit the position with a *plan*: that end, and the batch's producer id and sequence.
//! 4. Send the batch. Until there is an answer, send the same records with the same numbers.
//! 5. Commit the end as the position, with the answer's *receipt* and the next plan, if any.
//!
//! Kafka recognizes a duplicate by its numbers and never by its content. So **the numbers of a plan
//! never name other records**. Whenever a plan is given up, and for each new plan after a start,
//! the partition takes a new producer id.
//!
//! The layer `forwarder` does the reading, committing and sending, and has the simulation. This
//! module is not a stable interface.

mod numbers;

mod receipts;

mod position;

mod retry;

mod window;

mod sizing;

mod partition;

pub use numbers::{Fingerprint, HubBatch, Place, Producer};
pub use partition::{
    Answer, Contents, Doubt, Finding, HubTopic, Inquiry, LogBounds, Loss, Outcome, Partition,
    Planned, Presence, Rules, Selection, Verdict,
};
pub use position::{Commit, hub_partition, metadata_of_reset};
pub use receipts::{HubLog, Kept, Receipts, Rewind, Search, Suspicion};
pub use retry::Retry;
pub use sizing::SizeLimits;
pub use window::{ANSWER_MS_MAX, Flight, Window};
