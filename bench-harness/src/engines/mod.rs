//! Access to an engine: as a library in this process, as a server, or through its files.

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
