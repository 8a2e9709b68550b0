//! Finds the records that only the bucket has: by offset, with their aborted transactions, and by
//! time. This runs on the partition's shard, and looks only into the cache.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::Tier;
use super::cache::Reader;
use super::downloads::{Miss, SegmentInBucket};
use super::slice::{IN_USE_FOR, RemoteSlice};
use crate::format::batch::BatchHeader;
use crate::format::remote::{Block, Catalog, IndexPart, Span};
use crate::format::{aborted, stored};
use crate::internals::PartitionInternals;
use crate::internals::find_record;
use crate::log::producers::Ended;
use crate::shard::{FoundRecord, Partition};
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Timestamp, byte_count, usize_of};

/// Reads a partition's records before its local start offset. It uses the catalog as it was when
/// the reader was made.
pub struct RemoteReader<'a> {
    tier: &'a Arc<Tier>,
    partition: &'a Partition,
    catalog: Arc<Catalog>,
    /// The offsets that are read from the bucket.
    pub offsets: Range<Offset>,
}

/// The limits of one read.
#[derive(Clone, Copy)]
pub struct RemoteRead {
    /// The first wanted offset.
    pub offset: Offset,
    /// No batch from here on is read.
    pub end: Offset,
    /// The most bytes of batches to return.
    pub bytes_max: ByteCount,
    /// Whether the first batch comes even if it is larger.
    pub at_least_one: bool,
    /// Whether aborted transactions are wanted.
    pub is_committed: bool,
}

/// The result of a read.
pub struct RemoteRecords {
    /// The batches. There are none if the limits allow none.
    pub slice: RemoteSlice,
    /// The aborted transactions that have records among them.
    pub aborted: Vec<Ended>,
}

/// A batch of a block.
struct Batch {
    header: BatchHeader,
    last: Offset,
    range: Range<usize>,
}

