//! Builds a partition's folder in the new backup.
//!
//! [`assemble`] makes the segments, which are hard links to the copied pieces. [`close`] then runs
//! recovery, which makes the indexes and producer snapshots that the previous backup doesn't have,
//! and closes the log as a clean stop does.
//!
//! A link shares its file with the previous backup. A file that recovery may write in place is
//! therefore copied instead.

use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use super::comparison::Observation;
use super::copy::CopiedPartition;
use super::destination::Destination;
use super::error::{BackupError, failed};
use super::manifest::{self, Entry, Piece};
use super::reuse::StoredPiece;
use super::source::{MetadataSnapshot, Partition, PinnedFile};
use super::{Job, files, inventory};
use crate::broker::files::checkpoints::{Folder, PartitionReport};
use crate::broker::metadata::image::Overrides;
use crate::config::{ServerConfig, TopicConfigs};
use crate::disk::Disk;
use crate::disk::plain::PlainDisk;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::checksums::OffsetCopy;
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::names::{CLUSTER_METADATA, FileKind, SegmentFile};
use crate::format::partition_metadata;
use crate::internals::coordinator_log;
use crate::internals::losses::LossReport;
use crate::log::recovery::{CoordinatorLog, Evidence, MarkerSource};
use crate::log::{
    LogConfig, LogSpec, OpenError, OpenOptions, Opening, PartitionLog, RecoveryReport,
};
use crate::shard::now;
use crate::units::{ByteCount, LeaderEpoch, Offset, TopicId};

/// The highest number of files that the recovery of one partition keeps open.
const FILES_MAX: usize = 64;

/// The config for recovering a copy. From a topic's own configs, recovery would take only the
/// density of the index, which no reader depends on.
static CONFIG: LazyLock<LogConfig> = LazyLock::new(|| {
    let mut config = TopicConfigs::new(&ServerConfig::defaults()).resolve(&Overrides::new());
    // Recovery accepts gaps between the segments of a compacted log. `copy` has checked the gaps.
    config.cleanup_policy.compact = true;
    config
});

/// A folder that has its segments, and may still lack its indexes.
pub struct AssembledFolder {
    copied: CopiedPartition,
    path: PathBuf,
    /// Whether the folder has all its other files too, because the partition has not changed.
    is_complete: bool,
    /// The name that messages give to the directory of the folder.
    place: &'static str,
}

/// A finished folder.
pub struct ClosedFolder {
    pub name: String,
    pub entry: Entry,
    pub observation: Observation,
    /// `None` for the metadata log, which the checkpoint files don't list.
    pub report: Option<PartitionReport>,
}

impl AssembledFolder {
    /// A folder whose segments were downloaded, and which has no indexes yet.
    pub fn downloaded(copied: CopiedPartition, path: PathBuf) -> AssembledFolder {
        AssembledFolder { copied, path, is_complete: false, place: "the restored directory" }
    }
}

/// Makes a partition's folder in the stage, with its segments and the files that need no recovery.
pub fn assemble(
    job: &Job<'_>,
    destination: &Destination,
    mut copied: CopiedPartition,
) -> Result<AssembledFolder, BackupError> {
    let partition = &copied.partition;
    let name = partition.name();
    let path = job.stage().join(&name);
    fs::create_dir(&path).map_err(failed("make", &path))?;
    place_segments(&copied, &path)?;

    let mut is_complete = false;
    if let Some(entry) = reusable_entry(job, destination, &copied) {
        is_complete = entry.log_start == partition.log_start.0
            && entry.pieces.len() == copied.pieces.len()
            && copied.pieces.iter().all(|stored| stored.is_previous);
        reuse_other_files(&copied.pieces, &destination.path.join(&name), &path, is_complete)?;
    }

    if !is_complete && let Some(epochs) = &partition.epochs {
        epochs.write_to(&path)?;
    }
    for file in partition.earlier_state() {
        if !path.join(&file.name).exists() {
            file.write_to(&path)?;
        }
    }
    copy_txn_indexes(&copied, &path);
    for extra in std::mem::take(&mut copied.partition.extras) {
        copy_extra(&extra, &path)?;
    }
    Ok(AssembledFolder { copied, path, is_complete, place: "the backup" })
}

