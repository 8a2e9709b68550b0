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
    /// The brokers that are to hold them, with commas [default: all].
    #[arg(long, value_name = "IDS", value_delimiter = ',', conflicts_with = "without")]
    pub to: Vec<i32>,
    /// Brokers that are to hold none, whether they run or not.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    pub without: Vec<i32>,
    /// Only this topic; may be repeated [default: all, the brokers' own too].
    #[arg(long, short, value_name = "NAME", value_parser = parse_topic)]
    pub topic: Vec<TopicName>,
    /// Raise min.insync.replicas to this at the end: the cluster's, and that of topics with a lower
    /// one. Until then it is lowered for topics whose producers would be refused meanwhile.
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
