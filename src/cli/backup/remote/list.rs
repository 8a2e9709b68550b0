//! The file list of a backup in a bucket: JSON in one zstd frame, which has a checksum.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io::{Read, Write};
use std::num::NonZeroUsize;
use std::os::unix::fs::MetadataExt;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::backup::error::BackupError;
use crate::backup::files;
use crate::backup::manifest::{Manifest, Piece, TIERED_VERSION};
use crate::broker::files::remote;
use crate::broker::files::settings_record::SettingsRecord;
use crate::bucket::Location;
use crate::format::names::PartitionDirectory;
use crate::format::properties::{self, MetaProperties};
use crate::format::root_files::REMOTE_LOCATION;
use crate::units::u64_of;

/// The version of the format. A list that has tiered partitions has [`TIERED_VERSION`] instead.
pub const VERSION: u64 = 1;

/// The largest size of a list as JSON. A terabyte of segments of 1 GiB takes about 3 MB.
pub const LIST_BYTES_MAX: u64 = 256 << 20;

/// The size of each part of a file but the last. This size is fixed by the format.
pub const PART_BYTES: u64 = 8 << 20;

/// The prefix of the parts' keys.
pub const DATA: &str = "uringlog-backup/data/";

/// The name under which the data directory itself is listed.
pub const ROOT: &str = "";

#[derive(Serialize, Deserialize)]
pub struct FileList {
    pub version: u64,
    /// The number of backups that were to be kept when this backup was made.
    pub keep: NonZeroUsize,
    /// Whether the operator allowed this backup to be made from a damaged source.
    pub allows_damage: bool,
    /// Whether the source was a copy of a data directory: another directory owned the tiered
    /// prefix.
    #[serde(default)]
    pub is_of_copy: bool,
    /// The URL that the backup was written to. A list that lies in any other place was copied
    /// there. Older lists lack the URL.
    #[serde(default)]
    pub destination: Option<String>,
    pub manifest: Manifest,
    pub settings: SettingsRecord,
    /// The partitions' folders and [`ROOT`], by name.
    pub folders: BTreeMap<String, Folder>,
}

/// A folder's files, and the state that the restore needs to index and close its log.
#[derive(Serialize, Deserialize, Default)]
pub struct Folder {
    pub mode: u32,
    pub files: BTreeMap<String, File>,
    /// See `Partition::reached`.
    pub reached: u64,
    pub first_dirty: Option<u64>,
    /// The segments that were damaged in the source. The manifest lists the others.
    pub damaged: Vec<Piece>,
}

#[derive(Serialize, Deserialize, Clone)]
pub struct File {
    pub mode: u32,
    pub modified_ns: u64,
    pub content: Content,
}

#[derive(Serialize, Deserialize, Clone)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// The bytes of a small file, in base64.
    Inline(String),
    /// The file's size, and the XXH3 hash of each of its parts.
    Parts { bytes: u64, hashes: Vec<u64> },
}

/// An object that holds a part of a file. Its key depends on its bytes, so backups share objects,
/// and no upload changes an earlier backup.
pub struct Part {
    pub key: String,
    /// The position of the part in the file.
    pub at: u64,
    pub bytes: u64,
    pub hash: u64,
}

#[derive(PartialEq, Eq, Debug)]
pub enum ListError {
    Damaged,
    Newer,
}

impl FileList {
    pub fn decode(object: &[u8]) -> Result<FileList, ListError> {
        /// The only field that every later format is sure to have.
        #[derive(Deserialize)]
        struct Head {
            version: u64,
        }

        let mut json = Vec::new();
        let decoder = zstd::Decoder::new(object).map_err(|_| ListError::Damaged)?;
        decoder.take(LIST_BYTES_MAX + 1).read_to_end(&mut json).map_err(|_| ListError::Damaged)?;
        if let Ok(Head { version }) = serde_json::from_slice(&json)
            && version > TIERED_VERSION
        {
            return Err(ListError::Newer);
        }
        let list: FileList = serde_json::from_slice(&json).map_err(|_| ListError::Damaged)?;
        if list.is_valid() { Ok(list) } else { Err(ListError::Damaged) }
    }

