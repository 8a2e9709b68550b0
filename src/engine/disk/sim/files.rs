//! The simulated file system, which knows what a power cut would leave.
//!
//! Data and names are kept in two states, cached and durable. Reads see the cached state. A file's
//! sync applies the file's changes to the durable state, and a directory's sync does so for the
//! names in the directory. At a power cut, the seed decides which unsynced changes survive:
//!
//! - The unsynced writes of a file are all lost, all kept, or torn at sectors of 512 bytes. In a
//!   torn file, a later sector may survive without an earlier one, and the length may survive
//!   without the data, which then reads as zeros. The kernel writes whole sectors, so each sector
//!   is as it was at some moment.
//! - Each unsynced operation on names survives as a whole or not at all. A rename is one operation,
//!   also between directories.
//!
//! A sync that fails makes some of its file's unsynced changes durable, and drops the others. Reads
//! still see all of them, until [`SimFiles::forget`] evicts the file's cached state.
//!
//! A durable write changes both states at once. If it is interrupted, each sector is old or new.
//!
//! A file's sync doesn't make the file's name durable. Real file systems often do that, but POSIX
//! doesn't promise it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use crate::disk::listed::Listed;
use crate::disk::plan::{DiskError, Place};
use crate::disk::sim::random::Random;
use crate::disk::sim::sparse::Sparse;
use crate::units::{ByteCount, u64_of, usize_of};

const SECTOR_BYTES: usize = 512;

/// The inode number of a file or a directory, which a rename doesn't change.
pub(crate) type Node = u64;

const ROOT: Node = 0;

#[derive(Clone, Debug, Default)]
pub(crate) struct SimFiles {
    files: BTreeMap<Node, SimFile>,
    directories: BTreeMap<Node, Directory>,
    /// Operations on names that no directory's sync covers yet, oldest first.
    unsynced_names: Vec<NameChange>,
    next_node: Node,
}

#[derive(Clone, Debug, Default)]
struct SimFile {
    cached: Sparse,
    durable: Sparse,
    /// Changes since the last sync, oldest first.
    unsynced: Vec<Change>,
    modified_ms: i64,
}

#[derive(Clone, Debug)]
enum Change {
    Write { at: u64, bytes: Vec<u8> },
    Resize { length: u64 },
}

#[derive(Clone, Debug, Default)]
struct Directory {
    cached: BTreeMap<String, Node>,
    durable: BTreeMap<String, Node>,
}

/// An operation on names. A power cut keeps all of its updates or none.
#[derive(Clone, Debug)]
struct NameChange {
    updates: Vec<EntryUpdate>,
}

/// Sets or removes one entry of a directory.
#[derive(Clone, Debug)]
struct EntryUpdate {
    parent: Node,
    name: String,
    /// The node that the name refers to afterwards. `None` removes the name.
    node: Option<Node>,
}

/// The result of looking up a place.
struct Lookup {
    parent: Node,
    /// The file or directory that has the name, if any.
    node: Option<Node>,
}

/// The behaviour of [`SimFiles::open`] for a file that doesn't exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Create,
    Fail,
}

/// The contents that reads see in the sectors which a torn write has not made durable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LostSectors {
    ReadAsOld,
    ReadAsNew,
}

fn not_a_directory() -> DiskError {
    DiskError::Io(rustix::io::Errno::NOTDIR.raw_os_error())
}

fn is_a_directory() -> DiskError {
    DiskError::Io(rustix::io::Errno::ISDIR.raw_os_error())
}

fn not_empty() -> DiskError {
    DiskError::Io(rustix::io::Errno::NOTEMPTY.raw_os_error())
}

impl SimFiles {
    /// An empty file system in which the directory `root` exists, durably.
    pub(crate) fn new(root: &Path) -> SimFiles {
        let mut files = SimFiles { next_node: ROOT + 1, ..SimFiles::default() };
        files.directories.insert(ROOT, Directory::default());
        let mut parent = ROOT;
        for name in names_of(root).map(Cow::into_owned) {
            let node = files.new_node();
            files.directories.insert(node, Directory::default());
            let directory = files.directories.get_mut(&parent).expect("it was just made");
            directory.cached.insert(name.clone(), node);
            directory.durable.insert(name, node);
            parent = node;
        }
        files
    }

