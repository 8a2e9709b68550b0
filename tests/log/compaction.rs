//! Compaction: rounds over whole logs, on every disk, with a crash at every step. What Kafka's
//! cleaner left is compared in `tests/data/golden`.

pub mod history;
mod items;
mod random;
pub mod rounds;
mod topic;
mod turns;
