//! A partition's folder in the new backup. Its segments are links to the pieces. Recovery makes the
//! indexes and producer snapshots that the previous backup doesn't have, and a close leaves all as
//! a clean stop does.
//!
//! A link shares its file with the previous backup, so what recovery may write in place is copied.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use super::comparison::Observed;
use super::copy::Copied;
use super::destination::Destination;
use super::error::{BackupError, failed};
use super::manifest::{self, Entry, Piece};
use super::source::Partition;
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

/// Files that the recovery of one partition has open, at most.
const FILES_MAX: usize = 64;

/// The config for recovering a copy. From a topic's own configs, recovery would take only the
/// density of the index, which no reader depends on.
static CONFIG: LazyLock<LogConfig> = LazyLock::new(|| {
    let mut config = TopicConfigs::new(&ServerConfig::defaults()).resolve(&Overrides::new());
    // The copy has judged the gaps between segments.
    config.cleanup_policy.compact = true;
    config
});

/// A folder that has its segments.
pub struct Assembled {
    copied: Copied,
    path: PathBuf,
    /// Whether it has everything else too, because the partition has not changed.
    is_complete: bool,
    /// The name that messages give to the directory of the folder.
    place: &'static str,
}

/// A finished folder.
pub struct Closed {
    pub name: String,
    pub entry: Entry,
    pub observed: Observed,
    /// `None` for the metadata log, which the checkpoint files don't list.
    pub report: Option<PartitionReport>,
}

impl Assembled {
    /// A folder whose segments were downloaded, and which has no indexes yet.
    pub fn downloaded(copied: Copied, path: PathBuf) -> Assembled {
        Assembled { copied, path, is_complete: false, place: "the restored directory" }
    }
}

pub fn assemble(
    job: &Job<'_>,
    destination: &Destination,
    mut copied: Copied,
) -> Result<Assembled, BackupError> {
    let partition = &copied.partition;
    let name = copied.partition.name();
    let path = job.stage().join(&name);
    let before = destination.path.join(&name);
    fs::create_dir(&path).map_err(failed("make", &path))?;
    for (number, stored) in copied.pieces.iter().enumerate() {
        // A repair may append the markers that it has restored.
        let is_written = !copied.damaged.is_empty() && number + 1 == copied.pieces.len();
        let place = if is_written { files::copy } else { files::link };
        place(&stored.path, &path.join(stored.piece.name(FileKind::Log)))?;
    }
    let previous = destination.previous.as_ref().and_then(|it| it.partitions.get(&name));
    let previous = previous.filter(|it| {
        let may_reuse = copied.damaged.is_empty() && !job.options.rechecks;
        may_reuse && it.others.is_some() && it.others == manifest::stamp_of_others(&before)
    });
    let is_complete = previous.is_some_and(|it| {
        (it.log_start, it.pieces.len()) == (partition.log_start.0, copied.pieces.len())
            && copied.pieces.iter().all(|it| it.is_previous)
    });
    if previous.is_some() {
        reuse_others(&copied, &before, &path, is_complete)?;
    }
    if !is_complete {
        partition.epochs.iter().try_for_each(|it| it.write_to(&path))?;
    }
    for file in partition.remote.files.iter().filter(|it| !path.join(&it.name).exists()) {
        file.write_to(&path)?;
    }
    copy_txn_indexes(&copied, &path);
    for extra in std::mem::take(&mut copied.partition.extras) {
        let to = path.join(extra.path.file_name().expect("it was listed by its name"));
        let mut source = extra.open()?;
        let mut target = files::create(&to)?;
        let written = io::copy(&mut source, &mut target);
        written
            .and_then(|_| files::finish(&target, &extra.metadata))
            .map_err(failed("write", &to))?;
    }
    Ok(Assembled { copied, path, is_complete, place: "the backup" })
}