    fn new_node(&mut self) -> Node {
        self.next_node += 1;
        self.next_node
    }

    fn directory_at(&self, path: &Path) -> Result<Node, DiskError> {
        let mut node = ROOT;
        for name in names_of(path) {
            let directory = self.directories.get(&node).ok_or_else(not_a_directory)?;
            node = *directory.cached.get(&*name).ok_or(DiskError::NotFound)?;
        }
        if self.directories.contains_key(&node) { Ok(node) } else { Err(not_a_directory()) }
    }

    fn look_up(&self, place: &Place) -> Result<Lookup, DiskError> {
        let parent = self.directory_at(&place.directory)?;
        let node = self.directories[&parent].cached.get(&*place.name).copied();
        Ok(Lookup { parent, node })
    }

    /// Applies one operation on names to the cached state, and queues it for a directory's sync.
    fn change_names(&mut self, updates: Vec<EntryUpdate>) {
        for update in &updates {
            let directory =
                self.directories.get_mut(&update.parent).expect("directories are looked up");
            update.apply(&mut directory.cached);
        }
        self.unsynced_names.push(NameChange { updates });
    }

    pub(crate) fn create_directory(&mut self, place: &Place) -> Result<(), DiskError> {
        let Lookup { parent, node: existing } = self.look_up(place)?;
        // As on the other disks, `EEXIST` counts as success, even if a file has the name.
        if existing.is_some() {
            return Ok(());
        }
        let node = self.new_node();
        self.directories.insert(node, Directory::default());
        self.change_names(vec![EntryUpdate::link(parent, place, node)]);
        Ok(())
    }

    pub(crate) fn open(&mut self, place: &Place, if_missing: IfMissing) -> Result<Node, DiskError> {
        let Lookup { parent, node: existing } = self.look_up(place)?;
        match existing {
            Some(node) if self.directories.contains_key(&node) => Err(is_a_directory()),
            Some(node) => Ok(node),
            None if if_missing == IfMissing::Create => {
                let node = self.new_node();
                self.files.insert(node, SimFile::default());
                self.change_names(vec![EntryUpdate::link(parent, place, node)]);
                Ok(node)
            }
            None => Err(DiskError::NotFound),
        }
    }

    pub(crate) fn rename(&mut self, from: &Place, to: &Place) -> Result<(), DiskError> {
        let source = self.look_up(from)?;
        let target = self.look_up(to)?;
        let moved = source.node.ok_or(DiskError::NotFound)?;
        if let Some(replaced) = target.node {
            self.check_replaceable(moved, replaced)?;
            if moved == replaced {
                return Ok(());
            }
        }
        self.change_names(vec![
            EntryUpdate::unlink(source.parent, from),
            EntryUpdate::link(target.parent, to, moved),
        ]);
        Ok(())
    }

    fn check_replaceable(&self, moved: Node, replaced: Node) -> Result<(), DiskError> {
        let moves_directory = self.directories.contains_key(&moved);
        let replaced_directory = self.directories.get(&replaced);
        match (moves_directory, replaced_directory) {
            (true, None) => Err(not_a_directory()),
            (false, Some(_)) => Err(is_a_directory()),
            (true, Some(directory)) if !directory.cached.is_empty() => Err(not_empty()),
            _ => Ok(()),
        }
    }

    /// Unlinks a file. It is not an error if the file or its directory is missing.
    pub(crate) fn remove(&mut self, place: &Place) -> Result<(), DiskError> {
        let lookup = match self.look_up(place) {
            Err(DiskError::NotFound) => return Ok(()),
            result => result?,
        };
        let Some(node) = lookup.node else { return Ok(()) };
        if self.directories.contains_key(&node) {
            return Err(is_a_directory());
        }
        self.change_names(vec![EntryUpdate::unlink(lookup.parent, place)]);
        Ok(())
    }

