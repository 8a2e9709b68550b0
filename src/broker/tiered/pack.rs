//! Checks a sealed segment and its side files in one pass, and makes its `.indexes` and manifest.
//! The MD5 comes from the same pass, so the store accepts only the bytes that were checked.

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use md5::{Digest, Md5};

use crate::format::batch::{ATTRIBUTES_AT, BatchHeader, HEADER_BYTES};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::producer_snapshot::{self, ProducerEntry};
use crate::format::record::RecordsIter;
use crate::format::remote::{BlockTable, Manifest, RemotePartition, RemoteSegment, SegmentId};
use crate::format::{control, legacy, stored};
use crate::internals::fs::{self, File};
use crate::internals::scheduler::{Class, Scheduler, SequentialReader};
use crate::log::producers::Producers;
use crate::log::recovery::{BatchKind, OpenTransactions, Tracker};
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::{IndexComparison, LogConfig, SegmentInfo};
use crate::units::{BrokerId, Position, Timestamp, u64_of, usize_of};

const BUFFER_BYTES: usize = 256 << 10;
/// So many bytes of each batch are kept in memory, which is enough for a transaction marker. The
/// rest is only hashed.
const KEPT_BYTES_MAX: u64 = 512;
/// A message of an old format is checked in memory.
const OLD_MESSAGE_BYTES_MAX: u64 = 64 << 20;
/// The offset and the length, with which a batch of any format begins.
const FRAME_BYTES: usize = size_of::<i64>() + size_of::<i32>();

/// A sealed segment on the disk.
pub struct LocalSegment {
    /// Its partition.
    pub partition: RemotePartition,
    /// The partition's folder.
    pub directory: Arc<Path>,
    /// Its offsets and size.
    pub info: SegmentInfo,
    /// The log's settings.
    pub config: LogConfig,
    /// The log's epochs up to the segment's end.
    pub epochs: LeaderEpochs,
    /// This broker.
    pub broker: BrokerId,
    /// The scheduler of the reads.
    pub scheduler: Arc<Scheduler>,
    /// The claim that the reads have on the device.
    pub class: Class,
}

/// A segment that is ready for its upload.
pub struct Packed {
    /// Its manifest.
    pub manifest: Manifest,
    /// Its `.log`.
    pub log: File,
    /// The MD5 of the `.log`.
    pub log_md5: [u8; 16],
    /// Its `.indexes`.
    pub indexes: Vec<u8>,
}

/// Why a segment cannot be uploaded as it is.
#[derive(Debug, thiserror::Error)]
pub enum Unfit {
    /// A file cannot be read.
    #[error("cannot be read: {0}; check the disk")]
    Unreadable(#[from] io::Error),
    /// No valid batch begins at this position.
    #[error("is damaged at position {0}; stop the server and run `uringlog repair DIR --in-place`")]
    Damaged(Position),
    /// These indexes disagree with the batches.
    #[error("has a wrong index, which is being rebuilt")]
    Indexes(Vec<FileKind>),
    /// The `.txnindex` disagrees with the markers.
    #[error("has a wrong transaction index, which is being rebuilt")]
    Transactions,
    /// The snapshot at its end is missing or damaged. The value is the snapshot as rebuilt from the
    /// batches.
    #[error("has no producer snapshot, which is being rebuilt")]
    Snapshot(Vec<u8>),
}

/// The state of the pass over the batches.
struct Pass {
    md5: Md5,
    table: BlockTable,
    indexes: IndexComparison,
    tracker: Tracker,
    /// `None` unless the snapshot has to be rebuilt.
    producers: Option<Producers>,
    now: Timestamp,
}

/// Reads a `.log` from its start, as background work.
struct ScheduledLog<'a> {
    log: &'a File,
    loader: SequentialReader,
    at: u64,
}

impl Read for ScheduledLog<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.loader.load(self.log, self.at..self.at + u64_of(buffer.len()));
        let length = self.log.read(buffer)?;
        self.at += u64_of(length);
        Ok(length)
    }
}

impl LocalSegment {
    /// Returns the loader for one pass over the `.log`.
    pub fn loader(&self) -> SequentialReader {
        SequentialReader::new(self.scheduler.clone(), self.class, self.info.size.0)
    }

