//! Reads the batches that have a share-partition's next offsets, from the disk or from the bucket.

use std::ops::Range;
use std::time::Duration;

use super::batches::{Batch, Walk};
use crate::broker::clients::copies::Transfer;
use crate::broker::process_memory;
use crate::broker::state::BrokerShard;
use crate::internals::{LentSlice, PartitionInternals};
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
    /// The bytes that the response may still hold as copies.
    pub copy_bytes_max: ByteCount,
    /// Whether the response has no records yet. It then gets one batch, however short memory is.
    pub is_first: bool,
    pub is_committed: bool,
}

/// The result of a read.
pub enum ReadOutcome {
    /// Consecutive batches of the log, and their bytes.
    Batches(Vec<Batch>, Transfer),
    /// The log has no batch before this offset.
    Gap(Offset),
    /// The batches would have to be copied, and the response has no memory left for them.
    ResponseFull,
}

impl Read<'_> {
    pub async fn run(&self) -> Result<ReadOutcome, Miss> {
        if self.is_remote() {
            return Box::pin(self.download()).await;
        }
        let Some(slice) = self.locate_wanted(self.bytes_max).await? else {
            // An active segment has no gaps but its corrupt ranges.
            let log = self.partition.cell().log();
            let may_lack = log.is_complete(Offset(self.end.0 - 1)) || log.has_corrupt_ranges();
            return may_lack.then_some(ReadOutcome::Gap(self.end)).ok_or(Miss::Pending);
        };
        self.transfer(slice).await
    }

    /// As for a Fetch, a small slice is copied if there is memory, and any other is lent, which
    /// means that it is sent from its file. When slow readers hold all files that may be lent, the
    /// other readers go on with copies, and get smaller responses.
    async fn transfer(&self, slice: ReadSlice) -> Result<ReadOutcome, Miss> {
        let shared = &self.broker.shared;
        // Other responses may have used up the allowance for copies since this one began.
        let allowance = self.copy_bytes_max.min(ByteCount(shared.copies.allowance()));
        let copy_fits = slice.length <= allowance;
        let prefers_copy = copy_fits && slice.is_small();
        if !prefers_copy && let Some(lent) = slice.lend(shared.lent_files_max) {
            return self.read_headers(slice, lent).await;
        }
        if copy_fits {
            return self.copy(slice).await;
        }
        if !self.is_first {
            return Ok(ReadOutcome::ResponseFull);
        }
        // A first batch may exceed the allowance, but must not get the process killed.
        if allowance.0 == 0 && process_memory::is_measured_full(&shared.config.memory) {
            return Err(Miss::Pending);
        }
        let shorter = self.locate_wanted(allowance).await?.ok_or(Miss::Pending)?;
        self.copy(shorter).await
    }

    async fn read_headers(&self, slice: ReadSlice, lent: LentSlice) -> Result<ReadOutcome, Miss> {
        let mut walk = self.begin_walk(&slice);
        walk.read(slice).await.map_err(|error| self.miss(error))?;
        Ok(ReadOutcome::Batches(walk.batches, Transfer::Lent(lent)))
    }

    async fn copy(&self, slice: ReadSlice) -> Result<ReadOutcome, Miss> {
        let mut walk = self.begin_walk(&slice);
        let charge = self.broker.shared.copies.charge(slice.length);
        let bytes = slice.bytes().await;
        let bytes = charge.attach(bytes.map_err(|error| self.miss(error))?);
        walk.take(&bytes);
        Ok(ReadOutcome::Batches(walk.batches, Transfer::Copied(bytes)))
    }

    fn begin_walk(&self, slice: &ReadSlice) -> Walk {
        let aborted =
            self.is_committed.then(|| self.partition.aborted_in(self.wanted.start, slice));
        Walk::new(usize_of(slice.length.0), &aborted.unwrap_or_default())
    }

    /// The bytes up to the end of the log or to the read's limit, or `None` if a wait would bring
    /// no more.
    pub async fn measure(&self) -> Option<ByteCount> {
        let slice = self.locate(self.end, self.bytes_max).await.ok()??;
        let bytes = if slice.is_limited { self.bytes_max } else { slice.length };
        (!slice.is_of_complete_segment()).then_some(bytes)
    }

    /// Locates the batches that end within the wanted offsets, or else the first batch alone.
    async fn locate_wanted(&self, bytes_max: ByteCount) -> Result<Option<ReadSlice>, Miss> {
        match self.locate(self.wanted.end, bytes_max).await? {
            Some(slice) => Ok(Some(slice)),
            None => self.locate(self.end, ByteCount(0)).await,
        }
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
