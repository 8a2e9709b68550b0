//! The commit journal of a shard, which makes all small appends of a turn durable with one write.
//!
//! An fdatasync of each partition's file costs a round trip to the device and, on most file
//! systems, a transaction. The journal instead copies the small appends of a *turn* (one pass of
//! the shard's loop) into one *record*, and writes that record in place ([`Step::WriteDurable`]).
//! The appended bytes wait in the write cache. Without a write cache, they are written to the page
//! cache at the same time. The logs' own files are synced later, before the journal reuses the
//! record's space.
//!
//! A turn proceeds as follows, where a *plan* is an ordered list of file operations:
//! 1. [`Journal::plan`] is called for every log that has staged batches.
//! 2. [`Journal::seal`] is called once.
//! 3. The logs' plans and the record's plan are submitted together.
//! 4. [`Journal::finish`] takes the outcome of a write, and [`Journal::next_written`] returns the
//!    logs that each record covers. An append is complete when its own plan and the record are.
//!
//! The *depth* limits the records in flight. Batches that are staged meanwhile go into the next
//! record, which amounts to group commit. A record is *confirmed* when it and all earlier ones are
//! durable, and the logs learn of it only then.
//!
//! Each record carries a *tail*, the number of the oldest record that is still needed. These
//! invariants let [`replay()`] find every acknowledged batch:
//! - Records are numbered without gaps, and each says how many before it were unconfirmed. All
//!   other records from the newest record's tail on are present.
//! - The tail passes a record only after all files with data in that record have been synced. Space
//!   is overwritten only after the tail of a confirmed record has passed it.
//! - If a plan fails, an abort entry cancels its data. That entry is durable before the plan's
//!   offsets are assigned again.
//!
//! If a record cannot be written, the journal *freezes*. The plans of that record and all later
//! plans then sync their own files, until no log needs the journal and it can be restarted.

mod circle;
mod dependents;
mod file;
mod in_flight;
mod reclaim;
mod replay;

use self::circle::Circle;
use self::dependents::Dependents;
use self::in_flight::InFlight;
use crate::disk::{DiskError, FileId, Finished, Lane, Place, Plan, PlanTag, Step};
use crate::format::journal::{
    BLOCK_BYTES, ENTRY_HEADER_BYTES, RECORDS_START, RecordBuilder, RecordHeader, Superblock,
};
use crate::format::journal_count::KAFKA_GUARD_NAME;
use crate::log::partition::PartitionLog;
use crate::log::plans::journaled::OpenRecord;
use crate::units::{ByteCount, Position, Timestamp, byte_count, u64_of, usize_of};

pub use crate::log::plans::journaled::Written;
pub use file::{JournalError, JournalLayout, make, retire};
pub use in_flight::DEPTH_MAX;
pub use replay::{
    Conflict, Dropped, JournalReplay, REPLAY_PART_BYTES_MIN, Replay, Replayed, are_retired,
    quarantine, replay,
};

/// No release has written a longer record.
const RECORD_BYTES_MAX: usize = 2 << 20;
/// The space that only records without data may use, since a full journal needs such a record to
/// move its tail. The reserve is at most an eighth of the journal.
const RESERVE_BYTES: u64 = 64 << 10;

/// Tells the caller of [`Journal::plan`] what to do for a log at the end of a turn.
#[expect(clippy::large_enum_variant, reason = "a value that is matched where it is returned")]
#[derive(Debug)]
pub enum PlanDecision {
    /// The caller submits this plan.
    Plan(Plan),
    /// There is nothing to submit. The record has the batches, and they stay in the write cache.
    Cached,
    /// The batches must wait for the next record, because enough records are in flight or this
    /// turn's record is full.
    Later,
    /// The log has nothing that it can do now.
    Nothing,
}

/// Says whether the journal accepts appends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JournalState {
    /// The journal accepts appends.
    Serving,
    /// A write to the journal has failed with this error.
    Frozen(DiskError),
    /// The journal was emptied for a clean stop, and stays empty.
    Closed,
}

