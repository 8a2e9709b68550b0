//! The commit journal of a shard: one durable write for all small plans of a turn.
//!
//! An fdatasync of each partition's file costs a round trip to the device and, on most file
//! systems, a transaction. The journal makes the small appends of a whole turn durable with one
//! write in place ([`Step::WriteDurable`]). Their bytes wait in the write cache, or without one are
//! written to the page cache at the same time. The files are synced later, before the journal's
//! space is used again.
//!
//! How a turn goes: [`Journal::plan`] for every log with something staged, [`Journal::seal`] once,
//! then the plans and the record are submitted together. When the record is over,
//! [`Journal::finish`] says whose plans it covered; they are over when both are. One record is
//! in flight at a time: what is staged meanwhile becomes the next one, group commit without a
//! timer.
//!
//! What must hold, so that [`replay`] finds every acknowledged batch:
//! - Records are numbered without a gap, and none is written before the one in front of it is
//!   durable. So the records from the newest one's `tail` up to it are all there.
//! - `tail` passes a record only when every file that it has data of was synced since. A place in
//!   the file is overwritten only when a durable record says so in its `tail`.
//! - The data of a plan that failed is cancelled by an abort entry that is durable before its
//!   offsets are assigned again.
//!
//! A record that can't be written freezes the journal: its plans sync their own files instead, and
//! so do all others, until every file that it covers is synced and it could be started anew.

mod circle;
mod file;
mod holders;
mod reclaim;
mod replay;

use crate::disk::plan::Steps;
use crate::disk::{Aligned, DiskError, FileId, Finished, Lane, Place, Plan, PlanTag, Step};
use crate::format::journal::{
    BLOCK_BYTES, Data, ENTRY_HEADER_BYTES, Generation, RECORDS_START, RecordBuilder, RecordHeader,
    Superblock,
};
use crate::format::journal_count::KAFKA_GUARD_NAME;
use crate::log::PartitionLog;
use crate::units::{ByteCount, Position, Timestamp, byte_count, u64_of, usize_of};
use circle::Circle;
use holders::Holders;

pub use file::{JournalError, JournalLayout, make, retire};
pub use replay::{
    Conflict, JournalReplay, REPLAY_PART_BYTES_MIN, Replay, Replayed, are_retired, quarantine,
    replay,
};

/// A record is no longer than this, nor than a quarter of the journal.
const RECORD_BYTES_MAX: usize = 2 << 20;
/// Kept free for records that carry no data: they are what gets a full journal going again. No more
/// than an eighth of the journal.
const RESERVE_BYTES: u64 = 64 << 10;

/// What a log is to do at the end of a turn.
#[expect(clippy::large_enum_variant, reason = "a value that is matched where it is returned")]
#[derive(Debug)]
pub enum PlanDecision {
    /// Submit this.
    Plan(Plan),
    /// Nothing to submit: the record has its batches, and they stay in the write cache.
    Cached,
    /// Wait for the record in flight, or for the one that this turn fills: the next one takes it.
    Later,
    /// Nothing.
    Nothing,
}

/// Whether the journal takes plans.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JournalState {
    /// It does.
    Serving,
    /// Writing to it failed.
    Frozen(DiskError),
    /// It is empty, and stays so.
    Closed,
}

/// Counters since the start.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct JournalCounters {
    /// Records written.
    pub records: u64,
    /// Plans that they made durable.
    pub plans: u64,
    /// Bytes copied into records: batches and what describes them.
    pub copied: u64,
    /// Bytes written, padding included.
    pub written: u64,
    /// Plans that synced their own file because the journal was full.
    pub full: u64,
    /// Plans that were too large for it.
    pub large: u64,
    /// Syncs that were asked for to get space back.
    pub segment_syncs: u64,
}

/// What a record that is over covered.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Whether it is on the device.
    pub is_durable: bool,
    /// Logs whose plans it covers: [`PartitionLog::record_over`].
    pub members: Vec<u32>,
    /// Logs whose data it takes back: [`PartitionLog::abort_completed`].
    pub aborts: Vec<u32>,
}

/// A record under construction.
#[derive(Debug, Default)]
struct Building {
    builder: RecordBuilder,
    at: Position,
    members: Vec<u32>,
    aborts: Vec<u32>,
}

/// A record, or a superblock, on its way to the device.
#[derive(Debug)]
enum Writing {
    Record { sequence: u64, tail: u64, members: Vec<u32>, aborts: Vec<u32> },
    Superblock { next: Superblock, closes: bool },
}

