//! Decides how much of each segment an earlier run has copied already.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::Job;
use super::error::{BackupError, failed};
use super::manifest::{Manifest, Piece};
use super::source::{Partition, Reader, Segment};
use crate::format::batch::HEADER_BYTES;
use crate::format::names::FileKind;
use crate::units::{Offset, u64_of, usize_of};

/// A piece up to this size is copied again with what follows it, and doesn't stay a segment.
const SMALL_BYTES_MAX: u64 = 64 << 10;

/// From so many pieces of one segment on, each is joined with what follows if that is as large.
const PIECES_MAX: usize = 16;

/// A piece, and the file that has it.
#[derive(Clone, Debug)]
pub struct Stored {
    pub piece: Piece,
    pub topic_id: Option<String>,
    pub path: PathBuf,
    /// Whether that lies in the previous backup, with its indexes.
    pub is_previous: bool,
}

/// The pieces of earlier runs, by partition and the source's segment; the longest first.
pub struct Known(HashMap<String, BTreeMap<u64, Vec<Stored>>>);

/// Tells whether a stored piece is still as it was written.
type IsSound<'a> = &'a dyn Fn(&Stored) -> Result<bool, BackupError>;

pub struct Plan {
    pub partition: Partition,
    /// For each segment the pieces that it begins with.
    pub kept: Vec<Vec<Stored>>,
}

impl Known {
    /// The pieces of the previous backup, with paths below `root`.
    pub fn of(previous: Option<&Manifest>, root: &Path) -> Known {
        let mut known = Known(HashMap::new());
        for (name, entry) in previous.iter().flat_map(|it| &it.partitions) {
            for piece in &entry.pieces {
                let path = root.join(name).join(piece.name(FileKind::Log));
                let piece = piece.clone();
                let topic_id = entry.topic_id.clone();
                known.insert(name, Stored { piece, topic_id, path, is_previous: true });
            }
        }
        known
    }

    /// The pieces that were copied from a segment of this name at some time.
    fn of_segment(&self, folder: &str, base: Offset) -> &[Stored] {
        self.0.get(folder).and_then(|it| it.get(&base.0)).map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether this very file seems to be copied up to this length.
    pub fn has_end(&self, folder: &str, base: Offset, bytes: u64, origin: (u64, u64)) -> bool {
        let mut pieces = self.of_segment(folder, base).iter().map(|it| &it.piece);
        pieces.any(|it| it.origin == origin && it.from.checked_add(it.bytes) == Some(bytes))
    }

    pub fn insert(&mut self, folder: &str, stored: Stored) {
        let of_folder = self.0.entry(folder.to_owned()).or_default();
        let of_segment = of_folder.entry(stored.piece.segment).or_default();
        let at = of_segment.partition_point(|it| stored.piece.bytes <= it.piece.bytes);
        of_segment.insert(at, stored);
    }
}

pub fn plan(
    job: &Job<'_>,
    known: &Known,
    mut partition: Partition,
    is_sound: IsSound<'_>,
) -> Result<Plan, BackupError> {
    let name = partition.name();
    let topic_id = partition.topic_id_text();
    let mut all = Vec::new();
    for segment in &mut partition.segments {
        let known = known.of_segment(&name, segment.base).iter();
        let known = Vec::from_iter(known.filter(|it| it.topic_id == topic_id));
        let mut kept = prefix(job, segment, &known, is_sound)?;
        let mut new = segment.bytes - kept.iter().map(|it| it.piece.bytes).sum::<u64>();
        if new == 0 {
            segment.file.iter_mut().for_each(|it| it.close());
        }
        let is_crowded = PIECES_MAX <= kept.len();
        while let Some(last) = kept.pop_if(|it| {
            0 < new && (it.piece.bytes <= SMALL_BYTES_MAX || (is_crowded && it.piece.bytes <= new))
        }) {
            new += last.piece.bytes;
        }
        all.push(kept);
    }
    Ok(Plan { partition, kept: all })
}

/// The pieces that follow each other from the segment's first byte on.
fn prefix(
    job: &Job<'_>,
    segment: &Segment,
    known: &[&Stored],
    is_sound: IsSound<'_>,
) -> Result<Vec<Stored>, BackupError> {
    if known.is_empty() {
        return Ok(Vec::new());
    }
    let Some(reader) = segment.reader()? else {
        for stored in known.iter().filter(|it| it.piece.bytes == 0) {
            if is_sound(stored)? {
                return Ok(vec![Stored::clone(stored)]);
            }
        }
        return Ok(Vec::new());
    };
    let mut kept = Vec::new();
    let mut from = 0;
    let mut base = segment.base.0;
    'pieces: loop {
        for stored in known.iter().filter(move |it| (it.piece.from, it.piece.base) == (from, base))
        {
            let piece = &stored.piece;
            let fits = (1..=segment.bytes - from).contains(&piece.bytes)
                && (base..=segment.limit.0).contains(&piece.next);
            if fits && is_sound(stored)? && is_in_source(job, &reader, piece)? {
                from = from + piece.bytes;
                base = piece.next;
                let piece = Piece { origin: reader.pinned.origin(), ..piece.clone() };
                kept.push(Stored { piece, ..Stored::clone(stored) });
                continue 'pieces;
            }
        }
        return Ok(kept);
    }
}

/// Whether the piece's own file is as it was written.
pub fn is_file_sound(job: &Job<'_>, Stored { piece, path, .. }: &Stored) -> bool {
    let is_untouched = piece.is_untouched(path);
    if !(is_untouched && job.options.rechecks) {
        return is_untouched;
    }
    let crc = File::open(path).map_err(failed("read", path)).and_then(|file| {
        checksum(job, piece, |at, bytes| {
            file.read_exact_at(bytes, at).map_err(failed("read", path))
        })
    });
    let is_sound = crc.is_ok_and(|it| it == piece.crc);
    if !is_sound {
        job.warn(format!("{} was damaged, and is copied again", path.display()));
    }
    is_sound
}

/// A log only grows, so in the same file the header of the last batch vouches for the bytes before
/// it. Another file, as after a compaction or a restore, is compared whole.
fn is_in_source(job: &Job<'_>, reader: &Reader<'_>, piece: &Piece) -> Result<bool, BackupError> {
    let (at, crc) = piece.last_batch;
    let end = piece.from + piece.bytes;
    if !(piece.from..end).contains(&at) {
        return Ok(false);
    }
    let mut header = vec![0; usize_of(end - at).min(HEADER_BYTES)];
    reader.read(at, &mut header)?;
    if crc32c::crc32c(&header) != crc {
        return Ok(false);
    }
    let read = |at: u64, bytes: &mut [u8]| reader.read(piece.from + at, bytes);
    Ok(piece.origin == reader.pinned.origin() || checksum(job, piece, read)? == piece.crc)
}

/// The CRC-32C of as many bytes from `read` as the piece has.
fn checksum(
    job: &Job<'_>,
    piece: &Piece,
    read: impl Fn(u64, &mut [u8]) -> Result<(), BackupError>,
) -> Result<u32, BackupError> {
    job.meter.expect(piece.bytes);
    let mut at = 0;
    let mut crc = 0;
    let mut buffer = Vec::new();
    while at < piece.bytes {
        buffer.resize(usize_of(job.meter.read_bytes().min(piece.bytes - at)), 0);
        read(at, &mut buffer)?;
        job.meter.count(&buffer);
        at = at + u64_of(buffer.len());
        crc = crc32c::crc32c_append(crc, &buffer);
    }
    Ok(crc)
}
