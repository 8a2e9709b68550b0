//! A reader's fetches in a cluster: at most one at each leader, and the first answer counts.
//!
//! The others stay under way for the next call. No cursor of theirs moves meanwhile, since only an
//! answer moves one.

use std::collections::{BTreeMap, HashSet};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::client::{
    Client, ClientError, Connection, FetchFrom, FetchLimits, Fetched, decode_fetched, encode_fetch,
};

/// How long after its wait an answer is overdue, and the leaders are looked up again.
const GRACE: Duration = Duration::from_secs(3);

type Answer = Result<Vec<Fetched>, ClientError>;

/// The fetches that are under way.
#[derive(Default)]
pub struct Leaders {
    fetches: Vec<Fetch>,
}

struct Fetch {
    address: String,
    partitions: Vec<i32>,
    answer: BoxFuture<'static, Answer>,
}

impl Leaders {
    /// The next answer about any of these partitions; empty if none came in time. With `is_large`
    /// only one leader is asked, since memory is reserved for one answer.
    pub async fn fetch(
        &mut self,
        client: &Client,
        from: Vec<FetchFrom>,
        (limits, is_large): (FetchLimits, bool),
    ) -> Answer {
        let mut idle = self.idle(client, from).await?;
        if let Some(answer) = self.first_answer().now_or_never() {
            return answer;
        }
        idle.truncate(if is_large { 1 } else { usize::MAX });
        for (address, from) in idle {
            let partitions = from.iter().map(|it| it.partition).collect();
            let (client, leader) = (client.clone(), address.clone());
            let answer =
                async move { ask(&client.connection_to(&leader).await?, &from, limits).await };
            self.fetches.push(Fetch { address, partitions, answer: answer.boxed() });
        }
        let wait = Duration::from_millis(limits.wait_max_ms.unsigned_abs().into());
        tokio::time::timeout(wait + GRACE, self.first_answer()).await.unwrap_or_else(|_| {
            client.forget_leaders();
            Ok(Vec::new())
        })
    }

    /// The leaders without a fetch, in the order of their first partitions. Drops the fetches whose
    /// partitions have another leader by now.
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

    /// Of the fetch that has been under way the longest, if several are answered.
    fn first_answer(&mut self) -> impl Future<Output = Answer> {
        std::future::poll_fn(move |context| {
            for at in 0..self.fetches.len() {
                if let Poll::Ready(answer) = self.fetches[at].answer.poll_unpin(context) {
                    self.fetches.remove(at);
                    return Poll::Ready(answer);
                }
            }
            Poll::Pending
        })
    }
}

/// One fetch.
pub async fn ask(connection: &Connection, from: &[FetchFrom], limits: FetchLimits) -> Answer {
    let request = encode_fetch(connection, from, limits)?;
    let version = request.header.version;
    let body = connection.send(request).await?.body().await?;
    decode_fetched(connection, version, body)
}
