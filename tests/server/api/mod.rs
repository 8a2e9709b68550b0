//! Tests of requests and their responses on a healthy server.

pub mod admin;
mod batches;
mod broker;
mod closing;
pub mod commits;
mod compaction;
mod frames;
pub mod groups;
mod holds;
mod large;
mod many_partitions;
mod minimum_bytes;
pub mod old_formats;
mod one_broker;
mod parked;
mod patterns;
mod producer_ids;
mod requests;
mod sessions;
mod times;
mod topic_ids;
pub mod transactions;
