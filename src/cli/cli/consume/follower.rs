//! Reading partitions from their leaders, each leader by a task of its own.
//!
//! A task asks one leader for all of its partitions with one request at a time and hands batches on
//! through a bounded channel. When a leader changes or goes away the task ends and gives its
//! partitions back, to be asked for elsewhere.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::ConsumeOptions;
use crate::client::{
    AbortedTransaction, Batches, Client, ClientError, Connection, FetchFrom, FetchLimits, Fetched,
    Isolation, last_offset,
};

/// Bytes of one partition in one response, but for a first batch that is larger.
const PARTITION_BYTES_MAX: i32 = 4 << 20;
/// How long a leader waits for new records before it answers that there are none.
const WAIT_MAX_MS: i32 = 500;

/// What is read, and how.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ReadScope {
    /// What a cursor's `topic` counts in.
    pub topics: Vec<String>,
    pub isolation: Isolation,
}

impl ReadScope {
    pub(super) fn of(options: &ConsumeOptions) -> ReadScope {
        ReadScope { topics: options.topics.clone(), isolation: options.isolation }
    }
}

/// Where reading a partition stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Cursor {
    /// Which of the topics that are read.
    pub topic: usize,
    pub partition: i32,
    /// The next offset to be read.
    pub next: i64,
    /// Where reading ends; without one it goes on for ever.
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
    /// As it was before.
    pub cursor: Cursor,
    /// First offset behind it.
    pub next: i64,
    /// Transactions among them that were aborted.
    pub aborted: Vec<AbortedTransaction>,
    pub records: Bytes,
}

/// What a task leaves behind.
pub(super) struct Left {
    /// Partitions that aren't done.
    pub cursors: Vec<Cursor>,
    /// Why they aren't.
    pub error: Option<ClientError>,
    /// Whether the leader had served them all before, if only with empty responses.
    pub was_served: bool,
}

/// Reads until all cursors are done, the receiver is gone, or something fails.
pub(super) async fn follow(
    connection: Connection,
    source: ReadScope,
    mut cursors: Vec<Cursor>,
    chunks: mpsc::Sender<Chunk>,
) -> Left {
    let mut was_served = false;
    while !cursors.is_empty() && !chunks.is_closed() {
        if let Err(error) = read_once(&connection, &source, &mut cursors, &chunks).await {
            return Left { cursors, error: Some(error), was_served };
        }
        was_served = true;
        cursors.retain(|cursor| !cursor.is_done());
    }
    Left { cursors, error: None, was_served }
}

/// A partition that fails does not keep the others of the response from being read.
async fn read_once(
    connection: &Connection,
    source: &ReadScope,
    cursors: &mut [Cursor],
    chunks: &mpsc::Sender<Chunk>,
) -> Result<(), ClientError> {
    let mut outcome = Ok(());
    for one in fetch(connection, source, cursors).await? {
        let is_of = |cursor: &Cursor| {
            cursor.partition == one.partition && source.topics[cursor.topic] == *one.topic
        };
        let Some(cursor) = cursors.iter_mut().find(|cursor| is_of(cursor)) else { continue };
        match advance(cursor, one) {
            Ok(Some(chunk)) => drop(chunks.send(chunk).await),
            Ok(None) => {}
            Err(error) if error.is_retriable() => outcome = Err(error),
            Err(error) => return Err(error),
        }
    }
    outcome
}

async fn fetch(
    connection: &Connection,
    source: &ReadScope,
    cursors: &[Cursor],
) -> Result<Vec<Fetched>, ClientError> {
    let from: Vec<_> = cursors
        .iter()
        .map(|cursor| FetchFrom {
            topic: source.topics[cursor.topic].clone(),
            partition: cursor.partition,
            offset: cursor.next,
            bytes_max: PARTITION_BYTES_MAX,
        })
        .collect();
    let isolation = source.isolation;
    let limits = FetchLimits { wait_max_ms: WAIT_MAX_MS, isolation, ..FetchLimits::default() };
    connection.fetch(&from, limits).await
}

/// Moves the cursor behind what came.
fn advance(cursor: &mut Cursor, fetched: Fetched) -> Result<Option<Chunk>, ClientError> {
    fetched.check()?;
    let before = *cursor;
    for batch in Batches::new(&fetched.records) {
        let (header, _) = batch.map_err(|error| {
            let partition = cursor.partition;
            let at = cursor.next;
            ClientError::Argument(format!("partition {partition} after offset {at}: {error}"))
        })?;
        cursor.next = cursor.next.max(last_offset(&header).saturating_add(1));
    }
    let has_more = cursor.next > before.next;
    let Fetched { records, aborted, .. } = fetched;
    Ok(has_more.then_some(Chunk { cursor: before, next: cursor.next, aborted, records }))
}

/// The leaders of these partitions, with those that each leads; and the partitions whose leader
/// can't be reached.
pub(super) async fn by_leader(
    client: &Client,
    topics: &[String],
    cursors: &[Cursor],
) -> (Vec<(Connection, Vec<Cursor>)>, Left) {
    let mut left = Left { cursors: Vec::new(), error: None, was_served: false };
    let mut addresses = BTreeMap::<String, Vec<Cursor>>::new();
    for cursor in cursors {
        match client.leader_address(&topics[cursor.topic], cursor.partition).await {
            Ok(address) => addresses.entry(address).or_default().push(*cursor),
            Err(error) => left.add(&[*cursor], error),
        }
    }
    let mut groups = Vec::new();
    for (address, own) in addresses {
        match client.connection_to(&address).await {
            Ok(connection) => groups.push((connection, own)),
            Err(error) => left.add(&own, error),
        }
    }
    (groups, left)
}

impl Left {
    fn add(&mut self, cursors: &[Cursor], error: ClientError) {
        self.cursors.extend(cursors);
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
