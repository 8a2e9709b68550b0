//! Tells a checkpoint file that is damaged from one that another program has written.
//!
//! `checkpoint-checksums` has the length and CRC of two versions of each file: the one that this
//! server wrote last, and the one before. That alone is not enough, because Kafka's DeleteRecords
//! may change one digit, just as damage does. But Kafka and earlier releases write the log starts
//! through `log-start-offset-checkpoint.tmp`. This server leaves an empty file of that name, the
//! *marker*. Once the marker is gone, the checksums vouch only for files that are unchanged.
//!
//! A *copy* is a partition's `uringlog-offsets` file; see [`offset_copies`].

use std::io;
use std::path::Path;

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::directory::{DirectoryError, replace};
use crate::broker::files::offset_copies;
use crate::format::checkpoint::{self, FIRST_DIRTY, LOG_STARTS};
use crate::format::checksums::{self, CHECKSUMS_NAME, Checksum, Checksums, Versions};
use crate::format::{flipped_bit, properties, root_files};
use crate::internals::fs;
use crate::log::Mismatch;
use crate::units::{BrokerId, byte_count};

/// The checksums and the marker of a data directory, as read from its root.
#[derive(Debug)]
pub struct Known<'a> {
    root: &'a Path,
    checksums: Checksums,
    has_marker: bool,
    /// Whether `checkpoint-checksums` exists but can't be used.
    pub is_damaged: bool,
}

/// The last writer of a checkpoint file, and the file's condition. The default describes a file
/// that another program has written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Provenance {
    /// Whether this server wrote the file last.
    pub is_own: bool,
    /// Whether the file has changed since this server wrote it.
    pub is_damaged: bool,
    /// Whether each partition with a line in the file has a copy of that line in its folder.
    /// Partitions that are noted as lacking their copies are excepted.
    pub is_confirmed: bool,
}

/// An entry among the checksums that consists of this prefix and a folder's name notes that the
/// folder's copy could not be written.
const LACKING_PREFIX: &str = "lacking:";

/// The part of [`checksums::BYTES_MAX`] that the entries with [`LACKING_PREFIX`] may take.
const LACKING_BYTES_MAX: usize = 3_500;

/// A checkpoint file that is about to be written.
#[derive(Clone, Debug)]
pub struct Replacement {
    /// The file's name.
    pub name: &'static str,
    /// The file's new content.
    pub text: String,
    /// See [`Provenance::is_confirmed`].
    pub is_confirmed: bool,
}

