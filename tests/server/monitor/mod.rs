//! Tests of the metrics, the status page, `top` and the log.

mod cluster_verdict;
mod deletions;
mod forward_commands;
mod forwarding;
mod group_offsets;
mod lag;
mod lag_causes;
pub mod limits;
pub mod monitoring;
mod printed_commands;
mod unread;
mod watching;