    /// Sets a file's modification time. No guarantee depends on that time, so it has no separate
    /// durable state and always survives a power cut.
    pub(crate) fn set_modified(
        &mut self,
        place: &Place,
        modified_ms: i64,
    ) -> Result<(), DiskError> {
        let node = self.look_up(place)?.node.ok_or(DiskError::NotFound)?;
        let file = self.files.get_mut(&node).ok_or_else(is_a_directory)?;
        file.modified_ms = modified_ms;
        Ok(())
    }

    /// Removes an empty directory. It is not an error if the directory is missing.
    pub(crate) fn remove_directory(&mut self, place: &Place) -> Result<(), DiskError> {
        let lookup = match self.look_up(place) {
            Err(DiskError::NotFound) => return Ok(()),
            result => result?,
        };
        let Some(node) = lookup.node else { return Ok(()) };
        let directory = self.directories.get(&node).ok_or_else(not_a_directory)?;
        if !directory.cached.is_empty() {
            return Err(not_empty());
        }
        self.change_names(vec![EntryUpdate::unlink(lookup.parent, place)]);
        Ok(())
    }

    /// Makes the names in a directory durable. A rename from or to another directory becomes
    /// durable in both.
    pub(crate) fn sync_directory(&mut self, path: &Path) -> Result<(), DiskError> {
        let node = self.directory_at(path)?;
        for change in std::mem::take(&mut self.unsynced_names) {
            if change.updates.iter().any(|update| update.parent == node) {
                self.make_durable(&change);
            } else {
                self.unsynced_names.push(change);
            }
        }
        Ok(())
    }

    fn make_durable(&mut self, change: &NameChange) {
        for update in &change.updates {
            let directory = self.directories.get_mut(&update.parent).expect("nodes are kept");
            update.apply(&mut directory.durable);
        }
    }

    fn file_mut(&mut self, node: Node) -> &mut SimFile {
        self.files.get_mut(&node).expect("an open file has a node")
    }

    pub(crate) fn length(&self, node: Node) -> u64 {
        self.files[&node].cached.length()
    }

    pub(crate) fn write(&mut self, node: Node, at: u64, bytes: &[u8], now_ms: i64) {
        let file = self.file_mut(node);
        file.cached.write(at, bytes);
        file.modified_ms = now_ms;
        file.unsynced.push(Change::Write { at, bytes: bytes.to_vec() });
    }

    pub(crate) fn resize(&mut self, node: Node, length: u64, now_ms: i64) {
        let file = self.file_mut(node);
        file.cached.resize(length);
        file.modified_ms = now_ms;
        file.unsynced.push(Change::Resize { length });
    }

    /// The number of bytes that can be written from `at` on, if new pages may take `free` bytes.
    pub(crate) fn bytes_that_fit(&self, node: Node, at: u64, free: u64) -> u64 {
        self.files[&node].cached.bytes_that_fit(at, free)
    }

    /// Fills `bytes` from position `at` on. Returns `false` if the file is too short.
    pub(crate) fn read(&self, node: Node, at: u64, bytes: &mut [u8]) -> bool {
        self.files[&node].cached.read(at, bytes)
    }

    /// Overwrites bytes in the cached and in the durable state at once, as a direct write does.
    pub(crate) fn write_durable(&mut self, node: Node, at: u64, bytes: &[u8]) {
        let file = self.file_mut(node);
        file.cached.write(at, bytes);
        file.supersede_unsynced(at, at + u64_of(bytes.len()));
        file.durable.write(at, bytes);
    }

    /// Applies [`SimFiles::write_durable`] to a random subset of a write's sectors. The other
    /// sectors keep their old contents in the durable state.
    pub(crate) fn tear_durable(
        &mut self,
        node: Node,
        at: u64,
        bytes: &[u8],
        lost_sectors: LostSectors,
        random: &mut Random,
    ) {
        for (sector_at, sector) in sectors(at, bytes) {
            if random.one_in(2) {
                self.write_durable(node, sector_at, sector);
            } else if lost_sectors == LostSectors::ReadAsNew {
                self.file_mut(node).cached.write(sector_at, sector);
            }
        }
    }

