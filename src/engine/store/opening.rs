//! Opening or creating the partition of one log, without blocking its shard.
//!
//! A server gives lost offsets out again, and its consumers notice that by the leader epoch. The
//! readers of a store see no epochs. So a log that ends earlier than it is known to have ended goes
//! on in a new segment after the lost offsets, and reading those gives [`Error::Damaged`].

use std::io;
use std::ops::Range;
use std::sync::Arc;

use rustix::io::Errno;

use super::directory::ConfigFile;
use super::open_log::OpenLog;
use super::{Error, Log, Pending};
use crate::disk::plain::PlainDisk;
use crate::disk::{Disk, fs, reserve};
use crate::format::journal::PartitionName;
use crate::format::loss_report;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::store_files::StoredConfig;
use crate::log::recovery::Gap;
use crate::log::{LogSpec, OpenOptions, Opening, PartitionLog};
use crate::logger;
use crate::shard::directory::{DurablePoints, LastStop, LossReport, Recovered};
use crate::shard::{EngineError, PartitionSpec, now};
use crate::units::{LeaderEpoch, Offset, PartitionId};

/// The knowledge of an existing log that comes from the root of the directory.
#[derive(Clone)]
pub(super) struct LastRun {
    pub stop: LastStop,
    pub points: Arc<DurablePoints>,
    /// The log's end according to a journal that could not be replayed.
    pub journaled_end: Option<Offset>,
}

/// Asks the log's shard to create the log.
pub(super) fn create(log: &Log, config: &Arc<ConfigFile>) -> Pending<()> {
    let handle = log.clone();
    let config = config.clone();
    log.queue().call(move |shard| async move {
        let partition =
            shard.engine.create(spec_of(&handle, &config)).await.map_err(Error::from_engine)?;
        shard.add(OpenLog::new(handle, partition, config, Vec::new())).await;
        Ok(())
    })
}

/// Asks the log's shard to open the log.
pub(super) fn open(log: &Log, config: &Arc<ConfigFile>, last_run: LastRun) -> Pending<()> {
    let handle = log.clone();
    let config = config.clone();
    let stored = config.get();
    log.queue().call(move |shard| async move {
        let work = move |disk: &mut PlainDisk, spec| recover(disk, spec, &stored, &last_run);
        let opened =
            shard.engine.open_on_worker(spec_of(&handle, &config), &shard.openers, work).await;
        let (partition, holes) = opened.map_err(Error::from_engine)?;
        shard.add(OpenLog::new(handle, partition, config, holes)).await;
        Ok(())
    })
}

fn spec_of(log: &Log, config: &ConfigFile) -> PartitionSpec {
    PartitionSpec {
        topic: log.topic().clone(),
        partition: PartitionId(0),
        topic_id: log.id(),
        config: config.options().to_log_config(),
        leader_epoch: LeaderEpoch(0),
    }
}

/// Checks the log from its newest durable point on, and reports what is lost. Returns the log, and
/// the lost offsets that are in no segment. This runs on a worker thread.
fn recover(
    disk: &mut PlainDisk,
    spec: LogSpec,
    stored: &StoredConfig,
    last_run: &LastRun,
) -> Result<(PartitionLog, Vec<Range<Offset>>), EngineError> {
    let name = PartitionName { topic: spec.topic_id, partition: PartitionId(0) };
    let log_start = Some(stored.log_start).filter(|start| *start > Offset(0));
    let compacted_to = if stored.was_compacted { Offset::MAX } else { Offset(0) };
    let points = last_run.points.found(name);
    // Recovery cannot resume at a point once retention has changed the earlier segments. So the
    // points also yield a recovery point, before which no segment is checked. A point whose indexes
    // were not synced counts only up to the start of its segment.
    let recovery_point =
        points.iter().map(|point| if point.is_indexed { point.next } else { point.segment }).max();
    let clean = last_run.stop == LastStop::Clean;
    let opening = Opening { clean, recovery_point, log_start, leader_epoch_bump: false };
    let options = OpenOptions { compacted_to, ..OpenOptions::at(opening, &points) };
    let mut recovered = Recovered::open(disk, spec.clone(), options)?;
    recovered.confirm_epochs(disk);
    log_findings(&recovered, clean);

    // The loss report also has the findings of a repair, and of an opening that was killed.
    let reported_end = LossReport::load(&spec.directory).furthest_offset();
    // A restored store has no points. A batch that was cut short had at least one offset.
    let report = &recovered.report;
    let is_cut = report.truncated.last().is_some_and(|tail| tail.segment == report.active);
    let cut_end = (clean && is_cut && points.is_empty()).then_some(report.log_end + 1);
    let known_end = [last_run.points.reached(name), last_run.journaled_end, reported_end, cut_end]
        .into_iter()
        .flatten()
        .max();
    let lost_end = known_end.filter(|end| recovered.report.log_end < *end);
    if let Some(end) = lost_end {
        skip_to(disk, recovered, end, last_run.stop)?;
        let closed = Opening { clean: true, recovery_point: None, ..opening };
        let options = OpenOptions { compacted_to, ..OpenOptions::new(closed) };
        recovered = Recovered::open(disk, spec, options)?;
        recovered.adopt_last_epoch();
    }

    let losses = recovered.report_losses(last_run.stop);
    recovered.lead(last_run.stop, &losses);
    last_run.points.opened(name, lost_end.is_some())?;
    Ok((recovered.log, losses.holes()))
}

fn log_findings(Recovered { log, report, .. }: &Recovered, was_clean: bool) {
    let partition = log.directory().display();
    if report.is_lossy() {
        logger::error!(%partition, "{report}");
    } else if was_clean && report.is_uneventful() && log.has_other_segments_than_its_point() {
        logger::warn!(%partition, "segments were removed or changed since the store was closed");
    }
}

/// Reports the offsets up to `end` as missing, closes the log, and adds an empty segment at `end`.
fn skip_to(
    disk: &mut PlainDisk,
    mut recovered: Recovered,
    end: Offset,
    last_stop: LastStop,
) -> Result<(), EngineError> {
    // A truncation in the report would say that the offsets are given out again.
    let report = &mut recovered.report;
    report.truncated.clear();
    report.gaps.push(Gap { from: report.log_end, to: end });
    report.log_end = end;
    recovered.report_losses(last_stop);

    let directory = recovered.log.directory().to_path_buf();
    // In a compacted log, only the report tells these offsets from a harmless gap.
    if LossReport::load(&directory).furthest_offset() < Some(end) {
        let error = if reserve::is_full(&directory) {
            io::Error::from(Errno::NOSPC)
        } else {
            io::Error::other("lost records cannot be noted here; free some space")
        };
        return Err(EngineError::Directory { path: directory.join(loss_report::FILE_NAME), error });
    }
    if let Err(failure) = disk.run(recovered.log.close(now())).result {
        return Err(EngineError::Disk { directory, error: failure.error });
    }
    let path = directory.join(SegmentFile::new(end, FileKind::Log).to_string());
    let created = fs::create_new(&path).and_then(|file| file.sync_all());
    let synced = created.and_then(|()| fs::sync_directory(&directory));
    synced.map_err(|error| EngineError::Directory { path, error })
}
