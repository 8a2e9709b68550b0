//! Runs a reader's fetches in a cluster, at most one per leader, and returns the first response.
//!
//! The other fetches stay in flight for the next call. Their offsets stay valid, because only a
//! partition's own response moves its cursor.

use std::collections::{BTreeMap, HashSet};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::client::{Client, ClientError, FetchFrom, FetchLimits, Fetched};

/// The time beyond a fetch's maximum wait after which the leaders are looked up again.
const GRACE: Duration = Duration::from_secs(3);

type FetchResult = Result<Vec<Fetched>, ClientError>;

/// A reader's fetches in flight.
#[derive(Default)]
pub struct Leaders {
    fetches: Vec<Fetch>,
}

struct Fetch {
    address: String,
    partitions: Vec<i32>,
    response: BoxFuture<'static, FetchResult>,
}

/// The partitions to fetch from a leader that has no fetch in flight.
struct IdleLeader {
    address: String,
    from: Vec<FetchFrom>,
}

impl Leaders {
    /// Returns the next response for any of these partitions, or an empty one after a timeout. With
    /// `is_large` only one leader is asked, since memory is reserved for one response.
    pub async fn fetch(
        &mut self,
        client: &Client,
        from: Vec<FetchFrom>,
        limits: FetchLimits,
        is_large: bool,
    ) -> FetchResult {
        let mut idle_leaders = self.idle_leaders(client, from).await?;
        if let Some(response) = self.first_response().now_or_never() {
            return response;
        }

        if is_large {
            idle_leaders.truncate(1);
        }
        for IdleLeader { address, from } in idle_leaders {
            let partitions = from.iter().map(|position| position.partition).collect();
            let client = client.clone();
            let leader = address.clone();
            let response =
                async move { client.connection_to(&leader).await?.fetch(&from, limits).await };
            self.fetches.push(Fetch { address, partitions, response: response.boxed() });
        }

        let wait = Duration::from_millis(limits.wait_max_ms.unsigned_abs().into());
        match tokio::time::timeout(wait + GRACE, self.first_response()).await {
            Ok(response) => response,
            Err(_) => {
                client.forget_leaders();
                Ok(Vec::new())
            }
        }
    }

    /// Groups the partitions by leader, in order, and leaves out leaders with a fetch in flight.
    /// Drops the fetches whose partitions have changed their leader.
    async fn idle_leaders(
        &mut self,
        client: &Client,
        from: Vec<FetchFrom>,
    ) -> Result<Vec<IdleLeader>, ClientError> {
        let mut leader_of = BTreeMap::new();
        for position in &from {
            let address = client.leader_address(&position.topic, position.partition).await?;
            leader_of.insert(position.partition, address);
        }

        self.fetches.retain(|fetch| {
            let has_same_leader = |partition| leader_of.get(partition) == Some(&fetch.address);
            fetch.partitions.iter().all(has_same_leader)
        });
        let busy_leaders: HashSet<&String> =
            self.fetches.iter().map(|fetch| &fetch.address).collect();

        let mut idle_leaders: Vec<IdleLeader> = Vec::new();
        for position in from {
            let address = &leader_of[&position.partition];
            if busy_leaders.contains(address) {
                continue;
            }
            match idle_leaders.iter_mut().find(|leader| leader.address == *address) {
                Some(leader) => leader.from.push(position),
                None => {
                    idle_leaders
                        .push(IdleLeader { address: address.clone(), from: vec![position] });
                }
            }
        }
        Ok(idle_leaders)
    }

    /// Waits for any fetch's response. If several are ready, the oldest fetch wins.
    fn first_response(&mut self) -> impl Future<Output = FetchResult> {
        std::future::poll_fn(move |context| {
            for index in 0..self.fetches.len() {
                if let Poll::Ready(response) = self.fetches[index].response.poll_unpin(context) {
                    self.fetches.remove(index);
                    return Poll::Ready(response);
                }
            }
            Poll::Pending
        })
    }
}
