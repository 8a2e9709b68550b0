//! A log's side of the commit journal, the write-ahead log that all logs of a shard share.
//!
//! A small append is made durable by a journal *record* instead of a sync of its own file. The
//! record holds the batches exactly as they are in the `.log`. The segment files are written and
//! synced before the journal reuses the record's space ([`PartitionLog::sync_segments`]).
//!
//! After a crash, a *replay* copies the records to the segments. A replay knows a file only by its
//! name and a position, which leads to two rules:
//!
//! - A plan that creates or seals a file bypasses the journal, and syncs the file and its name. So
//!   if a record names a segment that is missing, the segment was deleted later.
//! - The offsets of a failed plan are assigned again only after an *abort entry* in the journal has
//!   cancelled the plan's data.

use std::collections::VecDeque;
use std::path::Path;

use super::append_plan::InFlight;
use super::route::{RecordState, Route};
use crate::disk::plan::Steps;
use crate::disk::{Plan, Step};
use crate::format::journal::{AbortEntry, Data, ENTRY_HEADER_BYTES, PartitionName, RecordBuilder};
use crate::format::names::PartitionDirectory;
use crate::log::partition::PartitionLog;
use crate::log::segments::boundaries::Target;
use crate::log::state::{Cause, LogState};
use crate::units::{Offset, Position, TopicId, usize_of};

/// A log's appends and aborts in the journal. Records are identified by their sequence numbers.
#[derive(Debug)]
pub(in crate::log) struct Journaled {
    /// The log's name in records. It is `None` if the directory is not named like a partition's.
    name: Option<PartitionName>,
    /// The journal's data from this offset on must be aborted before the offset is assigned again.
    abort_from: Option<Offset>,
    /// The record in flight that has an abort entry of this log, and the offset in that entry.
    abort_in_flight: Option<(u64, Offset)>,
    /// The targets of the appends in flight after the oldest one. Appends overlap only on
    /// [`Route::Journal`], and each has a record of its own.
    later_targets: VecDeque<Target>,
}

impl Journaled {
    /// Creates the state of a log whose batches are all in its files.
    pub fn new(name: Option<PartitionName>) -> Journaled {
        Journaled { name, abort_from: None, abort_in_flight: None, later_targets: VecDeque::new() }
    }
}

/// Lets a log add its batches to the record that is being built.
pub(in crate::log) struct OpenRecord<'a> {
    pub builder: &'a mut RecordBuilder,
    pub memory: &'a mut [u8],
    pub sequence: u64,
}

impl OpenRecord<'_> {
    /// Returns the record's sequence number.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Adds a data entry whose batches are the concatenation of `parts`.
    pub fn data<'p>(&mut self, data: Data<'_>, parts: impl Iterator<Item = &'p [u8]>) {
        self.builder.data(self.memory, data, parts);
    }
}

/// The outcome of a record's write, and the logs that wait for it.
#[derive(Debug, PartialEq, Eq)]
pub struct Written {
    /// The record's number.
    pub sequence: u64,
    /// The tail that the record carries.
    pub tail: u64,
    /// Whether the record and all earlier ones have reached the device.
    pub is_durable: bool,
    /// The logs with a data entry in the record.
    pub members: Vec<u32>,
    /// The logs with an abort entry in the record.
    pub aborts: Vec<u32>,
}

impl PartitionLog {
    /// The bytes that the staged batches would take in a journal record. Returns `None` if nothing
    /// is staged, or if a record cannot make the batches durable now.
    pub fn recordable_bytes(&self) -> Option<usize> {
        let can_plan =
            self.state == LogState::Serving && self.retry.is_none() && !self.has_steps_in_flight();
        let uses_journal = self.is_device_mode() && self.journaled.name.is_some();
        if !can_plan || !uses_journal {
            return None;
        }

        let seals_or_creates_file = !self.sealing.is_empty() || !self.active.is_log_present();
        let is_durable_so_far =
            !self.has_unsynced_name && self.cursors().durable_end == self.cursors().log_end;
        if seals_or_creates_file || !is_durable_so_far {
            return None;
        }

        let staged_bytes = usize_of(self.active.staged_bytes().0);
        (staged_bytes > 0).then_some(ENTRY_HEADER_BYTES + staged_bytes)
    }

