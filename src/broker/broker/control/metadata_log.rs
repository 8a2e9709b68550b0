//! `__cluster_metadata-0`: the partition that keeps topics, ids and configs as KRaft records.
//!
//! An ordinary partition of shard 0's engine, always in the device mode. What belongs together is
//! one batch, so that a crash leaves all of it or nothing. Snapshots take the place of its front.

mod state;

pub(crate) mod snapshot_files;

mod replay;

mod snapshots;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use replay::Replay;
pub(super) use replay::formatted_users;
use snapshots::Snapshots;
pub use state::State;
pub use state::settings_records;

use crate::broker::control::log_loader::tell;
use crate::broker::files::directory::DirectoryError;
use crate::broker::files::metadata_segments;
use crate::broker::metadata::image::{Image, ImageError};
use crate::broker::state::Shared;
use crate::broker::state::commands::Opened;
use crate::config::MetadataLogConfig;
use crate::disk::plain::PlainDisk;
use crate::disk::reserve::{Loan, Need, Reserve};
use crate::format::batch::{Codec, RecordBatch};
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::journal::PartitionName;
use crate::format::kraft::{KraftError, MetadataRecord};
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::loss_report::LossKind;
use crate::format::names::{CLUSTER_METADATA, FileKind, SegmentFile, TopicName};
use crate::format::record::{BatchBuilder, NewRecord};
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::fs;
use crate::internals::losses::LossReport;
use crate::internals::writeback_errors;
use crate::log::config::{CleanupPolicy, Durability};
use crate::log::recovery::Evidence;
use crate::log::{
    AppendError, LogConfig, LogSpec, OpenError, OpenOptions, Opening, PartitionLog, RecoveryReport,
};
use crate::logger;
use crate::shard::{Engine, EngineError, Partition, PartitionSpec, ReadError, now};
use crate::units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp};

/// Largest batch of the metadata log: a topic of the most partitions with all its configs fits.
const BATCH_BYTES_MAX: ByteCount = ByteCount(8 << 20);

const PARTITION: PartitionId = PartitionId(0);
const NAME: PartitionName = PartitionName { topic: CLUSTER_METADATA_ID, partition: PARTITION };

/// Why the metadata can't be had.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// The log can't be opened or made.
    #[error("{CLUSTER_METADATA}-0: {0}")]
    Engine(#[from] EngineError),
    /// The log can't be read.
    #[error("{CLUSTER_METADATA}-0: {0}{remedy}", remedy = .0.remedy())]
    Read(#[from] ReadError),
    /// The log can't be written.
    #[error("{CLUSTER_METADATA}-0: {0}")]
    Append(#[from] AppendError),
    /// A batch whose records can't be read.
    #[error("{CLUSTER_METADATA}-0: the batch at offset {offset} is damaged: {error}")]
    Batch {
        /// Its first offset.
        offset: i64,
        /// What is wrong with it.
        error: String,
    },
    /// A record that this broker doesn't understand.
    #[error(
        "{CLUSTER_METADATA}-0: record {offset}: {error}; the log was written by another or a newer \
         broker"
    )]
    Record {
        /// Its offset.
        offset: i64,
        /// What is wrong with it.
        error: KraftError,
    },
    /// A snapshot can't be read, or the segment after it can't be made.
    #[error("{}: {error}", .path.display())]
    Snapshot {
        /// Which one.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
    /// The front of the log is gone, and so is what it said.
    #[error(
        "{CLUSTER_METADATA}-0 begins at offset {start}, and no snapshot reaches that far{damaged}; \
         restore its .checkpoint files or the folder. An older folder takes back later changes, \
         and its retention may delete records, so copy the directory first. Without a backup, move \
         the folder away and take the topics over anew (docs/backup.md); ACLs, users, quotas and \
         configs are gone then"
    )]
    NoSnapshot {
        /// First offset of the log.
        start: Offset,
        /// Names the snapshots that are damaged, as a part of the message.
        damaged: String,
    },
    /// The log has other changes than those that a journal has; with advice.
    #[error("{0}")]
    Conflict(String),
    /// The directory can't be marked as in use.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A record that contradicts those before it.
    #[error(
        "{CLUSTER_METADATA}-0: record {offset}: {error}; if some are lost, run `uringlog repair`"
    )]
    Image {
        /// Its offset.
        offset: i64,
        /// What is wrong with it.
        error: ImageError,
    },
}

