//! `uringlog group`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::clients::{Deletion, Server};
use crate::cli::group::selection::Selection;
use crate::query::time::{Span, When};

/// `uringlog group`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Group {
    /// List groups, each with its lag.
    ///
    /// A partition's lag is unknown until the group commits an offset for it. If such a partition
    /// has records, the table shows "-" or a lower bound such as "60+". In JSON, `lag` is then
    /// null, and `known_lag` is the sum over the other partitions.
    #[command(visible_alias = "ls")]
    List {
        /// Only groups in this state, such as Stable or Empty.
        #[arg(long, value_name = "STATE")]
        state: Option<String>,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Show offsets and lag of groups, partition by partition.
    ///
    /// If the cause of a lag is known, it follows the table. While a transaction is open,
    /// LAST-STABLE shows where read_committed consumers stop. A committed offset after the log's
    /// end is shown as "beyond-end". In JSON, that partition has `beyond_end` and a
    /// `reset_command`.
    ///
    /// For a share group, COMMITTED is the start offset, before which all records are finished. LAG
    /// counts the unfinished records, and MEMBER is one of the partition's members.
    Describe {
        /// Names of the groups [default: all].
        groups: Vec<String>,
        /// As Kafka's tool asks for all.
        #[arg(long, hide = true, conflicts_with = "groups")]
        all_groups: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Show who is in a group and what each member reads.
    Members {
        /// Name of the group.
        group: String,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Set the offsets of a group that has no members. Only shows what would change, unless
    /// --execute is given.
    Reset(Box<Reset>),
    /// Delete groups without members, and their offsets.
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the groups.
        #[arg(required = true)]
        groups: Vec<String>,
        /// Whether to do it.
        #[command(flatten)]
        deletion: Deletion,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Forget the offsets of a group in topics that it no longer reads.
    ///
    /// A share group must have no members, and forgets only whole topics.
    DeleteOffsets {
        /// Name of the group.
        group: String,
        /// Topic, or topic and partitions: t, t:0, t:0,2-4. May be repeated.
        #[arg(long, short, value_name = "TOPIC[:P,...]", required = true)]
        topic: Vec<Selection>,
        /// Whether to do it.
        #[command(flatten)]
        deletion: Deletion,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
}

/// `uringlog group reset`.
#[derive(Clone, PartialEq, Debug, Args)]
#[command(group(clap::ArgGroup::new("goal").required(true).args([
    "to_earliest", "to_latest", "to_current", "to_offset", "to_time", "by_duration", "shift_by",
    "from_file",
])))]
#[command(group(clap::ArgGroup::new("scope").args(["topic", "all_topics"])))]
pub struct Reset {
    /// Name of the group.
    pub group: String,
    /// Topic, or topic and partitions: t, t:0, t:0,2-4. May be repeated.
    #[arg(long, short, value_name = "TOPIC[:P,...]")]
    pub topic: Vec<Selection>,
    /// All topics that the group has offsets in.
    #[arg(long)]
    pub all_topics: bool,
    /// If the group does not exist, create a share group instead of a consumer group.
    #[arg(long)]
    pub share: bool,
    /// To the log start offset.
    #[arg(long)]
    pub to_earliest: bool,
    /// To the high watermark.
    #[arg(long)]
    pub to_latest: bool,
    /// Keep the current offsets. With --csv, this exports them for --from-file.
    #[arg(long)]
    pub to_current: bool,
    /// To this offset.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    pub to_offset: Option<i64>,
    /// To the first record of this time or later: 2026-11-30T14:00 (UTC, unless it ends in an
    /// offset such as +01:00), @ and milliseconds since the epoch, or 15m (ago).
    #[arg(long, alias = "to-datetime", value_name = "TIME")]
    pub to_time: Option<When>,
    /// To the first record that is younger than this: 90s, 15m, 2h, 1d, or PT1H30M.
    #[arg(long, value_name = "DURATION")]
    pub by_duration: Option<Span>,
    /// Move forward by N offsets, or back if N is negative.
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub shift_by: Option<i64>,
    /// To the offsets in a file with lines TOPIC,PARTITION,OFFSET.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topic", "all_topics"])]
    pub from_file: Option<PathBuf>,
    /// Change the offsets.
    #[arg(long, conflicts_with = "dry_run")]
    pub execute: bool,
    /// Only show what would change; the default.
    #[arg(long)]
    pub dry_run: bool,
    /// Print lines TOPIC,PARTITION,OFFSET for --from-file instead of a table.
    #[arg(long, alias = "export", conflicts_with = "json")]
    pub csv: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}