    /// The node of the file that has this path in the cached state.
    pub(crate) fn file_at(&self, path: &Path) -> Option<Node> {
        let parent = self.directory_at(path.parent()?).ok()?;
        let name = path.file_name()?.to_string_lossy();
        let node = self.directories[&parent].cached.get(&*name).copied()?;
        self.files.contains_key(&node).then_some(node)
    }

    /// The bytes that a power cut leaves of a file, unless surviving unsynced changes replace them.
    pub(crate) fn durable_bytes(&self, node: Node) -> Vec<u8> {
        self.files[&node].durable.to_vec()
    }

    /// Flips a bit in both states. Returns `false` if neither state has that byte.
    pub(crate) fn flip_bit(&mut self, node: Node, byte: u64, bit: u8) -> bool {
        let file = self.file_mut(node);
        let mut is_flipped = false;
        for state in [&mut file.cached, &mut file.durable] {
            let mut value = [0];
            if state.read(byte, &mut value) {
                state.write(byte, &[value[0] ^ (1 << bit)]);
                is_flipped = true;
            }
        }
        is_flipped
    }

    pub(crate) fn sync(&mut self, node: Node) {
        let file = self.file_mut(node);
        for change in std::mem::take(&mut file.unsynced) {
            change.apply(&mut file.durable);
        }
    }

    /// Simulates a failed sync. Some of the changes become durable, and no later sync covers the
    /// others. Reads still see all of them.
    pub(crate) fn fail_sync(&mut self, node: Node, random: &mut Random) {
        self.file_mut(node).lose_unsynced(random);
    }

    /// Evicts the changes that a failed sync has left only in the cache. Reads then see the durable
    /// state with the unsynced changes on top. The length stays, since it is not in the page cache.
    pub(crate) fn forget(&mut self, node: Node) {
        let file = self.file_mut(node);
        let length = file.cached.length();
        file.cached = file.durable.clone();
        for change in &file.unsynced {
            change.apply(&mut file.cached);
        }
        file.cached.resize(length);
    }

    /// The space that all files take, as a quota counts it.
    pub(crate) fn allocated(&self) -> u64 {
        self.files.values().map(|file| file.cached.allocated()).sum()
    }

    pub(crate) fn list(&self, path: &Path) -> Result<Vec<Listed>, DiskError> {
        let node = self.directory_at(path)?;
        let entries = self.directories[&node].cached.iter();
        let listed = entries.map(|(name, node)| match self.files.get(node) {
            Some(file) => Listed {
                name: name.clone(),
                length: ByteCount(file.cached.length()),
                is_directory: false,
                is_file: true,
                is_alias: false,
                modified_ms: file.modified_ms,
            },
            None => Listed {
                name: name.clone(),
                length: ByteCount(0),
                is_directory: true,
                is_file: false,
                is_alias: false,
                modified_ms: 0,
            },
        });
        Ok(listed.collect())
    }

    /// Returns the contents of all files below a directory, keyed by their relative paths.
    pub(crate) fn tree(&self, root: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>, DiskError> {
        let mut tree = BTreeMap::new();
        let mut unvisited = vec![(self.directory_at(root)?, PathBuf::new())];
        while let Some((directory, directory_path)) = unvisited.pop() {
            for (name, node) in &self.directories[&directory].cached {
                let path = directory_path.join(name);
                if let Some(file) = self.files.get(node) {
                    tree.insert(path, file.cached.to_vec());
                } else {
                    unvisited.push((*node, path));
                }
            }
        }
        Ok(tree)
    }

    /// Returns the file system that a power cut leaves.
    pub(crate) fn after_crash(mut self, random: &mut Random) -> SimFiles {
        for change in std::mem::take(&mut self.unsynced_names) {
            if random.one_in(2) {
                self.make_durable(&change);
            }
        }
        for directory in self.directories.values_mut() {
            directory.cached = directory.durable.clone();
        }
        for file in self.files.values_mut() {
            file.lose_unsynced(random);
            file.cached = file.durable.clone();
        }
        self
    }
}

impl SimFile {
    /// Ensures that no later sync undoes a durable write of `from..to`.
    fn supersede_unsynced(&mut self, from: u64, to: u64) {
        // A resize to less than `to` would cut the write off. So the last such resize becomes
        // durable now, together with all changes before it.
        let cuts_write =
            |change: &Change| matches!(change, Change::Resize { length } if *length < to);
        if let Some(last_cut) = self.unsynced.iter().rposition(cuts_write) {
            for change in self.unsynced.drain(..=last_cut) {
                change.apply(&mut self.durable);
            }
        }

        // The remaining unsynced writes lose the bytes that the durable write replaces.
        let remaining = std::mem::take(&mut self.unsynced);
        self.unsynced = remaining.into_iter().flat_map(|change| change.without(from, to)).collect();
    }

