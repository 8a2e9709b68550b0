//! `uringlog cluster found`, `seed`, `leave` and `accept`.

use std::path::PathBuf;

use clap::{Subcommand, value_parser};

/// The commands that convert a stopped directory.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Convert {
    /// Found (establish) a new cluster, with a stopped standalone server as its first broker.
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
    /// The server keeps its configs, users, ACLs and quotas, and each topic whose partitions are
    /// all on this broker. The directories of other topics are renamed, never deleted.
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
    /// Allow a broker to start after it detected a new controller log or an outdated data
    /// directory.
    ///
    /// Stop the broker first. With a new controller log, the broker renames partitions that the log
    /// lacks to *-stray. A broker with outdated data may become a leader again, and the other
    /// replicas then delete the records that it lacks.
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
    let is_legal = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    if text.is_empty() || !text.chars().all(is_legal) {
        return Err("an id has letters, digits, '-', '_' and '.'");
    }
    Ok(text.to_owned())
}
