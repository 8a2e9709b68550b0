//! The source while no server runs. It is neither changed nor locked: if a server starts before
//! the files are open, the backup begins anew.
//!
//! After a kill, the journals and the segments that recovery would read are copied to a scratch
//! directory and recovered there. Those then stand in for the source's.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, ioctl_ficlone, seek};
use rustix::io::Errno;

use super::error::{BackupError, failed};
use super::reuse::Known;
use super::source::{self, BackupContents, Partition, ROOT_NAMES, SmallFile, SourceState};
use super::tiered::{keep_true_start, take_catalog, write_placeholder};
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

/// What a start reads at the root, beside [`ROOT_NAMES`] and the journals.
const STATE_NAMES: [&str; 9] = [
    clean_shutdown::FILE_NAME,
    RECOVERY_POINTS,
    LOG_STARTS,
    root_files::LOG_STARTS_MARKER,
    FIRST_DIRTY,
    CHECKSUMS_NAME,
    durable_points::FILE_NAME,
    unclean_shutdown::FILE_NAME,
    HIGH_WATERMARKS,
];

/// Name, inode, length and time of change of each file.
type Listing = Vec<(PathBuf, Option<(u64, u64, i64, i64)>)>;

pub fn open(job: &Job<'_>, known: &Known) -> Result<BackupContents, BackupError> {
    open_with(job, known, read)
}

