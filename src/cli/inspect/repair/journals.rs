//! Replays the commit journals before a repair.
//!
//! The replay must come first for two reasons. The journals' entries name positions in segments,
//! which a repair changes. And the journals may hold the very records that seem lost.

use std::io::Write;
use std::path::Path;

use super::{RepairError, copy};
use crate::broker::files::unclean_shutdown::UncleanShutdown;
use crate::disk::log_file::read_whole;
use crate::format::properties::{self, DirectoryId};
use crate::format::{journal, journal_count};
use crate::internals::dirfd::Inode;
use crate::log::{JournalError, JournalReplay};
use crate::shard::journals::{are_journals_retired, quarantine_conflict, replay_journals};

/// Whether the journals of a log directory may hold records. This function changes nothing.
pub fn are_live(root: &Path) -> Result<bool, JournalError> {
    match are_journals_retired(root, directory_id(root)) {
        Ok(are_retired) => Ok(!are_retired),
        // Without this file, the last stop was clean, and the journals are not needed.
        Err(_) if !root.join(journal_count::FILE_NAME).exists() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Copies the journals to the backup of the partitions, which would be incomplete without them.
///
/// If the backup already has the journals of an earlier crash, the new ones go into its subfolder
/// `journals.2`, `journals.3`, and so on.
pub fn back_up(root: &Path, backup: &Path) -> Result<(), RepairError> {
    let failed = |error| RepairError::Io { what: "copy the journals of", path: root.into(), error };
    let mut names = Vec::new();
    for entry in std::fs::read_dir(root).map_err(failed)? {
        if let Ok(name) = entry.map_err(failed)?.file_name().into_string()
            && belongs_to_journals(&name)
        {
            names.push(name);
        }
    }

    let mut target = backup.to_owned();
    let mut number = 1_u64;
    while names.iter().any(|name| target.join(name).exists()) {
        number += 1;
        target = backup.join(format!("journals.{number}"));
    }

    std::fs::create_dir_all(&target).map_err(failed)?;
    for name in &names {
        copy::file(&root.join(name), &target.join(name)).map_err(failed)?;
    }
    Ok(())
}

fn belongs_to_journals(name: &str) -> bool {
    name == journal_count::FILE_NAME
        || journal::shard_of(name).is_some()
        || journal::is_conflict(name)
}

/// Replays the journals and reports their losses, as a server's start does.
pub fn replay(root: &Path) -> Result<JournalReplay, JournalError> {
    let replayed = replay_journals(root, directory_id(root), u32::MAX)?;
    if replayed.is_lossy() {
        // The call matters for its side effect: it reports the journals that could not be used.
        let was_clean = false;
        UncleanShutdown::of(root, was_clean, &replayed);
    }
    Ok(replayed)
}

/// Resolves the conflicts of one partition, and reports them. Returns whether there were any.
///
/// In a conflict, a journal has records for which the partition's folder has no place. The folder
/// keeps its own records, and those of the journal are set aside in a file.
pub fn resolve_conflicts(
    folder: &Path,
    replayed: &JournalReplay,
    out: &mut dyn Write,
) -> Result<bool, RepairError> {
    let mut has_conflicts = false;
    for conflict in &replayed.conflicts {
        if !conflict.folder.as_deref().is_some_and(|other| is_same_folder(other, folder)) {
            continue;
        }
        let name = quarantine_conflict(conflict)?;
        let offset = conflict.offset;
        writeln!(
            out,
            "{}: keeps its own records from offset {offset} on; the journal's, which were \
             acknowledged, are not served and are kept in {name}",
            folder.display()
        )?;
        has_conflicts = true;
    }
    Ok(has_conflicts)
}

fn is_same_folder(first: &Path, second: &Path) -> bool {
    Inode::at(first).is_ok_and(|inode| Inode::at(second) == Ok(inode))
}

/// Reads the directory's id from `meta.properties`. The id is all zeros if that fails.
fn directory_id(root: &Path) -> DirectoryId {
    let bytes = read_whole(&root.join(properties::FILE_NAME)).unwrap_or_default();
    let id = properties::parse(&bytes).ok().and_then(|identity| identity.directory_id);
    id.unwrap_or(DirectoryId([0; 16]))
}
