//! Downloads and checks the objects that the catalogs list.

use std::collections::BTreeSet;
use std::path::Path;

use indicatif::ProgressBar;

use super::finding::Finding;
use crate::broker::files::catalog::{self, StoredCatalog};
use crate::bucket::{Bucket, BucketError, Object};
use crate::format::remote::{CATALOG_NAME, ObjectKind, ObjectName, RemoteSegment};
use crate::inspect::progress;
use crate::inspect::remote::{RANGE_BYTES, READS_MAX, RESTORE_OR_RECHECK};
use crate::inspect::words::plural;
use crate::internals::parallel;
use crate::tiered::objects::{Damage, ObjectError, Objects};
use crate::units::u64_of;

/// The segments that were checked.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub segments: usize,
    pub bytes: u64,
}

/// Checks the objects of these folders. A catalog that cannot be used has its finding already.
pub fn check(bucket: &Bucket, folders: &[&Path], findings: &mut Vec<Finding>) -> Counts {
    let read = |folder: &Path| catalog::read(folder).ok().flatten();
    let total = folders.iter().filter_map(|it| read(it)).map(|it| it.catalog.size().0).sum();
    let bar = progress::bar("verify the bucket", total);
    let mut counts = Counts::default();
    for folder in folders {
        let Some(stored) = read(folder) else { continue };
        if let Err(error) = check_partition(bucket, folder, &stored, &bar, findings) {
            // Each further partition would wait for the same store.
            findings.push(Finding::unseen(folder, error));
            break;
        }
        counts.segments += stored.catalog.segments.len();
        counts.bytes += stored.catalog.size().0;
    }
    bar.finish_and_clear();
    counts
}

fn check_partition(
    bucket: &Bucket,
    folder: &Path,
    StoredCatalog { catalog, .. }: &StoredCatalog,
    bar: &ProgressBar,
    findings: &mut Vec<Finding>,
) -> Result<(), BucketError> {
    let objects = Objects { bucket, partition: &catalog.partition };
    let listing = bucket.list(&catalog.partition.prefix())?;
    let all = catalog.segments.iter().flat_map(|it| ObjectKind::ALL.map(|kind| (it, kind)));
    let check = |(segment, kind)| match check_object(objects, &listing, segment, kind, bar) {
        Ok(()) => Ok(None),
        Err(ObjectError::Damaged(url, damage)) => Ok(Some((segment, kind, url, damage))),
        Err(ObjectError::Store(error)) => Err(error),
    };
    let faults = parallel::try_map(Vec::from_iter(all).into_iter(), READS_MAX, check)?;
    // A running server may have deleted, uploaded or evicted segments meanwhile.
    let Ok(Some(now)) = catalog::read(folder) else { return Ok(()) };
    let listed = BTreeSet::from_iter(now.catalog.segments.iter().map(|it| it.id));
    for (segment, kind, url, damage) in faults.into_iter().flatten() {
        if listed.contains(&segment.id) {
            let remedy = remedy(kind, now.local_base <= segment.base);
            findings.push(Finding::damage(Path::new(&url), None, format!("{damage}; {remedy}")));
        }
    }
    let id = |it: &Object| Some(ObjectName::parse(it.key.rsplit('/').next()?)?.id);
    let unlisted = listing.iter().filter(|it| id(it).is_none_or(|id| !listed.contains(&id)));
    if let Some(first) = unlisted.clone().next() {
        let what = format!(
            "the bucket has {} of {} bytes that this catalog does not list, first {:?}; deleted \
             records, running uploads, other replicas and restores leave such objects",
            plural(unlisted.clone().count(), "object"),
            unlisted.map(|it| it.bytes).sum::<u64>(),
            first.key,
        );
        findings.push(Finding::note(&folder.join(CATALOG_NAME), what));
    }
    Ok(())
}

fn check_object(
    objects: Objects<'_>,
    listing: &[Object],
    segment: &RemoteSegment,
    kind: ObjectKind,
    bar: &ProgressBar,
) -> Result<(), ObjectError> {
    let size = match kind {
        ObjectKind::Log => segment.size.0,
        ObjectKind::Indexes => segment.indexes_size(),
        ObjectKind::Manifest => {
            let name = ObjectName { base: segment.base, id: segment.id, kind };
            return objects.manifest(name).map(drop);
        }
    };
    // Ranges do not show bytes that were appended.
    let key = objects.partition.key(segment, kind);
    if listing.binary_search_by(|it| it.key.cmp(&key)).is_ok_and(|at| size < listing[at].bytes) {
        return Err(objects.damaged(&key, Damage::Changed));
    }
    objects.read(segment, kind, RANGE_BYTES, &mut |bytes| {
        if kind == ObjectKind::Log {
            bar.inc(u64_of(bytes.len()));
        }
    })
}

fn remedy(kind: ObjectKind, is_local: bool) -> &'static str {
    match kind {
        _ if is_local => {
            "the disk still has its records; delete the object if it exists, and the server \
             uploads it again before it evicts them"
        }
        ObjectKind::Log => RESTORE_OR_RECHECK,
        ObjectKind::Indexes => {
            "stop the server and run `uringlog remote repair`, which rebuilds it; if that finds no \
             fault, add --recheck and --topic"
        }
        ObjectKind::Manifest => {
            "reads do not need it, but new replicas and a rebuild of the catalog do; stop the \
             server and run `uringlog remote repair`, which rebuilds it; if that finds no fault, \
             add --recheck and --topic"
        }
    }
}
