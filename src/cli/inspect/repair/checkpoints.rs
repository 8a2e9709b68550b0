//! Adjusts the offset checkpoints at the root of a log directory after its partitions have been
//! repaired. No checkpoint may name an offset that its log no longer has.

use std::fs;
use std::io;
use std::path::Path;

use super::{RepairError, io_error};
use crate::broker::files::checksums::{Known, Replacement};
use crate::broker::files::foreign_start::noted_start;
use crate::disk::log_file::read_whole;
use crate::format::checkpoint::{
    self, FIRST_DIRTY, HIGH_WATERMARKS, LOG_STARTS, PartitionOffset, RECOVERY_POINTS,
};
use crate::format::names::PartitionDirectory;
use crate::units::Offset;

const NAMES: [&str; 4] = [RECOVERY_POINTS, LOG_STARTS, HIGH_WATERMARKS, FIRST_DIRTY];

/// The offsets of a partition after its repair.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Repaired {
    pub partition: PartitionDirectory,
    /// The lowest offset that the log start may have.
    pub start: Offset,
    /// The offset after the last record.
    pub end: Offset,
}

/// A checkpoint whose offsets have been moved into the ranges of their logs.
struct Clamped {
    lines: Vec<PartitionOffset>,
    /// A line of the report for each offset that has changed.
    changes: Vec<String>,
}

/// Brings the checkpoints in `root` in line with the partitions, and returns the lines for the
/// report. If there is a `backup` folder, each file is copied there before it is changed.
///
/// # Errors
/// [`RepairError::Io`].
pub fn clamp_all(
    root: &Path,
    repaired: &[Repaired],
    backup: Option<&Path>,
) -> Result<Vec<String>, RepairError> {
    let mut report = Vec::new();
    for name in NAMES {
        let path = root.join(name);
        let mut bytes = match read_whole(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(io_error("read", &path)(error)),
        };
        let checksums = Known::load(root);
        let provenance = checksums.check(name, &mut bytes);
        let is_own_file = provenance.is_own;
        let clamped = checkpoint::parse_offsets(&bytes)
            .map(|lines| clamp(root, name, is_own_file, lines, repaired));

        let is_unchanged = clamped.as_ref().is_ok_and(|clamped| clamped.changes.is_empty());
        if provenance.is_damaged {
            report.push(format!("{name}: it did not match its checksum, and is rebuilt"));
        } else if is_unchanged {
            continue;
        }
        if let Some(backup) = backup {
            fs::copy(&path, backup.join(name)).map_err(io_error("copy", &path))?;
        }

        match clamped {
            Ok(Clamped { lines, changes }) => {
                let text = checkpoint::print_offsets(&lines);
                let replacement = Replacement { name, text, is_confirmed: provenance.is_confirmed };
                if is_own_file {
                    let announced = checksums.announce(std::slice::from_ref(&replacement));
                    announced.map_err(io::Error::other).map_err(io_error("write", &path))?;
                }
                fs::write(&path, &replacement.text).map_err(io_error("write", &path))?;
                report.extend(changes);
            }
            Err(error) => {
                fs::remove_file(&path).map_err(io_error("remove", &path))?;
                let consequence = match name {
                    LOG_STARTS => "records that were deleted before may be seen again",
                    _ => "the next start finds out what it said",
                };
                report.push(format!("{name}: {error}: removed; {consequence}"));
            }
        }
    }
    Ok(report)
}

/// Moves each offset of the checkpoint `name` into the range of its log. `is_own_file` says
/// whether uringlog wrote the file last, in which case a checksum covers the file.
fn clamp(
    root: &Path,
    name: &str,
    is_own_file: bool,
    mut lines: Vec<PartitionOffset>,
    repaired: &[Repaired],
) -> Clamped {
    let is_log_starts = name == LOG_STARTS;
    let mut changes = Vec::new();
    for line in &mut lines {
        let is_log_of_line = |log: &&Repaired| {
            log.partition.topic == line.topic && log.partition.partition == line.partition
        };
        let Some(log) = repaired.iter().find(is_log_of_line) else { continue };

        // A log start beyond the end would remove all records. Unless a checksum confirms such a
        // start, it is replaced by the offset at which the folder's leader epochs begin.
        let mut offset = line.offset;
        if is_log_starts && !is_own_file && log.end < offset {
            let folder = root.join(log.partition.to_string());
            offset = noted_start(&folder).unwrap_or(offset);
        }

        let lowest = if is_log_starts { log.start } else { Offset(0) };
        offset = offset.clamp(lowest, log.end.max(lowest));
        if offset != line.offset {
            let PartitionOffset { topic, partition, offset: before } = line;
            changes.push(format!("{name}: {topic}-{partition} {before} is {offset} now"));
            line.offset = offset;
        }
    }
    Clamped { lines, changes }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repaired(name: &str, start: u64, end: u64) -> Repaired {
        let partition = PartitionDirectory::parse(name).expect("a partition's folder");
        Repaired { partition, start: Offset(start), end: Offset(end) }
    }

    #[test]
    fn no_checkpoint_promises_more_than_is_there() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let backup = tempfile::tempdir().expect("a temporary directory");
        let write = |name: &str, text: &str| fs::write(root.path().join(name), text);
        write(NAMES[0], "0\n2\nt 0 90\nelsewhere 3 500\n").expect("written");
        write(LOG_STARTS, "0\n1\nt 0 3\n").expect("written");
        write(NAMES[2], "0\n1\nt 0 50\n").expect("written");
        write(NAMES[3], "nonsense").expect("written");
        let report = clamp_all(root.path(), &[repaired("t-0", 10, 50)], Some(backup.path()));
        let report = report.expect("clamped");
        assert_eq!(report.len(), 3, "{report:?}");
        let read = |name: &str| fs::read_to_string(root.path().join(name)).unwrap_or_default();
        assert_eq!(read(NAMES[0]), "0\n2\nt 0 50\nelsewhere 3 500\n");
        assert_eq!(read(LOG_STARTS), "0\n1\nt 0 10\n");
        assert_eq!(read(NAMES[2]), "0\n1\nt 0 50\n");
        assert_eq!(read(NAMES[3]), "");
        assert!(!backup.path().join(NAMES[2]).exists(), "it did not change");
        let kept = fs::read_to_string(backup.path().join(NAMES[3])).expect("copied");
        assert_eq!(kept, "nonsense");
    }
}
