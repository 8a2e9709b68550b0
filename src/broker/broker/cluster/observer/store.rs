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
use std::thread::{self, JoinHandle};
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

/// Commands that may wait for the thread; each has the batches of one response.
const QUEUE_MAX: usize = 32;

/// After a failure, or an attempt that found the queue full.
const RETRY_AFTER: Duration = Duration::from_secs(10);

enum Command {
    Snapshot(SnapshotId, Box<State>),
    Append(Vec<u8>),
}

pub(super) struct Store {
    /// `None` if the thread could not be started.
    writer: Option<(SyncSender<Command>, JoinHandle<()>)>,
    has_failed: Arc<AtomicBool>,
    snapshot_after: (ByteCount, Duration),
    /// Bytes of the segment; `None` while it lacks batches that have been applied.
    segment_bytes: Option<ByteCount>,
    unsent: Vec<u8>,
    snapshot_at: Instant,
    not_before: Instant,
}

impl Store {
    pub(super) fn start(directory: PathBuf, config: MetadataLogConfig) -> Store {
        let has_failed = Arc::new(AtomicBool::new(false));
        let (commands, received) = mpsc::sync_channel(QUEUE_MAX);
        let failure = has_failed.clone();
        let thread = thread::Builder::new().name("metadata-log".to_owned());
        let thread = thread.spawn(move || write_all(&directory, &received, &failure));
        let warn = |error: &io::Error| logger::warn!("the metadata log stays in memory: {error}");
        let bytes = config.snapshot_bytes.unwrap_or(SNAPSHOT_AFTER_BYTES).min(config.segment_bytes);
        let interval_ms = config.snapshot_interval_ms.unwrap_or(u64::MAX).min(config.segment_ms);
        Store {
            writer: thread.inspect_err(warn).ok().map(|thread| (commands, thread)),
            has_failed,
            snapshot_after: (bytes, Duration::from_millis(interval_ms)),
            segment_bytes: None,
            unsent: Vec::new(),
            snapshot_at: Instant::now(),
            not_before: Instant::now(),
        }
    }

    /// The batch is written with the next [`Store::flush`].
    pub(super) fn append(&mut self, batch: &RecordBatch) {
        if let Some(bytes) = &mut self.segment_bytes {
            *bytes += batch.size();
            self.unsent.extend_from_slice(batch.as_bytes());
        }
    }

    /// Hands the appended batches to the thread.
    pub(super) fn flush(&mut self) {
        if self.has_failed.swap(false, Ordering::Relaxed) {
            self.give_up();
        }
        let unsent = std::mem::take(&mut self.unsent);
        if !unsent.is_empty() {
            self.send(Command::Append(unsent));
        }
    }

    /// The image no longer follows from the files.
    pub(super) fn lose_track(&mut self) {
        self.segment_bytes = None;
        self.unsent = Vec::new();
    }

    /// `applier` must have only committed records.
    pub(super) fn snapshot_if_due(&mut self, applier: &Applier) {
        let (bytes_max, interval) = self.snapshot_after;
        let is_due = self.segment_bytes.map_or(self.not_before <= Instant::now(), |bytes| {
            bytes_max <= bytes || (ByteCount(0) < bytes && interval <= self.snapshot_at.elapsed())
        });
        if let Some((id, state)) = is_due.then(|| applier.state()).flatten() {
            self.segment_bytes = Some(ByteCount(0));
            self.unsent = Vec::new();
            self.snapshot_at = Instant::now();
            self.send(Command::Snapshot(id, Box::new(state)));
        }
    }

    fn send(&mut self, command: Command) {
        if self.writer.as_ref().is_none_or(|it| it.0.try_send(command).is_err()) {
            self.give_up();
        }
    }

    fn give_up(&mut self) {
        self.lose_track();
        self.not_before = Instant::now() + RETRY_AFTER;
    }
}

/// Nothing may be written once the data directory is unlocked.
impl Drop for Store {
    fn drop(&mut self) {
        if let Some((commands, thread)) = self.writer.take() {
            drop(commands);
            drop(thread.join());
        }
    }
}

fn write_all(directory: &Path, commands: &Receiver<Command>, has_failed: &AtomicBool) {
    let mut segment = None::<File>;
    let mut is_said = false;
    for command in commands {
        let outcome = match (command, segment.take()) {
            (Command::Snapshot(id, state), _) => replace_all(directory, id, &state),
            (Command::Append(bytes), Some(mut file)) => {
                file.write_all(&bytes).map(|()| file).inspect(|_| is_said = false)
            }
            (Command::Append(_), None) => continue,
        };
        match outcome {
            Ok(file) => segment = Some(file),
            Err(error) => {
                has_failed.store(true, Ordering::Relaxed);
                if !std::mem::replace(&mut is_said, true) {
                    let path = directory.display();
                    logger::warn!("{path}: {error}; the metadata stays in memory until that ends");
                }
            }
        }
    }
}

/// Segments go from the end and before the snapshots, so a kill leaves a log without a hole.
fn replace_all(directory: &Path, id: SnapshotId, state: &State) -> io::Result<File> {
    let segment = |base| directory.join(SegmentFile::new(base, FileKind::Log).to_string());
    fs::create_dir_all(directory)?;
    for (_, path) in LogFiles::list(directory)?.segments.iter().rev() {
        fs::remove_file(path)?;
    }
    remove_files_of_segments(directory)?;
    snapshot_files::remove_leftovers(directory)?;
    keep_topic_id(directory)?;
    snapshot_files::write(directory, &[id], &state.snapshot())?;
    snapshot_files::remove(directory, |it| it != id)?;
    fs::create(segment(id.end))
}

/// What Apache Kafka keeps about its segments would be wrong for the new one. It rebuilds all that.
fn remove_files_of_segments(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_kafkas = [EPOCHS_NAME, "quorum-state"].contains(&name.as_str());
        if is_kafkas || SegmentFile::parse(&name).is_some() {
            fs::remove_file(directory.join(name))?;
        }
    }
    Ok(())
}

/// Apache Kafka refuses to start on an empty or torn one.
fn keep_topic_id(directory: &Path) -> io::Result<()> {
    let path = directory.join(partition_metadata::FILE_NAME);
    let text = partition_metadata::print(CLUSTER_METADATA_ID);
    if fs::read(&path).is_ok_and(|it| it == text.as_bytes()) {
        return Ok(());
    }
    let mut file = fs::create(&path)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(&path)))
}
