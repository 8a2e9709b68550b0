//! One shard's part of a Fetch: its partitions are read, and waited for, on that shard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;

use super::leader::{self, Follower};
use super::limits::{Limits, ReadLimit};
use super::quiet::{PartReadings, Seen};
use super::{follower, gap, remote};
use crate::broker::clients::copies::Transfer;
use crate::broker::metadata::errors;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::log::producers::Ended;
use crate::log::{self, Cause, Cursors};
use crate::net::ResponsePart;
use crate::shard::{Feed, Partition, ReadError, ReadSlice};
use crate::tiered::downloads::Progress;
use crate::tiered::reader::RemoteRead;
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, u64_of, usize_of};
use crate::wire::error::ErrorCode;
use crate::wire::fetch::{
    AbortedTransaction, EpochEnd, FetchPartition, PartitionResponse, Records,
};

/// How long a follower waits for partitions that are being made. Producers of all its other
/// partitions wait with it; but an error makes Apache Kafka leave a partition out for a second.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_millis(30);

/// The partitions of a request that one shard has, in the request's order.
pub struct Part {
    pub shard: usize,
    pub wanted: Vec<RequestedPartition>,
    /// Those of the whole request: no part knows what the others find.
    pub limits: Limits,
    pub reader: Reader,
    /// Until it is first read.
    pub is_new: AtomicBool,
    /// Set if the first read subscribes to the partitions that have a
    /// [`RequestedPartition::feed_key`].
    pub feed: Option<Arc<Feed>>,
}

/// Whom a request is from.
#[derive(Clone)]
pub enum Reader {
    Consumer(Consumer),
    Follower(Follower),
}

/// Any reader but another replica.
#[derive(Clone)]
pub struct Consumer {
    pub is_committed: bool,
    /// Whether a follower may serve the request.
    pub may_follow: bool,
    /// The brokers that it should rather read from.
    pub nearer: Vec<BrokerId>,
}

/// A partition of a request.
#[derive(Clone, Copy)]
pub struct RequestedPartition {
    /// Where it stands among all partitions of the request.
    pub place: usize,
    pub location: Location,
    pub asked: FetchPartition,
    /// Its key in the session's feed, if the session may park it.
    pub feed_key: Option<u64>,
}

/// What a partition gives.
pub struct Reading<R> {
    pub response: PartitionResponse,
    /// `None` also where the response names a length that was only counted.
    pub records: Option<R>,
    /// Where the partition ends for this reader; a wait is for more than that.
    pub end: Offset,
    /// Whether waiting is of no use: an error, an older segment, or another broker to ask.
    pub is_final: bool,
    /// Set if the records have to come from the bucket first.
    pub download: Option<Progress>,
    /// The end of what may be read, if all records from the wanted one to there are lost.
    pub lost_to: Option<Offset>,
    /// Where a copy counts, if it is sent; a slice counts itself.
    pub meter: Option<Arc<AtomicU64>>,
}

impl Part {
    /// The partition at a place of the request, if it belongs to this part.
    pub fn at(&self, place: usize) -> Option<&RequestedPartition> {
        self.wanted.binary_search_by_key(&place, |it| it.place).ok().map(|at| &self.wanted[at])
    }

    /// One pass over the partitions. With `seen` it first waits until one of them has moved.
    pub async fn read(
        &self,
        broker: &BrokerShard,
        seen: Option<Vec<Seen>>,
    ) -> PartReadings<ResponsePart> {
        let known = match seen {
            Some(seen) => self.changed(broker, seen).await,
            None => None,
        };
        broker.engine.core().stats.fetch_visits.add(u64_of(self.wanted.len()));
        let is_first = self.is_new.load(Ordering::Relaxed);
        let subscribed = if is_first { self.subscribe(broker) } else { Vec::new() };
        let mut seen = known.unwrap_or_else(|| self.compare_summaries(broker));
        let unknown = self.wanted.iter().zip(&seen).filter(|(_, seen)| !seen.is_quiet);
        let locations = unknown.map(|(wanted, _)| wanted.location);
        match self.reader {
            Reader::Consumer(_) => broker.open_all(locations).await,
            Reader::Follower(_) => broker.open_within(FOLLOWER_WAIT_MAX, locations).await,
        }
        let mut limits = self.limits;
        let mut news = Vec::new();
        let is_new = self.is_new.swap(false, Ordering::Relaxed);
        for (wanted, seen) in self.wanted.iter().zip(&mut seen).filter(|(_, it)| !it.is_quiet) {
            if let Some(quiet) = self.compare(broker, wanted, is_new) {
                *seen = quiet;
                continue;
            }
            let reading = self.read_one(broker, wanted, limits.of(&wanted.asked)).await;
            let reading = reading.unwrap_or_else(|code| Reading::refused(wanted.asked.index, code));
            limits.take(reading.length());
            *seen = Seen::of(&reading);
            news.push((wanted.place, reading));
        }
        PartReadings { seen, news, subscribed }
    }

