//! The command line: what each command takes, checked before anything runs.

use std::ffi::OsString;
use std::path::PathBuf;

pub mod acl;

pub mod admin;

pub mod convert;

pub mod reassign;

pub mod maintenance;

pub mod backup;

pub mod bench;

pub mod clients;

pub mod structure;

pub mod group;

pub mod serve;

pub mod top;

pub mod transaction;

pub mod user;

pub mod quota;

mod examples;

mod spellings;

#[cfg(test)]
mod lines;

use clap::parser::ValueSource;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

pub use self::acl::Acl;
pub use self::admin::{Cluster, Config, Health, Offsets};
pub use self::backup::{Backup, Restore};
pub use self::bench::Bench;
pub use self::clients::{Acks, Bootstrap, Consume, Input, Produce, Server, Topic};
pub use self::group::Group;
pub use self::serve::{Overrides, Recover, Serve};
pub use self::transaction::Transaction;
use super::Version;
pub use crate::config::{ADDRESS_DEFAULT, HostPort};
pub use crate::inspect::dump::args::Dump;
pub use crate::inspect::explain::args::Explain;
pub use crate::inspect::repair::args::Repair;
pub use crate::inspect::verify::args::Verify;
use crate::inspect::words::parse_pair;

/// Where the server keeps its data unless it is told.
pub const DIRECTORY_DEFAULT: &str = "data";
/// Largest `--batch-bytes`, in bytes.
pub const BATCH_BYTES_MAX: u32 = 1 << 30;

/// Apache Kafka's partition log and wire protocol on io_uring, for Linux.
#[derive(Clone, PartialEq, Debug, Parser)]
#[command(name = "uringlog", version, about, max_term_width = 100)]
pub struct CommandLine {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

impl CommandLine {
    /// The definition with version and examples, as help and man pages show it.
    pub fn definition(version: Version) -> clap::Command {
        // Clap wants a text that lives for ever; a process asks once or twice.
        examples::added(CommandLine::command().version(&*version.to_string().leak()), "")
    }

    /// Parses the words of a line, the program's name first, in our spelling or in Kafka's.
    ///
    /// # Errors
    /// What is wrong with it; or the help or version that it asks for.
    pub fn read(
        version: Version,
        words: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<CommandLine, clap::Error> {
        let words = spellings::translated(words.into_iter().map(Into::into).collect());
        let matches = CommandLine::definition(version).try_get_matches_from(words);
        let matches = matches.map_err(spellings::with_tip)?;
        let mut line = CommandLine::from_arg_matches(&matches)?;
        if let (Command::Health(health), Some((_, own))) = (&mut line.command, matches.subcommand())
        {
            health.has_address = own.value_source("bootstrap") != Some(ValueSource::DefaultValue);
        }
        Ok(line)
    }
}

/// What to do.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Command {
    /// Serve Kafka clients from a data directory.
    ///
    /// Options can also stand in the configuration file (uringlog.listen) and in the environment
    /// (URINGLOG_DIR, URINGLOG_LISTEN, URINGLOG_ADVERTISE, URINGLOG_HTTP, URINGLOG_REST,
    /// URINGLOG_SHARDS, URINGLOG_ENGINE, URINGLOG_DURABILITY), as can every setting
    /// (URINGLOG_NUM_PARTITIONS). An option beats a variable, and a variable the file.
    Serve(Serve),
    /// Bring a data directory in order after a crash, without serving anybody.
    Recover(Recover),
    /// Copy a data directory as of one moment, whether its server runs or not.
    ///
    /// DEST becomes a cleanly stopped Kafka directory, for `uringlog restore`. Run again, it copies
    /// only what is new, and DEST stays the previous backup until the next one is complete. It
    /// refuses if DIR has lost records that DEST has. Run it on the server's host, as the server's
    /// user or as root.
    Backup(Backup),
    /// Verify a backup and copy it into a new data directory.
    ///
    /// The backup stays as it is. Serve DIR with the configuration of the server that was backed
    /// up.
    Restore(Restore),
    /// List, create, describe, alter and delete topics.
    #[command(subcommand, alias = "topics")]
    Topic(Topic),
    /// List and describe consumer groups, set their offsets, delete them.
    #[command(subcommand, aliases = ["groups", "consumer-groups"])]
    Group(Group),
    /// List, describe and abort transactions.
    #[command(subcommand, aliases = ["transactions", "txn"])]
    Transaction(Transaction),
    /// Send lines, JSON values or CSV rows, each as a record.
    Produce(Produce),
    /// Print records of a topic.
    Consume(Consume),
    /// Show where partitions begin and end, and what offset a time has.
    Offsets(Offsets),
    /// Show and change settings of topics and brokers; check a configuration file.
    #[command(subcommand, alias = "configs")]
    Config(Config),
    /// List, add and remove ACLs: who may do what.
    #[command(subcommand, alias = "acls")]
    Acl(Acl),
    /// Show leaders, lags and brokers of a cluster, or found, leave or rearrange one.
    Cluster(admin::ClusterCommand),
    /// Add, list and delete the users who log in with SCRAM.
    #[command(subcommand, alias = "users")]
    User(user::User),
    /// List, set and delete the quotas of users, client ids and addresses.
    #[command(subcommand, alias = "quotas")]
    Quota(quota::Quota),
    /// Check that a broker serves: exit status 0 when it does, 1 when not.
    Health(Health),
    /// Watch a broker: throughput, latency by stage, partitions by rate or size, groups by lag.
    ///
    /// Latencies, byte rates and retention come from the broker's HTTP port; the rest works with
    /// any Kafka broker. Keys: r and s order the partitions by rate and by size, q quits.
    Top(top::Top),
    /// Measure how fast a broker takes and gives records.
    #[command(subcommand)]
    Bench(Bench),
    /// Print completions for a shell.
    Completions(Completions),
    /// Write man pages of all commands into a directory.
    Man(Man),
    /// Say what this host offers and which engine would run.
    Doctor(Doctor),
    /// Print what lies in the files of a Kafka log directory, as kafka-dump-log does.
    Dump(Dump),
    /// Check a Kafka log directory without changing it.
    ///
    /// Exit status: 0 when nothing is wrong, 1 with findings, 2 when something, or the whole
    /// directory, could not be looked at.
    Verify(Verify),
    /// Show a partition's segments, the way to an offset, and what goes or rolls next.
    Explain(Explain),
    /// Bring a Kafka log directory in order, in a copy or in place.
    ///
    /// Exit status: 0 when nothing is lost, 1 when something is, 2 when a partition or the whole
    /// directory could not be repaired.
    Repair(Repair),
    /// Print a flat file of records, the layout that some articles mistake for Kafka's.
    DecodeFlat(DecodeFlat),
}

/// `uringlog decode-flat`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct DecodeFlat {
    /// The file.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
}

/// `uringlog completions`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Completions {
    /// The shell.
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

/// `uringlog man`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Man {
    /// The directory; made when it is absent.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
}

/// `uringlog doctor`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Doctor {
    /// Directory whose file system is looked at.
    #[arg(long, value_name = "DIR", default_value = DIRECTORY_DEFAULT)]
    pub dir: PathBuf,
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::cli) fn parsed(line: &str) -> Result<Command, String> {
        let words = std::iter::once("uringlog").chain(line.split_whitespace());
        let command =
            CommandLine::read(Version::default(), words).map_err(|error| error.to_string())?;
        Ok(command.command)
    }

    #[test]
    fn the_definition_holds() {
        CommandLine::command().debug_assert();
    }
}
