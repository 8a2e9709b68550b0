//! Partitions that could not be opened or made for lack of space or descriptors are tried again
//! until they can. Meanwhile clients get KAFKA_STORAGE_ERROR, which they retry.

use std::ops::Bound;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::broker::state::BrokerShard;
use crate::broker::state::openings::{Id, Pending};

const RETRY_EVERY: Duration = Duration::from_secs(1);

/// Runs a shard's retries. While the shortage lasts, it tries one partition a second, in
/// round-robin order. After a success it tries the next partition at once.
pub async fn run(broker: Rc<BrokerShard>) {
    let mut last_tried = None;
    loop {
        broker.openings.has_retries.notified().await;
        while !broker.openings.retries.borrow().is_empty() {
            tokio::time::sleep(RETRY_EVERY).await;
            while let Some(id) = next_after(&broker, last_tried) {
                if broker.shared.is_stopping.load(Ordering::Relaxed) {
                    return;
                }
                last_tried = Some(id);
                retry(&broker, id).await;
                if broker.openings.retries.borrow().contains_key(&id) {
                    break;
                }
            }
        }
    }
}

/// The next partition to retry. After the last one it begins again with the first.
fn next_after(broker: &BrokerShard, last_tried: Option<Id>) -> Option<Id> {
    let retries = broker.openings.retries.borrow();
    let from = last_tried.map_or(Bound::Unbounded, Bound::Excluded);
    let following = retries.range((from, Bound::Unbounded)).next();
    let (id, _) = following.or(retries.first_key_value())?;
    Some(*id)
}

async fn retry(broker: &BrokerShard, id: Id) {
    let (topic_id, _) = id;
    let openings = &broker.openings;
    // A topic that is being deleted takes its partitions off the list itself.
    let Some(topic) = broker.newest_image().topic_by_id(topic_id).cloned() else { return };
    openings.pending.borrow_mut().entry(id).or_insert_with(|| Pending::unattended(topic));
    openings.finish(|pending_id| pending_id == id).await;
}