    /// Copies the staged batches to `record`, which makes them durable.
    ///
    /// With `writes_behind` the batches stay in the write cache, and there is no plan. Otherwise
    /// the returned plan writes them to the segment, without a sync. The batches count as appended
    /// when that plan has completed and [`PartitionLog::complete_record`] has been called.
    pub(in crate::log) fn plan_journaled(
        &mut self,
        record: &mut OpenRecord<'_>,
        writes_behind: bool,
    ) -> Option<Plan> {
        assert!(self.recordable_bytes().is_some(), "there is something to record");
        self.copy_staged_to(record);

        if writes_behind {
            self.active.clear_staged();
            let target = self.active_target();
            if self.in_flight.is_some() {
                self.journaled.later_targets.push_back(target);
            } else {
                self.in_flight =
                    Some(InFlight::new(target, Route::Journal(RecordState::InFlightAlone)));
            }
            return None;
        }
        assert!(self.in_flight.is_none(), "only appends without a plan overlap");
        Some(self.plan_steps(Route::JournalAndWrite(RecordState::InFlightWithPlan)))
    }

    /// The log end, once the appends that are on their way only to the journal have completed.
    pub(super) fn recorded_end(&self) -> Target {
        match self.in_flight {
            Some(oldest) if !oldest.route.has_steps() => {
                self.journaled.later_targets.back().copied().unwrap_or(oldest.target)
            }
            Some(_) | None => self.boundaries.end(),
        }
    }

    /// Adds one entry with all staged batches to `record`.
    fn copy_staged_to(&mut self, record: &mut OpenRecord<'_>) {
        let end = self.recorded_end();
        let name = self.journaled.name.expect("checked before");
        let (cached_range, uncached_parts) = self.active.staged();
        assert_eq!((end.segment, end.at), (self.active.base, cached_range.start));

        let header = Data {
            name,
            epoch: self.leader_epoch,
            first: end.next,
            segment: end.segment,
            at: end.at,
            bytes: &[],
        };
        let cached = self.cache.newest_bytes(self.active.files.log, cached_range);
        let uncached = uncached_parts.iter().map(|part| &part[..]);
        record.data(header, cached.chain(uncached));
        self.journal_records.last = Some(record.sequence());
    }

    /// Whether a journal record makes the append plan in flight durable.
    pub fn is_journaled(&self) -> bool {
        self.in_flight.is_some_and(|in_flight| in_flight.route.record().is_some())
    }

    /// Takes the result of the record that covers the oldest append in flight. Returns the high
    /// watermark if it has moved.
    pub fn complete_record(&mut self, written: &Written) -> Option<Offset> {
        let old_high_watermark = self.cursors().high_watermark;
        let in_flight = self.in_flight.as_mut()?;
        let before = *in_flight;
        let record = in_flight.route.record_mut()?;

        let has_plan_completed = *record == RecordState::InFlightAlone;
        *record = if written.is_durable { RecordState::Written } else { RecordState::Lost };
        if in_flight.route == Route::Journal(RecordState::Written) && !before.is_given_up {
            self.note_record_boundary(before.target, written.sequence);
        }
        if has_plan_completed {
            self.in_flight_done();
            // The next append has the same route, and is given up if this one was.
            let next_target = self.journaled.later_targets.pop_front();
            self.in_flight = next_target.map(|target| InFlight { target, ..before });
        }
        self.high_watermark_if_moved(old_high_watermark)
    }

    /// Requests an abort entry for the journal's data after the log end. Called when a plan that
    /// the journal covers has failed, because the plan's offsets will be assigned again.
    pub(super) fn request_journal_abort(&mut self) {
        let log_end = self.cursors().log_end;
        let abort_from = match self.journaled.abort_from {
            Some(earlier_request) => earlier_request.min(log_end),
            None => log_end,
        };
        self.journaled.abort_from = Some(abort_from);
    }

    /// Requests an abort entry for all of the log's data in the journal. Called before a
    /// truncation, once the segment files are synced. An abort entry cancels only whole data
    /// entries, and one of them may span the truncation point, so all of them are cancelled.
    pub(in crate::log) fn abort_all_entries(&mut self) {
        assert!(self.cursors().next <= self.files_synced_end(), "nothing depends on the journal");
        self.journaled.abort_from = self.journal_records.has_live_data().then_some(Offset(0));
    }

    /// The log's name in the journal and in the file of durable points.
    pub fn name(&self) -> Option<PartitionName> {
        self.journaled.name
    }

    /// Tells the log the journal's tail: the first record that a replay would read.
    pub fn note_journal_tail(&mut self, tail: u64) {
        self.journal_records.tail = tail;
        if !self.journal_records.has_live_data() {
            self.journaled.abort_from = None;
        }
    }

    /// The abort entry that the log needs in the next record, if any.
    pub fn abort_wanted(&self) -> Option<AbortEntry> {
        if !self.journal_records.has_live_data() {
            return None;
        }
        let from = self.journaled.abort_from?;
        let name = self.journaled.name?;
        Some(AbortEntry { name, from })
    }