/// Opens the files that `read` finds, unless the directory changes meanwhile.
pub fn open_with(
    job: &Job<'_>,
    known: &Known,
    read: fn(&Job<'_>) -> Result<BackupContents, BackupError>,
) -> Result<BackupContents, BackupError> {
    let root = &job.options.directory;
    let before = listing(root)?;
    let opened = read(job).and_then(|mut source| {
        source::pin(&mut source.partitions, known, || {})?;
        Ok(source)
    });
    // From here on a server only appends to the open files, or takes their names.
    if live::holder(root)?.is_some() || listing(root)? != before {
        return Err(BackupError::Changed(format!("{} has changed", root.display())));
    }
    opened
}

fn read(job: &Job<'_>) -> Result<BackupContents, BackupError> {
    let time = now();
    let root = job.options.directory.as_path();
    let scratch = job.scratch();
    let state = SmallFile::read_all(root, &[&ROOT_NAMES[..], &STATE_NAMES[..]].concat())?;
    state.iter().try_for_each(|it| it.write_to(&scratch))?;
    let open = || DataDirectory::open(&scratch, job.identity.node_id, None, now());
    let read_checkpoints = || open().map(|it| it.checkpoints());
    let checkpoints = read_checkpoints()?;
    let keys = keys(root, |name| job.warn(left_out(name)))?;
    let refused = check_tiered(job, &keys, &checkpoints)?;
    let has = |name: &str| root.join(name).exists();
    let mut partitions = Vec::new();
    let state = if has(clean_shutdown::FILE_NAME) && !has(journal_count::FILE_NAME) {
        for key in keys {
            partitions.extend(partition(job, key, root, &checkpoints, &[])?);
        }
        if job.is_member {
            let committed = open()?.high_watermarks();
            for partition in &mut partitions {
                partition.source_end =
                    Some(committed.get(&partition.key).copied().unwrap_or_default());
            }
        }
        SourceState::Stopped
    } else if job.is_member {
        return Err(BackupError::Member(root.to_owned()));
    } else {
        let ends = recover_copy(job, keys, &checkpoints)?;
        let recovered = read_checkpoints()?;
        for key in self::keys(&scratch, |_| {})? {
            partitions.extend(recovered_partition(job, key, &checkpoints, &recovered)?);
        }
        partitions.iter_mut().for_each(|it| it.source_end = ends.get(&it.key).copied());
        SourceState::Killed
    };
    for partition in partitions.iter_mut().filter(|it| refused.contains(&it.key)) {
        keep_true_start(job, partition);
    }
    // The marker has the epoch that Kafka stopped with. In a cluster that would promise the
    // controllers that the copy lacks nothing, whenever it is restored.
    let mut names = ROOT_NAMES.to_vec();
    names.extend((!job.is_member).then_some(clean_shutdown::FILE_NAME));
    let root_files = SmallFile::read_all(&scratch, &names)?;
    let filled = checkpoints.filled().map(|(topic, number)| format!("{topic}-{number}"));
    Ok(BackupContents {
        state,
        time,
        partitions,
        root_files,
        metadata: None,
        checkpointed: filled.collect(),
    })
}

/// Finds the folders with remote records and no catalog, whose copies would pass for whole logs.
fn check_tiered(
    job: &Job<'_>,
    keys: &[PartitionKey],
    checkpoints: &Checkpoints,
) -> Result<HashSet<PartitionKey>, BackupError> {
    let root = &job.options.directory;
    let mut refused = HashSet::new();
    let Some(image) = super::inventory::image_in(root) else { return Ok(refused) };
    for key in keys {
        let Some(topic) = image.topic(key.0.as_str()) else { continue };
        let folder = folder_in(root, key);
        if tiered::remote_records(&folder, &topic.overrides, checkpoints.lines(key))?.is_some() {
            job.damage(format!("the first records of {} are in tiered storage", folder.display()))?;
            refused.insert(key.clone());
        }
    }
    Ok(refused)
}

pub fn left_out(name: &str) -> String {
    format!("{name} belongs to no topic of the server, and is left out")
}

/// The partitions that have a folder. `other` hears of strays.
pub fn keys(root: &Path, other: impl Fn(&str)) -> Result<Vec<PartitionKey>, BackupError> {
    let mut keys = Vec::new();
    for name in files::names(root)?.iter().filter(|it| !root.join(it).is_file()) {
        match PartitionDirectory::parse(name) {
            Ok(it) if it.state == DirectoryState::Live => keys.push((it.topic, it.partition)),
            Ok(it) if !matches!(it.state, DirectoryState::Deleted(_)) => other(name),
            _ => {}
        }
    }
    Ok(keys)
}

fn listing(root: &Path) -> Result<Listing, BackupError> {
    let mut folders = Vec::from_iter(keys(root, |_| {})?.iter().map(|it| folder_in(root, it)));
    folders.push(root.to_owned());
    let mut listing = Vec::new();
    for folder in folders {
        // What is wrong with a folder comes up when it is read.
        for name in files::names(&folder).unwrap_or_default() {
            let path = folder.join(name);
            let is_ours = path.file_name().is_some_and(|it| is_state(&folder, root, it));
            let found = path.metadata().ok().filter(|it| is_ours && it.is_file());
            let stamp = found.map(|it| (it.ino(), it.len(), it.mtime(), it.mtime_nsec()));
            listing.push((path, stamp));
        }
    }
    Ok(listing)
}

/// A log of this very command may lie at the root, and grow.
fn is_state(folder: &Path, root: &Path, name: &std::ffi::OsStr) -> bool {
    let name = name.to_string_lossy();
    folder != root || STATE_NAMES.contains(&&*name) || is_journal(&name)
}

fn is_journal(name: &str) -> bool {
    name == journal_count::FILE_NAME
        || journal::shard_of(name).is_some()
        || journal::is_conflict(name)
}

/// A partition of the clean directory `root`, with `earlier` segments from elsewhere. `None` if it
/// has no segments.
pub fn partition(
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
    let logs = [earlier, &source::logs(&folder, &names)].concat();
    // Such as a segment that somebody has compressed.
    for name in names.iter().filter(|it| it.contains(".log.") && !it.contains("quarantine")) {
        if SegmentFile::parse(name).is_none_or(|it| it.suffix == Suffix::Swap) {
            job.warn(format!("{} is no segment, and is left out", folder.join(name).display()));
        }
    }
    if logs.is_empty() {
        if Some(Offset(0)) < lines.recovery_point {
            job.damage(format!("{} has no segments; is its disk mounted?", folder.display()))?;
        }
        return Ok(None);
    }
    partition.topic_id = topic_id_in(&folder);
    if partition.topic_id.is_none() && folder.join(partition_metadata::FILE_NAME).exists() {
        let path = partition.folder.join(partition_metadata::FILE_NAME);
        job.damage(format!("{} is damaged", path.display()))?;
    }
    let whole = if earlier.is_empty() { folder.clone() } else { partition.folder.clone() };
    let topic = partition.topic_id.unwrap_or(TopicId([0; 16]));
    let confirmed = offset_copies::confirmed(&whole, topic, lines, earlier.is_empty())?;
    partition.log_start = confirmed.log_start.unwrap_or_default().max(logs[0].0);
    partition.first_dirty = confirmed.first_dirty;
    partition.is_compacted = confirmed.first_dirty.is_some();
    partition.reached = lines.recovery_point.unwrap_or_default();
    partition.take_segments(&logs)?;
    partition.take_others(&folder, &names, Offset::MAX)?;
    take_catalog(job, &mut partition, &whole, confirmed.log_start.unwrap_or_default())?;
    Ok(Some(partition))
}

/// The recovered segments, after the source's that needed no recovery.
fn recovered_partition(
    job: &Job<'_>,
    key: PartitionKey,
    killed: &Checkpoints,
    recovered: &Checkpoints,
) -> Result<Option<Partition>, BackupError> {
    let folder = folder_in(&job.options.directory, &key);
    let scratch = job.scratch();
    let names = files::names(&folder).unwrap_or_default();
    let first = first_to_recover(&key, &names, killed);
    // A folder of another topic has made way for a new one.
    let is_same = topic_id_in(&folder) == topic_id_in(&folder_in(&scratch, &key));
    let mut earlier = source::logs(&folder, &names);
    earlier.retain(|(base, _)| is_same && *base < first);
    // The copy lacks the first segments, so its log start is not the source's.
    let checkpoints = if earlier.is_empty() { recovered } else { killed };
    partition(job, key, &scratch, checkpoints, &earlier)
}

/// The base of the first segment that a start would not trust. Coordinators need their whole logs,
/// and an interrupted compaction may be about any segment.
fn first_to_recover(key: &PartitionKey, names: &[String], checkpoints: &Checkpoints) -> Offset {
    let is_swapping = names.iter().any(|it| it.ends_with(Suffix::Swap.as_str()));
    let has_id = names.iter().any(|it| it == partition_metadata::FILE_NAME);
    let is_plain = has_id && !is_swapping && !key.0.is_internal();
    let point = checkpoints.recovery_point(key).filter(|_| is_plain).unwrap_or_default();
    let bases = source::logs(Path::new(""), names).into_iter().map(|(base, _)| base);
    bases.filter(|base| *base < point).max().unwrap_or_default()
}

/// Returns where each log ended before the recovery appended markers or metadata of its own.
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
    job.meter.say("the server was killed: recovering a copy of its newest files");
    let journals = files::names(root)?.into_iter().filter(|it| is_journal(it));
    let mut pairs = Vec::from_iter(journals.map(|it| (root.join(&it), scratch.join(&it))));
    let mut partial = Vec::new();
    for key in keys {
        let from = folder_in(root, &key);
        let to = folder_in(&scratch, &key);
        let names = files::names(&from)?;
        let first = first_to_recover(&key, &names, checkpoints);
        fs::create_dir(&to).map_err(failed("make", &to))?;
        let is_needed = |name: &&String| {
            let is_live = |it: SegmentFile| first <= it.base && it.suffix != Suffix::Deleted;
            SegmentFile::parse(name).map_or_else(|| from.join(name).is_file(), is_live)
        };
        pairs.extend(names.iter().filter(is_needed).map(|it| (from.join(it), to.join(it))));
        if source::logs(&from, &names).first().is_some_and(|it| it.0 < first) {
            partial.push((key, first));
        }
    }
    let mut files = Vec::new();
    for (from, to) in pairs {
        let metadata = from.metadata().map_err(failed("read", &from))?;
        job.meter.expect(metadata.len());
        files.push((from, to, metadata));
    }
    parallel::try_map(files.into_iter(), THREADS, |(from, to, metadata)| {
        copy_sparse(job, &from, &metadata, &to)
    })?;
    write_placeholders(&scratch, &partial)?;
    recover_scratch(job)
}

