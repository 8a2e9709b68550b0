//! `uringlog forward`.

use clap::{Args, Subcommand};

use super::clients::{Server, parse_partition, parse_topic};
use crate::format::names::TopicName;
use crate::query::time::Span;
use crate::units::PartitionId;

/// `uringlog forward`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Forward {
    /// Show each partition's backlog and hub partition, and each problem.
    ///
    /// Connect to the gateway, not to its hub. With ACLs, you need Describe on the cluster.
    Status(Server),
    /// Wait until the hub has all records.
    ///
    /// Stop the producers first. The forwarder also verifies that the hub still has what it has
    /// acknowledged. The exit status is 0 only if no record waits. With ACLs, you need Describe on
    /// the cluster.
    Drain {
        /// Give up after so long: 90s, 15m, 2h.
        #[arg(long, value_name = "SPAN", default_value = "10m")]
        timeout: Span,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Give up the record at which a partition is stuck.
    ///
    /// If the forwarder's position is at another offset, nothing changes and the exit status is 1.
    /// A batch that cannot be read is skipped as a whole. With ACLs, you need Alter on the cluster,
    /// and Read on the topic and on the group uringlog-forward.
    Skip(Skip),
}

/// `uringlog forward skip`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Skip {
    /// The gateway's topic.
    #[arg(value_parser = parse_topic)]
    pub topic: TopicName,
    /// Its partition.
    #[arg(long, short, value_name = "P", value_parser = parse_partition, default_value = "0")]
    pub partition: PartitionId,
    /// The record's offset, as the problem names it.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    pub offset: i64,
    /// Only show what would be skipped.
    #[arg(long)]
    pub dry_run: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}
