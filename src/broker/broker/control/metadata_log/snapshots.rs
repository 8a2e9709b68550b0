//! Decides when the metadata log gets a snapshot, and what is deleted afterwards.
//!
//! Snapshots are written in pairs. A new segment begins with a NoOp record, and the same state is
//! written as the snapshot before that record and as the snapshot after it. If either is damaged,
//! the other has everything, so no older segment is needed to fall back on.
//!
//! ```text
//! X.checkpoint   X+1.checkpoint
//!      |         |
//!      | NoOp    | change | change | ...      the segment X.log
//! ```

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

use super::replay::ReplayedBytes;
use super::snapshot_files::{self, Newest};
use super::state::State;
use crate::backoff::Backoff;
use crate::broker::metadata::image::Image;
use crate::config::MetadataLogConfig;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::CLUSTER_METADATA;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::log::{LogState, SegmentInfo};
use crate::logger;
use crate::shard::{Engine, Partition, now, runtime};
use crate::units::{ByteCount, Offset, Timestamp, u64_of};

/// Changes of fewer bytes than this, which is about 2,500 configs, are not worth a snapshot.
const SNAPSHOT_AFTER_BYTES_MIN: ByteCount = ByteCount(256 << 10);

/// The free space that is required beyond two snapshots of the last size. It is for the new
/// segment, and for the growth of the snapshots.
const ROOM_BYTES: ByteCount = ByteCount(1 << 20);

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The pause after a failed write doubles each time, up to this limit.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// The interval at which the snapshots are checked, unless `metadata.max.retention.ms` is shorter.
const CHECK_EVERY: Duration = Duration::from_secs(3_600);

/// The schedule of the snapshots. One background task at a time writes or checks them.
pub struct Snapshots {
    upkeep: Upkeep,
    /// The size of the newest snapshot.
    bytes: ByteCount,
    /// The number of partitions and ACLs in the newest snapshot.
    items: u64,
    /// The size of the log after the newest snapshot.
    changed_bytes: ByteCount,
    /// The time when the first of those bytes was written or replayed.
    changed_at: Option<Instant>,
    /// Whether a snapshot is due even without a change.
    is_wanted: bool,
    /// The earliest time for the next snapshot.
    not_before: Instant,
    /// Whether it has been logged that the snapshot waits for free space.
    is_postponed: bool,
    next_check: Instant,
    /// Receives the outcome of the task, while one is running.
    running: Option<oneshot::Receiver<Outcome>>,
}

/// The state of the background task.
#[derive(Clone)]
struct Upkeep {
    engine: Engine,
    partition: Partition,
    config: MetadataLogConfig,
}

/// A state, and the two snapshots that are to have it.
struct Pair {
    state: State,
    ids: [SnapshotId; 2],
}

struct Outcome {
    /// The size of a snapshot that was written.
    written: Option<ByteCount>,
    /// Whether the check has found that a new pair of snapshots is needed.
    wants_another: bool,
}

impl Snapshots {
    /// Creates the schedule. `bytes` and `items` describe the log's newest snapshot.
    pub fn new(
        engine: &Engine,
        partition: &Partition,
        config: MetadataLogConfig,
        bytes: ByteCount,
        items: u64,
    ) -> Snapshots {
        Snapshots {
            upkeep: Upkeep { engine: engine.clone(), partition: partition.clone(), config },
            bytes,
            items,
            changed_bytes: ByteCount(0),
            changed_at: None,
            is_wanted: false,
            not_before: Instant::now(),
            is_postponed: false,
            next_check: Instant::now(),
            running: None,
        }
    }

    /// Takes note of what the start has read. A snapshot is wanted if much of that was before the
    /// last snapshot's end, which happens because Kafka's snapshots may end far into a segment.
    pub(super) fn note_replay(&mut self, bytes: ReplayedBytes) {
        self.is_wanted |= SNAPSHOT_AFTER_BYTES_MIN <= bytes.before_snapshot;
        self.add(bytes.after_snapshot);
    }

    /// Notes that the log has grown by `bytes`.
    pub fn add(&mut self, bytes: ByteCount) {
        self.changed_bytes += bytes;
        if self.changed_at.is_none() && ByteCount(0) < bytes {
            self.changed_at = Some(Instant::now());
        }
    }

    /// Asks for a new snapshot, because one is damaged or the log lacks records before it.
    pub fn request(&mut self) {
        self.is_wanted = true;
    }

    /// Whether a snapshot should be begun now.
    pub fn is_due(&self, image: &Image) -> bool {
        self.running.is_none() && self.due_at(image).is_some_and(|due| due <= Instant::now())
    }

