//! The forwarder's calls to the broker in this process.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, GroupId, OffsetCommitRequest, OffsetForLeaderEpochRequest, TopicName,
};

use super::batch::{Batch, Merger, Shape, Unreadable};
use super::trouble::Trouble;
use crate::client::{
    Asker, Client, ClientError, ClientOptions, Connection, ConnectionOptions, FetchFrom,
    FetchLimits, Fetched, Isolation, Lookup, ReceiveBudget, Topic, TopicPartition, lookup_at,
    timestamp,
};
use crate::config::FORWARD_GROUP;
use crate::forward::{Commit, LogBounds, Place, Selection};
use crate::server::in_process::InProcess;
use crate::units::ByteCount;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;

const FETCH_BYTES_MAX: usize = 1 << 20;

/// A fetch waits so long for records that come from the bucket.
const FETCH_WAIT_MS: i32 = 200;

/// A new batch ends after so many fetches, so that a long run of aborted records does not hold up
/// the other partitions.
const FETCHES_MAX: usize = 32;

/// Why no batch was read.
pub(super) enum ReadError {
    /// The log does not have the position.
    OutOfRange,
    /// The records are not at hand yet.
    Later,
    Failed(Trouble),
}

/// A batch, and the log's last stable offset when it was read.
pub(super) struct Read {
    pub batch: Batch,
    pub last_stable: i64,
}

/// The connection to the broker.
#[derive(Clone)]
pub(super) struct Local {
    connection: Connection,
    client: Client,
}

impl Local {
    pub async fn open(broker: &InProcess) -> Result<Local, ClientError> {
        let stream = broker.connect_forwarder().map_err(|error| ClientError::Connect {
            address: "the broker".to_owned(),
            source: std::io::Error::other(error.to_string()),
        })?;
        let client_id = FORWARD_GROUP.to_owned();
        let options = ConnectionOptions { client_id, ..ConnectionOptions::default() };
        let connection = Connection::over(stream, &options, ReceiveBudget::new(usize::MAX)).await?;
        let client = Client::over(connection.clone(), None, ClientOptions::default());
        Ok(Local { connection, client })
    }

    pub fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    /// The named topics, or all.
    pub async fn topics(&self, names: Option<&[&str]>) -> Result<Vec<Topic>, ClientError> {
        Ok(self.client.metadata(names).await?.topics)
    }

    pub async fn last_stable(&self, wanted: &[TopicPartition]) -> Result<Vec<Lookup>, ClientError> {
        lookup_at(&self.connection, wanted, timestamp::LATEST, Asker::Committed).await
    }

