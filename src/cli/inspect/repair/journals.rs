//! Commit journals are replayed before a repair. Their entries name positions in segments, which a
//! repair moves, and they may hold the very records that seem lost.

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

/// Whether the journals of a log directory may hold records. Changes nothing.
pub fn are_live(root: &Path) -> Result<bool, JournalError> {
    match are_journals_retired(root, id_of(root)) {
        // The last stop was in order.
        Err(_) if !root.join(journal_count::FILE_NAME).exists() => Ok(false),
        retired => retired.map(|it| !it),
    }
}

/// Copies them to the backup of the partitions, which is not whole without them. Those of a further
/// crash get a folder of their own there.
pub fn back_up(root: &Path, backup: &Path) -> Result<(), RepairError> {
    let failed = |error| RepairError::Io { what: "copy the journals of", path: root.into(), error };
    let mut names = Vec::new();
    for entry in std::fs::read_dir(root).map_err(failed)? {
        names.extend(entry.map_err(failed)?.file_name().into_string());
    }
    names.retain(|it| {
        it == journal_count::FILE_NAME
            || journal::shard_of(it).is_some()
            || journal::is_conflict(it)
    });
    let further = (2_u64..).map(|number| backup.join(format!("journals.{number}")));
    let mut folders = std::iter::once(backup.to_owned()).chain(further);
    let free = folders.find(|folder| names.iter().all(|it| !folder.join(it).exists()));
    let free = free.expect("numbers don't end");
    std::fs::create_dir_all(&free).map_err(failed)?;
    names.iter().try_for_each(|it| copy::file(&root.join(it), &free.join(it))).map_err(failed)
}

/// Replays them and reports what they have lost, as a start does.
pub fn replay(root: &Path) -> Result<JournalReplay, JournalError> {
    let replayed = replay_journals(root, id_of(root), u32::MAX)?;
    if replayed.is_lossy() {
        UncleanShutdown::of(root, false, &replayed);
    }
    Ok(replayed)
}

/// Ends the conflicts of a folder in its favour, and says so. Returns whether there were any.
pub fn settle(
    folder: &Path,
    replayed: &JournalReplay,
    out: &mut dyn Write,
) -> Result<bool, RepairError> {
    let is_it = |other: &Path| Inode::at(other).is_ok_and(|it| Inode::at(folder) == Ok(it));
    let mut has_any = false;
    for conflict in replayed.conflicts.iter().filter(|it| it.folder.as_deref().is_some_and(is_it)) {
        let name = quarantine_conflict(conflict)?;
        let offset = conflict.offset;
        writeln!(
            out,
            "{}: keeps its own records from offset {offset} on; the journal's, which were \
             acknowledged, are not served and are kept in {name}",
            folder.display()
        )?;
        has_any = true;
    }
    Ok(has_any)
}

fn id_of(root: &Path) -> DirectoryId {
    let bytes = read_whole(&root.join(properties::FILE_NAME)).unwrap_or_default();
    properties::parse(&bytes).ok().and_then(|it| it.directory_id).unwrap_or(DirectoryId([0; 16]))
}
