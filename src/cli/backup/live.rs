//! Opens a source, a data directory, while its server runs.
//!
//! Over a Unix socket, the server sends a *point* for each partition: the place where the log ends
//! at the backup's instant. The server then neither removes nor renames files until the backup has
//! opened them.

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

use super::error::{BackupError, failed};
use super::reuse::KnownPieces;
use super::source::{
    self, BackupContents, MetadataSnapshot, Partition, ROOT_NAMES, Segment, SmallFile, SourceState,
};
use super::{Job, files, tiered};
use crate::broker::backup::protocol::{self, Message, OPENED, OPENING, PartitionPoint};
use crate::disk::lock::{self, LOCK_FILE};
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::{CLUSTER_METADATA, DirectoryState, PartitionDirectory};
use crate::format::remote::CATALOG_NAME;
use crate::internals::peer_of;
use crate::shard::now;
use crate::units::{Offset, TopicId, u64_of};

/// The time that the owner of the directory's lock may take to accept a connection. A server
/// accepts connections once its journals are replayed.
const START_MAX: Duration = Duration::from_secs(10);
const CONNECT_EVERY: Duration = Duration::from_millis(50);

/// The longest silence that is accepted from the server, which may be serving another backup.
const RESPONSE_MAX: Duration = Duration::from_secs(30);

/// The server's response to a backup.
struct Response {
    /// Each partition's point, with the last bytes before the point that its file may still lack.
    points: Vec<(PartitionPoint, Vec<u8>)>,
    metadata: Option<MetadataSnapshot>,
}

/// The id of the process that holds the directory's lock, or 0 if that process is in another
/// namespace. This function takes no lock itself, so it keeps no server from starting.
pub fn lock_owner(root: &Path) -> Result<Option<i32>, BackupError> {
    let path = root.join(LOCK_FILE);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed("read", &path)(error)),
    };
    let pid = lock::owner(&file).map_err(failed("test the lock", &path))?;
    Ok(pid.map(u32::cast_signed))
}

/// Connects to the source's server. Returns `None` if no server runs.
pub fn connect(job: &Job<'_>) -> Result<Option<UnixStream>, BackupError> {
    let root = &job.options.directory;
    let began = Instant::now();
    let mut has_announced_wait = false;
    while let Some(owner_pid) = lock_owner(root)? {
        let error = match connect_to(root, owner_pid) {
            Ok(socket) => return Ok(Some(socket)),
            Err(error) => error,
        };
        if began.elapsed() > START_MAX {
            return Err(unreachable(root, &error));
        }
        if !has_announced_wait {
            job.meter.print("waiting for the process that holds the directory");
            has_announced_wait = true;
        }
        std::thread::sleep(CONNECT_EVERY);
    }
    Ok(None)
}

/// Anybody may bind an abstract socket. So the peer has to be the process that holds the lock, or
/// run as root or as the owner of the lock file.
fn connect_to(root: &Path, owner_pid: i32) -> io::Result<UnixStream> {
    let socket = UnixStream::connect_addr(&protocol::address(root)?)?;
    let peer = peer_of(socket.as_fd())?;
    let file_owner = root.join(LOCK_FILE).metadata()?.uid();
    let is_owner = owner_pid > 0 && peer.pid == owner_pid;
    let is_trusted_user = peer.uid == 0 || peer.uid == file_owner;
    if !is_owner && !is_trusted_user {
        return Err(io::Error::other(format!("process {} has taken its socket", peer.pid)));
    }
    socket.set_read_timeout(Some(RESPONSE_MAX))?;
    socket.set_write_timeout(Some(RESPONSE_MAX))?;
    Ok(socket)
}