    /// Reads for a connection on another shard. While the request may go on waiting, records are
    /// only counted.
    pub async fn read_for_other(
        &self,
        broker: &BrokerShard,
        seen: Option<Vec<Seen>>,
        is_last: bool,
    ) -> PartReadings<Transfer> {
        let found = self.read(broker, seen).await;
        if !is_last && !self.limits.is_due(&found.news) {
            return found.map(|_| None);
        }
        let left = ByteCount(broker.shared.copies.allowance() / u64_of(broker.shared.shards - 1));
        let mut copies = Limits { left, ..self.limits };
        let mut news = Vec::new();
        for (place, reading) in found.news {
            let wanted = self.at(place).expect("this part has read it");
            let one = self.prepare_transfer(broker, wanted, reading, &mut copies).await;
            let one = one.unwrap_or_else(|code| Reading::refused(wanted.asked.index, code));
            news.push((place, one));
        }
        PartReadings { seen: found.seen, news, subscribed: found.subscribed }
    }

    async fn read_one(
        &self,
        broker: &BrokerShard,
        wanted: &RequestedPartition,
        limit: ReadLimit,
    ) -> Result<Reading<ResponsePart>, ErrorCode> {
        match &self.reader {
            Reader::Consumer(consumer) => consumer.read(broker, wanted, limit).await,
            Reader::Follower(follower) => {
                Ok(follower.read(broker, wanted, limit).await?.map(|it| Some(it.into())))
            }
        }
    }

    /// Large slices are lent, small ones copied as far as `copies` allows. When slow readers hold
    /// all loans the others go on by copies, with smaller answers.
    async fn prepare_transfer(
        &self,
        broker: &BrokerShard,
        wanted: &RequestedPartition,
        mut reading: Reading<ResponsePart>,
        copies: &mut Limits,
    ) -> Result<Reading<Transfer>, ErrorCode> {
        // Other answers may have taken their copies since this one began.
        let fits = reading.length() <= copies.left.min(ByteCount(broker.shared.copies.allowance()));
        // What goes beyond this shard's part of the request's limit is likely to be cut off.
        let pays = fits && copies.taken.0 <= self.limits.left.0 / u64_of(broker.shared.shards);
        let to_lend = reading.slice().filter(|slice| !(pays && slice.is_small()));
        if let Some(lent) = to_lend.and_then(|slice| slice.lend(broker.shared.lent_files_max)) {
            return Ok(reading.map(|_| Some(Transfer::Lent(lent))));
        }
        if !fits && reading.slice().is_some() {
            reading = self.read_one(broker, wanted, copies.of(&wanted.asked)).await?;
            reading.is_final = true;
        }
        let Some(slice) = reading.slice() else {
            return Ok(reading.map(|part| match part {
                ResponsePart::Remote(slice) => Some(Transfer::Remote(slice)),
                ResponsePart::Bytes(_) | ResponsePart::Slice(_) => None,
            }));
        };
        copies.take(slice.length);
        let charge = broker.shared.copies.charge(slice.length);
        let bytes = BytesMut::zeroed(usize_of(slice.length.0));
        let bytes =
            slice.read_into(bytes).await.map_err(|it| unreadable(broker, wanted.location, it))?;
        broker.engine.core().stats.slices_copied.add(1);
        reading.meter = Some(slice.meter().clone());
        Ok(reading.map(|_| Some(Transfer::Copied(charge.attach(bytes)))))
    }
}