    /// Waits until a snapshot may be due. It also starts the periodic check of the files. The
    /// future may be cancelled.
    pub async fn wait(&mut self, image: &Image) {
        let Some(running) = &mut self.running else {
            let wake_at = match self.due_at(image) {
                Some(due) => due.min(self.next_check),
                None => self.next_check,
            };
            sleep_until(wake_at).await;
            if self.next_check <= Instant::now() {
                self.spawn(None);
            }
            return;
        };

        let outcome = running.await;
        self.running = None;
        let Ok(Outcome { written, wants_another }) = outcome else { return };
        self.is_wanted |= wants_another;
        self.bytes = written.unwrap_or(self.bytes);
        if written.is_some() && wants_another {
            // The snapshots that were just written are bad already, so the disk is damaging them.
            self.not_before = Instant::now() + RETRY_AFTER_MAX;
        }
    }

    /// Rolls the log for a snapshot. Returns false if the snapshot has to wait. On a full disk a
    /// roll would make the log read-only, although it might still have had room for the deletion of
    /// a topic.
    pub async fn roll(&mut self) -> bool {
        let Upkeep { engine, partition, .. } = self.upkeep.clone();
        let directory = partition.cell().directory.clone();
        let pair_bytes = self.bytes + self.bytes;
        let check_room = move || snapshot_files::has_room(&directory, pair_bytes + ROOM_BYTES);
        let has_room = engine.spawn_blocking(check_room).await;
        if !has_room && !self.is_postponed {
            self.is_postponed = true;
            logger::warn!("{CLUSTER_METADATA}-0: its snapshot waits for free space");
        }

        // This delay keeps a failed append from being repeated at once. `begin` lifts it.
        self.not_before = Instant::now() + RETRY_AFTER;
        let may_roll = has_room && self.upkeep.is_serving();
        if may_roll {
            engine.core().runner.change(partition.cell(), |log| log.roll_unless_empty(now()));
        }
        may_roll
    }

    /// Starts the task that writes the state. The log's last record must be a NoOp.
    pub fn begin(&mut self, state: State) {
        let partition = &self.upkeep.partition;
        let end = partition.cursors().high_watermark;
        let epoch = partition.leader_epoch();
        let ids = [Offset(end.0 - 1), end].map(|end| SnapshotId { end, epoch });
        self.changed_bytes = ByteCount(0);
        self.changed_at = None;
        self.is_wanted = false;
        self.is_postponed = false;
        self.items = items(&state.image);
        self.not_before = Instant::now();
        self.spawn(Some(Pair { state, ids }));
    }

    /// The time at which the next snapshot is due. By default that is when the changes are as large
    /// as the last snapshot. So writing a snapshot costs about as much as the changes have cost,
    /// and a start reads about twice the state.
    fn due_at(&self, image: &Image) -> Option<Instant> {
        // A snapshot would make a loss permanent while the operator may still restore the log.
        if image.keep_all_until.is_some_and(|until| now() < until) {
            return None;
        }
        let config = self.upkeep.config;
        let changed_bytes_max =
            config.snapshot_bytes.unwrap_or(self.bytes.max(SNAPSHOT_AFTER_BYTES_MIN));
        // One small record can delete most of the state.
        let has_shrunk = SNAPSHOT_AFTER_BYTES_MIN < self.bytes && 2 * items(image) < self.items;
        if self.is_wanted || has_shrunk || changed_bytes_max <= self.changed_bytes {
            return Some(self.not_before);
        }
        let interval = Duration::from_millis(config.snapshot_interval_ms?);
        let due = self.changed_at?.checked_add(interval)?;
        Some(due.max(self.not_before))
    }

    /// Starts the task that writes the pair, if there is one, and then checks the files.
    fn spawn(&mut self, pair: Option<Pair>) {
        let upkeep = self.upkeep.clone();
        let (response, receiver) = oneshot::channel();
        let retention = upkeep.config.retention_ms.map_or(CHECK_EVERY, Duration::from_millis);
        self.next_check = Instant::now() + retention.clamp(RETRY_AFTER, CHECK_EVERY);
        self.running = Some(receiver);
        runtime::spawn(async move {
            let outcome = upkeep.run(pair).await;
            // The controller is gone if the server stops.
            drop(response.send(outcome));
        });
    }
}

impl Upkeep {
    async fn run(self, pair: Option<Pair>) -> Outcome {
        let written = match pair {
            Some(pair) => self.write(Arc::new(pair)).await,
            None => None,
        };
        let has_written = written.is_some();
        let wants_another = self.check(has_written).await.unwrap_or_else(|error| {
            logger::warn!("{CLUSTER_METADATA}-0: old snapshots and segments stay: {error}");
            false
        });
        Outcome { written, wants_another }
    }

