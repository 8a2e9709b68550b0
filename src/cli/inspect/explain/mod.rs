//! `uringlog explain`: draws the segments of a partition, shows how an offset or a time is looked
//! up in them, and forecasts retention and the next roll.

pub mod args;
mod config;
mod hold;
mod lookup;
mod outlook;
mod picture;
mod remote;
mod segments;
pub(crate) mod time;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub use config::of_topic as configs;
use hold::GroupHold;
use segments::Segment;

use crate::broker::files::catalog;
use crate::config::{ConfigError, ServerConfig, TopicConfigError, TopicConfigs};
use crate::disk::log_file::LogFileError;
use crate::format::names::{PartitionDirectory, SegmentFile};
use crate::format::remote::Span;
use crate::inspect::lock_owner;
use crate::inspect::words::plural;
use crate::sorting::DynSort;

/// The options of `uringlog explain`.
#[derive(Clone, PartialEq, Debug)]
pub struct ExplainOptions {
    /// A partition's folder, a file in that folder, or a log directory.
    pub path: PathBuf,
    /// The offset to look up.
    pub offset: Option<i64>,
    /// The time to look up, in ms since 1970.
    pub timestamp: Option<i64>,
    /// Topic configs that override those in the directory's metadata.
    pub configs: BTreeMap<String, String>,
    /// The time from which the forecast starts, in ms since 1970.
    pub now: i64,
}

/// The reason why nothing is explained.
#[derive(Debug, thiserror::Error)]
pub enum ExplainError {
    /// A folder can't be read.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The folder.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// The folder has neither segments nor partitions with segments.
    #[error(
        "{}: no .log file is here, and no folder named like a partition (topic-0) with one; name \
         the folder of a partition, a file in it, or a log directory",
        .0.display()
    )]
    NoLog(PathBuf),
    /// The path names a file that does not belong to a segment.
    #[error(
        "{}: it is not named like a segment's file (00000000000000000000.log); name such a file, \
         the folder of a partition, or a log directory; `uringlog dump` shows other files of Kafka",
        .0.display()
    )]
    NoSegment(PathBuf),
    /// A segment's file can't be read, or is damaged.
    #[error(transparent)]
    File(#[from] LogFileError),
    /// The server's default configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A topic config on the command line is invalid.
    #[error(transparent)]
    TopicConfig(#[from] TopicConfigError),
    /// Standard output can't be written.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

/// Explains a partition. For a log directory, it lists the partitions instead.
///
/// # Errors
/// [`ExplainError`].
pub fn run(options: &ExplainOptions, out: &mut dyn Write) -> Result<(), ExplainError> {
    let Subject { folder, segment_base } = Subject::of(&options.path)?;
    let segments = segments::read(&folder)?;
    if segments.is_empty() {
        return list_partitions(&folder, out);
    }

    let server = ServerConfig::defaults();
    let topic_configs = TopicConfigs::new(&server);
    topic_configs.validate(&options.configs)?;
    let stored_overrides = config::of_topic(&folder);
    let has_topic_configs = stored_overrides.is_some();
    let mut overrides = stored_overrides.unwrap_or_default();
    overrides.extend(options.configs.clone());
    let config = topic_configs.resolve(&overrides);

    picture::draw(&folder, &segments, segment_base, out)?;
    if let Some(warning) = lock_owner::of_partition(&folder) {
        writeln!(out, "{warning}")?;
    }
    writeln!(out)?;
    picture::settings(&config, has_topic_configs, &options.configs, out)?;

    // Only a tiered partition has a catalog. Its evicted segments are only in the bucket.
    let catalog = catalog::read(&folder);
    if let Some(offset) = options.offset {
        writeln!(out)?;
        let has_offset =
            |span: &Span| (span.segment.base.to_wire()..span.end.to_wire()).contains(&offset);
        if let Ok(Some(stored)) = &catalog
            && let Some(span) = stored.evicted().find(has_offset)
        {
            remote::lookup(stored, &span, &format!("offset {offset}"), out)?;
        } else {
            lookup::offset(&segments, offset, out)?;
        }
    }
    if let Some(timestamp) = options.timestamp {
        writeln!(out)?;
        let reaches_timestamp = |span: &Span| timestamp <= span.segment.max_timestamp.0;
        if let Ok(Some(stored)) = &catalog
            && let Some(span) = stored.evicted().find(reaches_timestamp)
        {
            remote::lookup(stored, &span, &format!("time {timestamp}"), out)?;
        } else {
            lookup::timestamp(&segments, timestamp, out)?;
        }
    }

    let group_hold = GroupHold::read(&folder, &segments);
    if let Some(group_hold) = &group_hold {
        writeln!(out)?;
        group_hold.show(&segments, out)?;
    }
    let hold = group_hold.as_ref().map(GroupHold::hold);

    writeln!(out)?;
    match &catalog {
        Ok(None) => outlook::retention(&folder, &segments, &config, hold, options.now, out)?,
        Ok(Some(stored)) => remote::describe(stored, out)?,
        Err(error) => writeln!(out, "Bucket\n  {error}")?,
    }
    writeln!(out)?;
    outlook::roll(&folder, &segments, &config, options.now, out)
}

/// The folder that the user's path stands for.
struct Subject {
    folder: PathBuf,
    /// The base offset of a segment, if the path names one of that segment's files.
    segment_base: Option<i64>,
}

impl Subject {
    fn of(path: &Path) -> Result<Subject, ExplainError> {
        if !path.is_file() {
            return Ok(Subject { folder: path.to_owned(), segment_base: None });
        }
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(file) = SegmentFile::parse(name) else {
            return Err(ExplainError::NoSegment(path.to_owned()));
        };
        let folder = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        Ok(Subject { folder: folder.to_owned(), segment_base: Some(file.base.to_wire()) })
    }
}

/// One line in the list of a log directory's partitions. The lines are sorted by name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PartitionSummary {
    name: String,
    segment_count: usize,
    bytes: u64,
}

/// Lists the partitions of a log directory, with their sizes.
fn list_partitions(directory: &Path, out: &mut dyn Write) -> Result<(), ExplainError> {
    let read_error = |error| ExplainError::Read { path: directory.to_owned(), error };
    let mut partitions = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(read_error)? {
        let path = entry.map_err(read_error)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && PartitionDirectory::parse(&name).is_ok() {
            let segments = segments::read(&path)?;
            let bytes = segments.iter().map(Segment::bytes).sum();
            partitions.push(PartitionSummary { name, segment_count: segments.len(), bytes });
        }
    }
    // Folders outside a log directory may be named like partitions too, but have no segments.
    if partitions.iter().all(|partition| partition.segment_count == 0) {
        return Err(ExplainError::NoLog(directory.to_owned()));
    }
    partitions.dyn_sort();

    let count = plural(partitions.len(), "partition");
    writeln!(out, "{count}; name one of them to have it explained:")?;
    for PartitionSummary { name, segment_count, bytes } in partitions {
        let folder = directory.join(name);
        let segments = plural(segment_count, "segment");
        writeln!(out, "  {}: {segments}, {}", folder.display(), picture::size(bytes))?;
    }
    Ok(())
}
