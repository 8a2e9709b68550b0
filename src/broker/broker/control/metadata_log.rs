//! `__cluster_metadata-0`: the partition that keeps topics, ids and configs as KRaft records.
//!
//! It is an ordinary partition of shard 0's engine, and always has the durability mode `device`.
//! Records that belong together are in one batch, so that a crash leaves all of them or none.
//! Snapshots replace the log's oldest segments.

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

use crate::broker::control::log_loader::log_recovery;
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

/// The largest batch of the metadata log. A topic with the most partitions and all its configs
/// fits.
const BATCH_BYTES_MAX: ByteCount = ByteCount(8 << 20);

const PARTITION: PartitionId = PartitionId(0);
const NAME: PartitionName = PartitionName { topic: CLUSTER_METADATA_ID, partition: PARTITION };

/// The errors of the metadata log.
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
        /// The batch's first offset.
        offset: i64,
        /// The damage.
        error: String,
    },
    /// A record that this broker doesn't understand.
    #[error(
        "{CLUSTER_METADATA}-0: record {offset}: {error}; the log was written by another or a newer \
         broker"
    )]
    Record {
        /// The record's offset.
        offset: i64,
        /// The decoding error.
        error: KraftError,
    },
    /// A snapshot can't be read, or the segment after it can't be made.
    #[error("{}: {error}", .path.display())]
    Snapshot {
        /// The file or its folder.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// The log's first records are gone, and no snapshot has their content.
    #[error(
        "{CLUSTER_METADATA}-0 begins at offset {start}, and no snapshot reaches that far{damaged}; \
         restore its .checkpoint files or the folder. An older folder takes back later changes, \
         and its retention may delete records, so copy the directory first. Without a backup, move \
         the folder away and take the topics over anew (docs/troubleshooting.md); ACLs, users, \
         quotas and configs are gone then"
    )]
    NoSnapshot {
        /// First offset of the log.
        start: Offset,
        /// Names the snapshots that are damaged, as a part of the message.
        damaged: String,
    },
    /// The log and a commit journal contradict each other. The message includes advice.
    #[error("{0}")]
    Conflict(String),
    /// The directory can't be marked as in use.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A record that contradicts those before it.
    #[error(
        "{CLUSTER_METADATA}-0: record {offset}: {error}; if some are lost, run `uringlog repair \
         DIR --in-place`"
    )]
    Image {
        /// The record's offset.
        offset: i64,
        /// The contradiction.
        error: ImageError,
    },
}

/// The metadata log, and the state that its records describe.
pub struct MetadataLog {
    partition: Partition,
    /// The state after all durable records.
    state: State,
    snapshots: Snapshots,
    reserve: Arc<Reserve>,
}

