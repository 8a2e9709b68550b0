//! The commands about topics and records.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::structure::Structure;
use super::{BATCH_BYTES_MAX, Bootstrap, parse_pair};
use crate::cli::consume::share::JOBS_MAX;
use crate::cli::consume::{From, Start, Until};
use crate::cli::output::{ColourChoice, Output};
use crate::cli::produce::{RecordSet, Wait};
use crate::cli::record_format::{self, RecordFormat};
use crate::client::Isolation;
use crate::format::batch;
use crate::format::names::TopicName;
use crate::query::time::Span;
use crate::units::PartitionId;

/// Where to find a server, and how to show what it says.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Server {
    /// The server.
    #[command(flatten)]
    pub server: Bootstrap,
    /// Print JSON instead of a table.
    #[arg(long)]
    pub json: bool,
    /// When to use colour; auto means on a terminal, unless NO_COLOR is set.
    #[arg(long, value_enum, default_value_t = ColourChoice::Auto, value_name = "WHEN")]
    pub color: ColourChoice,
    /// Show all columns in full, however narrow the terminal is.
    #[arg(long)]
    pub wide: bool,
}

impl Server {
    /// Returns the settings for printing the result.
    pub fn output(&self) -> Output {
        let output = Output::of_process(self.json, self.color);
        if self.wide { Output { width: None, ..output } } else { output }
    }
}

/// The two switches of `group reset`, for the commands that delete.
#[derive(Clone, Copy, PartialEq, Debug, Args)]
pub struct Deletion {
    /// Only show what would be deleted.
    #[arg(long)]
    pub dry_run: bool,
    /// Delete at once; the default.
    #[arg(long, conflicts_with = "dry_run")]
    pub execute: bool,
}

impl Deletion {
    /// Returns the words with which the command's report begins.
    pub fn verb(self) -> &'static str {
        if self.dry_run { "would delete" } else { "deleted" }
    }
}

/// `uringlog topic`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Topic {
    /// Create topics.
    Create(CreateTopic),
    /// List topics.
    #[command(visible_alias = "ls")]
    List {
        /// Include internal topics.
        #[arg(long)]
        internal: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Show ids, partitions and configs of topics.
    ///
    /// While a transaction holds records back, the table also shows the last stable offset and the
    /// age of the oldest transaction. A hanging transaction's age is available only in the metrics.
    Describe {
        /// Names of the topics.
        #[arg(value_parser = parse_topic, required = true)]
        names: Vec<TopicName>,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Delete topics and their records.
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the topics.
        #[arg(value_parser = parse_topic, required = true)]
        names: Vec<TopicName>,
        /// Don't fail for a topic that doesn't exist.
        #[arg(long)]
        if_exists: bool,
        /// Don't ask before deleting an internal topic; without a terminal nothing is asked anyway.
        #[arg(long, short)]
        yes: bool,
        /// Whether to do it.
        #[command(flatten)]
        deletion: Deletion,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Give a topic more partitions.
    AddPartitions {
        /// Name of the topic.
        #[arg(value_parser = parse_topic)]
        name: TopicName,
        /// New total number of partitions.
        #[arg(long, alias = "partitions", value_name = "N",
              value_parser = clap::value_parser!(i32).range(1..))]
        total: i32,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Change configs of a topic; the same as config set and config unset.
    #[command(group(clap::ArgGroup::new("change").args(["set", "unset"]).required(true)
                    .multiple(true)))]
    #[command(alias = "alter-config")]
    Alter {
        /// Name of the topic.
        #[arg(value_parser = parse_topic)]
        name: TopicName,
        /// A config to set, such as retention.ms=7d or retention.bytes=10GiB. May be repeated.
        #[arg(long = "config", short = 'c', visible_alias = "set", alias = "add-config",
              value_name = "NAME=VALUE", value_parser = parse_pair)]
        set: Vec<(String, String)>,
        /// A config that goes back to its default. May be repeated.
        #[arg(long, alias = "delete-config", value_name = "NAME")]
        unset: Vec<String>,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
    /// Delete the records of a topic below an offset.
    Trim {
        /// Name of the topic.
        #[arg(value_parser = parse_topic)]
        name: TopicName,
        /// Partition [default: all].
        #[arg(long, short, value_name = "P", value_parser = parse_partition)]
        partition: Option<PartitionId>,
        /// First offset that stays: earliest, latest, an offset, or a time.
        #[arg(long, value_name = "WHERE", value_parser = parse_from)]
        before: From,
        /// Don't ask before trimming an internal topic; without a terminal nothing is asked anyway.
        #[arg(long, short)]
        yes: bool,
        /// Whether to do it.
        #[command(flatten)]
        deletion: Deletion,
        /// The server.
        #[command(flatten)]
        server: Server,
    },
}

