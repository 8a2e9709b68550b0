//! Tells a checkpoint file that is damaged from one that somebody else has written.
//!
//! `checkpoint-checksums` has the length and CRC of what was written last, and of what was there
//! before. That alone is not enough: Kafka's DeleteRecords may change one digit, just as damage
//! does. But Kafka and earlier releases write the log starts through
//! `log-start-offset-checkpoint.tmp`. We leave an empty file of that name, the *marker*, and once
//! it is gone the checksums vouch only for files that are unchanged.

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

/// What a data directory knows of its checkpoint files.
#[derive(Debug)]
pub struct Known<'a> {
    root: &'a Path,
    checksums: Checksums,
    has_marker: bool,
    /// Whether `checkpoint-checksums` is there and can't be used.
    pub is_damaged: bool,
}

/// Who wrote a checkpoint file last, and whether it is intact. The default is a foreign file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Provenance {
    /// Whether we wrote it last.
    pub is_own: bool,
    /// Whether it has changed since.
    pub is_damaged: bool,
    /// Whether each partition that has a line has a copy of it in its folder, except those that
    /// are noted as lacking theirs.
    pub is_confirmed: bool,
}

/// Before a folder's name, among the checksums: its copy could not be written.
const LACKING_PREFIX: &str = "lacking:";

/// What the lines of such folders may take of [`checksums::BYTES_MAX`].
const LACKING_BYTES_MAX: usize = 3_500;

/// A checkpoint file that is about to be written.
#[derive(Clone, Debug)]
pub struct Replacement {
    /// Which.
    pub name: &'static str,
    /// What it will say.
    pub text: String,
    /// See [`Provenance::is_confirmed`].
    pub is_confirmed: bool,
}