impl<'a> Known<'a> {
    /// Reads the checksums and looks for the marker. Changes nothing.
    pub fn load(root: &'a Path) -> Known<'a> {
        // An unreadable file is treated like an empty one.
        let bytes = read_small(&root.join(CHECKSUMS_NAME)).unwrap_or(Some(Vec::new()));
        let checksums = bytes.as_deref().and_then(checksums::parse);
        let is_damaged = bytes.is_some() && checksums.is_none();

        let marker = fs::metadata(root.join(root_files::LOG_STARTS_MARKER));
        let has_marker = marker.is_ok_and(|marker| marker.is_file() && marker.len() == 0);
        Known { root, checksums: checksums.unwrap_or_default(), has_marker, is_damaged }
    }

    /// Checks the bytes of a checkpoint file, and repairs them if they are damaged. A single
    /// flipped bit is turned back. After wider damage the lines are rebuilt from the copies in the
    /// partitions' folders, and lines that have no copies are dropped.
    pub fn check(&self, name: &str, bytes: &mut Vec<u8>) -> Provenance {
        let foreign = Provenance::default();
        let Some(&versions) = self.checksums.get(name) else { return foreign };
        if !self.has_marker {
            // A backup may have skipped the marker. If the lines are unchanged, the copies confirm
            // them, whoever wrote the file.
            let is_confirmed = versions.is_confirmed && versions.new == Checksum::of(bytes);
            return Provenance { is_confirmed, ..foreign };
        }

        let intact =
            Provenance { is_own: true, is_damaged: false, is_confirmed: versions.is_confirmed };
        let damaged = Provenance { is_damaged: true, ..intact };
        let own_checksums = [versions.new, versions.old];
        if own_checksums.contains(&Checksum::of(bytes)) {
            return intact;
        }
        for checksum in own_checksums {
            if undo_flipped_bit(bytes, checksum) {
                return damaged;
            }
        }

        // An editor may have changed the line ends.
        if let Ok(lines) = checkpoint::parse_offsets(bytes) {
            let normalized = checkpoint::print_offsets(&lines);
            if own_checksums.contains(&Checksum::of(normalized.as_bytes())) {
                return intact;
            }
        }

        let rebuilt_lines = match name {
            LOG_STARTS => offset_copies::lines(self.root, |copy| copy.log_start),
            FIRST_DIRTY => offset_copies::lines(self.root, |copy| copy.first_dirty),
            _ if is_edited(versions, bytes) => return foreign,
            _ => Vec::new(),
        };
        *bytes = checkpoint::print_offsets(&rebuilt_lines).into_bytes();
        damaged
    }

    /// Makes the checksums of `files` durable. The caller replaces the files afterwards.
    ///
    /// # Errors
    /// The checksums or the marker can't be written. The checkpoint files must then stay as they
    /// are.
    pub fn announce(&self, files: &[Replacement]) -> Result<(), DirectoryError> {
        self.write_checksums(files, self.checksums.clone())
    }

    /// Like [`Known::announce`], but also replaces the list of the partitions that lack their
    /// copies. If those partitions are too many to name, no line counts as confirmed.
    pub(super) fn announce_lacking(
        &self,
        files: &[Replacement],
        lacking: &[PartitionKey],
    ) -> Result<(), DirectoryError> {
        // Only the names of these entries matter.
        let empty = Checksum::of(b"");
        let placeholder = Versions { is_confirmed: false, new: empty, old: empty };
        let mut lacking_entries = Checksums::default();
        for (topic, partition) in lacking {
            lacking_entries.insert(format!("{LACKING_PREFIX}{topic}-{partition}"), placeholder);
        }

        let mut entries = self.checksums.clone();
        entries.retain(|name, _| !name.starts_with(LACKING_PREFIX));
        let mut files = files.to_vec();
        if checksums::print(&lacking_entries).len() <= LACKING_BYTES_MAX {
            entries.extend(lacking_entries);
        } else {
            for file in &mut files {
                file.is_confirmed = false;
            }
        }
        self.write_checksums(&files, entries)
    }

    /// The names of the folders that lacked their copies.
    pub(super) fn lacking(&self) -> impl Iterator<Item = &str> {
        self.checksums.keys().filter_map(|name| name.strip_prefix(LACKING_PREFIX))
    }

    /// Adds the checksums of `files` and of `meta.properties` to `entries`, writes the result if it
    /// is new, and creates the marker.
    fn write_checksums(
        &self,
        files: &[Replacement],
        mut entries: Checksums,
    ) -> Result<(), DirectoryError> {
        for file in files {
            // The check repairs the bytes. A damaged file must not pass for the old version.
            let mut old_bytes = self.read(file.name);
            self.check(file.name, &mut old_bytes);
            let versions = Versions {
                is_confirmed: file.is_confirmed,
                new: Checksum::of(file.text.as_bytes()),
                old: Checksum::of(&old_bytes),
            };
            // The entry of an unchanged file stays, so that the checksums need no write either.
            let noted = entries.get(file.name).map(|noted| Versions { old: noted.new, ..*noted });
            if noted == Some(versions) {
                continue;
            }
            entries.insert(file.name.to_owned(), versions);
        }

        let mut identity = self.read(properties::FILE_NAME);
        self.correct_identity(&mut identity);
        let checksum = Checksum::of(&identity);
        let versions = Versions { is_confirmed: false, new: checksum, old: checksum };
        entries.insert(properties::FILE_NAME.to_owned(), versions);

        if entries != self.checksums {
            replace(&self.root.join(CHECKSUMS_NAME), checksums::print(&entries).as_bytes())?;
        }
        if !self.has_marker {
            let path = self.root.join(root_files::LOG_STARTS_MARKER);
            // A crash of Kafka may have left a file of this name that has lines.
            let _ = fs::remove_file(&path);
            fs::create_new(&path).map_err(|error| DirectoryError::File { path, error })?;
        }
        Ok(())
    }

    /// Rewrites `meta.properties` if one of its bits has flipped. The file stays as it is unless
    /// the correction yields this broker's `node.id`: an operator may have changed the id both in
    /// the file and in the settings.
    ///
    /// # Errors
    /// The file can't be replaced.
    pub(super) fn mend_identity(&self, node: BrokerId) -> Result<Option<Mismatch>, DirectoryError> {
        let Some(bytes) = self.mended_identity(node) else { return Ok(None) };
        replace(&self.root.join(properties::FILE_NAME), &bytes)?;
        let finding = "had a flipped bit, and is written anew".to_owned();
        Ok(Some(Mismatch { file: properties::FILE_NAME.to_owned(), finding }))
    }

    /// The bytes that [`Known::mend_identity`] would write, if it would write any.
    pub(super) fn mended_identity(&self, node: BrokerId) -> Option<Vec<u8>> {
        let mut bytes = self.read(properties::FILE_NAME);
        let was_flipped = self.correct_identity(&mut bytes);
        if !was_flipped {
            return None;
        }
        let identity = properties::parse(&bytes).ok()?;
        (identity.node_id == node).then_some(bytes)
    }

    /// Turns back a flipped bit in the bytes of `meta.properties`. Returns whether there was one.
    fn correct_identity(&self, bytes: &mut [u8]) -> bool {
        let Some(versions) = self.checksums.get(properties::FILE_NAME) else { return false };
        undo_flipped_bit(bytes, versions.new)
    }

    /// Reads a file at the root. Returns no bytes if it is no regular file or can't be read.
    fn read(&self, name: &str) -> Vec<u8> {
        let path = self.root.join(name);
        if !fs::is_file(&path) {
            return Vec::new();
        }
        fs::read(path).unwrap_or_default()
    }
}

/// Whether somebody has written other recovery points on purpose. Damage either keeps a file's
/// length or makes the file unparsable.
fn is_edited(versions: Versions, bytes: &[u8]) -> bool {
    let length = byte_count(bytes.len());
    let has_known_length = length == versions.new.length || length == versions.old.length;
    !has_known_length && checkpoint::parse_offsets(bytes).is_ok()
}

/// Flips the one bit that keeps `bytes` from matching `checksum`. Returns whether there was such a
/// bit.
fn undo_flipped_bit(bytes: &mut [u8], checksum: Checksum) -> bool {
    if checksum.length != byte_count(bytes.len()) {
        return false;
    }
    let Some(bit) = flipped_bit::locate(bytes, checksum.crc) else { return false };
    flipped_bit::flip(bytes, bit);
    true
}

/// Reads one of this server's own small files. Returns `None` if it does not exist, and no bytes if
/// it is too long or is no regular file, such as a pipe.
pub(super) fn read_small(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let metadata = match fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    if metadata.is_file() && metadata.len() <= checksums::BYTES_MAX {
        fs::read(path).map(Some)
    } else {
        Ok(Some(Vec::new()))
    }
}