/// `uringlog topic create`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct CreateTopic {
    /// Names of the topics.
    #[arg(value_parser = parse_topic, required = true)]
    pub names: Vec<TopicName>,
    /// Number of partitions [default: num.partitions of the server].
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// Number of replicas [default: default.replication.factor of the server].
    #[arg(long, short, alias = "replicas", value_name = "N",
          value_parser = clap::value_parser!(i16).range(1..))]
    pub replication_factor: Option<i16>,
    /// A topic config, such as retention.ms=7d or retention.bytes=10GiB. May be repeated.
    #[arg(long, short, visible_alias = "set", value_name = "NAME=VALUE", value_parser = parse_pair)]
    #[arg(alias = "topic-config")]
    pub config: Vec<(String, String)>,
    /// Don't fail for a topic that exists.
    #[arg(long)]
    pub if_not_exists: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
}

/// `uringlog produce`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Produce {
    /// Topic to send to (or -t, --topic); a missing one is created if the broker allows that.
    #[arg(value_parser = parse_topic)]
    pub topic: TopicName,
    /// Partition [default: chosen by the key; batches without keys rotate through the partitions,
    /// starting at a random partition].
    #[arg(long, short, value_name = "P", value_parser = parse_partition)]
    pub partition: Option<PartitionId>,
    /// Fail if the topic does not exist.
    #[arg(long)]
    pub no_create: bool,
    /// How lines become records.
    #[command(flatten)]
    pub format: LineFormat,
    /// How JSON and CSV do.
    #[command(flatten)]
    pub structure: Structure,
    /// Warn of a line that is malformed or too large for the topic, and go on without it.
    #[arg(long, aliases = ["skip-bad-lines", "skip-errors", "skip-long-lines"])]
    pub skip_invalid: bool,
    /// Store records even if their times are so old that the next retention check deletes them.
    ///
    /// By default such a load is refused, unless it creates the topic, which then gets
    /// retention.ms=-1. A few late records among current ones are always stored.
    #[arg(long)]
    pub allow_expired: bool,
    /// Leave out the first N records, counted through all files. A run that stops early names the
    /// value that continues it.
    #[arg(long, value_name = "N")]
    pub skip_records: Option<RecordSet>,
    /// How long to wait for an unreachable server: 90s, 15m, 2h or forever [default: 30s once
    /// connected, and no wait for the first connection].
    #[arg(long, aliases = ["wait-for-server", "retry-for"], value_name = "SPAN",
          allow_negative_numbers = true)]
    pub wait: Option<Wait>,
    /// A header of every record. May be repeated.
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = parse_pair)]
    pub header: Vec<(String, String)>,
    /// Whose acknowledgement to wait for.
    #[arg(long, alias = "request-required-acks", allow_negative_numbers = true, value_enum,
          default_value_t = Acks::All)]
    pub acks: Acks,
    /// Compression of batches.
    #[arg(long, short = 'z', alias = "compression-codec", value_enum,
          default_value_t = Codec::None)]
    pub codec: Codec,
    /// Size at which a batch is sent.
    #[arg(long, value_name = "N", default_value_t = 262_144,
          value_parser = clap::value_parser!(u32).range(1..=i64::from(BATCH_BYTES_MAX)))]
    pub batch_bytes: u32,
    /// Print what was acknowledged as JSON on standard output.
    #[arg(long)]
    pub json: bool,
    /// The server.
    #[command(flatten)]
    pub server: Bootstrap,
    /// Files to read, - for standard input.
    #[arg(value_name = "FILE", default_value = "-")]
    pub files: Vec<Input>,
}

