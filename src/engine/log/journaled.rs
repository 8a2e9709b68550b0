//! What a log has to do with the commit journal of its shard.
//!
//! A small append is made durable by a journal record instead of a sync of its own file. The record
//! has its batches as they are in `.log`. The files are written and synced by the time the journal
//! needs the space ([`PartitionLog::sync_segments`]). A replay knows a file only by name and
//! position, so:
//!
//! - A plan that makes a file, or seals one, syncs it as ever, and its name: a segment that a
//!   record names and that isn't there was deleted since.
//! - Offsets that a failed plan had are given again only after its data was taken back.

use smallvec::SmallVec;

use super::journal::OpenRecord;
use super::partition::{Cause, InFlight, LogState, PartitionLog, Target};
use super::segment::SealedSegment;
use crate::disk::plan::Steps;
use crate::disk::{FileId, Plan, Step};
use crate::format::journal::{AbortEntry, Data, ENTRY_HEADER_BYTES, PartitionName};
use crate::format::names::PartitionDirectory;
use crate::units::{Offset, Position, TopicId, usize_of};

/// How far the record is that covers the append plan in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum InRecord {
    /// Neither the plan nor the record is over.
    InFlight,
    /// The plan is over.
    Awaited,
    /// The record is durable.
    Written,
    /// The record could not be written.
    Lost,
}

/// What a log knows of the journal.
#[derive(Debug)]
pub(super) struct Journaled {
    /// What records call the log; `None` when its directory has no partition's name.
    pub name: Option<PartitionName>,
    /// Newest end that a durable record covers; everything before it is durable, too.
    pub end: Target,
    /// Sequence of the newest record that has data of this log.
    last: Option<u64>,
    /// First record that a replay would look at.
    tail: u64,
    /// Data at this offset or beyond is to be taken back before the offset is given again.
    above: Option<Offset>,
    /// What the record in flight takes back.
    asked: Option<Offset>,
}

impl Journaled {
    /// Creates the state of a log whose records are all in its files.
    pub fn new(end: Target, name: Option<PartitionName>) -> Journaled {
        Journaled { name, end, last: None, tail: 0, above: None, asked: None }
    }

    /// The newest record that has data of this log.
    pub fn last(&self) -> Option<u64> {
        self.last
    }

    /// Whether a replay would come upon this record, or one behind it.
    pub fn is_needed(&self, record: u64) -> bool {
        self.tail <= record
    }

    /// Whether a replay would come upon data of this log.
    fn is_live(&self) -> bool {
        self.last.is_some_and(|last| self.tail <= last)
    }
}

impl PartitionLog {
    /// Bytes that the next plan would take in a record; `None` when it can't be made durable that
    /// way: nothing is staged, another plan comes first, the mode doesn't ask for it, something
    /// before it isn't durable, or it makes or seals a file.
    pub fn recordable_bytes(&self) -> Option<usize> {
        let is_ready = self.state == LogState::Serving
            && self.retry.is_none()
            && self.in_flight.is_none()
            && self.is_device_mode()
            && self.sealing.is_empty()
            && self.active.is_log_present()
            && !self.has_unsynced_name
            && self.cursors.durable_end == self.cursors.log_end;
        let bytes = usize_of(self.active.staged_bytes().0);
        let is_recordable = is_ready && self.journaled.name.is_some() && 0 < bytes;
        is_recordable.then_some(ENTRY_HEADER_BYTES + bytes)
    }

    /// Copies the staged batches to `record`, which makes them durable. With `writes_behind` they
    /// stay in the write cache. Otherwise the returned plan writes them, without a sync. They count
    /// as appended when that plan and [`PartitionLog::record_over`] have both completed.
    pub(super) fn plan_journaled(
        &mut self,
        record: &mut OpenRecord<'_>,
        writes_behind: bool,
    ) -> Option<Plan> {
        assert!(self.recordable_bytes().is_some(), "there is something to record");
        let name = self.journaled.name.expect("checked before");
        let (cached, pending) = self.active.staged();
        let Target { next: first, segment, at, .. } = self.end;
        assert_eq!((segment, at), (self.active.base, cached.start));
        let data = Data { name, epoch: self.leader_epoch, first, segment, at, bytes: &[] };
        let cached = self.cache.newest_bytes(self.active.files.log, cached);
        record.data(data, cached.chain(pending.iter().map(|part| &part[..])));
        self.journaled.last = Some(record.sequence());
        if writes_behind {
            self.active.clear_staged();
            let in_flight = InFlight::new(self.active_target(), false);
            let record = Some(InRecord::Awaited);
            self.in_flight = Some(InFlight { has_steps: false, record, ..in_flight });
            return None;
        }
        let plan = self.plan_steps(false);
        self.in_flight.as_mut().expect("it was just planned").record = Some(InRecord::InFlight);
        Some(plan)
    }

    /// Whether a record makes the append plan in flight durable.
    pub fn is_journaled(&self) -> bool {
        self.in_flight.is_some_and(|it| it.record.is_some())
    }

    /// The record that covers the plan in flight is over; with `is_durable`, it is on the device.
    /// Returns the high watermark if it has moved.
    pub fn record_over(&mut self, is_durable: bool) -> Option<Offset> {
        let before = self.cursors.high_watermark;
        let record = self.in_flight.as_mut()?.record.as_mut()?;
        let is_chain_over = *record == InRecord::Awaited;
        *record = if is_durable { InRecord::Written } else { InRecord::Lost };
        if is_chain_over {
            self.in_flight_done();
        }
        Some(self.cursors.high_watermark).filter(|after| *after != before)
    }

