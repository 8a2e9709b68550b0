//! Copies what is new of each segment into a piece, and checks every batch on its way.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::ioctl_ficlone;

use super::error::{BackupError, failed};
use super::manifest::Piece;
use super::pool::Pool;
use super::reuse::{Plan, Stored};
use super::source::{Partition, Reader, Segment};
use super::{Job, files};
use crate::format::batch::HEADER_BYTES;
use crate::format::loss_report::{Loss, LossKind};
use crate::format::scan::{self, Scan, Window};
use crate::internals::losses::LossReport;
use crate::units::{Position, TopicId, u64_of, usize_of};

/// A piece is synced after so many bytes, so that it doesn't fill the memory with dirty pages.
const UNSYNCED_BYTES_MAX: u64 = 16 << 20;

/// The bytes between syncs on a running server's disk, where they delay its acknowledgements.
const SHARED_UNSYNCED_BYTES_MAX: u64 = 1 << 20;

/// A partition whose records are all in pieces.
pub struct Copied {
    pub partition: Partition,
    /// In order.
    pub pieces: Vec<Stored>,
    /// The bases of those that have bytes that are no batch.
    pub damaged: Vec<u64>,
}

/// Checks the batches of a piece as its bytes arrive.
pub struct Check {
    pub piece: Piece,
    /// Where the next batch begins.
    at: u64,
    /// What has arrived from there on.
    pending: Vec<u8>,
    /// What is wrong at `at`. Nothing after it is checked.
    fault: Option<String>,
}

/// Copies a partition's new pieces into the work folder.
pub fn to_pool(job: &Job<'_>, pool: &Pool, plan: Plan) -> Result<Copied, BackupError> {
    partition(job, plan, |partition, segment, check| {
        let file = u128::from_be_bytes(TopicId::random().0);
        write_piece(job, partition, segment, check, &pool.path_of(file))?;
        if check.fault.is_none() {
            pool.add(partition, file, &check.piece)?;
        }
        Ok(pool.path_of(file))
    })
}

/// Calls `store` for each new piece. It reads the piece through the check, and returns its path.
pub fn partition(
    job: &Job<'_>,
    plan: Plan,
    mut store: impl FnMut(&Partition, &Segment, &mut Check) -> Result<PathBuf, BackupError>,
) -> Result<Copied, BackupError> {
    let Plan { mut partition, kept } = plan;
    let mut pieces = Vec::<Stored>::new();
    let mut damaged = Vec::new();
    for (segment, kept) in std::mem::take(&mut partition.segments).into_iter().zip(kept) {
        if let Some(before) = pieces.last().filter(|_| damaged.is_empty()) {
            warn_of_gap(job, &partition, before.piece.next, segment.base.0);
        }
        let start = kept.last().map(|it| (it.piece.from + it.piece.bytes, it.piece.next));
        pieces.extend(kept);
        if start.is_some_and(|(from, _)| from == segment.bytes) {
            continue;
        }
        let (from, base) = start.unwrap_or((0, segment.base.0));
        let mut check = Check::new(&segment, from, base);
        let path = store(&partition, &segment, &mut check)?;
        let topic_id = partition.topic_id_text();
        damaged.extend(check.fault.map(|_| base));
        pieces.push(Stored { piece: check.piece, topic_id, path, is_previous: false });
    }
    let end = pieces.last().map_or(0, |it| it.piece.next);
    if damaged.is_empty() && end < partition.reached.0 {
        let folder = partition.folder.display();
        let reached = partition.reached;
        job.damage(format!("{folder} ends at offset {end}, and had reached {reached}"))?;
    }
    Ok(Copied { partition, pieces, damaged })
}

/// Only a warning, since the topic may have been compacted once.
fn warn_of_gap(job: &Job<'_>, partition: &Partition, from: u64, to: u64) {
    let is_it = |it: &Loss| it.to.is_some_and(|it| it.0 == to);
    if from < to
        && !partition.is_compacted
        && !LossReport::load(&partition.folder).losses().any(is_it)
    {
        job.warn(format!("{} has no offsets from {from} to before {to}", partition.name()));
    }
}

fn write_piece(
    job: &Job<'_>,
    partition: &Partition,
    segment: &Segment,
    check: &mut Check,
    path: &Path,
) -> Result<(), BackupError> {
    let reader = segment.reader()?;
    let (mut target, is_filled) = create(job, reader.as_ref().filter(|_| check.at == 0), path)?;
    let mut at = check.at;
    let mut synced = check.at;
    let mut buffer = Vec::new();
    let unsynced_max =
        job.shared_disk.get().map_or(UNSYNCED_BYTES_MAX, |_| SHARED_UNSYNCED_BYTES_MAX);
    while let Some(reader) = reader.as_ref().filter(|_| at < segment.bytes) {
        buffer.resize(usize_of(job.meter.read_bytes().min(segment.bytes - at)), 0);
        check.read(job, partition, reader, at, &mut buffer)?;
        at += u64_of(buffer.len());
        if !is_filled {
            target.write_all(&buffer).map_err(failed("write", path))?;
        }
        if !is_filled && unsynced_max <= at - synced {
            let _alone = job.shared_disk.get().map(Mutex::lock);
            target.sync_data().map_err(failed("write", path))?;
            synced = at;
        }
        job.meter.count(&buffer);
    }
    let finished = match &segment.file {
        Some(original) => files::finish(&target, &original.metadata),
        None => {
            files::set_access(&target, &partition.access, 0o644);
            target.sync_all()
        }
    };
    let written = finished.and_then(|()| target.metadata()).map_err(failed("write", path))?;
    check.piece.modified_ns = files::nanoseconds(written.modified());
    Ok(())
}

