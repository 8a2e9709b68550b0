//! Whether a segment's `.index` and `.timeindex` agree with its batches. The log rebuilds them.

use std::path::Path;

use bytes::BytesMut;

use super::{Id, Scrubber, Target};
use crate::disk::uncached::Uncached;
use crate::disk::{Disk, DiskError, FileId, Lane, Plan, PlanTag, Step};
use crate::format::batch::BatchHeader;
use crate::format::names::{FileKind, SegmentFile};
use crate::internals::PartitionInternals;
use crate::log::IndexComparison;
use crate::units::{Position, u64_of, usize_of};

const KINDS: [FileKind; 2] = [FileKind::Index, FileKind::TimeIndex];

/// How much of an index is read at a time.
const PIECE_BYTES: u64 = 256 << 10;

/// The indexes of a sealed segment, while its batches go by.
pub struct Indexes {
    /// `None` for a file that is missing or unreadable.
    contents: [Option<Vec<u8>>; 2],
    comparison: IndexComparison,
}

impl Indexes {
    /// Takes the next good batch.
    pub fn take(&mut self, at: Position, header: &BatchHeader) {
        self.comparison.take(at, header);
    }
}

impl Scrubber {
    /// Reads the indexes of a sealed segment. `None` if they can't be judged now.
    pub(super) fn read_indexes(&self, id: Id, target: &Target) -> Option<Indexes> {
        let segment = target.segment;
        let config = self.ask(self.shard_of(id), move |broker| {
            let partition = broker.open_partition(id.0, id.1)?;
            let is_sealed = partition.cell().log().resting_segment(segment.base)?.is_still(segment);
            is_sealed.then(|| partition.config())
        })??;
        let contents = self.read_both(target)?;
        let both = contents.each_ref().map(Option::as_deref);
        let comparison = IndexComparison::new(target.segment, &config, both);
        Some(Indexes { contents, comparison })
    }

    /// Has wrong indexes rebuilt, unless retention or the cleaner has been at the segment.
    pub(super) fn judge_indexes(&self, id: Id, target: &Target, indexes: &Indexes) -> Option<()> {
        let wrong = indexes.comparison.wrong().filter(|it| !it.is_empty())?;
        // One bad reading may be the fault of a cable or of memory.
        self.read_both(target).filter(|again| *again == indexes.contents)?;
        let segment = target.segment;
        self.ask(self.shard_of(id), move |broker| {
            let partition = broker.open_partition(id.0, id.1)?;
            let mut log = partition.cell().log_mut();
            log.resting_segment(segment.base).filter(|it| it.is_still(segment))?;
            log.rebuild_indexes(segment.base, &wrong);
            Some(())
        })?
    }

    /// Compares the active segment's index files with the entries in memory, which come from its
    /// batches. A partition that is writing just now is left to the next pass.
    pub(super) fn check_active_indexes(&self, id: Id) -> Option<()> {
        let (directory, (base, written)) = self.ask(self.shard_of(id), move |broker| {
            let partition = broker.open_partition(id.0, id.1)?;
            let log = partition.cell().log();
            Some((log.directory().clone(), log.written_indexes()?))
        })??;
        let differs = |(kind, entries): &(FileKind, Vec<u8>)| {
            let name = SegmentFile::new(base, *kind);
            let length = u64_of(entries.len());
            let differs =
                |_| self.read_start(&directory, name, length).is_ok_and(|it| it != *entries);
            0 < length && (0..2).all(differs)
        };
        let wrong = Vec::from_iter(KINDS.into_iter().zip(written).filter(differs).map(|it| it.0));
        if wrong.is_empty() {
            return Some(());
        }
        self.ask(self.shard_of(id), move |broker| {
            let partition = broker.open_partition(id.0, id.1)?;
            let mut log = partition.cell().log_mut();
            log.segments().last().filter(|it| it.base == base)?;
            log.rebuild_indexes(base, &wrong);
            Some(())
        })?
    }

    fn read_both(&self, target: &Target) -> Option<[Option<Vec<u8>>; 2]> {
        let [offsets, times] = KINDS.map(|kind| {
            let name = SegmentFile::new(target.segment.base, kind);
            // An entry is shorter than any batch.
            match self.read_start(&target.directory, name, target.segment.size.0) {
                Ok(bytes) => Some(Some(bytes)),
                Err(DiskError::Transient(_) | DiskError::TooManyFiles(_)) => None,
                Err(_) => Some(None),
            }
        });
        Some([offsets?, times?])
    }

    /// At most so many bytes of a file, from the device.
    fn read_start(
        &self,
        directory: &Path,
        name: SegmentFile,
        bytes_max: u64,
    ) -> Result<Vec<u8>, DiskError> {
        let admit = |bytes| self.admit(bytes);
        let (mut disk, length) = Uncached::open(&directory.join(name.to_string()), &admit)?;
        let length = length.0.min(bytes_max);
        let mut all = Vec::new();
        while u64_of(all.len()) < length {
            let at = Position(u64_of(all.len()));
            let bytes = BytesMut::zeroed(usize_of(PIECE_BYTES.min(length - at.0)));
            let read = Step::Read { file: FileId { owner: 0, number: 0 }, at, bytes };
            let tag = PlanTag { owner: 0, lane: Lane::Read, number: 0 };
            let finished = disk.run(Plan { tag, steps: [read].into_iter().collect() });
            finished.result.map_err(|failure| failure.error)?;
            let [Step::Read { bytes, .. }] = &finished.plan.steps[..] else {
                unreachable!("the plan was one read")
            };
            all.extend_from_slice(bytes);
        }
        Ok(all)
    }
}
