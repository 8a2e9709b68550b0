//! Decides which records leave a log's disk, and removes them: by retention, by a move of the log
//! start, by compaction, or by eviction once a bucket has them.

pub(super) mod log_start;

pub mod retention;

pub(super) mod deletion;

mod freeze;

pub mod compaction;

pub(super) mod tiering;

mod upload_delay;
