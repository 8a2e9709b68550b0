//! Decides how much of each segment of the source an earlier run has copied already. Each copied
//! range of a segment is a [`Piece`].

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::Job;
use super::error::{BackupError, failed};
use super::manifest::{FileId, LastBatch, Manifest, Piece};
use super::source::{Partition, Reader, Segment};
use crate::format::batch::HEADER_BYTES;
use crate::format::names::FileKind;
use crate::units::{Offset, u64_of, usize_of};

/// When a segment has grown, a last piece up to this size is copied again with the new bytes. This
/// keeps tiny segments out of the backup.
const SMALL_BYTES_MAX: u64 = 64 << 10;

/// Once a segment has this many pieces, its last piece is also copied again with the bytes after it
/// if those are at least as many as the piece has.
const PIECES_MAX: usize = 16;

/// A piece, and the file that has it.
#[derive(Clone, Debug)]
pub struct StoredPiece {
    pub piece: Piece,
    pub topic_id: Option<String>,
    pub path: PathBuf,
    /// Whether the file lies in the previous backup, where it has indexes.
    pub is_previous: bool,
}

/// The pieces of earlier runs.
pub struct KnownPieces {
    /// The pieces by folder name, and by the base offset of the source's segment. The longest piece
    /// of a segment comes first.
    by_folder: HashMap<String, BTreeMap<u64, Vec<StoredPiece>>>,
}

/// Tells whether a stored piece is still as it was written.
type IsSound<'a> = &'a dyn Fn(&StoredPiece) -> Result<bool, BackupError>;

/// A partition, and the pieces of it that need not be copied again.
pub struct CopyPlan {
    pub partition: Partition,
    /// For each segment, the reused pieces that cover the start of that segment.
    pub kept: Vec<Vec<StoredPiece>>,
}

impl CopyPlan {
    pub fn kept_pieces(&self) -> impl Iterator<Item = &StoredPiece> {
        self.kept.iter().flatten()
    }
}

impl KnownPieces {
    /// The pieces of the previous backup, with paths below `root`.
    pub fn of(previous: Option<&Manifest>, root: &Path) -> KnownPieces {
        let mut known = KnownPieces { by_folder: HashMap::new() };
        let Some(manifest) = previous else { return known };
        for (name, entry) in &manifest.partitions {
            for piece in &entry.pieces {
                let stored = StoredPiece {
                    piece: piece.clone(),
                    topic_id: entry.topic_id.clone(),
                    path: root.join(name).join(piece.name(FileKind::Log)),
                    is_previous: true,
                };
                known.insert(name, stored);
            }
        }
        known
    }

