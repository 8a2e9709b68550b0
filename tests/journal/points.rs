//! Durable points in a history: each is held against the device when it is reached, and their file
//! is torn, lost and put back to what it once was.

use std::path::{Path, PathBuf};

use uringlog::disk::{Disk, FileId, Lane, Place, Plan, PlanTag, Step};
use uringlog::format::durable_points::{FILE_NAME, Frame, Prefix, RecoveryCheckpoint};
use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::log::recovery::{CheckpointFile, KeptCheckpoints};
use uringlog::log::{OpenError, SyncPolicy};
use uringlog::units::{ByteCount, Offset, Position, usize_of};

use crate::world::{HANDS, MAKER, Phase, ROOT, START, World};

/// What a process knows of them.
pub struct Points {
    /// `None` for a program that knows nothing of points, as Kafka.
    pub policy: Option<SyncPolicy>,
    /// Whether shards hold index entries back, as with many logs.
    pub is_crowded: bool,
    pub reached: Vec<Frame>,
    file: CheckpointFile,
    /// The file as it has been.
    backups: Vec<Vec<u8>>,
}

impl Points {
    pub fn new() -> Points {
        let file = CheckpointFile::new(MAKER, World::root());
        Points { policy: None, is_crowded: false, reached: Vec::new(), file, backups: Vec::new() }
    }
}

impl World {
    /// Between two lives.
    pub fn choose_policy(&mut self) {
        self.points.policy = (!self.random.one_in(4) || self.is_replicated).then(|| SyncPolicy {
            interval_ms: self.random.of(&[0, 1, 3, 10]),
            journaled_interval_ms: if self.settings.seed.is_multiple_of(3) { 20 } else { 0 },
            bytes: ByteCount(self.random.of(&[0, 5_000, 1 << 20])),
            unsynced_max: None,
            syncs_per_second: self.random.of(&[100, 10_000]),
            crowded_from: if self.points.is_crowded { 1 } else { SyncPolicy::CROWDED_FROM },
        });
    }

    pub fn uptime_ms(&self) -> u64 {
        u64::try_from(self.now.0 - START.0).expect("time passes")
    }

    pub fn pace(&mut self) {
        let Some(policy) = self.points.policy else { return };
        let uptime_ms = self.uptime_ms();
        self.shards.iter_mut().for_each(|logs| logs.schedule_syncs(policy, uptime_ms, self.now));
        self.take_checkpoints();
        if !self.points.reached.is_empty() && self.random.one_in(3) {
            self.drain();
            self.write_points();
        }
    }

    pub fn take_checkpoints(&mut self) {
        for frame in Vec::from_iter(self.shards.iter_mut().flat_map(|logs| logs.take_checkpoints()))
        {
            self.reach(frame);
        }
    }

    pub fn reach(&mut self, frame: Frame) {
        self.tell(|| format!("reached {frame:?}"));
        let slot = usize_of(frame.0.partition.0.into());
        if !self.disk.is_crashed() && self.slots[slot].phase == Phase::Live {
            self.assert_durable(slot, frame.1.as_ref().expect("a shard voids nothing"));
        }
        self.points.reached.push(frame);
        self.counts.points += 1;
    }

    /// Nothing else is under way. It may fail: no record depends on it.
    pub fn write_points(&mut self) {
        if self.points.policy.is_none() || self.disk.is_crashed() {
            return;
        }
        let _ = self.points.file.write(&mut self.disk, std::mem::take(&mut self.points.reached));
        self.points.backups.extend(self.disk.durable_bytes(&Path::new(ROOT).join(FILE_NAME)));
    }

    /// Nothing else is under way.
    pub fn void_points(&mut self, slot: usize) -> Result<(), OpenError> {
        let mut frames = std::mem::take(&mut self.points.reached);
        frames.push((self.slots[slot].name(), None));
        self.points.file.write(&mut self.disk, frames)
    }

    pub fn load_points(&mut self) {
        self.points.file = Points::new().file;
        self.points.reached = Vec::new();
        if self.points.policy.is_none() {
            return;
        }
        // An old file would have points that a truncation has voided.
        if !self.points.backups.is_empty() && self.random.one_in(5) && !self.is_replicated {
            self.spoil_points();
        }
        let loaded = self.points.file.load(&mut self.disk);
        assert!(loaded.is_ok() || self.disk.is_crashed(), "{loaded:?}");
    }

    /// Now and then behind those of all other partitions, deleted ones too.
    pub fn points_of(&mut self, slot: usize) -> KeptCheckpoints {
        let all = self.points.file.points();
        let own = self.slots[slot].name();
        let is_mixed = !all.is_empty() && self.random.one_in(4) && !self.is_replicated;
        let others = all.iter().filter(|(name, _)| is_mixed && **name != own).map(|entry| entry.1);
        others.chain(all.get(&own)).flatten().cloned().collect()
    }

    fn spoil_points(&mut self) {
        let backups = &self.points.backups;
        let mut bytes = backups[self.random.size_below(backups.len())].clone();
        bytes.push(0);
        let at = self.random.size_below(bytes.len());
        match self.random.below(3) {
            0 => bytes.truncate(at + 1),
            1 => bytes[at] ^= 4,
            _ => {}
        }
        let file = FileId { owner: HANDS, number: 0 };
        let steps = [
            Step::Create {
                file,
                place: Place { directory: World::root(), name: FILE_NAME.into() },
            },
            Step::Truncate { file, length: ByteCount(0) },
            Step::Write { file, at: Position(0), parts: [bytes.into()].into_iter().collect() },
            Step::Close { file },
        ];
        let tag = PlanTag { owner: HANDS, lane: Lane::Append, number: 0 };
        self.disk.run(Plan { tag, steps: steps.into_iter().collect() });
    }

    fn assert_durable(&self, slot: usize, point: &RecoveryCheckpoint) {
        let directory = &self.slots[slot].directory;
        let cached = self.disk.tree(directory).expect("it is there");
        let check = |base: Offset, kind: FileKind, length: Option<u64>| {
            let name = PathBuf::from(SegmentFile::new(base, kind).to_string());
            let all = cached.get(&name).map_or(&[][..], Vec::as_slice);
            let wanted = length.map_or(all, |length| &all[..usize_of(length)]);
            let durable = self.disk.durable_bytes(&directory.join(&name)).unwrap_or_default();
            assert!(durable.starts_with(wanted), "{name:?} is not on the device: {point:?}");
        };
        let kinds = [FileKind::Index, FileKind::TimeIndex, FileKind::TxnIndex, FileKind::Log];
        check(point.segment, FileKind::Log, Some(point.at.0));
        for (kind, prefix) in kinds.into_iter().zip(point.indexes) {
            let name = PathBuf::from(SegmentFile::new(point.segment, kind).to_string());
            let all = cached.get(&name).map_or(&[][..], Vec::as_slice);
            let found = Prefix::default().and(&all[..usize_of(prefix.length.0)]);
            assert_eq!(found, prefix, "{name:?} lacks entries of {point:?}");
            if point.is_indexed {
                check(point.segment, kind, Some(prefix.length.0));
            }
        }
        let log = self.log(slot).expect("it is open");
        // Kafka's recovery point follows the log start, whatever was flushed.
        let readable = log.segments().filter(|segment| log.cursors().log_start < segment.next_base);
        for sealed in readable.filter(|segment| segment.base < point.segment) {
            kinds.into_iter().for_each(|kind| check(sealed.base, kind, None));
            check(sealed.next_base, FileKind::Snapshot, None);
        }
    }
}
