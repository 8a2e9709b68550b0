//! `uringlog offsets`, `config` and `cluster`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::clients::{Server, parse_partition, parse_topic};
use super::connection::parse_bootstrap;
use super::{Overrides, parse_pair};
use crate::cli::config::Target;
use crate::cli::output::{ColourChoice, Output};
use crate::format::names::TopicName;
use crate::query::time::{Span, When};
use crate::units::PartitionId;

/// `uringlog offsets`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Offsets {
    /// Topics [default: all except internal topics].
    #[arg(value_parser = parse_topic)]
    pub topics: Vec<TopicName>,
    /// Partition [default: all].
    #[arg(long, short, value_name = "P", value_parser = parse_partition, requires = "topics")]
    pub partition: Option<PartitionId>,
    /// Show the first offset of this time or later: 2026-11-30T14:00 (UTC, unless it ends in an
    /// offset such as +01:00), @ and milliseconds since the epoch, or 15m (ago). May be repeated.
    #[arg(long, value_name = "TIME")]
    pub at: Vec<When>,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// `uringlog health`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Health {
    /// Time to wait for the response, such as 500ms or 5s.
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    pub timeout: Span,
    /// Whether `--bootstrap` or its variable is given.
    #[arg(skip)]
    pub has_address: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// `uringlog config`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Config {
    /// The settings of a broker that runs.
    #[command(flatten)]
    Live(LiveConfig),
    /// Show which settings a server would apply, ignore or reject, without starting a server.
    ///
    /// The exit status is 0 if a server would accept the configuration, and 1 otherwise.
    Check(Check),
}

/// `uringlog config check`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Check {
    /// TOML, or Kafka's server.properties.
    #[arg(env = "URINGLOG_CONFIG", required_unless_present_any = ["kafka_env", "set", "dir"])]
    pub file: Option<PathBuf>,
    /// Data directory, whose stored settings may override the file [default: log.dirs in the
    /// configuration, or ./data].
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Settings that override the file.
    #[command(flatten)]
    pub overrides: Overrides,
    /// Print JSON instead of a table.
    #[arg(long)]
    pub json: bool,
}

