//! Makes an *aged* data directory cheaply, for the tests and the harness. One partition is written,
//! and the others get hard links to its sealed segments.
//!
//! Linked files share their page cache, so each reader should read other offsets. A test that makes
//! the server rewrite a sealed file in place must write a partition of its own.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::checkpoint::{EPOCHS_NAME, EpochStart, print_epochs};
use uringlog::format::index::{OffsetEntry, TimeEntry};
use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::format::producer_snapshot;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::units::{LeaderEpoch, Offset, Timestamp};

/// The default of `index.interval.bytes`.
const INDEX_INTERVAL_BYTES: u64 = 4096;

const WRITE_BUFFER_BYTES: usize = 1 << 20;

const SEGMENT_KINDS: [FileKind; 4] =
    [FileKind::Log, FileKind::Index, FileKind::TimeIndex, FileKind::Snapshot];

/// The contents of an aged partition. Each batch has one record, and all are of the same size.
#[derive(Clone, Copy, Debug)]
pub struct History {
    pub sealed_segments: u64,
    /// The number of batches in each sealed segment.
    pub segment_batches: u64,
    /// The number of batches in the active segment. Each partition gets a copy of these.
    pub active_batches: u64,
    pub value_bytes: usize,
    /// The timestamp of the first record.
    pub began: Timestamp,
    /// The time between two records.
    pub step_ms: u64,
}

impl History {
    /// The offset after the last record.
    pub fn log_end(&self) -> u64 {
        self.active_base() + self.active_batches
    }

    /// The timestamp of the record at `offset`.
    pub fn timestamp(&self, offset: u64) -> Timestamp {
        let elapsed_ms = i64::try_from(offset * self.step_ms).expect("a history lasts for days");
        Timestamp(self.began.0 + elapsed_ms)
    }

    /// The batch at `offset`, as it is stored.
    pub fn batch(&self, offset: u64) -> RecordBatch {
        let value = vec![0; self.value_bytes];
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&NewRecord::value(self.timestamp(offset), &value));
        let mut batch = builder.build();
        batch.assign(Offset(offset), LeaderEpoch(0));
        batch
    }

    /// Writes the partition into `folder`, in which a stopped server may have left an empty log.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        for base in self.sealed_bases() {
            self.write_segment(folder, base..base + self.segment_batches)?;
        }
        self.write_unshared_files(folder)
    }

    /// Replaces the log in `folder` with links to the sealed segments that [`History::write`] has
    /// written into `original`.
    pub fn link(&self, original: &Path, folder: &Path) -> io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if SegmentFile::parse(&entry.file_name().to_string_lossy()).is_some() {
                fs::remove_file(entry.path())?;
            }
        }
        for base in self.sealed_bases() {
            for kind in SEGMENT_KINDS {
                fs::hard_link(path(original, base, kind), path(folder, base, kind))?;
            }
        }
        self.write_unshared_files(folder)
    }

    fn active_base(&self) -> u64 {
        self.sealed_segments * self.segment_batches
    }

    fn sealed_bases(&self) -> impl Iterator<Item = u64> {
        (0..self.sealed_segments).map(|number| number * self.segment_batches)
    }

    /// Writes the files that a server changes in place.
    fn write_unshared_files(&self, folder: &Path) -> io::Result<()> {
        self.write_segment(folder, self.active_base()..self.log_end())?;
        let first_epoch = EpochStart { epoch: LeaderEpoch(0), start: Offset(0) };
        fs::write(folder.join(EPOCHS_NAME), print_epochs(&[first_epoch]))
    }

    /// Writes a segment as a clean stop leaves it, with the producer snapshot at its base offset.
    fn write_segment(&self, folder: &Path, offsets: Range<u64>) -> io::Result<()> {
        let base = offsets.start;
        let file = File::create(path(folder, base, FileKind::Log))?;
        let mut log = BufWriter::with_capacity(WRITE_BUFFER_BYTES, file);
        let mut offset_index = Vec::new();
        let mut time_index = Vec::new();
        let mut position = 0;
        let mut indexed_position = 0;
        for offset in offsets.clone() {
            let relative_offset = u32::try_from(offset - base).expect("a segment is below 2 GiB");
            let is_indexed = position - indexed_position > INDEX_INTERVAL_BYTES;
            if is_indexed {
                indexed_position = position;
                let position = u32::try_from(position).expect("a segment is below 2 GiB");
                offset_index.extend_from_slice(&OffsetEntry { relative_offset, position }.encode());
            }
            if is_indexed || offset + 1 == offsets.end {
                let timestamp = self.timestamp(offset).0;
                time_index.extend_from_slice(&TimeEntry { timestamp, relative_offset }.encode());
            }

            let batch = self.batch(offset);
            log.write_all(batch.as_bytes())?;
            position += batch.size().0;
        }
        log.flush()?;
        fs::write(path(folder, base, FileKind::Index), offset_index)?;
        fs::write(path(folder, base, FileKind::TimeIndex), time_index)?;
        fs::write(path(folder, base, FileKind::Snapshot), producer_snapshot::encode(&[], 0))
    }
}

fn path(folder: &Path, base: u64, kind: FileKind) -> PathBuf {
    folder.join(SegmentFile::new(Offset(base), kind).to_string())
}
