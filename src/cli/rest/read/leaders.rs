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
        let mut idle = self.idle(client, from).await?;
        if let Some(response) = self.first_response().now_or_never() {
            return response;
        }
        idle.truncate(if is_large { 1 } else { usize::MAX });
        for (address, from) in idle {
            let partitions = from.iter().map(|it| it.partition).collect();
            let client = client.clone();
            let leader = address.clone();
            let response =
                async move { client.connection_to(&leader).await?.fetch(&from, limits).await };
            self.fetches.push(Fetch { address, partitions, response: response.boxed() });
        }
        let wait = Duration::from_millis(limits.wait_max_ms.unsigned_abs().into());
        tokio::time::timeout(wait + GRACE, self.first_response()).await.unwrap_or_else(|_| {
            client.forget_leaders();
            Ok(Vec::new())
        })
    }

    /// Groups the partitions by leader, in order, and leaves out leaders with a fetch in flight.
    /// Drops the fetches whose partitions have changed their leader.
    async fn idle(
        &mut self,
        client: &Client,
        from: Vec<FetchFrom>,
    ) -> Result<Vec<(String, Vec<FetchFrom>)>, ClientError> {
        let mut leaders = BTreeMap::new();
        for one in &from {
            leaders.insert(one.partition, client.leader_address(&one.topic, one.partition).await?);
        }
        let is_current = |it: &Fetch| {
            it.partitions.iter().all(|number| leaders.get(number) == Some(&it.address))
        };
        self.fetches.retain(is_current);
        let busy = HashSet::<&String>::from_iter(self.fetches.iter().map(|it| &it.address));
        let mut idle = Vec::<(String, Vec<FetchFrom>)>::new();
        for one in from {
            let address = &leaders[&one.partition];
            match idle.iter_mut().find(|it| it.0 == *address) {
                Some((_, own)) => own.push(one),
                None if busy.contains(address) => {}
                None => idle.push((address.clone(), vec![one])),
            }
        }
        Ok(idle)
    }

    /// Waits for any fetch's response. If several are ready, the oldest fetch wins.
    fn first_response(&mut self) -> impl Future<Output = FetchResult> {
        std::future::poll_fn(move |context| {
            for at in 0..self.fetches.len() {
                if let Poll::Ready(response) = self.fetches[at].response.poll_unpin(context) {
                    self.fetches.remove(at);
                    return Poll::Ready(response);
                }
            }
            Poll::Pending
        })
    }
}