/// The counters of a journal since the start of its shard.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct JournalCounters {
    /// The number of records written.
    pub records: u64,
    /// The number of plans that these records made durable.
    pub plans: u64,
    /// The number of records that were written while an earlier one was in flight.
    pub overlapping: u64,
    /// The bytes copied into records: batches and the headers of their entries.
    pub copied: u64,
    /// The bytes written, including padding.
    pub written: u64,
    /// The number of plans that synced their own file because the journal was full.
    pub full: u64,
    /// The number of plans that were too large for the journal.
    pub large: u64,
    /// The number of syncs that were requested to reclaim space.
    pub segment_syncs: u64,
}

/// The record that the current turn fills.
#[derive(Debug, Default)]
struct PendingRecord {
    builder: RecordBuilder,
    /// The record's position in the file. It can change as the record grows.
    at: Position,
    /// The logs with a data entry in the record.
    members: Vec<u32>,
    /// The logs with an abort entry in the record.
    aborts: Vec<u32>,
}

/// The write that begins a new generation. If it succeeds, the journal enters `next_state`.
#[derive(Debug)]
struct NewGeneration {
    superblock: Superblock,
    next_state: JournalState,
}

/// The journal of one shard.
#[derive(Debug)]
pub struct Journal {
    owner: u32,
    file: FileId,
    place: Place,
    superblock: Superblock,
    /// The largest entry that the journal accepts. Larger appends bypass the journal.
    plan_bytes_max: ByteCount,
    /// The most records in flight.
    depth: usize,
    reserve_bytes: u64,
    circle: Circle,
    dependents: Dependents,
    /// The sequence number of the next record.
    next_sequence: u64,
    /// The tail that the newest confirmed record carries.
    tail: u64,
    /// The record that the tail should move past even if there is room; see [`Journal::pass`].
    record_to_pass: Option<u64>,
    /// The sequence number of the newest record that has batches, or 0 if there is none.
    last_with_data: u64,
    /// The syncs that are owed for the records so far; see the module `reclaim`.
    debt: u64,
    /// Whether batches have found no space since the tail last moved.
    was_full: bool,
    building: PendingRecord,
    in_flight: InFlight,
    new_generation: Option<NewGeneration>,
    may_restart: bool,
    state: JournalState,
    counters: JournalCounters,
}

impl Journal {
    /// Creates the journal for a file that [`make`] has prepared. `owner` is the journal's number
    /// among the disk's users. The returned plan opens the file, and must complete before the
    /// journal is used.
    pub fn new(
        owner: u32,
        place: Place,
        superblock: Superblock,
        plan_bytes_max: ByteCount,
    ) -> (Journal, Plan) {
        let file = FileId { owner, number: 0 };
        let circle = Circle::new(Position(RECORDS_START), Position(superblock.length.0));
        let in_flight = InFlight::new(usize_of(circle.capacity().0));
        let journal = Journal {
            owner,
            file,
            place: place.clone(),
            superblock,
            plan_bytes_max,
            depth: 1,
            reserve_bytes: RESERVE_BYTES.min(circle.capacity().0 / 8),
            circle,
            dependents: Dependents::default(),
            next_sequence: 1,
            tail: 1,
            record_to_pass: None,
            last_with_data: 0,
            debt: 0,
            was_full: false,
            building: PendingRecord::default(),
            in_flight,
            new_generation: None,
            may_restart: true,
            state: JournalState::Serving,
            counters: JournalCounters::default(),
        };
        let open_plan = journal.plan_with_steps([Step::OpenDirect { file, place }]);
        (journal, open_plan)
    }

