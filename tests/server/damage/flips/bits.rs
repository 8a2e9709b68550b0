//! Which bits are flipped. The files are found by walking the directory, and a kind of file that
//! nothing here knows is covered byte by byte.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use uringlog::format::batch::{BatchHeader, HEADER_BYTES};
use uringlog::units::{u64_of, usize_of};

use super::history::{STATES, directory};
use super::image::{BLOCK_BYTES, File, has_batches, split};
use super::model::{DAMAGED, METADATA};
use super::reports;
use crate::support::ENGINES;

/// Where the fields of a batch's header begin, and where the last one ends.
const FIELDS: [usize; 14] = [0, 8, 12, 16, 17, 21, 23, 27, 35, 43, 51, 53, 57, HEADER_BYTES];
/// The lowest bytes of offset, length and attributes. Each of their bits has an effect of its own.
const WHOLE_BYTES: [usize; 3] = [7, 11, 22];
/// The byte of a marker that tells a commit from an abort.
const MARKER_TYPE_AT: usize = HEADER_BYTES + 8;

/// Longer binary files have checksums, which treat all bytes alike. Beyond this length, and beyond
/// the header of a journal record, only every `STRIDE`th byte is taken.
const DENSE_BYTES: usize = 256;
const JOURNAL_HEADER_BYTES: usize = 60;
const STRIDE: usize = 7;

/// Only `__transaction_state` has more batches in a segment, and its newest records replace the
/// others. Of the older ones every `STRIDE`th is taken.
const DENSE_BATCHES: usize = 16;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flip {
    pub state: &'static str,
    pub path: String,
    pub byte: usize,
    /// 0 is the lowest.
    pub bit: u8,
}

/// splitmix64.
pub struct Random(u64);

impl Random {
    /// Each file and kind has a sequence of its own, so the random ids in one don't move the bits
    /// that are picked in the others.
    pub fn new(seed: u64, name: &str) -> Random {
        Random(seed ^ u64::from(crc32c::crc32c(name.as_bytes())).rotate_left(32))
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let value = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize_of((value ^ (value >> 31)) % u64_of(limit))
    }

    pub fn shuffled<T>(&mut self, mut items: Vec<T>) -> impl Iterator<Item = T> {
        (0..items.len()).map(move |_| items.swap_remove(self.below(items.len())))
    }

    fn bit(&mut self) -> u8 {
        u8::try_from(self.below(8)).expect("it is below 8")
    }
}

impl Flip {
    /// `STATE:PATH:BYTE:BIT`; a negative byte counts from the file's end.
    pub fn parse(text: &str) -> Flip {
        let [state, path, byte, bit] = text.split(':').collect::<Vec<_>>()[..] else {
            panic!("not STATE:PATH:BYTE:BIT: {text}")
        };
        let state = STATES.into_iter().find(|known| *known == state).expect("stopped or killed");
        let file = directory(state).image.files.get(path);
        let length = file.unwrap_or_else(|| panic!("the directory has no {path}")).length;
        let number = |text: &str| text.parse::<usize>().expect("the byte is a number");
        let byte = byte
            .strip_prefix('-')
            .map_or_else(|| number(byte), |from_end| length - number(from_end));
        Flip { state, path: path.to_owned(), byte, bit: bit.parse().expect("the bit is a number") }
    }

    pub fn engine(&self) -> &'static str {
        ENGINES[(self.byte + usize::from(self.bit)) % ENGINES.len()]
    }

    /// The folder to which its effect must be confined, if there is one. Others bear on all.
    pub fn confined_to(&self) -> Option<&str> {
        let (folder, name) = split(&self.path);
        let is_metadata = folder.starts_with(METADATA) && name.ends_with(".log");
        (!folder.is_empty() && !is_metadata).then_some(folder)
    }

    /// The name without its numbers. The internal topics' segments are kinds of their own.
    pub fn kind(&self) -> String {
        let (folder, name) = split(&self.path);
        let name = name.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '-');
        match folder.strip_suffix("-0") {
            Some(topic) if topic.starts_with("__") && has_batches(name) => {
                format!("{topic}/{name}")
            }
            _ => name.to_owned(),
        }
    }
}

impl fmt::Display for Flip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}", self.state, self.path, self.byte, self.bit)
    }
}

/// The full sweep, by kind of file. Where one bit stands for its byte or field, the seed picks it.
pub fn by_kind(seed: u64) -> BTreeMap<String, Vec<Flip>> {
    let mut kinds = BTreeMap::<String, Vec<Flip>>::new();
    for state in STATES {
        // A flip in the damaged topic's other files would be the second fault there.
        let is_first =
            |path: &str| !path.starts_with(DAMAGED) || path.ends_with(reports::FILE_NAME);
        for (path, file) in directory(state).image.files.iter().filter(|file| is_first(file.0)) {
            let mut bits = of_file(path, file, &mut Random::new(seed, &format!("{state}:{path}")));
            bits.sort_unstable();
            bits.dedup();
            for (byte, bit) in bits {
                let flip = Flip { state, path: path.clone(), byte, bit };
                kinds.entry(flip.kind()).or_default().push(flip);
            }
        }
    }
    kinds
}

