//! Tells replicas without space where their leaders' logs start, so that DeleteRecords frees their
//! disk too.
//!
//! Such a replica does not fetch, because a fetch could bring it back into the ISR. ListOffsets
//! confirms nothing to the leader.
//!
//! A replica whose next record the leader has evicted is resumed with space from the reserve. Its
//! fetch then brings no records, but a [restart from the bucket](super::remote), which frees its
//! segments after the usual checks.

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

/// A leader that does not answer delays the next round by so much.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Runs until the shard ends. A connection is kept only while a replica needs it.
pub(super) async fn run(driver: Rc<Driver>) {
    let mut peers = BTreeMap::new();
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let asking = by_leader(&driver)
            .into_iter()
            .map(|(leader, keys)| ask(&driver, leader, peers.remove(&leader), keys));
        peers = join_all(asking).await.into_iter().flatten().collect();
    }
}

/// The read-only replicas that another broker leads. Those of share state are left out, because
/// they lack the snapshots that replace their records.
fn by_leader(driver: &Driver) -> BTreeMap<BrokerId, Vec<Key>> {
    let broker = &driver.broker;
    let mut all = BTreeMap::<_, Vec<_>>::new();
    let image = broker.image();
    for key in broker.engine.suspects().iter().map(|it| (it.topic, it.partition)) {
        let leader = || image.topic_by_id(key.0)?.registration(key.1)?.leader();
        let leader =
            read_only(driver, key).filter(|_| !driver.is_share_state(key)).and_then(|_| leader());
        if let Some(leader) = leader.filter(|it| *it != broker.shared.node) {
            all.entry(leader).or_default().push(key);
        }
    }
    all
}

/// Returns the connection unless it has failed. The next round tries again after any failure.
async fn ask(
    driver: &Driver,
    leader: BrokerId,
    kept: Option<Peer>,
    keys: Vec<Key>,
) -> Option<(BrokerId, Peer)> {
    let image = driver.broker.image();
    let target = Target::of(image.broker(leader)?, &driver.config.inter_broker_listener)?;
    let peer = match kept {
        Some(peer) => peer,
        None => target.connect(driver).await.ok()?,
    };
    // Each resumed replica takes some of the reserve until its restart, so a round resumes one.
    let mut may_resume = shares_bucket(&driver.broker, leader);
    for key in keys {
        let topic = image.topic_by_id(key.0)?;
        let request = ReplicaListOffsets {
            replica: driver.broker.shared.node,
            topic: topic.name.as_str(),
            partition: key.1,
            leader_epoch: topic.leader_epoch(key.1)?,
            edge: LogEdge::Start,
        };
        let listed = peer.call(&request, RESPONSE_WAIT_MAX).await.ok()?.map(|it| it.offset);
        let current = read_only(driver, key).filter(|it| it.leader_epoch() == request.leader_epoch);
        if let (Ok(start), Some(partition)) = (listed, current) {
            // The log start stops at the high watermark, and a leader deletes only below its own.
            partition.follow_high_watermark(start.min(partition.stored_end()));
            partition.follow_log_start(start);
        }
        if may_resume && tiering_of(&driver.broker, topic) != Tiering::Off {
            let request = ReplicaListOffsets { edge: LogEdge::LocalStart, ..request };
            let local_start = peer.call(&request, RESPONSE_WAIT_MAX).await.ok()?;
            if let (Ok(start), Ok(local_start)) = (listed, local_start) {
                may_resume = !resume_within(driver, key, start..local_start.offset).await;
            }
        }
    }
    Some((leader, peer))
}

/// Resumes the replica if it ends within the offsets that its leader has evicted.
async fn resume_within(driver: &Driver, key: Key, evicted: Range<Offset>) -> bool {
    let behind = read_only(driver, key).filter(|it| evicted.contains(&it.stored_end()));
    let Some(partition) = behind else { return false };
    let reserve = &driver.broker.shared.log_dir().reserve;
    let mut loan = reserve.loan(Need::Freeing, "a restart from the bucket");
    partition.make_room(ByteCount(0), &mut loan).await
}

fn read_only(driver: &Driver, key: Key) -> Option<Partition> {
    let open = driver.broker.open_partition(key.0, key.1);
    open.filter(|it| matches!(it.state(), LogState::ReadOnly(_)))
}
