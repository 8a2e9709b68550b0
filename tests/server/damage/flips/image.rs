//! A data directory in memory.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;

use uringlog::format::batch::BatchHeader;
use uringlog::units::{u64_of, usize_of};

use crate::support::files;

pub const BLOCK_BYTES: usize = 4096;

/// Journals and the indexes of active segments are long and mostly zeros.
#[derive(Clone, PartialEq, Eq)]
pub struct File {
    /// Up to the last block that is not all zeros, and at least the first one.
    pub head: Vec<u8>,
    pub length: usize,
}

#[derive(Clone, Default)]
pub struct Image {
    /// By their paths within the directory.
    pub files: BTreeMap<String, File>,
    folders: Vec<String>,
}

impl File {
    fn of(mut bytes: Vec<u8>) -> File {
        let length = bytes.len();
        let zeros = [0; BLOCK_BYTES];
        let last = bytes.chunks(BLOCK_BYTES).rposition(|block| block != &zeros[..block.len()]);
        bytes.truncate((last.unwrap_or(0) + 1) * BLOCK_BYTES);
        File { head: bytes, length }
    }

    /// Position and header of each batch of a sound segment or metadata snapshot.
    pub fn batches(&self) -> Vec<(usize, BatchHeader)> {
        let mut found = Vec::new();
        let mut at = 0;
        while let Some(Ok(header)) = self.head.get(at..).map(BatchHeader::decode) {
            found.push((at, header));
            at += usize_of(header.size.0);
        }
        found
    }

    pub fn flip(&mut self, byte: usize, bit: u8) {
        assert!(byte < self.length, "the file has only {} bytes", self.length);
        self.head.resize(self.head.len().max(byte + 1), 0);
        self.head[byte] ^= 1 << bit;
    }
}

impl Image {
    pub fn read(root: &Path) -> Image {
        let files = files::contents(root).into_iter().map(|(path, bytes)| (path, File::of(bytes)));
        let folders = files::names(root, |name| root.join(name).is_dir());
        Image { files: files.collect(), folders }
    }

    /// Into an empty directory.
    pub fn write(&self, root: &Path) {
        self.folders
            .iter()
            .for_each(|folder| fs::create_dir(root.join(folder)).expect("it is new"));
        for (path, File { head, length }) in &self.files {
            let mut file = fs::File::create(root.join(path)).expect("its folder is there");
            file.write_all(head).expect("there is room");
            file.set_len(u64_of(*length)).expect("there is room");
        }
    }

    pub fn file(&mut self, path: &str) -> &mut File {
        self.files.get_mut(path).unwrap_or_else(|| panic!("the directory has no {path}"))
    }

    /// The base offset that a byte of a sealed segment belongs to, if its batch lies between its
    /// neighbours.
    pub fn base_in_gap(&self, path: &str, byte: usize) -> Option<i64> {
        let base_of = |path: &str| split(path).1.strip_suffix(".log")?.parse::<i64>().ok();
        let later = self
            .files
            .keys()
            .filter(|other| split(other).0 == split(path).0 && path < other.as_str());
        let next_segment = later.filter_map(|other| base_of(other)).min()?;
        let batches = self.files[path].batches();
        let index = batches.iter().position(|(at, _)| (*at..at + 8).contains(&byte))?;
        let end = |header: &BatchHeader| {
            header.base_offset.saturating_add(i64::from(header.last_offset_delta) + 1)
        };
        let from = batches[..index].last().map_or(base_of(path)?, |batch| end(&batch.1));
        let to = batches.get(index + 1).map_or(next_segment, |batch| batch.1.base_offset);
        let (_, header) = &batches[index];
        (from <= header.base_offset && end(header) <= to).then_some(header.base_offset)
    }

    /// The files and folders that only one of the two has, or that differ.
    pub fn differences<'a>(&'a self, other: &'a Image) -> Vec<&'a String> {
        let files = self.files.keys().chain(other.files.keys());
        let files = files.filter(|path| self.files.get(*path) != other.files.get(*path));
        let folders = self.folders.iter().chain(&other.folders);
        let folders = folders
            .filter(|folder| self.folders.contains(folder) != other.folders.contains(folder));
        let mut paths: Vec<&String> = files.chain(folders).collect();
        paths.sort();
        paths.dedup();
        paths
    }
}

/// The folder of a path, which is empty at the root, and the file's name.
pub fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Whether a file consists of record batches.
pub fn has_batches(path: &str) -> bool {
    path.ends_with(".log") || path.ends_with(".checkpoint")
}
