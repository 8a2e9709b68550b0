//! The catalog of a tiered partition.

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
    let head = [
        ("partition", text(&catalog.partition)),
        ("topicId", text(catalog.partition.topic_id)),
        ("logStartOffset", long(catalog.log_start.0)),
        ("nextOffset", long(catalog.end.0)),
    ];
    print(printer, "catalog", &head)?;
    for it in &catalog.epochs {
        let fields = [("leaderEpoch", number(it.epoch.0)), ("startOffset", long(it.start.0))];
        print(printer, "epoch", &fields)?;
    }
    catalog.segments.iter().try_for_each(|it| {
        let fields = [
            ("baseOffset", long(it.base.0)),
            ("lastOffset", long(it.end.0 - 1)),
            ("size", long(it.size.0)),
            ("maxTimestamp", number(it.max_timestamp.0)),
            ("key", text(catalog.partition.key(it, ObjectKind::Log))),
        ];
        print(printer, "segment", &fields)
    })
}

fn print(
    printer: &mut Printer<'_>,
    kind: &str,
    fields: &[(&'static str, Value)],
) -> Result<(), DumpError> {
    let pair = |(name, value): &(&str, Value)| match value {
        Value::Text(text) => format!("{name}: {text}"),
        other => format!("{name}: {}", other.to_json()),
    };
    let line = match printer.json {
        true => object(kind, fields.iter().cloned()).to_json(),
        false => Vec::from_iter(fields.iter().map(pair)).join(" "),
    };
    Ok(writeln!(printer.out, "{line}")?)
}