    pub fn encode(&self) -> Result<Vec<u8>, BackupError> {
        let json = serde_json::to_vec(self).expect("its keys are strings");
        if u64_of(json.len()) > LIST_BYTES_MAX {
            return Err(BackupError::TooManyFiles(LIST_BYTES_MAX));
        }
        let encoded = zstd::Encoder::new(Vec::new(), 0).and_then(|mut encoder| {
            encoder.include_checksum(true)?;
            encoder.write_all(&json)?;
            encoder.finish()
        });
        Ok(encoded.expect("memory takes any bytes"))
    }

    /// The source's `meta.properties`. A decoded list always has it.
    pub fn identity(&self) -> Option<MetaProperties> {
        properties::parse(&self.file(ROOT, properties::FILE_NAME)?.inline()?).ok()
    }

    /// The tiered prefix that the source named.
    pub fn tiered_prefix(&self) -> Option<Location> {
        remote::location_in(&self.file(ROOT, REMOTE_LOCATION)?.inline()?)
    }

    pub fn file(&self, folder: &str, name: &str) -> Option<&File> {
        self.folders.get(folder)?.files.get(name)
    }

    /// Each file with the name of its folder and its own name.
    pub fn files(&self) -> impl Iterator<Item = (&str, &str, &File)> {
        self.folders.iter().flat_map(|(folder_name, folder)| {
            folder.files.iter().map(move |(name, file)| (folder_name.as_str(), name.as_str(), file))
        })
    }

    pub fn parts(&self) -> impl Iterator<Item = Part> {
        self.files().flat_map(|(folder, name, file)| file.parts(folder, name))
    }

    pub fn partitions(&self) -> usize {
        self.folders.keys().filter(|name| *name != ROOT).count()
    }

    /// The size of all objects that the list names.
    pub fn bytes(&self) -> u64 {
        self.parts().map(|part| part.bytes).sum()
    }

    /// A restore turns the names into paths, so no name may lead out of its folder.
    fn is_valid(&self) -> bool {
        let is_folder_name = |name: &String| {
            name == ROOT || (is_plain_name(name) && PartitionDirectory::parse(name).is_ok())
        };
        let has_folder = |name: &String| name != ROOT && self.folders.contains_key(name);
        self.folders.keys().all(is_folder_name)
            && self.manifest.partitions.keys().all(has_folder)
            && self.files().all(|(_, name, file)| is_plain_name(name) && file.is_valid())
            && self.identity().is_some()
    }
}

impl File {
    pub fn new(original: &Metadata, content: Content) -> File {
        let modified_ns = files::nanoseconds(original.modified());
        File { mode: original.mode() & 0o666, modified_ns, content }
    }

    /// The bytes of a file that the list itself holds.
    pub fn inline(&self) -> Option<Vec<u8>> {
        match &self.content {
            Content::Inline(text) => BASE64_STANDARD.decode(text).ok(),
            Content::Parts { .. } => None,
        }
    }

    /// The objects that hold the file's bytes. An inline file has none.
    pub fn parts(&self, folder: &str, name: &str) -> Vec<Part> {
        let Content::Parts { bytes: file_bytes, hashes } = &self.content else { return Vec::new() };
        let mut parts = Vec::with_capacity(hashes.len());
        for (index, &hash) in (0..).zip(hashes) {
            let key = key_of(folder, name, index, hash);
            let at = index * PART_BYTES;
            let bytes = (file_bytes - at).min(PART_BYTES);
            parts.push(Part { key, at, bytes, hash });
        }
        parts
    }

    fn is_valid(&self) -> bool {
        match &self.content {
            Content::Inline(_) => self.inline().is_some(),
            Content::Parts { bytes, hashes } => bytes.div_ceil(PART_BYTES) == u64_of(hashes.len()),
        }
    }
}