impl Consumer {
    async fn read(
        &self,
        broker: &BrokerShard,
        RequestedPartition { location, asked, .. }: &RequestedPartition,
        ReadLimit { bytes_max, at_least_one }: ReadLimit,
    ) -> Result<Reading<ResponsePart>, ErrorCode> {
        let partition = broker.partition(*location)?;
        if !self.may_follow && partition.leadership().is_none() {
            check_epoch(asked.leader_epoch, partition.leader_epoch())?;
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        follower::check_sound(broker, *location, &partition)?;
        let cursors = partition.cursors();
        let end = if self.is_committed { partition.last_stable() } else { cursors.high_watermark };
        let diverging = diverging(asked, &partition);
        // Who has read beyond the log's end hears where the logs part, as from Kafka.
        let log_end = if matches!(diverging, Ok(Some(_))) { Offset::MAX } else { cursors.log_end };
        let mut offset = check(asked, partition.leader_epoch(), &Cursors { log_end, ..cursors })?;
        let mut reading = Reading::empty(asked.index, &partition, end);
        reading.response.aborted = self.is_committed.then(Vec::new);
        reading.response.diverging = diverging?;
        if reading.response.diverging.is_some() {
            return Ok(Reading { is_final: true, ..reading });
        }
        if let Some(nearer) = leader::preferred_replica(broker, *location, offset, &self.nearer) {
            reading.response.preferred_replica = nearer.0;
            reading.response.aborted = None;
            return Ok(Reading { is_final: true, ..reading });
        }
        if bytes_max.0 == 0 && !at_least_one {
            return Ok(reading);
        }
        let remote_end = || partition.cell().log().remote_read_end();
        if end <= offset && offset < remote_end() {
            return Ok(reading);
        }
        if offset < remote_end() {
            let is_committed = self.is_committed;
            let wanted = RemoteRead { offset, end, bytes_max, at_least_one, is_committed };
            match Box::pin(remote::read(broker, &partition, wanted, &mut reading)).await {
                Some(local) if local < end => offset = local,
                Some(_) => return Ok(Reading { is_final: true, lost_to: Some(end), ..reading }),
                None => return Ok(reading),
            }
        }
        let limit = log::ReadLimit::HighWatermark;
        let stable = self.is_committed.then_some(end);
        // The general reads are boxed, because their futures are large and this one is moved.
        let located = match partition.locate_tail(offset, limit, stable, bytes_max).await {
            Some(slice) => Ok(Some(slice)),
            None if self.is_committed => {
                Box::pin(partition.locate_stable((offset, end), bytes_max, at_least_one)).await
            }
            None => Box::pin(partition.locate(offset, bytes_max, at_least_one)).await,
        };
        // The segment was evicted during the search, or found damaged.
        if offset < remote_end() && partition.cursors().log_start <= offset {
            return Ok(Reading { download: Some(Progress::default()), ..reading });
        }
        let slice = located.map_err(|error| unreadable(broker, *location, error))?;
        // The search may have found damage, and passed over it.
        follower::check_sound(broker, *location, &partition)?;
        if let Some((aborted, slice)) = reading.response.aborted.as_mut().zip(slice.as_ref()) {
            aborted.extend(partition.aborted_in(offset, slice).into_iter().map(aborted_response));
        }
        if slice.is_none() && Box::pin(gap::is_lost(&partition, offset, end)).await {
            return Ok(Reading { is_final: true, lost_to: Some(end), ..reading });
        }
        reading.take(slice);
        Ok(reading)
    }
}

impl Reading<ResponsePart> {
    fn slice(&self) -> Option<&ReadSlice> {
        if let Some(ResponsePart::Slice(slice)) = &self.records { Some(slice) } else { None }
    }
}

impl<R: From<ReadSlice>> Reading<R> {
    /// Where a partition stands, without records.
    pub fn empty(index: i32, partition: &Partition, end: Offset) -> Reading<R> {
        let cursors = partition.cursors();
        let response = PartitionResponse {
            high_watermark: cursors.high_watermark.to_wire(),
            last_stable: partition.last_stable().to_wire(),
            log_start: cursors.log_start.to_wire(),
            ..PartitionResponse::refused(index, ErrorCode::None)
        };
        Reading {
            response,
            records: None,
            end,
            is_final: false,
            download: None,
            lost_to: None,
            meter: None,
        }
    }

    /// Adds the records that were found.
    pub fn take(&mut self, slice: Option<ReadSlice>) {
        self.response.records =
            slice.as_ref().map_or(Records::Empty, |it| Records::Slice(it.length));
        self.is_final = slice.as_ref().is_some_and(ReadSlice::is_of_complete_segment);
        self.records = slice.map(R::from);
    }
}

impl<R> Reading<R> {
    pub fn refused(index: i32, code: ErrorCode) -> Reading<R> {
        // Kafka has an empty list for a partition that is unknown or denied, and none for others.
        let is_unknown =
            matches!(code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId);
        let aborted = (is_unknown || code == ErrorCode::TopicAuthorizationFailed).then(Vec::new);
        let response = PartitionResponse { aborted, ..PartitionResponse::refused(index, code) };
        Reading {
            response,
            records: None,
            end: Offset(0),
            is_final: true,
            download: None,
            lost_to: None,
            meter: None,
        }
    }