    /// The group's offsets, for those of the partitions that have one.
    pub async fn committed(
        &self,
        wanted: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Commit>, ClientError> {
        let offsets = self.client.committed_offsets_of(FORWARD_GROUP, wanted).await?;
        let commits = offsets.into_iter().map(|committed| {
            let place = Place { offset: committed.offset, leader_epoch: committed.leader_epoch };
            (committed.at, Commit { place, metadata: committed.metadata })
        });
        Ok(commits.collect())
    }

    /// Commits once, and returns each partition's result. A repeated request could overwrite an
    /// offset that an operator has set meanwhile.
    pub async fn commit(
        &self,
        commits: &[(TopicPartition, Commit)],
    ) -> Result<Vec<(TopicPartition, Result<(), ClientError>)>, ClientError> {
        let topics = commits.chunk_by(|(left, _), (right, _)| left.topic == right.topic);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str(FORWARD_GROUP)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(topics.map(commit_topic).collect());
        let mut results = Vec::new();
        for topic in self.connection.ask(&request).await?.topics {
            for partition in topic.partitions {
                let at = TopicPartition::new(&topic.name, partition.partition_index);
                let what = || "committing the forwarder's position".to_owned();
                results.push((at, ClientError::check(partition.error_code, what)));
            }
        }
        Ok(results)
    }

    /// Asks what the log knows of a position with this leader epoch.
    pub async fn bounds(&self, at: &TopicPartition, epoch: i32) -> Result<LogBounds, ClientError> {
        let epoch_end = self.epoch_end(at, epoch).await?;
        let start = self.offset(at, timestamp::EARLIEST).await?;
        let end = self.offset(at, timestamp::LATEST).await?;
        Ok(LogBounds { start, end, epoch_end })
    }

    /// Reads a batch. A new one is read again with fewer records if it compresses too badly.
    pub async fn read(
        &self,
        at: &TopicPartition,
        mut selection: Selection,
        shape: Shape<'_>,
    ) -> Result<Read, ReadError> {
        loop {
            let read = self.read_once(at, selection, shape).await?;
            let contents = &read.batch.contents;
            let is_divisible = selection.planned_end.is_none() && 1 < contents.records;
            if !is_divisible || contents.sent_bytes <= selection.limits.sent_bytes {
                return Ok(read);
            }
            let excess = contents.sent_bytes.div_ceil(selection.limits.sent_bytes.max(1));
            selection.limits.plain_bytes = contents.plain_bytes / excess;
        }
    }

    async fn read_once(
        &self,
        at: &TopicPartition,
        selection: Selection,
        shape: Shape<'_>,
    ) -> Result<Read, ReadError> {
        let is_planned = selection.planned_end.is_some();
        // Batches of single records take more room in the log than merged.
        let bytes_max = FETCH_BYTES_MAX.min(selection.limits.plain_bytes * 2);
        let mut merger = Merger::new(selection, shape);
        let mut fetches = 0;
        loop {
            let offset = merger.next_offset();
            let fetched = self.fetch(at, offset, bytes_max).await?;
            if let Err(unreadable) = merger.take(&fetched) {
                // A topic that takes large batches also takes that much after decompression.
                if unreadable.is_too_large && merger.allow_unpacking(self.batch_bytes_max(at).await)
                {
                    continue;
                }
                return Err(ReadError::Failed(trouble_of(at, merger.next_offset(), &unreadable)));
            }
            fetches += 1;

            let last_stable = fetched.last_stable;
            let is_done = merger.is_complete() || last_stable <= merger.next_offset();
            let is_stalled = merger.next_offset() == offset;
            if is_planned && is_stalled && !is_done {
                return Err(ReadError::Later);
            }
            if is_done || is_stalled || (!is_planned && fetches == FETCHES_MAX) {
                return Ok(Read { batch: merger.finish(), last_stable });
            }
        }
    }

    async fn fetch(
        &self,
        at: &TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> Result<Fetched, ReadError> {
        let failed = |error: ClientError| match error.code() {
            Some(ErrorCode::OffsetOutOfRange) => ReadError::OutOfRange,
            _ => ReadError::Failed(Trouble::local(&error)),
        };
        let bytes_max = i32::try_from(bytes_max).expect("a fetch is small");
        let from =
            FetchFrom { topic: at.topic.clone(), partition: at.partition, offset, bytes_max };
        let isolation = Isolation::ReadCommitted;
        let limits = FetchLimits { wait_max_ms: FETCH_WAIT_MS, bytes_min: 1, bytes_max, isolation };
        let mut fetched = self.connection.fetch(&[from], limits).await.map_err(failed)?;
        let fetched = fetched.pop().ok_or(ReadError::Later)?;
        fetched.check().map_err(failed)?;
        Ok(fetched)
    }

    /// The topic's `max.message.bytes`, or 0 if that can't be had.
    async fn batch_bytes_max(&self, at: &TopicPartition) -> ByteCount {
        let configs = self.client.describe_configs(&at.topic).await.unwrap_or_default();
        let config = configs.into_iter().find(|config| config.name == "max.message.bytes");
        ByteCount(config.and_then(|config| config.value?.parse().ok()).unwrap_or(0))
    }

    async fn offset(&self, at: &TopicPartition, target: i64) -> Result<i64, ClientError> {
        let wanted = std::slice::from_ref(at);
        let mut found = lookup_at(&self.connection, wanted, target, Asker::Consumer).await?;
        let (_, found) = found.pop().expect("the broker answers for each partition");
        Ok(found?.offset)
    }

    async fn epoch_end(
        &self,
        at: &TopicPartition,
        epoch: i32,
    ) -> Result<Option<Place>, ClientError> {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(at.partition)
            .with_current_leader_epoch(-1)
            .with_leader_epoch(epoch);
        let topic =
            OffsetForLeaderTopic::default().with_topic(name(at)).with_partitions(vec![partition]);
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![topic]);
        let response = self.connection.ask(&request).await?;
        let mut ends = response.topics.iter().flat_map(|topic| &topic.partitions);
        let end = ends.next().expect("the broker answers for each partition");
        ClientError::check(end.error_code, || "checking the forwarder's position".to_owned())?;
        let place = Place { offset: end.end_offset, leader_epoch: end.leader_epoch };
        Ok((0 <= place.offset).then_some(place))
    }
}

fn trouble_of(at: &TopicPartition, first: i64, unreadable: &Unreadable) -> Trouble {
    let Unreadable { last_offset, why, is_too_large } = unreadable;
    let cause = format!("the records at the offsets {first} to {last_offset} can't be read: {why}");
    let mend = if *is_too_large {
        "raise uringlog.decompressed.bytes.max"
    } else {
        "find the damage with uringlog verify"
    };
    Trouble::of_records(at, last_offset + 1, cause, mend)
}

fn name(at: &TopicPartition) -> TopicName {
    TopicName(StrBytes::from_string(at.topic.clone()))
}

/// The commits must be of one topic.
fn commit_topic(commits: &[(TopicPartition, Commit)]) -> OffsetCommitRequestTopic {
    let partitions = commits.iter().map(|(at, commit)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(at.partition)
            .with_committed_offset(commit.place.offset)
            .with_committed_leader_epoch(commit.place.leader_epoch)
            .with_committed_metadata(Some(StrBytes::from_string(commit.metadata.clone())))
    });
    let (first, _) = &commits[0];
    OffsetCommitRequestTopic::default().with_name(name(first)).with_partitions(partitions.collect())
}
