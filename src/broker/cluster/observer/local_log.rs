//! Reads the metadata log that an earlier run has left, this broker's or Apache Kafka's. Blocks.
//!
//! Nothing is changed or repaired. Reading ends at the first damage, because the controllers have
//! all of it.

use std::io::{self, BufReader, Read};
use std::path::Path;

use bytes::BytesMut;

use super::applier::Applier;
use crate::broker::control::metadata_log::snapshot_files;
use crate::disk::fs;
use crate::format::batch::{BatchHeader, HEADER_BYTES, RecordBatch};
use crate::format::names::{FileKind, SegmentFile};
use crate::units::{ByteCount, Offset, usize_of};

/// Kafka's controllers write no larger batch.
const BATCH_BYTES_MAX: ByteCount = ByteCount(8 << 20);

/// Everything before the log's last sound batch, and the header of that, by which the log is
/// compared with the leader's. `None` if there is no such batch after the newest snapshot.
pub(super) fn read(directory: &Path) -> Option<(Applier, BatchHeader)> {
    let mut applier = Applier::default();
    if let Some(newest) = snapshot_files::newest(directory, 1, Offset::MAX).ok()?.0.pop() {
        applier = applier.replaced_by(newest.id, newest.snapshot).ok()?;
    }
    let start = applier.end().offset;
    let bases = segments(directory).ok()?;
    let first = bases.iter().rposition(|base| *base <= start)?;
    let open = |base: &Offset| {
        fs::open(directory.join(SegmentFile::new(*base, FileKind::Log).to_string())).ok()
    };
    let batches = bases[first..].iter().map_while(open).flat_map(|file| {
        let mut reader = BufReader::new(file);
        std::iter::from_fn(move || next_batch(&mut reader))
    });
    let (mut next, mut last) = (Some(start), None);
    for batch in batches.skip_while(|it| it.header().last_offset() < Some(start)) {
        if batch.header().base() != next {
            break;
        }
        next = batch.header().last_offset().map(|it| it + 1);
        if let Some(earlier) = last.replace(batch) {
            applier.apply(&earlier).ok()?;
        }
    }
    Some((applier, *last?.header()))
}

/// The base offsets of the segments, in order.
pub(super) fn segments(directory: &Path) -> io::Result<Vec<Offset>> {
    let mut bases = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_str().and_then(SegmentFile::parse);
        let segment = name.filter(|it| *it == SegmentFile::new(it.base, FileKind::Log));
        bases.extend(segment.map(|it| it.base));
    }
    bases.sort();
    Ok(bases)
}

fn next_batch(reader: &mut impl Read) -> Option<RecordBatch> {
    let mut bytes = BytesMut::zeroed(HEADER_BYTES);
    reader.read_exact(&mut bytes).ok()?;
    let size = Some(BatchHeader::decode(&bytes).ok()?.size).filter(|it| *it <= BATCH_BYTES_MAX)?;
    bytes.resize(usize_of(size.0), 0);
    reader.read_exact(&mut bytes[HEADER_BYTES..]).ok()?;
    RecordBatch::decode(bytes).ok()
}
