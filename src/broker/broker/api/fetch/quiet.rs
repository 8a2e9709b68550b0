//! Quiet partitions: those that have neither records nor an error for their reader. Most partitions
//! of a large request are quiet, so they get a small [`Seen`] and no [`Reading`].
//!
//! A request compares each of its partitions with the log or its [`Summary`], which no change of
//! the log outlives.

use std::pin::pin;

use futures_util::future::select;

use super::parked::Subscribed;
use super::part::{
    Consumer, Part, Reader, Reading, RequestedPartition, check, check_epoch, diverging,
};
use super::{follower, leader};
use crate::broker::state::BrokerShard;
use crate::internals::PartitionInternals;
use crate::log::Summary;
use crate::shard::{Partition, ReaderEnd, Watch};
use crate::tiered::downloads::Progress;
use crate::units::{LeaderEpoch, Offset};
use crate::wire::error::ErrorCode;
use crate::wire::fetch::PartitionResponse;

/// The result of reading a part, or a whole request.
pub struct PartReadings<R> {
    /// One for each partition, in their order.
    pub seen: Vec<Seen>,
    /// The partitions that are not quiet, each with its place in the request.
    pub news: Vec<(usize, Reading<R>)>,
    /// The subscriptions that were made before the partitions were looked at.
    pub subscribed: Vec<Subscribed>,
}

/// A partition's offsets when the request last looked at it.
#[derive(Clone, Copy)]
pub struct Seen {
    pub is_quiet: bool,
    /// See [`Reading::download`].
    download: Option<Progress>,
    pub high_watermark: i64,
    last_stable: i64,
    log_start: i64,
    /// Where the partition ends for this reader.
    end: Offset,
}

impl<R> PartReadings<R> {
    /// Stands for so many partitions that have not been looked at.
    pub fn unseen(count: usize, news: Vec<(usize, Reading<R>)>) -> PartReadings<R> {
        PartReadings { seen: vec![Seen::NOTHING; count], news, subscribed: Vec::new() }
    }

    /// With its records in another form.
    pub fn map<T>(self, form: impl Fn(R) -> Option<T>) -> PartReadings<T> {
        let news = self.news.into_iter().map(|(place, reading)| (place, reading.map(&form)));
        PartReadings { seen: self.seen, news: news.collect(), subscribed: self.subscribed }
    }
}

impl Seen {
    /// Stands for a partition that has not been looked at.
    pub const NOTHING: Seen = Seen {
        is_quiet: false,
        download: None,
        high_watermark: -1,
        last_stable: -1,
        log_start: -1,
        end: Offset(0),
    };

    fn quiet(Summary { log_start, last_stable, high_watermark, .. }: Summary, end: Offset) -> Seen {
        let [log_start, last_stable, high_watermark] =
            [log_start, last_stable, high_watermark].map(Offset::to_wire);
        Seen { is_quiet: true, download: None, high_watermark, last_stable, log_start, end }
    }

    pub fn of<R>(reading: &Reading<R>) -> Seen {
        let PartitionResponse { high_watermark, last_stable, log_start, .. } = reading.response;
        let download = reading.download;
        let end = reading.end;
        Seen { is_quiet: false, download, high_watermark, last_stable, log_start, end }
    }

    /// The response for a quiet partition. Readers of committed records get a list of aborts.
    pub fn respond(&self, index: i32, is_committed: bool) -> PartitionResponse {
        PartitionResponse {
            high_watermark: self.high_watermark,
            last_stable: self.last_stable,
            log_start: self.log_start,
            aborted: is_committed.then(Vec::new),
            ..PartitionResponse::refused(index, ErrorCode::None)
        }
    }
}

