//! Damage to the files of a data directory, by what each file is. Checksums are mostly put right
//! afterwards, or nothing behind them would be tried.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};
use uringlog::format::{durable_points, journal};

use super::dice::Dice;
use super::{mutate, records};

/// Files by their paths below the directory.
pub type Tree = BTreeMap<PathBuf, Vec<u8>>;

/// Damages some files, and lists them with their new contents.
pub fn tree(dice: &mut Dice, tree: &mut Tree) -> Vec<u8> {
    let mut told = Vec::new();
    for _ in 0..dice.pick(&[1, 1, 2, 3, 6]) {
        let wants_log = dice.one_in(3);
        let fitting =
            tree.iter().filter(|file| !wants_log || (kind(file.0) == "log" && !file.1.is_empty()));
        let paths = Vec::from_iter(fitting.map(|file| file.0.clone()));
        let Some(mut path) = paths.get(dice.below(paths.len())).cloned() else { continue };
        let mut bytes = tree[&path].clone();
        let choice = dice.below(14);
        if choice < 2 {
            tree.remove(&path);
            told.extend(format!("<{} is gone>", path.display()).bytes());
        }
        match choice {
            0 => continue,
            1 | 2 => path = other_name(dice, &path),
            3 => {
                path = other_name(dice, &path);
                bytes = Vec::new();
            }
            4 => bytes.clone_from(&tree[dice.among(&paths)]),
            5 => bytes.resize(dice.below(2 * bytes.len() + 50), 0),
            6 => mutate::bytes(dice, &mut bytes),
            _ => file(dice, kind(&path), &mut bytes),
        }
        told.extend(format!("<{}>", path.display()).bytes());
        told.extend(&bytes);
        tree.insert(path, bytes);
    }
    told
}

pub fn file(dice: &mut Dice, kind: &str, bytes: &mut Vec<u8>) {
    match kind {
        "log" | "checkpoint" => records::spoil_log(dice, bytes),
        "index" => entries(dice, bytes, 0, &[4, 4]),
        "timeindex" => entries(dice, bytes, 0, &[8, 4]),
        "txnindex" => entries(dice, bytes, 0, &[2, 8, 8, 8, 8]),
        "snapshot" => {
            entries(dice, bytes, 10, &[8, 2, 4, 8, 4, 8, 4, 8]);
            let end = bytes.len();
            seal(bytes, 2, end);
        }
        "journal" => {
            let block = dice.below(bytes.len().div_ceil(journal::BLOCK_BYTES));
            journal_block(dice, &mut bytes[block * journal::BLOCK_BYTES..]);
        }
        durable_points::FILE_NAME => points(dice, bytes),
        _ => mutate::text(dice, bytes),
    }
}

/// The extension, or the name without one.
pub fn kind(path: &Path) -> &str {
    path.extension().or(path.file_name()).and_then(|name| name.to_str()).expect("a name of ours")
}

fn other_name(dice: &mut Dice, path: &Path) -> PathBuf {
    let base = match dice.below(3) {
        0 => return path.with_added_extension(dice.word("swap|swap|cleaned|deleted|tmp")),
        1 => dice.edge(8) as u64,
        _ => dice.below(80) as u64,
    };
    path.with_file_name(format!("{base:020}.{}", kind(path)))
}

/// A table of entries with fields of these widths.
fn entries(dice: &mut Dice, bytes: &mut Vec<u8>, from: usize, widths: &[usize]) {
    let size = widths.iter().sum::<usize>();
    let field = dice.below(widths.len());
    let entry = dice.below(bytes.len().saturating_sub(from) / size);
    let at = from + entry * size + widths[..field].iter().sum::<usize>();
    match (dice.below(3), bytes.get_mut(at + widths[field] - 1)) {
        (0, Some(lowest)) => *lowest = dice.below(100) as u8,
        (1, _) => mutate::number(dice, bytes, at, widths[field]),
        _ => mutate::bytes(dice, bytes),
    }
}

fn journal_block(dice: &mut Dice, bytes: &mut [u8]) {
    let is_superblock = bytes.starts_with(b"uringJNL");
    for _ in 0..dice.pick(&[1, 1, 2]) {
        let width = dice.pick(&[1, 4, 8]);
        let at = dice.below(if is_superblock { 64 } else { 168 } / width) * width;
        mutate::number(dice, bytes, at, width);
    }
    seal_journal_block(bytes);
}

pub fn seal_journal_block(bytes: &mut [u8]) {
    match bytes.starts_with(b"uringJNL") {
        true => seal(bytes, 12, 512),
        false => seal(bytes, 4, length_at(bytes, 8)),
    }
}

fn points(dice: &mut Dice, bytes: &mut Vec<u8>) {
    let mut at = durable_points::HEAD.len();
    let point = [8, 8, 8, 8, 4, 4, 8, 8, 8, 8, 4, 8, 4, 8, 4, 4];
    let producer = [8, 2, 4, 8, 8, 8, 1, 4, 4, 8, 8, 8];
    entries(dice, bytes, at + 8 + 21, &[&point[..], &producer].concat());
    while at < bytes.len() {
        let end = at + 8 + length_at(bytes, at);
        seal(bytes, at + 4, end);
        at = end;
    }
}

fn length_at(bytes: &[u8], at: usize) -> usize {
    bytes.get(at..at + 4).map_or(0, |mut field| field.get_u32() as usize)
}

/// Writes at `at` the CRC-32C of what follows it up to `end`.
fn seal(bytes: &mut [u8], at: usize, end: usize) {
    if let Some(crc) = bytes.get(at + 4..end).map(crc32c::crc32c) {
        (&mut bytes[at..]).put_u32(crc);
    }
}