    /// Reads the whole segment.
    ///
    /// # Errors
    /// [`Unfit`].
    pub fn pack(&self, now: Timestamp) -> Result<Packed, Unfit> {
        let SegmentInfo { base, next_base: end, .. } = self.info;
        let read = |base, kind| self.read(SegmentFile::new(base, kind));
        let offsets = read(base, FileKind::Index)?;
        let times = read(base, FileKind::TimeIndex)?;
        let transactions = read(base, FileKind::TxnIndex)?;
        let before = read(base, FileKind::Snapshot)?;
        let snapshot = read(end, FileKind::Snapshot)?;
        let open = OpenTransactions::of_snapshot(&before);
        let open_at_end = OpenTransactions::of_snapshot(&snapshot);
        let first_open = open_at_end.as_ref().and_then(OpenTransactions::first);
        let producers = open_at_end.is_none().then(|| {
            let entries: Vec<ProducerEntry> =
                producer_snapshot::decode(&before).unwrap_or_default();
            Producers::of_entries(&entries, now, self.config.producer_expiration_ms)
        });
        let open = open.unwrap_or_else(|| OpenTransactions::none_known(base));
        let mut pass = Pass {
            md5: Md5::new(),
            indexes: IndexComparison::new(self.info, &self.config, [Some(&offsets), Some(&times)]),
            tracker: Tracker::new(base, open, &transactions),
            table: BlockTable { blocks: Vec::new(), first_open, transactions },
            producers,
            now,
        };
        let log = fs::open(self.directory.join(SegmentFile::new(base, FileKind::Log).to_string()))?;
        pass.read_all(ScheduledLog { log: &log, loader: self.loader(), at: 0 }, self.info)?;
        let (log_md5, table) = pass.finish(self.info)?;
        let parts = [offsets, times, snapshot, self.epochs.to_text().into_bytes()];
        let (manifest, indexes) = self.describe(log_md5, &parts, &table, now);
        Ok(Packed { manifest, log, log_md5, indexes })
    }

    /// Rebuilds the producer snapshot at the segment's end. Returns `None` unless the snapshot's
    /// file is missing or damaged and the batches are intact.
    pub fn rebuild_lost_snapshot(&self, now: Timestamp) -> Option<Vec<u8>> {
        let stored = self.read(SegmentFile::new(self.info.next_base, FileKind::Snapshot)).ok()?;
        producer_snapshot::decode(&stored).err()?;
        if let Err(Unfit::Snapshot(bytes)) = self.pack(now) { Some(bytes) } else { None }
    }

    fn describe(
        &self,
        log_md5: [u8; 16],
        parts: &[Vec<u8>; 4],
        table: &BlockTable,
        uploaded: Timestamp,
    ) -> (Manifest, Vec<u8>) {
        let log = std::array::from_fn(|at| log_md5[at]);
        let [offsets, times, snapshot, epochs] = parts.each_ref().map(Vec::as_slice);
        let indexes = [offsets, times, snapshot, epochs, &table.encode(log)].concat();
        let md5: [u8; 16] = Md5::digest(&indexes).into();
        let largest = table.blocks.iter().map(|block| block.max_timestamp).max();
        let info =
            SegmentInfo { largest_timestamp: largest.unwrap_or(Timestamp::NONE), ..self.info };
        let segment = RemoteSegment {
            id: SegmentId { log, indexes: std::array::from_fn(|at| md5[at]), manifest: [0; 4] },
            base: info.base,
            end: info.next_base,
            size: info.size,
            max_timestamp: info.retention_timestamp(),
            index_bytes: [offsets, times, snapshot, epochs, &table.transactions]
                .map(|index| index.len().try_into().expect("a valid index is below 4 GiB")),
        };
        let mut within = self.epochs.clone();
        within.truncate_from_start(info.base);
        let partition = self.partition.clone();
        let epochs = within.entries().to_vec();
        let mut manifest = Manifest { partition, segment, epochs, broker: self.broker, uploaded };
        manifest.segment.id.manifest = manifest.checksum();
        (manifest, indexes)
    }

