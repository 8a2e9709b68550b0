//! The source while its server runs: the server says where each log ends, and keeps the names of
//! the files until they are open.

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Flock, FlockType, fcntl_getlk};

use super::error::{BackupError, failed};
use super::reuse::Known;
use super::source::{self, BackupContents, Partition, ROOT_NAMES, Segment, SmallFile, SourceState};
use super::{Job, files, tiered};
use crate::broker::backup::protocol::{self, Message, OPENED, OPENING, PartitionPoint};
use crate::disk::lock::LOCK_FILE;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::{CLUSTER_METADATA, DirectoryState, PartitionDirectory};
use crate::format::remote::CATALOG_NAME;
use crate::internals::peer_of;
use crate::shard::now;
use crate::units::{Offset, TopicId, u64_of};

/// How long a process that has the directory's lock may take to answer on its socket. A server does
/// so once its journals are replayed.
const START_MAX: Duration = Duration::from_secs(10);
const CONNECT_EVERY: Duration = Duration::from_millis(50);

/// How long the server may be silent. It may be serving another backup.
const RESPONSE_MAX: Duration = Duration::from_secs(30);

/// The process that has the directory's lock: 0 if it is in another namespace. Takes no lock, so
/// that it keeps no server from starting.
pub fn holder(root: &Path) -> Result<Option<i32>, BackupError> {
    let path = root.join(LOCK_FILE);
    let file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed("read", &path))?,
    };
    let lock = fcntl_getlk(&file, &Flock::from(FlockType::ReadLock));
    let lock = lock.map_err(|error| failed("test the lock", &path)(error.into()))?;
    Ok(lock.map(|it| it.pid.map_or(0, |pid| pid.as_raw_pid())))
}

/// `None` if no server runs.
pub fn connect(job: &Job<'_>) -> Result<Option<UnixStream>, BackupError> {
    let root = &job.options.directory;
    let began = Instant::now();
    let mut has_said = false;
    while let Some(process) = holder(root)? {
        match connect_to(root, process) {
            Ok(socket) => return Ok(Some(socket)),
            Err(error) if START_MAX < began.elapsed() => return Err(unreachable(root, &error)),
            Err(_) if std::mem::replace(&mut has_said, true) => {}
            Err(_) => job.meter.say("waiting for the process that holds the directory"),
        }
        std::thread::sleep(CONNECT_EVERY);
    }
    Ok(None)
}

/// Anybody may bind an abstract socket, so the peer has to be the lock's holder or its owner.
fn connect_to(root: &Path, process: i32) -> io::Result<UnixStream> {
    let socket = UnixStream::connect_addr(&protocol::address(root)?)?;
    let peer = peer_of(socket.as_fd())?;
    let owner = root.join(LOCK_FILE).metadata()?.uid();
    if !((0 < process && peer.pid == process) || [0, owner].contains(&peer.uid)) {
        return Err(io::Error::other(format!("process {} has taken its socket", peer.pid)));
    }
    socket.set_read_timeout(Some(RESPONSE_MAX))?;
    socket.set_write_timeout(Some(RESPONSE_MAX))?;
    Ok(socket)
}

pub fn open(
    job: &Job<'_>,
    known: &Known,
    mut socket: &UnixStream,
) -> Result<BackupContents, BackupError> {
    let root = &job.options.directory;
    let mut input = BufReader::new(socket);
    let mut points = Vec::new();
    let mut metadata = None;
    loop {
        match receive(&mut input, root)? {
            Message::Partition(point) => {
                let mut unwritten = vec![0; point.unwritten];
                input.read_exact(&mut unwritten).map_err(|it| interrupted(root, &it))?;
                points.push((point, unwritten));
            }
            Message::Metadata { name, bytes } => {
                let mut snapshot = vec![0; bytes];
                input.read_exact(&mut snapshot).map_err(|it| interrupted(root, &it))?;
                metadata = SnapshotId::parse(&name).map(|_| (name, snapshot));
            }
            Message::Complete => break,
            _ => job.meter.say("waiting for the server to open its partitions"),
        }
    }
    let time = now();
    let mut told = Instant::now();
    let mut tell = move || {
        if protocol::SILENCE_MAX / 10 < told.elapsed() {
            told = Instant::now();
            // If the server is gone, its last response is missing too.
            let _ = socket.write_all(&[OPENING]);
        }
    };
    warn_of_other_folders(job, points.iter().map(|it| it.0.folder.as_str()).collect())?;
    let mut partitions = Vec::new();
    for (point, unwritten) in points {
        partitions.extend(partition(job, &point, unwritten)?);
        tell();
    }
    source::pin(&mut partitions, known, tell)?;
    socket.write_all(&[OPENED]).map_err(|it| interrupted(root, &it))?;
    while !matches!(receive(&mut input, root)?, Message::Released) {}
    let root_files = SmallFile::read_all(root, &ROOT_NAMES)?;
    // The server keeps to its directory, while the files were opened by path.
    let [connected, named] = [socket.peer_addr(), protocol::address(root)]
        .map(|it| it.ok().and_then(|it| it.as_abstract_name().map(<[u8]>::to_vec)));
    if connected != named {
        return Err(BackupError::Changed(format!("{} is another directory now", root.display())));
    }
    // A running server names its missing partitions itself, as offline ones.
    let state = SourceState::Running;
    let checkpointed = BTreeSet::new();
    Ok(BackupContents { state, time, partitions, root_files, metadata, checkpointed })
}

