//! Derives manifests for the `.log` objects that have no intact one, if a rebuilt catalog needs
//! those objects.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use super::fetched_log::FetchedLog;
use super::{RemoteError, evidence, survey};
use crate::bucket::Object;
use crate::format::remote::{Manifest, ObjectKind, ObjectName, RemoteSegment};
use crate::tiered::objects::Objects;
use crate::units::{BrokerId, ByteCount, Offset, Timestamp};

/// The `.log` objects outside of `chain` that may have offsets of `gaps`.
pub(super) fn candidates(
    listing: &[Object],
    chain: &[Manifest],
    gaps: &[Range<Offset>],
) -> Vec<ObjectName> {
    let linked = logs_of(chain);
    let logs = Vec::from_iter(evidence::names(listing).filter(|name| name.kind == ObjectKind::Log));
    let nearby = gaps.iter().flat_map(|gap| near(&logs, gap));
    nearby.filter(|name| !linked.contains(&(name.base, name.id.log))).copied().collect()
}

/// Adds a manifest for each intact candidate that has none among `manifests`. The sizes of its
/// indexes are not known, so its segment counts as incomplete until it has been rewritten.
pub(super) fn describe(
    objects: Objects<'_>,
    listing: &[Object],
    candidates: &[ObjectName],
    folder: &Path,
    manifests: &mut Vec<Manifest>,
) -> Result<(), RemoteError> {
    let mut described = logs_of(manifests);
    for name in candidates {
        if described.contains(&(name.base, name.id.log)) {
            continue;
        }
        let key = format!("{}{name}", objects.partition.prefix());
        let Some(object) = survey::find(listing, &key) else { continue };
        if let Some(manifest) = read(objects, *name, object, folder)? {
            described.insert((name.base, name.id.log));
            manifests.push(manifest);
        }
    }
    Ok(())
}

/// The base offset and the checksum of each segment's `.log`.
pub(super) fn logs_of(manifests: &[Manifest]) -> BTreeSet<(Offset, [u8; 8])> {
    let segments = manifests.iter().map(|manifest| &manifest.segment);
    segments.map(|segment| (segment.base, segment.id.log)).collect()
}

/// The objects that begin in a gap, and the last ones that begin at or before its start.
fn near<'a>(logs: &'a [ObjectName], gap: &Range<Offset>) -> &'a [ObjectName] {
    let before = &logs[..logs.partition_point(|name| name.base <= gap.start)];
    let floor = before.last().map_or(gap.start, |name| name.base);
    let first = logs.partition_point(|name| name.base < floor);
    let end = logs.partition_point(|name| name.base < gap.end);
    &logs[first..end.max(first)]
}

/// Downloads a `.log` and derives its manifest. Returns `None` if the `.log` is damaged or empty.
fn read(
    objects: Objects<'_>,
    name: ObjectName,
    object: &Object,
    folder: &Path,
) -> Result<Option<Manifest>, RemoteError> {
    let uploaded = Timestamp(object.modified_ms);
    let mut segment = RemoteSegment {
        id: name.id,
        base: name.base,
        end: name.base,
        size: ByteCount(object.bytes),
        max_timestamp: uploaded,
        index_bytes: [0; 5],
    };
    let batches = match FetchedLog::fetch(objects, folder, &segment) {
        Ok(log) => log.batches()?,
        Err(RemoteError::Damaged(_)) => return Ok(None),
        Err(error) => return Err(error),
    };
    let blocks = &batches.table.blocks;
    let Some(last) = blocks.last() else { return Ok(None) };
    segment.end = last.end;
    let largest = blocks.iter().map(|block| block.max_timestamp).max();
    segment.max_timestamp = largest.filter(|time| Timestamp(0) <= *time).unwrap_or(uploaded);
    Ok(Some(Manifest {
        partition: objects.partition.clone(),
        segment,
        epochs: batches.epochs.entries().to_vec(),
        broker: BrokerId(-1),
        uploaded,
    }))
}