impl Part {
    /// Finds the partitions whose summaries show that a consumer is at their end.
    pub fn compare_summaries(&self, broker: &BrokerShard) -> Vec<Seen> {
        let mut seen = Vec::with_capacity(self.wanted.len());
        let applies = matches!(&self.reader, Reader::Consumer(it) if it.nearer.is_empty());
        for of_topic in self.wanted.chunk_by(|a, b| a.location.topic == b.location.topic) {
            let open = broker.open_partitions(of_topic[0].location.topic).filter(|_| applies);
            let compare = |RequestedPartition { location, asked, .. }: &RequestedPartition| {
                let summary = open.as_ref()?.get(&location.partition)?.summary()?;
                let end = self.reader.end().of_summary(&summary)?;
                let is_quiet = summary.is_leader
                    && end.to_wire() == asked.offset
                    && asked.last_fetched_epoch == LeaderEpoch::NONE
                    && check_epoch(asked.leader_epoch, summary.leader_epoch).is_ok();
                is_quiet.then(|| Seen::quiet(summary, end))
            };
            seen.extend(of_topic.iter().map(|it| compare(it).unwrap_or(Seen::NOTHING)));
        }
        seen
    }

    /// Returns a partition's offsets if it is quiet. With `is_new`, which says that the request has
    /// just arrived, a follower's offset is recorded whether the partition is quiet or not.
    pub fn compare(
        &self,
        broker: &BrokerShard,
        wanted: &RequestedPartition,
        is_new: bool,
    ) -> Option<Seen> {
        let partition = broker.open_partition(wanted.location.topic, wanted.location.partition)?;
        let is_served = match &self.reader {
            Reader::Consumer(consumer) => consumer.is_served(broker, &partition, wanted),
            Reader::Follower(follower) => follower.admit(broker, &partition, wanted, is_new),
        };
        let log = partition.cell().log();
        let cursors = log.cursors();
        let end = self.reader.end().of(&log);
        let is_readable = log.check_readable().is_ok() && !partition.refuses_reads();
        let is_quiet = is_served && is_readable && end.to_wire() <= wanted.asked.offset;
        is_quiet.then(|| Seen {
            is_quiet,
            download: None,
            high_watermark: cursors.high_watermark.to_wire(),
            last_stable: log.last_stable().to_wire(),
            log_start: cursors.log_start.to_wire(),
            end,
        })
    }

    /// Waits until a partition has moved from where it was `seen`. Returns what the next read may
    /// take as known, or `None` if that read has to look at all partitions.
    pub async fn changed(&self, broker: &BrokerShard, mut seen: Vec<Seen>) -> Option<Vec<Seen>> {
        let mut watch = Watch::new(self.reader.end(), seen.len());
        for (RequestedPartition { location, .. }, seen) in self.wanted.iter().zip(&seen) {
            watch.add(broker.open_partition(location.topic, location.partition)?, seen.end);
        }
        match broker
            .shared
            .tier
            .as_ref()
            .and_then(|it| Some((it, seen.iter().find_map(|it| it.download)?)))
        {
            Some((tier, progress)) => {
                let downloaded = Box::pin(tier.progress_after(progress));
                select(pin!(watch.wait()), downloaded).await;
            }
            None => watch.wait().await,
        }
        watch.moved().for_each(|at| seen[at].is_quiet = false);
        // A follower's response also carries the high watermarks, whose moves do not wake it.
        matches!(self.reader, Reader::Consumer(_)).then_some(seen)
    }
}

impl Reader {
    pub fn end(&self) -> ReaderEnd {
        match self {
            Reader::Consumer(consumer) if consumer.is_committed => ReaderEnd::LastStable,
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
        wanted: &RequestedPartition,
    ) -> bool {
        let RequestedPartition { location, asked, .. } = wanted;
        let log = partition.cell().log();
        let Ok(offset) = check(asked, log.leader_epoch(), &log.cursors()) else { return false };
        (self.may_follow || log.leadership().is_some())
            && follower::check_sound(broker, *location, partition).is_ok()
            && diverging(asked, partition) == Ok(None)
            && leader::preferred_replica(broker, *location, offset, &self.nearer).is_none()
    }
}