/// The log, and what it says.
pub struct MetadataLog {
    partition: Partition,
    /// What is durable.
    state: State,
    snapshots: Snapshots,
    reserve: Arc<Reserve>,
}

impl MetadataLog {
    /// Opens the log and replays it, or makes it. Says what opening it found. The clean marker
    /// goes in between: a log that is refused leaves the directory as clean as it was, and from
    /// the first write on a stop counts as a crash.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub async fn open(
        engine: &Engine,
        shared: &Arc<Shared>,
    ) -> Result<(MetadataLog, Option<Opened>), MetadataError> {
        refuse_conflict(shared)?;
        let topic = TopicName::cluster_metadata();
        let settings = shared.config.metadata_log;
        let key = (topic, PARTITION);
        let spec = partition_spec(config(&settings));
        let begin = || {
            let shared = shared.clone();
            engine.spawn_blocking(move || shared.log_dir().root.begin())
        };
        let last_run = shared.log_dir().startup_state();
        let clean = last_run.was_clean;
        let point = last_run.points.reached(NAME);
        let has_records = shared.log_dir().root.metadata_log()?.is_some_and(|it| it.has_records);
        let directory = shared.log_dir().path().join(format!("{CLUSTER_METADATA}-0"));
        let mut replay = engine.spawn_blocking(move || prepare(&directory, clean)).await?;
        let SnapshotId { end, epoch } = replay.snapshot.unwrap_or_default();
        // A snapshot shows how far the log was synced, too.
        let reached = point.max(Some(end).filter(|it| Offset(0) < *it));
        let (partition, report) = if has_records || Offset(0) < end {
            // It is not in the checkpoint files, as in Kafka, so an unclean start scans all of it.
            let opening = Opening { clean, ..Opening::UNKNOWN };
            let synced = reached.unwrap_or(Offset(0));
            let open =
                move |disk: &mut PlainDisk, spec| open_up_to(disk, spec, opening, synced, end);
            let (partition, report) = engine.bring(spec, &engine.core().workers, open).await?;
            tell(&key, &report);
            // Batches never carry an epoch below those before them, which may be Kafka's.
            partition.become_leader(partition.epoch_of(partition.cursors().next).max(epoch));
            (partition, Some(report))
        } else {
            begin().await?;
            (engine.create(spec).await?, None)
        };
        // Kafka appends to this log before it finds the folder that makes it refuse the directory.
        partition.write_through();
        partition.prioritize();
        // A skipped change may be an ACL, so that is left to `repair` and its operator.
        partition.refuse_damage();
        let reserve = shared.log_dir().reserve.clone();
        let pause_ms = shared.config.loss_pause_ms;
        let evidence = Evidence { tears_unacknowledged: !clean, point: reached, checkpoint: None };
        let shared = shared.clone();
        let found = report.clone().unwrap_or_default();
        let directory = partition.directory().to_path_buf();
        let reporting = move || report_losses(&shared, &directory, &found, evidence);
        let losses = engine.spawn_blocking(reporting).await.map_err(EngineError::from)?;
        losses.tally().count(&engine.core().stats);
        let bytes = replay.snapshot_bytes;
        let items = snapshots::items(&replay.state.image);
        let mut snapshots = Snapshots::new(engine, &partition, settings, bytes, items);
        let (before, after) = replay.take_log(&partition, losses.newest().is_some()).await?;
        snapshots.replayed(before, after);
        let Replay { mut state, damaged, mended, put_off, .. } = replay;
        if !damaged.is_empty() || report.as_ref().is_some_and(|it| it.log_end < end) {
            snapshots.want();
        }
        damaged
            .into_iter()
            .chain(mended)
            .for_each(|it| partition.cell().log_mut().note_mismatch(it));
        state.image.keep_all_until = losses.newest().and_then(|it| keep_all_until(it, pause_ms));
        begin().await?;
        let mut log = MetadataLog { partition, state, snapshots, reserve };
        log.allocate(ByteCount(0));
        if put_off.is_some() {
            // As Kafka's controller: what follows must not count as part of it.
            log.write(&[vec![MetadataRecord::Abort]]).await?;
        }
        Ok((log, report.map(|it| (key, it))))
    }

    /// Whether a recovery or a repair has ever cut it.
    pub fn has_losses(&self) -> bool {
        fs::exists(self.partition.directory().join(crate::format::loss_report::FILE_NAME))
    }

    /// What is durable.
    pub fn image(&self) -> &Image {
        &self.state.image
    }

    /// Writes records, one batch for each group, and waits until they are durable. Then, and only
    /// then, the image says so too.
    ///
    /// # Errors
    /// [`MetadataError`]: nothing has changed. After a failed write the log stays offline until the
    /// next start, which finds out what the file holds; on a full disk, until there is space.
    pub async fn write(&mut self, groups: &[Vec<MetadataRecord>]) -> Result<(), MetadataError> {
        let mut image = self.state.image.clone();
        let offset = self.partition.cursors().next.to_wire();
        for record in groups.iter().flatten() {
            image.apply(record).map_err(|error| MetadataError::Image { offset, error })?;
        }
        let first = batches(groups)?;
        let bytes = ByteCount(first.iter().map(|it| it.size().0).sum());
        let mut loan = self.allocate(bytes);
        let mut appended = self.append(first).await;
        while matches!(appended, Err(AppendError::NoSpace { .. }))
            && self.partition.make_room(bytes, &mut loan).await
        {
            appended = self.append(batches(groups)?).await;
        }
        appended?;
        self.state.image = image;
        let registrations = Arc::make_mut(&mut self.state.registrations);
        for record in groups.iter().flatten() {
            registrations.apply(record, &record.encode()).expect("it was encoded just now");
        }
        self.snapshots.add(bytes);
        Ok(())
    }

    /// Deleting a topic or lowering its retention takes a record here, so the blocks for the next
    /// ones are allocated before the disk is full, or else from the reserve.
    fn allocate(&self, bytes: ByteCount) -> Loan {
        let mut loan = self.reserve.loan(Need::Freeing, "a change of metadata");
        if self.reserve.is_wanted() {
            self.partition.allocate_headroom(bytes, &mut loan);
        }
        loan
    }

    /// The batches go in one plan, so all of them are appended or none.
    async fn append(&self, batches: Vec<RecordBatch>) -> Result<(), AppendError> {
        let mut due = None;
        for batch in batches {
            due = Some(self.partition.append(batch)?.due);
        }
        match due {
            Some(due) => self.partition.wait_for_high_watermark(due).await,
            None => Ok(()),
        }
    }

    /// The next version of the image, to be published.
    pub fn next_version(&mut self) -> Image {
        self.state.image.version += 1;
        self.state.image.log_end = self.partition.cursors().high_watermark;
        self.state.image.clone()
    }

    /// See [`Image::forget_deleted`].
    pub fn forget_deleted(&mut self) {
        self.state.image.forget_deleted();
    }

    /// Whether [`MetadataLog::begin_snapshot`] should be called.
    pub fn is_snapshot_due(&self) -> bool {
        self.snapshots.is_due(&self.state.image)
    }

    /// Waits until that may have changed. It may be cancelled.
    pub async fn await_snapshots(&mut self) {
        self.snapshots.wait(&self.state.image).await;
    }

    /// Has a snapshot written in the background, or postpones it.
    pub async fn begin_snapshot(&mut self) {
        if !self.snapshots.roll().await {
            return;
        }
        // Not at the reserve's cost. The segment's file is made with this record.
        if let Err(error) = self.append(vec![batch(&[MetadataRecord::NoOp])]).await {
            logger::warn!("{CLUSTER_METADATA}-0: its snapshot is postponed: {error}");
            return;
        }
        self.allocate(ByteCount(0));
        self.snapshots.begin(self.state.clone());
    }
}

