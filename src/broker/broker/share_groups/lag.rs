//! The lag of share-partitions, from their share coordinators and their leaders.

use std::collections::BTreeMap;
use std::rc::Rc;

use tokio::sync::oneshot;

use crate::broker::cluster::single_call;
use crate::broker::share_state;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::coordinator::share::{ShareKey, StateSummary};
use crate::shard::runtime;
use crate::units::{BrokerId, Offset};
use crate::wire::cluster::ListHighWatermarks;
use crate::wire::error::ErrorCode;

type HighWatermarks = BTreeMap<Id, Result<Offset, ErrorCode>>;

/// The progress of a share-partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareLag {
    /// The stored state.
    pub summary: StateSummary,
    /// The partition's high watermark, read after the state.
    pub high_watermark: Result<Offset, ErrorCode>,
}

impl ShareLag {
    /// The number of offsets that are not done, if it is known.
    pub fn records(&self) -> Option<u64> {
        self.signed()?.ok().map(|lag| u64::try_from(lag).unwrap_or(0))
    }

    /// The lag as Kafka reports it, which is negative if the start offset is beyond the log's end.
    /// It is `None` if the state has no start offset or no done count.
    pub fn signed(&self) -> Option<Result<i64, ErrorCode>> {
        let start = self.summary.start?;
        let done = u32::try_from(self.summary.done_count).ok()?;
        let lag = |end: Offset| (end.to_wire() - start.to_wire()).saturating_sub(done.into());
        Some(self.high_watermark.map(lag))
    }
}

/// The progress of each share-partition, or the error of its share coordinator.
pub async fn lag(
    broker: &Rc<BrokerShard>,
    keys: Vec<ShareKey>,
) -> Vec<Result<ShareLag, ErrorCode>> {
    if keys.is_empty() {
        return Vec::new();
    }
    let ids = Vec::from_iter(keys.iter().map(|key| (key.topic, key.partition)));
    let summaries = share_state::summarize(broker, keys).await;
    let ends = high_watermarks(broker, &ids).await;
    let pairs = summaries.into_iter().zip(ids);
    pairs
        .map(|(summary, id)| Ok(ShareLag { summary: summary?, high_watermark: ends[&id] }))
        .collect()
}

/// Asks all leaders at once, and for each partition once.
async fn high_watermarks(broker: &Rc<BrokerShard>, ids: &[Id]) -> HighWatermarks {
    let image = broker.image();
    let mut ends = HighWatermarks::new();
    ends.extend(ids.iter().map(|id| (*id, Err(ErrorCode::LeaderNotAvailable))));
    let mut local = Vec::new();
    let mut remote = BTreeMap::<BrokerId, ListHighWatermarks>::new();
    for &(id, partition) in ends.keys() {
        let Some(topic) = image.topic_by_id(id) else { continue };
        if let Ok(location) = broker.location(Ok(topic), partition.0.cast_signed()) {
            local.push(location);
        } else if broker.is_member()
            && let Some(leader) =
                topic.registration(partition).and_then(|registration| registration.leader())
        {
            remote.entry(leader).or_default().add(topic.name.as_str(), partition);
        }
    }
    let mut calls = Vec::new();
    for (leader, request) in remote {
        let broker = broker.clone();
        let (reply, replied) = oneshot::channel();
        runtime::spawn(async move { drop(reply.send(ask_leader(&broker, leader, request).await)) });
        calls.push(replied);
    }
    let wanted = local.iter().map(|location| (Ok(*location), *location));
    let found = broker.visit_led(wanted, async |broker, partition, location| {
        broker.check_latest_offset(location).map(|()| partition.cursors().high_watermark)
    });
    ends.extend(local.iter().map(|location| location.id()).zip(found.await));
    for call in calls {
        ends.extend(call.await.unwrap_or_default());
    }
    ends
}

/// Returns nothing if the leader does not answer.
async fn ask_leader(
    broker: &BrokerShard,
    leader: BrokerId,
    request: ListHighWatermarks,
) -> HighWatermarks {
    let image = broker.image();
    let mut ends = HighWatermarks::new();
    let Some(registration) = image.broker(leader) else { return ends };
    let response = single_call::call(&broker.shared, registration, &request).await;
    for (name, partitions) in response.unwrap_or_default() {
        let Some(topic) = image.topic(&name) else { continue };
        for (partition, listed) in partitions {
            ends.insert((topic.id, partition), listed.map(|found| found.offset));
        }
    }
    ends
}
