//! The command line: what each command takes, checked before anything runs.

use std::ffi::OsString;
use std::path::PathBuf;

pub mod acl;

pub mod admin;

pub mod convert;

pub mod reassign;

pub mod maintenance;

pub mod backup;

pub mod remote;

pub mod bench;

pub mod connection;

pub mod profile;

pub mod clients;

pub mod structure;

pub mod group;

pub mod serve;

pub mod top;

pub mod transaction;

pub mod forward;

pub mod user;

pub mod quota;

mod examples;

mod overview;

mod spellings;

#[cfg(test)]
mod lines;

use clap::parser::ValueSource;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

pub use self::acl::Acl;
pub use self::admin::{Cluster, Config, Health, Offsets};
pub use self::backup::{Backup, Restore};
pub use self::bench::Bench;
pub use self::clients::{Acks, Consume, Input, Produce, Server, Topic};
pub use self::connection::Bootstrap;
use self::connection::Origins;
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

/// The server's data directory if none is configured.
pub const DIRECTORY_DEFAULT: &str = "data";
/// Largest `--batch-bytes`, in bytes.
pub const BATCH_BYTES_MAX: u32 = 1 << 30;

/// Apache Kafka's partition log and wire protocol on io_uring, for Linux.
#[derive(Clone, PartialEq, Debug, Parser)]
#[command(name = "uringlog", version, max_term_width = 100)]
pub struct CommandLine {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
    #[arg(skip)]
    pub(super) origins: Origins,
}

impl CommandLine {
    /// The definition with version and examples, as help and man pages show it.
    pub fn definition(version: Version) -> clap::Command {
        // Clap needs a `'static` string. The leak is small, as a process calls this once or twice.
        let version: &'static str = version.to_string().leak();
        let program = CommandLine::command().version(version);
        overview::grouped(examples::add_to(program, ""))
    }

