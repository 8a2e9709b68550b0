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

/// What Kafka calls a snapshot that waits for its removal.
const DELETED_SUFFIX: &str = ".checkpoint.deleted";

/// A snapshot that was read whole.
pub struct Sound {
    pub id: SnapshotId,
    pub bytes: ByteCount,
    pub snapshot: Snapshot,
}

/// Reads the snapshots that end at `end_max` or before, newest first, until `count` are sound.
/// Gives those, and what to tell the operator of the damaged ones among them.
pub fn newest(
    directory: &Path,
    count: usize,
    end_max: Offset,
) -> io::Result<(Vec<Sound>, Vec<Mismatch>)> {
    let mut ids = Vec::from_iter(names(directory)?.iter().filter_map(|it| SnapshotId::parse(it)));
    ids.dyn_sort();
    let mut sound = Vec::new();
    let mut damaged = Vec::new();
    for id in ids.into_iter().rev().filter(|it| it.end <= end_max) {
        if sound.len() == count {
            break;
        }
        let file = id.to_string();
        let decoded = match fs::read(directory.join(&file)) {
            Ok(bytes) => Snapshot::decode(&bytes)
                .map(|snapshot| Sound { id, bytes: byte_count(bytes.len()), snapshot })
                .map_err(|error| error.to_string()),
            Err(error) if is_of_the_process(&error) => return Err(error),
            Err(error) => Err(error.to_string()),
        };
        match decoded {
            Ok(found) => sound.push(found),
            Err(why) => {
                let finding = format!("is damaged ({why}), and will be replaced");
                damaged.push(Mismatch { file, finding });
            }
        }
    }
    Ok((sound, damaged))
}

/// Reads a damaged snapshot, if no batch of it has more than one flipped bit. The file stays.
pub fn corrected(directory: &Path, file: &str) -> Option<Sound> {
    let id = SnapshotId::parse(file)?;
    let mut bytes = fs::read(directory.join(file)).ok()?;
    flipped_batch::correct_snapshot(&mut bytes, id.epoch);
    Some(Sound { id, bytes: byte_count(bytes.len()), snapshot: Snapshot::decode(&bytes).ok()? })
}

/// Makes the snapshot durable under each name, and gives the size of one. Afterwards no other
/// snapshot is as new.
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
        // It would keep the disk full. What can't be removed now goes with the next check.
        written.inspect_err(|_| drop(fs::remove_file(&part)))?;
    }
    remove(directory, |id| ids[0].end <= id.end && !ids.contains(&id))?;
    Ok(byte_count(bytes.len()))
}

/// Makes the names of all snapshots durable, then removes those that are to go.
pub fn remove(directory: &Path, is_to_go: impl Fn(SnapshotId) -> bool) -> io::Result<()> {
    fs::open(directory)?.sync_all()?;
    remove_named(directory, |name| SnapshotId::parse(name).is_some_and(&is_to_go))
}

/// Removes what a kill has left of snapshots that were being written or deleted.
pub fn remove_leftovers(directory: &Path) -> io::Result<()> {
    remove_named(directory, |name| name.ends_with(PART_SUFFIX) || name.ends_with(DELETED_SUFFIX))
}

/// Whether so many bytes are free. Where that can't be told, writing has to show it.
pub fn has_room(directory: &Path, bytes: ByteCount) -> bool {
    let free = fs::statvfs(directory).ok().filter(|it| it.f_blocks != 0);
    free.is_none_or(|it| bytes.0 <= it.f_bavail.saturating_mul(it.f_frsize))
}

fn remove_named(directory: &Path, is_to_go: impl Fn(&str) -> bool) -> io::Result<()> {
    let mut names = names(directory)?.into_iter().filter(|name| is_to_go(name));
    names.try_for_each(|name| fs::remove_file(directory.join(name)))
}

fn names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Such an error says nothing about the file.
fn is_of_the_process(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}