/// How `produce` makes records of its input.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct LineFormat {
    /// Separator between key and value; \t, \0, \xHH and \\ are escapes. Blank lines are skipped.
    /// Any other line without the separator ends the run, and the earlier lines stay stored.
    #[arg(long, short = 'K', value_name = "S", value_parser = parse_separator)]
    pub key_separator: Option<Box<[u8]>>,
    /// Send a line without the separator as a record without a key.
    #[arg(long, requires = "key_separator")]
    pub allow_missing_key: bool,
    /// The key of every record.
    #[arg(long, short, conflicts_with = "key_separator")]
    pub key: Option<String>,
    /// Send an empty value or key as null. A null value is a tombstone: it deletes its key from a
    /// compacted topic.
    #[arg(long, short = 'Z', alias = "tombstone")]
    pub null_empty: bool,
    /// Send a value or key that is this text as null.
    #[arg(long, value_name = "TEXT", conflicts_with = "null_empty")]
    pub null_marker: Option<String>,
    /// Keep carriage returns at line ends and byte order marks, which are removed by default.
    #[arg(long)]
    pub raw: bool,
    /// Send each file as one record, byte for byte.
    #[arg(long, conflicts_with = "key_separator")]
    pub whole: bool,
}

/// Where lines come from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// `-`.
    StandardInput,
    /// A file.
    File(PathBuf),
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Input::StandardInput => f.write_str("standard input"),
            Input::File(path) => path.display().fmt(f),
        }
    }
}

impl FromStr for Input {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Input, Self::Err> {
        Ok(if text == "-" { Input::StandardInput } else { Input::File(text.into()) })
    }
}

/// `--acks`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Acks {
    /// All replicas in sync; on a standalone server the same as 1.
    #[value(alias = "-1")]
    All,
    /// The leader.
    #[value(name = "1")]
    One,
    /// No one.
    #[value(name = "0")]
    None,
}

impl std::convert::From<Acks> for crate::client::Acks {
    fn from(acks: Acks) -> crate::client::Acks {
        match acks {
            Acks::All => crate::client::Acks::All,
            Acks::One => crate::client::Acks::Leader,
            Acks::None => crate::client::Acks::None,
        }
    }
}

/// `--codec`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Codec {
    /// No compression.
    None,
    /// Gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl std::convert::From<Codec> for batch::Codec {
    fn from(codec: Codec) -> batch::Codec {
        match codec {
            Codec::None => batch::Codec::None,
            Codec::Gzip => batch::Codec::Gzip,
            Codec::Snappy => batch::Codec::Snappy,
            Codec::Lz4 => batch::Codec::Lz4,
            Codec::Zstd => batch::Codec::Zstd,
        }
    }
}

/// The options that make no sense with jobs. `--exec` and its options each list all of them,
/// because clap waives a `requires` if the required option conflicts with a given option.
const NOT_WITH_JOBS: [&str; 5] = ["group", "protocol", "assignor", "instance", "lag"];