    /// Makes a random part of the unsynced changes durable, and drops the rest.
    fn lose_unsynced(&mut self, random: &mut Random) {
        const ALL_LOST: u64 = 0;
        const ALL_KEPT: u64 = 1;
        let changes = std::mem::take(&mut self.unsynced);
        match random.below(3) {
            ALL_LOST => {}
            ALL_KEPT => {
                for change in &changes {
                    change.apply(&mut self.durable);
                }
            }
            _ => apply_torn(&changes, &mut self.durable, random),
        }
    }
}

impl Change {
    /// Returns the parts of a write that lie outside `from..to`. A resize is returned unchanged.
    fn without(self, from: u64, to: u64) -> Vec<Change> {
        let Change::Write { at, bytes } = self else { return vec![self] };
        let end = at + u64_of(bytes.len());
        if to <= at || end <= from {
            return vec![Change::Write { at, bytes }];
        }

        let mut parts = Vec::new();
        if at < from {
            parts.push(Change::Write { at, bytes: bytes[..usize_of(from - at)].to_vec() });
        }
        if to < end {
            parts.push(Change::Write { at: to, bytes: bytes[usize_of(to - at)..].to_vec() });
        }
        parts
    }

    fn apply(&self, state: &mut Sparse) {
        match self {
            Change::Write { at, bytes } => state.write(*at, bytes),
            Change::Resize { length } => state.resize(*length),
        }
    }
}

impl EntryUpdate {
    fn link(parent: Node, place: &Place, node: Node) -> EntryUpdate {
        EntryUpdate { parent, name: place.name.to_string(), node: Some(node) }
    }

    fn unlink(parent: Node, place: &Place) -> EntryUpdate {
        EntryUpdate { parent, name: place.name.to_string(), node: None }
    }

    fn apply(&self, entries: &mut BTreeMap<String, Node>) {
        if let Some(node) = self.node {
            entries.insert(self.name.clone(), node);
        } else {
            entries.remove(&self.name);
        }
    }
}

/// The part of a write that lies in one sector.
struct Fragment<'a> {
    at: u64,
    bytes: &'a [u8],
}

/// Applies the changes sector by sector, and decides at random which sectors reach the device.
fn apply_torn(changes: &[Change], durable: &mut Sparse, random: &mut Random) {
    // The fragments that are only in the cache, by sector. They reach the device together with a
    // later fragment of their sector.
    let mut pending: BTreeMap<u64, Vec<Fragment<'_>>> = BTreeMap::new();
    for change in changes {
        match change {
            Change::Resize { length } => {
                for fragment in pending.values_mut().flatten() {
                    let bytes_max = usize_of(length.saturating_sub(fragment.at));
                    fragment.bytes = &fragment.bytes[..fragment.bytes.len().min(bytes_max)];
                }
                if random.one_in(2) {
                    change.apply(durable);
                }
            }
            Change::Write { at, bytes } => {
                // The length may reach the device although the data doesn't.
                let end = at + u64_of(bytes.len());
                if random.one_in(4) && durable.length() < end {
                    durable.resize(end);
                }
                for fragment in fragments(*at, bytes) {
                    let sector = pending.entry(fragment.at / u64_of(SECTOR_BYTES)).or_default();
                    sector.push(fragment);
                    if random.one_in(2) {
                        write_fragments(std::mem::take(sector), durable);
                    }
                }
            }
        }
    }
}

