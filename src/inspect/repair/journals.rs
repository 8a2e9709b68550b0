//! Commit journals are replayed before a repair. Their entries name positions in segments, which a
//! repair moves, and they may hold the very records that seem lost.

use std::path::Path;

use super::{RepairError, copy};
use crate::broker::files::doubt::Doubt;
use crate::format::properties::{self, DirectoryId};
use crate::format::{journal, journal_count};
use crate::inspect::log_file::read_whole;
use crate::log::{JournalError, JournalReplay};
use crate::shard::journals::{are_journals_retired, replay_journals};

/// Whether the journals of a log directory may hold records. Changes nothing.
pub fn are_live(root: &Path) -> Result<bool, JournalError> {
    match are_journals_retired(root, id_of(root)) {
        // The last stop was in order.
        Err(_) if !root.join(journal_count::FILE_NAME).exists() => Ok(false),
        retired => retired.map(|it| !it),
    }
}

/// Copies them to the backup of the partitions, which is not whole without them.
pub fn back_up(root: &Path, backup: &Path) -> Result<(), RepairError> {
    let journals = (0..).map(journal::file_name).take_while(|name| root.join(name).exists());
    for name in journals.chain([journal_count::FILE_NAME.to_owned()]) {
        let (path, to) = (root.join(&name), backup.join(&name));
        if to.exists() {
            return Err(RepairError::Exists(to));
        }
        if path.exists() {
            copy::file(&path, &to).map_err(|error| RepairError::Io {
                what: "copy",
                path,
                error,
            })?;
        }
    }
    Ok(())
}

/// Replays them and reports what they have lost, as a start does.
pub fn replay(root: &Path) -> Result<JournalReplay, JournalError> {
    let replayed = replay_journals(root, id_of(root), u32::MAX)?;
    if replayed.is_lossy() {
        Doubt::of(root, false, &replayed);
    }
    Ok(replayed)
}

fn id_of(root: &Path) -> DirectoryId {
    let bytes = read_whole(&root.join(properties::FILE_NAME)).unwrap_or_default();
    properties::parse(&bytes).ok().and_then(|it| it.directory_id).unwrap_or(DirectoryId([0; 16]))
}
