//! In a cluster, another broker's upload may have the records of a listed segment that is missing.
//! That also fills the placeholders which a follower's restart has left.

use std::ops::Range;

use crate::broker::files::catalog::StoredCatalog;
use crate::bucket::{BucketError, Object};
use crate::format::remote::{ObjectKind, RemoteSegment, Span};
use crate::log::epochs::LeaderEpochs;
use crate::replica::remote::{cover, first_gap};
use crate::tiered::candidates::Candidates;
use crate::tiered::objects::Objects;
use crate::units::Offset;

/// Replaces each evicted segment without a `.log` by others that fit the catalog's epochs.
pub(super) fn replace_missing(
    objects: Objects<'_>,
    listing: &[Object],
    stored: &mut StoredCatalog,
) -> Result<(), BucketError> {
    let is_missing = |span: &Span| {
        let key = objects.partition.key(&span.segment, ObjectKind::Log);
        listing.binary_search_by(|it| it.key.cmp(&key)).is_err()
    };
    let Some(first) = stored.evicted().find(is_missing) else { return Ok(()) };
    let catalog = &mut stored.catalog;
    let mut epochs = LeaderEpochs::default();
    let start = catalog.log_start;
    let end = catalog.end;
    for entry in &catalog.epochs {
        epochs.assign(entry.epoch, entry.start);
    }
    let offsets = first.segment.base.max(start)..end;
    let mut candidates = Candidates::new(offsets.clone(), usize::MAX);
    listing.iter().for_each(|it| candidates.add(it.clone()));
    let others = cover(&objects.sound_manifests(&candidates.into_names())?, &epochs, offsets);
    for span in Vec::from_iter(catalog.spans_from(start)) {
        let found = covering(&others, span.segment.base.max(start)..span.end);
        match found.filter(|_| is_missing(&span)) {
            Some(found) => {
                found
                    .iter()
                    .for_each(|it| catalog.push(RemoteSegment { end: it.end, ..it.segment }));
            }
            None => catalog.push(span.segment),
        }
    }
    catalog.end = end;
    Ok(())
}

/// The part of a cover that has all of `offsets`, if it has no gap there.
fn covering(spans: &[Span], offsets: Range<Offset>) -> Option<&[Span]> {
    let first = spans.partition_point(|it| it.end <= offsets.start);
    let part = spans.get(first..=spans.partition_point(|it| it.end < offsets.end))?;
    first_gap(part, offsets.start).is_none().then_some(part)
}