    /// Returns the plan that must run before the shard uses *write-behind*, which acknowledges
    /// batches before their segment is written.
    ///
    /// The plan takes a shared lock on the journal. A replay waits for that lock, and thereby for
    /// every direct write that a killed process left in flight on the same disk. The plan also
    /// creates the folder that keeps Kafka from serving segments that lack records.
    pub fn write_behind_plan(&self) -> Plan {
        let directory = self.place.directory.clone();
        let kafka_guard = Place { directory: directory.clone(), name: KAFKA_GUARD_NAME.into() };
        self.plan_with_steps([
            Step::Lock { file: self.file, is_exclusive: false },
            Step::CreateDirectory { place: kafka_guard },
            Step::SyncDirectory { directory },
        ])
    }

    /// Returns the plan that closes the file after the last write.
    pub fn close_plan(&self) -> Plan {
        self.plan_with_steps([Step::Close { file: self.file }])
    }

    /// Returns the step that drops the file from the page cache.
    pub fn eviction(&self) -> Step {
        Step::Forget { file: self.file, from: Position(0) }
    }

    /// Sets the most records in flight, from 1 to [`DEPTH_MAX`]. A journal begins with 1.
    pub fn set_depth(&mut self, depth: usize) {
        self.depth = depth.clamp(1, DEPTH_MAX);
    }

    /// Sets the largest entry that the journal accepts from now on.
    pub fn set_plan_bytes_max(&mut self, bytes: ByteCount) {
        self.plan_bytes_max = bytes;
    }

    /// Returns the journal's number among the disk's users. The outcomes of plans with this owner
    /// go to [`Journal::finish`].
    pub fn owner(&self) -> u32 {
        self.owner
    }

    /// Returns the state, which says whether the journal accepts appends.
    pub fn state(&self) -> JournalState {
        self.state
    }

    /// Whether the write of a record or a superblock is in flight.
    pub fn is_writing(&self) -> bool {
        self.in_flight.len() > 0 || self.new_generation.is_some()
    }

    /// Whether a write has to complete before the next record can begin.
    pub fn is_busy(&self) -> bool {
        self.in_flight.len() >= self.depth || self.new_generation.is_some()
    }

    /// Returns the number of the oldest record that is in flight, or else of the next one.
    fn first_unconfirmed(&self) -> u64 {
        self.next_sequence - u64_of(self.in_flight.len())
    }

    /// Returns the directory and the name of the journal's file.
    pub fn place(&self) -> &Place {
        &self.place
    }

    /// Returns the counters since the start.
    pub fn counters(&self) -> JournalCounters {
        self.counters
    }

    /// The bytes from the oldest needed record to the end of the newest.
    pub fn used(&self) -> ByteCount {
        self.circle.used()
    }

    /// The bytes that records can take.
    pub fn capacity(&self) -> ByteCount {
        self.circle.capacity()
    }

    /// Returns the sequence number of the first record that a replay would read.
    pub fn tail(&self) -> u64 {
        self.tail
    }

    /// Whether the journal accepts a log's staged batches, as soon as a record has space for them.
    pub fn takes(&self, log: &PartitionLog) -> bool {
        self.accepted_bytes(log).is_some()
    }

    /// Returns the size of the entry for a log's staged batches, if the journal accepts them.
    fn accepted_bytes(&self, log: &PartitionLog) -> Option<usize> {
        let bytes = log.recordable_bytes()?;
        if self.state != JournalState::Serving || byte_count(bytes) > self.plan_bytes_max {
            return None;
        }
        Some(bytes)
    }

    /// Whether the journal serves and may have one more record in flight.
    fn can_write_record(&self) -> bool {
        self.state == JournalState::Serving && !self.is_busy()
    }

    /// Returns the position for a record with batches. If there is none, notes that the journal is
    /// full.
    fn place_data(&mut self, record_bytes: usize) -> Option<Position> {
        let at = self.circle.place(u64_of(record_bytes), self.reserve_bytes);
        if at.is_none() {
            self.was_full = true;
        }
        at
    }

