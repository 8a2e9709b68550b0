//! The indexes and the producer snapshot of a downloaded segment. They come from its `.indexes`
//! object, or from its batches if that is damaged or only a part of the segment is in the log.

use std::path::Path;

use super::{RANGE_BYTES, RemoteError};
use crate::disk::log_file::{BatchFrame, LogFile, LogFileError};
use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::format::record::RecordsIter;
use crate::format::remote::{BlockTable, IndexPart, ObjectKind, RemoteSegment, Span};
use crate::format::{aborted, control, producer_snapshot, stored};
use crate::log::producers::Producers;
use crate::log::{IndexComparison, LogConfig, SegmentInfo};
use crate::shard::now;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::{Offset, Position, u64_of, usize_of};

/// The files that describe the first `log_bytes` of a `.log`, which end before the offset `end`.
pub(super) struct SideFiles {
    pub log_bytes: u64,
    pub end: Offset,
    pub offsets: Vec<u8>,
    pub times: Vec<u8>,
    pub transactions: Vec<u8>,
    /// The producers at `end`.
    pub snapshot: Vec<u8>,
}

impl SideFiles {
    /// Returns `None` if the object is missing or damaged.
    pub fn download(
        objects: Objects<'_>,
        segment: &RemoteSegment,
    ) -> Result<Option<SideFiles>, RemoteError> {
        let mut bytes = Vec::new();
        let mut take = |piece: &[u8]| bytes.extend_from_slice(piece);
        match objects.read(segment, ObjectKind::Indexes, RANGE_BYTES, &mut take) {
            Ok(()) => {}
            Err(ObjectError::Damaged(..)) => return Ok(None),
            Err(ObjectError::Store(error)) => return Err(error.into()),
        }
        let part = |part| {
            let range = segment.range_of(part);
            bytes[usize_of(range.start)..usize_of(range.end)].to_vec()
        };
        let table = BlockTable::decode(segment, &bytes[usize_of(segment.table_range().start)..]);
        Ok(table.map(|table| SideFiles {
            log_bytes: segment.size.0,
            // A repair may have lowered the end in the catalog.
            end: table.blocks.last().map_or(segment.end, |block| block.end.max(segment.end)),
            offsets: part(IndexPart::Offsets),
            times: part(IndexPart::Times),
            snapshot: part(IndexPart::Snapshot),
            transactions: table.transactions,
        }))
    }

    /// The files for the span of a `.log`. `before` is the snapshot at its base, if that is known.
    pub fn of_span(
        log: &Path,
        span: Span,
        uploaded: Option<SideFiles>,
        before: Option<&[u8]>,
        config: &LogConfig,
    ) -> Result<SideFiles, LogFileError> {
        match uploaded {
            Some(whole) if whole.end == span.end => Ok(whole),
            Some(whole) => {
                // These entries also know the transactions that began before the log start.
                let entries = aborted::whole_entries(&whole.transactions);
                let within = entries.filter(|entry| entry.last_offset < span.end.to_wire());
                let transactions = within.flat_map(|entry| entry.encode()).collect();
                Ok(SideFiles { transactions, ..rebuild(log, span, before, config)? })
            }
            None => rebuild(log, span, before, config),
        }
    }
}

/// Reads the header of a batch of any format.
pub(super) fn header(log: &mut LogFile, found: BatchFrame) -> Result<BatchHeader, LogFileError> {
    let header = stored::header(log.bytes(found.at, found.size.min(u64_of(HEADER_BYTES)))?);
    header.map_err(|error| LogFileError::corrupt(log.path(), error))
}

fn rebuild(
    path: &Path,
    Span { segment, end }: Span,
    before: Option<&[u8]>,
    config: &LogConfig,
) -> Result<SideFiles, LogFileError> {
    let info = SegmentInfo {
        base: segment.base,
        size: segment.size,
        largest_timestamp: segment.max_timestamp,
        modified_ms: segment.max_timestamp.0,
        next_base: end,
    };
    let mut indexes = IndexComparison::new(info, config, [None, None]);
    let now = now();
    let entries = producer_snapshot::decode(before.unwrap_or_default()).unwrap_or_default();
    let mut producers = Producers::of_entries(&entries, now, config.producer_expiration_ms);
    let mut log = LogFile::open(path)?;
    let mut at = 0;
    let mut transactions = Vec::new();
    while let Some(found) = log.batch(at, log.length())? {
        let header = header(&mut log, found)?;
        if Some(end) <= header.last_offset() {
            break;
        }
        indexes.take(Position(at), &header);
        let marker = match header.is_control() {
            true => marker(&header, log.bytes(at, found.size)?),
            false => None,
        };
        let ended = producers.update_with(&header, marker.map(|(_, epoch)| epoch), now);
        if let (Some(ended), Some((control::ABORT, _))) = (ended, marker) {
            transactions.extend(ended.entry().encode());
        }
        at = found.end();
    }
    let [offsets, times] = indexes.into_sealed();
    let snapshot = producers.snapshot();
    Ok(SideFiles { log_bytes: at, end, offsets, times, transactions, snapshot })
}

/// The type of a marker, and its coordinator's epoch.
fn marker(header: &BatchHeader, batch: &[u8]) -> Option<(i16, i32)> {
    let record = RecordsIter::new(header, batch.get(HEADER_BYTES..)?).next()?.ok()?;
    control::kind(record.key).ok().zip(control::coordinator_epoch(record.value).ok())
}
