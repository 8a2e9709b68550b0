//! Quiet partitions: those that have neither records nor an error for their reader. Most partitions
//! of a large request are quiet, so they get a small [`Observation`] and no [`Reading`].
//!
//! To find the quiet ones, a request compares each of its partitions with the log, or with the
//! log's [`Summary`]. A summary is never stale: every change of the log discards it.

use std::pin::pin;

use futures_util::future::select;

use super::parked::Subscribed;
use super::part::{
    Consumer, Reader, Reading, RequestedPartition, ShardPart, check_epoch, check_offset,
    find_divergence,
};
use super::{follower, leader};
use crate::broker::state::BrokerShard;
use crate::internals::PartitionInternals;
use crate::log::Summary;
use crate::shard::{Partition, ReaderEnd, Watch};
use crate::tiered::downloads::Progress;
use crate::units::{LeaderEpoch, Offset};
use crate::wire::error::ErrorCode;
use crate::wire::fetch::{FetchPartition, PartitionResponse};

/// The result of reading a part, or a whole request.
pub struct PartReadings<R> {
    /// An observation for each partition, in the partitions' order.
    pub observations: Vec<Observation>,
    /// The readings of the partitions that are not quiet, each with its index in the request.
    pub non_quiet: Vec<(usize, Reading<R>)>,
    /// The subscriptions that were made before the partitions were examined.
    pub subscribed: Vec<Subscribed>,
}

/// A partition's offsets when the request last examined it.
#[derive(Clone, Copy)]
pub struct Observation {
    pub is_quiet: bool,
    /// See [`Reading::download`].
    download: Option<Progress>,
    pub high_watermark: i64,
    last_stable: i64,
    log_start: i64,
    /// The end of the partition for this reader.
    end: Offset,
}

impl<R> PartReadings<R> {
    /// The result for `count` partitions that have not been examined.
    pub fn unobserved(count: usize, non_quiet: Vec<(usize, Reading<R>)>) -> PartReadings<R> {
        PartReadings {
            observations: vec![Observation::NONE; count],
            non_quiet,
            subscribed: Vec::new(),
        }
    }

    /// Applies [`Reading::map_records`] to each reading.
    pub fn map_records<T>(self, convert: impl Fn(R) -> Option<T>) -> PartReadings<T> {
        let non_quiet = self
            .non_quiet
            .into_iter()
            .map(|(request_index, reading)| (request_index, reading.map_records(&convert)))
            .collect();
        PartReadings { observations: self.observations, non_quiet, subscribed: self.subscribed }
    }
}

impl Observation {
    /// The placeholder for a partition that has not been examined.
    pub const NONE: Observation = Observation {
        is_quiet: false,
        download: None,
        high_watermark: -1,
        last_stable: -1,
        log_start: -1,
        end: Offset(0),
    };

    /// The observation of a quiet partition, if its summary shows that a consumer is at its end.
    pub fn at_end(
        summary: Summary,
        end: ReaderEnd,
        params: &FetchPartition,
    ) -> Option<Observation> {
        let end = end.of_summary(&summary)?;
        let is_quiet = summary.is_leader
            && end.to_wire() == params.offset
            && params.last_fetched_epoch == LeaderEpoch::NONE
            && check_epoch(params.leader_epoch, summary.leader_epoch).is_ok();
        is_quiet.then(|| Observation {
            is_quiet,
            download: None,
            high_watermark: summary.high_watermark.to_wire(),
            last_stable: summary.last_stable.to_wire(),
            log_start: summary.log_start.to_wire(),
            end,
        })
    }

    /// The observation of a partition that was read, and so is not quiet.
    pub fn of<R>(reading: &Reading<R>) -> Observation {
        Observation {
            is_quiet: false,
            download: reading.download,
            high_watermark: reading.response.high_watermark,
            last_stable: reading.response.last_stable,
            log_start: reading.response.log_start,
            end: reading.end,
        }
    }

    /// The response for a quiet partition. A reader of committed records gets an empty list of
    /// aborted transactions.
    pub fn quiet_response(&self, index: i32, reads_committed: bool) -> PartitionResponse {
        PartitionResponse {
            high_watermark: self.high_watermark,
            last_stable: self.last_stable,
            log_start: self.log_start,
            aborted: reads_committed.then(Vec::new),
            ..PartitionResponse::refused(index, ErrorCode::None)
        }
    }
}

