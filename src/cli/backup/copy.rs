//! Copies the new bytes of each segment of the source into a [`Piece`], which becomes a segment of
//! the backup. Every batch is checked as it is copied.

use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::ioctl_ficlone;

use super::error::{BackupError, failed};
use super::manifest::{FileId, LastBatch, Piece};
use super::pool::Pool;
use super::reuse::{CopyPlan, StoredPiece};
use super::source::{Partition, PinnedFile, Reader, Segment};
use super::{Job, files};
use crate::format::batch::HEADER_BYTES;
use crate::format::loss_report::{Loss, LossKind};
use crate::format::scan::{self, Scan, Window};
use crate::internals::losses::LossReport;
use crate::internals::scheduler::{Class, Scheduler};
use crate::ring::sync_range;
use crate::units::{Position, TopicId, usize_of};

/// A piece is synced after this many bytes, so that it doesn't fill the memory with dirty pages.
const UNSYNCED_BYTES_MAX: u64 = 16 << 20;

/// A partition whose records are all in pieces.
pub struct CopiedPartition {
    pub partition: Partition,
    /// The pieces in the order of their offsets.
    pub pieces: Vec<StoredPiece>,
    /// The base offsets of the pieces that have bytes that are no valid batch.
    pub damaged: Vec<u64>,
}

/// Checks the batches of a piece as its bytes arrive.
pub struct PieceCheck {
    pub piece: Piece,
    /// The position in the source's segment at which the next unchecked batch begins.
    at: u64,
    /// The bytes that have arrived from `at` on.
    pending: Vec<u8>,
    /// The fault of the bytes at `at`. Nothing after a fault is checked.
    fault: Option<String>,
}

/// A piece's file in the work folder, before the piece is read.
struct PieceFile {
    file: File,
    /// Whether the file is a link to the segment or a clone of it, so that nothing must be written.
    is_filled: bool,
}

/// Copies a partition's new pieces into the work folder.
pub fn to_pool(job: &Job<'_>, pool: &Pool, plan: CopyPlan) -> Result<CopiedPartition, BackupError> {
    partition(job, plan, |partition, segment, check| {
        let file_number = u128::from_be_bytes(TopicId::random().0);
        let path = pool.path_of(file_number);
        write_piece(job, partition, segment, check, &path)?;
        if check.fault.is_none() {
            pool.add(partition, file_number, &check.piece)?;
        }
        Ok(path)
    })
}

/// Calls `store` for each new piece of a partition. `store` must read all bytes of the piece with
/// [`PieceCheck::read`], and return the path of the stored piece.
pub fn partition(
    job: &Job<'_>,
    plan: CopyPlan,
    mut store: impl FnMut(&Partition, &Segment, &mut PieceCheck) -> Result<PathBuf, BackupError>,
) -> Result<CopiedPartition, BackupError> {
    let CopyPlan { mut partition, kept } = plan;
    let segments = std::mem::take(&mut partition.segments);
    let mut pieces = Vec::<StoredPiece>::new();
    let mut damaged = Vec::new();
    for (segment, kept_pieces) in segments.into_iter().zip(kept) {
        if damaged.is_empty()
            && let Some(previous) = pieces.last()
        {
            warn_of_gap(job, &partition, previous.piece.next, segment.base.0);
        }

        // The new piece begins where the kept pieces of the segment end.
        let mut from = 0;
        let mut base = segment.base.0;
        let mut is_fully_kept = false;
        if let Some(StoredPiece { piece: last_kept, .. }) = kept_pieces.last() {
            from = last_kept.from + last_kept.bytes;
            base = last_kept.next;
            is_fully_kept = from == segment.bytes;
        }
        pieces.extend(kept_pieces);
        if is_fully_kept {
            continue;
        }

        let mut check = PieceCheck::new(&segment, from, base);
        let path = store(&partition, &segment, &mut check)?;
        if check.fault.is_some() {
            damaged.push(base);
        }
        let topic_id = partition.topic_id_text();
        pieces.push(StoredPiece { piece: check.piece, topic_id, path, is_previous: false });
    }

    let end = pieces.last().map_or(0, |stored| stored.piece.next);
    if damaged.is_empty() && end < partition.reached.0 {
        let folder = partition.folder.display();
        let reached = partition.reached;
        job.report_damage(format!("{folder} ends at offset {end}, and had reached {reached}"))?;
    }
    Ok(CopiedPartition { partition, pieces, damaged })
}

