//! In a cluster, another broker's upload may have the records of a listed segment that is missing.
//! That also fills the placeholders which a follower's restart has left.

use std::ops::Range;

use crate::broker::files::catalog::StoredCatalog;
use crate::bucket::{BucketError, Object};
use crate::format::remote::{ObjectKind, RemoteSegment, Span};
use crate::log::replication::epochs::LeaderEpochs;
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
        listing.binary_search_by(|object| object.key.cmp(&key)).is_err()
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
    for object in listing {
        candidates.add(object.clone());
    }
    let manifests = objects.sound_manifests(&candidates.into_names())?;
    let others = cover(&manifests, &epochs, offsets);

    // Pushing a segment replaces the catalog's entries from its base on.
    let spans: Vec<_> = catalog.spans_from(start).collect();
    for span in spans {
        match covering(&others, span.segment.base.max(start)..span.end) {
            Some(substitutes) if is_missing(&span) => {
                for substitute in substitutes {
                    catalog.push(RemoteSegment { end: substitute.end, ..substitute.segment });
                }
            }
            _ => catalog.push(span.segment),
        }
    }
    catalog.end = end;
    Ok(())
}

/// Returns the spans that together have all of `offsets`, or `None` if they leave a gap there.
fn covering(spans: &[Span], offsets: Range<Offset>) -> Option<&[Span]> {
    let first = spans.partition_point(|span| span.end <= offsets.start);
    let last = spans.partition_point(|span| span.end < offsets.end);
    let part = spans.get(first..=last)?;
    first_gap(part, offsets.start).is_none().then_some(part)
}