    /// A missing file counts as empty.
    fn read(&self, name: SegmentFile) -> io::Result<Vec<u8>> {
        match fs::read(self.directory.join(name.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read,
        }
    }
}

impl Pass {
    fn read_all(&mut self, log: ScheduledLog<'_>, info: SegmentInfo) -> Result<(), Unfit> {
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, log.take(info.size.0));
        let mut at = Position(0);
        let mut next = info.base;
        let mut start = Vec::new();
        while at.0 < info.size.0 {
            let header = read_start(&mut reader, &mut start)?.ok_or(Unfit::Damaged(at))?;
            let follows = Some(next) <= header.base();
            next = match header.last_offset() {
                Some(last) if follows && last < info.next_base => last + 1,
                Some(_) | None => return Err(Unfit::Damaged(at)),
            };
            let block_crc = self.table.add_batch(header.size, next, header.max_timestamp);
            let mut hash = |bytes: &[u8]| {
                *block_crc = crc32c::crc32c_append(*block_crc, bytes);
                self.md5.update(bytes);
            };
            if !read_rest(&mut reader, &header, &start, &mut hash)? {
                return Err(Unfit::Damaged(at));
            }
            self.take(at, &header, &start);
            at += header.size;
        }
        Ok(())
    }

    fn take(&mut self, at: Position, header: &BatchHeader, start: &[u8]) {
        let payload = if header.is_control() { start.get(HEADER_BYTES..) } else { None };
        let record = payload.and_then(|bytes| RecordsIter::new(header, bytes).next()?.ok());
        let kind = match record.as_ref().map(|marker| control::kind(marker.key)) {
            Some(Ok(control::COMMIT)) => BatchKind::Commit,
            Some(Ok(control::ABORT)) => BatchKind::Abort,
            Some(_) | None => BatchKind::Data,
        };
        self.indexes.take(at, header);
        self.tracker.take(header, kind);
        if let Some(producers) = &mut self.producers {
            let epoch = record.and_then(|marker| control::coordinator_epoch(marker.value).ok());
            producers.update_with(header, epoch, self.now);
        }
    }

    fn finish(mut self, info: SegmentInfo) -> Result<([u8; 16], BlockTable), Unfit> {
        let wrong = self.indexes.wrong().ok_or(Unfit::Damaged(Position(0)))?;
        if let Some(producers) = self.producers {
            return Err(Unfit::Snapshot(producers.snapshot()));
        }
        if !wrong.is_empty() {
            return Err(Unfit::Indexes(wrong));
        }
        if !self.tracker.finish(info.next_base) {
            return Err(Unfit::Transactions);
        }
        Ok((self.md5.finalize().into(), self.table))
    }
}

/// Reads the start of the next batch. A damaged length must not size a buffer.
fn read_start(reader: &mut dyn BufRead, start: &mut Vec<u8>) -> io::Result<Option<BatchHeader>> {
    let mut fill = |start: &mut Vec<u8>, length: u64| {
        reader.take(length.saturating_sub(u64_of(start.len()))).read_to_end(start)
    };
    start.clear();
    fill(start, u64_of(FRAME_BYTES))?;
    let Some(length) = start.last_chunk().copied().map(u32::from_be_bytes) else { return Ok(None) };
    let size = u64_of(FRAME_BYTES) + u64::from(length);
    fill(start, size.min(KEPT_BYTES_MAX))?;
    let header = stored::header(start).ok();
    if header.is_some() && legacy::is_at(start) {
        fill(start, size.min(OLD_MESSAGE_BYTES_MAX))?;
    }
    Ok(header)
}

/// Passes all bytes of the batch to `hash`, and returns whether its checksum is right.
fn read_rest(
    reader: &mut dyn BufRead,
    header: &BatchHeader,
    start: &[u8],
    hash: &mut dyn FnMut(&[u8]),
) -> io::Result<bool> {
    hash(start);
    if legacy::is_at(start) {
        return Ok(stored::check_crc(header, start).is_ok());
    }
    let mut crc = crc32c::crc32c(&start[ATTRIBUTES_AT..]);
    let mut left = usize_of(header.size.0) - start.len();
    while 0 < left {
        let buffer = reader.fill_buf()?;
        let length = buffer.len().min(left);
        if length == 0 {
            return Ok(false);
        }
        hash(&buffer[..length]);
        crc = crc32c::crc32c_append(crc, &buffer[..length]);
        reader.consume(length);
        left -= length;
    }
    Ok(crc == header.crc)
}
