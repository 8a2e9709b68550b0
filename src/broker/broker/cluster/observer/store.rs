//! Keeps the committed metadata log in `__cluster_metadata-0`, as a cache of the controllers'.
//!
//! The folder has one snapshot and one segment that begins at its end. Each new snapshot replaces
//! everything else, which also mends whatever an earlier run or a failed write has left. The
//! segment is not synced and has no indexes: Apache Kafka recovers this log at every start.
//!
//! A thread does the writing, and the observer never waits for it. If it fails or falls behind, the
//! observer goes on in memory until the next snapshot.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::applier::Applier;
use crate::broker::control::metadata_log::{State, snapshot_files};
use crate::broker::files::log_files::LogFiles;
use crate::config::MetadataLogConfig;
use crate::format::batch::RecordBatch;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::{FileKind, SegmentFile};
use crate::format::partition_metadata;
use crate::internals::fs::{self, File};
use crate::logger;
use crate::units::ByteCount;

/// Kafka's default of `metadata.log.max.record.bytes.between.snapshots`.
const SNAPSHOT_AFTER_BYTES: ByteCount = ByteCount(20 << 20);

/// The maximum number of commands that wait for the thread. Each has the batches of one response.
const QUEUE_MAX: usize = 32;

/// The pause before the next snapshot, after a write has failed or the queue was full.
const RETRY_AFTER: Duration = Duration::from_secs(10);

enum Command {
    Snapshot(SnapshotId, Box<State>),
    Append(Vec<u8>),
}

/// The thread that writes the files, and its queue.
struct Writer {
    commands: SyncSender<Command>,
    thread: JoinHandle<()>,
}

/// The observer's handle of the local log.
pub(super) struct Store {
    /// This is `None` if the thread could not be started.
    writer: Option<Writer>,
    /// The thread sets this flag when a write fails.
    has_failed: Arc<AtomicBool>,
    /// A snapshot is due when the segment has this size.
    snapshot_bytes: ByteCount,
    /// A snapshot is also due after this time, unless the segment is empty.
    snapshot_interval: Duration,
    /// The size of the segment. It is `None` while the segment lacks batches that were applied.
    segment_bytes: Option<ByteCount>,
    /// The batches that have not been handed to the thread yet.
    unsent: Vec<u8>,
    last_snapshot_at: Instant,
    /// The earliest time for the next snapshot after a failure.
    retry_at: Instant,
}

impl Store {
    pub(super) fn start(directory: PathBuf, config: MetadataLogConfig) -> Store {
        let has_failed = Arc::new(AtomicBool::new(false));
        let (commands, receiver) = mpsc::sync_channel(QUEUE_MAX);
        let failure_flag = has_failed.clone();
        let write = move || run_writer(&directory, &receiver, &failure_flag);
        let writer = match crate::threads::spawn("metadata-log", write) {
            Ok(thread) => Some(Writer { commands, thread }),
            Err(error) => {
                logger::warn!("the metadata log stays in memory: {error}");
                None
            }
        };

        let bytes = config.snapshot_bytes.unwrap_or(SNAPSHOT_AFTER_BYTES).min(config.segment_bytes);
        let interval_ms = config.snapshot_interval_ms.unwrap_or(u64::MAX).min(config.segment_ms);
        Store {
            writer,
            has_failed,
            snapshot_bytes: bytes,
            snapshot_interval: Duration::from_millis(interval_ms),
            segment_bytes: None,
            unsent: Vec::new(),
            last_snapshot_at: Instant::now(),
            retry_at: Instant::now(),
        }
    }

    /// Buffers a batch, which is written with the next [`Store::flush`].
    pub(super) fn append(&mut self, batch: &RecordBatch) {
        if let Some(bytes) = &mut self.segment_bytes {
            *bytes += batch.size();
            self.unsent.extend_from_slice(batch.as_bytes());
        }
    }

    /// Hands the appended batches to the thread.
    pub(super) fn flush(&mut self) {
        if self.has_failed.swap(false, Ordering::Relaxed) {
            self.back_off();
        }
        let unsent = std::mem::take(&mut self.unsent);
        if !unsent.is_empty() {
            self.send(Command::Append(unsent));
        }
    }

    /// Notes that replaying the files would no longer produce the current image. Nothing is
    /// appended until the next snapshot.
    pub(super) fn invalidate_segment(&mut self) {
        self.segment_bytes = None;
        self.unsent = Vec::new();
    }