impl<'a> RemoteReader<'a> {
    /// Returns `None` if all records of the partition are on the disk.
    pub fn new(tier: &'a Arc<Tier>, partition: &'a Partition) -> Option<RemoteReader<'a>> {
        let log = partition.cell().log();
        let offsets = log.cursors().log_start..log.remote_read_end();
        if offsets.is_empty() {
            return None;
        }
        let catalog = log.catalog()?.clone();
        Some(RemoteReader { tier, partition, catalog, offsets })
    }

    /// Reads from one block. Returns `None` if no batch is left before the local start, which
    /// happens after a compaction or a loss.
    ///
    /// # Errors
    /// [`Miss`].
    pub async fn read(&self, read: RemoteRead) -> Result<Option<RemoteRecords>, Miss> {
        let mut first_segment = None;
        for span in self.spans_from(read.offset) {
            let reader = *first_segment.get_or_insert(span.segment.id);
            let source = SegmentInBucket { reader, ..self.source(span) };
            if let Some(records) = self.read_span(source, span, read).await? {
                return Ok(Some(records));
            }
        }
        Ok(None)
    }

    /// Returns `None` if the span has no wanted batch.
    async fn read_span(
        &self,
        source: SegmentInBucket,
        span: Span,
        read: RemoteRead,
    ) -> Result<Option<RemoteRecords>, Miss> {
        let offset = read.offset.max(span.segment.base);
        let Some(block) = block_from(&source.table()?.blocks, offset) else { return Ok(None) };
        // The block comes last, so that it holds no memory while a table waits for some.
        let mut aborted = Vec::new();
        if read.is_committed {
            aborted = self.aborted(source.reader, offset..block.end.min(span.end)).await?;
        }
        let bytes = source.block(block)?;
        source.release(block, IN_USE_FOR);
        let from_offset = batches(&bytes).skip_while(|batch| batch.last < offset);
        let mut wanted = from_offset.take_while(|batch| batch.last < span.end).peekable();
        let Some(first) = wanted.peek() else { return Ok(None) };
        let start = first.range.start;
        let fits = |batch: &Batch| {
            let is_exempt = read.at_least_one && batch.range.start == start;
            let is_within_limit = byte_count(batch.range.end - start) <= read.bytes_max;
            batch.last < read.end && (is_exempt || is_within_limit)
        };
        let mut range = start..start;
        match wanted.take_while(fits).last() {
            Some(last) => {
                range.end = last.range.end;
                aborted.retain(|ended| ended.first_offset <= last.last);
            }
            None => aborted.clear(),
        }
        if bytes.len() / 2 < range.end {
            source.read_ahead(&self.catalog, block, self.offsets.end);
        }
        Ok(Some(RemoteRecords { slice: RemoteSlice { source, block, range }, aborted }))
    }

    /// The first record at or after a time.
    ///
    /// # Errors
    /// [`Miss::Failed`].
    pub async fn first_from(&self, time: Timestamp) -> Result<Option<FoundRecord>, Miss> {
        let spans = self.spans_from(self.offsets.start);
        for span in spans.filter(|span| time <= span.segment.max_timestamp) {
            let blocks = self.blocks(span).await?;
            for block in blocks.into_iter().filter(|block| time <= block.max_timestamp) {
                let mut is_wanted = |timestamp| time <= timestamp;
                if let Some(found) = self.find(span, block, time, &mut is_wanted).await? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// The first record with the largest timestamp, unless that is before `least`.
    ///
    /// # Errors
    /// [`Miss::Failed`].
    pub async fn first_of_largest(&self, least: Timestamp) -> Result<Option<FoundRecord>, Miss> {
        // A segment's and a block's timestamps are only bounds, since records may be deleted.
        let mut spans = Vec::from_iter(self.spans_from(self.offsets.start));
        spans.dyn_sort_by_key(|span| Reverse(span.segment.max_timestamp));
        let mut largest = Timestamp(least.0.max(0) - 1);
        for span in spans {
            if span.segment.max_timestamp <= largest {
                break;
            }
            let mut blocks = self.blocks(span).await?;
            blocks.dyn_sort_by_key(|block| block.max_timestamp);
            while let Some(block) = blocks.pop().filter(|block| largest < block.max_timestamp) {
                let least = largest;
                let mut reaches_bound = |time: Timestamp| {
                    largest = largest.max(time);
                    block.max_timestamp <= time
                };
                self.find(span, block, least, &mut reaches_bound).await?;
            }
        }
        if least.max(Timestamp(0)) <= largest { self.first_from(largest).await } else { Ok(None) }
    }

    /// An abort is indexed in the segment of its marker, so the search goes on through later
    /// segments until all transactions of the range have ended.
    async fn aborted(&self, reader: Reader, offsets: Range<Offset>) -> Result<Vec<Ended>, Miss> {
        let mut found = Vec::new();
        for (number, span) in self.spans_from(offsets.start).enumerate() {
            if 0 < number && span.segment.range_of(IndexPart::Transactions).is_empty() {
                continue;
            }
            let table = SegmentInBucket { reader, ..self.source(span) }.table()?;
            let (all, _) = table.transactions.as_chunks::<{ aborted::ENTRY_BYTES }>();
            let passed = all.partition_point(|entry| {
                aborted::whole_entries(entry)
                    .all(|abort| abort.last_offset < offsets.start.to_wire())
            });
            let entries = aborted::whole_entries(all[passed..].as_flattened());
            let entries = entries.filter_map(|entry| Ended::of_entry(&entry));
            for ended in entries.take_while(|ended| ended.last_offset < span.end) {
                if ended.first_offset < offsets.end {
                    found.push(ended);
                }
                if offsets.end <= ended.last_stable_offset {
                    return Ok(found);
                }
            }
            let have_all_ended = table.first_open.is_none_or(|first| offsets.end <= first);
            if span.end == span.segment.end && have_all_ended {
                return Ok(found);
            }
        }
        let local = self.partition.aborted_from_local_start(self.offsets.end, offsets.end).await;
        found.extend(local.map_err(|_| Miss::Failed)?.ok_or(Miss::Pending)?);
        Ok(found)
    }

    /// The first record of a block that has a wanted time, among the batches that reach `least`.
    async fn find(
        &self,
        span: Span,
        block: Block,
        least: Timestamp,
        is_wanted: &mut dyn FnMut(Timestamp) -> bool,
    ) -> Result<Option<FoundRecord>, Miss> {
        let source = self.source(span);
        let start = self.offsets.start;
        let bytes = self.tier.wait_for(|| source.block(block)).await.ok_or(Miss::Failed)?;
        source.release(block, Duration::ZERO);
        let limit = self.partition.cell().log().config().decompressed_bytes_max;
        let served = batches(&bytes).filter(|batch| (start..span.end).contains(&batch.last));
        for Batch { header, range, .. } in
            served.filter(|batch| least <= batch.header.max_timestamp)
        {
            let found = find_record(&header, &bytes[range], start, limit, is_wanted);
            if let Some(found) = found.ok_or(Miss::Failed)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The blocks that have offsets of the span after the log start.
    async fn blocks(&self, span: Span) -> Result<Vec<Block>, Miss> {
        let source = self.source(span);
        let table = self.tier.wait_for(|| source.table()).await.ok_or(Miss::Failed)?;
        let count = table.blocks.partition_point(|block| block.end < span.end) + 1;
        let blocks = table.blocks.iter().take(count).filter(|block| self.offsets.start < block.end);
        Ok(blocks.copied().collect())
    }

    fn spans_from(&self, offset: Offset) -> impl Iterator<Item = Span> + '_ {
        let end = self.offsets.end;
        let spans = self.catalog.spans_from(offset).take_while(move |span| span.segment.base < end);
        spans.map(move |span| Span { end: span.end.min(end), ..span })
    }

    fn source(&self, Span { segment, .. }: Span) -> SegmentInBucket {
        let tier = self.tier.clone();
        let partition = self.catalog.partition.clone();
        SegmentInBucket { tier, partition, segment, reader: segment.id }
    }
}

/// The first block that has `offset` or a later one.
fn block_from(blocks: &[Block], offset: Offset) -> Option<Block> {
    let passed = blocks.partition_point(|block| block.end <= offset);
    blocks.get(passed).copied()
}

/// The batches of a block. The upload has checked them, and the download their block's checksum.
fn batches(block: &[u8]) -> impl Iterator<Item = Batch> + '_ {
    let mut at = 0;
    std::iter::from_fn(move || {
        let header = stored::header(block.get(at..)?).ok()?;
        let range = at..at + usize_of(header.size.0);
        at = range.end;
        if block.len() < at {
            return None;
        }
        Some(Batch { last: header.last_offset()?, header, range })
    })
}