/// The journal of one shard.
#[derive(Debug)]
pub struct Journal {
    owner: u32,
    file: FileId,
    place: Place,
    superblock: Superblock,
    plan_bytes_max: ByteCount,
    record_bytes_max: usize,
    reserve_bytes: u64,
    circle: Circle,
    holders: Holders,
    /// The number of the next record.
    next: u64,
    /// The tail that the newest durable record carries.
    tail: u64,
    /// A record that the tail is wanted to pass, whatever room there is.
    passing: Option<u64>,
    /// The newest record that has batches; 0 if there is none.
    last_with_data: u64,
    /// The syncs that are owed for the records so far; see `reclaim`.
    debt: u64,
    /// Whether batches have found no place since the tail last moved.
    was_full: bool,
    building: Building,
    writing: Option<Writing>,
    /// At home while no write is in flight.
    buffer: Option<Box<Aligned>>,
    state: JournalState,
    counters: JournalCounters,
}

/// The part of a record that a log fills.
pub struct OpenRecord<'a> {
    builder: &'a mut RecordBuilder,
    memory: &'a mut [u8],
    sequence: u64,
}

impl OpenRecord<'_> {
    /// Its number.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Adds batches.
    pub fn data<'p>(&mut self, data: Data<'_>, parts: impl Iterator<Item = &'p [u8]>) {
        self.builder.data(self.memory, data, parts);
    }
}

impl Journal {
    /// The journal that [`make`] has made or started anew. `owner` is its number among the disk's
    /// users. The returned plan opens the file; the journal is of use when it is over.
    pub fn new(
        owner: u32,
        place: Place,
        superblock: Superblock,
        plan_bytes_max: ByteCount,
    ) -> (Journal, Plan) {
        let file = FileId { owner, number: 0 };
        let circle = Circle::new(Position(RECORDS_START), Position(superblock.length.0));
        let quarter = usize_of(circle.capacity().0) / 4;
        let record_bytes_max = RECORD_BYTES_MAX.min(quarter / BLOCK_BYTES * BLOCK_BYTES);
        let journal = Journal {
            owner,
            file,
            place: place.clone(),
            superblock,
            plan_bytes_max,
            record_bytes_max,
            reserve_bytes: RESERVE_BYTES.min(circle.capacity().0 / 8),
            circle,
            holders: Holders::default(),
            next: 1,
            tail: 1,
            passing: None,
            last_with_data: 0,
            debt: 0,
            was_full: false,
            building: Building::default(),
            writing: None,
            buffer: Some(Box::new(Aligned::new(record_bytes_max))),
            state: JournalState::Serving,
            counters: JournalCounters::default(),
        };
        let plan = journal.tagged([Step::OpenDirect { file, place }]);
        (journal, plan)
    }

    /// What has to be done before segments are written behind the journal.
    ///
    /// A replay waits for the lock, and so for every direct write that a killed process left in
    /// flight on the same disk. The folder keeps Kafka from serving segments that lack records.
    pub fn write_behind_plan(&self) -> Plan {
        let directory = self.place.directory.clone();
        let guard = Place { directory: directory.clone(), name: KAFKA_GUARD_NAME.into() };
        self.tagged([
            Step::Lock { file: self.file, is_exclusive: false },
            Step::CreateDirectory { place: guard },
            Step::SyncDirectory { directory },
        ])
    }

    /// Closes the file, after the last write.
    pub fn close_plan(&self) -> Plan {
        self.tagged([Step::Close { file: self.file }])
    }

    /// The buffer of its records, to be registered with the disk.
    pub fn buffer(&mut self) -> Option<&mut Aligned> {
        self.buffer.as_deref_mut()
    }

    /// Its number among the disk's users: plans with this owner go to [`Journal::finish`].
    pub fn owner(&self) -> u32 {
        self.owner
    }

    /// Whether it takes plans.
    pub fn state(&self) -> JournalState {
        self.state
    }

    /// Whether a write of it is in flight.
    pub fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Where it lies.
    pub fn place(&self) -> &Place {
        &self.place
    }

    /// Counters since the start.
    pub fn counters(&self) -> JournalCounters {
        self.counters
    }

    /// Bytes from the oldest record that is still needed to the newest, and of the whole circle.
    pub fn fill(&self) -> (ByteCount, ByteCount) {
        (self.circle.used(), self.circle.capacity())
    }

    /// First record that a replay would look at.
    pub fn tail(&self) -> u64 {
        self.tail
    }

    /// Whether a log's staged batches are for a record, once there is one with space.
    pub fn takes(&self, log: &PartitionLog) -> bool {
        self.bytes_taken(log).is_some()
    }

    fn bytes_taken(&self, log: &PartitionLog) -> Option<usize> {
        let bytes = log.recordable_bytes().filter(|_| self.state == JournalState::Serving);
        bytes.filter(|it| byte_count(*it) <= self.plan_bytes_max)
    }

