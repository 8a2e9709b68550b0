//! Histories of replicas: a leader's batches with gaps and epochs, its high watermark, checkpoints,
//! and readers that take their bytes long after they have located them.

use bytes::BytesMut;
use uringlog::disk::{Disk, FileId, Lane, Place, Plan, PlanTag, Step};
use uringlog::format::batch::RecordBatch;
use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::log::{
    Located, LogState, OpenError, OpenOptions, Opening, PartitionLog, ReadLimit, RecoveryReport,
    ReplicaOpening, Slice, WeakSuffix,
};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, Position, usize_of};

use crate::actions::Weights;
use crate::followed::{Batch, Checkpoint, EPOCHS_NAME};
use crate::world::{HANDS, World};

const READERS_MAX: usize = 3;

/// A reader on another shard: it has the file open, and weak references to the write cache.
pub struct LentReader {
    slot: usize,
    file: FileId,
    slice: Slice,
    cached: WeakSuffix,
    /// What it would have got at once.
    bytes: Vec<u8>,
    /// How many truncations there had been.
    truncations: u64,
}

impl World {
    pub fn act_as_follower(&mut self, weights: Weights) {
        let slot = self.random.size_below(self.slots.len());
        match self.random.below(100) {
            0..9 => self.begin_truncation(slot),
            9..21 => self.follow_high_watermark(slot),
            21..25 => self.write_checkpoint(slot),
            25..32 => self.read(slot),
            _ => self.act(weights),
        }
        for slot in 0..self.slots.len() {
            while !self.random.one_in(3) && self.continue_truncation(slot) {}
        }
    }

    /// Appends a batch as a leader's, or one that was cut, and notes it.
    pub fn append_followed(&mut self, slot: usize, mut batch: RecordBatch) {
        let Some(log) = self.log(slot).filter(|log| log.state() == LogState::Serving) else {
            return;
        };
        if log.leadership().is_some() {
            return self.append_led(slot, batch);
        }
        let next = log.cursors().next;
        let is_truncating = log.is_truncating();
        let before = next.0.checked_sub(1).and_then(|last| log.epoch_of(Offset(last)));
        let followed = &mut self.slots[slot].followed;
        let last =
            before.max(followed.batches.last().map(|batch| batch.epoch)).unwrap_or(LeaderEpoch(0));
        match followed.cut_off.pop().filter(|batch| next <= batch.base && last <= batch.epoch) {
            Some(same) => batch = RecordBatch::decode(same.bytes[..].into()).expect("a batch"),
            None => {
                followed.cut_off.clear();
                let base = next + self.random.of(&[0, 0, 0, 0, 0, 1, 40]);
                batch.assign(base, LeaderEpoch(last.0 + self.random.of(&[0, 0, 0, 0, 1, 3])));
            }
        }
        let noted = Batch::of(batch.header(), batch.as_bytes());
        let now = self.now;
        let (logs, number) = self.logs(slot);
        let appended = logs.append_replicated(number, vec![batch], now);
        assert_eq!(appended.is_err(), is_truncating, "{appended:?}");
        if appended.is_ok() {
            self.tell(|| {
                format!("follow topic-{slot} {} to {} in {}", noted.base, noted.end, noted.epoch)
            });
            self.slots[slot].followed.batches.push(noted);
        }
    }

    fn follow_high_watermark(&mut self, slot: usize) {
        let cursors = self.log(slot).expect("it is open").cursors();
        let offset =
            cursors.high_watermark + self.random.below(cursors.next - cursors.high_watermark + 3);
        self.tell(|| format!("high watermark of topic-{slot}: {offset}"));
        if !self.leads(slot) {
            let followed = &mut self.slots[slot].followed;
            followed.committed = followed.committed.max(offset.min(cursors.next));
        }
        self.log_mut(slot).follow_high_watermark(offset);
        self.note(slot);
    }

    pub fn write_checkpoint(&mut self, slot: usize) {
        let checkpoint = Checkpoint::of(self.log(slot).expect("it is open").cursors());
        self.tell(|| format!("topic-{slot}: {checkpoint:?}"));
        self.slots[slot].followed.checkpoint = checkpoint;
    }

    /// Opens a replica as the server does, now and then without a sound file of epochs.
    pub fn open_followed(
        &mut self,
        slot: usize,
        how: Opening,
    ) -> Result<(PartitionLog, RecoveryReport), OpenError> {
        if self.random.one_in(8) {
            self.spoil_epochs(slot);
        }
        let Checkpoint { recovery_point, log_start, high_watermark } =
            self.slots[slot].followed.checkpoint;
        let recovery_point = how.recovery_point.map(|_| recovery_point);
        let how = Opening { recovery_point, log_start: Some(log_start), ..how };
        // In the device mode no crash looks like damage.
        let is_last_copy = !self.is_page_cache() && !self.may_gap && self.random.one_in(2);
        let replica = ReplicaOpening { is_last_copy, ..ReplicaOpening::new(high_watermark) };
        let spec = self.spec(slot);
        let points = self.points_of(slot);
        let options = OpenOptions { replica: Some(replica), ..OpenOptions::at(how, &points) };
        let opened = PartitionLog::open(&mut self.disk, spec, options, self.now)?;
        let end = opened.0.cursors().log_end;
        if points.iter().any(|point| end < point.next) {
            self.void_points(slot)?;
        }
        let checkpoint = &mut self.slots[slot].followed.checkpoint;
        checkpoint.recovery_point = checkpoint.recovery_point.min(end);
        checkpoint.high_watermark = checkpoint.high_watermark.min(end);
        Ok(opened)
    }

