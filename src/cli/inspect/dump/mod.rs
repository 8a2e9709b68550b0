//! `uringlog dump`: prints the files of a Kafka log directory, either as JSON or with the same text
//! as `kafka-dump-log` (`DumpLogSegments` of Apache Kafka 4.3). The comments in this module call
//! that program "Kafka's tool".
//!
//! The dump changes no file and needs no server. Where Kafka's tool ends with a Java exception,
//! this one prints its own message on standard error, which names the file and the position.

pub mod args;
mod catalog;
mod contents;
mod decimal;
mod indexes;
mod items;
mod java;
mod legacy;
mod log;
mod remote;
mod shallow;
mod small;

pub use contents::{Decoder, TextDecoder};
pub use legacy::{OldBatch, old_batch};
pub use log::payload;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use items::Item;

use crate::disk::log_file::LogFileError;
use crate::format::remote::{CATALOG_NAME, OLD_CATALOG_PREFIX, ObjectName};
use crate::inspect::lock_owner;

/// The options of `uringlog dump`.
#[derive(Clone, PartialEq, Debug)]
pub struct DumpOptions {
    /// The files, in the order in which they are dumped.
    pub files: Vec<PathBuf>,
    /// Whether a line is printed for each record, in addition to the line of its batch.
    pub is_deep: bool,
    /// The decoder for the keys and values of records. Without one, they aren't printed.
    pub contents: Option<Decoder>,
    /// Whether only the keys and values of records are printed.
    pub skips_metadata: bool,
    /// Whether the entries of indexes are checked without being printed.
    pub verifies_only: bool,
    /// Whether an index gets only the checks that make a starting broker rebuild it.
    pub checks_sanity: bool,
    /// The size of the largest batch that an index entry may point to. As in Kafka's tool, a
    /// negative size fails the dump of any offset index that has entries.
    pub max_message_bytes: i64,
    /// The most bytes that are read of each log. A negative number fails the dump of any log.
    pub max_bytes: Option<i64>,
    /// Whether each line is a JSON object instead of Kafka's text.
    pub json: bool,
}

/// The reason why a dump ends early.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// A file can't be read, or from some position on lacks the format that its name implies.
    #[error(transparent)]
    File(#[from] LogFileError),
    /// Standard output can't be written.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

/// Writes the lines of the dump, as text or as JSON.
struct Printer<'a> {
    out: &'a mut dyn Write,
    json: bool,
    /// The buffer that is reused for each line.
    line: String,
}

impl Printer<'_> {
    fn print(&mut self, item: &Item<'_>) -> Result<(), DumpError> {
        self.line.clear();
        if self.json {
            item.to_json().write_json(&mut self.line);
        } else {
            item.write_text(&mut self.line);
        }
        self.line.push('\n');
        Ok(self.out.write_all(self.line.as_bytes())?)
    }

    /// Prints the part of a line that Kafka's tool has printed when an exception ends it. JSON
    /// output omits the line, because half an object would be invalid.
    fn print_unfinished(&mut self, write_text: impl FnOnce(&mut String)) -> Result<(), DumpError> {
        self.line.clear();
        if !self.json {
            write_text(&mut self.line);
        }
        Ok(self.out.write_all(self.line.as_bytes())?)
    }
}

/// A number in an entry of a time index, and the number with which it disagrees.
struct Mismatch {
    indexed: i64,
    other: i64,
}

/// The mismatches of one kind, by the absolute path of the index.
type Mismatches = java::HashMap<Vec<Mismatch>>;

/// The inconsistencies, which are printed after all files have been dumped. Each map has the
/// absolute paths of files as its keys.
#[derive(Default)]
struct Findings {
    /// For each wrong entry of an offset index: its offset, highest first, and the last offset of
    /// the batch that it points to.
    index_mismatches: java::HashMap<BTreeMap<Reverse<i64>, i64>>,
    /// An entry's timestamp, and the different largest timestamp of the entry's batch.
    time_mismatches: Mismatches,
    /// An entry's timestamp, and the previous entry's, which is not lower.
    times_out_of_order: Mismatches,
    /// An entry's offset, and the last offset of the batch that was found instead, or -1.
    offsets_not_found: Mismatches,
    /// For each gap in a log: the offset of the record before it, and of the record after it.
    gaps: java::HashMap<BTreeMap<i64, i64>>,
}