/// `uringlog config describe`, `set` and `unset`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum LiveConfig {
    /// Show settings.
    Describe {
        /// topic/NAME, group/NAME, broker/ID, loggers/ID, or brokers for the cluster-wide defaults.
        #[arg(value_name = "RESOURCE")]
        target: Target,
        /// Show defaults too.
        #[arg(long, short)]
        all: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Change settings atomically.
    Set {
        /// topic/NAME, group/NAME, broker/ID, loggers/ID, or brokers for the cluster-wide defaults.
        #[arg(value_name = "RESOURCE")]
        target: Target,
        /// Settings and their values. Times and sizes may have units, as in 7d or 10GiB.
        #[arg(value_name = "NAME=VALUE", value_parser = parse_pair)]
        #[arg(required_unless_present = "file")]
        settings: Vec<(String, String)>,
        /// Properties file with settings; passwords and keys are taken only from here.
        #[arg(long, alias = "add-config-file", value_name = "FILE")]
        file: Option<PathBuf>,
        /// Let the broker validate the change without applying it.
        #[arg(long)]
        dry_run: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Reset settings to their defaults.
    Unset {
        /// topic/NAME, group/NAME, broker/ID, loggers/ID, or brokers for the cluster-wide defaults.
        #[arg(value_name = "RESOURCE")]
        target: Target,
        /// Settings.
        #[arg(value_name = "NAME", required = true)]
        settings: Vec<String>,
        /// Let the broker validate the change without applying it.
        #[arg(long)]
        dry_run: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
}

/// `uringlog cluster`.
#[derive(Clone, PartialEq, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
// Clap reads URINGLOG_BOOTSTRAP even before a subcommand that may not need an address. So any text
// is accepted here, and `action` checks it.
#[command(mut_arg("bootstrap", |arg| arg.value_parser(clap::value_parser!(String))))]
pub struct ClusterCommand {
    /// `None` stands for `status`.
    #[command(subcommand)]
    pub action: Option<Cluster>,
    /// The options of that.
    #[command(flatten)]
    pub status: ClusterStatus,
}

impl ClusterCommand {
    /// Returns the subcommand, which is `status` if none was given.
    ///
    /// # Errors
    /// No subcommand was given, and the value of `--bootstrap` is not a valid address.
    pub fn action(mut self) -> Result<Cluster, clap::Error> {
        if let Some(action) = self.action {
            return Ok(action);
        }
        let given = &mut self.status.server.server.bootstrap;
        *given = parse_bootstrap(given).map_err(|why| {
            let message = format!("invalid value {given:?} for '--bootstrap': {why}\n");
            clap::Error::raw(clap::error::ErrorKind::ValueValidation, message)
        })?;
        Ok(Cluster::Live(LiveCluster::Status(self.status)))
    }
}

/// `uringlog cluster status`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct ClusterStatus {
    /// Show every partition, not only the 20 least healthy.
    #[arg(long, short)]
    pub all: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// `uringlog cluster health`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct ClusterHealth {
    /// Check again until the status is 0, for at most this long: 30s, 10m.
    #[arg(long, value_name = "SPAN")]
    pub wait: Option<Span>,
    /// Check whether this broker or controller can stop without blocking writes. The exit status is
    /// 0 if it can, 3 if it cannot, and 4 if writes are already refused.
    #[arg(long, value_name = "ID")]
    pub safe_to_restart: Option<i32>,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// The subcommands of `uringlog cluster`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Cluster {
    /// What a cluster that runs says.
    #[command(flatten)]
    Live(LiveCluster),
    /// Show the features, brokers and partitions in a metadata log on disk.
    ///
    /// Reads the files of a controller or a broker, Apache Kafka's or ours, and changes nothing.
    Image(ClusterImage),
    /// Change the number or placement of replicas, and wait for the moves to finish.
    ///
    /// The command spreads replicas and preferred leaders evenly over brokers and racks, without
    /// needless moves. An old replica is dropped only after the new replicas are in sync.
    Reassign(super::reassign::Reassign),
    /// Balance replicas and leaders over the brokers, for example after adding a broker.
    ///
    /// The command considers partition sizes, racks and cordoned brokers. It shows the proposed
    /// moves, asks for confirmation on a terminal, and reports progress until all replicas are in
    /// sync. `uringlog cluster reassign --cancel` stops the moves.
    Rebalance(super::maintenance::Rebalance),
    /// Give leaderships back to the preferred replicas, or hold an unclean election.
    ///
    /// Exit status: 0 when every election that was needed has taken place, 1 when not.
    Elect(super::maintenance::Elect),
    /// Make the cluster forget a broker that is stopped and has no replicas.
    Unregister(super::maintenance::Unregister),
    /// Between standalone and cluster.
    #[command(flatten)]
    Convert(super::convert::Convert),
}

/// `uringlog cluster image`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct ClusterImage {
    /// A data directory, its __cluster_metadata-0, a snapshot, or the last segment to read.
    #[arg(value_name = "DIR")]
    pub path: PathBuf,
    /// Print JSON instead of tables.
    #[arg(long)]
    pub json: bool,
    /// When to use colour; auto means on a terminal, unless NO_COLOR is set.
    #[arg(long, value_enum, default_value_t = ColourChoice::Auto, value_name = "WHEN")]
    pub color: ColourChoice,
    /// Show all columns in full, however narrow the terminal is.
    #[arg(long)]
    pub wide: bool,
}

impl ClusterImage {
    /// Returns the settings for printing the result.
    pub fn output(&self) -> Output {
        let output = Output::of_process(self.json, self.color);
        if self.wide { Output { width: None, ..output } } else { output }
    }
}

/// `uringlog cluster status`, `health`, `describe`, `features`, `api-versions` and `log-dirs`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum LiveCluster {
    /// Show who leads, who lags, and why a replica is not in sync; the default.
    Status(ClusterStatus),
    /// Check whether the cluster is healthy, or whether a node is safe to restart.
    ///
    /// The exit status is 0 if the cluster is healthy, 3 if it is degraded, 4 if a partition
    /// refuses writes or the controllers have no quorum, and 1 if the check itself fails.
    Health(ClusterHealth),
    /// Show the cluster's id, its active controller and its brokers.
    ///
    /// The controller is shown as -1 if none responds within 5 s, or if you may not describe the
    /// cluster.
    #[command(visible_alias = "brokers", aliases = ["info", "metadata"])]
    Describe {
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Show features and the levels that they are at.
    Features {
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Show the APIs that a broker speaks, and their versions.
    ApiVersions {
        /// Id of the broker [default: any].
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Show log directories with their used and free space.
    LogDirs {
        /// Id of the broker [default: all].
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Show each partition.
        #[arg(long, short)]
        partitions: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
}
