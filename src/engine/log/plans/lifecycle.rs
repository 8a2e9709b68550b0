//! The life cycle of a log: its creation, new settings, its closing at a clean stop, and its
//! retirement when its topic is deleted.

use std::collections::VecDeque;

use super::append_plan::InFlight;
use super::route::Route;
use crate::disk::plan::{Parts, Steps};
use crate::disk::{FileId, Lane, Place, Plan, Step};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::partition_metadata;
use crate::log::config::LogConfig;
use crate::log::partition::{LogParts, PartitionLog};
use crate::log::producers::Producers;
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::replication::high_watermark::Replication;
use crate::log::segments::boundaries::{Boundaries, Target};
use crate::log::segments::file_steps::place_of_directory;
use crate::log::segments::roll;
use crate::log::segments::segment::{
    ActiveSegment, Beginning, EndSnapshot, Planner, SegmentFiles, snapshot_steps,
};
use crate::log::spec::LogSpec;
use crate::log::state::{Cause, LogState};
use crate::units::{LeaderEpoch, Offset, Timestamp};

impl PartitionLog {
    /// Returns an empty log, and the plan that durably creates its directory and its first files.
    /// Batches may be appended before that plan has completed.
    pub fn create(spec: LogSpec, now: Timestamp) -> (PartitionLog, Plan) {
        let base = Offset(0);
        let file_id = |number| FileId { owner: spec.number, number };
        let files = SegmentFiles { log: file_id(0), index: file_id(1), time_index: file_id(2) };
        let jitter_ms = roll::jitter_ms(&spec.config, spec.jitter_seed, base);
        let beginning = Beginning { base, files, now, jitter_ms };
        let mut active = ActiveSegment::new(beginning, &spec.config);
        active.touch_indexes();

        let mut epochs = LeaderEpochs::default();
        epochs.assign(spec.leader_epoch, base);
        let parts = LogParts {
            boundaries: Boundaries::new(base, Target::base_of(base), base),
            sealed: VecDeque::new(),
            active,
            producers: Producers::default(),
            aborted: Vec::new(),
            snapshot: None,
            epochs,
            files: 3,
            now,
        };

        let mut log = PartitionLog::assemble(spec, parts);
        let steps = log.create_steps();
        log.in_flight = Some(InFlight::new(Target::base_of(base), Route::WriteAndSync));
        let plan = Plan { tag: log.tag(Lane::Append, 0), steps };
        (log, plan)
    }

    /// The steps that create the directory, `partition.metadata`, `leader-epoch-checkpoint` and the
    /// first segment, and that make them durable.
    fn create_steps(&mut self) -> Steps {
        let place = place_of_directory(&self.directory);
        let parent = place.directory.clone();
        let mut steps = Steps::new();
        steps.push(Step::CreateDirectory { place });
        let metadata = partition_metadata::print(self.topic_id).into_bytes();
        steps.extend(self.replace_steps(partition_metadata::FILE_NAME, metadata));
        steps.extend(self.epochs_steps());

        // One sync of the directory at the end suffices for all new names, so the earlier ones are
        // dropped. With `preallocate` they stay: if a power cut kept the preallocated `.log` but
        // lost the topic's id, the file would be mistaken for one that holds records.
        if !self.config.preallocate {
            steps.retain(|step| !matches!(step, Step::SyncDirectory { .. }));
        }
        let mut planner = Planner {
            directory: &self.directory,
            cache: &self.cache,
            steps,
            scratch: &mut self.scratch,
            spare: &mut self.spare,
            has_new_log: false,
        };
        // The segment is planned as for an append without a sync, since the syncs are added below.
        let is_synced = false;
        self.active.take_steps(&mut planner, is_synced);

        let mut steps = planner.steps;
        steps.push(Step::Sync { file: self.active.files.log });
        steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        steps.push(Step::SyncDirectory { directory: parent });
        steps
    }