    /// Writes the pair, and retries until that succeeds or the server stops. Beginning a new
    /// snapshot instead would leave another segment each time.
    async fn write(&self, pair: Arc<Pair>) -> Option<ByteCount> {
        let mut pause = RETRY_AFTER;
        while !self.engine.core().is_stopped() {
            let directory = self.partition.cell().directory.clone();
            let pair = pair.clone();
            let write =
                move || snapshot_files::write(&directory, &pair.ids, &pair.state.snapshot());
            match self.engine.spawn_blocking(write).await {
                Ok(bytes) => return Some(bytes),
                // Only the first failure is logged.
                Err(error) if pause == RETRY_AFTER => {
                    logger::warn!("{CLUSTER_METADATA}-0: its snapshot is postponed: {error}");
                }
                Err(_) => {}
            }
            sleep(pause).await;
            pause = Backoff { first: RETRY_AFTER, limit: RETRY_AFTER_MAX }.after(pause);
        }
        None
    }

    /// Reads the newest two snapshots. If they are sound, deletes the snapshots and segments that
    /// neither needs. Returns whether a new pair is wanted.
    async fn check(&self, has_written: bool) -> io::Result<bool> {
        let directory = self.partition.cell().directory.clone();
        let cursors = self.partition.cursors();
        let reading = move || {
            snapshot_files::remove_leftovers(&directory)?;
            let Newest { sound, damaged } =
                snapshot_files::newest(&directory, 2, cursors.high_watermark)?;
            // A missing snapshot counts as one at offset 0: a log that begins there needs none.
            let end_of =
                |index: usize| sound.get(index).map_or(Offset(0), |snapshot| snapshot.id.end);
            io::Result::Ok((end_of(0), end_of(1), damaged))
        };
        let (newest_end, fallback_end, damaged) = self.engine.spawn_blocking(reading).await?;
        let is_damaged = !damaged.is_empty();
        for mismatch in damaged {
            self.partition.cell().log_mut().note_mismatch(mismatch);
        }

        // The two snapshots may be far apart after a kill between the two writes of a pair, or
        // after Kafka has run on the directory.
        let segments: Vec<_> = self.partition.cell().log().stored_segments().collect();
        let bytes_between: u64 = segments
            .iter()
            .filter(|segment| fallback_end < segment.next_base && segment.next_base <= newest_end)
            .map(|segment| segment.size.0)
            .sum();
        let are_far_apart = SNAPSHOT_AFTER_BYTES_MIN.0 <= bytes_between;
        if is_damaged || are_far_apart || fallback_end < cursors.log_start {
            return Ok(true);
        }

        let start = new_log_start(&segments, fallback_end, &self.config, now());
        let may_have_obsolete_files = has_written || cursors.log_start < start;
        if !self.is_serving() || !may_have_obsolete_files {
            return Ok(false);
        }
        let directory = self.partition.cell().directory.clone();
        let removing = move || snapshot_files::remove(&directory, |id| id.end < fallback_end);
        self.engine.spawn_blocking(removing).await?;
        if self.is_serving() {
            self.partition.advance_log_start(start).expect("it is before a snapshot's end");
            self.engine.core().upkeep.retain_one(self.partition.cell(), now());
        }
        Ok(false)
    }

    fn is_serving(&self) -> bool {
        !self.engine.core().is_stopped() && self.partition.state() == LogState::Serving
    }
}

/// Counts the partitions and ACLs, on which the size of a snapshot mostly depends.
pub fn items(image: &Image) -> u64 {
    image.partition_count() + u64_of(image.acls().count())
}

/// The base of the first segment that retention keeps, or 0 if it keeps all. Only segments before
/// the end of the fallback snapshot may be deleted.
fn new_log_start(
    segments: &[SegmentInfo],
    fallback_end: Offset,
    config: &MetadataLogConfig,
    now: Timestamp,
) -> Offset {
    let mut bytes: u64 = segments.iter().map(|segment| segment.size.0).sum();
    let mut start = Offset(0);
    for segment in segments.iter().take_while(|segment| segment.next_base <= fallback_end) {
        let age_ms = now.0.saturating_sub(segment.retention_timestamp().0);
        let age_ms = u64::try_from(age_ms).unwrap_or(0);
        let is_too_old = config.retention_ms.is_some_and(|limit| limit < age_ms);
        let is_too_large = config.retention_bytes.is_some_and(|limit| limit.0 < bytes);
        if !is_too_old && !is_too_large {
            break;
        }
        bytes -= segment.size.0;
        start = segment.next_base;
    }
    start
}