impl<'a> Known<'a> {
    /// Changes nothing.
    pub fn load(root: &'a Path) -> Known<'a> {
        let read = read_small(&root.join(CHECKSUMS_NAME)).unwrap_or(Some(Vec::new()));
        let parsed = read.map(|bytes| checksums::parse(&bytes));
        let marker = fs::metadata(root.join(root_files::LOG_STARTS_MARKER));
        Known {
            root,
            has_marker: marker.is_ok_and(|it| it.is_file() && it.len() == 0),
            is_damaged: matches!(parsed, Some(None)),
            checksums: parsed.flatten().unwrap_or_default(),
        }
    }

    /// Judges the bytes of a checkpoint file, and puts damaged ones right: a flipped bit is turned
    /// back, and otherwise the partitions' folders say what they know.
    pub fn check(&self, name: &str, bytes: &mut Vec<u8>) -> Provenance {
        let Some(&versions) = self.checksums.get(name) else { return Provenance::default() };
        if !self.has_marker {
            // A backup may have skipped it. Whoever wrote the same lines, the copies confirm them.
            let is_confirmed = versions.is_confirmed && versions.new == Checksum::of(bytes);
            return Provenance { is_confirmed, ..Provenance::default() };
        }
        let own =
            Provenance { is_own: true, is_damaged: false, is_confirmed: versions.is_confirmed };
        let written = [versions.new, versions.old];
        if written.contains(&Checksum::of(bytes)) {
            return own;
        }
        if !written.into_iter().any(|it| correct(bytes, it)) {
            // An editor may have changed the line ends.
            let printed = checkpoint::parse_offsets(bytes).map(|it| checkpoint::print_offsets(&it));
            if printed.is_ok_and(|it| written.contains(&Checksum::of(it.as_bytes()))) {
                return own;
            }
            let lines = match name {
                LOG_STARTS => offset_copies::lines(self.root, |it| it.log_start),
                FIRST_DIRTY => offset_copies::lines(self.root, |it| it.first_dirty),
                _ if is_edited(versions, bytes) => return Provenance::default(),
                _ => Vec::new(),
            };
            *bytes = checkpoint::print_offsets(&lines).into_bytes();
        }
        Provenance { is_damaged: true, ..own }
    }

    /// Makes the checksums of files durable, which the caller then replaces.
    ///
    /// # Errors
    /// The file that could not be written; the checkpoints must stay as they are then.
    pub fn announce(&self, files: &[Replacement]) -> Result<(), DirectoryError> {
        self.announce_among(files, self.checksums.clone())
    }

    /// Makes the checksums of files durable, with a new list of the partitions that lack their
    /// copies. If those are too many to name, no line counts as confirmed.
    pub(super) fn announce_lacking(
        &self,
        files: &[Replacement],
        lacking: &[PartitionKey],
    ) -> Result<(), DirectoryError> {
        let empty = Checksum::of(b"");
        let versions = Versions { is_confirmed: false, new: empty, old: empty };
        let name =
            |(topic, partition): &PartitionKey| format!("{LACKING_PREFIX}{topic}-{partition}");
        let named: checksums::Checksums = lacking.iter().map(|it| (name(it), versions)).collect();
        let mut all = self.checksums.clone();
        all.retain(|name, _| !name.starts_with(LACKING_PREFIX));
        let mut files = files.to_vec();
        if checksums::print(&named).len() <= LACKING_BYTES_MAX {
            all.extend(named);
        } else {
            for file in &mut files {
                file.is_confirmed = false;
            }
        }
        self.announce_among(&files, all)
    }

    /// The names of the folders that lacked their copies.
    pub(super) fn lacking(&self) -> impl Iterator<Item = &str> {
        self.checksums.keys().filter_map(|it| it.strip_prefix(LACKING_PREFIX))
    }

    fn announce_among(
        &self,
        files: &[Replacement],
        mut checksums: checksums::Checksums,
    ) -> Result<(), DirectoryError> {
        for &Replacement { name, ref text, is_confirmed } in files {
            // A damaged file must not pass for the old version.
            let mut found = self.read(name);
            self.check(name, &mut found);
            let new = Checksum::of(text.as_bytes());
            let old = Checksum::of(&found);
            let versions = Versions { is_confirmed, new, old };
            checksums.insert(name.to_owned(), versions);
        }
        let mut identity = self.read(properties::FILE_NAME);
        self.correct_identity(&mut identity);
        let new = Checksum::of(&identity);
        let versions = Versions { is_confirmed: false, new, old: new };
        checksums.insert(properties::FILE_NAME.to_owned(), versions);
        if checksums != self.checksums {
            replace(&self.root.join(CHECKSUMS_NAME), checksums::print(&checksums).as_bytes())?;
        }
        if !self.has_marker {
            let path = self.root.join(root_files::LOG_STARTS_MARKER);
            // A crash of Kafka's may have left one with lines in it.
            let _ = fs::remove_file(&path);
            fs::create_new(&path).map_err(|error| DirectoryError::File { path, error })?;
        }
        Ok(())
    }

    /// Writes `meta.properties` anew if one bit of it has flipped. Another `node.id` stays if it is
    /// this broker's: somebody has changed both.
    ///
    /// # Errors
    /// The file can't be replaced.
    pub(super) fn mend_identity(&self, node: BrokerId) -> Result<Option<Mismatch>, DirectoryError> {
        let Some(bytes) = self.mended_identity(node) else { return Ok(None) };
        replace(&self.root.join(properties::FILE_NAME), &bytes)?;
        let finding = "had a flipped bit, and is written anew".to_owned();
        Ok(Some(Mismatch { file: properties::FILE_NAME.to_owned(), finding }))
    }

    /// What [`Known::mend_identity`] would write.
    pub(super) fn mended_identity(&self, node: BrokerId) -> Option<Vec<u8>> {
        let mut bytes = self.read(properties::FILE_NAME);
        let is_ours = |bytes: &[u8]| properties::parse(bytes).is_ok_and(|it| it.node_id == node);
        (self.correct_identity(&mut bytes) && is_ours(&bytes)).then_some(bytes)
    }

    fn correct_identity(&self, bytes: &mut [u8]) -> bool {
        self.checksums.get(properties::FILE_NAME).is_some_and(|it| correct(bytes, it.new))
    }

    /// Nothing for what is no regular file or can't be read.
    fn read(&self, name: &str) -> Vec<u8> {
        let path = Some(self.root.join(name)).filter(|it| fs::is_file(it));
        path.and_then(|it| fs::read(it).ok()).unwrap_or_default()
    }
}

/// Whether somebody has written other recovery points. Damage keeps a file's length or makes it
/// unreadable.
fn is_edited(Versions { new, old, .. }: Versions, bytes: &[u8]) -> bool {
    ![new.length, old.length].contains(&byte_count(bytes.len()))
        && checkpoint::parse_offsets(bytes).is_ok()
}

/// Whether one bit had flipped, which is now turned back.
fn correct(bytes: &mut [u8], written: Checksum) -> bool {
    let is_as_long = written.length == byte_count(bytes.len());
    let bit = is_as_long.then(|| flipped_bit::locate(bytes, written.crc)).flatten();
    bit.inspect(|bit| flipped_bit::flip(bytes, *bit)).is_some()
}

/// The bytes of one of our own small files, if it is there; none of a pipe or a long file.
pub(super) fn read_small(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::metadata(path) {
        Ok(it) if it.is_file() && it.len() <= checksums::BYTES_MAX => fs::read(path).map(Some),
        Ok(_) => Ok(Some(Vec::new())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
