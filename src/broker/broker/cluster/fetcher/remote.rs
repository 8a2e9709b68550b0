//! Restarts a follower after the segments in the bucket, when its leader has answered with
//! OFFSET_MOVED_TO_TIERED_STORAGE. The other partitions are fetched meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Driver;
use super::link::Target;
use crate::backoff::Backoff;
use crate::broker::tiering::{Restart, place_guard};
use crate::disk::reserve::Need;
use crate::format::remote::RemotePartition;
use crate::internals::PartitionInternals;
use crate::log::RemoteStart;
use crate::logger;
use crate::replica::follower::Key;
use crate::shard::Partition;
use crate::tiered::Tier;
use crate::units::LeaderEpoch;
use crate::wire::cluster::{EpochOffset, LogEdge, ReplicaListOffsets};

/// An election or a healing waits for a restart at most so long, even if the store hangs.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The pause after a failed attempt is as long as the attempt, up to this limit.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// While the leader's offsets stay the same, the time between attempts doubles within these limits.
const REPEAT_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), limit: REPEAT_AFTER_MAX };
const REPEAT_AFTER_MAX: Duration = Duration::from_secs(300);

/// A failed attempt. Another would download all manifests again, and probably fail alike.
pub(super) struct FailedAttempt {
    /// The leader's epoch, log start, last uploaded offset and local start before the attempt.
    leader: (LeaderEpoch, [EpochOffset; 3]),
    message: String,
    at: Instant,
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
    /// Succeeds without a change if the leader or the replica's health changes first.
    pub async fn run(self) -> Result<(), String> {
        let outdated = async {
            while self.is_current() {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let start = tokio::select! {
            () = outdated => return Ok(()),
            start = self.prepare_in_turn() => start,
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
        let end = self.partition.restart_after(start).await.map_err(|error| error.to_string())?;
        let name = self.driver.broker.partition_name(self.key);
        logger::info!("{name} continues at offset {end}; the earlier records are in the bucket");
        Ok(())
    }

    fn is_current(&self) -> bool {
        let broker = &self.driver.broker;
        let (topic, number) = self.key;
        let epoch = broker.image().topic_by_id(topic).and_then(|it| it.leader_epoch(number));
        epoch == Some(self.leader_epoch)
            && !broker.shared.is_stopping.load(Ordering::Relaxed)
            && !broker.replicas.is_failed(self.key)
            && !self.partition.cell().is_removed()
    }

    async fn prepare_in_turn(&self) -> Result<RemoteStart, String> {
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

    /// Repeats the last failure, without a request to the store, until its pause is over.
    async fn prepare_if_due(&self, tier: Arc<Tier>) -> Result<RemoteStart, String> {
        let edges = [LogEdge::Start, LogEdge::LastUploaded, LogEdge::LocalStart];
        let leader = (self.leader_epoch, self.ask_leader(edges).await?);
        let failures = &self.driver.failed_restarts;
        let pause = match failures.borrow().get(&self.key).filter(|it| it.leader == leader) {
            Some(last) if last.at.elapsed() < last.pause => return Err(last.message.clone()),
            Some(last) => REPEAT_BACKOFF.after(last.pause),
            None => REPEAT_BACKOFF.first,
        };
        let start = self.prepare(tier).await;
        let mut failures = failures.borrow_mut();
        failures.retain(|key, it| *key != self.key && it.at.elapsed() < 2 * REPEAT_AFTER_MAX);
        start.inspect_err(|message| {
            let message = message.clone();
            let at = Instant::now();
            failures.insert(self.key, FailedAttempt { leader, message, at, pause });
        })
    }

    async fn prepare(&self, tier: Arc<Tier>) -> Result<RemoteStart, String> {
        let broker = &self.driver.broker;
        let (topic_id, partition) = self.key;
        let topic = broker.image().topic_by_id(topic_id).ok_or("its topic is gone")?.name.clone();
        let name = RemotePartition { topic, topic_id, partition };
        let mut restart = Restart::new(tier, name, &self.partition.cell().log());
        let [start, last] = self.ask_leader([LogEdge::Start, LogEdge::LastUploaded]).await?;
        restart.advance_log_start(start.offset);
        let uploads = restart.search(last.offset, last.epoch).await;
        let uploads = uploads.map_err(|error| error.to_string())?;
        // The search may have taken long, and retention may have deleted objects meanwhile.
        let [start, local_start] = self.ask_leader([LogEdge::Start, LogEdge::LocalStart]).await?;
        restart.advance_log_start(start.offset);
        let start = restart.finish(uploads, local_start.offset).await;
        let start = start.map_err(|error| error.to_string())?;
        place_guard(broker).await.map_err(|error| error.to_string())?;
        Ok(start)
    }

    /// Asks the leader on a connection of its own, where no fetch is waiting.
    async fn ask_leader<const N: usize>(
        &self,
        edges: [LogEdge; N],
    ) -> Result<[EpochOffset; N], String> {
        let Attempt { driver, key: (topic, partition), leader_epoch, .. } = *self;
        let image = driver.broker.image();
        let replica = driver.broker.shared.node;
        let topic = image.topic_by_id(topic).ok_or("its topic is gone")?;
        let leader = topic.registration(partition).and_then(|it| image.broker(it.leader()?));
        let target = leader.and_then(|it| Target::of(it, &driver.config.inter_broker_listener));
        let peer = target.ok_or("it has no leader")?.connect(driver).await?;
        let limit = Duration::from_millis(driver.config.fetch.socket_timeout_ms);
        let ask = async |edge| {
            let topic = topic.name.as_str();
            let request = ReplicaListOffsets { replica, topic, partition, leader_epoch, edge };
            let listed = peer.call(&request, limit).await.map_err(|error| error.to_string())?;
            listed.map_err(|code| format!("its leader answers ListOffsets with {}", code.name()))
        };
        let mut offsets = Vec::new();
        for edge in edges {
            offsets.push(ask(edge).await?);
        }
        Ok(std::array::from_fn(|it| offsets[it]))
    }
}