    /// Sends a snapshot to the thread if one is due. `applier` must have only committed records.
    pub(super) fn snapshot_if_due(&mut self, applier: &Applier) {
        if !self.is_snapshot_due() {
            return;
        }
        let Some((id, state)) = applier.state() else { return };
        self.segment_bytes = Some(ByteCount(0));
        self.unsent = Vec::new();
        self.last_snapshot_at = Instant::now();
        self.send(Command::Snapshot(id, Box::new(state)));
    }

    fn is_snapshot_due(&self) -> bool {
        let Some(bytes) = self.segment_bytes else { return self.retry_at <= Instant::now() };
        if self.snapshot_bytes <= bytes {
            return true;
        }
        ByteCount(0) < bytes && self.snapshot_interval <= self.last_snapshot_at.elapsed()
    }

    fn send(&mut self, command: Command) {
        let is_queued = match &self.writer {
            Some(writer) => writer.commands.try_send(command).is_ok(),
            None => false,
        };
        if !is_queued {
            self.back_off();
        }
    }

    fn back_off(&mut self) {
        self.invalidate_segment();
        self.retry_at = Instant::now() + RETRY_AFTER;
    }
}

/// Waits for the thread, because nothing may be written once the data directory is unlocked.
impl Drop for Store {
    fn drop(&mut self) {
        if let Some(Writer { commands, thread }) = self.writer.take() {
            drop(commands);
            drop(thread.join());
        }
    }
}

/// The writer's thread. After a failure it skips all appends until the next snapshot.
fn run_writer(directory: &Path, commands: &Receiver<Command>, has_failed: &AtomicBool) {
    let mut segment: Option<File> = None;
    let mut has_warned = false;
    for command in commands {
        let outcome = match (command, segment.take()) {
            (Command::Snapshot(id, state), _) => replace_all(directory, id, &state),
            (Command::Append(bytes), Some(mut file)) => {
                let written = file.write_all(&bytes);
                if written.is_ok() {
                    has_warned = false;
                }
                written.map(|()| file)
            }
            (Command::Append(_), None) => continue,
        };
        match outcome {
            Ok(file) => segment = Some(file),
            Err(error) => {
                has_failed.store(true, Ordering::Relaxed);
                if !has_warned {
                    has_warned = true;
                    let path = directory.display();
                    logger::warn!("{path}: {error}; the metadata stays in memory until that ends");
                }
            }
        }
    }
}

/// Replaces the folder's content by a snapshot and an empty segment, and returns that segment. The
/// old segments are removed from the last to the first, and before the old snapshots, so a kill
/// leaves a log without a hole.
fn replace_all(directory: &Path, id: SnapshotId, state: &State) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    for (_, path) in LogFiles::list(directory)?.segments.iter().rev() {
        fs::remove_file(path)?;
    }
    remove_files_of_segments(directory)?;
    snapshot_files::remove_leftovers(directory)?;
    ensure_topic_id_file(directory)?;
    snapshot_files::write(directory, &[id], &state.snapshot())?;
    snapshot_files::remove(directory, |other| other != id)?;
    fs::create(directory.join(SegmentFile::new(id.end, FileKind::Log).to_string()))
}

/// Removes the indexes and checkpoints that Apache Kafka keeps about its segments. They would be
/// wrong for the new segment, and Kafka rebuilds them.
fn remove_files_of_segments(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_kafka_state = [EPOCHS_NAME, "quorum-state"].contains(&name.as_str());
        if is_kafka_state || SegmentFile::parse(&name).is_some() {
            fs::remove_file(directory.join(name))?;
        }
    }
    Ok(())
}

/// Writes `partition.metadata` unless it is correct. A failed write removes the file, because
/// Apache Kafka refuses to start if it is empty or torn.
fn ensure_topic_id_file(directory: &Path) -> io::Result<()> {
    let path = directory.join(partition_metadata::FILE_NAME);
    let text = partition_metadata::print(CLUSTER_METADATA_ID);
    if fs::read(&path).is_ok_and(|stored| stored == text.as_bytes()) {
        return Ok(());
    }
    let mut file = fs::create(&path)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    if written.is_err() {
        drop(fs::remove_file(&path));
    }
    written
}