/// `partial` has the partitions whose copies lack the segments before an offset.
fn write_placeholders(
    scratch: &Path,
    partial: &[(PartitionKey, Offset)],
) -> Result<(), BackupError> {
    let image = std::cell::LazyCell::new(|| super::inventory::image_in(scratch));
    // The config that makes a topic tiered may be only in a journal yet.
    let has_bucket = scratch.join(root_files::REMOTE_LOCATION).exists();
    for (key, first) in partial {
        let topic = || image.as_ref().and_then(|it| it.topic(key.0.as_str()));
        if has_bucket || topic().is_some_and(|it| tiered::switch(&it.overrides).is_some()) {
            write_placeholder(key, &folder_in(scratch, key), *first)?;
        }
    }
    Ok(())
}

fn recover_scratch(job: &Job<'_>) -> Result<HashMap<PartitionKey, Offset>, BackupError> {
    let root = &job.options.directory;
    let scratch = job.scratch();
    let mut config = ServerConfig::defaults();
    // The cleanup policy decides whether a gap between segments is a loss.
    let recorded = SettingsRecord::read(root).ok().flatten().and_then(|it| it.retention);
    recorded.iter().for_each(|it| config.keep_retention(it));
    config.node_id = job.identity.node_id;
    config.reserve_bytes = ByteCount(0);
    let recovery = recover(ServerOptions {
        config,
        directory: scratch,
        // Nobody listens.
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into(),
        advertise: None,
        shards: 1,
        engine: EngineChoice::PlainFile,
        log_levels: None,
        faults: None,
    });
    let recovery = recovery.map_err(Box::new)?;
    if let (Recovery::Done { journals, partitions }, true) = (&recovery, recovery.is_lossy()) {
        let lossy = partitions.iter().filter(|(_, report)| report.is_lossy());
        let lossy = lossy.map(|((topic, number), report)| format!("{topic}-{number}: {report}"));
        let all = Vec::from_iter(lossy.chain(journals.is_lossy().then(|| journals.to_string())));
        job.damage(format!(
            "the recovery of {} loses records: {}",
            root.display(),
            all.join("; ")
        ))?;
    }
    let Recovery::Done { partitions, .. } = recovery else { return Ok(HashMap::new()) };
    let ends = partitions.into_iter().map(|(key, report)| {
        (key, Offset(report.log_end.0.saturating_sub(u64_of(report.lost_markers.len()))))
    });
    Ok(ends.collect())
}

