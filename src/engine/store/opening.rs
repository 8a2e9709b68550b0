//! Opening or creating the partition of one log, without blocking its shard.

use std::ops::Range;
use std::sync::Arc;

use super::{Error, Log, Pending};
use crate::disk::plain::PlainDisk;
use crate::format::journal::PartitionName;
use crate::format::store::StoredConfig;
use crate::log::recovery::Evidence;
use crate::log::{Durability, LogSpec, OpenOptions, Opening, PartitionLog};
use crate::logger;
use crate::shard::durable_points::DurablePoints;
use crate::shard::losses::LossReport;
use crate::shard::{EngineError, PartitionSpec, now, writeback_errors};
use crate::units::{LeaderEpoch, Offset, PartitionId};

/// The state of a log's files before the log is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PriorState {
    /// The files do not exist yet.
    New,
    /// The store was closed cleanly.
    Closed,
    /// The store was not closed cleanly, so the files need recovery.
    Crashed,
}

/// Asks the log's shard to open or create the log.
pub(super) fn start(log: &Log, config: &StoredConfig, prior_state: PriorState) -> Pending<()> {
    let spec = PartitionSpec {
        topic: log.topic().clone(),
        partition: PartitionId(0),
        topic_id: log.id(),
        config: log.options().to_log_config(),
        leader_epoch: LeaderEpoch(0),
    };
    let handle = log.clone();
    let log_start = config.log_start;
    let was_compacted = config.was_compacted;

    log.queue().call(move |shard| async move {
        let engine = &shard.engine;
        let result = if prior_state == PriorState::New {
            engine.create(spec).await.map(|partition| (partition, Vec::new()))
        } else {
            let checkpoints = shard.directory.durable_points().clone();
            let recovery = Recovery { checkpoints, prior_state, log_start };
            let recover = move |disk: &mut PlainDisk, spec| recovery.run(disk, spec);
            engine.open_on_worker(spec, &engine.core.workers, recover).await
        };
        let (partition, quarantined) = result.map_err(Error::from_engine)?;
        shard.add(handle, partition, was_compacted, quarantined);
        Ok(())
    })
}

/// The blocking part of opening an existing log, which runs on a worker thread.
struct Recovery {
    checkpoints: Arc<DurablePoints>,
    prior_state: PriorState,
    log_start: Offset,
}

impl Recovery {
    /// Checks the log from its newest recovery checkpoint on, and reports what is lost. Returns the
    /// log and its *quarantined* offsets, whose damaged batches were moved out of the segments.
    fn run(
        self,
        disk: &mut PlainDisk,
        spec: LogSpec,
    ) -> Result<(PartitionLog, Vec<Range<Offset>>), EngineError> {
        let name = PartitionName { topic: spec.topic_id, partition: PartitionId(0) };
        let checkpoints = self.checkpoints.found(name);
        let checkpointed_end = self.checkpoints.reached(name);
        let clean = self.prior_state == PriorState::Closed;

        // Recovery cannot resume at a checkpoint once retention has changed the earlier segments.
        // So the checkpoints also yield a recovery point, before which no segment is checked. A
        // checkpoint whose indexes were not synced counts only up to the start of its segment.
        let recovery_point = checkpoints
            .iter()
            .map(|point| if point.is_indexed { point.next } else { point.segment })
            .max();
        if !clean {
            writeback_errors::collect(&spec.directory, recovery_point);
        }

        let log_start = (self.log_start > Offset(0)).then_some(self.log_start);
        let opening = Opening { clean, recovery_point, log_start, leader_epoch_bump: false };
        // In the device mode a crash can tear only writes that were never acknowledged.
        let tears_unacknowledged = !clean && spec.config.durability() == Durability::Device;
        let options = OpenOptions::at(opening, &checkpoints);
        let (mut log, report) = PartitionLog::open(disk, spec, options, now())?;
        if report.is_lossy() {
            logger::error!(partition = %log.directory().display(), "{report}");
        }

        // The log resumes in the highest of three leader epochs: its current one, that of its last
        // batch, and the one that its loss report requires.
        let last_epoch = log.epoch_of(report.log_end).unwrap_or(LeaderEpoch::NONE);
        let epoch = log.leader_epoch().max(last_epoch);
        // `checkpoint` stands for Kafka's checkpoint of recovery points, which is not used here.
        let evidence = Evidence { tears_unacknowledged, point: checkpointed_end, checkpoint: None };
        let losses = LossReport::after_recovery(&mut log, &report, evidence, Some(epoch));
        let leader_epoch = losses.epoch().unwrap_or(epoch).max(epoch);
        log.become_leader(leader_epoch, now());

        let log_end = log.cursors().log_end;
        let ends_before_checkpoint = checkpointed_end.is_some_and(|end| log_end < end);
        self.checkpoints.opened(name, ends_before_checkpoint)?;
        Ok((log, losses.quarantined()))
    }
}
