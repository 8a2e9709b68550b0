//! Restarts a follower's log at the offset where the segments in the bucket end, when its leader
//! has answered with OFFSET_MOVED_TO_TIERED_STORAGE. The other partitions are fetched meanwhile.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Driver;
use super::link::Target;
use crate::backoff::Backoff;
use crate::broker::files::directory::DirectoryError;
use crate::broker::tiering::{Restart, RestartError, place_guard};
use crate::client::ClientError;
use crate::disk::reserve::Need;
use crate::format::remote::RemotePartition;
use crate::internals::PartitionInternals;
use crate::log::RemoteStart;
use crate::logger;
use crate::replica::follower::Key;
use crate::shard::{Partition, TruncateError};
use crate::tiered::Tier;
use crate::units::LeaderEpoch;
use crate::wire::cluster::{EpochOffset, LogEdge, ReplicaListOffsets};
use crate::wire::error::ErrorCode;

/// The interval between checks whether an attempt is outdated. An election or a healing waits no
/// longer for a restart, even if the object store hangs.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The pause after a failed attempt is as long as the attempt, up to this limit.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// While the leader's offsets stay the same, the time between attempts doubles within these limits.
const REPEAT_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), limit: REPEAT_AFTER_MAX };
const REPEAT_AFTER_MAX: Duration = Duration::from_secs(300);

