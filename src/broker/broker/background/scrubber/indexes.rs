//! Checks that a segment's `.index` and `.timeindex` agree with its batches. The log rebuilds an
//! index that does not.

use std::path::Path;

use bytes::BytesMut;

use super::{PartitionRef, Scrubber, Target, is_transient, is_unchanged};
use crate::disk::uncached::Uncached;
use crate::disk::{Disk, DiskError, FileId, Lane, Plan, PlanTag, Step};
use crate::format::batch::BatchHeader;
use crate::format::names::{FileKind, SegmentFile};
use crate::internals::PartitionInternals;
use crate::log::IndexComparison;
use crate::units::{Position, u64_of, usize_of};

const INDEX_KINDS: [FileKind; 2] = [FileKind::Index, FileKind::TimeIndex];

/// The most bytes of an index that one read takes.
const PIECE_BYTES: u64 = 256 << 10;

/// The bytes of a segment's two index files. A missing or unreadable file is `None`.
#[derive(PartialEq, Eq)]
struct IndexFiles {
    offsets: Option<Vec<u8>>,
    times: Option<Vec<u8>>,
}

/// The indexes of a sealed segment, which are compared with its batches while those are read.
pub struct Indexes {
    files: IndexFiles,
    comparison: IndexComparison,
}

impl Indexes {
    /// Takes the next good batch.
    pub fn take(&mut self, at: Position, header: &BatchHeader) {
        self.comparison.take(at, header);
    }
}

impl Scrubber {
    /// Reads the indexes of a sealed segment. Returns `None` if they can't be judged now.
    pub(super) fn read_indexes(&self, id: PartitionRef, target: &Target) -> Option<Indexes> {
        let segment = target.segment;
        let config = self.on_shard_of(id, move |broker| {
            let partition = broker.open_partition(id.topic, id.partition)?;
            let is_sealed = is_unchanged(&partition.cell().log(), segment);
            is_sealed.then(|| partition.config())
        });
        let config = config.flatten()?;

        let files = self.read_index_files(target)?;
        let contents = [files.offsets.as_deref(), files.times.as_deref()];
        let comparison = IndexComparison::new(segment, &config, contents);
        Some(Indexes { files, comparison })
    }

    /// Has the wrong indexes rebuilt, unless retention or the cleaner has changed the segment.
    pub(super) fn judge_indexes(&self, id: PartitionRef, target: &Target, indexes: &Indexes) {
        let Some(wrong_kinds) = indexes.comparison.wrong() else { return };
        if wrong_kinds.is_empty() {
            return;
        }
        // One bad reading may be the fault of a cable or of memory, so a second one must agree.
        let second_reading = self.read_index_files(target);
        if second_reading.as_ref() != Some(&indexes.files) {
            return;
        }

        let segment = target.segment;
        self.on_shard_of(id, move |broker| {
            let Some(partition) = broker.open_partition(id.topic, id.partition) else { return };
            let mut log = partition.cell().log_mut();
            if is_unchanged(&log, segment) {
                log.rebuild_indexes(segment.base, &wrong_kinds);
            }
        });
    }

    /// Compares the active segment's index files with the entries in memory, which come from its
    /// batches. A partition that is writing just now is left to the next pass.
    pub(super) fn check_active_indexes(&self, id: PartitionRef) {
        let response = self.on_shard_of(id, move |broker| {
            let partition = broker.open_partition(id.topic, id.partition)?;
            let log = partition.cell().log();
            let (base, entries_in_memory) = log.written_indexes()?;
            Some((log.directory().clone(), base, entries_in_memory))
        });
        let Some((directory, base, entries_in_memory)) = response.flatten() else { return };

        let mut wrong_kinds = Vec::new();
        for (kind, entries) in INDEX_KINDS.into_iter().zip(entries_in_memory) {
            if self.lacks_entries(&directory, SegmentFile::new(base, kind), &entries) {
                wrong_kinds.push(kind);
            }
        }
        if wrong_kinds.is_empty() {
            return;
        }

        self.on_shard_of(id, move |broker| {
            let Some(partition) = broker.open_partition(id.topic, id.partition) else { return };
            let mut log = partition.cell().log_mut();
            let is_still_active = log.segments().last().is_some_and(|last| last.base == base);
            if is_still_active {
                log.rebuild_indexes(base, &wrong_kinds);
            }
        });
    }

    /// Whether two readings both show that an index file does not begin with `entries`.
    fn lacks_entries(&self, directory: &Path, name: SegmentFile, entries: &[u8]) -> bool {
        if entries.is_empty() {
            return false;
        }
        for _ in 0..2 {
            let reading = self.read_start(directory, name, u64_of(entries.len()));
            let differs = reading.is_ok_and(|bytes| bytes != entries);
            if !differs {
                return false;
            }
        }
        true
    }

    /// Reads both indexes of a sealed segment. Returns `None` after a transient error.
    fn read_index_files(&self, target: &Target) -> Option<IndexFiles> {
        let read = |kind| {
            let name = SegmentFile::new(target.segment.base, kind);
            // An entry is shorter than any batch, so the segment's size bounds a valid index.
            self.read_start(&target.directory, name, target.segment.size.0)
        };
        let offsets = read(FileKind::Index);
        let times = read(FileKind::TimeIndex);
        for reading in [&offsets, &times] {
            if reading.as_ref().is_err_and(|error| is_transient(*error)) {
                return None;
            }
        }
        Some(IndexFiles { offsets: offsets.ok(), times: times.ok() })
    }

    /// Reads at most the first `bytes_max` bytes of a file, from the device and not from the cache.
    fn read_start(
        &self,
        directory: &Path,
        name: SegmentFile,
        bytes_max: u64,
    ) -> Result<Vec<u8>, DiskError> {
        let admit = |bytes| self.admit(bytes);
        let (mut disk, file_length) = Uncached::open(&directory.join(name.to_string()), &admit)?;
        disk.schedule(&self.shared.log_dir().storage.scheduler);
        let length = file_length.0.min(bytes_max);

        let mut content = Vec::new();
        while u64_of(content.len()) < length {
            let at = Position(u64_of(content.len()));
            let bytes = BytesMut::zeroed(usize_of(PIECE_BYTES.min(length - at.0)));
            // This disk has only one file and runs one plan at a time, so the ids are arbitrary.
            let read = Step::Read { file: FileId { owner: 0, number: 0 }, at, bytes };
            let tag = PlanTag { owner: 0, lane: Lane::Read, number: 0 };
            let finished = disk.run(Plan { tag, steps: [read].into_iter().collect() });
            finished.result.map_err(|failure| failure.error)?;
            let [Step::Read { bytes, .. }] = &finished.plan.steps[..] else {
                unreachable!("the plan was one read")
            };
            content.extend_from_slice(bytes);
        }
        Ok(content)
    }
}