    /// Notes that this record has the entry from [`PartitionLog::abort_wanted`].
    pub fn abort_in_flight(&mut self, record: u64) {
        self.journaled.abort_in_flight = self.journaled.abort_from.map(|from| (record, from));
    }

    /// Whether a record in flight has an abort entry of this log.
    pub fn has_abort_in_flight(&self) -> bool {
        self.journaled.abort_in_flight.is_some()
    }

    /// Takes the result of the record with the log's abort entry. The request for an abort remains
    /// if the record is not durable, or if the request has changed in the meantime.
    pub fn abort_completed(&mut self, written: &Written) {
        // The entry may be one of the log that this log has replaced.
        let own = self.journaled.abort_in_flight.take_if(|(record, _)| *record == written.sequence);
        let Some((_, aborted_from)) = own else { return };
        if written.is_durable && self.journaled.abort_from == Some(aborted_from) {
            self.journaled.abort_from = None;
        }
    }

    /// Whether the journal still has data at offsets that would be assigned again after
    /// [`PartitionLog::resume`].
    pub fn awaits_abort(&self) -> bool {
        self.journaled.abort_from.is_some() && self.journal_records.has_live_data()
    }

    /// Requests a background sync of all batches that only the journal holds durably.
    pub fn sync_segments(&mut self) {
        self.housekeeping.wants_segment_sync = true;
        self.block_syncs.needs_remainder = true;
    }

    /// Whether a background sync of the segments is requested or in flight.
    pub fn is_syncing_segments(&self) -> bool {
        self.housekeeping.is_syncing_segments()
    }

    /// Whether the files can be synced. They cannot after a sync has failed, or after the log was
    /// closed or retired.
    pub fn can_sync_segments(&self) -> bool {
        match self.state {
            LogState::Serving | LogState::ReadOnly(_) => true,
            LogState::Offline(Cause::Write { .. }) => !self.is_closed_after_failure,
            LogState::Offline(Cause::Sync { .. } | Cause::Closed | Cause::Retired) => false,
        }
    }

    /// Returns the log end, and the steps that make the log durable up to it. The steps sync every
    /// `.log` that may have unsynced data, and the directory if a name is not durable.
    pub(super) fn segment_sync_steps(&self) -> (Target, Steps) {
        let end = self.boundaries.end();
        let has_last_batch = |base| base == end.segment && end.at > Position(0);
        let is_open = |file| !self.not_open.contains(&file);
        let mut steps = Steps::new();

        for segment in &self.sealed {
            // The segment of the log end may be sealed already, by a plan that has not completed.
            let needs_sync = segment.is_seal_complete || has_last_batch(segment.base);
            if needs_sync
                && !segment.is_log_durable
                && let Some(files) = segment.unflushed
                && is_open(files.log)
            {
                steps.push(Step::Sync { file: files.log });
            }
        }
        if has_last_batch(self.active.base) && is_open(self.active.files.log) {
            steps.push(Step::Sync { file: self.active.files.log });
        }
        if self.has_unsynced_name {
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        (end, steps)
    }

    /// Records that a background sync has made the segment files durable up to `target`.
    pub(in crate::log) fn segments_synced(&mut self, target: Target) {
        for segment in &mut self.sealed {
            if segment.is_seal_complete && segment.next_base <= target.segment {
                segment.is_log_durable = true;
            }
        }
        // If the sync has reached into the active segment, no `.log` was created after the sync of
        // the directory was planned.
        if target.segment == self.active.base && target.at > Position(0) {
            self.has_unsynced_name = false;
        }
        if target.next > self.boundaries.synced().next {
            self.boundaries.advance_synced(target);
        }
        self.advance_ends();
    }

    /// Takes over the journal state of `old_log`, which this log replaces, for example after a
    /// resume. The journal may still have data of the old log.
    pub(in crate::log) fn inherit_record(&mut self, old_log: &PartitionLog) {
        self.journaled = Journaled::new(old_log.journaled.name);
        self.journal_records = old_log.journal_records;
        for segment in &mut self.sealed {
            segment.last_record = old_log.journal_records.last;
        }
    }
}

/// The name that journal records use for the partition in `directory`. Returns `None` if the
/// directory is not named like a partition's.
pub(in crate::log) fn name_of(topic: TopicId, directory: &Path) -> Option<PartitionName> {
    let directory_name = directory.file_name()?.to_str()?;
    let partition = PartitionDirectory::parse(directory_name).ok()?.partition;
    Some(PartitionName { topic, partition })
}