/// Links the pieces into `folder` under the names of segments.
fn place_segments(copied: &CopiedPartition, folder: &Path) -> Result<(), BackupError> {
    for (index, stored) in copied.pieces.iter().enumerate() {
        let target = folder.join(stored.piece.name(FileKind::Log));
        let is_last = index + 1 == copied.pieces.len();
        if is_last && !copied.damaged.is_empty() {
            // A repair may append the transaction markers that it has restored.
            files::copy(&stored.path, &target)?;
        } else {
            files::link(&stored.path, &target)?;
        }
    }
    Ok(())
}

/// Returns the partition's entry in the previous backup, if that backup's indexes may be reused.
fn reusable_entry<'a>(
    job: &Job<'_>,
    destination: &'a Destination,
    copied: &CopiedPartition,
) -> Option<&'a Entry> {
    if !copied.damaged.is_empty() || job.options.rechecks {
        return None;
    }
    let name = copied.partition.name();
    let entry = destination.previous.as_ref()?.partitions.get(&name)?;
    let recorded_checksum = entry.others?;
    let current_checksum = manifest::checksum_of_other_files(&destination.path.join(&name))?;
    (recorded_checksum == current_checksum).then_some(entry)
}

fn copy_extra(extra: &PinnedFile, folder: &Path) -> Result<(), BackupError> {
    let path = folder.join(extra.path.file_name().expect("it was listed by its name"));
    let mut source = extra.open()?;
    let mut target = files::create(&path)?;
    io::copy(&mut source, &mut target).map_err(failed("write", &path))?;
    files::finish_copy(&target, &extra.metadata).map_err(failed("write", &path))
}

/// Makes the metadata log's folder for a running broker of a cluster. It holds only one snapshot.
pub fn write_metadata_snapshot(
    job: &Job<'_>,
    snapshot: &MetadataSnapshot,
) -> Result<(), BackupError> {
    let root = &job.options.directory;
    let folder_name = format!("{CLUSTER_METADATA}-0");
    let access = root.join(&folder_name).metadata().or_else(|_| root.metadata());
    let access = access.map_err(failed("read", root))?;
    let path = job.stage().join(folder_name);
    fs::create_dir(&path).map_err(failed("make", &path))?;

    let write_file = |name: &str, bytes: &[u8]| {
        let mut file = files::create(&path.join(name))?;
        files::set_access(&file, &access, (access.mode() & 0o666) | 0o600);
        file.write_all(bytes).and_then(|()| file.sync_all()).map_err(failed("write", &path))
    };
    write_file(&snapshot.file_name, &snapshot.bytes)?;
    let topic_id = partition_metadata::print(CLUSTER_METADATA_ID);
    write_file(partition_metadata::FILE_NAME, topic_id.as_bytes())?;

    let folder = File::open(&path).map_err(failed("read", &path))?;
    files::set_access(&folder, &access, access.mode() | 0o700);
    folder.sync_all().map_err(failed("sync", &path))
}

/// Takes over the previous backup's indexes and producer snapshots for the pieces that are kept.
fn reuse_other_files(
    pieces: &[StoredPiece],
    previous_folder: &Path,
    folder: &Path,
    is_complete: bool,
) -> Result<(), BackupError> {
    let last_base = pieces.last().map(|stored| stored.piece.base);
    let kept_piece_starts_at = |offset: u64| {
        let search = pieces.binary_search_by_key(&offset, |stored| stored.piece.base);
        search.is_ok_and(|index| pieces[index].is_previous)
    };
    let kept_piece_ends_at = |offset: u64| {
        let earlier = &pieces[..pieces.partition_point(|stored| stored.piece.base < offset)];
        earlier.last().is_some_and(|stored| stored.is_previous && stored.piece.next == offset)
    };

    for name in files::names(previous_folder)? {
        let is_reusable;
        let recovery_may_write;
        if let Some(file) = SegmentFile::parse(&name) {
            let base = file.base.0;
            is_reusable = match file.kind {
                FileKind::Index | FileKind::TimeIndex | FileKind::TxnIndex => {
                    kept_piece_starts_at(base)
                }
                FileKind::Snapshot => kept_piece_starts_at(base) || kept_piece_ends_at(base),
                _ => false,
            };
            recovery_may_write = match file.kind {
                FileKind::Index | FileKind::TimeIndex => Some(base) == last_base,
                FileKind::TxnIndex => true,
                _ => false,
            };
        } else {
            is_reusable = is_complete && is_epochs_or_topic_id(&name);
            recovery_may_write = false;
        }
        if !is_reusable {
            continue;
        }

        let from = previous_folder.join(&name);
        let to = folder.join(&name);
        // No recovery runs in a complete folder.
        if recovery_may_write && !is_complete {
            files::copy(&from, &to)?;
        } else {
            files::link(&from, &to)?;
        }
    }
    Ok(())
}

