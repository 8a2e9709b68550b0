//! The ways to get hold of an engine: in this process, as a server, or by its files.

pub mod batches;
pub mod cgroup;
pub mod files;
pub mod library;
pub mod librdkafka;
pub mod reach;
pub mod server;
pub mod sink;
pub mod stored;
pub mod topic;
pub mod usage;