/// Warns if offsets are missing between two segments, and the server has not reported the loss. A
/// gap does not count as damage, since the topic may have been compacted in the past.
fn warn_of_gap(job: &Job<'_>, partition: &Partition, from: u64, to: u64) {
    if to <= from || partition.is_compacted {
        return;
    }
    let ends_with_gap = |loss: &Loss| loss.to.is_some_and(|loss_end| loss_end.0 == to);
    let is_reported = LossReport::load(&partition.folder).losses().any(ends_with_gap);
    if !is_reported {
        job.warn(format!("{} has no offsets from {from} to before {to}", partition.name()));
    }
}

/// Reads and checks a new piece, and makes its file at `path` durable.
fn write_piece(
    job: &Job<'_>,
    partition: &Partition,
    segment: &Segment,
    check: &mut PieceCheck,
    path: &Path,
) -> Result<(), BackupError> {
    let reader = segment.reader(job)?;
    let PieceFile { mut file, is_filled } = match &reader {
        Some(reader) if check.at == 0 && is_idle(reader) => link_or_clone(job, reader, path)?,
        _ => PieceFile { file: files::create(path)?, is_filled: false },
    };

    let shares_device = files::device_of(&job.options.directory) == files::device_of(path);
    let scheduler = if shares_device { job.scheduler.get() } else { None };
    let mut at = check.at;
    let mut synced_at = check.at;
    let mut buffer = Vec::new();
    while let Some(reader) = &reader
        && at < segment.bytes
    {
        let chunk_bytes = job.meter.chunk_bytes().min(segment.bytes - at);
        buffer.resize(usize_of(chunk_bytes), 0);
        check.read(job, partition, reader, at, &mut buffer)?;
        at += chunk_bytes;
        if !is_filled {
            file.write_all(&buffer).map_err(failed("write", path))?;
            if let Some(scheduler) = scheduler {
                let end = at - check.piece.from;
                write_back(scheduler, &file, end - chunk_bytes..end)
                    .map_err(failed("write", path))?;
            } else if at - synced_at >= UNSYNCED_BYTES_MAX {
                file.sync_data().map_err(failed("write", path))?;
                synced_at = at;
            }
        }
        job.meter.count_and_throttle(&buffer);
    }

    let finished = match &segment.file {
        Some(original) => files::finish_copy(&file, &original.metadata),
        None => {
            files::set_access(&file, &partition.access, 0o644);
            file.sync_all()
        }
    };
    let metadata = finished.and_then(|()| file.metadata()).map_err(failed("write", path))?;
    check.piece.modified_ns = files::nanoseconds(metadata.modified());
    Ok(())
}

/// Writes a range to a running server's device in pieces, since a long sync would delay the
/// server's acknowledgements.
fn write_back(scheduler: &Arc<Scheduler>, file: &File, range: Range<u64>) -> io::Result<()> {
    let descriptor = OwnedFd::from(file.try_clone()?);
    let is_forbidden = sync_range(&descriptor, 0..0, false).is_err();
    if is_forbidden {
        return file.sync_data();
    }
    scheduler.in_pieces(Class::Ordinary, range, |piece, permit| {
        permit.write_back(&descriptor, piece, sync_range)
    })
}

/// Whether the segment's file has exactly the bytes of the backup. A file that has grown since the
/// backup's instant is being appended to, and cloning it would hold up the server's writes.
fn is_idle(reader: &Reader<'_>) -> bool {
    reader.segment.unwritten.is_empty()
        && reader.file.metadata().is_ok_and(|metadata| metadata.len() == reader.segment.bytes)
}

/// Tries to give a piece the bytes of a whole segment without a copy. If that is not possible, the
/// piece's file is empty.
fn link_or_clone(
    job: &Job<'_>,
    reader: &Reader<'_>,
    path: &Path,
) -> Result<PieceFile, BackupError> {
    // A file in the scratch folder is already the backup's own copy, so it may be linked.
    let original = &reader.pinned.path;
    if original.starts_with(job.scratch()) && fs::hard_link(original, path).is_ok() {
        let file = File::open(path).map_err(failed("read", path))?;
        return Ok(PieceFile { file, is_filled: true });
    }

    let file = files::create(path)?;
    let is_cloned = ioctl_ficlone(&file, &reader.file).is_ok();
    let length = if is_cloned { reader.segment.bytes } else { 0 };
    file.set_len(length).map_err(failed("write", path))?;
    job.meter.count_cloned(length);
    Ok(PieceFile { file, is_filled: is_cloned })
}

