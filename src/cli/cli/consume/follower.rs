//! Reads partitions from their leaders, with one task for each leader.
//!
//! A task fetches all partitions of its leader, one request at a time, and passes the batches on
//! through a bounded channel. When the leader changes or goes away, the task ends and returns its
//! partitions, so that their new leaders can be looked up.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::ConsumeOptions;
use crate::client::{
    AbortedTransaction, Batches, Client, ClientError, Connection, FetchFrom, FetchLimits, Fetched,
    Isolation, last_offset,
};

/// The limit for one partition in one response. Only a first batch may exceed it.
const PARTITION_BYTES_MAX: i32 = 4 << 20;
/// The time for which a leader waits for new records before it sends an empty response.
const WAIT_MAX_MS: i32 = 500;

/// The topics that are read, and the isolation level.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ReadScope {
    /// [`Cursor::topic`] is an index into this list.
    pub topics: Vec<String>,
    pub isolation: Isolation,
}

impl ReadScope {
    pub(super) fn of(options: &ConsumeOptions) -> ReadScope {
        ReadScope { topics: options.topics.clone(), isolation: options.isolation }
    }
}

/// The range of offsets that remains to be read in one partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Cursor {
    /// The topic's index in [`ReadScope::topics`].
    pub topic: usize,
    pub partition: i32,
    /// The next offset to be read.
    pub next: i64,
    /// The first offset that is not read. Without an end, reading goes on for ever.
    pub end: Option<i64>,
}

impl Cursor {
    pub(super) fn is_done(&self) -> bool {
        self.end.is_some_and(|end| self.next >= end)
    }
}

/// Batches of one partition.
#[derive(Debug)]
pub(super) struct Chunk {
    /// The cursor as it was before these batches were fetched.
    pub cursor: Cursor,
    /// The first offset after the batches.
    pub next: i64,
    /// The aborted transactions that have records in the batches.
    pub aborted: Vec<AbortedTransaction>,
    pub records: Bytes,
}

/// The partitions that a task has not read to their end, or that no task could be started for.
pub(super) struct Unfinished {
    pub cursors: Vec<Cursor>,
    /// The error that has stopped the reading.
    pub error: Option<ClientError>,
    /// Whether a fetch had succeeded for all of the partitions before, even if without records.
    pub was_served: bool,
}

/// Reads until all cursors are done, the receiver is gone, or something fails.
pub(super) async fn follow(
    connection: Connection,
    scope: ReadScope,
    mut cursors: Vec<Cursor>,
    chunks: mpsc::Sender<Chunk>,
) -> Unfinished {
    let mut was_served = false;
    while !cursors.is_empty() && !chunks.is_closed() {
        if let Err(error) = read_once(&connection, &scope, &mut cursors, &chunks).await {
            return Unfinished { cursors, error: Some(error), was_served };
        }
        was_served = true;
        cursors.retain(|cursor| !cursor.is_done());
    }
    Unfinished { cursors, error: None, was_served }
}

/// Fetches once, and sends a chunk for each partition with new records. A retriable error of one
/// partition does not keep the other partitions of the response from being read.
async fn read_once(
    connection: &Connection,
    scope: &ReadScope,
    cursors: &mut [Cursor],
    chunks: &mpsc::Sender<Chunk>,
) -> Result<(), ClientError> {
    let mut outcome = Ok(());
    for fetched in fetch(connection, scope, cursors).await? {
        let cursor = cursors.iter_mut().find(|cursor| {
            cursor.partition == fetched.partition && scope.topics[cursor.topic] == *fetched.topic
        });
        let Some(cursor) = cursor else { continue };
        match advance(cursor, fetched) {
            Ok(Some(chunk)) => {
                // If the receiver is gone, the caller notices that before the next fetch.
                let _ = chunks.send(chunk).await;
            }
            Ok(None) => {}
            Err(error) if error.is_retriable() => outcome = Err(error),
            Err(error) => return Err(error),
        }
    }
    outcome
}

async fn fetch(
    connection: &Connection,
    scope: &ReadScope,
    cursors: &[Cursor],
) -> Result<Vec<Fetched>, ClientError> {
    let from: Vec<_> = cursors
        .iter()
        .map(|cursor| FetchFrom {
            topic: scope.topics[cursor.topic].clone(),
            partition: cursor.partition,
            offset: cursor.next,
            bytes_max: PARTITION_BYTES_MAX,
        })
        .collect();
    let isolation = scope.isolation;
    let limits = FetchLimits { wait_max_ms: WAIT_MAX_MS, isolation, ..FetchLimits::default() };
    connection.fetch(&from, limits).await
}

