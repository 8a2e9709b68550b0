//! A request's batches for other shards. Each shard gets its batches in one call, and returns all
//! answers in one.
//!
//! That shard keeps the request's time limits, so a partition that is late makes only its own batch
//! time out.

use std::rc::Rc;

use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::append::PartitionAppend;
use super::pending::{self, Due, Patience, Pending, Pendings};
use super::responses::timed_out;
use crate::broker::state::BrokerShard;
use crate::broker::state::peers::Asked;
use crate::internals::Clocks;
use crate::shard::runtime;
use crate::wire::produce::PartitionResponse;

/// One request's batches for other shards, grouped by shard.
#[derive(Default)]
pub struct BatchesByShard(Vec<ShardBatches>);

struct ShardBatches {
    shard: usize,
    /// Where its batches stand in the request.
    places: SmallVec<[usize; 1]>,
    unsent: Vec<PartitionAppend>,
    asked: Option<Asked<Outcome>>,
    late: Option<oneshot::Receiver<()>>,
}

struct Outcome {
    responses: SmallVec<[PartitionResponse; 1]>,
    /// After a timeout, this is told when the batches take no more memory.
    late: Option<oneshot::Receiver<()>>,
}

impl BatchesByShard {
    /// Adds the batch at this place of a request that has `count` of them.
    pub fn add(
        &mut self,
        broker: &BrokerShard,
        append: PartitionAppend,
        place: usize,
        count: usize,
    ) -> Pending {
        let shard = append.location.shard;
        let response = timed_out(append.index);
        if broker.peers.is_unresponsive(shard) {
            return response.into();
        }
        let at = self.0.iter().position(|it| it.shard == shard).unwrap_or_else(|| {
            let room = (2 * count).div_ceil(broker.shared.shards);
            let places = SmallVec::with_capacity(room);
            let unsent = Vec::with_capacity(room);
            self.0.push(ShardBatches { shard, places, unsent, asked: None, late: None });
            self.0.len() - 1
        });
        self.0[at].places.push(place);
        self.0[at].unsent.push(append);
        Pending { response, due: Due::Elsewhere }
    }

    /// Hands each shard its batches, after those of earlier requests.
    pub fn send(&mut self, broker: &BrokerShard, patience: Option<Patience>) {
        for batches in &mut self.0 {
            let appends = std::mem::take(&mut batches.unsent);
            batches.asked =
                Some(broker.peers.ask(batches.shard, move |it| append(it, appends, patience)));
        }
    }

    /// Puts the other shards' responses in their places. Returns whether none of them is late.
    pub async fn wait(&mut self, pendings: &mut [Pending]) -> bool {
        for batches in &mut self.0 {
            let outcome = batches.asked.take().expect("the shares were sent").await;
            // The batches of an unresponsive shard have timed out.
            let Ok(Outcome { responses, late }) = outcome else { continue };
            batches.late = late;
            for (place, response) in batches.places.iter().zip(responses) {
                pendings[*place] = response.into();
            }
        }
        self.0.iter().all(|it| it.late.is_none())
    }

    /// Waits until the late batches take no more memory, or their shards are unresponsive.
    pub async fn released(self, broker: &BrokerShard) {
        for ShardBatches { shard, late, .. } in self.0 {
            if let Some(late) = late {
                let _ = broker.peers.ask(shard, |_| late).await;
            }
        }
    }
}

/// Appends one shard's batches on that shard, before the returned future is polled.
fn append(
    broker: Rc<BrokerShard>,
    appends: Vec<PartitionAppend>,
    patience: Option<Patience>,
) -> impl Future<Output = Outcome> {
    let now = Clocks::read();
    let mut pendings = Pendings::with_capacity(appends.len());
    let mut appends = appends.into_iter();
    let bytes = |it: &PartitionAppend| it.batch.as_ref().map_or(0, |it| it.as_bytes().len());
    while let Some(append) = appends.next() {
        broker.prefetch(appends.as_slice().iter().map(|it| (it.location.id(), bytes(it))));
        pendings.push(append.append(&broker, now));
    }
    async move {
        let is_due = pending::wait(&broker, &mut pendings, patience).await;
        let responses = pendings.iter().map(Pending::response).collect();
        let late = (!is_due).then(|| {
            let (tell, told) = oneshot::channel();
            runtime::spawn(async move {
                pending::released(&broker, pendings).await;
                // The request's shard may have given this one up.
                let _ = tell.send(());
            });
            told
        });
        Outcome { responses, late }
    }
}
