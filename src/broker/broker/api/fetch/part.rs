//! One shard's part of a Fetch: its partitions are read, and waited for, on that shard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::leader::{self, Follower};
use super::limits::{Limits, ReadLimit};
use super::quiet::{Observation, PartReadings};
use super::turns::{Turn, Turns};
use super::{follower, gap, remote};
use crate::broker::clients::copies::Transfer;
use crate::broker::metadata::errors;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::internals::EngineInternals;
use crate::internals::{LentSlice, PartitionInternals};
use crate::log::producers::Ended;
use crate::log::{self, Cause, Cursors};
use crate::net::ResponsePart;
use crate::shard::{Feed, Partition, ReadError, ReadSlice};
use crate::tiered::downloads::Progress;
use crate::tiered::reader::RemoteRead;
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, u64_of};
use crate::wire::error::ErrorCode;
use crate::wire::fetch::{
    AbortedTransaction, EpochEnd, FetchPartition, PartitionResponse, Records,
};

/// The longest time that a follower waits for partitions that are being created. The producers of
/// all its other partitions wait with it. An error would be worse, because it makes Apache Kafka
/// leave the partition out for a second.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_millis(30);

/// The partitions of a request that one shard has.
pub struct ShardPart {
    pub shard: usize,
    /// The partitions, in the request's order.
    pub partitions: Vec<RequestedPartition>,
    /// The limits of the whole request, since no part knows how much the others find.
    pub limits: Limits,
    pub reader: Reader,
    /// This is true until the request reads this shard for the first time.
    pub is_first_read: AtomicBool,
    /// The session's feed, if the first read is to subscribe to the partitions that have a
    /// [`RequestedPartition::feed_key`].
    pub feed: Option<Arc<Feed>>,
}

/// The kind of client that has sent a request.
#[derive(Clone)]
pub enum Reader {
    Consumer(Consumer),
    Follower(Follower),
}

/// Any reader that is not another replica.
#[derive(Clone)]
pub struct Consumer {
    /// Whether the isolation level is `read_committed`.
    pub reads_committed: bool,
    /// Whether a follower may serve the request.
    pub may_read_follower: bool,
    /// The brokers in the consumer's rack, which it should prefer to this one.
    pub nearer_brokers: Vec<BrokerId>,
}

/// A partition of a request.
#[derive(Clone, Copy)]
pub struct RequestedPartition {
    /// The partition's index among all partitions of the request.
    pub request_index: usize,
    pub location: Location,
    /// The offset, epochs and byte limit that the request gives for the partition.
    pub params: FetchPartition,
    /// The partition's key in the session's feed, if the session may park it.
    pub feed_key: Option<u64>,
    /// Whether the partition is the first of its shard that the last response has passed over.
    pub was_passed_over: bool,
}

/// Says whether the request may go on waiting after a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReadPass {
    /// The request waits if the read finds too little.
    Tentative,
    /// The response leaves whatever the read finds.
    Last,
}

/// The result of reading one partition. `R` is the form in which the records are held.
pub struct Reading<R> {
    pub response: PartitionResponse,
    /// This is also `None` if the records were only counted. `response` still has their length.
    pub records: Option<R>,
    /// The read's limit on bytes, if the partition has more records than fit into that.
    pub reached_limit: Option<ByteCount>,
    /// The end of the partition for this reader. A request waits for records beyond it.
    pub end: Offset,
    /// Whether waiting is of no use: there is an error, the records are from an older segment, or
    /// the client should ask another broker.
    pub is_final: bool,
    /// The progress of downloads at the time of the read, if the records must first come from the
    /// bucket.
    pub download: Option<Progress>,
    /// The end of the readable range, if all records from the requested offset up to it are lost.
    pub lost_to: Option<Offset>,
    /// The counter of sent bytes to add copied records to. A slice of a file counts itself.
    pub meter: Option<Arc<AtomicU64>>,
    /// Whether the next response begins its turns with this partition, or an earlier one.
    pub is_passed_over: bool,
}

impl ShardPart {
    /// The partition with this index in the request, if it belongs to this part.
    pub fn find(&self, request_index: usize) -> Option<&RequestedPartition> {
        let search = self
            .partitions
            .binary_search_by_key(&request_index, |requested| requested.request_index);
        search.ok().map(|index| &self.partitions[index])
    }