fn is_epochs_or_topic_id(file_name: &str) -> bool {
    file_name == EPOCHS_NAME || file_name == partition_metadata::FILE_NAME
}

/// Copies the transaction indexes of the damaged segments, which tell the repair how a transaction
/// with a damaged marker has ended. A failure is ignored, since the transaction coordinator's log
/// may tell that too.
fn copy_txn_indexes(copied: &CopiedPartition, folder: &Path) {
    for StoredPiece { piece, .. } in &copied.pieces {
        if piece.from == 0 && copied.damaged.contains(&piece.base) {
            let name = piece.name(FileKind::TxnIndex);
            let _ = files::copy(&copied.partition.folder.join(&name), &folder.join(&name));
        }
    }
}

/// Recovers and closes the log unless the folder is complete, syncs the folder, and describes it.
pub fn close(job: &Job<'_>, assembled: AssembledFolder) -> Result<ClosedFolder, BackupError> {
    let AssembledFolder { copied, path, is_complete, place } = assembled;
    let CopiedPartition { partition, pieces, damaged } = copied;
    let name = partition.name();
    let is_damaged = !damaged.is_empty();
    let is_tiered = partition.remote.bases.is_some();
    let mut log_start = partition.log_start;
    let mut log_end = Offset(pieces.last().map_or(0, |stored| stored.piece.next));

    // These two describe the source, so they are taken before a repair changes the copy.
    let source_end = partition.source_end.unwrap_or(Offset::MAX).min(log_end);
    let reported_losses = inventory::losses_in(&path).len();
    let observation = Observation { reported_losses, ..Observation::of(&partition, job.is_member) };

    if !is_complete {
        let report = recover(&partition, &path, is_damaged)
            .map_err(|error| BackupError::Indexes(name.clone(), error))?;
        if is_damaged {
            job.warn(format!("{name} is repaired in {place}: {report}"));
        } else if report.is_lossy() {
            job.report_damage(format!("{name}: {report}"))?;
        }
        if !is_tiered {
            log_start = report.log_start;
        }
        log_end = report.log_end;
    }

    // The manifest lists only the pieces that are still as they were copied.
    let mut intact_pieces = Vec::new();
    for StoredPiece { piece, .. } in pieces {
        if damaged.contains(&piece.base) {
            continue;
        }
        let piece_path = path.join(piece.name(FileKind::Log));
        restore_modified_time(&piece_path, &piece);
        if piece.is_untouched(&piece_path) {
            intact_pieces.push(piece);
        }
    }
    if is_tiered {
        super::tiered::drop_misleading_epochs(&path, partition.log_start)?;
    }
    let segments = finish(&partition, &path)?;

    let entry = Entry {
        topic_id: partition.topic_id_text(),
        log_start: log_start.0,
        log_end: log_end.0,
        source_end: (source_end < log_end).then_some(source_end.0),
        others: if is_damaged { None } else { manifest::checksum_of_other_files(&path) },
        pieces: intact_pieces,
        remote: partition.remote.bases.clone(),
    };
    let (topic, _) = &partition.key;
    let report = if topic.as_str() == CLUSTER_METADATA {
        None
    } else {
        Some(checkpoint_report(partition, log_start..log_end, &segments))
    };
    Ok(ClosedFolder { name, entry, observation, report })
}

/// Opens and closes the copied log. As after a clean stop, recovery reads only the last segment and
/// those that lack an index. If the log is damaged, recovery reads all segments, as `repair` does.
fn recover(
    partition: &Partition,
    path: &Path,
    is_damaged: bool,
) -> Result<RecoveryReport, OpenError> {
    let spec = LogSpec {
        number: 0,
        directory: path.into(),
        topic_id: partition.topic_id.unwrap_or_else(TopicId::random),
        config: CONFIG.clone(),
        leader_epoch: LeaderEpoch(0),
        jitter_seed: 0,
    };
    let mut disk = PlainDisk::new(FILES_MAX, None);
    let (mut log, report) = if is_damaged {
        open_damaged(&mut disk, spec, partition, path)?
    } else {
        open_intact(&mut disk, spec, partition)?
    };

    let outcome = disk.run(log.close(now())).result;
    outcome.map_err(|failure| OpenError::Disk {
        what: "close the log".to_owned(),
        error: failure.error,
    })?;
    Ok(report)
}

