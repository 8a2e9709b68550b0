//! Reads batches back from one of the hub's partitions, within limits: other gateways may have
//! written much there, and the link may be slow.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::batch::fingerprint;
use super::link::{ANSWER_TIME_MAX, Link};
use super::sides::{Channel, Logs};
use crate::client::{Batches, ClientError, Isolation, TopicPartition, last_offset, timestamp};
use crate::format::batch::BatchHeader;
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::forward::{Fingerprint, HubBatch, Presence, Producer};
use crate::units::ByteCount;
use crate::wire::error::ErrorCode;

/// No further fetch begins after so long, or after so many bytes.
const TIME_MAX: Duration = Duration::from_secs(30);
const BYTES_MAX: usize = 64 << 20;

/// The first fetch of a search, and the largest. Each is twice the one before if that was quick.
const FETCH_BYTES: Range<usize> = 16 << 10..1 << 20;
const QUICK: Duration = Duration::from_secs(2);

pub(super) struct Reader<'a, C> {
    link: &'a Link<C>,
    at: &'a TopicPartition,
    unpacked_bytes_max: ByteCount,
    began: Instant,
    bytes: usize,
    fetch_bytes: usize,
    /// Whether the hub has not refused a read.
    pub is_allowed: bool,
}

/// The result of a search from the end.
pub(super) enum Last {
    Found(HubBatch),
    /// No batch from this offset on is wanted, and the earlier ones were not read.
    NoneFrom(i64),
}

impl<'a, C: Channel> Reader<'a, C> {
    pub fn new(
        link: &'a Link<C>,
        at: &'a TopicPartition,
        unpacked_bytes_max: ByteCount,
        is_allowed: bool,
    ) -> Reader<'a, C> {
        let fetch_bytes = FETCH_BYTES.start;
        let began = Instant::now();
        Reader { link, at, unpacked_bytes_max, began, bytes: 0, fetch_bytes, is_allowed }
    }

    /// Whether the hub has the last record of this batch at its offset. `None` means that there is
    /// no record, as after retention or compaction, or that it may not be read.
    pub async fn has_last_of(&mut self, batch: &HubBatch) -> Result<Option<bool>, ClientError> {
        let found = self.fetch(batch.end - 1..batch.end, 1).await?;
        Ok(found.first().and_then(|found| found.ends_like(batch)))
    }

    /// Looks for the batch with these numbers, from the first of the offsets on.
    pub async fn find(
        &mut self,
        producer: Producer,
        offsets: Range<i64>,
    ) -> Result<Presence, ClientError> {
        let mut next = offsets.start.max(self.log_start().await?);
        // Retention and compaction may have removed the batch, after consumers had read it.
        let mut has_gap = offsets.start < next;
        while next < offsets.end {
            let batches = self.fetch(next..offsets.end, self.fetch_bytes).await?;
            if batches.is_empty() {
                return Ok(Presence::Unknown);
            }
            for batch in batches {
                if batch.producer == producer {
                    return Ok(Presence::Found(batch));
                }
                has_gap |= next < batch.base();
                next = batch.end;
            }
        }
        Ok(if has_gap { Presence::Unknown } else { Presence::Absent })
    }

    /// Looks for the last batch among these offsets that `is_wanted`.
    pub async fn find_last(
        &mut self,
        offsets: Range<i64>,
        is_wanted: impl Fn(&HubBatch) -> bool,
    ) -> Result<Last, ClientError> {
        let start = offsets.start.max(self.log_start().await?);
        let mut floor = offsets.end;
        let mut step: i64 = 1;
        while start < floor {
            let mut from = floor.saturating_sub(step).max(start);
            let mut next = from;
            let mut last = None;
            while next < floor {
                let batches = self.fetch(next..floor, self.fetch_bytes).await?;
                let Some(newest) = batches.last() else { return Ok(Last::NoneFrom(floor)) };
                next = newest.end;
                from = from.min(batches[0].base());
                last = batches.into_iter().rfind(&is_wanted).or(last);
            }
            if let Some(last) = last {
                return Ok(Last::Found(last));
            }
            step = step.max(floor - from).saturating_mul(2);
            floor = from;
        }
        Ok(Last::NoneFrom(floor))
    }

    async fn log_start(&self) -> Result<i64, ClientError> {
        let start = self.link.channel.logs().offset(self.at, timestamp::EARLIEST);
        Ok(self.link.call(ANSWER_TIME_MAX, start).await?.offset)
    }

    /// The first batches that reach into these offsets, cut off at their end. A batch after them
    /// stands for a gap. The list is empty if nothing more can be read.
    async fn fetch(
        &mut self,
        offsets: Range<i64>,
        bytes_max: usize,
    ) -> Result<Vec<HubBatch>, ClientError> {
        if !self.is_allowed || TIME_MAX <= self.began.elapsed() || BYTES_MAX <= self.bytes {
            return Ok(Vec::new());
        }
        let asked = Instant::now();
        let logs = self.link.channel.logs();
        let fetch = logs.read(self.at, offsets.start, bytes_max, Isolation::ReadUncommitted);
        let fetched = match self.link.call(ANSWER_TIME_MAX, fetch).await {
            Ok(fetched) => fetched,
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                return Ok(Vec::new());
            }
            Err(error) if is_refusal(&error) => {
                self.is_allowed = false;
                return Ok(Vec::new());
            }
            Err(error) => return Err(error),
        };
        self.bytes += fetched.records.len();
        if asked.elapsed() < QUICK && self.fetch_bytes <= bytes_max {
            self.fetch_bytes = FETCH_BYTES.end.min(self.fetch_bytes * 2);
        }

        let mut batches = Vec::new();
        for (header, bytes) in Batches::new(&fetched.records).map_while(Result::ok) {
            let end = last_offset(&header).saturating_add(1);
            if offsets.start < end {
                let end = if header.base_offset < offsets.end { end.min(offsets.end) } else { end };
                batches.extend(self.describe(&header, bytes, end));
            }
            if offsets.end <= end {
                break;
            }
        }
        Ok(batches)
    }

    fn describe(&self, header: &BatchHeader, bytes: &[u8], end: i64) -> Option<HubBatch> {
        let records = i32::try_from(end.checked_sub(header.base_offset)?).ok()?;
        let BatchHeader { producer_id: id, producer_epoch: epoch, base_sequence, .. } = *header;
        let producer = Producer { id, epoch, sequence: base_sequence };
        Some(HubBatch { end, records, producer, last: self.record(header, bytes, records - 1) })
    }

    fn record(&self, header: &BatchHeader, bytes: &[u8], delta: i32) -> Option<Fingerprint> {
        let (header, payload) = stored::unpack(header, bytes, self.unpacked_bytes_max).ok()?;
        let mut records = RecordsIter::new(&header, &payload).map_while(Result::ok);
        let found = fingerprint(&records.find(|record| record.offset_delta == delta)?);
        Some(if header.is_log_append_time() { Fingerprint { time: 0, ..found } } else { found })
    }
}

/// Whether the hub will not let this gateway read. Kafka leaves the partition out of a response
/// that exceeds a quota.
fn is_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::Unsupported { .. } | ClientError::NoLeader { .. })
        || error.code() == Some(ErrorCode::TopicAuthorizationFailed)
}
