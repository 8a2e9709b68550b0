//! Storage without a server: Kafka's formats, the partition log, its three disks, the engine.
//!
//! `scripts/test core` builds this without the feature `server`, so a module that needs the
//! broker's settings or a coordinator is gated.

#[cfg(feature = "server")]
#[path = "../support/archives.rs"]
mod archives;
mod batches;
mod checklist;
mod compaction;
mod disks;
mod embedded;
mod engine;
mod following;
mod format_golden;
#[cfg(feature = "server")]
mod golden;
mod histories;
mod index_checks;
mod journal_segment_syncs;
mod many_readers;
#[path = "../support/mounting.rs"]
mod mounting;
#[path = "../support/panics.rs"]
mod panics;
mod partition_log;
mod probe;
mod programs;
mod recovery;
#[path = "../support/refusal.rs"]
mod refusal;
mod reopening;
mod ring;
mod rolls;
mod runtime;
mod simulation;
#[path = "../support/size.rs"]
mod size;
#[path = "../support/skip.rs"]
mod skip;
mod store;
mod support;
mod tiering;
#[cfg(feature = "server")]
mod transaction_state;
