//! Asks partition leaders about transactions: the last stable offset, up to which `read_committed`
//! consumers can read, and the open transactions that hold it back.

use std::collections::BTreeMap;

use super::coordinated::{self, OPEN_STATES};
use crate::client::{
    Asker, Client, ClientError, OpenTransaction, Topic, TopicPartition, TransactionDescription,
    timestamp,
};
use crate::internals::shell::shell_word;

/// The ends of a partition for `read_committed` and for `read_uncommitted` consumers.
#[derive(Clone, Copy)]
pub struct Stability {
    pub last_stable: i64,
    pub high_watermark: i64,
}

/// A partition's oldest open transaction.
pub struct Oldest {
    pub open: OpenTransaction,
    /// The transaction as its coordinator knows it. It is `None` if the transaction hangs, or if
    /// the user may not describe its id.
    pub owner: Option<TransactionDescription>,
}

impl Stability {
    /// Whether an open transaction hides records from `read_committed` consumers.
    pub fn is_blocked(self) -> bool {
        self.last_stable < self.high_watermark
    }
}

/// Returns the partitions that have a leader.
pub fn led(topics: &[Topic]) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for topic in topics {
        let with_leader = topic.partitions.iter().filter(|partition| 0 <= partition.leader);
        partitions
            .extend(with_leader.map(|partition| TopicPartition::new(&topic.name, partition.index)));
    }
    partitions
}

/// The last stable offset and the high watermark of each partition whose leader responds.
pub async fn stability(
    client: &Client,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Stability>, ClientError> {
    // The high watermark is fetched before the last stable offset, so that records that arrive in
    // between don't look as if they were held back.
    let ends = client.try_lookup_offsets(partitions, timestamp::LATEST, Asker::Consumer).await?;
    let stable = client.try_lookup_offsets(partitions, timestamp::LATEST, Asker::Committed).await?;
    let stable = stable.into_iter().filter_map(|(at, response)| Some((at, response.ok()?.offset)));
    let stable = BTreeMap::from_iter(stable);
    let both = ends.into_iter().filter_map(|(at, response)| {
        let high_watermark = response.ok()?.offset;
        let last_stable = high_watermark.min(*stable.get(&at)?);
        Some((at, Stability { last_stable, high_watermark }))
    });
    Ok(both.collect())
}

/// The oldest open transaction of each partition. Errors are ignored, since this needs more rights
/// and APIs than describing a topic does.
pub async fn oldest(
    client: &Client,
    blocked: &[TopicPartition],
) -> BTreeMap<TopicPartition, Oldest> {
    let mut firsts = Vec::new();
    for at in blocked {
        firsts.extend(client.open_transactions(at).await.unwrap_or_default().into_iter().next());
    }
    let unfinished = if firsts.is_empty() {
        Vec::new()
    } else {
        client.list_transactions(&OPEN_STATES).await.unwrap_or_default()
    };
    let with_owner = |open: OpenTransaction| {
        let owner = coordinated::owner(&open, &unfinished).cloned();
        (open.at.clone(), Oldest { open, owner })
    };
    firsts.into_iter().map(with_owner).collect()
}

/// Whether a transaction hangs, which means that no coordinator will end it. `open` must have been
/// fetched before `unfinished`. A coordinator forgets a partition only after writing its marker, so
/// a transaction that merely ended in between is no longer open in the partition.
pub async fn hangs(
    client: &Client,
    open: &OpenTransaction,
    unfinished: &[TransactionDescription],
) -> Result<bool, ClientError> {
    let is_unknown = coordinated::owner(open, unfinished).is_none();
    Ok(is_unknown && client.open_transactions(&open.at).await?.contains(open))
}

/// Returns the shell command that aborts a hanging transaction.
pub fn abort_command(open: &OpenTransaction) -> String {
    let TopicPartition { topic, partition } = &open.at;
    let joint = if topic.starts_with('-') { '=' } else { ' ' };
    let topic = shell_word(topic);
    format!(
        "uringlog transaction abort --topic{joint}{topic} --partition {partition} \
         --start-offset {}",
        open.first_offset
    )
}
