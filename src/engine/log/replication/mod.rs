//! A log's part in replication: its leader epochs, whether it leads or follows, and its high
//! watermark. A standalone log always leads, and has no follower to wait for.

pub mod epochs;

pub mod high_watermark;

pub(super) mod leadership;