    /// Returns the position for a record without entries, which may use all of the reserve.
    fn place_empty_record(&self) -> Option<Position> {
        self.circle.place(u64_of(BLOCK_BYTES), 0)
    }

    /// Decides what a log does at the end of a turn, and adds its staged batches to the record if
    /// possible. With `may_write_behind`, batches that are in the write cache need not be written
    /// to their file before they are acknowledged.
    pub fn plan(
        &mut self,
        log: &mut PartitionLog,
        may_write_behind: bool,
        now: Timestamp,
    ) -> PlanDecision {
        let Some(entry_bytes) = log.recordable_bytes() else {
            return plan_without_journal(log, now);
        };
        if self.state != JournalState::Serving {
            return plan_without_journal(log, now);
        }
        if entry_bytes > usize_of(self.plan_bytes_max.0) {
            let decision = plan_without_journal(log, now);
            self.counters.large += u64::from(matches!(decision, PlanDecision::Plan(_)));
            return decision;
        }

        // A plan that writes to the log's file overlaps neither a write-out nor another append.
        let writes_behind = may_write_behind && !log.active.needs_steps();
        if !writes_behind && (log.housekeeping.is_writing_out() || log.is_planned()) {
            return PlanDecision::Nothing;
        }
        if self.is_busy() {
            return PlanDecision::Later;
        }

        let record_bytes = self.building.builder.padded_length(entry_bytes);
        if record_bytes > self.in_flight.next_buffer().capacity() {
            // An entry that is too long even for an empty record would wait forever.
            if RecordBuilder::default().padded_length(entry_bytes)
                > self.in_flight.record_bytes_max()
            {
                return plan_without_journal(log, now);
            }
            return PlanDecision::Later;
        }
        let Some(at) = self.place_data(record_bytes) else {
            self.counters.full += 1;
            return plan_without_journal(log, now);
        };
        self.building.at = at;

        match self.add_data_entry(log, entry_bytes, writes_behind) {
            Some(plan) => PlanDecision::Plan(plan),
            None => PlanDecision::Cached,
        }
    }

    /// Copies a log's staged batches into the record. Returns the plan that also writes them to the
    /// log's file. If `writes_behind` is set, they stay in the write cache and there is no plan.
    fn add_data_entry(
        &mut self,
        log: &mut PartitionLog,
        entry_bytes: usize,
        writes_behind: bool,
    ) -> Option<Plan> {
        let sequence = self.next_sequence;
        let memory = self.in_flight.next_buffer().memory_mut();
        let mut record = OpenRecord { builder: &mut self.building.builder, memory, sequence };
        let plan = log.plan_journaled(&mut record, writes_behind);

        self.building.members.push(log.number());
        self.dependents.note(log.number(), sequence, log.cursors().next, u64_of(entry_bytes));
        self.last_with_data = sequence;
        self.counters.plans += 1;
        self.counters.copied += u64_of(entry_bytes);
        plan
    }

    /// Adds an abort entry to the next record, if the log wants one. Returns `false` if that is not
    /// possible now. The caller then tries again when a record in flight has completed.
    pub fn roll_back(&mut self, log: &mut PartitionLog) -> bool {
        log.note_journal_tail(self.tail);
        let Some(abort) = log.abort_wanted() else { return true };
        let record_bytes = self.building.builder.padded_length(ENTRY_HEADER_BYTES);
        if log.has_abort_in_flight()
            || !self.can_write_record()
            || record_bytes > self.in_flight.next_buffer().capacity()
        {
            return false;
        }

        // Abort entries may use the reserve, except one block for the record that moves the tail.
        let reserve = u64_of(BLOCK_BYTES);
        let Some(at) = self.circle.place(u64_of(record_bytes), reserve) else { return false };
        self.building.at = at;

        let memory = self.in_flight.next_buffer().memory_mut();
        self.building.builder.abort(memory, abort);
        self.building.aborts.push(log.number());
        log.abort_in_flight(self.next_sequence);
        true
    }