/// Receives the points from the server, and opens the files while the server keeps their names.
pub fn open(
    job: &Job<'_>,
    known: &KnownPieces,
    mut socket: &UnixStream,
) -> Result<BackupContents, BackupError> {
    let root = &job.options.directory;
    let mut input = BufReader::new(socket);
    let Response { points, metadata } = receive_response(job, &mut input)?;
    let time = now();

    let mut last_keepalive = Instant::now();
    let mut keep_alive = move || {
        if last_keepalive.elapsed() > protocol::SILENCE_MAX / 10 {
            last_keepalive = Instant::now();
            // If the server is gone, the wait for `Released` fails below.
            let _ = socket.write_all(&[OPENING]);
        }
    };
    let served_folders = points.iter().map(|(point, _)| point.folder.as_str()).collect();
    warn_of_other_folders(job, &served_folders)?;
    let mut partitions = Vec::new();
    for (point, unwritten) in points {
        partitions.extend(read_partition(job, &point, unwritten)?);
        keep_alive();
    }
    source::pin(&mut partitions, known, keep_alive)?;

    socket.write_all(&[OPENED]).map_err(|error| interrupted(root, &error))?;
    while !matches!(receive(&mut input, root)?, Message::Released) {}
    let root_files = SmallFile::read_all(root, &ROOT_NAMES)?;

    // The files were opened by path. If another directory has taken that path meanwhile, they are
    // not those of the server. Each directory has its own socket address.
    if abstract_name(socket.peer_addr()) != abstract_name(protocol::address(root)) {
        return Err(BackupError::Changed(format!("{} is another directory now", root.display())));
    }
    Ok(BackupContents {
        state: SourceState::Running,
        time,
        partitions,
        root_files,
        metadata,
        // A running server names its missing partitions itself, as offline ones.
        checkpointed: BTreeSet::new(),
    })
}

fn abstract_name(address: io::Result<SocketAddr>) -> Option<Vec<u8>> {
    address.ok()?.as_abstract_name().map(<[u8]>::to_vec)
}

fn receive_response(job: &Job<'_>, input: &mut impl BufRead) -> Result<Response, BackupError> {
    let root = &job.options.directory;
    let mut response = Response { points: Vec::new(), metadata: None };
    loop {
        match receive(input, root)? {
            Message::Partition(point) => {
                let unwritten = receive_bytes(input, point.unwritten, root)?;
                response.points.push((point, unwritten));
            }
            Message::Metadata { name, bytes: length } => {
                let bytes = receive_bytes(input, length, root)?;
                let is_snapshot_name = SnapshotId::parse(&name).is_some();
                let snapshot = MetadataSnapshot { file_name: name, bytes };
                response.metadata = is_snapshot_name.then_some(snapshot);
            }
            Message::Complete => return Ok(response),
            _ => job.meter.print("waiting for the server to open its partitions"),
        }
    }
}

/// Reads the raw bytes that follow a message.
fn receive_bytes(
    input: &mut impl Read,
    length: usize,
    root: &Path,
) -> Result<Vec<u8>, BackupError> {
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes).map_err(|error| interrupted(root, &error))?;
    Ok(bytes)
}

/// Reads the next message, which is one line of JSON.
fn receive(input: &mut impl BufRead, root: &Path) -> Result<Message, BackupError> {
    let mut line = String::new();
    input.read_line(&mut line).map_err(|error| interrupted(root, &error))?;
    match serde_json::from_str(&line) {
        Ok(Message::Refused(reason)) => Err(BackupError::Refused(reason)),
        Ok(Message::Retry(reason)) => Err(BackupError::Changed(reason)),
        Ok(message) => Ok(message),
        Err(_) => Err(interrupted(root, &io::ErrorKind::UnexpectedEof.into())),
    }
}

/// Converts an error of the socket. A timeout ends the backup, and any other error only the
/// attempt.
fn interrupted(root: &Path, error: &io::Error) -> BackupError {
    match error.kind() {
        io::ErrorKind::WouldBlock => unreachable(root, &io::ErrorKind::TimedOut.into()),
        _ => BackupError::Changed(format!("the server has hung up: {error}")),
    }
}

fn unreachable(root: &Path, error: &io::Error) -> BackupError {
    BackupError::Unreachable { directory: root.to_owned(), reason: error.to_string() }
}