    /// The pieces that were at some time copied from a segment with this base offset.
    fn of_segment(&self, folder: &str, base: Offset) -> &[StoredPiece] {
        let pieces = self.by_folder.get(folder).and_then(|segments| segments.get(&base.0));
        pieces.map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether a piece of the file `origin` ends at position `bytes`. The file is then probably
    /// copied up to that length.
    pub fn has_end(&self, folder: &str, base: Offset, bytes: u64, origin: FileId) -> bool {
        self.of_segment(folder, base).iter().any(|StoredPiece { piece, .. }| {
            piece.origin == origin && piece.from.checked_add(piece.bytes) == Some(bytes)
        })
    }

    pub fn insert(&mut self, folder: &str, stored: StoredPiece) {
        let segments = self.by_folder.entry(folder.to_owned()).or_default();
        let pieces = segments.entry(stored.piece.segment).or_default();
        let index = pieces.partition_point(|other| other.piece.bytes >= stored.piece.bytes);
        pieces.insert(index, stored);
    }
}

/// Chooses the pieces to reuse for each segment of a partition.
pub fn plan(
    job: &Job<'_>,
    known: &KnownPieces,
    mut partition: Partition,
    is_sound: IsSound<'_>,
) -> Result<CopyPlan, BackupError> {
    let name = partition.name();
    let topic_id = partition.topic_id_text();
    let mut kept = Vec::new();
    for segment in &mut partition.segments {
        let candidates = known.of_segment(&name, segment.base).iter();
        let candidates: Vec<_> = candidates.filter(|stored| stored.topic_id == topic_id).collect();
        let mut pieces = reusable_prefix(job, segment, &candidates, is_sound)?;

        let reusable_bytes: u64 = pieces.iter().map(|stored| stored.piece.bytes).sum();
        let new_bytes = segment.bytes - reusable_bytes;
        if new_bytes > 0 {
            drop_pieces_to_merge(&mut pieces, new_bytes);
        } else if let Some(file) = &mut segment.file {
            file.close();
        }
        kept.push(pieces);
    }
    Ok(CopyPlan { partition, kept })
}

/// Drops those last pieces of a segment that are better copied again with its `new_bytes`.
fn drop_pieces_to_merge(pieces: &mut Vec<StoredPiece>, mut new_bytes: u64) {
    let has_too_many = pieces.len() >= PIECES_MAX;
    while let Some(last) = pieces.last() {
        let bytes = last.piece.bytes;
        let is_merged = bytes <= SMALL_BYTES_MAX || (has_too_many && bytes <= new_bytes);
        if !is_merged {
            break;
        }
        pieces.pop();
        new_bytes += bytes;
    }
}

/// Finds intact pieces that cover the segment from its first byte on, without a gap.
fn reusable_prefix(
    job: &Job<'_>,
    segment: &Segment,
    candidates: &[&StoredPiece],
    is_sound: IsSound<'_>,
) -> Result<Vec<StoredPiece>, BackupError> {
    if candidates.is_empty() {
        return Ok(Vec::new());
    }
    let Some(reader) = segment.reader(job)? else {
        // The segment is empty, so any empty piece will do.
        for &stored in candidates {
            if stored.piece.bytes == 0 && is_sound(stored)? {
                return Ok(vec![stored.clone()]);
            }
        }
        return Ok(Vec::new());
    };

    let piece_starting_at = |from: u64, base: u64| -> Result<Option<StoredPiece>, BackupError> {
        for &stored in candidates {
            let piece = &stored.piece;
            let fits = piece.from == from
                && piece.base == base
                && (1..=segment.bytes - from).contains(&piece.bytes)
                && (base..=segment.limit.0).contains(&piece.next);
            if fits && is_sound(stored)? && is_in_source(job, &reader, piece)? {
                return Ok(Some(stored.clone()));
            }
        }
        Ok(None)
    };
    let mut prefix = Vec::new();
    let mut from = 0;
    let mut base = segment.base.0;
    while let Some(mut stored) = piece_starting_at(from, base)? {
        from += stored.piece.bytes;
        base = stored.piece.next;
        stored.piece.origin = reader.pinned.id();
        prefix.push(stored);
    }
    Ok(prefix)
}

/// Whether the piece's own file is still as it was written. Only `--recheck` reads its bytes.
pub fn is_file_sound(job: &Job<'_>, stored: &StoredPiece) -> bool {
    let StoredPiece { piece, path, .. } = stored;
    if !piece.is_untouched(path) {
        return false;
    }
    if !job.options.rechecks {
        return true;
    }

    let is_sound = File::open(path).is_ok_and(|file| {
        let read =
            |at, bytes: &mut [u8]| file.read_exact_at(bytes, at).map_err(failed("read", path));
        checksum(job, piece, read).is_ok_and(|crc| crc == piece.crc)
    });
    if !is_sound {
        job.warn(format!("{} was damaged, and is copied again", path.display()));
    }
    is_sound
}

/// Whether the source's segment still has the bytes of the piece.
///
/// A log only grows. So if the segment is the file that the piece was copied from, it is enough to
/// compare the header of the last batch. In another file, as after a compaction or a restore, all
/// bytes are compared.
fn is_in_source(job: &Job<'_>, reader: &Reader<'_>, piece: &Piece) -> Result<bool, BackupError> {
    let LastBatch { at: batch_at, header_crc } = piece.last_batch;
    let end = piece.from + piece.bytes;
    if !(piece.from..end).contains(&batch_at) {
        return Ok(false);
    }
    let mut header = vec![0; usize_of(end - batch_at).min(HEADER_BYTES)];
    reader.read(batch_at, &mut header)?;
    if crc32c::crc32c(&header) != header_crc {
        return Ok(false);
    }
    if piece.origin == reader.pinned.id() {
        return Ok(true);
    }

    let crc = checksum(job, piece, |at, bytes| reader.read(piece.from + at, bytes))?;
    Ok(crc == piece.crc)
}

/// The CRC-32C of as many bytes as the piece has. `read` fills a buffer from a position that counts
/// from the start of the piece.
fn checksum(
    job: &Job<'_>,
    piece: &Piece,
    read: impl Fn(u64, &mut [u8]) -> Result<(), BackupError>,
) -> Result<u32, BackupError> {
    job.meter.add_to_total(piece.bytes);
    let mut at = 0;
    let mut crc = 0;
    let mut buffer = Vec::new();
    while at < piece.bytes {
        buffer.resize(usize_of(job.meter.chunk_bytes().min(piece.bytes - at)), 0);
        read(at, &mut buffer)?;
        job.meter.count_and_throttle(&buffer);
        at += u64_of(buffer.len());
        crc = crc32c::crc32c_append(crc, &buffer);
    }
    Ok(crc)
}