impl MetadataLog {
    /// Opens and replays the log, or makes it. Also returns the report of its recovery. The clean
    /// marker is removed after the replay and before the first write. So a log that is refused
    /// leaves the directory as clean as it was, and from the first write on a stop counts as a
    /// crash.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub async fn open(
        engine: &Engine,
        shared: &Arc<Shared>,
    ) -> Result<(MetadataLog, Option<Opened>), MetadataError> {
        refuse_conflict(shared)?;
        let settings = shared.config.metadata_log;
        let key = (TopicName::cluster_metadata(), PARTITION);
        let spec = partition_spec(log_config(&settings));
        let mark_in_use = || {
            let shared = shared.clone();
            engine.spawn_blocking(move || shared.log_dir().root.begin())
        };
        let last_run = shared.log_dir().startup_state();
        let was_clean = last_run.was_clean;
        let mut synced = last_run.points.reached(NAME);
        let folder = shared.log_dir().root.metadata_log()?;
        let has_records = folder.is_some_and(|folder| folder.has_records);

        // Read the newest snapshot.
        let directory = shared.log_dir().path().join(format!("{CLUSTER_METADATA}-0"));
        let mut replay = engine.spawn_blocking(move || begin_replay(&directory, was_clean)).await?;
        let SnapshotId { end: snapshot_end, epoch: snapshot_epoch } =
            replay.snapshot.unwrap_or_default();
        let has_snapshot = Offset(0) < snapshot_end;
        if has_snapshot {
            // A snapshot also proves that the log was synced up to the snapshot's end.
            synced = synced.max(Some(snapshot_end));
        }

        // Open or make the partition.
        let (partition, report) = if has_records || has_snapshot {
            // As in Kafka, the checkpoint files lack this log, so an unclean start scans all of it.
            let opening = Opening { clean: was_clean, ..Opening::UNKNOWN };
            let synced = synced.unwrap_or(Offset(0));
            let open = move |disk: &mut PlainDisk, spec| {
                open_up_to(disk, spec, opening, synced, snapshot_end)
            };
            let (partition, report) =
                engine.open_on_worker(spec, engine.core().host.workers(), open).await?;
            log_recovery(&key, &report);
            // Batches never carry an epoch below those before them, which may be Kafka's.
            let last_epoch = partition.epoch_of(partition.cursors().next);
            partition.become_leader(last_epoch.max(snapshot_epoch));
            (partition, Some(report))
        } else {
            mark_in_use().await?;
            (engine.create(spec).await?, None)
        };
        // Kafka appends to this log before it finds the folder that makes it refuse the directory.
        partition.write_through();
        partition.prioritize();
        // A damaged record may be an ACL, so only the operator may skip damage, with `repair`.
        partition.refuse_damage();

        // Record what the recovery has lost.
        let evidence =
            Evidence { tears_unacknowledged: !was_clean, point: synced, checkpoint: None };
        let reporting = {
            let shared = shared.clone();
            let report = report.clone().unwrap_or_default();
            let directory = partition.directory().to_path_buf();
            move || report_losses(&shared, &directory, &report, evidence)
        };
        let losses = engine.spawn_blocking(reporting).await.map_err(EngineError::from)?;
        losses.tally().count(&engine.core().stats);

        // Replay the records after the snapshot.
        let items = snapshots::items(&replay.state.image);
        let mut snapshots =
            Snapshots::new(engine, &partition, settings, replay.snapshot_bytes, items);
        let has_losses = losses.newest().is_some();
        let replayed_bytes = replay.take_log(&partition, has_losses).await?;
        snapshots.note_replay(replayed_bytes);
        let is_in_transaction = replay.is_in_transaction();
        let Replay { mut state, damaged, mended, .. } = replay;
        let ends_before_snapshot =
            report.as_ref().is_some_and(|report| report.log_end < snapshot_end);
        if !damaged.is_empty() || ends_before_snapshot {
            snapshots.request();
        }
        for mismatch in damaged.into_iter().chain(mended) {
            partition.cell().log_mut().note_mismatch(mismatch);
        }
        let pause_ms = shared.config.loss_pause_ms;
        state.image.keep_all_until =
            losses.newest().and_then(|lost_at| keep_all_until(lost_at, pause_ms));

        mark_in_use().await?;
        let reserve = shared.log_dir().reserve.clone();
        let mut log = MetadataLog { partition, state, snapshots, reserve };
        log.allocate(ByteCount(0));
        if is_in_transaction {
            // Later records must not count as part of the open transaction. Kafka's controller
            // aborts it too.
            log.write(&[vec![MetadataRecord::Abort]]).await?;
        }
        Ok((log, report.map(|report| (key, report))))
    }

    /// Whether a recovery or a repair has ever removed records from the log.
    pub fn has_losses(&self) -> bool {
        fs::exists(self.partition.directory().join(crate::format::loss_report::FILE_NAME))
    }

    /// The image after all durable records.
    pub fn image(&self) -> &Image {
        &self.state.image
    }

    /// Writes records, one batch for each group, and waits until they are durable. Only then does
    /// the image change.
    ///
    /// # Errors
    /// [`MetadataError`]; nothing has changed then. After a failed write the log stays offline
    /// until the next start, which finds out what the file holds. On a full disk it stays offline
    /// until there is space.
    pub async fn write(&mut self, groups: &[Vec<MetadataRecord>]) -> Result<(), MetadataError> {
        let mut image = self.state.image.clone();
        let offset = self.partition.cursors().next.to_wire();
        for record in groups.iter().flatten() {
            image.apply(record).map_err(|error| MetadataError::Image { offset, error })?;
        }

        let encoded = batches(groups)?;
        let bytes = ByteCount(encoded.iter().map(|batch| batch.size().0).sum());
        let mut loan = self.allocate(bytes);
        let mut appended = self.append(encoded).await;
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

    /// Preallocates disk blocks for the next records. On a full disk they come from the disk
    /// reserve. Freeing space depends on this, because deleting a topic or lowering its retention
    /// needs a record in this log.
    fn allocate(&self, bytes: ByteCount) -> Loan {
        let mut loan = self.reserve.loan(Need::Freeing, "a change of metadata");
        if self.reserve.is_wanted() {
            self.partition.allocate_headroom(bytes, &mut loan);
        }
        loan
    }

    /// Appends batches and waits until they are durable. They are written by one plan (one list of
    /// file operations), so all of them are appended or none.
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

    /// Waits until a snapshot may have become due. The future may be cancelled.
    pub async fn await_snapshots(&mut self) {
        self.snapshots.wait(&self.state.image).await;
    }

    /// Starts writing a snapshot in the background, or postpones it.
    pub async fn begin_snapshot(&mut self) {
        if !self.snapshots.roll().await {
            return;
        }
        // This record makes the new segment's file. A snapshot is not worth any space from the
        // reserve, so there is no loan.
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
    match shared.log_dir().startup_state().conflict(NAME) {
        Some(conflict) => Err(MetadataError::Conflict(conflict.with_advice())),
        None => Ok(()),
    }
}

/// Reads the newest snapshot, and corrects flipped bits in the segments that will be read. After a
/// crash those are all segments. This blocks.
fn begin_replay(directory: &Path, is_clean: bool) -> Result<Replay, MetadataError> {
    if !is_clean {
        writeback_errors::collect(directory, None);
    }
    let mut replay = Replay::of_snapshot(directory)?;
    let from = match replay.snapshot {
        Some(snapshot) if is_clean => snapshot.end,
        Some(_) | None => Offset(0),
    };
    replay.mended = metadata_segments::mend(directory, from);
    Ok(replay)
}

/// Opens the log. If the log ends before the snapshot does, it continues with a new segment at
/// `snapshot_end`, because records before that offset would never be replayed.
fn open_up_to(
    disk: &mut PlainDisk,
    spec: LogSpec,
    opening: Opening,
    synced: Offset,
    snapshot_end: Offset,
) -> Result<(PartitionLog, RecoveryReport), MetadataError> {
    let options = OpenOptions { synced, ..OpenOptions::new(opening) };
    let opened = PartitionLog::open(disk, spec.clone(), options, now());
    let (log, report) = opened.map_err(EngineError::from)?;
    if snapshot_end <= report.log_end {
        return Ok((log, report));
    }

    let path = spec.directory.join(SegmentFile::new(snapshot_end, FileKind::Log).to_string());
    fs::create_new(&path).map_err(|error| MetadataError::Snapshot { path, error })?;
    // A new disk is needed, because the old one still has the files of the first opening.
    *disk = writeback_errors::recovery_disk(usize::MAX, None);
    let (log, _) =
        PartitionLog::open(disk, spec, OpenOptions::SALVAGE, now()).map_err(EngineError::from)?;
    Ok((log, report))
}

/// Adds what the recovery has lost to the log's loss report, and returns that report. This blocks.
fn report_losses(
    shared: &Shared,
    directory: &Path,
    report: &RecoveryReport,
    evidence: Evidence,
) -> Result<LossReport, OpenError> {
    let mut losses = LossReport::load(directory);
    losses.add_recovered(report, evidence, None);
    if losses.added().any(|loss| loss.kind != LossKind::Torn) {
        logger::error!(
            "{CLUSTER_METADATA}-0 has lost changes. Clients may have more rights than before: \
             check ACLs, users and quotas, and also topics and configs"
        );
    }
    let is_short = Some(report.log_end) < evidence.point;
    shared.log_dir().startup_state().points.opened(NAME, is_short)?;
    Ok(losses)
}

/// The end of the pause of retention and compaction after a loss, unless that pause is over. The
/// lost change may be the config that kept a topic's records.
fn keep_all_until(lost_at: Timestamp, pause_ms: u64) -> Option<Timestamp> {
    let until = Timestamp(lost_at.min(now()).0.saturating_add_unsigned(pause_ms));
    if until <= now() {
        return None;
    }
    logger::warn!(
        "changes of topics, configs or ACLs are lost, so metadata snapshots, retention and \
         compaction pause for {} s. Check them; uringlog.metadata.loss.pause.ms=0 ends the pause",
        (until.0 - now().0) / 1000
    );
    Some(until)
}

/// The config of the metadata log, which has no retention. Segments are deleted when the log start
/// has passed them, which happens only after a snapshot.
fn log_config(settings: &MetadataLogConfig) -> LogConfig {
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

/// Builds a batch whose records all have the same timestamp. Kafka's controller does not start on a
/// batch whose timestamps differ (`RecordsIterator`).
fn batch(records: &[MetadataRecord]) -> RecordBatch {
    let mut builder = BatchBuilder::new(Codec::None);
    let time = now();
    for record in records {
        builder.push(&NewRecord::value(time, &record.encode()));
    }
    builder.build()
}

/// Builds one batch for each group. It fails if any batch is too large, because an earlier batch
/// could not be taken back once it is appended.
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
