//! Downloads and checks the objects that the catalogs list. A catalog is the file in which a tiered
//! partition lists its segments in the bucket.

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

/// The number and the total size of the segments that were checked in the bucket.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub segments: usize,
    pub bytes: u64,
}

/// An object that is missing or has wrong bytes.
struct DamagedObject<'a> {
    segment: &'a RemoteSegment,
    kind: ObjectKind,
    url: String,
    damage: Damage,
}

/// Checks the objects of the partitions in these folders. A catalog that cannot be used is skipped,
/// because the check of its partition has already reported it.
pub fn check(bucket: &Bucket, folders: &[&Path], findings: &mut Vec<Finding>) -> Counts {
    let read_catalog = |folder: &Path| catalog::read(folder).ok().flatten();
    let catalogs = folders.iter().filter_map(|folder| read_catalog(folder));
    let total_bytes = catalogs.map(|stored| stored.catalog.size().0).sum();
    let bar = progress::bar("verify the bucket", total_bytes);

    let mut counts = Counts::default();
    for folder in folders {
        let Some(stored) = read_catalog(folder) else { continue };
        if let Err(error) = check_partition(bucket, folder, &stored, &bar, findings) {
            // Each further partition would wait for the same failing object store.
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
    stored: &StoredCatalog,
    bar: &ProgressBar,
    findings: &mut Vec<Finding>,
) -> Result<(), BucketError> {
    let catalog = &stored.catalog;
    let objects = Objects { bucket, partition: &catalog.partition };
    let listing = bucket.list(&catalog.partition.prefix())?;

    let mut jobs = Vec::new();
    for segment in &catalog.segments {
        jobs.extend(ObjectKind::ALL.map(|kind| (segment, kind)));
    }
    let find_damage = |(segment, kind)| match check_object(objects, &listing, segment, kind, bar) {
        Ok(()) => Ok(None),
        Err(ObjectError::Damaged(url, damage)) => {
            Ok(Some(DamagedObject { segment, kind, url, damage }))
        }
        Err(ObjectError::Store(error)) => Err(error),
    };
    let results = parallel::try_map(jobs.into_iter(), READS_MAX, find_damage)?;

    // A running server may have deleted, uploaded or evicted segments meanwhile.
    let Ok(Some(current)) = catalog::read(folder) else { return Ok(()) };
    let current_ids: BTreeSet<_> =
        current.catalog.segments.iter().map(|segment| segment.id).collect();
    for DamagedObject { segment, kind, url, damage } in results.into_iter().flatten() {
        if current_ids.contains(&segment.id) {
            let is_on_disk = current.local_base <= segment.base;
            let remedy = if is_on_disk { UPLOAD_AGAIN } else { remedy_for_evicted(kind) };
            findings.push(Finding::damage(Path::new(&url), None, format!("{damage}; {remedy}")));
        }
    }

    let is_in_catalog =
        |object: &Object| parse_name(object).is_some_and(|name| current_ids.contains(&name.id));
    let unlisted: Vec<&Object> = listing.iter().filter(|object| !is_in_catalog(object)).collect();
    if let Some(first) = unlisted.first() {
        let what = format!(
            "the bucket has {} of {} bytes that this catalog does not list, first {:?}; deleted \
             records, running uploads, other replicas and restores leave such objects",
            plural(unlisted.len(), "object"),
            unlisted.iter().map(|object| object.bytes).sum::<u64>(),
            first.key,
        );
        findings.push(Finding::note(&folder.join(CATALOG_NAME), what));
    }
    Ok(())
}

/// Parses the last part of an object's key.
fn parse_name(object: &Object) -> Option<ObjectName> {
    ObjectName::parse(object.key.rsplit('/').next()?)
}

/// Downloads one object of a segment, and checks its bytes. `listing` must be sorted by key.
fn check_object(
    objects: Objects<'_>,
    listing: &[Object],
    segment: &RemoteSegment,
    kind: ObjectKind,
    bar: &ProgressBar,
) -> Result<(), ObjectError> {
    let expected_bytes = match kind {
        ObjectKind::Log => segment.size.0,
        ObjectKind::Indexes => segment.indexes_size(),
        ObjectKind::Manifest => {
            let name = ObjectName { base: segment.base, id: segment.id, kind };
            objects.manifest(name)?;
            return Ok(());
        }
    };

    // The ranged reads below stop at the expected size, so only the listing shows appended bytes.
    let key = objects.partition.key(segment, kind);
    if let Ok(position) = listing.binary_search_by(|object| object.key.cmp(&key))
        && expected_bytes < listing[position].bytes
    {
        return Err(objects.damaged(&key, Damage::Changed));
    }

    objects.read(segment, kind, RANGE_BYTES, &mut |bytes| {
        if kind == ObjectKind::Log {
            bar.inc(u64_of(bytes.len()));
        }
    })
}

/// The remedy for a damaged object whose segment is still on the disk.
const UPLOAD_AGAIN: &str = "the disk still has its records; delete the object if it exists, and \
                            the server uploads it again before it evicts them";

/// Returns the remedy for a damaged object whose segment is only in the bucket.
fn remedy_for_evicted(kind: ObjectKind) -> &'static str {
    match kind {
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
