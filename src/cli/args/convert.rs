//! `uringlog cluster found`, `seed`, `leave` and `accept`.

use std::path::PathBuf;

use clap::{Subcommand, value_parser};

/// The commands that convert a stopped directory.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Convert {
    /// Make a stopped standalone server the first broker of a new cluster.
    ///
    /// Its topics, configs, committed offsets, transactions, users, ACLs and quotas become the
    /// cluster's. Writes the file that the controllers are seeded with, and prints the next steps.
    Found {
        /// The server's data directory.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// Also seed this newly formatted controller's directory. May be repeated.
        #[arg(long, value_name = "DIR")]
        controller: Vec<PathBuf>,
        /// The broker's id in the cluster [default: the one that it has].
        #[arg(long, value_name = "ID", value_parser = value_parser!(i32).range(0..))]
        node_id: Option<i32>,
        /// The cluster's id [default: the one that the server has].
        #[arg(long, value_name = "ID", allow_hyphen_values = true, value_parser = parse_cluster_id)]
        cluster_id: Option<String>,
        /// Check everything, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Give a newly formatted Apache Kafka controller the metadata that `found` has written.
    ///
    /// Every controller of the new cluster needs that before its first start.
    Seed {
        /// cluster-founding.checkpoint, or a copy of it.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// The controller's metadata directory.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Make a cleanly stopped broker of a cluster a standalone server.
    ///
    /// It keeps the topics of which it has every partition, and configs, users, ACLs and quotas.
    /// Folders of other topics are renamed, never deleted.
    Leave {
        /// The broker's data directory.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// Go on although other brokers may have records or committed offsets that this one lacks.
        #[arg(long)]
        accept_loss: bool,
        /// Check everything, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Let a stopped broker go on that has found a new controller log, or is an old copy.
    ///
    /// With a new controller log, the broker renames the partitions that the log lacks to *-stray.
    /// An old copy may lead again, and other replicas then cut the records that it lacks.
    Accept {
        /// The broker's data directory.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// Show the broker's findings, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
}

/// The id goes into `meta.properties`, and into a command that is printed for a shell.
fn parse_cluster_id(text: &str) -> Result<String, &'static str> {
    let is_legal = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    let is_id = !text.is_empty() && text.chars().all(is_legal);
    is_id.then(|| text.to_owned()).ok_or("an id has letters, digits, '-', '_' and '.'")
}