/// Reports the fault that `check` has found, if any. Damage that the server has reported already is
/// only a warning, so that it doesn't keep the other records from being backed up.
fn report_fault(
    job: &Job<'_>,
    partition: &Partition,
    reader: &Reader<'_>,
    check: &PieceCheck,
) -> Result<(), BackupError> {
    let Some(fault) = &check.fault else { return Ok(()) };
    let path = reader.pinned.path.display();
    let at = check.at;
    let offset = check.piece.next;
    let text = format!("{path} is damaged at position {at}, offset {offset}: {fault}");

    let covers_fault = |loss: &Loss| {
        let Some(extent) = loss.extent else { return false };
        loss.kind == LossKind::Damaged
            && extent.segment == reader.segment.base
            && extent.at.0 <= at
            && at - extent.at.0 < extent.bytes.0
    };
    let is_reported = LossReport::load(&partition.folder).losses().any(covers_fault);
    if !is_reported {
        return job.report_damage(text);
    }
    job.warn(format!("{text}; the server has reported this loss"));
    Ok(())
}

impl PieceCheck {
    /// Begins a piece that has the rest of a segment, from position `from` and offset `base` on.
    fn new(segment: &Segment, from: u64, base: u64) -> PieceCheck {
        let piece = Piece {
            base,
            next: base,
            segment: segment.base.0,
            origin: segment.file.as_ref().map_or_else(FileId::default, PinnedFile::id),
            from,
            bytes: segment.bytes - from,
            crc: 0,
            last_batch: LastBatch::default(),
            modified_ns: 0,
        };
        PieceCheck { piece, at: from, pending: Vec::new(), fault: None }
    }

    /// Fills `buffer` with the piece's next bytes, which begin at position `at`, and checks them.
    pub fn read(
        &mut self,
        job: &Job<'_>,
        partition: &Partition,
        reader: &Reader<'_>,
        at: u64,
        buffer: &mut [u8],
    ) -> Result<(), BackupError> {
        reader.read(at, buffer)?;
        if self.fault.is_some() {
            return Ok(());
        }
        self.check_bytes(reader.segment, buffer).map_err(failed("check", &reader.pinned.path))?;
        report_fault(job, partition, reader, self)
    }

    /// Checks the batches that the next `bytes` complete.
    ///
    /// Fails only for lack of memory: a damaged length field may claim the whole rest of the
    /// segment as one batch.
    fn check_bytes(&mut self, segment: &Segment, bytes: &[u8]) -> io::Result<()> {
        self.piece.crc = crc32c::crc32c_append(self.piece.crc, bytes);
        self.pending.try_reserve(bytes.len())?;
        self.pending.extend_from_slice(bytes);

        let window = Window { bytes: &self.pending, at: Position(self.at) };
        let mut last_valid = None;
        while self.fault.is_none() {
            match scan::batch_at(window, Position(self.at), Position(segment.bytes)) {
                Scan::End | Scan::NeedMore { .. } => break,
                Scan::Invalid(fault) => self.fault = Some(fault.to_string()),
                Scan::Batch { header, at, next } => {
                    if let Some(base_offset) = header.base()
                        && let Some(last_offset) = header.last_offset()
                        && self.piece.next <= base_offset.0
                        && last_offset < segment.limit
                    {
                        self.at = next.0;
                        self.piece.next = last_offset.0 + 1;
                        last_valid = Some((at, header));
                    } else {
                        self.fault = Some("the batch's offsets are out of order".to_owned());
                    }
                }
            }
        }

        if let Some((at, header)) = last_valid {
            let batch = scan::bytes_of(window, at, &header);
            let header_crc = crc32c::crc32c(&batch[..batch.len().min(HEADER_BYTES)]);
            self.piece.last_batch = LastBatch { at: at.0, header_crc };
        }
        let checked_bytes = usize_of(self.at - window.at.0);
        self.pending.drain(..checked_bytes);
        Ok(())
    }
}