    /// End of what the log's own files are known to have on the device.
    pub fn on_file_end(&self) -> Offset {
        self.file_target().next
    }

    /// End of what either the files or the journal have on the device.
    pub(super) fn secured(&self) -> Offset {
        self.synced.next.max(self.journaled.end.next)
    }

    /// A plan that the journal covers failed: its offsets may be given again.
    pub(super) fn roll_back(&mut self) {
        let from = self.cursors.log_end;
        let above = self.journaled.above.map_or(from, |above| above.min(from));
        self.journaled.above = Some(above);
    }

    /// Before a truncation, when the files have everything on the device. An abort entry cancels
    /// only whole entries, and one may reach across the cut, so all are cancelled.
    pub(super) fn abort_all_entries(&mut self) {
        assert!(self.cursors.next <= self.on_file_end(), "nothing depends on the journal");
        self.journaled.above = Some(Offset(0)).filter(|_| self.journaled.is_live());
    }

    /// What the journal and the file of durable points call the log.
    pub fn name(&self) -> Option<PartitionName> {
        self.journaled.name
    }

    /// Says which record is the first that a replay would look at.
    pub fn note_journal_tail(&mut self, tail: u64) {
        self.journaled.tail = tail;
        if !self.journaled.is_live() {
            self.journaled.above = None;
        }
    }

    /// What the next record should take back.
    pub fn abort_wanted(&self) -> Option<AbortEntry> {
        let from = self.journaled.above.filter(|_| self.journaled.is_live())?;
        Some(AbortEntry { name: self.journaled.name?, from })
    }

    /// The record in flight takes back what [`PartitionLog::abort_wanted`] says.
    pub fn abort_in_flight(&mut self) {
        self.journaled.asked = self.journaled.above;
    }

    /// The record that takes back is over.
    pub fn abort_completed(&mut self, is_durable: bool) {
        let asked = self.journaled.asked.take();
        if is_durable && self.journaled.above == asked {
            self.journaled.above = None;
        }
    }

    /// Whether the journal still has data at offsets that [`PartitionLog::resume`] would give
    /// again.
    pub fn awaits_abort(&self) -> bool {
        self.journaled.above.is_some() && self.journaled.is_live()
    }

    /// Has the housekeeping lane sync what only the journal holds.
    pub fn sync_segments(&mut self) {
        self.housekeeping.wants_segment_sync = true;
        self.block_syncs.needs_remainder = true;
    }

    /// Whether that is in flight or will be.
    pub fn is_syncing_segments(&self) -> bool {
        self.housekeeping.is_syncing_segments()
    }

    /// Whether the files can be synced: not once a sync has failed, nor after the end.
    pub fn can_sync_segments(&self) -> bool {
        !matches!(
            self.state,
            LogState::Offline(Cause::Sync { .. } | Cause::Closed | Cause::Retired)
        )
    }

    /// Syncs every `.log` that may hold what isn't durable, and their names.
    pub(super) fn segment_sync_steps(&self) -> (Target, Steps) {
        let is_open = |file: &FileId| !self.not_open.contains(file);
        // The segment of the log end may be sealed already, by a plan that isn't over.
        let is_last = |base| base == self.end.segment && Position(0) < self.end.at;
        let is_wanted = |it: &&SealedSegment| it.is_seal_complete || is_last(it.base);
        let sealed = self.sealed.iter().filter(|it| !it.is_log_durable).filter(is_wanted);
        let files = sealed.filter_map(|it| it.unflushed.map(|files| files.log));
        let has_bytes = is_last(self.active.base);
        let active = has_bytes.then_some(self.active.files.log);
        let files: SmallVec<[FileId; 4]> = files.chain(active).filter(is_open).collect();
        let mut steps: Steps = files.into_iter().map(|file| Step::Sync { file }).collect();
        if self.has_unsynced_name {
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        (self.end, steps)
    }

    pub(super) fn segments_synced(&mut self, target: Target) {
        for segment in &mut self.sealed {
            if segment.is_seal_complete && segment.next_base <= target.segment {
                segment.is_log_durable = true;
            }
        }
        // No `.log` was made since the directory's sync was planned.
        if target.segment == self.active.base && Position(0) < target.at {
            self.has_unsynced_name = false;
        }
        if self.synced.next < target.next {
            self.synced = target;
        }
        self.advance_ends();
    }

    /// After a resume: the journal may still have data of the log.
    pub(super) fn inherit_record(&mut self, before: &PartitionLog) {
        let Journaled { name, last, tail, .. } = before.journaled;
        self.journaled = Journaled { last, tail, ..Journaled::new(self.end, name) };
        for segment in &mut self.sealed {
            segment.last_record = last;
        }
    }
}

/// What records call the partition that lies in a directory.
pub(super) fn name_of(topic: TopicId, directory: &std::path::Path) -> Option<PartitionName> {
    let name = directory.file_name()?.to_str()?;
    let partition = PartitionDirectory::parse(name).ok()?.partition;
    Some(PartitionName { topic, partition })
}