    /// Where a record with batches goes; `None` if the journal is full.
    fn place_data(&mut self, bytes: usize) -> Option<Position> {
        let at = self.circle.place(u64_of(bytes), self.reserve_bytes);
        self.was_full |= at.is_none();
        at
    }

    /// What a log does at the end of a turn. With `may_write_behind`, batches that are in the write
    /// cache need not be written to their file before they are acknowledged.
    pub fn plan(
        &mut self,
        log: &mut PartitionLog,
        may_write_behind: bool,
        now: Timestamp,
    ) -> PlanDecision {
        let bytes = log.recordable_bytes().filter(|_| self.state == JournalState::Serving);
        let Some(bytes) = bytes else { return plan_of(log, now) };
        if bytes > usize_of(self.plan_bytes_max.0) {
            self.counters.large += 1;
            return plan_of(log, now);
        }
        let writes_behind = may_write_behind && !log.active.needs_steps();
        if !writes_behind && log.housekeeping.is_writing_out() {
            return PlanDecision::Nothing;
        }
        if self.writing.is_some() {
            return PlanDecision::Later;
        }
        let padded = self.building.builder.padded_length(bytes);
        if self.record_bytes_max < padded {
            // One that is too long for an empty record would wait for ever.
            let is_first = self.building.builder.entries() == 0;
            return if is_first { plan_of(log, now) } else { PlanDecision::Later };
        }
        let Some(at) = self.place_data(padded) else {
            self.counters.full += 1;
            return plan_of(log, now);
        };
        self.building.at = at;
        self.take(log, bytes, writes_behind).map_or(PlanDecision::Cached, PlanDecision::Plan)
    }

    fn take(&mut self, log: &mut PartitionLog, bytes: usize, writes_behind: bool) -> Option<Plan> {
        let buffer = self.buffer.as_mut().expect("no write is under way");
        let mut record = OpenRecord {
            builder: &mut self.building.builder,
            memory: buffer.memory_mut(),
            sequence: self.next,
        };
        let plan = log.plan_journaled(&mut record, writes_behind);
        self.building.members.push(log.number());
        self.holders.note(log.number(), self.next, log.cursors().next, u64_of(bytes));
        self.last_with_data = self.next;
        self.counters.plans += 1;
        self.counters.copied += u64_of(bytes);
        plan
    }

    /// Has the next record take back what the log wants; `false` when it can't now: ask again when
    /// the record in flight is over.
    pub fn roll_back(&mut self, log: &mut PartitionLog) -> bool {
        log.note_journal_tail(self.tail);
        let Some(abort) = log.abort_wanted() else { return true };
        let padded = self.building.builder.padded_length(ENTRY_HEADER_BYTES);
        let is_free = self.state == JournalState::Serving && self.writing.is_none();
        if !is_free || self.record_bytes_max < padded {
            return false;
        }
        // The last block is for the record that gives space back.
        let Some(at) = self.circle.place(u64_of(padded), u64_of(BLOCK_BYTES)) else {
            return false;
        };
        self.building.at = at;
        let memory = self.buffer.as_mut().expect("no write is under way").memory_mut();
        self.building.builder.abort(memory, abort);
        self.building.aborts.push(log.number());
        log.abort_in_flight();
        true
    }

    /// The record of this turn, if there is anything to record, or space to be had.
    pub fn seal(&mut self) -> Option<Plan> {
        if self.writing.is_some() || self.state != JournalState::Serving {
            return None;
        }
        if self.building.builder.entries() == 0 {
            if !self.wants_tail() {
                return None;
            }
            self.building.at = self.circle.place(u64_of(BLOCK_BYTES), 0)?;
        }
        let Building { builder, at, members, aborts } = std::mem::take(&mut self.building);
        let sequence = self.next;
        let tail = self.holders.first().unwrap_or(sequence);
        let mut buffer = self.buffer.take().expect("no write is under way");
        let header = RecordHeader { generation: self.superblock.generation, sequence, tail };
        let length = builder.finish(buffer.memory_mut(), header);
        buffer.set_length(length);
        self.add_debt(u64_of(length));
        self.circle.push(sequence, at, u64_of(length));
        self.next += 1;
        self.counters.records += 1;
        self.counters.written += u64_of(length);
        self.writing = Some(Writing::Record { sequence, tail, members, aborts });
        Some(self.tagged([Step::WriteDurable { file: self.file, at, buffer }]))
    }

    /// Whether [`Journal::seal`] has something to do although no log has.
    pub fn wants_seal(&self) -> bool {
        let is_free = self.writing.is_none() && self.state == JournalState::Serving;
        let has_block = || self.circle.place(u64_of(BLOCK_BYTES), 0).is_some();
        is_free && (0 < self.building.builder.entries() || (self.wants_tail() && has_block()))
    }

