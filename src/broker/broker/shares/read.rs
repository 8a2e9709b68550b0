//! Reads the batches that have a share-partition's next offsets, from the disk or from the bucket.

use std::ops::Range;
use std::time::Duration;

use bytes::BytesMut;

use super::batches::{Batch, Walk};
use crate::broker::clients::copies::Transfer;
use crate::broker::state::BrokerShard;
use crate::internals::PartitionInternals;
use crate::log::{self, Cause};
use crate::shard::{Partition, ReadError, ReadSlice};
use crate::tiered::downloads::Miss;
use crate::tiered::reader::{RemoteRead, RemoteReader, RemoteRecords};
use crate::units::{ByteCount, Offset, Timestamp, usize_of};
use crate::wire::error::ErrorCode;

/// The longest search by time in the bucket. It is repeated after that.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(30);

/// One read.
pub struct Read<'a> {
    pub broker: &'a BrokerShard,
    pub partition: &'a Partition,
    /// The read gives the batches that end within these offsets, or else the first batch alone.
    pub wanted: Range<Offset>,
    /// The end of the log for this group.
    pub end: Offset,
    /// The limit for all but the first batch.
    pub bytes_max: ByteCount,
    pub is_committed: bool,
}

/// The result of a read.
pub enum ReadOutcome {
    /// Consecutive batches of the log, and their bytes.
    Batches(Vec<Batch>, Transfer),
    /// The log has no batch before this offset.
    Gap(Offset),
}

impl Read<'_> {
    pub async fn run(&self) -> Result<ReadOutcome, Miss> {
        if self.is_remote() {
            return Box::pin(self.download()).await;
        }
        let mut located = self.locate(self.wanted.end, self.bytes_max).await?;
        if located.is_none() {
            located = self.locate(self.end, ByteCount(0)).await?;
        }
        let Some(slice) = located else {
            // An active segment has no gaps but its corrupt ranges.
            let log = self.partition.cell().log();
            let may_lack = log.is_complete(Offset(self.end.0 - 1)) || log.has_corrupt_ranges();
            return may_lack.then_some(ReadOutcome::Gap(self.end)).ok_or(Miss::Pending);
        };
        let aborted =
            self.is_committed.then(|| self.partition.aborted_in(self.wanted.start, &slice));
        let mut walk = Walk::new(usize_of(slice.length.0), &aborted.unwrap_or_default());
        let transfer = self.transfer(slice, &mut walk).await?;
        Ok(ReadOutcome::Batches(walk.batches, transfer))
    }

    /// As for a Fetch, a small slice is copied if there is memory, and any other is lent, which
    /// means that it is sent from its file.
    async fn transfer(&self, slice: ReadSlice, walk: &mut Walk) -> Result<Transfer, Miss> {
        let shared = &self.broker.shared;
        let allowance = self.broker.shared.copies.allowance();
        if (!slice.is_small() || allowance < slice.length.0)
            && let Some(lent) = slice.lend(shared.lent_files_max)
        {
            walk.read(slice).await.map_err(|error| self.miss(error))?;
            return Ok(Transfer::Lent(lent));
        }
        if allowance == 0 {
            return Err(Miss::Pending);
        }
        let charge = shared.copies.charge(slice.length);
        let bytes = slice.read_into(BytesMut::zeroed(usize_of(slice.length.0))).await;
        let bytes = charge.attach(bytes.map_err(|error| self.miss(error))?);
        walk.take(&bytes);
        Ok(Transfer::Copied(bytes))
    }

    /// The bytes up to the end of the log or to the read's limit, or `None` if a wait would bring
    /// no more.
    pub async fn measure(&self) -> Option<ByteCount> {
        let slice = self.locate(self.end, self.bytes_max).await.ok()??;
        let bytes = if slice.is_limited { self.bytes_max } else { slice.length };
        (!slice.is_of_complete_segment()).then_some(bytes)
    }

    async fn locate(&self, end: Offset, bytes_max: ByteCount) -> Result<Option<ReadSlice>, Miss> {
        let partition = self.partition;
        let offset = self.wanted.start;
        let located = match self.is_committed {
            _ if self.is_remote() => return Err(Miss::Pending),
            true => Box::pin(partition.locate_stable((offset, end), bytes_max, true)).await,
            false => Box::pin(partition.locate_before(offset, end, bytes_max, true)).await,
        };
        // The search passes over damage, but in a cluster another replica has those records.
        if self.broker.is_member() && partition.cell().log().has_corrupt_ranges() {
            return Err(Miss::Failed);
        }
        // The segment may have been evicted during the search.
        if self.is_remote() {
            Err(Miss::Pending)
        } else {
            located.map_err(|error| self.miss(error))
        }
    }

    async fn download(&self) -> Result<ReadOutcome, Miss> {
        let tier = self.broker.shared.tier.as_ref().ok_or(Miss::Failed)?;
        let reader = RemoteReader::new(tier, self.partition).ok_or(Miss::Pending)?;
        let offset = self.wanted.start;
        let is_committed = self.is_committed;
        for (end, bytes_max) in [(self.wanted.end, self.bytes_max), (self.end, ByteCount(0))] {
            let read = RemoteRead { offset, end, bytes_max, at_least_one: true, is_committed };
            let Some(RemoteRecords { slice, aborted }) = reader.read(read).await? else {
                return Ok(ReadOutcome::Gap(reader.offsets.end.min(self.end)));
            };
            if slice.length() != 0 {
                let mut walk = Walk::new(slice.length(), &aborted);
                slice.look(|bytes| walk.take(bytes))?;
                return Ok(ReadOutcome::Batches(walk.batches, Transfer::Remote(Box::new(slice))));
            }
        }
        Ok(ReadOutcome::Gap(self.end))
    }

    fn is_remote(&self) -> bool {
        self.wanted.start < self.partition.cell().log().remote_read_end()
    }

    fn miss(&self, error: ReadError) -> Miss {
        use log::ReadError::{Offline, OffsetOutOfRange};
        // The next attempt follows the new log start, or finds that the partition is gone.
        if matches!(error, ReadError::Log(OffsetOutOfRange { .. } | Offline(Cause::Closed))) {
            return Miss::Pending;
        }
        self.broker
            .log_client_fault(|| format!("{}: {error}", self.partition.directory().display()));
        Miss::Failed
    }
}

/// The first offset at or after a time. The local search comes first, so that a segment that is
/// evicted meanwhile is not passed over.
pub async fn first_from(
    broker: &BrokerShard,
    partition: &Partition,
    time: Timestamp,
) -> Result<Option<Offset>, ErrorCode> {
    const FAILED: ErrorCode = ErrorCode::KafkaStorageError;
    let mut found = partition.offset_for_timestamp(time).await.or(Err(FAILED))?;
    let may_be_remote = partition.cell().log().may_have_remote_time(time);
    if may_be_remote
        && let Some(reader) =
            RemoteReader::new(broker.shared.tier.as_ref().ok_or(FAILED)?, partition)
    {
        let remote = tokio::time::timeout(SEARCH_WAIT_MAX, reader.first_from(time)).await;
        found = remote.ok().and_then(Result::ok).ok_or(FAILED)?.or(found);
    }
    Ok(found.map(|(_, offset, _)| offset))
}
