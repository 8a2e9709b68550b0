//! When the metadata log gets a snapshot, and what is deleted afterwards.
//!
//! Snapshots are written in pairs. A new segment begins with a record that says nothing, and the
//! same state is written as the snapshot before that record and as the one after it. If either is
//! damaged the other has everything, so no older segment is needed to fall back on.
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

use super::snapshot_files;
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

/// Fewer bytes of changes than these, about 2,500 configs, are not worth a snapshot.
const SNAPSHOT_AFTER_BYTES_MIN: ByteCount = ByteCount(256 << 10);

/// Free space for the new segment and for a snapshot that has grown.
const ROOM_BYTES: ByteCount = ByteCount(1 << 20);

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A write that fails again and again waits twice as long each time, up to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// How often the snapshots are read, unless `metadata.max.retention.ms` is shorter.
const CHECK_EVERY: Duration = Duration::from_secs(3_600);

/// The schedule. One task at a time does the work.
pub struct Snapshots {
    upkeep: Upkeep,
    /// The size of the newest snapshot.
    bytes: ByteCount,
    /// How many partitions and ACLs it has.
    items: u64,
    /// Bytes of the log after it.
    changed_bytes: ByteCount,
    /// When the first of them was written, or replayed.
    changed_at: Option<Instant>,
    /// Whether one is due without a change.
    is_wanted: bool,
    not_before: Instant,
    is_postponed: bool,
    next_check: Instant,
    running: Option<oneshot::Receiver<Outcome>>,
}

/// What the task works with.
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
    wants_another: bool,
}

impl Snapshots {
    /// For a log whose newest snapshot has so many bytes and items.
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

    /// The start has read so many bytes before the snapshot's end, and so many after it. Kafka's
    /// snapshots may end far into a segment.
    pub fn replayed(&mut self, before: ByteCount, after: ByteCount) {
        self.is_wanted |= SNAPSHOT_AFTER_BYTES_MIN <= before;
        self.add(after);
    }

    /// The log has grown.
    pub fn add(&mut self, bytes: ByteCount) {
        self.changed_bytes += bytes;
        self.changed_at = self.changed_at.or((0 < bytes.0).then(Instant::now));
    }

    /// A snapshot is damaged, or the log lacks records before it.
    pub fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Whether one should be begun now.
    pub fn is_due(&self, image: &Image) -> bool {
        self.running.is_none() && self.due_at(image).is_some_and(|it| it <= Instant::now())
    }

    /// Waits until one may be due, and has the files checked meanwhile. It may be cancelled.
    pub async fn wait(&mut self, image: &Image) {
        let Some(running) = &mut self.running else {
            sleep_until(self.due_at(image).unwrap_or(self.next_check).min(self.next_check)).await;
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
            // The disk damages what it is given.
            self.not_before = Instant::now() + RETRY_AFTER_MAX;
        }
    }

    /// Has the log begin a segment, unless the snapshot has to wait. On a full disk the attempt
    /// would make the log read-only, which might still have taken the deletion of a topic.
    pub async fn roll(&mut self) -> bool {
        let Upkeep { engine, partition, .. } = self.upkeep.clone();
        let directory = partition.cell().directory.clone();
        let bytes = self.bytes + self.bytes;
        let asking = move || snapshot_files::has_room(&directory, bytes + ROOM_BYTES);
        let has_room = engine.spawn_blocking(asking).await;
        if !has_room && !std::mem::replace(&mut self.is_postponed, true) {
            logger::warn!("{CLUSTER_METADATA}-0: its snapshot waits for free space");
        }
        // Holds until the snapshot is begun, so that a failed append is not repeated at once.
        self.not_before = Instant::now() + RETRY_AFTER;
        let may_roll = has_room && self.upkeep.is_serving();
        if may_roll {
            engine.core().change(partition.cell(), |log| log.roll_unless_empty(now()));
        }
        may_roll
    }

    /// Has the state written. The log's last record must say nothing.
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

    /// Writing a snapshot costs about what the changes since the last have cost, and a start reads
    /// about twice the state.
    fn due_at(&self, image: &Image) -> Option<Instant> {
        // A snapshot would make a loss permanent while the operator may still restore the log.
        if Some(now()) < image.keep_all_until {
            return None;
        }
        let config = self.upkeep.config;
        let enough = config.snapshot_bytes.unwrap_or(self.bytes.max(SNAPSHOT_AFTER_BYTES_MIN));
        // One small record can delete most of the state.
        let has_shrunk = SNAPSHOT_AFTER_BYTES_MIN < self.bytes && 2 * items(image) < self.items;
        if self.is_wanted || has_shrunk || enough <= self.changed_bytes {
            return Some(self.not_before);
        }
        let interval = Duration::from_millis(config.snapshot_interval_ms?);
        Some(self.changed_at?.checked_add(interval)?.max(self.not_before))
    }

