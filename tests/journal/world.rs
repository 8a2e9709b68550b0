//! The disk, the journals and the partitions of one history.

use std::path::Path;
use std::sync::Arc;

use uringlog::disk::faults::FaultHook;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::disk::{Disk, Place, Plan};
use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::journal::PartitionName;
use uringlog::format::properties::DirectoryId;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::{AppendOrigin, Durability, LogConfig, LogSpec, LogState, Logs, PartitionLog};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

use crate::cache::{Cache, WaitingReader};
use crate::followed::Followed;
use crate::follower::LentReader;
use crate::known::Known;
use crate::points::Points;
use crate::random::Random;

pub const ROOT: &str = "/data";
pub const START: Timestamp = Timestamp(1_700_000_000_000);
pub const DIRECTORY_ID: DirectoryId = DirectoryId([9; 16]);
/// Numbers of the disk's users: logs count from 1, journals from here.
pub const JOURNAL_OWNER: u32 = 1 << 20;
/// Whoever replays and makes journals.
pub const MAKER: u32 = 1 << 21;
/// Whoever does a step that no log does.
pub const HANDS: u32 = 1 << 22;

/// What a history is played with.
#[derive(Clone, Debug)]
pub struct Settings {
    pub seed: u64,
    pub partitions: u32,
    pub shards: u32,
    /// Without one, every plan syncs its own file.
    pub is_journaled: bool,
    pub journal_bytes: ByteCount,
    pub plan_bytes_max: ByteCount,
    pub config: LogConfig,
    /// `None`: every append is in its file when it is acknowledged.
    pub cache: Option<Cache>,
    /// Whether a record is a write and a linked sync.
    pub links_syncs: bool,
}

impl Settings {
    pub fn of(seed: u64, random: &mut Random) -> Settings {
        let segment_bytes = random.of(&[3_000, 6_000, 20_000]);
        let retention_bytes = random.of(&[None, Some(ByteCount(2 * segment_bytes))]);
        let config = LogConfig {
            segment_bytes: ByteCount(segment_bytes),
            segment_ms: 5_000,
            index_interval_bytes: ByteCount(500),
            segment_index_bytes: ByteCount(10_000),
            retention_bytes,
            retention_ms: Some(30_000),
            file_delete_delay_ms: 5,
            preallocate: random.one_in(6),
            producer_expiration_ms: random.of(&[10, 86_400_000]),
            ..LogConfig::defaults(Durability::Device)
        };
        Settings {
            seed,
            partitions: 1 + u32::try_from(random.below(4)).expect("small"),
            shards: 1 + u32::try_from(random.below(2)).expect("small"),
            is_journaled: true,
            journal_bytes: ByteCount(4096 * (2 + random.of(&[8, 12, 24]))),
            plan_bytes_max: ByteCount(random.of(&[1_500, 4_000, 12_000])),
            config,
            cache: None,
            links_syncs: false,
        }
    }
}

/// What is going on with a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    Live,
    /// Its topic is deleted, and the directory still to be renamed.
    Retiring,
    /// There is none.
    Gone,
}

/// A partition by name. Topics come and go under it.
pub struct Slot {
    pub index: u32,
    pub directory: Arc<Path>,
    pub topic: TopicId,
    pub number: u32,
    pub phase: Phase,
    /// Whether its log is among those of its shard.
    pub is_open: bool,
    pub known: Known,
    /// Takes the place of `known` in a history of replicas.
    pub followed: Followed,
}

impl Slot {
    pub fn name(&self) -> PartitionName {
        PartitionName { topic: self.topic, partition: PartitionId(self.index) }
    }
}

/// Counters over many histories, so that a test can say that it tested something.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub histories: u64,
    pub starts: u64,
    pub cut_starts: u64,
    pub acked: u64,
    pub records: u64,
    /// Records that were written while an earlier one was in flight.
    pub overlapping: u64,
    pub journaled_plans: u64,
    pub large_plans: u64,
    pub full: u64,
    pub space_waits: u64,
    pub segment_syncs: u64,
    pub replayed: u64,
    pub written: u64,
    pub rolled_back: u64,
    pub deleted: u64,
    pub frozen: u64,
    pub restarts: u64,
    pub resumed: u64,
    pub offline: u64,
    pub retired: u64,
    pub clean_stops: u64,
    pub damaged: u64,
    pub refused: u64,
    pub points: u64,
    /// Openings that read less than the active segment.
    pub tails: u64,
    pub direct_writes: u64,
    pub failed_write_outs: u64,
    /// Reads of bytes that only the write cache had.
    pub cached_reads: u64,
    pub truncations: u64,
    /// Truncations below the high watermark.
    pub cuts_of_shown: u64,
    pub interrupted_cuts: u64,
    pub reads_across_cuts: u64,
    /// Those whose epoch was looked for in its file.
    pub leaderships: u64,
    /// Reads of a leader that has stored more than it has committed.
    pub follower_reads: u64,
}

