//! Tells replicas that are read-only for lack of space where their leaders' logs start, so that
//! DeleteRecords frees their disk too.
//!
//! Such a replica does not fetch, because a fetch could bring it back into the ISR. This task uses
//! ListOffsets, which confirms nothing to the leader.
//!
//! The leader may have evicted a replica's next record from its disk, so that only the bucket has
//! it. That replica is *resumed* (made writable again) with space from the disk reserve. Its fetch
//! then brings no records, but a [restart from the bucket](super::remote), which frees its segments
//! after the usual checks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;

use super::Driver;
use super::link::Target;
use crate::broker::tiering::{shares_bucket, tiering_of};
use crate::client::Peer;
use crate::config::Tiering;
use crate::disk::reserve::Need;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::log::LogState;
use crate::replica::follower::Key;
use crate::shard::Partition;
use crate::units::{BrokerId, ByteCount, Offset};
use crate::wire::cluster::{LogEdge, ReplicaListOffsets};

const ASK_EVERY: Duration = Duration::from_secs(1);

/// The longest time by which a silent leader delays the next round.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Runs until the shard ends. A connection is kept only while a replica needs it.
pub(super) async fn run(driver: Rc<Driver>) {
    let mut connections = BTreeMap::new();
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let mut requests = Vec::new();
        for (leader, keys) in read_only_by_leader(&driver) {
            let connection = connections.remove(&leader);
            requests.push(follow_log_starts(&driver, leader, connection, keys));
        }
        connections = join_all(requests).await.into_iter().flatten().collect();
    }
}

/// The read-only replicas that another broker leads. Replicas of the share state topic are left
/// out, because they lack the snapshots that replace their records.
fn read_only_by_leader(driver: &Driver) -> BTreeMap<BrokerId, Vec<Key>> {
    let broker = &driver.broker;
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    let image = broker.image();
    for suspect in broker.engine.suspects() {
        let key = (suspect.topic, suspect.partition);
        if read_only(driver, key).is_none() || driver.is_share_state(key) {
            continue;
        }
        let Some(topic) = image.topic_by_id(suspect.topic) else { continue };
        let Some(registration) = topic.registration(suspect.partition) else { continue };
        if let Some(leader) = registration.leader()
            && leader != broker.shared.node
        {
            by_leader.entry(leader).or_default().push(key);
        }
    }
    by_leader
}

/// Asks one leader for the log starts of these replicas, and applies them. Returns the connection
/// unless it has failed. The next round tries again after any failure.
async fn follow_log_starts(
    driver: &Driver,
    leader: BrokerId,
    connection: Option<Peer>,
    keys: Vec<Key>,
) -> Option<(BrokerId, Peer)> {
    let image = driver.broker.image();
    let target = Target::of(image.broker(leader)?, &driver.config.inter_broker_listener)?;
    let peer = match connection {
        Some(peer) => peer,
        None => target.connect(driver).await.ok()?,
    };

    // Each resumed replica takes some of the reserve until its restart, so a round resumes at most
    // one replica of this leader.
    let mut may_resume = shares_bucket(&driver.broker, leader);
    for key in keys {
        let (topic_id, number) = key;
        let topic = image.topic_by_id(topic_id)?;
        let request = ReplicaListOffsets {
            replica: driver.broker.shared.node,
            topic: topic.name.as_str(),
            partition: number,
            leader_epoch: topic.leader_epoch(number)?,
            edge: LogEdge::Start,
        };
        let log_start = peer.call(&request, RESPONSE_WAIT_MAX).await.ok()?;
        if let Ok(log_start) = &log_start
            && let Some(partition) = read_only(driver, key)
            && partition.leader_epoch() == request.leader_epoch
        {
            // A log start cannot pass the high watermark, so that is raised first. This is safe,
            // because a leader deletes only records below its own high watermark.
            partition.follow_high_watermark(log_start.offset.min(partition.stored_end()));
            partition.follow_log_start(log_start.offset);
        }

        if may_resume && tiering_of(&driver.broker, topic) != Tiering::Off {
            let request = ReplicaListOffsets { edge: LogEdge::LocalStart, ..request };
            let local_start = peer.call(&request, RESPONSE_WAIT_MAX).await.ok()?;
            if let (Ok(log_start), Ok(local_start)) = (log_start, local_start) {
                let evicted = log_start.offset..local_start.offset;
                let is_resumed = resume_within(driver, key, evicted).await;
                may_resume = !is_resumed;
            }
        }
    }
    Some((leader, peer))
}

/// Resumes the replica if it ends within the offsets that its leader has evicted. Returns whether
/// it was resumed.
async fn resume_within(driver: &Driver, key: Key, evicted: Range<Offset>) -> bool {
    let Some(partition) = read_only(driver, key) else { return false };
    if !evicted.contains(&partition.stored_end()) {
        return false;
    }
    let reserve = &driver.broker.shared.log_dir().reserve;
    let mut loan = reserve.loan(Need::Freeing, "a restart from the bucket");
    partition.make_room(ByteCount(0), &mut loan).await
}

/// Returns the partition if it is open and read-only.
fn read_only(driver: &Driver, (topic, number): Key) -> Option<Partition> {
    let partition = driver.broker.open_partition(topic, number)?;
    let is_read_only = matches!(partition.state(), LogState::ReadOnly(_));
    is_read_only.then_some(partition)
}