fn receive(input: &mut impl BufRead, root: &Path) -> Result<Message, BackupError> {
    let mut line = String::new();
    input.read_line(&mut line).map_err(|it| interrupted(root, &it))?;
    match serde_json::from_str(&line) {
        Ok(Message::Refused(reason)) => Err(BackupError::Refused(reason)),
        Ok(Message::Retry(reason)) => Err(BackupError::Changed(reason)),
        Ok(message) => Ok(message),
        Err(_) => Err(interrupted(root, &io::ErrorKind::UnexpectedEof.into())),
    }
}

fn interrupted(root: &Path, error: &io::Error) -> BackupError {
    match error.kind() {
        io::ErrorKind::WouldBlock => unreachable(root, &io::ErrorKind::TimedOut.into()),
        _ => BackupError::Changed(format!("the server has hung up: {error}")),
    }
}

fn unreachable(root: &Path, error: &io::Error) -> BackupError {
    BackupError::Unreachable { directory: root.to_owned(), reason: error.to_string() }
}

fn warn_of_other_folders(job: &Job<'_>, served: HashSet<&str>) -> Result<(), BackupError> {
    let root = &job.options.directory;
    for name in files::names(root)?.iter().filter(|it| !served.contains(it.as_str())) {
        let is_kept = |it: PartitionDirectory| match it.state {
            DirectoryState::Live => it.topic.as_str() != CLUSTER_METADATA,
            state => !matches!(state, DirectoryState::Deleted(_)),
        };
        if PartitionDirectory::parse(name).is_ok_and(is_kept) && root.join(name).is_dir() {
            job.warn(format!("{name} belongs to no topic of the server, and is left out"));
        }
    }
    Ok(())
}

/// `None` for an offline partition that has no segments.
fn partition(
    job: &Job<'_>,
    point: &PartitionPoint,
    unwritten: Vec<u8>,
) -> Result<Option<Partition>, BackupError> {
    let root = &job.options.directory;
    let name = &point.folder;
    let end = Offset(point.high_watermark);
    let named = PartitionDirectory::parse(name);
    let named = named.map_err(|it| unreachable(root, &io::Error::other(it)))?;
    let mut partition = Partition {
        topic_id: Some(TopicId(point.topic_id)),
        log_start: Offset(point.log_start.max(point.local_start)),
        stored_end: Offset(if point.offline.is_none() { point.log_end } else { 0 }),
        first_dirty: point.first_dirty.map(Offset),
        is_compacted: point.is_compacted,
        ..Partition::empty((named.topic, named.partition), root, end)?
    };
    let folder = partition.folder.clone();
    let has_records = partition.log_start < end;
    let names = match files::names(&folder) {
        Err(_) if !has_records || point.offline.is_some() => Vec::new(),
        names => names?,
    };
    let mut logs = source::logs(&folder, &names);
    if let Some(reason) = &point.offline {
        job.damage(format!("{name} is offline: {reason}"))?;
        if logs.is_empty() {
            job.warn(format!("{name} has no segments that can be read, and is left out"));
            return Ok(None);
        }
        partition.take_segments(&logs)?;
    } else if has_records {
        // Later segments have only what came after the point.
        logs.retain(|(base, _)| base.0 <= point.segment && *base < end);
        partition.take_segments(&logs)?;
        cut(job, &mut partition, point, unwritten)?;
    }
    partition.take_others(&folder, &names, end)?;
    let start = Offset(point.log_start);
    tiered::take_catalog(job, &mut partition, &folder, start)?;
    if point.offline.is_some() {
        tiered::keep_true_start(job, &mut partition);
    }
    if point.log_start < point.local_start && partition.remote.bases.is_none() {
        tiered::lack_catalog(job, &mut partition, start, &format!("{CATALOG_NAME} is missing"))?;
    }
    Ok(Some(partition))
}

/// Ends the segments at the point.
fn cut(
    job: &Job<'_>,
    partition: &mut Partition,
    point: &PartitionPoint,
    unwritten: Vec<u8>,
) -> Result<(), BackupError> {
    let name = &point.folder;
    let end = Offset(point.high_watermark);
    if partition.segments.first().is_none_or(|it| partition.log_start < it.base) {
        let start = partition.log_start;
        job.damage(format!("{name} lacks the segment with its first offset, {start}"))?;
    }
    let Some(last) = partition.segments.last_mut() else {
        partition.segments.push(Segment::empty(end));
        return Ok(());
    };
    last.limit = end;
    if point.position == 0 {
        partition.segments.push(Segment::empty(end));
    } else if last.base.0 == point.segment
        && point.position.checked_sub(u64_of(unwritten.len())).is_some_and(|it| it <= last.bytes)
    {
        last.bytes = point.position;
        last.unwritten = unwritten;
    }
    // Otherwise somebody has removed or cut the file, and the copy finds that the log ends early.
    Ok(())
}