    /// Reads each partition once. With `previous`, it first waits until a partition differs from
    /// those observations. `loans` is given if another shard sends the records.
    pub async fn read(
        &self,
        broker: &BrokerShard,
        previous: Option<Vec<Observation>>,
        mut loans: Option<&mut Vec<LentSlice>>,
    ) -> PartReadings<ResponsePart> {
        let still_valid = match previous {
            Some(previous) => self.wait_for_change(broker, previous).await,
            None => None,
        };
        broker.engine.core().stats.fetch_visits.add(u64_of(self.partitions.len()));
        let must_subscribe = self.is_first_read.load(Ordering::Relaxed);
        let subscribed = if must_subscribe { self.subscribe(broker) } else { Vec::new() };
        let mut observations = still_valid.unwrap_or_else(|| self.compare_summaries(broker));

        // Only the partitions that are not known to be quiet have to be open.
        let locations = self
            .partitions
            .iter()
            .zip(&observations)
            .filter(|(_, observation)| !observation.is_quiet)
            .map(|(requested, _)| requested.location);
        match self.reader {
            Reader::Consumer(_) => broker.open_all(locations).await,
            Reader::Follower(_) => broker.open_within(FOLLOWER_WAIT_MAX, locations).await,
        }

        let mut limits = self.limits;
        let mut turns = Turns::new(&self.partitions);
        let mut non_quiet = Vec::new();
        let is_first_read = self.is_first_read.swap(false, Ordering::Relaxed);
        for (index, requested) in self.partitions.iter().enumerate() {
            if observations[index].is_quiet {
                continue;
            }
            if let Some(quiet) = self.observe_if_quiet(broker, requested, is_first_read) {
                observations[index] = quiet;
                continue;
            }
            let turn = turns.of(broker, requested);
            let limit = ReadLimit { turn, ..limits.for_partition(&requested.params) };
            let outcome = self.read_partition(broker, requested, limit).await;
            let mut reading =
                outcome.unwrap_or_else(|code| Reading::refused(requested.params.index, code));
            // Records that can be neither lent nor copied would be loaded in vain.
            if let Some(loans) = &mut loans
                && let Some(slice) = reading.slice().filter(|slice| !slice.is_small())
            {
                if let Some(loan) = slice.lend(broker.shared.lent_files_max) {
                    loans.push(loan);
                } else {
                    limits.bytes_left = limits.bytes_left.min(copy_bytes_max(broker));
                    reading.is_final = true;
                }
            }
            limits.charge_reading(&reading);
            turns.charge(&reading);
            observations[index] = Observation::of(&reading);
            non_quiet.push((requested.request_index, reading));
        }
        PartReadings { observations, non_quiet, subscribed }
    }

    /// Reads for a connection on another shard. While the request may go on waiting, the records
    /// are only counted.
    pub async fn read_for_other_shard(
        &self,
        broker: &BrokerShard,
        previous: Option<Vec<Observation>>,
        pass: ReadPass,
    ) -> PartReadings<Transfer> {
        // These keep the files lent until the transfers have loans of their own.
        let mut loans = Vec::new();
        let readings = self.read(broker, previous, Some(&mut loans)).await;
        if pass == ReadPass::Tentative && !self.limits.is_due(&readings.non_quiet) {
            return readings.map_records(|_| None);
        }

        let mut copy_limits = Limits { bytes_left: copy_bytes_max(broker), ..self.limits };
        let mut non_quiet = Vec::new();
        for (request_index, reading) in readings.non_quiet {
            let requested = self.find(request_index).expect("this part has read it");
            let outcome = self.prepare_transfer(broker, requested, reading, &mut copy_limits).await;
            let transfer =
                outcome.unwrap_or_else(|code| Reading::refused(requested.params.index, code));
            non_quiet.push((request_index, transfer));
        }
        PartReadings {
            observations: readings.observations,
            non_quiet,
            subscribed: readings.subscribed,
        }
    }

    async fn read_partition(
        &self,
        broker: &BrokerShard,
        requested: &RequestedPartition,
        limit: ReadLimit,
    ) -> Result<Reading<ResponsePart>, ErrorCode> {
        match &self.reader {
            Reader::Consumer(consumer) => consumer.read(broker, requested, limit).await,
            Reader::Follower(follower) => {
                let reading = follower.read(broker, requested, limit).await?;
                Ok(reading.map_records(|slice| Some(slice.into())))
            }
        }
    }