pub fn one_of_each_kind(seed: u64) -> Vec<Flip> {
    let pick = |(kind, mut flips): (String, Vec<Flip>)| {
        flips.swap_remove(Random::new(seed, &kind).below(flips.len()))
    };
    by_kind(seed).into_iter().map(pick).collect()
}

fn of_file(path: &str, file: &File, random: &mut Random) -> Vec<(usize, u8)> {
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    if has_batches(path) {
        let batches = file.batches();
        let (older, newest) = batches.split_at(batches.len().saturating_sub(DENSE_BATCHES));
        let taken = older.iter().step_by(STRIDE).chain(newest);
        taken.flat_map(|(at, header)| of_batch(*at, header, random)).collect()
    } else if path.ends_with(".journal") {
        of_journal(file, random)
    } else if file.head.iter().all(is_text) {
        of_text(&file.head, random)
    } else {
        of_binary(&file.head, random)
    }
}

/// The highest, the lowest and one more bit of each field, and three bits of the records.
fn of_batch(at: usize, header: &BatchHeader, random: &mut Random) -> Vec<(usize, u8)> {
    let mut bits: Vec<_> = WHOLE_BYTES.into_iter().flat_map(all_bits).collect();
    let ends = FIELDS.into_iter().skip(1).chain([usize_of(header.size.0)]);
    for (from, to) in FIELDS.into_iter().zip(ends).filter(|(from, to)| from < to) {
        bits.extend([(from, 7), (to - 1, 0), (from + random.below(to - from), random.bit())]);
    }
    bits.extend((header.is_control() && 0 < header.record_count).then_some((MARKER_TYPE_AT, 0)));
    bits.into_iter().map(|(byte, bit)| (at + byte, bit)).collect()
}

/// The four bits that make another digit of a digit, and one more bit of every byte.
fn of_text(bytes: &[u8], random: &mut Random) -> Vec<(usize, u8)> {
    let digits = (0..bytes.len()).filter(|at| bytes[*at].is_ascii_digit());
    let others = (0..bytes.len()).map(|at| (at, random.bit()));
    digits.flat_map(|at| all_bits(at).take(4)).chain(others).collect()
}

/// Picks in each byte one bit that raises its value and one that lowers it. Only the first few
/// zeros at the end of a preallocated file are taken.
fn of_binary(bytes: &[u8], random: &mut Random) -> Vec<(usize, u8)> {
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut bits = Vec::new();
    for at in strided(0..bytes.len().min(used + 12), DENSE_BYTES) {
        let first = random.bit();
        let with =
            |value| (0..8).map(|step| (first + step) % 8).find(|bit| bytes[at] >> bit & 1 == value);
        bits.extend([with(0), with(1)].into_iter().flatten().map(|bit| (at, bit)));
    }
    bits
}

/// The superblocks, the records that a start replays, and the block after them.
fn of_journal(file: &File, random: &mut Random) -> Vec<(usize, u8)> {
    let records = journal_records(file);
    let after =
        records.last().map_or(2 * BLOCK_BYTES, |record| record.end.next_multiple_of(BLOCK_BYTES));
    let others = [0, BLOCK_BYTES, after].map(|at| at..at + JOURNAL_HEADER_BYTES);
    // One stride more reaches the padding.
    let parts = records.into_iter().chain(others).map(|part| part.start..part.end + STRIDE);
    parts
        .flat_map(|part| strided(part, JOURNAL_HEADER_BYTES))
        .map(|at| (at, random.bit()))
        .collect()
}

/// The records of the newest generation. The histories are too short to wrap around.
pub fn journal_records(file: &File) -> Vec<Range<usize>> {
    let generation = |at: usize| file.head.get(at + 16..at + 32);
    let newest = generation(0).max(generation(BLOCK_BYTES));
    let mut records = Vec::new();
    let mut at = 2 * BLOCK_BYTES;
    while generation(at) == newest {
        let length = u32::from_be_bytes(file.head[at + 8..at + 12].try_into().expect("four bytes"));
        let end = at + usize_of(u64::from(length));
        records.push(at..end);
        at = end.next_multiple_of(BLOCK_BYTES);
    }
    records
}

fn strided(bytes: Range<usize>, dense: usize) -> impl Iterator<Item = usize> {
    let start = bytes.start;
    bytes.filter(move |at| at - start < dense || (at - start).is_multiple_of(STRIDE))
}

fn all_bits(byte: usize) -> impl Iterator<Item = (usize, u8)> {
    (0..8).map(move |bit| (byte, bit))
}