/// The metadata log of a running member, which is one snapshot.
pub fn of_metadata(job: &Job<'_>, name: &str, snapshot: &[u8]) -> Result<(), BackupError> {
    let root = &job.options.directory;
    let own = format!("{CLUSTER_METADATA}-0");
    let access = root.join(&own).metadata().or_else(|_| root.metadata());
    let access = access.map_err(failed("read", root))?;
    let path = job.stage().join(own);
    fs::create_dir(&path).map_err(failed("make", &path))?;
    let topic_id = partition_metadata::print(CLUSTER_METADATA_ID);
    for (name, bytes) in [(name, snapshot), (partition_metadata::FILE_NAME, topic_id.as_bytes())] {
        let mut file = files::create(&path.join(name))?;
        files::set_access(&file, &access, (access.mode() & 0o666) | 0o600);
        file.write_all(bytes).and_then(|()| file.sync_all()).map_err(failed("write", &path))?;
    }
    let folder = File::open(&path).map_err(failed("read", &path))?;
    files::set_access(&folder, &access, access.mode() | 0o700);
    folder.sync_all().map_err(failed("sync", &path))
}

/// Takes over what the previous backup has for the pieces that stay.
fn reuse_others(
    copied: &Copied,
    before: &Path,
    path: &Path,
    is_complete: bool,
) -> Result<(), BackupError> {
    let last = copied.pieces.last().map(|it| it.piece.base);
    let stays = |base: u64| {
        let found = copied.pieces.binary_search_by_key(&base, |it| it.piece.base);
        found.is_ok_and(|number| copied.pieces[number].is_previous)
    };
    let ends_kept = |offset: u64| {
        let earlier = copied.pieces.partition_point(|it| it.piece.base < offset);
        copied.pieces[..earlier].last().is_some_and(|it| it.is_previous && it.piece.next == offset)
    };
    for name in files::names(before)? {
        let is_written = match SegmentFile::parse(&name).map(|it| (it.kind, it.base.0)) {
            Some((FileKind::Index | FileKind::TimeIndex, base)) if stays(base) => {
                Some(base) == last
            }
            Some((FileKind::TxnIndex, base)) if stays(base) => true,
            Some((FileKind::Snapshot, at)) if stays(at) || ends_kept(at) => false,
            None if is_complete
                && [EPOCHS_NAME, partition_metadata::FILE_NAME].contains(&&*name) =>
            {
                false
            }
            _ => continue,
        };
        let place = if is_written && !is_complete { files::copy } else { files::link };
        place(&before.join(&name), &path.join(&name))?;
    }
    Ok(())
}

/// They tell how a transaction ended whose marker is damaged. Without them the coordinator's log
/// may still know.
fn copy_txn_indexes(copied: &Copied, path: &Path) {
    let pieces = copied.pieces.iter().map(|it| &it.piece);
    for piece in pieces.filter(|it| it.from == 0 && copied.damaged.contains(&it.base)) {
        let name = piece.name(FileKind::TxnIndex);
        let _ = files::copy(&copied.partition.folder.join(&name), &path.join(&name));
    }
}

pub fn close(job: &Job<'_>, assembled: Assembled) -> Result<Closed, BackupError> {
    let Assembled { copied, path, is_complete, place } = assembled;
    let Copied { partition, pieces, damaged } = copied;
    let name = partition.name();
    let mut range = (partition.log_start, Offset(pieces.last().map_or(0, |it| it.piece.next)));
    let source_end = partition.source_end.unwrap_or(Offset::MAX).min(range.1);
    let reported_losses = inventory::losses_in(&path).len();
    let observed = Observed { reported_losses, ..Observed::of(&partition, job.is_member) };
    if !is_complete {
        let report = recover(&partition, &path, !damaged.is_empty());
        let report = report.map_err(|error| BackupError::Indexes(name.clone(), error))?;
        if !damaged.is_empty() {
            job.warn(format!("{name} is repaired in {place}: {report}"));
        } else if report.is_lossy() {
            job.damage(format!("{name}: {report}"))?;
        }
        let is_tiered = partition.remote.bases.is_some();
        range = (if is_tiered { partition.log_start } else { report.log_start }, report.log_end);
    }
    let mut pieces = Vec::from_iter(pieces.into_iter().map(|it| it.piece));
    pieces.retain(|it| !damaged.contains(&it.base) && restore_time(&path, it));
    if partition.remote.bases.is_some() {
        super::tiered::drop_misleading_epochs(&path, partition.log_start)?;
    }
    let segments = finish(&partition, &path)?;
    let entry = Entry {
        topic_id: partition.topic_id_text(),
        log_start: range.0.0,
        log_end: range.1.0,
        source_end: Some(source_end.0).filter(|it| *it < range.1.0),
        others: manifest::stamp_of_others(&path).filter(|_| damaged.is_empty()),
        pieces,
        remote: partition.remote.bases.clone(),
    };
    let is_listed = partition.key.0.as_str() != CLUSTER_METADATA;
    Ok(Closed {
        name,
        entry,
        observed,
        report: is_listed.then(|| report(partition, range.0, range.1, &segments)),
    })
}

