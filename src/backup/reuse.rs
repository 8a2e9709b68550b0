//! Decides how much of each segment an earlier run has copied already.

use std::fs::File;
use std::os::unix::fs::FileExt;

use super::Job;
use super::error::{BackupError, failed};
use super::manifest::Piece;
use super::pool::{Pool, Stored};
use super::source::{Partition, Reader, Segment};
use crate::format::batch::HEADER_BYTES;
use crate::units::{u64_of, usize_of};

/// A piece up to this size is copied again with what follows it, and doesn't stay a segment.
const SMALL_BYTES_MAX: u64 = 64 << 10;

/// From so many pieces of one segment on, each is joined with what follows if that is as large.
const PIECES_MAX: usize = 16;

pub struct Plan {
    pub partition: Partition,
    /// For each segment the pieces that it begins with.
    pub kept: Vec<Vec<Stored>>,
}

pub fn plan(job: &Job<'_>, pool: &Pool, mut partition: Partition) -> Result<Plan, BackupError> {
    let (name, topic_id, mut all) = (partition.name(), partition.topic_id_text(), Vec::new());
    for segment in &mut partition.segments {
        let known = pool.of_segment(&name, segment.base).iter();
        let known = Vec::from_iter(known.filter(|it| it.topic_id == topic_id));
        let mut kept = prefix(job, segment, &known)?;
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
fn prefix(job: &Job<'_>, segment: &Segment, known: &[&Stored]) -> Result<Vec<Stored>, BackupError> {
    if known.is_empty() {
        return Ok(Vec::new());
    }
    let Some(reader) = segment.reader()? else {
        let is_empty = |it: &&&Stored| it.piece.bytes == 0 && it.piece.is_untouched(&it.path);
        return Ok(Vec::from_iter(known.iter().find(is_empty).map(|it| Stored::clone(it))));
    };
    let (mut kept, mut from, mut base) = (Vec::new(), 0, segment.base.0);
    'pieces: loop {
        for stored in known.iter().filter(move |it| (it.piece.from, it.piece.base) == (from, base))
        {
            let piece = &stored.piece;
            let fits = (1..=segment.bytes - from).contains(&piece.bytes)
                && (base..=segment.limit.0).contains(&piece.next);
            if fits && is_sound(job, stored) && is_in_source(job, &reader, piece)? {
                (from, base) = (from + piece.bytes, piece.next);
                let piece = Piece { origin: reader.pinned.origin(), ..piece.clone() };
                kept.push(Stored { piece, ..Stored::clone(stored) });
                continue 'pieces;
            }
        }
        return Ok(kept);
    }
}

/// Whether the piece's own file is as it was written.
fn is_sound(job: &Job<'_>, Stored { piece, path, .. }: &Stored) -> bool {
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
    let ((at, crc), end) = (piece.last_batch, piece.from + piece.bytes);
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
    let (mut at, mut crc, mut buffer) = (0, 0, Vec::new());
    while at < piece.bytes {
        buffer.resize(usize_of(job.meter.read_bytes().min(piece.bytes - at)), 0);
        read(at, &mut buffer)?;
        job.meter.count(&buffer);
        (at, crc) = (at + u64_of(buffer.len()), crc32c::crc32c_append(crc, &buffer));
    }
    Ok(crc)
}