fn partition_spec(config: LogConfig) -> PartitionSpec {
    PartitionSpec {
        topic: TopicName::cluster_metadata(),
        partition: PARTITION,
        topic_id: CLUSTER_METADATA_ID,
        config,
        leader_epoch: LeaderEpoch(0),
    }
}

fn refuse_conflict(shared: &Shared) -> Result<(), MetadataError> {
    let conflict = shared.log_dir().startup_state().conflict(NAME);
    conflict.map_or(Ok(()), |it| Err(MetadataError::Conflict(it.with_advice())))
}

/// Reads the newest snapshot, and turns flipped bits back in the segments that will be read: after
/// a crash all of them. Blocks.
fn prepare(directory: &Path, is_clean: bool) -> Result<Replay, MetadataError> {
    if !is_clean {
        writeback_errors::collect(directory, None);
    }
    let mut replay = Replay::of_snapshot(directory)?;
    let from = replay.snapshot.filter(|_| is_clean).map_or(Offset(0), |it| it.end);
    replay.mended = metadata_segments::mend(directory, from);
    Ok(replay)
}

/// Opens the log. If it has lost its end and a snapshot has not, it goes on at the snapshot's
/// `end`: records before that offset would never be replayed.
fn open_up_to(
    disk: &mut PlainDisk,
    spec: LogSpec,
    opening: Opening,
    synced: Offset,
    end: Offset,
) -> Result<(PartitionLog, RecoveryReport), MetadataError> {
    let options = OpenOptions { synced, ..OpenOptions::new(opening) };
    let opened = PartitionLog::open(disk, spec.clone(), options, now());
    let (log, report) = opened.map_err(EngineError::from)?;
    if end <= report.log_end {
        return Ok((log, report));
    }
    let path = spec.directory.join(SegmentFile::new(end, FileKind::Log).to_string());
    fs::create_new(&path).map_err(|error| MetadataError::Snapshot { path, error })?;
    // The disk still has the files of the first opening.
    *disk = writeback_errors::recovery_disk(usize::MAX, None);
    let (log, _) =
        PartitionLog::open(disk, spec, OpenOptions::SALVAGE, now()).map_err(EngineError::from)?;
    Ok((log, report))
}