impl ShardPart {
    /// Finds the partitions whose summaries show that the reader is at their end. All others get
    /// [`Observation::NONE`]. Summaries are enough only for a consumer without nearer brokers.
    pub fn compare_summaries(&self, broker: &BrokerShard) -> Vec<Observation> {
        let can_use_summaries = match &self.reader {
            Reader::Consumer(consumer) => consumer.nearer_brokers.is_empty(),
            Reader::Follower(_) => false,
        };
        if !can_use_summaries {
            return vec![Observation::NONE; self.partitions.len()];
        }

        let mut observations = Vec::with_capacity(self.partitions.len());
        let by_topic =
            self.partitions.chunk_by(|left, right| left.location.topic == right.location.topic);
        for topic_partitions in by_topic {
            let open_partitions = broker.open_partitions(topic_partitions[0].location.topic);
            let observe = |RequestedPartition { location, params, .. }: &RequestedPartition| {
                let summary = open_partitions.as_ref()?.get(&location.partition)?.summary()?;
                Observation::at_end(summary, self.reader.end(), params)
            };
            for requested in topic_partitions {
                observations.push(observe(requested).unwrap_or(Observation::NONE));
            }
        }
        observations
    }

    /// Compares a partition with its log, and returns its offsets if it is quiet. On the request's
    /// first read, a follower's offset is recorded whether the partition is quiet or not.
    pub fn observe_if_quiet(
        &self,
        broker: &BrokerShard,
        requested: &RequestedPartition,
        is_first_read: bool,
    ) -> Option<Observation> {
        let location = requested.location;
        let partition = broker.open_partition(location.topic, location.partition)?;
        let is_served = match &self.reader {
            Reader::Consumer(consumer) => consumer.is_served(broker, &partition, requested),
            Reader::Follower(follower) => {
                follower.admit(broker, &partition, requested, is_first_read)
            }
        };

        let log = partition.cell().log();
        let cursors = log.cursors();
        let end = self.reader.end().of(&log);
        let is_readable = log.check_readable().is_ok() && !partition.refuses_reads();
        let is_quiet = is_served && is_readable && end.to_wire() <= requested.params.offset;
        if !is_quiet {
            return None;
        }
        Some(Observation {
            is_quiet,
            download: None,
            high_watermark: cursors.high_watermark.to_wire(),
            last_stable: log.last_stable().to_wire(),
            log_start: cursors.log_start.to_wire(),
            end,
        })
    }

    /// Waits until a partition differs from its observation, or until a download has progressed.
    ///
    /// Returns the observations that the next read may rely on, in which the changed partitions are
    /// no longer quiet. Returns `None` if that read has to examine all partitions.
    pub async fn wait_for_change(
        &self,
        broker: &BrokerShard,
        mut observations: Vec<Observation>,
    ) -> Option<Vec<Observation>> {
        let mut watch = Watch::new(self.reader.end(), observations.len());
        for (requested, observation) in self.partitions.iter().zip(&observations) {
            let location = requested.location;
            let partition = broker.open_partition(location.topic, location.partition)?;
            watch.add(partition, observation.end);
        }

        if let Some(tier) = &broker.shared.tier
            && let Some(progress) = observations.iter().find_map(|observation| observation.download)
        {
            let download_progressed = Box::pin(tier.progress_after(progress));
            select(pin!(watch.wait()), download_progressed).await;
        } else {
            watch.wait().await;
        }

        for index in watch.moved() {
            observations[index].is_quiet = false;
        }
        match self.reader {
            Reader::Consumer(_) => Some(observations),
            // A follower's response also has the high watermarks, whose moves the watch misses.
            Reader::Follower(_) => None,
        }
    }
}

impl Reader {
    /// The kind of offset up to which this reader reads.
    pub fn end(&self) -> ReaderEnd {
        match self {
            Reader::Consumer(consumer) if consumer.reads_committed => ReaderEnd::LastStable,
            Reader::Consumer(_) => ReaderEnd::HighWatermark,
            Reader::Follower(_) => ReaderEnd::Stored,
        }
    }
}

impl Consumer {
    /// Whether the consumer passes all checks that come before a read of records.
    fn is_served(
        &self,
        broker: &BrokerShard,
        partition: &Partition,
        requested: &RequestedPartition,
    ) -> bool {
        let RequestedPartition { location, params, .. } = requested;
        let log = partition.cell().log();
        let Ok(offset) = check_offset(params, log.leader_epoch(), &log.cursors()) else {
            return false;
        };
        (self.may_read_follower || log.leadership().is_some())
            && follower::check_sound(broker, *location, partition).is_ok()
            && find_divergence(params, partition) == Ok(None)
            && leader::preferred_replica(broker, *location, offset, &self.nearer_brokers).is_none()
    }
}