/// The piece's file, and whether it has the bytes of the `whole` segment without a copy.
fn create(
    job: &Job<'_>,
    whole: Option<&Reader<'_>>,
    path: &Path,
) -> Result<(File, bool), BackupError> {
    // A file that has grown since is being appended to, and a clone would hold up its writes.
    let is_resting = |it: &&Reader<'_>| {
        it.segment.unwritten.is_empty()
            && it.file.metadata().is_ok_and(|found| found.len() == it.segment.bytes)
    };
    let Some(reader) = whole.filter(is_resting) else { return Ok((files::create(path)?, false)) };
    let original = &reader.pinned.path;
    if original.starts_with(job.scratch()) && fs::hard_link(original, path).is_ok() {
        return Ok((File::open(path).map_err(failed("read", path))?, true));
    }
    let target = files::create(path)?;
    let is_cloned = ioctl_ficlone(&target, &reader.file).is_ok();
    let length = if is_cloned { reader.segment.bytes } else { 0 };
    target.set_len(length).map_err(failed("write", path))?;
    job.meter.count_cloned(length);
    Ok((target, is_cloned))
}

/// Damage that the server has reported already doesn't keep the rest from being backed up.
fn report(
    job: &Job<'_>,
    partition: &Partition,
    reader: &Reader<'_>,
    check: &Check,
) -> Result<(), BackupError> {
    let Some(fault) = &check.fault else { return Ok(()) };
    let path = reader.pinned.path.display();
    let at = check.at;
    let offset = check.piece.next;
    let text = format!("{path} is damaged at position {at}, offset {offset}: {fault}");
    let is_it = |loss: &Loss| {
        let extent = loss.extent.filter(|it| it.segment == reader.segment.base);
        loss.kind == LossKind::Damaged
            && extent.is_some_and(|it| it.at.0 <= at && at - it.at.0 < it.bytes.0)
    };
    if !LossReport::load(&partition.folder).losses().any(is_it) {
        return job.damage(text);
    }
    job.warn(format!("{text}; the server has reported this loss"));
    Ok(())
}

impl Check {
    /// For the rest of a segment, from a position and its offset on.
    fn new(segment: &Segment, from: u64, base: u64) -> Check {
        let piece = Piece {
            base,
            next: base,
            segment: segment.base.0,
            origin: segment.file.as_ref().map_or((0, 0), |it| it.origin()),
            from,
            bytes: segment.bytes - from,
            crc: 0,
            last_batch: (0, 0),
            modified_ns: 0,
        };
        Check { piece, at: from, pending: Vec::new(), fault: None }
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
        self.take(reader.segment, buffer).map_err(failed("check", &reader.pinned.path))?;
        report(job, partition, reader, self)
    }

    /// Fails only for lack of memory: a damaged length may claim the rest of the segment.
    fn take(&mut self, segment: &Segment, bytes: &[u8]) -> io::Result<()> {
        self.piece.crc = crc32c::crc32c_append(self.piece.crc, bytes);
        self.pending.try_reserve(bytes.len())?;
        self.pending.extend_from_slice(bytes);
        let window = Window { bytes: &self.pending, at: Position(self.at) };
        let mut last = None;
        while self.fault.is_none() {
            match scan::batch_at(window, Position(self.at), Position(segment.bytes)) {
                Scan::End | Scan::NeedMore { .. } => break,
                Scan::Invalid(fault) => self.fault = Some(fault.to_string()),
                Scan::Batch { header, at, next } => match header.base().zip(header.last_offset()) {
                    Some((first, end)) if self.piece.next <= first.0 && end < segment.limit => {
                        self.at = next.0;
                        self.piece.next = end.0 + 1;
                        last = Some((at, header));
                    }
                    _ => self.fault = Some("the batch's offsets are out of order".to_owned()),
                },
            }
        }
        if let Some((at, header)) = last {
            let batch = scan::bytes_of(window, at, &header);
            self.piece.last_batch = (at.0, crc32c::crc32c(&batch[..batch.len().min(HEADER_BYTES)]));
        }
        let passed = usize_of(self.at - window.at.0);
        self.pending.drain(..passed);
        Ok(())
    }
}
