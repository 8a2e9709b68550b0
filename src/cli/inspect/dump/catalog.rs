//! Dumps the catalog of a tiered partition, which lists the partition's segments in the bucket.

use std::path::Path;

use super::{DumpError, Printer};
use crate::broker::files::catalog::read_bytes;
use crate::disk::log_file::LogFileError;
use crate::format::remote::{Catalog, ObjectKind};
use crate::format::schema::Value;
use crate::inspect::object::{long, number, object, text};

/// Prints one line for the catalog, for each leader epoch and for each segment.
///
/// # Errors
/// [`DumpError`].
pub fn dump(path: &Path, printer: &mut Printer<'_>) -> Result<(), DumpError> {
    let bytes = read_bytes(path).map_err(LogFileError::read(path))?;
    let catalog = Catalog::decode(&bytes).map_err(|error| LogFileError::corrupt(path, error))?;
    let fields = [
        ("partition", text(&catalog.partition)),
        ("topicId", text(catalog.partition.topic_id)),
        ("logStartOffset", long(catalog.log_start.0)),
        ("nextOffset", long(catalog.end.0)),
    ];
    print_line(printer, "catalog", &fields)?;

    for entry in &catalog.epochs {
        let fields = [("leaderEpoch", number(entry.epoch.0)), ("startOffset", long(entry.start.0))];
        print_line(printer, "epoch", &fields)?;
    }

    for segment in &catalog.segments {
        let fields = [
            ("baseOffset", long(segment.base.0)),
            ("lastOffset", long(segment.end.0 - 1)),
            ("size", long(segment.size.0)),
            ("maxTimestamp", number(segment.max_timestamp.0)),
            ("key", text(catalog.partition.key(segment, ObjectKind::Log))),
        ];
        print_line(printer, "segment", &fields)?;
    }
    Ok(())
}

/// Prints the fields as a JSON object of this `kind`, or as `name: value` pairs.
fn print_line(
    printer: &mut Printer<'_>,
    kind: &str,
    fields: &[(&'static str, Value)],
) -> Result<(), DumpError> {
    let line = if printer.json {
        object(kind, fields.iter().cloned()).to_json()
    } else {
        let pairs: Vec<String> = fields.iter().map(|(name, value)| pair(name, value)).collect();
        pairs.join(" ")
    };
    writeln!(printer.out, "{line}")?;
    Ok(())
}

fn pair(name: &str, value: &Value) -> String {
    match value {
        Value::Text(text) => format!("{name}: {text}"),
        other => format!("{name}: {}", other.to_json()),
    }
}
