//! Lists and reads the files of a log that no engine has open, such as the metadata log that an
//! earlier run has left. Everything here blocks, and changes nothing.

use std::io;
use std::path::{Path, PathBuf};

use bytes::BytesMut;

use crate::disk::log_file::{LogFile, LogFileError};
use crate::format::batch::RecordBatch;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::internals::fs;
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset};

/// The metadata snapshots and the `.log` files of a folder, each in the order of their offsets.
#[derive(Default)]
pub struct LogFiles {
    /// The snapshots, each with its path.
    pub snapshots: Vec<(SnapshotId, PathBuf)>,
    /// The segments by their base offsets, each with its path.
    pub segments: Vec<(Offset, PathBuf)>,
}

/// Reads the batches of a segment in order, and checks their CRCs.
pub struct SegmentReader {
    log: LogFile,
    at: u64,
    batch_bytes_max: ByteCount,
    is_torn: bool,
}

impl LogFiles {
    /// Lists the snapshots and segments in a folder.
    pub fn list(folder: &Path) -> io::Result<LogFiles> {
        let mut files = LogFiles::default();
        for entry in fs::read_dir(folder)? {
            let Ok(name) = entry?.file_name().into_string() else { continue };
            if let Some(id) = SnapshotId::parse(&name) {
                files.snapshots.push((id, folder.join(&name)));
            }
            if let Some(base) = base_of(&name) {
                files.segments.push((base, folder.join(&name)));
            }
        }
        files.snapshots.dyn_sort();
        files.segments.dyn_sort();
        Ok(files)
    }

    /// The segment that has `offset`, and all later ones. Returns `None` if no segment begins at or
    /// before `offset`.
    pub fn segments_from(&self, offset: Offset) -> Option<&[(Offset, PathBuf)]> {
        let first = self.segments.iter().rposition(|(base, _)| *base <= offset)?;
        Some(&self.segments[first..])
    }
}

impl SegmentReader {
    /// Reads a segment, in which a batch above `batch_bytes_max` counts as torn.
    pub fn new(log: LogFile, batch_bytes_max: ByteCount) -> SegmentReader {
        SegmentReader { log, at: 0, batch_bytes_max, is_torn: false }
    }

    /// Reads the next batch. Returns `None` at the end of the written bytes, and at a torn batch.
    pub fn next_batch(&mut self) -> Result<Option<RecordBatch>, LogFileError> {
        let log = &mut self.log;
        let at = self.at;
        if is_unwritten(log, at)? {
            return Ok(None);
        }
        let extent = log.batch(at, log.length())?;
        let extent = extent.filter(|extent| extent.size <= self.batch_bytes_max.0);
        self.is_torn = extent.is_none();
        let Some(extent) = extent else { return Ok(None) };

        let bytes = BytesMut::from(log.bytes(at, extent.size)?);
        let batch = RecordBatch::decode(bytes).map_err(|error| {
            LogFileError::corrupt(log.path(), format!("position {at}: {error}"))
        })?;
        self.at = extent.end();
        Ok(Some(batch))
    }

    /// The position of the torn batch, if reading has ended at one.
    pub fn torn_at(&self) -> Option<u64> {
        self.is_torn.then_some(self.at)
    }
}

/// Whether the file ends at position `at`, or continues there with the zeros of a preallocation.
pub fn is_unwritten(log: &mut LogFile, at: u64) -> Result<bool, LogFileError> {
    const SAMPLE_BYTES: u64 = 64;
    let count = SAMPLE_BYTES.min(log.length() - at);
    Ok(count == 0 || log.bytes(at, count)?.iter().all(|byte| *byte == 0))
}

/// The base offset in a file's name, if that is the name of a live `.log` file.
pub fn base_of(name: &str) -> Option<Offset> {
    let file = SegmentFile::parse(name)?;
    (file.kind == FileKind::Log && file.suffix == Suffix::None).then_some(file.base)
}