/// As after a clean stop, recovery reads only the segments that lack an index, and the last one.
/// With damage it reads all, as `repair` does.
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
    let (mut log, mut report);
    if is_damaged {
        let history: &CoordinatorLog = &coordinator_log::beside(path);
        let coordinator =
            Some(MarkerSource { log: history, report_doubts: LossReport::report_doubts });
        let options = OpenOptions { coordinator, ..OpenOptions::SALVAGE };
        (log, report) = PartitionLog::open(&mut disk, spec, options, now())?;
        let evidence = Evidence { checkpoint: Some(partition.reached), ..Evidence::default() };
        let epoch = log.epoch_of(report.log_end);
        let mut losses = LossReport::after_recovery(&mut log, &report, evidence, epoch);
        let end_loss = report.end_loss(evidence);
        losses.end_transactions(&mut log, &mut disk, &mut report, end_loss, history)?;
        report.log_start = report.log_start.max(partition.log_start).min(report.log_end);
    } else {
        let how = Opening { clean: true, log_start: Some(partition.log_start), ..Opening::UNKNOWN };
        (log, report) = PartitionLog::open(&mut disk, spec, OpenOptions::new(how), now())?;
        // The source's file may be from after a retention pass that the segments don't show yet.
        log.confirm_epochs(&mut disk);
    }
    let what = "close the log".to_owned();
    let closed = disk.run(log.close(now())).result;
    closed.map_err(|failure| OpenError::Disk { what, error: failure.error })?;
    Ok(report)
}

/// Recovery sets the length of a file that it reads, and with it the time. Says whether the piece
/// is as it was written.
fn restore_time(folder: &Path, piece: &Piece) -> bool {
    let path = folder.join(piece.name(FileKind::Log));
    if !piece.is_untouched(&path) {
        let time = UNIX_EPOCH + Duration::from_nanos(piece.modified_ns);
        let _ = File::open(&path).and_then(|it| it.set_modified(time));
    }
    piece.is_untouched(&path)
}

/// Gives the folder, and what recovery has made in it, the owner of the source's. Returns base and
/// length of each segment.
fn finish(partition: &Partition, path: &Path) -> Result<Vec<(Offset, ByteCount)>, BackupError> {
    let access = &partition.access;
    let id_path = path.join(partition_metadata::FILE_NAME);
    if partition.topic_id.is_none() && id_path.exists() {
        // With an id that was made up, the folder would be a stray to its own topic.
        fs::remove_file(&id_path).map_err(failed("remove", &id_path))?;
    }
    let mut segments = Vec::new();
    for name in files::names(path)? {
        let file = path.join(&name);
        let parsed = SegmentFile::parse(&name);
        if let Some(SegmentFile { base, kind: FileKind::Log, .. }) = parsed {
            segments.push((base, ByteCount(file.metadata().map_err(failed("read", &file))?.len())));
        } else if parsed.is_some() || [EPOCHS_NAME, partition_metadata::FILE_NAME].contains(&&*name)
        {
            let _ = lchown(file, Some(access.uid()), Some(access.gid()));
        }
    }
    let folder = File::open(path).map_err(failed("read", path))?;
    files::set_access(&folder, access, access.mode() | 0o700);
    folder.sync_all().map_err(failed("sync", path))?;
    Ok(segments)
}

/// The partition's lines in the checkpoint files.
fn report(
    partition: Partition,
    start: Offset,
    end: Offset,
    segments: &[(Offset, ByteCount)],
) -> PartitionReport {
    let first = segments.first().map_or(start, |it| it.0);
    let log_start = Some(start).filter(|it| first != *it || partition.remote.bases.is_some());
    let first_dirty = partition.first_dirty.filter(|it| *it <= end);
    let copy = match partition.topic_id {
        Some(id) => OffsetCopy::new(id, log_start, first_dirty, first, segments.iter().copied()),
        None => OffsetCopy::none(TopicId([0; 16])),
    };
    PartitionReport {
        key: partition.key,
        recovery_point: end,
        log_start,
        first_dirty,
        high_watermark: end,
        folder: Folder::Open(copy),
    }
}
