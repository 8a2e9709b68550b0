//! Partitions that could not be opened or made for lack of space or descriptors are tried again
//! until they can. Meanwhile clients get KAFKA_STORAGE_ERROR, which they retry.

use std::ops::Bound;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending};

const RETRY_EVERY: Duration = Duration::from_secs(1);

/// The shard's task. While the shortage lasts it tries one partition a second, each in its turn.
pub async fn run(broker: Rc<BrokerShard>) {
    let mut last = None;
    loop {
        broker.openings.has_retries.notified().await;
        while !broker.openings.retries.borrow().is_empty() {
            tokio::time::sleep(RETRY_EVERY).await;
            while let Some(id) = after(&broker, last) {
                if broker.shared.is_stopping.load(Ordering::Relaxed) {
                    return;
                }
                last = Some(id);
                retry(&broker, id).await;
                if broker.openings.retries.borrow().contains_key(&id) {
                    break;
                }
            }
        }
    }
}

fn after(broker: &BrokerShard, last: Option<Id>) -> Option<Id> {
    let retries = broker.openings.retries.borrow();
    let from = last.map_or(Bound::Unbounded, Bound::Excluded);
    retries.range((from, Bound::Unbounded)).next().or(retries.first_key_value()).map(|it| *it.0)
}

async fn retry(broker: &BrokerShard, id: Id) {
    let openings = &broker.openings;
    // A topic that is being deleted takes its partitions off the list itself.
    let Some(topic) = openings.images().1.topic_by_id(id.0).cloned() else { return };
    openings.pending.borrow_mut().entry(id).or_insert_with(|| Pending::unattended(topic));
    openings.finish(|it| it == id).await;
}