    /// Completes this turn's record, and returns the plan that writes it. The plan's tag has the
    /// record's number. A record without entries is written only to move the tail.
    pub fn seal(&mut self) -> Option<Plan> {
        if !self.can_write_record() {
            return None;
        }
        if self.building.builder.entries() == 0 {
            if !self.should_move_tail() {
                return None;
            }
            self.building.at = self.place_empty_record()?;
        }

        let PendingRecord { builder, at, members, aborts } = std::mem::take(&mut self.building);
        let sequence = self.next_sequence;
        let tail =
            self.dependents.oldest_record().unwrap_or(sequence).min(self.first_unconfirmed());
        let overlap = u8::try_from(self.in_flight.len()).expect("the depth is small");
        let mut buffer = self.in_flight.take_buffer();
        let header =
            RecordHeader { generation: self.superblock.generation, sequence, tail, overlap };
        let length = builder.finish(buffer.memory_mut(), header);
        buffer.set_length(length);

        self.add_debt(u64_of(length));
        self.circle.push(sequence, at, u64_of(length));
        self.next_sequence += 1;
        self.counters.records += 1;
        self.counters.written += u64_of(length);
        self.counters.overlapping += u64::from(overlap > 0);
        self.in_flight.push(Written { sequence, tail, is_durable: true, members, aborts });
        let mut plan = self.plan_with_steps([Step::WriteDurable { file: self.file, at, buffer }]);
        plan.tag.number = sequence;
        Some(plan)
    }

    /// Whether [`Journal::seal`] would write a record even if no log adds anything more.
    pub fn wants_seal(&self) -> bool {
        if !self.can_write_record() {
            return false;
        }
        if self.building.builder.entries() > 0 {
            return true;
        }
        self.should_move_tail() && self.place_empty_record().is_some()
    }

    /// Handles the outcome of one of the journal's writes.
    pub fn finish(&mut self, Finished { plan, result }: Finished) {
        for step in plan.steps {
            if let Step::WriteDurable { buffer, .. } = step {
                self.in_flight.return_buffer(buffer);
            }
        }
        if let Err(failure) = result {
            self.state = JournalState::Frozen(failure.error);
        }
        match self.new_generation.take() {
            Some(new) if result.is_ok() => self.enter_generation(new.superblock, new.next_state),
            // A failed close may have left a newer superblock than the one that a restart writes.
            Some(new) => self.may_restart &= new.next_state == JournalState::Serving,
            None => self.in_flight.complete(plan.tag.number, result.is_ok()),
        }
    }

    /// Returns the oldest record whose write has finished, once all earlier ones were returned. Its
    /// logs need [`PartitionLog::complete_record`] and [`PartitionLog::abort_completed`].
    pub fn next_written(&mut self) -> Option<Written> {
        let record = self.in_flight.pop()?;
        self.dependents.note_completed(record.sequence);
        if record.is_durable {
            assert!(self.tail <= record.tail && record.tail <= record.sequence);
            self.advance_tail(record.tail);
        }
        Some(record)
    }

    /// Frees the records before `tail`, which a confirmed record now carries.
    fn advance_tail(&mut self, tail: u64) {
        if tail != self.tail {
            self.was_full = false;
        }
        self.tail = tail;
        self.forget_passed_record();
        self.circle.release(tail);
    }

    /// Empties the journal, after the superblock of a new generation has become durable.
    fn enter_generation(&mut self, superblock: Superblock, state: JournalState) {
        self.superblock = superblock;
        self.circle.clear();
        self.tail = self.next_sequence;
        self.was_full = false;
        self.state = state;
    }

    /// Reuses the list of a completed record's logs, which saves the next record its allocations.
    pub fn recycle(&mut self, written: Written) {
        assert!(self.building.members.is_empty(), "no turn has ended since");
        self.building.members = written.members;
        self.building.members.clear();
    }

