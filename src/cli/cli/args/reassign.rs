//! `uringlog cluster reassign`.

use clap::{Args, value_parser};

use super::clients::{Server, parse_topic};
use super::maintenance::parse_limit;
use crate::format::names::TopicName;

/// `uringlog cluster reassign`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Reassign {
    /// How many replicas each partition is to have [default: as many as now].
    #[arg(long, value_name = "N", visible_alias = "replication-factor",
          value_parser = value_parser!(u16).range(1..))]
    pub replicas: Option<u16>,
    /// Comma-separated brokers to place the replicas on [default: all].
    #[arg(long, value_name = "IDS", value_delimiter = ',', conflicts_with = "without")]
    pub to: Vec<i32>,
    /// Comma-separated brokers to move all replicas away from. They need not be running.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    pub without: Vec<i32>,
    /// Only this topic; may be repeated [default: all, including internal topics].
    #[arg(long, short, value_name = "NAME", value_parser = parse_topic)]
    pub topic: Vec<TopicName>,
    /// After the moves, raise min.insync.replicas to N for the cluster and for topics with a lower
    /// value. During the moves, the value is lowered for topics that would otherwise reject writes.
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    pub min_isr: Option<u16>,
    /// Bytes a second that each broker may send, and receive, for the moves: 50MB, 1GiB.
    #[arg(long, value_name = "RATE", value_parser = parse_limit)]
    pub throttle: Option<u64>,
    /// Cancel the moves that are under way, and remove their throttle.
    #[arg(long, conflicts_with_all = ["replicas", "to", "without", "min_isr", "throttle"])]
    pub cancel: bool,
    /// Show the new lists of replicas, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}