/// The reason why a follower cannot restart yet.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttemptError {
    #[error("its topic is gone")]
    TopicGone,
    #[error("it has no leader")]
    NoLeader,
    #[error(transparent)]
    NoResponse(#[from] ClientError),
    #[error("its leader answers ListOffsets with {}", .0.name())]
    Refused(ErrorCode),
    #[error(transparent)]
    Bucket(#[from] RestartError),
    #[error(transparent)]
    Guard(#[from] DirectoryError),
    #[error(transparent)]
    Truncate(#[from] TruncateError),
    /// The error of a [`FailedAttempt`], which is repeated until the pause after it is over.
    #[error("{0}")]
    Remembered(Rc<AttemptError>),
}

/// The leader's state before an attempt.
#[derive(PartialEq)]
struct LeaderState {
    epoch: LeaderEpoch,
    /// The log start, the last uploaded offset and the local start.
    offsets: [EpochOffset; 3],
}

/// A failed attempt. While the leader's state stays the same, another attempt would download all
/// manifests again, and probably fail in the same way.
pub(super) struct FailedAttempt {
    leader: LeaderState,
    error: Rc<AttemptError>,
    failed_at: Instant,
    /// The time after `failed_at` in which the attempt is not repeated.
    pause: Duration,
}

/// A follower's restart in one leader epoch.
pub(super) struct Attempt<'a> {
    pub driver: &'a Driver,
    pub key: Key,
    pub partition: &'a Partition,
    pub leader_epoch: LeaderEpoch,
}

impl Attempt<'_> {
    /// Restarts the log from the bucket. If the leader or the replica's health changes first, this
    /// returns `Ok` and leaves the log as it is.
    pub async fn run(self) -> Result<(), AttemptError> {
        let outdated = async {
            while self.is_current() {
                tokio::time::sleep(CHECK_EVERY).await;
            }
        };
        let start = tokio::select! {
            () = outdated => return Ok(()),
            start = self.prepare_with_permit() => start,
        };
        if !self.is_current() {
            return Ok(());
        }
        let start = start?;

        let reserve = &self.driver.broker.shared.log_dir().reserve;
        // The old segments free their space only once they are closed, after the new files exist.
        let mut loan = reserve.loan(Need::Freeing, "a restart from the bucket");
        if reserve.is_disk_full() {
            loan.extend();
        }
        let end = self.partition.restart_after(start).await?;
        let name = self.driver.broker.partition_name(self.key);
        logger::info!("{name} continues at offset {end}; the earlier records are in the bucket");
        Ok(())
    }

    /// Whether the restart is still wanted.
    fn is_current(&self) -> bool {
        let broker = &self.driver.broker;
        let (topic_id, number) = self.key;
        let epoch =
            broker.image().topic_by_id(topic_id).and_then(|topic| topic.leader_epoch(number));
        epoch == Some(self.leader_epoch)
            && !broker.shared.is_stopping.load(Ordering::Relaxed)
            && !broker.replicas.is_failed(self.key)
            && !self.partition.cell().is_removed()
    }

    /// Waits for a permit, since only a few restarts may read the bucket at a time. Pauses after a
    /// failure.
    async fn prepare_with_permit(&self) -> Result<RemoteStart, AttemptError> {
        let tier = self.driver.broker.shared.tier.as_ref();
        let tier = tier.expect("the follower shares its leader's bucket");
        let permit = tier.restarts.acquire().await;
        let began = Instant::now();
        let start = self.prepare_if_due(tier.clone()).await;
        drop(permit);
        if start.is_err() {
            tokio::time::sleep(began.elapsed().min(PAUSE_MAX)).await;
        }
        start
    }

    /// Prepares the restart, unless the last attempt has failed with the same leader state and its
    /// pause is not over. In that case its error is returned without a request to the object store.
    async fn prepare_if_due(&self, tier: Arc<Tier>) -> Result<RemoteStart, AttemptError> {
        let edges = [LogEdge::Start, LogEdge::LastUploaded, LogEdge::LocalStart];
        let offsets = self.ask_leader(edges).await?;
        let leader = LeaderState { epoch: self.leader_epoch, offsets };
        let failures = &self.driver.failed_restarts;
        let pause = match failures.borrow().get(&self.key) {
            Some(last) if last.leader == leader => {
                if last.failed_at.elapsed() < last.pause {
                    return Err(AttemptError::Remembered(last.error.clone()));
                }
                REPEAT_BACKOFF.after(last.pause)
            }
            Some(_) | None => REPEAT_BACKOFF.first,
        };

        let outcome = self.prepare(tier).await;

        // Forget this partition's earlier failure, and the old failures of all others.
        let mut failures = failures.borrow_mut();
        failures.retain(|key, failure| {
            *key != self.key && failure.failed_at.elapsed() < 2 * REPEAT_AFTER_MAX
        });
        let error = match outcome {
            Ok(start) => return Ok(start),
            Err(error) => Rc::new(error),
        };
        let failed_at = Instant::now();
        failures.insert(self.key, FailedAttempt { leader, error: error.clone(), failed_at, pause });
        Err(AttemptError::Remembered(error))
    }

    /// Finds the segments in the bucket after which the log is to continue.
    async fn prepare(&self, tier: Arc<Tier>) -> Result<RemoteStart, AttemptError> {
        let broker = &self.driver.broker;
        let (topic_id, partition) = self.key;
        let topic = broker.image().topic_by_id(topic_id).map(|topic| topic.name.clone());
        let topic = topic.ok_or(AttemptError::TopicGone)?;
        let name = RemotePartition { topic, topic_id, partition };
        let mut restart = Restart::new(tier, name, &self.partition.cell().log());

        let [log_start, last_uploaded] =
            self.ask_leader([LogEdge::Start, LogEdge::LastUploaded]).await?;
        restart.advance_log_start(log_start.offset);
        let uploads = restart.search(last_uploaded.offset, last_uploaded.epoch).await?;

        // The search may have taken long, and retention may have deleted objects meanwhile.
        let [log_start, local_start] =
            self.ask_leader([LogEdge::Start, LogEdge::LocalStart]).await?;
        restart.advance_log_start(log_start.offset);
        let start = restart.finish(uploads, local_start.offset).await?;
        place_guard(broker).await?;
        Ok(start)
    }

    /// Asks the leader for these offsets on a separate connection, where no fetch is waiting.
    async fn ask_leader<const N: usize>(
        &self,
        edges: [LogEdge; N],
    ) -> Result<[EpochOffset; N], AttemptError> {
        let driver = self.driver;
        let (topic_id, partition) = self.key;
        let image = driver.broker.image();
        let topic = image.topic_by_id(topic_id).ok_or(AttemptError::TopicGone)?;
        let leader_id =
            topic.registration(partition).and_then(|registration| registration.leader());
        let leader = leader_id.and_then(|id| image.broker(id)).ok_or(AttemptError::NoLeader)?;
        let listener = &driver.config.inter_broker_listener;
        let target = Target::of(leader, listener).ok_or(AttemptError::NoLeader)?;
        let peer = target.connect(driver).await?;

        let limit = Duration::from_millis(driver.config.fetch.socket_timeout_ms);
        let mut offsets = Vec::new();
        for edge in edges {
            let request = ReplicaListOffsets {
                replica: driver.broker.shared.node,
                topic: topic.name.as_str(),
                partition,
                leader_epoch: self.leader_epoch,
                edge,
            };
            let response = peer.call(&request, limit).await?;
            offsets.push(response.map_err(AttemptError::Refused)?);
        }
        Ok(std::array::from_fn(|index| offsets[index]))
    }
}
