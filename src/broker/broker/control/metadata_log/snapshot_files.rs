//! The snapshots in the metadata log's folder. Everything here blocks.

use std::io::{self, Write};
use std::path::Path;

use crate::format::flipped_batch;
use crate::format::kraft_snapshot::{PART_SUFFIX, SUFFIX, Snapshot, SnapshotId};
use crate::internals::fs;
use crate::log::Mismatch;
use crate::shard::now;
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, byte_count};

/// The suffix that Kafka gives to a snapshot that waits for its removal.
const DELETED_SUFFIX: &str = ".checkpoint.deleted";

/// A snapshot that was read whole.
pub struct Sound {
    pub id: SnapshotId,
    pub bytes: ByteCount,
    pub snapshot: Snapshot,
}

/// The newest snapshots of a folder.
pub struct Newest {
    /// The sound snapshots, newest first.
    pub sound: Vec<Sound>,
    /// A finding for the operator about each damaged snapshot that was met on the way.
    pub damaged: Vec<Mismatch>,
}

/// Reads the snapshots that end at `end_max` or before, newest first, until `count` are sound.
pub fn newest(directory: &Path, count: usize, end_max: Offset) -> io::Result<Newest> {
    let mut ids: Vec<_> =
        names(directory)?.iter().filter_map(|name| SnapshotId::parse(name)).collect();
    ids.dyn_sort();

    let mut sound = Vec::new();
    let mut damaged = Vec::new();
    for id in ids.into_iter().rev().filter(|id| id.end <= end_max) {
        if sound.len() == count {
            break;
        }
        let file = id.to_string();
        let damage = match fs::read(directory.join(&file)) {
            Ok(bytes) => match Snapshot::decode(&bytes) {
                Ok(snapshot) => {
                    sound.push(Sound { id, bytes: byte_count(bytes.len()), snapshot });
                    continue;
                }
                Err(error) => error.to_string(),
            },
            Err(error) if is_resource_shortage(&error) => return Err(error),
            Err(error) => error.to_string(),
        };
        let finding = format!("is damaged ({damage}), and will be replaced");
        damaged.push(Mismatch { file, finding });
    }
    Ok(Newest { sound, damaged })
}

/// Reads a damaged snapshot, if none of its batches has more than one flipped bit. The file is not
/// changed.
pub fn corrected(directory: &Path, file: &str) -> Option<Sound> {
    let id = SnapshotId::parse(file)?;
    let mut bytes = fs::read(directory.join(file)).ok()?;
    flipped_batch::correct_snapshot(&mut bytes, id.epoch);
    Some(Sound { id, bytes: byte_count(bytes.len()), snapshot: Snapshot::decode(&bytes).ok()? })
}

/// Writes the snapshot durably under each of the ids, and returns the size of one file. Then
/// removes all other snapshots that are at least as new as the first id.
pub fn write(directory: &Path, ids: &[SnapshotId], snapshot: &Snapshot) -> io::Result<ByteCount> {
    let bytes = snapshot.encode(ids[0].epoch, now());
    for id in ids {
        let path = directory.join(id.to_string());
        let part = directory.join(id.to_string().replace(SUFFIX, PART_SUFFIX));
        let written = fs::create(&part).and_then(|mut file| {
            file.write_all(&bytes)?;
            file.sync_all()?;
            fs::rename(&part, &path)
        });
        if let Err(error) = written {
            // The partial file would keep the disk full. If it cannot be removed now, the next
            // check removes it.
            drop(fs::remove_file(&part));
            return Err(error);
        }
    }
    remove(directory, |id| ids[0].end <= id.end && !ids.contains(&id))?;
    Ok(byte_count(bytes.len()))
}

/// Makes the names of all snapshots durable, then removes those that `should_remove` selects.
pub fn remove(directory: &Path, should_remove: impl Fn(SnapshotId) -> bool) -> io::Result<()> {
    fs::open(directory)?.sync_all()?;
    remove_named(directory, |name| SnapshotId::parse(name).is_some_and(&should_remove))
}

/// Removes what a kill has left of snapshots that were being written or deleted.
pub fn remove_leftovers(directory: &Path) -> io::Result<()> {
    remove_named(directory, |name| name.ends_with(PART_SUFFIX) || name.ends_with(DELETED_SUFFIX))
}

/// Whether this many bytes are free. If the file system does not tell, the result is true, and the
/// write has to show whether there is room.
pub fn has_room(directory: &Path, bytes: ByteCount) -> bool {
    match fs::statvfs(directory) {
        Ok(stats) if stats.f_blocks != 0 => {
            bytes.0 <= stats.f_bavail.saturating_mul(stats.f_frsize)
        }
        Ok(_) | Err(_) => true,
    }
}

fn remove_named(directory: &Path, should_remove: impl Fn(&str) -> bool) -> io::Result<()> {
    for name in names(directory)? {
        if should_remove(&name) {
            fs::remove_file(directory.join(name))?;
        }
    }
    Ok(())
}

fn names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Whether the process lacks descriptors or memory. Such an error says nothing about the file.
fn is_resource_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}