/// Blocks.
fn report_losses(
    shared: &Shared,
    directory: &Path,
    found: &RecoveryReport,
    evidence: Evidence,
) -> Result<LossReport, OpenError> {
    let mut losses = LossReport::load(directory);
    losses.add_recovered(found, evidence, None);
    if losses.added().any(|it| it.kind != LossKind::Torn) {
        logger::error!(
            "{CLUSTER_METADATA}-0 has lost changes. Clients may have more rights than before: \
             check ACLs, users and quotas, and also topics and configs"
        );
    }
    let is_short = Some(found.log_end) < evidence.point;
    shared.log_dir().startup_state().points.opened(NAME, is_short).map(|()| losses)
}

/// The lost change may be the config that kept a topic's records.
fn keep_all_until(lost: Timestamp, pause_ms: u64) -> Option<Timestamp> {
    let until = Timestamp(lost.min(now()).0.saturating_add_unsigned(pause_ms));
    (now() < until).then_some(until).inspect(|_| {
        logger::warn!(
            "changes of topics, configs or ACLs are lost, so metadata snapshots, retention and \
             compaction pause for {} s. Check them; uringlog.metadata.loss.pause.ms=0 ends the \
             pause",
            (until.0 - now().0) / 1000
        );
    })
}

/// Segments go when the log start has passed them, which only a snapshot brings about.
fn config(settings: &MetadataLogConfig) -> LogConfig {
    LogConfig {
        segment_bytes: settings.segment_bytes.max(BATCH_BYTES_MAX),
        segment_ms: settings.segment_ms,
        file_delete_delay_ms: 0,
        retention_ms: None,
        retention_bytes: None,
        cleanup_policy: CleanupPolicy { delete: false, compact: false },
        batch_bytes_max: BATCH_BYTES_MAX,
        ..LogConfig::defaults(Durability::Device)
    }
}

/// One time for all: Kafka's controller doesn't start on a batch whose records differ in theirs
/// (`RecordsIterator`).
fn batch(records: &[MetadataRecord]) -> RecordBatch {
    let mut builder = BatchBuilder::new(Codec::None);
    let time = now();
    for record in records {
        builder.push(&NewRecord::value(time, &record.encode()));
    }
    builder.build()
}

/// The batches of these groups, if the log takes all of them: one that was appended can't be taken
/// back.
fn batches(groups: &[Vec<MetadataRecord>]) -> Result<Vec<RecordBatch>, AppendError> {
    let batches = groups.iter().filter(|group| !group.is_empty()).map(|group| batch(group));
    let batches: Vec<RecordBatch> = batches.collect();
    let limit = BATCH_BYTES_MAX;
    match batches.iter().map(RecordBatch::size).find(|size| limit < *size) {
        Some(size) => Err(AppendError::MessageTooLarge { size, limit }),
        None => Ok(batches),
    }
}

/// Where the log ends, for the log line at the start.
pub fn end(log: &MetadataLog) -> Offset {
    log.partition.cursors().high_watermark
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_is_too_large_stops_those_before_it() {
        let group =
            |bytes| vec![MetadataRecord::FeatureLevel { name: "x".repeat(bytes), level: 1 }];
        let made = batches(&[group(1), Vec::new(), group(2)]).expect("small");
        assert_eq!(made.len(), 2);
        let refused = batches(&[group(1), group(9 << 20)]).map(|made| made.len());
        assert!(matches!(refused, Err(AppendError::MessageTooLarge { .. })), "{refused:?}");
    }
}
