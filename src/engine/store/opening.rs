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
use crate::shard::losses::LossReport;
use crate::shard::recovery_checkpoints::RecoveryCheckpoints;
use crate::shard::{EngineError, PartitionSpec, now, writeback_errors};
use crate::units::{LeaderEpoch, Offset, PartitionId};

/// How a log's files were left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    New,
    Closed,
    Crashed,
}

/// Has the log's shard open it.
pub(super) fn start(log: &Log, config: &StoredConfig, history: History) -> Pending<()> {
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
        let opened = if history == History::New {
            engine.create(spec).await.map(|partition| (partition, Vec::new()))
        } else {
            let recovery = Recovery { checkpoints: shard.checkpoints.clone(), history, log_start };
            let work = move |disk: &mut PlainDisk, spec| recovery.run(disk, spec);
            engine.bring(spec, &engine.core.workers, work).await
        };
        let (partition, quarantined) = opened.map_err(Error::of_engine)?;
        shard.add(handle, partition, was_compacted, quarantined);
        Ok(())
    })
}

struct Recovery {
    checkpoints: Arc<RecoveryCheckpoints>,
    history: History,
    log_start: Offset,
}

impl Recovery {
    /// Checks the log from its newest recovery checkpoint on, and reports what is lost. Returns the
    /// log and its quarantined offsets.
    fn run(
        self,
        disk: &mut PlainDisk,
        spec: LogSpec,
    ) -> Result<(PartitionLog, Vec<Range<Offset>>), EngineError> {
        let name = PartitionName { topic: spec.topic_id, partition: PartitionId(0) };
        let points = self.checkpoints.found(name);
        let reached = self.checkpoints.reached(name);
        let clean = self.history == History::Closed;
        // A checkpoint does not apply once retention has changed the segments before it. This
        // offset spares them the check all the same.
        let synced = points.iter().map(|it| if it.is_indexed { it.next } else { it.segment });
        let recovery_point = synced.max();
        if !clean {
            writeback_errors::collect(&spec.directory, recovery_point);
        }
        let log_start = Some(self.log_start).filter(|it| Offset(0) < *it);
        let opening = Opening { clean, recovery_point, log_start, leader_epoch_bump: false };
        let tears_unacknowledged = !clean && spec.config.durability() == Durability::Device;
        let (mut log, report) =
            PartitionLog::open(disk, spec, OpenOptions::at(opening, &points), now())?;
        if report.is_lossy() {
            logger::error!(partition = %log.directory().display(), "{report}");
        }
        let last_epoch = log.epoch_of(report.log_end).unwrap_or(LeaderEpoch::NONE);
        let epoch = log.leader_epoch().max(last_epoch);
        let evidence = Evidence { tears_unacknowledged, point: reached, checkpoint: None };
        let losses = LossReport::after_recovery(&mut log, &report, evidence, Some(epoch));
        log.become_leader(losses.epoch().map_or(epoch, |it| it.max(epoch)), now());
        self.checkpoints.opened(name, Some(log.cursors().log_end) < reached)?;
        Ok((log, losses.quarantined()))
    }
}