    /// Parses the words of a line, the program's name first, in our spelling or in Kafka's.
    ///
    /// # Errors
    /// The line is not valid, or it asks for the help or the version.
    pub fn read(
        version: Version,
        words: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<CommandLine, clap::Error> {
        let definition = CommandLine::definition(version);
        let words = words.into_iter().map(Into::into).collect();
        let words = spellings::commands_first(&definition, words);
        let words = spellings::translated(words);

        let first_word = words.get(1).cloned().unwrap_or_default();
        let has_short_from = first_word == "consume" && words.iter().any(|word| word == "-f");
        let matches = definition.try_get_matches_from(words).map_err(|error| {
            let error = spellings::with_tip(error, &first_word);
            if has_short_from { spellings::with_tip_for_short_from(error) } else { error }
        })?;

        // Some fields depend on whether an option was given or has its default value.
        let mut line = CommandLine::from_arg_matches(&matches)?;
        if line.command.connection().is_some() {
            line.origins = Origins::of(&matches);
        }
        if let Command::Health(health) = &mut line.command {
            health.has_address = line.origins.has_address();
        }
        if let Command::Consume(consume) = &mut line.command
            && consume.share.is_some()
            && let Some((_, consume_matches)) = matches.subcommand()
        {
            let is_typed = |id| consume_matches.value_source(id) == Some(ValueSource::CommandLine);
            consume.has_from = consume.from_beginning || is_typed("from");
            consume.has_isolation = is_typed("isolation");
            consume.has_format = is_typed("format");
        }
        Ok(line)
    }
}

/// What to do.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Command {
    /// Serve Kafka clients from a data directory.
    ///
    /// Options can also be set in the configuration file (uringlog.listen) or in the environment
    /// (URINGLOG_DIR, URINGLOG_LISTEN, URINGLOG_ADVERTISE, URINGLOG_HTTP, URINGLOG_REST,
    /// URINGLOG_SHARDS, URINGLOG_ENGINE, URINGLOG_DURABILITY). Every setting has such a variable,
    /// for example URINGLOG_NUM_PARTITIONS. An option overrides a variable, and a variable
    /// overrides the file. In an address, a port alone means that port on 127.0.0.1.
    #[command(aliases = ["start", "server", "run"])]
    Serve(Serve),
    /// Recover a data directory after a crash, without serving clients.
    Recover(Recover),
    /// Back up a data directory, even while its server runs.
    ///
    /// DEST becomes a consistent snapshot in Kafka's format, for `uringlog restore`. A later run
    /// copies only new data, and the previous backup stays valid until that run completes. The
    /// command refuses to run if DIR has lost records that DEST has. Run it on the server's host,
    /// as the server's user or as root.
    Backup(Backup),
    /// Verify a backup and copy it into a new data directory.
    ///
    /// The backup stays as it is. Serve DIR with the configuration of the server that was backed
    /// up.
    Restore(Restore),
    /// Claim a bucket; download or repair its tiered topics.
    #[command(subcommand)]
    Remote(remote::Remote),
    /// List, create, describe, alter and delete topics.
    #[command(subcommand, alias = "topics")]
    Topic(Topic),
    /// Show consumer and share groups and their lag; reset offsets.
    #[command(subcommand, aliases = ["groups", "consumer-groups"])]
    Group(Group),
    /// List, describe and abort transactions.
    #[command(subcommand, aliases = ["transactions", "txn"])]
    Transaction(Transaction),
    /// Show a gateway's backlog, wait for its hub, or skip a record.
    #[command(subcommand)]
    Forward(forward::Forward),
    /// Send lines, JSON values or CSV rows, each as a record.
    Produce(Produce),
    /// Print records of a topic.
    Consume(Consume),
    /// Show the start and end offsets, or the offset at a time.
    Offsets(Offsets),
    /// Show and change settings, or check a configuration file.
    #[command(subcommand, alias = "configs")]
    Config(Config),
    /// List, add and remove access control rules.
    #[command(subcommand, alias = "acls")]
    Acl(Acl),
    /// Show a cluster's state, move replicas and manage brokers.
    Cluster(admin::ClusterCommand),
    /// Add, list and delete the users who log in with SCRAM.
    #[command(subcommand, alias = "users")]
    User(user::User),
    /// List, set and delete client quotas.
    #[command(subcommand, alias = "quotas")]
    Quota(quota::Quota),
    /// Exit with 0 if a broker responds, and with 1 otherwise.
    Health(Health),
    /// Watch a broker's throughput, latency and consumer lag.
    ///
    /// Latencies, byte rates and retention come from the broker's monitoring port. The other
    /// figures work with any Kafka broker. Press r to sort the partitions by rate, s to sort them
    /// by size, and q to quit.
    Top(top::Top),
    /// Measure a broker's produce and consume speed.
    #[command(subcommand)]
    Bench(Bench),
    /// Save a broker's address, TLS settings and login under a name.
    ///
    /// A client command uses the profile that --profile or URINGLOG_PROFILE names, or else the
    /// default profile. Each profile is a TOML file in ~/.config/uringlog/profiles, or under
    /// XDG_CONFIG_HOME if that variable is set. You can edit the file by hand.
    #[command(subcommand, aliases = ["profiles", "context", "connection", "connections"])]
    Profile(profile::ProfileCommand),
    /// Print completions for a shell.
    #[command(alias = "completion")]
    Completions(Completions),
    /// Write man pages of all commands into a directory.
    Man(Man),
    /// Check whether this host and its file system suit a server.
    ///
    /// The exit status is 0 if the io_uring engine can run, and 3 if a server would fall back to
    /// the plain-file engine. It is 1 if the directory or the bucket of --remote is not usable.
    /// Other warnings do not change the exit status.
    Doctor(Doctor),
    /// Print segment and index files, as kafka-dump-log does.
    Dump(Dump),
    /// Check a Kafka log directory without changing it.
    ///
    /// The exit status is 0 if nothing is wrong, 1 if problems were found, and 2 if some files
    /// could not be checked.
    Verify(Verify),
    /// Explain a partition's segments, offset lookups and retention.
    Explain(Explain),
    /// Repair a Kafka log directory, in a copy or in place.
    ///
    /// Exit status: 0 when nothing is lost, 1 when something is, 2 when a partition or the whole
    /// directory could not be repaired.
    Repair(Repair),
    /// Print a flat file of records that is not in Kafka's format.
    ///
    /// Some articles mistake this layout for Kafka's. For real segment files, use `uringlog dump`.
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
    /// Output directory, which is created if necessary.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
}

/// `uringlog doctor`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Doctor {
    /// Data directory to check [default: log.dirs in the configuration, or ./data].
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Also try a bucket, s3://BUCKET/PREFIX: put, get, list and delete a small object.
    #[arg(long, alias = "bucket", value_name = "URL")]
    pub remote: Option<PathBuf>,
    /// Also try the hub that a server would forward to [default: the configuration's, or none].
    #[arg(long, value_name = "HOST:PORT")]
    pub forward: Option<String>,
    /// A server's configuration file. Its bucket is tried with its endpoint and keys [default: the
    /// file in URINGLOG_CONFIG, or none].
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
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