fn open_intact(
    disk: &mut PlainDisk,
    spec: LogSpec,
    partition: &Partition,
) -> Result<(PartitionLog, RecoveryReport), OpenError> {
    let opening = Opening { clean: true, log_start: Some(partition.log_start), ..Opening::UNKNOWN };
    let (mut log, report) = PartitionLog::open(disk, spec, OpenOptions::new(opening), now())?;
    // The source's file of leader epochs may reflect a retention pass that the segments don't yet.
    log.confirm_epochs(disk);
    Ok((log, report))
}

/// Salvages the intact batches, reports the losses, and ends the transactions that lost a marker.
fn open_damaged(
    disk: &mut PlainDisk,
    spec: LogSpec,
    partition: &Partition,
    path: &Path,
) -> Result<(PartitionLog, RecoveryReport), OpenError> {
    let history: &CoordinatorLog = &coordinator_log::beside(path);
    let coordinator = Some(MarkerSource { log: history, report_doubts: LossReport::report_doubts });
    let options = OpenOptions { coordinator, ..OpenOptions::SALVAGE };
    let (mut log, mut report) = PartitionLog::open(disk, spec, options, now())?;

    let evidence = Evidence { checkpoint: Some(partition.reached), ..Evidence::default() };
    let epoch = log.epoch_of(report.log_end);
    let mut losses = LossReport::after_recovery(&mut log, &report, evidence, epoch);
    let end_loss = report.end_loss(evidence);
    losses.end_transactions(&mut log, disk, &mut report, end_loss, history)?;
    report.log_start = report.log_start.max(partition.log_start).min(report.log_end);
    Ok((log, report))
}

/// Recovery sets the length of each file that it reads, which changes the modification time even if
/// the length stays the same. This sets the time back.
fn restore_modified_time(path: &Path, piece: &Piece) {
    if !piece.is_untouched(path) {
        let time = UNIX_EPOCH + Duration::from_nanos(piece.modified_ns);
        let _ = File::open(path).and_then(|file| file.set_modified(time));
    }
}

/// Gives the folder, and the files that recovery has made, the owner of the source's folder, and
/// syncs the folder. Returns the base offset and the length of each segment.
fn finish(partition: &Partition, path: &Path) -> Result<Vec<(Offset, ByteCount)>, BackupError> {
    let access = &partition.access;
    let id_path = path.join(partition_metadata::FILE_NAME);
    if partition.topic_id.is_none() && id_path.exists() {
        // Recovery has written a made-up id, with which a server would take the folder for a stray.
        fs::remove_file(&id_path).map_err(failed("remove", &id_path))?;
    }

    let mut segments = Vec::new();
    for name in files::names(path)? {
        let file_path = path.join(&name);
        let segment_file = SegmentFile::parse(&name);
        if let Some(SegmentFile { base, kind: FileKind::Log, .. }) = segment_file {
            let metadata = file_path.metadata().map_err(failed("read", &file_path))?;
            segments.push((base, ByteCount(metadata.len())));
        } else if segment_file.is_some() || is_epochs_or_topic_id(&name) {
            files::copy_owner(&file_path, access);
        }
    }

    let folder = File::open(path).map_err(failed("read", path))?;
    files::set_access(&folder, access, access.mode() | 0o700);
    folder.sync_all().map_err(failed("sync", path))?;
    Ok(segments)
}

/// The partition's lines in the checkpoint files, for a log that has these `offsets`.
fn checkpoint_report(
    partition: Partition,
    offsets: Range<Offset>,
    segments: &[(Offset, ByteCount)],
) -> PartitionReport {
    let first_base = segments.first().map_or(offsets.start, |(base, _)| *base);
    let needs_log_start = offsets.start != first_base || partition.remote.bases.is_some();
    let log_start = needs_log_start.then_some(offsets.start);
    let first_dirty = partition.first_dirty.filter(|offset| *offset <= offsets.end);
    let offset_copy = match partition.topic_id {
        Some(id) => {
            OffsetCopy::new(id, log_start, first_dirty, first_base, segments.iter().copied())
        }
        None => OffsetCopy::none(TopicId([0; 16])),
    };
    PartitionReport {
        key: partition.key,
        recovery_point: offsets.end,
        log_start,
        first_dirty,
        high_watermark: offsets.end,
        folder: Folder::Open(offset_copy),
    }
}