    /// Releases the records that a log no longer needs. The caller must call this whenever one of
    /// the log's plans completes.
    ///
    /// Returns whether a sync that the journal had requested has ended. If so,
    /// [`Journal::next_segment_sync`] may return another log.
    pub fn segments_synced(&mut self, log: &PartitionLog) -> bool {
        let owner = log.number();
        if !self.dependents.contains(owner) {
            return false;
        }
        let syncs_before = self.dependents.syncs_in_flight();

        if log.append_refusal().is_some() {
            // The batches of failed appends are aborted, so no record is kept for them.
            self.dependents.truncate(owner, log.cursors().log_end);
        }
        self.dependents.segments_synced(owner, log.files_synced_end());
        if let Some(sequence) = log.first_needed_record() {
            self.dependents.release_before(owner, sequence);
        }

        // A log that has been closed or has failed a sync will never sync again. The journal stops
        // waiting for such a log, and keeps its records for a replay.
        let has_sync_ended = self.dependents.is_syncing(owner) && !log.is_syncing_segments();
        let can_sync = log.can_sync_segments();
        if has_sync_ended || !can_sync {
            self.dependents.end_sync(owner, can_sync);
        }
        self.dependents.syncs_in_flight() < syncs_before
    }

    /// Releases the records of a log that was deleted, or closed with all its files synced.
    pub fn forget(&mut self, owner: u32) {
        self.dependents.forget(owner);
    }

    /// Returns the plan that restarts a frozen journal, once no log needs its records.
    pub fn restart(&mut self, nonce: u64) -> Option<Plan> {
        let is_frozen = matches!(self.state, JournalState::Frozen(_));
        if !is_frozen || !self.may_restart || !self.can_be_emptied() {
            return None;
        }
        let superblock = self.superblock.next(nonce);
        Some(self.plan_new_generation(&[superblock], JournalState::Serving))
    }

    /// Returns the plan that empties the journal at a clean stop, after all logs have been synced.
    ///
    /// Returns `None` if the journal is closed already, or if a log still needs it because the
    /// log's files could not be synced. In the second case, the next start replays the journal.
    pub fn close(&mut self, nonce: u64) -> Option<Plan> {
        if self.state == JournalState::Closed || !self.can_be_emptied() {
            return None;
        }
        Some(self.plan_new_generation(&self.superblock.emptied(nonce), JournalState::Closed))
    }

    fn can_be_emptied(&self) -> bool {
        self.dependents.is_empty() && !self.is_writing()
    }

    /// Returns the plan that writes these superblocks in turn, and so empties the journal.
    fn plan_new_generation(
        &mut self,
        superblocks: &[Superblock],
        next_state: JournalState,
    ) -> Plan {
        self.building = PendingRecord::default();
        let mut steps = Vec::new();
        for &superblock in superblocks {
            let mut buffer = self.in_flight.take_buffer();
            buffer.memory_mut()[..BLOCK_BYTES].copy_from_slice(&superblock.encode());
            buffer.set_length(BLOCK_BYTES);
            let at = file::superblock_position(&superblock);
            steps.push(Step::WriteDurable { file: self.file, at, buffer });
            self.new_generation = Some(NewGeneration { superblock, next_state });
        }
        self.plan_with_steps(steps)
    }

    /// Returns a plan of these steps, tagged with the journal as its owner.
    fn plan_with_steps(&self, steps: impl IntoIterator<Item = Step>) -> Plan {
        let tag = PlanTag { owner: self.owner, lane: Lane::Append, number: 0 };
        Plan { tag, steps: steps.into_iter().collect() }
    }
}

/// Lets a log plan its work as it would without a journal.
fn plan_without_journal(log: &mut PartitionLog, now: Timestamp) -> PlanDecision {
    match log.plan(now) {
        Some(plan) => PlanDecision::Plan(plan),
        None => PlanDecision::Nothing,
    }
}