/// Warns of the partition folders for which the server has sent no point.
fn warn_of_other_folders(job: &Job<'_>, served_folders: &HashSet<&str>) -> Result<(), BackupError> {
    let root = &job.options.directory;
    for name in files::names(root)? {
        if served_folders.contains(name.as_str()) {
            continue;
        }
        let Ok(directory) = PartitionDirectory::parse(&name) else { continue };
        let is_stray = match directory.state {
            DirectoryState::Live => directory.topic.as_str() != CLUSTER_METADATA,
            DirectoryState::Deleted(_) => false,
            _ => true,
        };
        if is_stray && root.join(&name).is_dir() {
            job.warn(format!("{name} belongs to no topic of the server, and is left out"));
        }
    }
    Ok(())
}

/// Finds the files of a partition up to its point. Returns `None` for an offline partition that has
/// no segments.
fn read_partition(
    job: &Job<'_>,
    point: &PartitionPoint,
    unwritten: Vec<u8>,
) -> Result<Option<Partition>, BackupError> {
    let root = &job.options.directory;
    let name = &point.folder;
    let end = Offset(point.high_watermark);
    let is_offline = point.offline.is_some();
    let directory = PartitionDirectory::parse(name)
        .map_err(|error| unreachable(root, &io::Error::other(error)))?;
    let mut partition = Partition {
        topic_id: Some(TopicId(point.topic_id)),
        log_start: Offset(point.log_start.max(point.local_start)),
        stored_end: Offset(if is_offline { 0 } else { point.log_end }),
        first_dirty: point.first_dirty.map(Offset),
        is_compacted: point.is_compacted,
        ..Partition::empty((directory.topic, directory.partition), root, end)?
    };

    let folder = partition.folder.clone();
    let has_records = partition.log_start < end;
    let names = match files::names(&folder) {
        Ok(names) => names,
        Err(_) if !has_records || is_offline => Vec::new(),
        Err(error) => return Err(error),
    };
    let mut segments = source::segment_paths(&folder, &names);
    if let Some(reason) = &point.offline {
        job.report_damage(format!("{name} is offline: {reason}"))?;
        if segments.is_empty() {
            job.warn(format!("{name} has no segments that can be read, and is left out"));
            return Ok(None);
        }
        partition.take_segments(&segments)?;
    } else if has_records {
        // Later segments have only records that came after the point.
        segments.retain(|(base, _)| base.0 <= point.segment && *base < end);
        partition.take_segments(&segments)?;
        truncate_at_point(job, &mut partition, point, unwritten)?;
    }
    partition.take_others(&folder, &names, end)?;
    partition.take_first_snapshot(&folder)?;

    let log_start = Offset(point.log_start);
    tiered::take_catalog(job, &mut partition, &folder, log_start)?;
    if is_offline {
        tiered::keep_true_start(job, &mut partition);
    }
    let has_evicted_records = point.log_start < point.local_start;
    if has_evicted_records && partition.remote.bases.is_none() {
        let reason = format!("{CATALOG_NAME} is missing");
        tiered::report_unusable_catalog(job, &mut partition, log_start, &reason)?;
    }
    Ok(Some(partition))
}

/// Limits the partition's segments to the bytes before the point.
fn truncate_at_point(
    job: &Job<'_>,
    partition: &mut Partition,
    point: &PartitionPoint,
    unwritten: Vec<u8>,
) -> Result<(), BackupError> {
    let name = &point.folder;
    let start = partition.log_start;
    let end = Offset(point.high_watermark);
    if partition.segments.first().is_none_or(|first| first.base > start) {
        job.report_damage(format!("{name} lacks the segment with its first offset, {start}"))?;
    }

    let Some(last) = partition.segments.last_mut() else {
        partition.segments.push(Segment::empty(end));
        return Ok(());
    };
    last.limit = end;
    if point.position == 0 {
        // The point is at the start of a new segment.
        partition.segments.push(Segment::empty(end));
        return Ok(());
    }

    // If somebody has removed or truncated the point's segment, nothing is changed here. The copy
    // then finds that the log ends early.
    let written_bytes = point.position.checked_sub(u64_of(unwritten.len()));
    let has_written_bytes = written_bytes.is_some_and(|bytes| bytes <= last.bytes);
    if last.base.0 == point.segment && has_written_bytes {
        last.bytes = point.position;
        last.unwritten = unwritten;
    }
    Ok(())
}