    pub fn length(&self) -> ByteCount {
        self.response.records.length()
    }

    /// With its records in another form.
    pub fn map<T>(self, form: impl FnOnce(R) -> Option<T>) -> Reading<T> {
        Reading {
            response: self.response,
            records: self.records.and_then(form),
            end: self.end,
            is_final: self.is_final,
            download: self.download,
            lost_to: self.lost_to,
            meter: self.meter,
        }
    }
}

pub fn unreadable(broker: &BrokerShard, location: Location, error: ReadError) -> ErrorCode {
    let partition = match broker.partition(location) {
        Ok(partition) => partition,
        Err(deleted) => return deleted,
    };
    // A fetch that was waiting when the server stopped has found no fault.
    if !matches!(error, ReadError::Log(log::ReadError::Offline(Cause::Closed))) {
        broker.log_client_fault(|| format!("{}: {error}", partition.directory().display()));
    }
    errors::of_read(&error)
}

/// Checks epoch and offset against where the partition stands, and returns the offset.
pub fn check(
    wanted: &FetchPartition,
    epoch: LeaderEpoch,
    cursors: &Cursors,
) -> Result<Offset, ErrorCode> {
    check_epoch(wanted.leader_epoch, epoch)?;
    let offset = Offset::from_wire(wanted.offset).ok_or(ErrorCode::OffsetOutOfRange)?;
    let readable = cursors.log_start..=cursors.log_end;
    if readable.contains(&offset) { Ok(offset) } else { Err(ErrorCode::OffsetOutOfRange) }
}

/// Checks the leader epoch that a client believes in, if it names one.
///
/// # Errors
/// FENCED_LEADER_EPOCH for an old one, UNKNOWN_LEADER_EPOCH for one that is yet to come.
pub fn check_epoch(believed: LeaderEpoch, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
    if believed == LeaderEpoch::NONE || believed == epoch {
        Ok(())
    } else if believed < epoch {
        Err(ErrorCode::FencedLeaderEpoch)
    } else {
        Err(ErrorCode::UnknownLeaderEpoch)
    }
}

/// Where the client's log departs from ours, if it says what its last record's epoch is.
pub fn diverging(
    wanted: &FetchPartition,
    partition: &Partition,
) -> Result<Option<EpochEnd>, ErrorCode> {
    let last = wanted.last_fetched_epoch;
    if last == LeaderEpoch::NONE {
        return Ok(None);
    }
    let (epoch, end) = partition.end_offset_for_epoch(last);
    let end = end.ok_or(ErrorCode::OffsetOutOfRange)?.to_wire();
    let departs = epoch < last || end < wanted.offset;
    Ok(departs.then_some(EpochEnd { epoch, end_offset: end }))
}

pub fn aborted_response(ended: Ended) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: ended.producer_id.0,
        first_offset: ended.first_offset.to_wire(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(offset: i64, epoch: i32) -> FetchPartition {
        FetchPartition {
            index: 0,
            leader_epoch: LeaderEpoch(epoch),
            offset,
            last_fetched_epoch: LeaderEpoch::NONE,
            log_start: -1,
            bytes_max: 1_000,
        }
    }

    fn cursors() -> Cursors {
        Cursors {
            log_start: Offset(10),
            high_watermark: Offset(20),
            log_end: Offset(30),
            next: Offset(30),
            durable_end: Offset(20),
            recovery_point: Offset(10),
        }
    }

    #[test]
    fn offsets_between_log_start_and_log_end_are_in_range() {
        let outcome = |offset| check(&wanted(offset, -1), LeaderEpoch(3), &cursors());
        for inside in [10, 20, 30] {
            assert_eq!(outcome(inside).map(Offset::to_wire), Ok(inside));
        }
        for outside in [-1, 0, 9, 31, i64::MAX] {
            assert_eq!(outcome(outside), Err(ErrorCode::OffsetOutOfRange), "{outside}");
        }
    }

    #[test]
    fn epochs_are_checked_when_they_are_named() {
        let outcome = |epoch| check(&wanted(10, epoch), LeaderEpoch(3), &cursors());
        assert_eq!(outcome(2), Err(ErrorCode::FencedLeaderEpoch));
        assert_eq!(outcome(3), Ok(Offset(10)));
        assert_eq!(outcome(4), Err(ErrorCode::UnknownLeaderEpoch));
    }
}