    /// Puts a partition's records into a form that can be sent to another shard.
    ///
    /// For a large slice, the file is lent to that shard. A small slice is copied, as far as
    /// `copy_limits` allows. When slow readers hold all files that may be lent, the other readers
    /// go on with copies, and get smaller responses.
    async fn prepare_transfer(
        &self,
        broker: &BrokerShard,
        requested: &RequestedPartition,
        mut reading: Reading<ResponsePart>,
        copy_limits: &mut Limits,
    ) -> Result<Reading<Transfer>, ErrorCode> {
        // Other responses may have used up the allowance for copies since this one began.
        let allowance = ByteCount(broker.shared.copies.allowance());
        let copy_fits = reading.length() <= copy_limits.bytes_left.min(allowance);
        // Records beyond this shard's fraction of the request's limit are likely to be cut off.
        let bytes_per_shard = self.limits.bytes_left.0 / u64_of(broker.shared.shards);
        let is_copy_worthwhile = copy_fits && copy_limits.bytes_used.0 <= bytes_per_shard;
        if let Some(slice) = reading.slice() {
            let prefers_copy = is_copy_worthwhile && slice.is_small();
            if !prefers_copy && let Some(lent) = slice.lend(broker.shared.lent_files_max) {
                return Ok(reading.map_records(|_| Some(Transfer::Lent(lent))));
            }
        }

        if !copy_fits && reading.slice().is_some() {
            let smaller_limit = copy_limits.for_partition(&requested.params);
            reading = self.read_partition(broker, requested, smaller_limit).await?;
            reading.is_final = true;
        }
        let Some(slice) = reading.slice() else {
            return Ok(reading.map_records(|part| match part {
                ResponsePart::Remote(slice) => Some(Transfer::Remote(slice)),
                ResponsePart::Bytes(_) | ResponsePart::Slice(_) => None,
            }));
        };

        copy_limits.charge(slice.length);
        let charge = broker.shared.copies.charge(slice.length);
        let bytes = slice
            .bytes()
            .await
            .map_err(|error| report_read_error(broker, requested.location, error))?;
        broker.engine.core().stats.slices_copied.add(1);
        reading.meter = Some(slice.meter().clone());
        Ok(reading.map_records(|_| Some(Transfer::Copied(charge.attach(bytes)))))
    }
}