impl Counts {
    pub fn add(&mut self, other: Counts) {
        self.histories += other.histories;
        self.starts += other.starts;
        self.cut_starts += other.cut_starts;
        self.acked += other.acked;
        self.records += other.records;
        self.overlapping += other.overlapping;
        self.journaled_plans += other.journaled_plans;
        self.large_plans += other.large_plans;
        self.full += other.full;
        self.space_waits += other.space_waits;
        self.segment_syncs += other.segment_syncs;
        self.replayed += other.replayed;
        self.written += other.written;
        self.rolled_back += other.rolled_back;
        self.deleted += other.deleted;
        self.frozen += other.frozen;
        self.restarts += other.restarts;
        self.resumed += other.resumed;
        self.offline += other.offline;
        self.retired += other.retired;
        self.clean_stops += other.clean_stops;
        self.damaged += other.damaged;
        self.refused += other.refused;
        self.points += other.points;
        self.tails += other.tails;
        self.direct_writes += other.direct_writes;
        self.failed_write_outs += other.failed_write_outs;
        self.cached_reads += other.cached_reads;
        self.truncations += other.truncations;
        self.cuts_of_shown += other.cuts_of_shown;
        self.interrupted_cuts += other.interrupted_cuts;
        self.reads_across_cuts += other.reads_across_cuts;
        self.leaderships += other.leaderships;
        self.follower_reads += other.follower_reads;
    }
}

/// Everything.
pub struct World {
    pub settings: Settings,
    pub random: Random,
    /// Apart, so that a history is the same with and without journals.
    pub nonces: Random,
    pub now: Timestamp,
    pub disk: SimDisk,
    pub hook: FaultHook,
    pub shards: Vec<Logs>,
    pub slots: Vec<Slot>,
    /// Plans that open the journals' files.
    pub pending_opens: Vec<Plan>,
    pub counts: Counts,
    pub points: Points,
    pub reader: Option<WaitingReader>,
    /// Whether the logs are replicas.
    pub is_replicated: bool,
    pub lent_readers: Vec<LentReader>,
    /// Whether batches are those of idempotent and transactional producers.
    pub has_producers: bool,
    /// A sync was made to fail since the last check. What stood behind what was lost with it, in
    /// the next segment, may be left: a gap, though of nothing that was acknowledged.
    pub may_gap: bool,
    /// Whether what happens is told, for who looks at one history.
    pub is_told: bool,
    numbers: u32,
    batches: u64,
}

impl World {
    /// An empty disk.
    pub fn new(settings: Settings, random: Random) -> World {
        let hook = FaultHook::new();
        let options = SimOptions {
            seed: settings.seed,
            root: ROOT.into(),
            reorders: true,
            links_syncs: settings.links_syncs,
            faults: Some(hook.clone()),
            ..SimOptions::default()
        };
        let mut world = World {
            random,
            nonces: Random::new(!settings.seed),
            now: START,
            disk: SimDisk::new(options),
            hook,
            shards: Vec::new(),
            slots: Vec::new(),
            pending_opens: Vec::new(),
            counts: Counts::default(),
            may_gap: false,
            points: Points::new(),
            reader: None,
            is_replicated: false,
            lent_readers: Vec::new(),
            has_producers: false,
            is_told: false,
            numbers: 0,
            batches: 0,
            settings,
        };
        for index in 0..world.settings.partitions {
            let directory = Arc::from(Path::new(ROOT).join(format!("topic-{index}")));
            world.slots.push(Slot {
                index,
                directory,
                topic: TopicId([0; 16]),
                number: 0,
                phase: Phase::Gone,
                is_open: false,
                known: Known::default(),
                followed: Followed::default(),
            });
        }
        world
    }

    pub fn tell(&self, what: impl FnOnce() -> String) {
        if self.is_told {
            eprintln!("{} {}", self.now.0 - START.0, what());
        }
    }

    pub fn pass_time(&mut self, ms: i64) {
        self.now = Timestamp(self.now.0 + ms);
        self.disk.set_now(self.now);
    }

    pub fn root() -> Arc<Path> {
        Arc::from(Path::new(ROOT))
    }

    /// A number that no log had before.
    pub fn new_number(&mut self) -> u32 {
        self.numbers += 1;
        self.numbers
    }

    pub fn spec(&self, slot: usize) -> LogSpec {
        let slot = &self.slots[slot];
        LogSpec {
            number: slot.number,
            directory: slot.directory.clone(),
            topic_id: slot.topic,
            config: self.settings.config.clone(),
            leader_epoch: LeaderEpoch(if self.is_replicated { i32::MAX } else { 0 }),
            jitter_seed: 1,
        }
    }