    /// Returns the plan that opens the log's files through another `Disk` (the executor of plans)
    /// than the one that has just created or recovered the log. The files do not move. The caller
    /// handles the plan's result, and does not pass it to [`PartitionLog::complete`].
    pub fn move_in(&self) -> Plan {
        let files = self.active.files;
        assert!(self.open_files().eq(files.all()), "it has not been used yet");

        let place = |kind| self.place_of(SegmentFile::new(self.active.base, kind));
        let mut steps = Steps::new();
        steps.push(Step::Open { file: files.log, place: place(FileKind::Log) });
        steps.push(Step::Open { file: files.index, place: place(FileKind::Index) });
        steps.push(Step::Open { file: files.time_index, place: place(FileKind::TimeIndex) });

        // An empty write marks the `.log` as dirty. A `Disk` that closes files to free descriptors
        // then syncs this file first.
        let is_unsynced = self.cursors().durable_end < self.cursors().log_end;
        if is_unsynced {
            steps.push(Step::Write {
                file: files.log,
                at: self.boundaries.end().at,
                parts: Parts::new(),
            });
        }
        Plan { tag: self.tag(Lane::Append, 0), steps }
    }

    /// Returns the last plan of a clean stop. The plan writes the staged batches and the closing
    /// entry of the time index, trims the files to their contents, and syncs and closes them.
    /// Afterwards the log is offline, and its recovery point is the log end.
    ///
    /// For a log that is out of service, the plan only closes the files.
    ///
    /// # Panics
    /// While another plan of the log is in flight.
    pub fn close(&mut self, now: Timestamp) -> Plan {
        assert!(!self.is_in_flight(), "a plan is still under way");
        let is_serving = self.state == LogState::Serving;

        // A compaction in progress is abandoned first.
        let mut steps = self.drop_round();
        if is_serving {
            steps.extend(self.closing_steps());
        }
        steps.extend(self.open_files().map(|file| Step::Close { file }));
        // A log that is out of service may have no open file, but a disk takes no empty plan. This
        // step needs no space, and succeeds if the file is absent.
        if steps.is_empty() {
            steps.push(Step::Remove { place: self.room_check_place() });
        }

        let target = self.end_of_staged();
        self.last_sync = now;
        let route = if is_serving { Route::WriteAndSync } else { Route::Write };
        self.in_flight = Some(InFlight::new(target, route));
        self.is_closed_after_failure = !is_serving;
        self.state = match self.state {
            LogState::Serving => LogState::Offline(Cause::Closed),
            LogState::ReadOnly(cause) | LogState::Offline(cause) => LogState::Offline(cause),
        };
        Plan { tag: self.tag(Lane::Append, 0), steps }
    }

    /// The boundary after the last staged batch, or the log end if no batch is staged.
    fn end_of_staged(&self) -> Target {
        if self.cursors().next == self.boundaries.end().next {
            return self.boundaries.end();
        }
        self.active_target()
    }

    /// The steps that complete all files of a serving log and make them durable.
    fn closing_steps(&mut self) -> Steps {
        let snapshot = self.new_snapshot();
        self.number_aborted_files();
        let unsynced_extras = self.unsynced_extra_files();

        // Write everything that is outstanding, oldest segment first.
        let finishing = self.all_finishing_steps();
        let mut planner = Planner {
            directory: &self.directory,
            cache: &self.cache,
            steps: finishing,
            scratch: &mut self.scratch,
            spare: &mut self.spare,
            has_new_log: false,
        };
        for mut segment in self.sealing.drain(..) {
            segment.closing_steps(&mut planner);
        }
        self.active.closing_steps(&mut planner);
        let mut steps = planner.steps;

        // Sync the three files of every segment that is not flushed yet.
        let unflushed = self.sealed.iter().filter_map(|segment| segment.unflushed);
        for files in unflushed.chain([self.active.files]) {
            steps.extend(files.all().map(|file| Step::Sync { file }));
        }

        // Write and sync the remaining files, and then their names.
        if let Some(EndSnapshot { file, at, bytes }) = snapshot {
            let place = self.place_of(SegmentFile::new(at, FileKind::Snapshot));
            let [create, truncate, write, close] = snapshot_steps(file, place, bytes);
            steps.extend([create, truncate, write, Step::Sync { file }, close]);
        }
        for file in unsynced_extras {
            steps.extend(self.sync_steps(file));
        }
        if self.has_new_epochs {
            self.has_new_epochs = false;
            steps.extend(self.epochs_steps());
        }
        steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        steps
    }