    /// Takes the outcome of a plan of its own.
    ///
    /// # Panics
    /// When none is in flight.
    pub fn finish(&mut self, finished: Finished) -> Written {
        let mut plan = finished.plan;
        if let Some(Step::WriteDurable { buffer, .. }) = plan.steps.pop() {
            self.buffer = Some(buffer);
        }
        match self.writing.take().expect("a write of the journal is under way") {
            Writing::Record { sequence, tail, members, aborts } => {
                let is_durable = finished.result.is_ok();
                match finished.result {
                    Ok(()) => {
                        assert!(self.tail <= tail && tail <= sequence);
                        self.was_full &= self.tail == tail;
                        self.tail = tail;
                        self.passing = self.passing.filter(|record| tail <= *record);
                        self.circle.release(tail);
                    }
                    Err(failure) => self.state = JournalState::Frozen(failure.error),
                }
                Written { is_durable, members, aborts }
            }
            Writing::Superblock { next, closes } => {
                match finished.result {
                    Ok(()) => self.started_anew(next, closes),
                    Err(failure) => self.state = JournalState::Frozen(failure.error),
                }
                Written::default()
            }
        }
    }

    /// Takes back the list of a record's logs, which saves the next record its allocations.
    pub fn recycle(&mut self, Written { mut members, .. }: Written) {
        assert!(self.building.members.is_empty(), "no turn has ended since");
        members.clear();
        self.building.members = members;
    }

    fn started_anew(&mut self, superblock: Superblock, closes: bool) {
        self.superblock = superblock;
        self.circle.clear();
        self.tail = self.next;
        self.was_full = false;
        self.state = if closes { JournalState::Closed } else { JournalState::Serving };
    }

    /// The log's files have come so far; to be told whenever one of its plans is over. Whether a
    /// sync that it was asked for is over: then [`Journal::next_segment_sync`] may have another.
    pub fn segments_synced(&mut self, log: &PartitionLog) -> bool {
        let owner = log.number();
        if !self.holders.contains(owner) {
            return false;
        }
        let before = self.holders.syncing();
        if log.append_refusal().is_some() {
            // What failed is taken back, not kept.
            self.holders.cut(owner, log.cursors().log_end);
        }
        self.holders.segments_synced(owner, log.on_file_end());
        if let Some(record) = log.first_needed_record() {
            self.holders.release_before(owner, record);
        }
        let is_over = self.holders.is_syncing(owner) && !log.is_syncing_segments();
        if is_over || !log.can_sync_segments() {
            self.holders.sync_ended(owner, log.can_sync_segments());
        }
        self.holders.syncing() < before
    }

    /// The log is no more: deleted, or closed with everything synced.
    pub fn forget(&mut self, owner: u32) {
        self.holders.forget(owner);
    }

    /// Starts a frozen journal anew once no file depends on it.
    pub fn restart(&mut self, nonce: u64) -> Option<Plan> {
        let is_frozen = matches!(self.state, JournalState::Frozen(_));
        (is_frozen && self.is_unneeded()).then(|| self.start_anew(nonce, false))
    }

    /// Empties the journal, at a clean stop: everything that it covers is synced. `None` when a log
    /// still needs it, since its files could not be synced: the next start replays it then.
    pub fn close(&mut self, nonce: u64) -> Option<Plan> {
        let is_open = self.state != JournalState::Closed;
        (is_open && self.is_unneeded()).then(|| self.start_anew(nonce, true))
    }

    fn is_unneeded(&self) -> bool {
        self.holders.is_empty() && self.writing.is_none()
    }

    fn start_anew(&mut self, nonce: u64, closes: bool) -> Plan {
        self.building = Building::default();
        let generation = Generation { number: self.superblock.generation.number + 1, nonce };
        let next = Superblock { generation, ..self.superblock };
        let mut buffer = self.buffer.take().expect("no write is under way");
        buffer.memory_mut()[..BLOCK_BYTES].copy_from_slice(&next.encode());
        buffer.set_length(BLOCK_BYTES);
        let at = Position(next.block() * byte_count(BLOCK_BYTES).0);
        self.writing = Some(Writing::Superblock { next, closes });
        self.tagged([Step::WriteDurable { file: self.file, at, buffer }])
    }

    fn tagged(&self, steps: impl IntoIterator<Item = Step>) -> Plan {
        let tag = PlanTag { owner: self.owner, lane: Lane::Append, number: 0 };
        Plan { tag, steps: Steps::from_iter(steps) }
    }
}

fn plan_of(log: &mut PartitionLog, now: Timestamp) -> PlanDecision {
    log.plan(now).map_or(PlanDecision::Nothing, PlanDecision::Plan)
}