/// `uringlog consume`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Consume {
    /// Topics to read (or -t, --topic).
    #[arg(value_name = "TOPIC", required = true, value_parser = parse_topic)]
    pub topics: Vec<TopicName>,
    /// Partition of each topic [default: all].
    #[arg(long, short, value_name = "P", value_parser = parse_partition)]
    pub partition: Option<PartitionId>,
    /// Where to start: earliest, latest, an offset, a time, or -N for the last N records.
    ///
    /// A time is a date such as 2026-11-30T14:00 (UTC, unless it ends in an offset such as +01:00),
    /// an age such as 15m, or @ followed by milliseconds since 1970. Older records are skipped even
    /// if timestamps are out of order.
    ///
    /// -5 selects the five newest records of all partitions together, whereas kcat counts per
    /// partition. With --group, this option only sets the starting point in partitions that have no
    /// committed offset.
    #[arg(
        long,
        short,
        visible_short_alias = 'o',
        alias = "offset",
        value_name = "WHERE",
        default_value = "earliest",
        allow_hyphen_values = true
    )]
    pub from: Start,
    /// Begin at the oldest record, like --from earliest.
    #[arg(long, conflicts_with = "from")]
    pub from_beginning: bool,
    /// Stop at the end, which is the default; kcat needs to be told.
    #[arg(short, hide = true, conflicts_with = "follow")]
    pub exit: bool,
    /// Leave out records from this offset or time on, in the forms of --from.
    #[arg(long, value_name = "WHERE", value_parser = parse_until)]
    pub until: Option<Until>,
    /// Stop after this many records.
    #[arg(long, short = 'n', short_alias = 'c', visible_alias = "max-messages", value_name = "N")]
    #[arg(alias = "num")]
    pub count: Option<u64>,
    /// Wait for more records at the end instead of stopping.
    #[arg(long, short = 'F')]
    pub follow: bool,
    /// Which records of transactions to print.
    #[arg(long, alias = "isolation-level", value_enum,
          default_value_t = IsolationChoice::ReadUncommitted)]
    pub isolation: IsolationChoice,
    /// Read as a member of this group: partitions are shared with other members, and what was
    /// printed is committed.
    #[arg(long, short, short_alias = 'G', value_name = "GROUP", conflicts_with = "partition",
          value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub group: Option<String>,
    /// Group protocol [default: classic].
    #[arg(long, value_enum, requires = "group")]
    pub protocol: Option<ProtocolChoice>,
    /// Partition assignor [default: range, or cooperative-sticky if the other members require it;
    /// with --protocol consumer, the broker's default].
    #[arg(long, value_enum, requires = "group")]
    pub assignor: Option<AssignorChoice>,
    /// Join as a static member with this instance id.
    #[arg(long, value_name = "NAME", requires = "group")]
    pub instance: Option<String>,
    /// Show on standard error, with each commit, the log start, committed offset, position, high
    /// watermark, log end and lag of each partition of the group.
    #[arg(long, requires = "group")]
    pub lag: bool,
    /// Take records from this share group, a queue in which each record goes to one worker.
    ///
    /// With --exec, a record is accepted when its job succeeds. Otherwise it is accepted when it
    /// has been written out, even if the program that reads it then fails. Without --follow, the
    /// command ends when no record is available. With --follow, it also waits for an absent server.
    ///
    /// A new group skips the records that a topic already has. To read them, first run `uringlog
    /// group reset GROUP --share --topic TOPIC --to-earliest --execute`.
    #[arg(long, alias = "share-group", value_name = "GROUP",
          conflicts_with_all = ["group", "protocol", "assignor", "instance", "lag"],
          value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub share: Option<String>,
    /// Run this command with sh -c for each record of --share, and accept the record on status 0.
    ///
    /// The value is on standard input, with no newline added. With --format, --with or --json, the
    /// job reads the record as it would be printed: --format '%s\n' adds a newline.
    ///
    /// The environment has URINGLOG_TOPIC, URINGLOG_PARTITION, URINGLOG_OFFSET, URINGLOG_ATTEMPT
    /// and URINGLOG_KEY. A key that is not UTF-8 or has a NUL is in URINGLOG_KEY_BASE64 instead,
    /// and one above 64 KiB is in the file that URINGLOG_KEY_FILE names.
    ///
    /// Status 65 rejects the record, so it does not come again. Status 75 is a temporary failure:
    /// the job runs again without using up an attempt. Statuses 126 and 127 release the record and
    /// end the worker. Any other status releases it after a pause, which begins at 1 s and doubles
    /// with each attempt, up to 30 s. Failed jobs do not change the worker's exit status.
    ///
    /// When a job ends, all processes that it has started are killed, so it must wait for its
    /// background processes. A job cannot ask for a password on the terminal.
    ///
    /// After SIGINT or SIGTERM, running jobs have 25 s to finish. A second signal kills them, and
    /// their records come again.
    #[arg(long, value_name = "COMMAND", requires = "share", conflicts_with_all = NOT_WITH_JOBS,
          value_parser = parse_command)]
    pub exec: Option<String>,
    /// Run up to this many jobs of --exec at once, at most 256 [default: 1].
    #[arg(long, value_name = "N", requires = "exec", conflicts_with_all = NOT_WITH_JOBS,
          value_parser = clap::value_parser!(u16).range(1..=i64::from(JOBS_MAX)))]
    pub jobs: Option<u16>,
    /// End a job of --exec after this time, and count it as failed: 90s, 15m [default: no limit].
    ///
    /// The job gets SIGTERM, and SIGKILL two seconds later.
    #[arg(long, value_name = "DURATION", requires = "exec", conflicts_with_all = NOT_WITH_JOBS,
          value_parser = parse_time_limit)]
    pub job_timeout: Option<Duration>,
    /// Retry a job that exits with 75 (EX_TEMPFAIL) for this long, before that counts as one failed
    /// attempt [default: 10m].
    #[arg(long, value_name = "DURATION", requires = "exec", conflicts_with_all = NOT_WITH_JOBS,
          value_parser = parse_duration)]
    pub retry_for: Option<Duration>,
    /// Whether a format was typed together with --share.
    #[arg(skip)]
    pub has_format: bool,
    /// Whether a starting point was typed together with --share.
    #[arg(skip)]
    pub has_from: bool,
    /// Whether an isolation level was typed together with --share.
    #[arg(skip)]
    pub has_isolation: bool,
    /// Output format, with kcat's tokens: %s value, %k key, %h headers, %t topic, %p partition, %o
    /// offset, %T timestamp, \n newline. In addition, %U prints the time in UTC.
    #[arg(long, default_value = record_format::DEFAULT, value_parser = parse_format)]
    pub format: RecordFormat,
    /// Columns to print before the value, separated by tabs.
    #[arg(long, short, value_enum, value_delimiter = ',', conflicts_with_all = ["format", "json"])]
    pub with: Vec<With>,
    /// Print each record as a line of JSON.
    #[arg(long, conflicts_with = "format")]
    pub json: bool,
    /// The server.
    #[command(flatten)]
    pub server: Bootstrap,
}