/// Most of a journal and of an active index is zeros, which are not written.
fn copy_sparse(
    job: &Job<'_>,
    from: &Path,
    metadata: &Metadata,
    to: &Path,
) -> Result<(), BackupError> {
    let source = File::open(from).map_err(failed("read", from))?;
    let target = files::create(to)?;
    let length = metadata.len();
    let step = job.meter.read_bytes();
    let mut at = if ioctl_ficlone(&target, &source).is_ok() { length } else { 0 };
    let mut counted = 0;
    let zeros = vec![0; usize_of(step.min(length))];
    let mut buffer = zeros.clone();
    while at < length {
        at = match seek(&source, SeekFrom::Data(at)) {
            Err(Errno::NXIO) => break,
            found => found.unwrap_or(at).min(length),
        };
        let bytes = &mut buffer[..usize_of(step.min(length - at))];
        source.read_exact_at(bytes, at).map_err(failed("read", from))?;
        if *bytes != zeros[..bytes.len()] {
            target.write_all_at(bytes, at).map_err(failed("write", to))?;
            job.meter.count(bytes);
            counted += u64_of(bytes.len());
        }
        at += u64_of(bytes.len());
    }
    job.meter.pass(length - counted);
    target
        .set_len(length)
        .and_then(|()| files::finish(&target, metadata))
        .map_err(failed("write", to))
}
