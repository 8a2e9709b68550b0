//! Opens a source, a data directory, on which no server runs. The source is neither changed nor
//! locked: if a server starts before the files are open, the backup begins anew.
//!
//! If the server was killed, the journals and the segments that recovery would read are copied to a
//! scratch directory and recovered there. The backup takes those copies in place of the originals.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, ioctl_ficlone, seek};
use rustix::io::Errno;

use super::error::{BackupError, failed};
use super::reuse::KnownPieces;
use super::source::{self, BackupContents, Partition, ROOT_NAMES, SmallFile, SourceState};
use super::tiered::{is_tiered, keep_true_start, take_catalog, write_placeholder};
use super::{Job, THREADS, files, live};
use crate::broker::files::checkpoints::{Checkpoints, PartitionKey};
use crate::broker::files::directory::{DataDirectory, folder_in, topic_id_in};
use crate::broker::files::settings_record::SettingsRecord;
use crate::broker::files::{offset_copies, tiered, unclean_shutdown};
use crate::config::ServerConfig;
use crate::format::checkpoint::{FIRST_DIRTY, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};
use crate::format::checksums::CHECKSUMS_NAME;
use crate::format::names::{
    CLUSTER_METADATA, DirectoryState, PartitionDirectory, SegmentFile, Suffix,
};
use crate::format::{
    clean_shutdown, durable_points, journal, journal_count, partition_metadata, root_files,
};
use crate::internals::parallel;
use crate::server::{EngineChoice, Recovery, ServerOptions, recover};
use crate::shard::now;
use crate::units::{ByteCount, Offset, TopicId, u64_of, usize_of};

/// The files that a starting server reads at the root, beside [`ROOT_NAMES`] and the journals.
const STATE_NAMES: [&str; 10] = [
    clean_shutdown::FILE_NAME,
    RECOVERY_POINTS,
    LOG_STARTS,
    root_files::LOG_STARTS_MARKER,
    FIRST_DIRTY,
    CHECKSUMS_NAME,
    durable_points::FILE_NAME,
    unclean_shutdown::FILE_NAME,
    root_files::PAGE_CACHE_MODE,
    HIGH_WATERMARKS,
];

/// The paths in the root and in the partitions' folders. Each has a stamp if it is a file whose
/// change would invalidate the backup.
type Listing = Vec<(PathBuf, Option<FileStamp>)>;

/// The attributes that change when a file is written or replaced.
#[derive(PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    bytes: u64,
    modified_seconds: i64,
    modified_nanoseconds: i64,
}

/// A file that is copied to the scratch directory.
struct FileCopy {
    from: PathBuf,
    to: PathBuf,
}

pub fn open(job: &Job<'_>, known: &KnownPieces) -> Result<BackupContents, BackupError> {
    open_with(job, known, read)
}