fn write_fragments(fragments: Vec<Fragment<'_>>, durable: &mut Sparse) {
    for fragment in fragments {
        // A fragment that a resize has cut off must not extend the file.
        if !fragment.bytes.is_empty() {
            durable.write(fragment.at, fragment.bytes);
        }
    }
}

/// Splits a write at the boundaries of sectors.
fn fragments(mut at: u64, mut bytes: &[u8]) -> impl Iterator<Item = Fragment<'_>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let left_in_sector = SECTOR_BYTES - usize_of(at % u64_of(SECTOR_BYTES));
        let (head, rest) = bytes.split_at(left_in_sector.min(bytes.len()));
        let fragment = Fragment { at, bytes: head };
        at += u64_of(head.len());
        bytes = rest;
        Some(fragment)
    })
}

/// Splits a write that starts at a sector boundary into sectors, each with its position.
pub(super) fn sectors(at: u64, bytes: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    (at..).step_by(SECTOR_BYTES).zip(bytes.chunks(SECTOR_BYTES))
}

/// The names along a path, from the root down.
fn names_of(path: &Path) -> impl Iterator<Item = Cow<'_, str>> {
    path.components().filter_map(|component| match component {
        Component::Normal(name) => Some(name.to_string_lossy()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_durable_write_takes_its_bytes_out_of_older_ones() {
        let check = |at: u64, length: usize, expected: &[(u64, usize)]| {
            let left = Change::Write { at, bytes: vec![1; length] }.without(100, 200);
            let left = left.iter().map(|change| match change {
                Change::Write { at, bytes } => (*at, bytes.len()),
                Change::Resize { .. } => panic!("a write stays one"),
            });
            assert_eq!(left.collect::<Vec<_>>(), expected, "{at} {length}");
        };
        check(0, 100, &[(0, 100)]);
        check(200, 5, &[(200, 5)]);
        check(100, 100, &[]);
        check(120, 20, &[]);
        check(50, 100, &[(50, 50)]);
        check(150, 100, &[(200, 50)]);
        check(50, 300, &[(50, 50), (200, 150)]);
    }

    #[test]
    fn to_forget_keeps_what_is_dirty_and_the_length() {
        let mut files = SimFiles::new(Path::new("/"));
        let place = Place { directory: std::sync::Arc::from(Path::new("/")), name: "f".into() };
        let node = files.open(&place, IfMissing::Create).expect("it is made");
        let bytes = |files: &SimFiles| files.files[&node].cached.to_vec();
        files.write(node, 0, &[1; 100], 0);
        files.sync(node);
        files.write(node, 50, &[2; 100], 0);
        files.resize(node, 120, 0);
        files.forget(node);
        assert_eq!(bytes(&files), [[1; 50].as_slice(), &[2; 70]].concat(), "all is still to come");
        // Both changes get lost.
        files.file_mut(node).unsynced.clear();
        files.write(node, 10, &[3; 10], 0);
        files.forget(node);
        let expected = [[1; 10].as_slice(), &[3; 10], &[1; 80], &[0; 20]].concat();
        assert_eq!(bytes(&files), expected, "the device's, and what is still to come");
        files.resize(node, 60, 0);
        files.file_mut(node).unsynced.clear();
        files.forget(node);
        assert_eq!(bytes(&files), [1; 60], "a lost cut is seen all the same");
    }

    #[test]
    fn no_later_sync_brings_back_what_a_durable_write_went_over() {
        let mut files = SimFiles::new(Path::new("/"));
        let place = Place { directory: std::sync::Arc::from(Path::new("/")), name: "f".into() };
        let node = files.open(&place, IfMissing::Create).expect("it is made");
        files.resize(node, 2048, 0);
        files.resize(node, 0, 0);
        files.write(node, 0, &[1; 2048], 0);
        files.write_durable(node, 512, &[2; 512]);
        assert_eq!(files.durable_bytes(node), [[0; 512], [2; 512]].concat());
        files.sync(node);
        let expected = [[1; 512], [2; 512], [1; 512], [1; 512]].concat();
        assert_eq!(files.durable_bytes(node), expected);
    }
}