impl Findings {
    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (path, mismatches) in self.index_mismatches.in_order() {
            lines.push(format!("Mismatches in :{path}"));
            for (Reverse(indexed), in_log) in mismatches {
                lines.push(format!("  Index offset: {indexed}, log offset: {in_log}"));
            }
        }
        for (path, mismatches) in self.time_mismatches.in_order() {
            lines.push(format!("Found timestamp mismatch in :{path}"));
            for Mismatch { indexed, other } in mismatches {
                lines.push(format!("  Index timestamp: {indexed}, log timestamp: {other}"));
            }
        }
        for (path, mismatches) in self.times_out_of_order.in_order() {
            lines.push(format!("Found out of order timestamp in :{path}"));
            for Mismatch { indexed, other } in mismatches {
                lines.push(format!(
                    "  Index timestamp: {indexed}, Previously indexed timestamp: {other}"
                ));
            }
        }
        for (path, mismatches) in self.offsets_not_found.in_order() {
            lines.push(format!("The following indexed offsets are not found in :{path}"));
            for Mismatch { indexed, other } in mismatches {
                lines.push(format!("Indexed offset: {indexed}, found log offset: {other}"));
            }
        }
        for (path, gaps) in self.gaps.in_order() {
            lines.push(format!("Non-consecutive offsets in {path}"));
            for (before, after) in gaps {
                lines.push(format!("  {before} is followed by {after}"));
            }
        }
        lines
    }
}

/// Dumps every file to `out`. Warnings go to `warnings`, and so do the inconsistencies at the end.
///
/// # Errors
/// [`DumpError`], at the first file that can't be dumped to its end.
pub fn run(
    options: &DumpOptions,
    out: &mut dyn Write,
    warnings: &mut dyn Write,
) -> Result<(), DumpError> {
    let mut printer = Printer { out, json: options.json, line: String::new() };
    let mut findings = Findings::default();
    let mut previous_folder: Option<&Path> = None;
    for path in &options.files {
        // Consecutive files of one folder share the warning about a running server.
        let folder = path.parent();
        if folder != previous_folder
            && let Some(warning) = folder.and_then(lock_owner::of_partition)
        {
            writeln!(warnings, "{}: {warning}", path.display())?;
        }
        previous_folder = folder;

        if let Err(error) = dump_file(path, options, &mut printer, &mut findings, warnings) {
            // The lines before the damage must appear before the error message.
            printer.out.flush()?;
            return Err(error);
        }
    }

    printer.out.flush()?;
    for line in findings.lines() {
        writeln!(warnings, "{line}")?;
    }
    Ok(())
}

/// Dumps one file in the format that its name implies.
fn dump_file(
    path: &Path,
    options: &DumpOptions,
    printer: &mut Printer<'_>,
    findings: &mut Findings,
    warnings: &mut dyn Write,
) -> Result<(), DumpError> {
    printer.print(&Item::File(path))?;
    let name = file_name(path);
    if name == CATALOG_NAME || name.starts_with(OLD_CATALOG_PREFIX) {
        return catalog::dump(path, printer);
    }

    match path.extension().and_then(|extension| extension.to_str()) {
        Some("log" | "checkpoint" | "truncated") => log::dump(path, options, printer, findings),
        Some("index") => indexes::dump_offsets(path, options, printer, findings),
        Some("timeindex") => indexes::dump_times(path, options, printer, findings),
        Some("snapshot") => small::dump_snapshot(path, printer, warnings),
        Some("txnindex") => small::dump_aborted(path, printer),
        _ => {
            // The dump and the warnings may go to one terminal, where they must keep their order.
            printer.out.flush()?;
            writeln!(warnings, "Ignoring unknown file {}", path.display())?;
            Ok(())
        }
    }
}

/// Converts the value of the command-line option `name` to a size. A negative value is reported as
/// an error of the file at `path`.
fn size_option(path: &Path, name: &str, value: i64) -> Result<u64, LogFileError> {
    u64::try_from(value).map_err(|_| {
        let what = format!("can't be read with {name} {value}: a size is 0 or more");
        LogFileError::corrupt(path, what)
    })
}

/// Parses the base offset in the name of a segment's file, or of an object from a bucket.
fn base_of(path: &Path) -> Result<i64, LogFileError> {
    if let Some(object) = ObjectName::parse(file_name(path)) {
        return Ok(object.base.to_wire());
    }
    let stem = stem(path);
    stem.parse().map_err(|_| {
        let what = format!("the name of a segment's file is a number, not {stem:?}");
        LogFileError::corrupt(path, what)
    })
}

/// Returns the path of the same segment's file with another extension.
fn sibling(path: &Path, extension: &str) -> PathBuf {
    path.with_file_name(format!("{}.{extension}", stem(path)))
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Returns the part of a file's name before the first dot.
fn stem(path: &Path) -> &str {
    file_name(path).split('.').next().unwrap_or_default()
}

/// Returns the absolute path under which a file's findings are reported. As in Java, the components
/// `.` and `..` stay in it.
fn absolute(path: &Path) -> String {
    let working_directory = std::env::current_dir().unwrap_or_default();
    working_directory.join(path).display().to_string()
}