    /// Makes a partition under a new topic id; nothing else is under way.
    pub fn create(&mut self, slot: usize) {
        let number = self.new_number();
        // Ids differ in more than one character, as random ones do.
        let mut topic = [7; 16];
        topic[..8].copy_from_slice(&number.to_be_bytes().repeat(2));
        let at = &mut self.slots[slot];
        at.number = number;
        at.topic = TopicId(topic);
        at.known = Known::default();
        let create =
            if self.is_replicated { PartitionLog::create_replica } else { PartitionLog::create };
        let (mut log, plan) = create(self.spec(slot), self.now);
        let finished = self.disk.run(plan);
        if self.disk.is_crashed() {
            return;
        }
        assert_eq!(finished.result, Ok(()), "nothing fails while a partition is made");
        log.complete(finished, self.now);
        self.insert(slot, log);
        self.slots[slot].phase = Phase::Live;
    }

    /// Which shard has a partition.
    pub fn shard_of(&self, slot: usize) -> usize {
        slot % self.shards.len()
    }

    pub fn log(&self, slot: usize) -> Option<&PartitionLog> {
        let Slot { is_open, number, .. } = self.slots[slot];
        is_open.then(|| self.shards[self.shard_of(slot)].log(number))
    }

    /// The logs that an open partition is among, and its number there.
    pub fn logs(&mut self, slot: usize) -> (&mut Logs, u32) {
        let shard = self.shard_of(slot);
        (&mut self.shards[shard], self.slots[slot].number)
    }

    pub fn log_mut(&mut self, slot: usize) -> &mut PartitionLog {
        let (logs, number) = self.logs(slot);
        logs.log_mut(number)
    }

    pub fn insert(&mut self, slot: usize, log: PartitionLog) {
        let has_priority = slot == 1 && !self.settings.seed.is_multiple_of(2);
        let (logs, number) = self.logs(slot);
        logs.insert(log);
        if has_priority {
            logs.prioritize(number);
        }
        self.slots[slot].is_open = true;
    }

    pub fn remove(&mut self, slot: usize) -> PartitionLog {
        self.slots[slot].is_open = false;
        let (logs, number) = self.logs(slot);
        logs.remove(number).expect("it was open")
    }

    pub fn journal_place(shard: u32) -> Place {
        let name = uringlog::format::journal::file_name(shard).into_boxed_str();
        Place { directory: World::root(), name }
    }

    /// A batch unlike any other.
    pub fn batch(&mut self, records: u64, bytes: usize) -> RecordBatch {
        self.batches += 1;
        let mut builder = BatchBuilder::new(Codec::None);
        let letter = b'a' + u8::try_from(self.batches % 26).expect("small");
        let mut value = vec![letter; bytes.max(8)];
        value[..8].copy_from_slice(&self.batches.to_be_bytes());
        let timestamp = self.now;
        for _ in 0..records {
            let value = Some(value.as_slice());
            builder.push(&NewRecord { timestamp, key: None, value, headers: &[] });
        }
        builder.build()
    }

    /// Appends a batch and notes it.
    pub fn append(&mut self, slot: usize, batch: RecordBatch) {
        if self.is_replicated {
            return self.append_followed(slot, batch);
        }
        let mut bytes = batch.as_bytes().to_vec();
        let now = self.now;
        let Some(log) = self.log(slot).filter(|log| log.state() == LogState::Serving) else {
            return;
        };
        let epoch = log.leader_epoch();
        let (logs, number) = self.logs(slot);
        let appended =
            logs.append(number, batch, AppendOrigin::Verified, now).expect("a valid batch");
        let slot = &mut self.slots[slot];
        bytes[..8].copy_from_slice(&appended.base_offset.0.to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.0.to_be_bytes());
        let index = slot.index;
        let base = appended.base_offset;
        let last = appended.last_offset;
        slot.known.stage(appended.base_offset.0, appended.last_offset.0, bytes);
        self.tell(|| format!("append topic-{index} {base} to {last}"));
    }

    pub fn slot_of(&self, number: u32) -> Option<usize> {
        self.slots.iter().position(|slot| slot.number == number && slot.is_open)
    }

    /// What an acknowledgement and the checkpoints say.
    pub fn note(&mut self, slot: usize) {
        let Some(log) = self.log(slot) else { return };
        if self.is_replicated {
            return self.note_replica(slot);
        }
        let cursors = log.cursors();
        let refuses = log.append_refusal().is_some();
        let safe = if self.is_page_cache() { cursors.durable_end } else { cursors.high_watermark };
        let known = &mut self.slots[slot].known;
        known.ack(safe);
        if refuses {
            known.refuse(cursors.log_end);
        }
        known.log_start = known.log_start.max(cursors.log_start);
        known.recovery_point = known.recovery_point.max(cursors.recovery_point);
    }

    /// In that mode only what is said to be durable counts as acknowledged.
    pub fn is_page_cache(&self) -> bool {
        self.settings.config.durability() == Durability::PageCache
    }

    pub fn high_watermark(&self, slot: usize) -> Offset {
        self.log(slot).map_or(Offset(0), |log| log.cursors().high_watermark)
    }
}
