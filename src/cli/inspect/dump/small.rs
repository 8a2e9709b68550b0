//! Dumps producer snapshots and transaction indexes.

use std::io::Write;
use std::path::Path;

use super::items::Item;
use super::{DumpError, Printer, java};
use crate::disk::log_file::{LogFileError, read_whole};
use crate::format::aborted::{self, AbortedError, AbortedTransaction};
use crate::format::compact::CompactError;
use crate::format::producer_snapshot::{self, SnapshotError};
use crate::units::u64_of;

/// Prints the producers in a snapshot. A damaged snapshot causes a warning, and the dump goes on.
///
/// # Errors
/// [`DumpError`].
pub fn dump_snapshot(
    path: &Path,
    printer: &mut Printer<'_>,
    warnings: &mut dyn Write,
) -> Result<(), DumpError> {
    let bytes = read_whole(path).map_err(LogFileError::read(path))?;
    match producer_snapshot::decode(&bytes) {
        Ok(producers) => {
            for producer in &producers {
                printer.print(&Item::Producer(producer))?;
            }
        }
        Err(error) => {
            printer.out.flush()?;
            writeln!(warnings, "{}", describe_damage(&error))?;
        }
    }
    Ok(())
}

/// Returns Kafka's message for a damaged snapshot. The message lacks the file's name, which has
/// just been printed.
fn describe_damage(error: &SnapshotError) -> String {
    let reason = match error {
        SnapshotError::Crc { stored, computed } => {
            return format!(
                "Snapshot is corrupt (CRC is no longer valid). Stored crc: {stored}. Computed \
                 crc: {computed}"
            );
        }
        SnapshotError::Version(version) => {
            format!("Snapshot contained an unknown file version {version}")
        }
        // A negative count stands for null.
        SnapshotError::Count { count, .. } if *count < 0 => {
            java::field_reason("producerEntries", CompactError::Null)
        }
        SnapshotError::Count { count, bytes } => {
            let announced = u64::from(count.unsigned_abs());
            java::field_reason("", CompactError::Items { announced, left: *bytes })
        }
        SnapshotError::Bytes(error) => java::field_reason("", *error),
    };
    format!("Snapshot failed schema validation: {reason}")
}

/// Prints the whole entries of a transaction index. If one of them has an unknown newer version, it
/// prints none.
///
/// # Errors
/// [`DumpError`].
pub fn dump_aborted(path: &Path, printer: &mut Printer<'_>) -> Result<(), DumpError> {
    let bytes = read_whole(path).map_err(LogFileError::read(path))?;
    // Kafka's tool reads only the first of the version's two bytes.
    let version_of = |entry: &AbortedTransaction| entry.version >> u8::BITS;

    for (number, entry) in aborted::whole_entries(&bytes).enumerate() {
        let version = version_of(&entry);
        if aborted::VERSION < version {
            let error = AbortedError::Version { entry: u64_of(number), version };
            return Err(LogFileError::corrupt(path, error).into());
        }
    }

    for entry in aborted::whole_entries(&bytes) {
        let version = version_of(&entry);
        printer.print(&Item::Aborted(&AbortedTransaction { version, ..entry }))?;
    }
    Ok(())
}