/// `--isolation`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum IsolationChoice {
    /// All records.
    #[value(alias = "read_uncommitted")]
    ReadUncommitted,
    /// No aborted records; stops at a partition's first open transaction.
    #[value(alias = "read_committed")]
    ReadCommitted,
}

impl std::convert::From<IsolationChoice> for Isolation {
    fn from(choice: IsolationChoice) -> Isolation {
        match choice {
            IsolationChoice::ReadUncommitted => Isolation::ReadUncommitted,
            IsolationChoice::ReadCommitted => Isolation::ReadCommitted,
        }
    }
}

/// `--assignor`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum AssignorChoice {
    /// Neighbouring partitions of each topic.
    Range,
    /// Assign the partitions to the members in rotation.
    #[value(name = "roundrobin")]
    RoundRobin,
    /// Move as few partitions as possible, and keep reading the others.
    CooperativeSticky,
    /// Even shares, as few moves as possible; with --protocol consumer.
    Uniform,
}

/// `--protocol`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum ProtocolChoice {
    /// One member assigns the partitions while all members wait.
    Classic,
    /// The broker assigns the partitions, and only the affected members wait (KIP-848).
    Consumer,
}

/// `--with`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum With {
    /// The time, in UTC.
    Timestamp,
    /// The topic.
    Topic,
    /// The partition.
    Partition,
    /// The offset.
    Offset,
    /// The key.
    Key,
    /// The headers.
    Headers,
    /// All of them but the topic.
    All,
}

fn parse_separator(text: &str) -> Result<Box<[u8]>, String> {
    let bytes = record_format::unescaped(text);
    if bytes.is_empty() {
        return Err("a separator can't be empty".to_owned());
    }
    if bytes.contains(&b'\n') {
        return Err("a newline ends the record".to_owned());
    }
    Ok(bytes.into())
}

pub(super) fn parse_topic(text: &str) -> Result<TopicName, String> {
    TopicName::new(text).map_err(|error| error.to_string())
}

fn parse_command(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("an empty command would accept every record".to_owned());
    }
    Ok(text.to_owned())
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let Span(ms) = text.parse::<Span>().map_err(|error| error.to_string())?;
    Ok(Duration::from_millis(u64::try_from(ms).unwrap_or(0)))
}

fn parse_time_limit(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        Duration::ZERO => Err("a job needs some time; for no limit, omit the option".to_owned()),
        limit => Ok(limit),
    }
}

fn parse_from(text: &str) -> Result<From, String> {
    text.parse::<From>().map_err(|error| error.to_string())
}

fn parse_until(text: &str) -> Result<Until, String> {
    text.parse::<Until>().map_err(|error| error.to_string())
}

fn parse_format(text: &str) -> Result<RecordFormat, String> {
    RecordFormat::parse(text).map_err(|error| error.to_string())
}

pub(super) fn parse_partition(text: &str) -> Result<PartitionId, String> {
    let number: i32 = text.parse().map_err(|_| "not a number".to_owned())?;
    let number = u32::try_from(number).map_err(|_| "a partition is 0 or more".to_owned())?;
    Ok(PartitionId(number))
}