/// Moves the cursor past the fetched batches. Returns them as a chunk if they have new offsets.
fn advance(cursor: &mut Cursor, fetched: Fetched) -> Result<Option<Chunk>, ClientError> {
    fetched.check()?;
    let before = *cursor;
    for batch in Batches::new(&fetched.records) {
        let (header, _) = batch.map_err(|error| {
            let partition = cursor.partition;
            let offset = cursor.next;
            ClientError::Argument(format!("partition {partition} after offset {offset}: {error}"))
        })?;
        cursor.next = cursor.next.max(last_offset(&header).saturating_add(1));
    }
    let has_more = cursor.next > before.next;
    let Fetched { records, aborted, .. } = fetched;
    Ok(has_more.then_some(Chunk { cursor: before, next: cursor.next, aborted, records }))
}

/// Returns a connection to each leader, with the cursors of the partitions that it leads. The
/// second result has the partitions whose leader cannot be reached.
pub(super) async fn group_by_leader(
    client: &Client,
    topics: &[String],
    cursors: &[Cursor],
) -> (Vec<(Connection, Vec<Cursor>)>, Unfinished) {
    let mut unreachable = Unfinished { cursors: Vec::new(), error: None, was_served: false };
    let mut cursors_by_address = BTreeMap::<String, Vec<Cursor>>::new();
    for cursor in cursors {
        match client.leader_address(&topics[cursor.topic], cursor.partition).await {
            Ok(address) => cursors_by_address.entry(address).or_default().push(*cursor),
            Err(error) => unreachable.add(&[*cursor], error),
        }
    }

    let mut leaders = Vec::new();
    for (address, leader_cursors) in cursors_by_address {
        match client.connection_to(&address).await {
            Ok(connection) => leaders.push((connection, leader_cursors)),
            Err(error) => unreachable.add(&leader_cursors, error),
        }
    }
    (leaders, unreachable)
}

impl Unfinished {
    fn add(&mut self, cursors: &[Cursor], error: ClientError) {
        self.cursors.extend(cursors);
        // The first error that is not retriable is kept, because it has to end the reading.
        if self.error.as_ref().is_none_or(ClientError::is_retriable) {
            self.error = Some(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::Codec;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::units::{LeaderEpoch, Offset, Timestamp};
    use crate::wire::StrBytes;

    fn batch(base: u64, records: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        for _ in 0..records {
            builder.push(&NewRecord::value(Timestamp(1), b"value"));
        }
        let mut batch = builder.build();
        batch.assign(Offset(base), LeaderEpoch(0));
        batch.as_bytes().to_vec()
    }

    fn fetched(records: Vec<u8>) -> Fetched {
        Fetched {
            topic: StrBytes::from_static_str("t"),
            partition: 0,
            error_code: 0,
            high_watermark: 9,
            last_stable: 9,
            log_start: 0,
            aborted: Vec::new(),
            records: Bytes::from(records),
        }
    }

    #[test]
    fn a_cut_batch_waits_for_the_next_answer() {
        let whole = [batch(3, 2), batch(5, 4)].concat();
        let mut cursor = Cursor { topic: 0, partition: 0, next: 4, end: Some(9) };
        let cut = whole[..whole.len() - 1].to_vec();
        let chunk = advance(&mut cursor, fetched(cut)).expect("well-formed").expect("a batch");
        assert_eq!((chunk.cursor.next, cursor.next), (4, 5));
        assert!(!cursor.is_done());
        advance(&mut cursor, fetched(whole)).expect("well-formed").expect("the rest");
        assert_eq!(cursor.next, 9);
        assert!(cursor.is_done());
        assert!(advance(&mut cursor, fetched(Vec::new())).expect("nothing").is_none());
    }

    #[test]
    fn bytes_that_are_no_batch_are_an_error() {
        let mut wrong = batch(0, 1);
        wrong[16] = 1;
        let mut cursor = Cursor { topic: 0, partition: 0, next: 0, end: None };
        let error = advance(&mut cursor, fetched(wrong)).expect_err("magic 1");
        assert!(error.to_string().contains("magic 1"), "{error}");
    }
}