impl Consumer {
    async fn read(
        &self,
        broker: &BrokerShard,
        RequestedPartition { location, params, .. }: &RequestedPartition,
        read_limit: ReadLimit,
    ) -> Result<Reading<ResponsePart>, ErrorCode> {
        let ReadLimit { bytes_max, at_least_one, turn } = read_limit;
        let partition = broker.partition(*location)?;
        if !self.may_read_follower && partition.leadership().is_none() {
            check_epoch(params.leader_epoch, partition.leader_epoch())?;
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        follower::check_sound(broker, *location, &partition)?;

        let cursors = partition.cursors();
        let end =
            if self.reads_committed { partition.last_stable() } else { cursors.high_watermark };
        let divergence = find_divergence(params, &partition);
        // As in Kafka, a client that has read beyond the log end is told where the logs diverge,
        // and not that its offset is out of range.
        let log_end = if matches!(divergence, Ok(Some(_))) { Offset::MAX } else { cursors.log_end };
        let mut offset =
            check_offset(params, partition.leader_epoch(), &Cursors { log_end, ..cursors })?;

        let mut reading = Reading::empty(params.index, &partition, end);
        reading.response.aborted = self.reads_committed.then(Vec::new);
        reading.response.diverging = divergence?;
        if reading.response.diverging.is_some() {
            return Ok(Reading { is_final: true, ..reading });
        }
        if let Some(replica) =
            leader::preferred_replica(broker, *location, offset, &self.nearer_brokers)
        {
            reading.response.preferred_replica = replica.0;
            reading.response.aborted = None;
            return Ok(Reading { is_final: true, ..reading });
        }
        if bytes_max.0 == 0 && !at_least_one {
            return Ok(reading);
        }

        // The offsets before the remote end are read from the bucket. It can move at any `await`.
        let remote_end = || partition.cell().log().remote_read_end();
        if offset < remote_end() {
            if offset >= end {
                return Ok(reading);
            }
            let remote_read = RemoteRead {
                offset,
                end,
                bytes_max,
                at_least_one,
                is_committed: self.reads_committed,
            };
            match Box::pin(remote::read(broker, &partition, remote_read, &mut reading)).await {
                Some(local_offset) if local_offset < end => offset = local_offset,
                Some(_) => return Ok(Reading { is_final: true, lost_to: Some(end), ..reading }),
                None => return Ok(reading),
            }
        }

        let limit = log::ReadLimit::HighWatermark;
        let last_stable = self.reads_committed.then_some(end);
        // The general reads are boxed, because their futures are large and this future is moved.
        let located = match partition.locate_tail(offset, limit, last_stable, bytes_max).await {
            Some(slice) => Ok(Some(slice)),
            None if turn != Turn::Now && offset < end => return Ok(reading.without_turn(turn)),
            None if self.reads_committed => {
                Box::pin(partition.locate_stable((offset, end), bytes_max, at_least_one)).await
            }
            None => Box::pin(partition.locate(offset, bytes_max, at_least_one)).await,
        };
        if offset < remote_end() && partition.cursors().log_start <= offset {
            // During the search the segment was evicted or found damaged, so the bucket must serve.
            return Ok(Reading { download: Some(Progress::default()), ..reading });
        }
        let slice = located.map_err(|error| report_read_error(broker, *location, error))?;
        // The search may have found damage, and skipped it.
        follower::check_sound(broker, *location, &partition)?;

        if let Some(aborted) = &mut reading.response.aborted
            && let Some(slice) = &slice
        {
            aborted.extend(partition.aborted_in(offset, slice).into_iter().map(aborted_response));
        }
        if slice.is_none() && Box::pin(gap::is_lost(&partition, offset, end)).await {
            return Ok(Reading { is_final: true, lost_to: Some(end), ..reading });
        }
        reading.set_records(&partition, offset, read_limit, slice);
        Ok(reading)
    }
}

impl Reading<ResponsePart> {
    pub fn slice(&self) -> Option<&ReadSlice> {
        if let Some(ResponsePart::Slice(slice)) = &self.records { Some(slice) } else { None }
    }
}

impl<R: From<ReadSlice>> Reading<R> {
    /// A reading with the partition's current offsets and without records.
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
            reached_limit: None,
            end,
            is_final: false,
            download: None,
            lost_to: None,
            meter: None,
            is_passed_over: false,
        }
    }

    /// Sets the records that a read from `offset` has found.
    pub fn set_records(
        &mut self,
        partition: &Partition,
        offset: Offset,
        limit: ReadLimit,
        slice: Option<ReadSlice>,
    ) {
        let is_limited = match &slice {
            Some(slice) => {
                self.response.records = Records::Slice(slice.length);
                self.is_final = slice.is_of_complete_segment();
                slice.is_limited || limit.bytes_max < slice.length
            }
            None => {
                let is_first_batch_too_large = offset < self.end && !limit.at_least_one;
                self.is_final =
                    is_first_batch_too_large && partition.cell().log().is_complete(offset);
                is_first_batch_too_large
            }
        };
        self.reached_limit = is_limited.then_some(limit.bytes_max);
        self.records = slice.map(R::from);
    }
}

impl<R> Reading<R> {
    pub fn refused(index: i32, code: ErrorCode) -> Reading<R> {
        // Kafka sends an empty list of aborted transactions for a partition that is unknown or
        // denied, and null for other errors.
        let is_unknown =
            matches!(code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId);
        let aborted = (is_unknown || code == ErrorCode::TopicAuthorizationFailed).then(Vec::new);
        let response = PartitionResponse { aborted, ..PartitionResponse::refused(index, code) };
        Reading {
            response,
            records: None,
            reached_limit: None,
            end: Offset(0),
            is_final: true,
            download: None,
            lost_to: None,
            meter: None,
            is_passed_over: false,
        }
    }

    /// Leaves a partition's records to a later response, which makes this one due.
    pub fn without_turn(self, turn: Turn) -> Reading<R> {
        Reading { is_final: true, is_passed_over: turn == Turn::Next, ..self }
    }

    pub fn length(&self) -> ByteCount {
        self.response.records.length()
    }

    /// The bytes that count towards the request's minimum. A read ends with a whole batch, whereas
    /// Kafka's ends at the limit, so a read that has reached its limit counts as that limit. Only
    /// the first records of a response may exceed it.
    pub fn counted_bytes(&self, is_first: bool) -> ByteCount {
        let bytes = self.reached_limit.unwrap_or(self.length());
        if is_first { bytes.max(self.length()) } else { bytes }
    }

