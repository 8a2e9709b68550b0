//! Storage without a server: Kafka's formats, the partition log, its three disks, the engine.

#[path = "../support/archives.rs"]
mod archives;
mod batches;
mod checklist;
mod compaction;
mod disks;
mod edge;
mod engine;
mod format_golden;
mod golden;
mod histories;
mod journal_settles;
mod partition_log;
mod programs;
mod recovery;
mod reopening;
mod ring;
mod simulation;
mod support;
mod transaction_state;