impl Content {
    pub fn inline(bytes: &[u8]) -> Content {
        Content::Inline(BASE64_STANDARD.encode(bytes))
    }
}

pub fn hash_of(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

pub fn key_of(folder: &str, name: &str, index: u64, hash: u64) -> String {
    let slash = if folder == ROOT { "" } else { "/" };
    format!("{DATA}{folder}{slash}{name}.{index}-{hash:016x}")
}

/// Whether [`key_of`] may have made this key. Other objects are never deleted.
pub fn is_part(key: &str) -> bool {
    let Some(path) = key.strip_prefix(DATA) else { return false };
    let Some((_, ending)) = path.rsplit_once('.') else { return false };
    let Some((index, hash)) = ending.split_once('-') else { return false };
    let is_hash = hash.len() == 16 && u64::from_str_radix(hash, 16).is_ok();
    path.matches('/').count() <= 1 && index.parse::<u64>().is_ok() && is_hash
}

/// Whether the name is one ordinary component of a path.
fn is_plain_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name) && !name.contains(['/', '\0'])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::manifest::Lineage;
    use crate::units::Timestamp;

    fn list_with(folder: &str, name: &str, bytes: u64) -> FileList {
        let folder_with = |name: &str, content| Folder {
            files: [(name.to_owned(), File { mode: 0o600, modified_ns: 0, content })].into(),
            ..Folder::default()
        };
        let identity = Content::inline(b"version=1\ncluster.id=c\nnode.id=1\n");
        let lineage = Lineage { has_directory_id: false, restored_ms: None };
        FileList {
            version: VERSION,
            keep: NonZeroUsize::MIN,
            allows_damage: false,
            is_of_copy: false,
            destination: None,
            manifest: Manifest::new("c", Timestamp(0), lineage),
            settings: SettingsRecord::of_backup(None),
            folders: BTreeMap::from([
                (ROOT.to_owned(), folder_with(properties::FILE_NAME, identity)),
                (
                    folder.to_owned(),
                    folder_with(name, Content::Parts { bytes, hashes: vec![10, 11] }),
                ),
            ]),
        }
    }

    fn decoded(list: &FileList) -> Result<Vec<(String, u64)>, ListError> {
        let list = FileList::decode(&list.encode().expect("it is small"))?;
        Ok(list.parts().map(|part| (part.key, part.bytes)).collect())
    }

    #[test]
    fn a_list_names_the_parts_of_its_files() {
        let key = |ending| format!("uringlog-backup/data/t-0/a.log.{ending}");
        let parts = [(key("0-000000000000000a"), PART_BYTES), (key("1-000000000000000b"), 5)];
        assert_eq!(decoded(&list_with("t-0", "a.log", PART_BYTES + 5)), Ok(parts.to_vec()));
        assert!(is_part(&parts[0].0) && !is_part(&key("old")));
    }

    #[test]
    fn a_list_with_a_wrong_name_size_or_version_is_refused() {
        let two = 2 * PART_BYTES;
        for (folder, name, bytes) in
            [("../t-0", "a", two), ("t-0", "../a", two), ("t-0", "..", two), ("t-0", "a", 5)]
        {
            assert_eq!(decoded(&list_with(folder, name, bytes)), Err(ListError::Damaged));
        }
        let newer = FileList { version: TIERED_VERSION + 1, ..list_with("t-0", "a", two) };
        assert_eq!(decoded(&newer), Err(ListError::Newer));
    }

    #[test]
    fn no_cut_or_flipped_bit_gives_another_list() {
        let object = list_with("t-0", "a", 2 * PART_BYTES).encode().expect("it is small");
        for at in 0..object.len() {
            assert!(FileList::decode(&object[..at]).is_err(), "cut at {at}");
            let mut changed = object.clone();
            changed[at] ^= 1;
            let again = FileList::decode(&changed).ok().and_then(|list| list.encode().ok());
            assert!(again.is_none_or(|encoded| encoded == object), "flipped at {at}");
        }
    }
}
