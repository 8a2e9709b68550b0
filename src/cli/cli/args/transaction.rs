//! `uringlog transaction`.

use clap::{Args, Subcommand};

use super::clients::{Server, parse_partition, parse_topic};
use crate::format::names::TopicName;
use crate::units::PartitionId;

/// `uringlog transaction`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Transaction {
    /// List open and hanging transactions, oldest first.
    ///
    /// A transaction is hanging if a partition has its records but no coordinator knows it. The age
    /// compares this host's clock with the coordinator's start time. With ACLs, you need Describe
    /// on the transactional ids and Read on the topics.
    #[command(visible_alias = "ls")]
    List(List),
    /// Show the partitions of transactions, and how many offsets they hold back from consumers.
    ///
    /// HELD-BACK counts all offsets from the transaction's first record on, including the records
    /// of other producers. With ACLs, you need the same rights as for `transaction list`.
    Describe {
        /// Their transactional ids; without one, all that have an open transaction.
        #[arg(value_name = "ID")]
        ids: Vec<String>,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Abort an open or hanging transaction.
    ///
    /// Given an id, the coordinator aborts the transaction's records and offset commits, and fences
    /// the producer. The exit status is 0 if the transaction is aborted or none was open, and 1 if
    /// the id is unknown or a commit has already begun. With ACLs, you also need Write on the id.
    ///
    /// For a hanging transaction, pass --topic, --partition and --start-offset. This form rejects a
    /// transaction that a coordinator knows, and needs Alter on the cluster. Use it only if you may
    /// describe all transactional ids, because transactions of hidden ids appear to be hanging.
    #[command(aliases = ["force-terminate", "forceTerminateTransaction"])]
    Abort(Abort),
}

/// `uringlog transaction list`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct List {
    /// Also the transactional ids that have no open transaction.
    #[arg(long, short)]
    pub all: bool,
    /// Only those in this state, such as Ongoing, CompleteAbort or Hanging.
    #[arg(long, value_name = "STATE")]
    pub state: Option<String>,
    /// Only hanging transactions.
    #[arg(long, conflicts_with_all = ["all", "state"])]
    pub hanging: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// `uringlog transaction abort`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Abort {
    /// Its transactional id.
    #[arg(required_unless_present = "topic",
          conflicts_with_all = ["topic", "partition", "start_offset"])]
    pub id: Option<String>,
    /// Topic of a hanging transaction.
    #[arg(long, short, value_parser = parse_topic,
          requires = "partition", requires = "start_offset")]
    pub topic: Option<TopicName>,
    /// Its partition.
    #[arg(long, short, value_name = "P", value_parser = parse_partition, requires = "topic")]
    pub partition: Option<PartitionId>,
    /// Offset of its first record, as list shows it.
    #[arg(long, aliases = ["first-offset", "offset"], value_name = "N", requires = "topic",
          value_parser = clap::value_parser!(i64).range(0..))]
    pub start_offset: Option<i64>,
    /// Only show what would be aborted.
    #[arg(long)]
    pub dry_run: bool,
    /// Abort at once; the default.
    #[arg(long, conflicts_with = "dry_run")]
    pub execute: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}