/// Opens the files that `read` finds. Fails with [`BackupError::Changed`] if the directory changes
/// meanwhile, even if `read` has failed too.
pub fn open_with(
    job: &Job<'_>,
    known: &KnownPieces,
    read: fn(&Job<'_>) -> Result<BackupContents, BackupError>,
) -> Result<BackupContents, BackupError> {
    let root = &job.options.directory;
    let listing_before = listing(root)?;
    let outcome = read(job).and_then(|mut contents| {
        source::pin(&mut contents.partitions, known, || {})?;
        Ok(contents)
    });
    // A server that starts after this check does no harm: it only appends to the open files, or
    // removes or replaces their names.
    if live::lock_owner(root)?.is_some() || listing(root)? != listing_before {
        return Err(BackupError::Changed(format!("{} has changed", root.display())));
    }
    outcome
}

fn read(job: &Job<'_>) -> Result<BackupContents, BackupError> {
    let time = now();
    let root = job.options.directory.as_path();
    let scratch = job.scratch();

    // The checkpoints are read from a copy, because opening a data directory locks it.
    let state_names = [&ROOT_NAMES[..], &STATE_NAMES[..]].concat();
    for file in SmallFile::read_all(root, &state_names)? {
        file.write_to(&scratch)?;
    }
    let checkpoints = open_scratch(job)?.checkpoints();
    let keys = partition_keys(root, |name| job.warn(stray_warning(name)))?;
    let without_catalog = find_missing_catalogs(job, &keys, &checkpoints)?;

    let has_file = |name: &str| root.join(name).exists();
    let was_clean = has_file(clean_shutdown::FILE_NAME) && !has_file(journal_count::FILE_NAME);
    let mut partitions = if was_clean {
        read_stopped(job, keys, &checkpoints)?
    } else if job.is_member {
        return Err(BackupError::Member(root.to_owned()));
    } else {
        read_killed(job, keys, &checkpoints)?
    };
    for partition in &mut partitions {
        if without_catalog.contains(&partition.key) {
            keep_true_start(job, partition);
        }
    }

    let mut root_names = ROOT_NAMES.to_vec();
    // The marker of a clean stop has the epoch that Kafka stopped with. In a cluster the marker
    // would promise the controllers that the copy lacks nothing, however late it is restored.
    if !job.is_member {
        root_names.push(clean_shutdown::FILE_NAME);
    }
    let root_files = SmallFile::read_all(&scratch, &root_names)?;
    let checkpointed = checkpoints.filled().map(|(topic, number)| format!("{topic}-{number}"));
    Ok(BackupContents {
        state: if was_clean { SourceState::Stopped } else { SourceState::Killed },
        time,
        partitions,
        root_files,
        metadata: None,
        checkpointed: checkpointed.collect(),
    })
}

fn open_scratch(job: &Job<'_>) -> Result<DataDirectory, BackupError> {
    Ok(DataDirectory::open(&job.scratch(), job.identity.node_id, None, now())?)
}

/// Reads the partitions of a server that was stopped cleanly.
fn read_stopped(
    job: &Job<'_>,
    keys: Vec<PartitionKey>,
    checkpoints: &Checkpoints,
) -> Result<Vec<Partition>, BackupError> {
    let mut partitions = Vec::new();
    for key in keys {
        partitions.extend(read_partition(job, key, &job.options.directory, checkpoints, &[])?);
    }
    if job.is_member {
        let high_watermarks = open_scratch(job)?.high_watermarks();
        for partition in &mut partitions {
            let committed = high_watermarks.get(&partition.key).copied().unwrap_or_default();
            partition.source_end = Some(committed);
        }
    }
    Ok(partitions)
}

/// Recovers a copy of a killed server's newest files, and reads the partitions with that copy.
fn read_killed(
    job: &Job<'_>,
    keys: Vec<PartitionKey>,
    checkpoints: &Checkpoints,
) -> Result<Vec<Partition>, BackupError> {
    let source_ends = recover_copy(job, keys, checkpoints)?;
    let recovered_checkpoints = open_scratch(job)?.checkpoints();
    let mut partitions = Vec::new();
    for key in partition_keys(&job.scratch(), |_| {})? {
        partitions.extend(recovered_partition(job, key, checkpoints, &recovered_checkpoints)?);
    }
    for partition in &mut partitions {
        partition.source_end = source_ends.get(&partition.key).copied();
    }
    Ok(partitions)
}

/// Finds the partitions that have records in a bucket but no catalog of them, and reports them as
/// damage. The copy of such a folder would pass for a whole log.
fn find_missing_catalogs(
    job: &Job<'_>,
    keys: &[PartitionKey],
    checkpoints: &Checkpoints,
) -> Result<HashSet<PartitionKey>, BackupError> {
    let root = &job.options.directory;
    let mut without_catalog = HashSet::new();
    let Some(image) = super::inventory::image_in(root) else { return Ok(without_catalog) };
    for key @ (topic_name, _) in keys {
        let Some(topic) = image.topic(topic_name.as_str()) else { continue };
        let folder = folder_in(root, key);
        if tiered::remote_records(&folder, &topic.overrides, checkpoints.lines(key))?.is_some() {
            let text = format!("the first records of {} are in tiered storage", folder.display());
            job.report_damage(text)?;
            without_catalog.insert(key.clone());
        }
    }
    Ok(without_catalog)
}

/// The warning about a folder that is named like a partition's, but is not in use.
pub fn stray_warning(name: &str) -> String {
    format!("{name} belongs to no topic of the server, and is left out")
}

/// Returns the partitions that have a live folder. Calls `on_stray` with the name of each other
/// partition folder, unless that folder is marked for deletion.
pub fn partition_keys(
    root: &Path,
    on_stray: impl Fn(&str),
) -> Result<Vec<PartitionKey>, BackupError> {
    let mut keys = Vec::new();
    for name in files::names(root)? {
        if root.join(&name).is_file() {
            continue;
        }
        let Ok(directory) = PartitionDirectory::parse(&name) else { continue };
        match directory.state {
            DirectoryState::Live => keys.push((directory.topic, directory.partition)),
            DirectoryState::Deleted(_) => {}
            _ => on_stray(&name),
        }
    }
    Ok(keys)
}

fn listing(root: &Path) -> Result<Listing, BackupError> {
    let keys = partition_keys(root, |_| {})?;
    let mut folders: Vec<PathBuf> = keys.iter().map(|key| folder_in(root, key)).collect();
    folders.push(root.to_owned());

    let mut listing = Vec::new();
    for folder in folders {
        // An unreadable folder is reported later, when its partition is read.
        for name in files::names(&folder).unwrap_or_default() {
            // Other files at the root may change: this command's own output may be written there.
            let is_watched =
                folder != root || STATE_NAMES.contains(&name.as_str()) || is_journal(&name);
            let path = folder.join(name);
            let stamp = if is_watched { stamp_of(&path) } else { None };
            listing.push((path, stamp));
        }
    }
    Ok(listing)
}

/// Returns `None` unless `path` is a regular file.
fn stamp_of(path: &Path) -> Option<FileStamp> {
    let metadata = path.metadata().ok().filter(Metadata::is_file)?;
    Some(FileStamp {
        inode: metadata.ino(),
        bytes: metadata.len(),
        modified_seconds: metadata.mtime(),
        modified_nanoseconds: metadata.mtime_nsec(),
    })
}

fn is_journal(name: &str) -> bool {
    name == journal_count::FILE_NAME
        || journal::shard_of(name).is_some()
        || journal::is_conflict(name)
}

/// Reads a partition from `root`, a cleanly stopped directory. Returns `None` if the partition has
/// no segments.
///
/// If `root` is the scratch directory, `earlier` has the source's segments that precede the copies.
pub fn read_partition(
    job: &Job<'_>,
    key: PartitionKey,
    root: &Path,
    checkpoints: &Checkpoints,
    earlier: &[(Offset, PathBuf)],
) -> Result<Option<Partition>, BackupError> {
    let folder = folder_in(root, &key);
    let lines = checkpoints.lines(&key);
    let mut partition = Partition::empty(key, &job.options.directory, Offset(0))?;
    let names = files::names(&folder)?;
    let segments = [earlier, &source::segment_paths(&folder, &names)].concat();
    warn_of_false_segments(job, &folder, &names);
    let Some(&(first_base, _)) = segments.first() else {
        if lines.recovery_point.is_some_and(|point| point > Offset(0)) {
            let text = format!("{} has no segments; is its disk mounted?", folder.display());
            job.report_damage(text)?;
        }
        return Ok(None);
    };

    partition.topic_id = topic_id_in(&folder);
    if partition.topic_id.is_none() && folder.join(partition_metadata::FILE_NAME).exists() {
        let path = partition.folder.join(partition_metadata::FILE_NAME);
        job.report_damage(format!("{} is damaged", path.display()))?;
    }

    // The log start and the catalog must come from the folder that has the first segment.
    let has_whole_log = earlier.is_empty();
    let start_folder = if has_whole_log { folder.clone() } else { partition.folder.clone() };
    let topic_id = partition.topic_id.unwrap_or(TopicId([0; 16]));
    let confirmed = offset_copies::confirmed(&start_folder, topic_id, lines, has_whole_log)?;
    let confirmed_start = confirmed.log_start.unwrap_or_default();
    partition.log_start = confirmed_start.max(first_base);
    partition.first_dirty = confirmed.first_dirty;
    partition.is_compacted = confirmed.first_dirty.is_some();
    partition.reached = lines.recovery_point.unwrap_or_default();

    partition.take_segments(&segments)?;
    partition.take_others(&folder, &names, Offset::MAX)?;
    partition.take_first_snapshot(&start_folder)?;
    take_catalog(job, &mut partition, &start_folder, confirmed_start)?;
    Ok(Some(partition))
}

/// Warns of files that may hold records but are no segments, such as a segment that somebody has
/// compressed.
fn warn_of_false_segments(job: &Job<'_>, folder: &Path, names: &[String]) {
    for name in names {
        let resembles_segment = name.contains(".log.") && !name.contains("quarantine");
        if resembles_segment
            && SegmentFile::parse(name).is_none_or(|file| file.suffix == Suffix::Swap)
        {
            job.warn(format!("{} is no segment, and is left out", folder.join(name).display()));
        }
    }
}

/// Reads a killed server's partition: the source's segments that needed no recovery, followed by
/// the recovered copies.
fn recovered_partition(
    job: &Job<'_>,
    key: PartitionKey,
    source_checkpoints: &Checkpoints,
    recovered_checkpoints: &Checkpoints,
) -> Result<Option<Partition>, BackupError> {
    let folder = folder_in(&job.options.directory, &key);
    let scratch = job.scratch();
    let names = files::names(&folder).unwrap_or_default();
    let first_recovered = first_to_recover(&key, &names, source_checkpoints);

    // The recovery may have replaced the folder of an older topic of the same name.
    let is_same_topic = topic_id_in(&folder) == topic_id_in(&folder_in(&scratch, &key));
    let mut earlier = source::segment_paths(&folder, &names);
    earlier.retain(|(base, _)| is_same_topic && *base < first_recovered);

    // If the copy lacks the first segments, its log start is not that of the source.
    let checkpoints = if earlier.is_empty() { recovered_checkpoints } else { source_checkpoints };
    read_partition(job, key, &scratch, checkpoints, &earlier)
}

/// The base offset of the first segment that a starting server would not trust, or 0 if the
/// recovery needs all segments.
fn first_to_recover(key: &PartitionKey, names: &[String], checkpoints: &Checkpoints) -> Offset {
    let (topic, _) = key;
    let is_swapping = names.iter().any(|name| name.ends_with(Suffix::Swap.as_str()));
    let has_topic_id = names.iter().any(|name| name == partition_metadata::FILE_NAME);
    // Coordinators need their whole logs, and an interrupted compaction may concern any segment.
    if !has_topic_id || is_swapping || topic.is_internal() {
        return Offset(0);
    }

    let recovery_point = checkpoints.recovery_point(key).unwrap_or_default();
    let bases = source::segment_paths(Path::new(""), names).into_iter().map(|(base, _)| base);
    bases.filter(|base| *base < recovery_point).max().unwrap_or_default()
}

/// Copies the files that need a recovery to the scratch directory, and recovers them there. Returns
/// the end of each log before the recovery appended transaction markers or metadata of its own.
fn recover_copy(
    job: &Job<'_>,
    keys: Vec<PartitionKey>,
    checkpoints: &Checkpoints,
) -> Result<HashMap<PartitionKey, Offset>, BackupError> {
    let root = &job.options.directory;
    let scratch = job.scratch();
    if !keys.iter().any(|(topic, _)| topic.as_str() == CLUSTER_METADATA) {
        return Err(BackupError::NoMetadata(root.clone()));
    }
    job.meter.print("the server was killed: recovering a copy of its newest files");

    let mut copies = Vec::new();
    for name in files::names(root)? {
        if is_journal(&name) {
            copies.push(FileCopy { from: root.join(&name), to: scratch.join(&name) });
        }
    }
    let mut partial_logs = Vec::new();
    for key in keys {
        let from = folder_in(root, &key);
        let to = folder_in(&scratch, &key);
        let names = files::names(&from)?;
        let first_base = first_to_recover(&key, &names, checkpoints);
        fs::create_dir(&to).map_err(failed("make", &to))?;
        for name in &names {
            let is_needed = match SegmentFile::parse(name) {
                Some(file) => file.base >= first_base && file.suffix != Suffix::Deleted,
                None => from.join(name).is_file(),
            };
            if is_needed {
                copies.push(FileCopy { from: from.join(name), to: to.join(name) });
            }
        }
        let segments = source::segment_paths(&from, &names);
        if segments.first().is_some_and(|(base, _)| *base < first_base) {
            partial_logs.push((key, first_base));
        }
    }

    copy_all(job, &copies)?;
    write_placeholders(&scratch, &partial_logs)?;
    recover_scratch(job)
}

fn copy_all(job: &Job<'_>, copies: &[FileCopy]) -> Result<(), BackupError> {
    let mut originals = Vec::new();
    for copy in copies {
        let metadata = copy.from.metadata().map_err(failed("read", &copy.from))?;
        job.meter.add_to_total(metadata.len());
        originals.push(metadata);
    }
    parallel::try_map(copies.iter().zip(&originals), THREADS, |(copy, metadata)| {
        copy_sparse(job, &copy.from, metadata, &copy.to)
    })?;
    Ok(())
}

/// Writes a placeholder catalog for each of the `partial_logs` that may be tiered. The copy of such
/// a log lacks the segments before the given offset.
fn write_placeholders(
    scratch: &Path,
    partial_logs: &[(PartitionKey, Offset)],
) -> Result<(), BackupError> {
    let image = std::cell::LazyCell::new(|| super::inventory::image_in(scratch));
    // With a bucket any topic may be tiered, since its config may so far be only in a journal.
    let has_bucket = scratch.join(root_files::REMOTE_LOCATION).exists();
    for (key, first_base) in partial_logs {
        if has_bucket || is_tiered(image.as_ref(), key) {
            write_placeholder(key, &folder_in(scratch, key), *first_base)?;
        }
    }
    Ok(())
}

/// Recovers the scratch directory as a starting server would. See [`recover_copy`] for the result.
fn recover_scratch(job: &Job<'_>) -> Result<HashMap<PartitionKey, Offset>, BackupError> {
    let root = &job.options.directory;
    let mut config = ServerConfig::defaults();
    // The cleanup policy decides whether a gap between segments is a loss.
    if let Ok(Some(settings)) = SettingsRecord::read(root)
        && let Some(retention) = &settings.retention
    {
        config.recover_with(retention);
    }
    config.node_id = job.identity.node_id;
    config.reserve_bytes = ByteCount(0);
    let options = ServerOptions {
        config,
        directory: job.scratch(),
        // A recovery does not listen on this address.
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into(),
        advertise: None,
        shards: 1,
        engine: EngineChoice::PlainFile,
        log_levels: None,
        faults: None,
    };
    let recovery = recover(options).map_err(Box::new)?;

    let is_lossy = recovery.is_lossy();
    let Recovery::Done { journals, partitions } = recovery else { return Ok(HashMap::new()) };
    if is_lossy {
        let mut losses = Vec::new();
        for ((topic, number), report) in &partitions {
            if report.is_lossy() {
                losses.push(format!("{topic}-{number}: {report}"));
            }
        }
        if journals.is_lossy() {
            losses.push(journals.to_string());
        }
        let losses = losses.join("; ");
        job.report_damage(format!("the recovery of {} loses records: {losses}", root.display()))?;
    }

    let mut source_ends = HashMap::new();
    for (key, report) in partitions {
        let appended_markers = u64_of(report.lost_markers.len());
        source_ends.insert(key, Offset(report.log_end.0.saturating_sub(appended_markers)));
    }
    Ok(source_ends)
}

/// Clones or copies a file, and leaves holes for its zeros. Most of a journal and of an active
/// index is zeros.
fn copy_sparse(
    job: &Job<'_>,
    from: &Path,
    metadata: &Metadata,
    to: &Path,
) -> Result<(), BackupError> {
    let source = File::open(from).map_err(failed("read", from))?;
    let target = files::create(to)?;
    let length = metadata.len();
    let is_cloned = ioctl_ficlone(&target, &source).is_ok();

    let chunk_bytes = job.meter.chunk_bytes();
    let zeros = vec![0; usize_of(chunk_bytes.min(length))];
    let mut buffer = zeros.clone();
    let mut written_bytes = 0;
    let mut at = if is_cloned { length } else { 0 };
    while at < length {
        match seek(&source, SeekFrom::Data(at)) {
            Ok(data_at) => at = data_at.min(length),
            // The rest of the file is a hole.
            Err(Errno::NXIO) => break,
            // If the file system can't find holes, they are read like data.
            Err(_) => {}
        }
        let chunk = &mut buffer[..usize_of(chunk_bytes.min(length - at))];
        source.read_exact_at(chunk, at).map_err(failed("read", from))?;
        if *chunk != zeros[..chunk.len()] {
            target.write_all_at(chunk, at).map_err(failed("write", to))?;
            job.meter.count_and_throttle(chunk);
            written_bytes += u64_of(chunk.len());
        }
        at += u64_of(chunk.len());
    }
    job.meter.advance(length - written_bytes);

    target.set_len(length).map_err(failed("write", to))?;
    files::finish_copy(&target, metadata).map_err(failed("write", to))
}