    /// The `.snapshot` and `.txnindex` files that no flush of a segment has synced yet.
    fn unsynced_extra_files(&self) -> Vec<SegmentFile> {
        let mut files = Vec::new();
        for segment in &self.sealed {
            if segment.unflushed.is_none() {
                continue;
            }
            if self.has_snapshot(segment.next_base) {
                files.push(SegmentFile::new(segment.next_base, FileKind::Snapshot));
            }
            if segment.extras.txn_index {
                files.push(SegmentFile::new(segment.base, FileKind::TxnIndex));
            }
        }
        if self.active.extras.txn_index {
            files.push(SegmentFile::new(self.active.base, FileKind::TxnIndex));
        }
        files
    }

    /// Every file that the log has open.
    pub(in crate::log) fn open_files(&self) -> impl Iterator<Item = FileId> + use<> {
        let mut files = self.active.opened_files();
        for segment in &self.sealed {
            if let Some(log) = segment.log {
                files.push(log);
            }
            if let Some(unflushed) = segment.unflushed {
                files.extend([unflushed.index, unflushed.time_index]);
            }
        }
        files.extend(self.open_deleted_files());
        files.extend(&self.to_close);
        files.extend(self.cleaning.open_files());
        files.retain(|file| !self.not_open.contains(file));
        files.into_iter()
    }

    /// Returns the plan that removes the partition of a deleted topic from use. The plan closes the
    /// files and renames the directory to `renamed`, which must have the same parent. Afterwards
    /// the log is offline.
    ///
    /// # Panics
    /// While another plan of the log is in flight.
    pub fn retire(&mut self, renamed: Place) -> Plan {
        assert!(!self.is_in_flight(), "a plan is still under way");
        let from = place_of_directory(&self.directory);
        let parent = from.directory.clone();

        // `stop` notes the files that no plan has opened, so it must run before `open_files`.
        self.stop(LogState::Offline(Cause::Retired));
        let mut steps: Steps = self.open_files().map(|file| Step::Close { file }).collect();
        steps.push(Step::Rename { from, to: renamed });
        steps.push(Step::SyncDirectory { directory: parent });

        // The plan syncs no segment.
        self.in_flight = Some(InFlight::new(self.boundaries.end(), Route::Write));
        Plan { tag: self.tag(Lane::Append, 0), steps }
    }

    /// Replaces the settings. Existing segments keep the index size that they were created with.
    pub fn reconfigure(&mut self, config: LogConfig) {
        self.abort_if_changed(&config);
        self.config = config;
    }

    /// Whether an append plan, a housekeeping plan or a truncation is working on the log's files.
    /// Until that work has ended, the log may not be closed, retired or resumed.
    pub fn is_in_flight(&self) -> bool {
        self.in_flight.is_some() || self.housekeeping.is_in_flight() || self.is_being_cut()
    }

    /// Like [`PartitionLog::create`], for a replica. A replica takes its leader epochs from its
    /// batches, so its list of epochs starts empty.
    pub fn create_replica(spec: LogSpec, now: Timestamp) -> (PartitionLog, Plan) {
        let epoch = spec.leader_epoch;
        let spec = LogSpec { leader_epoch: LeaderEpoch::NONE, ..spec };
        let (mut log, plan) = PartitionLog::create(spec, now);
        log.leader_epoch = epoch;
        log.replication = Some(Replication::new(log.boundaries.end(), log.boundaries.end()));
        (log, plan)
    }

    /// Takes the log out of service for good, without touching its folder. Returns the open files,
    /// which the caller has to close.
    ///
    /// # Panics
    /// While a plan of the log is in flight.
    pub fn abandon(&mut self) -> Vec<FileId> {
        assert!(!self.is_in_flight(), "a plan is still under way");
        self.stop(LogState::Offline(Cause::Retired));
        self.open_files().collect()
    }
}