    /// Removes the records, and the aborted transactions among them.
    pub fn discard_records(&mut self) {
        self.response.records = Records::Empty;
        self.records = None;
        if let Some(aborted) = &mut self.response.aborted {
            aborted.clear();
        }
    }

    /// Converts the records to another form. If `convert` returns `None`, only their length stays.
    pub fn map_records<T>(self, convert: impl FnOnce(R) -> Option<T>) -> Reading<T> {
        Reading {
            response: self.response,
            records: self.records.and_then(convert),
            reached_limit: self.reached_limit,
            end: self.end,
            is_final: self.is_final,
            download: self.download,
            lost_to: self.lost_to,
            meter: self.meter,
            is_passed_over: self.is_passed_over,
        }
    }
}

/// The bytes that one shard may copy for a response of another.
fn copy_bytes_max(broker: &BrokerShard) -> ByteCount {
    ByteCount(broker.shared.copies.allowance() / u64_of(broker.shared.shards - 1))
}

/// Logs a failed read, and returns the error code for the client.
pub fn report_read_error(broker: &BrokerShard, location: Location, error: ReadError) -> ErrorCode {
    let partition = match broker.partition(location) {
        Ok(partition) => partition,
        // The partition was deleted during the read.
        Err(code) => return code,
    };
    // A log that was closed because the server stops is no fault, and is not logged.
    if !matches!(error, ReadError::Log(log::ReadError::Offline(Cause::Closed))) {
        broker.log_client_fault(|| format!("{}: {error}", partition.directory().display()));
    }
    errors::of_read(&error)
}

/// Checks the request's epoch and offset against the partition's, and returns the offset.
pub fn check_offset(
    params: &FetchPartition,
    epoch: LeaderEpoch,
    cursors: &Cursors,
) -> Result<Offset, ErrorCode> {
    check_epoch(params.leader_epoch, epoch)?;
    let offset = Offset::from_wire(params.offset).ok_or(ErrorCode::OffsetOutOfRange)?;
    let readable = cursors.log_start..=cursors.log_end;
    if readable.contains(&offset) { Ok(offset) } else { Err(ErrorCode::OffsetOutOfRange) }
}

/// Checks the leader epoch that a client has sent, if it has sent one.
///
/// # Errors
/// FENCED_LEADER_EPOCH for an old one, UNKNOWN_LEADER_EPOCH for one that is yet to come.
pub fn check_epoch(client_epoch: LeaderEpoch, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
    if client_epoch == LeaderEpoch::NONE || client_epoch == epoch {
        Ok(())
    } else if client_epoch < epoch {
        Err(ErrorCode::FencedLeaderEpoch)
    } else {
        Err(ErrorCode::UnknownLeaderEpoch)
    }
}

/// Finds where the client's log diverges from this one. That is possible only if the client has
/// sent the epoch of its last record.
pub fn find_divergence(
    params: &FetchPartition,
    partition: &Partition,
) -> Result<Option<EpochEnd>, ErrorCode> {
    let client_epoch = params.last_fetched_epoch;
    if client_epoch == LeaderEpoch::NONE {
        return Ok(None);
    }
    let (epoch, end) = partition.end_offset_for_epoch(client_epoch);
    let end_offset = end.ok_or(ErrorCode::OffsetOutOfRange)?.to_wire();
    let diverges = epoch < client_epoch || end_offset < params.offset;
    Ok(diverges.then_some(EpochEnd { epoch, end_offset }))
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

    fn params(offset: i64, epoch: i32) -> FetchPartition {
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
        let outcome = |offset| check_offset(&params(offset, -1), LeaderEpoch(3), &cursors());
        for inside in [10, 20, 30] {
            assert_eq!(outcome(inside).map(Offset::to_wire), Ok(inside));
        }
        for outside in [-1, 0, 9, 31, i64::MAX] {
            assert_eq!(outcome(outside), Err(ErrorCode::OffsetOutOfRange), "{outside}");
        }
    }

    #[test]
    fn epochs_are_checked_when_they_are_named() {
        let outcome = |epoch| check_offset(&params(10, epoch), LeaderEpoch(3), &cursors());
        assert_eq!(outcome(2), Err(ErrorCode::FencedLeaderEpoch));
        assert_eq!(outcome(3), Ok(Offset(10)));
        assert_eq!(outcome(4), Err(ErrorCode::UnknownLeaderEpoch));
    }
}