    fn spoil_epochs(&mut self, slot: usize) {
        let file = self.new_file();
        let text = self.random.of(&["", "0\n0\n", "0\n2\n1 0\n", "x"]);
        let place =
            Place { directory: self.slots[slot].directory.clone(), name: EPOCHS_NAME.into() };
        self.tell(|| format!("the epochs of topic-{slot} become {text:?}"));
        let parts = [text.as_bytes().into()].into_iter().collect();
        let write = (!text.is_empty()).then_some(Step::Write { file, at: Position(0), parts });
        let empty = [Step::Create { file, place }, Step::Truncate { file, length: ByteCount(0) }];
        self.run_steps(
            empty.into_iter().chain(write).chain([Step::Sync { file }, Step::Close { file }]),
        );
    }

    /// Earlier readers get their bytes, and one more locates some.
    fn read(&mut self, slot: usize) {
        self.drain();
        let mut readers = std::mem::take(&mut self.lent_readers);
        for reader in &readers {
            let Some(bytes) = self.bytes_for(reader) else { continue };
            assert!(bytes == reader.bytes, "{:?} has other bytes now", reader.slice);
            self.counts.reads_across_cuts +=
                u64::from(reader.truncations < self.counts.truncations);
        }
        readers.extend(self.lend(slot, ReadLimit::HighWatermark));
        readers.drain(..readers.len().saturating_sub(READERS_MAX));
        self.lent_readers = readers;
    }

    pub fn lend(&mut self, slot: usize, limit: ReadLimit) -> Option<LentReader> {
        let slice = self.locate_any(slot, limit)?;
        let file = self.new_file();
        let log = self.log(slot)?;
        let cached = log.cached(slice.file, slice.at..slice.end);
        let shown = match limit {
            ReadLimit::HighWatermark => log.cursors().high_watermark,
            ReadLimit::Stored => log.stored_end(),
        };
        let cached = cached.downgrade();
        let truncations = self.counts.truncations;
        let name = SegmentFile::new(slice.segment, FileKind::Log).to_string().into();
        let place = Place { directory: log.directory().clone(), name };
        self.run_steps([Step::Open { file, place }])?;
        let reader = LentReader { slot, file, slice, cached, bytes: Vec::new(), truncations };
        let bytes = self.bytes_for(&reader)?;
        let found = Batch::all_in(&bytes);
        self.slots[slot].followed.assert_has(&found);
        assert!(found.iter().all(|batch| batch.end <= shown), "{slice:?} is beyond {shown}");
        Some(LentReader { bytes, ..reader })
    }

    /// Reads wait for a truncation.
    fn locate_any(&mut self, slot: usize, limit: ReadLimit) -> Option<Slice> {
        let cursors = self.log(slot).filter(|log| !log.is_truncating())?.cursors();
        let offset = cursors.log_start + self.random.below(cursors.next - cursors.log_start + 1);
        while !self.disk.is_crashed() {
            match self.log_mut(slot).locate_to(offset, limit).ok()? {
                Located::Slice(slice) => return Some(slice).filter(|slice| slice.at < slice.end),
                Located::Empty => return None,
                Located::Loading => panic!("nothing is in flight"),
                Located::Load(plan) => {
                    let finished = self.disk.run(plan);
                    let now = self.now;
                    self.log_mut(slot).complete(finished, now);
                }
            }
        }
        None
    }

    /// `None` if the power is off, or the log is offline, so that its cache may be gone.
    fn bytes_for(&mut self, reader: &LentReader) -> Option<Vec<u8>> {
        let LentReader { slot, file, slice, .. } = *reader;
        self.log(slot).filter(|log| !matches!(log.state(), LogState::Offline(_)))?;
        let mut bytes = vec![0; usize_of((slice.end - slice.at).0)];
        let missing = reader.cached.upgrade(slice.at..slice.end).copy_to_end_of(&mut bytes);
        let read = Step::Read { file, at: slice.at, bytes: BytesMut::zeroed(missing) };
        let Step::Read { bytes: start, .. } = self.run_steps([read])? else { unreachable!() };
        bytes[..missing].copy_from_slice(&start);
        Some(bytes)
    }

    fn new_file(&mut self) -> FileId {
        FileId { owner: HANDS, number: self.new_number() }
    }

    /// Runs steps that only a power cut may fail, while nothing is in flight; returns the last.
    pub fn run_steps(&mut self, steps: impl IntoIterator<Item = Step>) -> Option<Step> {
        let tag = PlanTag { owner: HANDS, lane: Lane::Append, number: 0 };
        let mut finished = self.disk.run(Plan { tag, steps: steps.into_iter().collect() });
        if self.disk.is_crashed() {
            return None;
        }
        assert_eq!(finished.result, Ok(()));
        finished.plan.steps.pop()
    }
}
