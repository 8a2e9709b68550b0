//! `uringlog cluster rebalance`, `elect` and `unregister`.

use clap::{Args, value_parser};

use super::backup::parse_rate;
use super::clients::{Server, parse_partition, parse_topic};
use crate::format::names::TopicName;
use crate::units::PartitionId;

/// `uringlog cluster rebalance`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Rebalance {
    /// Spread only this topic, whatever else the brokers hold; may be repeated [default: all].
    #[arg(long, short, value_name = "NAME", value_parser = parse_topic)]
    pub topic: Vec<TopicName>,
    /// Comma-separated brokers to move all replicas away from. They need not be running.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    pub without: Vec<i32>,
    /// Brokers whose bytes differ by no more than this count as even.
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = parse_percent)]
    pub tolerance: u8,
    /// Bytes a second that each broker may send, and receive, for the moves: 50MB, 1GiB.
    #[arg(long, value_name = "RATE", value_parser = parse_limit)]
    pub throttle: Option<u64>,
    /// Show all moves, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Don't ask before moving; without a terminal nothing is asked anyway.
    #[arg(long, short)]
    pub yes: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// `uringlog cluster elect`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Elect {
    /// Elect an out-of-sync replica for each partition that has no leader. Records that this
    /// replica lacks are lost, even if they were acknowledged. Requires --topic or --all.
    #[arg(long)]
    pub unclean: bool,
    /// Only this topic.
    #[arg(long, short, value_name = "NAME", value_parser = parse_topic)]
    pub topic: Option<TopicName>,
    /// Only this partition of it.
    #[arg(long, short, value_name = "P", value_parser = parse_partition, requires = "topic")]
    pub partition: Option<PartitionId>,
    /// All topics, which is the default without --unclean.
    #[arg(long, alias = "all-topic-partitions", conflicts_with_all = ["topic", "partition"])]
    pub all: bool,
    /// Show who would be elected and what may be lost, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// `uringlog cluster unregister`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Unregister {
    /// Id of the broker.
    #[arg(value_parser = value_parser!(i32).range(0..))]
    pub id: i32,
    /// Unregister the broker even if it is running or has replicas. The broker stops serving, and
    /// its replicas go offline.
    #[arg(long)]
    pub force: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// Parses a rate that a broker accepts as a limit: from 1 to `i64::MAX` bytes a second.
pub(super) fn parse_limit(text: &str) -> Result<u64, String> {
    match parse_rate(text)? {
        0 => Err("the rate must be above 0".to_owned()),
        rate if i64::try_from(rate).is_err() => Err(format!("the most is {}", i64::MAX)),
        rate => Ok(rate),
    }
}

fn parse_percent(text: &str) -> Result<u8, &'static str> {
    let number = text.strip_suffix('%').unwrap_or(text).trim();
    match number.parse() {
        Ok(percent @ 1..=100) => Ok(percent),
        _ => Err("it must be a whole number from 1 to 100"),
    }
}