    fn spawn(&mut self, pair: Option<Pair>) {
        let upkeep = self.upkeep.clone();
        let (response, answered) = oneshot::channel();
        let retention = upkeep.config.retention_ms.map_or(CHECK_EVERY, Duration::from_millis);
        self.next_check = Instant::now() + retention.clamp(RETRY_AFTER, CHECK_EVERY);
        self.running = Some(answered);
        // The controller is gone if the server stops.
        runtime::spawn(async move { drop(response.send(upkeep.run(pair).await)) });
    }
}

impl Upkeep {
    async fn run(self, pair: Option<Pair>) -> Outcome {
        let written = match pair {
            Some(pair) => self.write(Arc::new(pair)).await,
            None => None,
        };
        let wants_another = self.check(written.is_some()).await.unwrap_or_else(|error| {
            logger::warn!("{CLUSTER_METADATA}-0: old snapshots and segments stay: {error}");
            false
        });
        Outcome { written, wants_another }
    }

    /// Tries until it succeeds or the server stops. Beginning anew would leave a segment each time.
    async fn write(&self, pair: Arc<Pair>) -> Option<ByteCount> {
        let mut pause = RETRY_AFTER;
        while !self.engine.core().is_stopped() {
            let directory = self.partition.cell().directory.clone();
            let pair = pair.clone();
            let write =
                move || snapshot_files::write(&directory, &pair.ids, &pair.state.snapshot());
            match self.engine.spawn_blocking(write).await {
                Ok(bytes) => return Some(bytes),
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

    /// Reads the newest two snapshots, and if they are sound deletes what neither needs. Says
    /// whether new ones are wanted.
    async fn check(&self, is_new: bool) -> io::Result<bool> {
        let directory = self.partition.cell().directory.clone();
        let cursors = self.partition.cursors();
        let reading = move || {
            snapshot_files::remove_leftovers(&directory)?;
            let (sound, damaged) = snapshot_files::newest(&directory, 2, cursors.high_watermark)?;
            // Where there is none, a log that begins at 0 does instead.
            let ends = [0, 1].map(|at| sound.get(at).map_or(Offset(0), |it| it.id.end));
            io::Result::Ok((ends, damaged))
        };
        let ([newest, fallback], damaged) = self.engine.spawn_blocking(reading).await?;
        let is_damaged = !damaged.is_empty();
        damaged.into_iter().for_each(|it| self.partition.cell().log_mut().note_mismatch(it));
        let segments = Vec::from_iter(self.partition.cell().log().segments());
        // After a kill between the two of a pair, or after Kafka.
        let between =
            segments.iter().filter(|it| fallback < it.next_base && it.next_base <= newest);
        let is_far = SNAPSHOT_AFTER_BYTES_MIN.0 <= between.map(|it| it.size.0).sum::<u64>();
        if is_damaged || is_far || fallback < cursors.log_start {
            return Ok(true);
        }
        let start = new_log_start(&segments, fallback, &self.config, now());
        if !self.is_serving() || !(is_new || cursors.log_start < start) {
            return Ok(false);
        }
        let directory = self.partition.cell().directory.clone();
        let removing = move || snapshot_files::remove(&directory, |it| it.end < fallback);
        self.engine.spawn_blocking(removing).await?;
        if self.is_serving() {
            self.partition.advance_log_start(start).expect("it is before a snapshot's end");
            self.engine.core().retain_one(self.partition.cell(), now());
        }
        Ok(false)
    }

    fn is_serving(&self) -> bool {
        !self.engine.core().is_stopped() && self.partition.state() == LogState::Serving
    }
}

/// What the size of a snapshot mostly depends on.
pub fn items(image: &Image) -> u64 {
    image.partition_count() + u64_of(image.acls().count())
}

/// The base of the first segment that stays, or 0 if all do.
fn new_log_start(
    segments: &[SegmentInfo],
    fallback: Offset,
    config: &MetadataLogConfig,
    now: Timestamp,
) -> Offset {
    let mut bytes: u64 = segments.iter().map(|it| it.size.0).sum();
    let mut start = Offset(0);
    for segment in segments.iter().take_while(|it| it.next_base <= fallback) {
        let age_ms = u64::try_from(now.0.saturating_sub(segment.retention_timestamp().0));
        let is_old = config.retention_ms.is_some_and(|limit| age_ms.is_ok_and(|it| limit < it));
        if !is_old && config.retention_bytes.is_none_or(|limit| bytes <= limit.0) {
            break;
        }
        bytes = bytes - segment.size.0;
        start = segment.next_base;
    }
    start
}
