//! Finds the missing and damaged objects of the segments that are only in the bucket.
//!
//! A listing shows each object's size, and usually its MD5. Only an object that looks wrong there
//! is downloaded, so a repair costs what is damaged.

use super::{RANGE_BYTES, READS_MAX};
use crate::bucket::{BucketError, Object};
use crate::format::remote::{ObjectKind, ObjectName, RemoteSegment, Span};
use crate::internals::parallel;
use crate::tiered::objects::{ObjectError, Objects};

/// The state of a segment's objects.
pub(super) enum Health {
    /// No object is known to be wrong.
    Sound,
    /// The `.indexes` or the manifest has this fault. Both can be rebuilt from the `.log`.
    Incomplete(ObjectError),
    /// The `.log` has this fault.
    Lost(ObjectError),
}

/// How an object appears in a listing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Appearance {
    /// It has the right size and MD5.
    Confirmed,
    /// It has the right size, and its ETag does not have the form of an MD5.
    Plausible,
    /// It has the right size, and another ETag than its MD5.
    OtherTag,
    /// It is missing, or has another size.
    Wrong,
}

/// A segment, and those of its objects that have to be downloaded.
struct Inspection {
    segment: RemoteSegment,
    suspects: Vec<ObjectKind>,
}

/// Returns the state of each span. With `rechecks`, all objects are downloaded.
pub(super) fn run(
    objects: Objects<'_>,
    listing: &[Object],
    spans: &[Span],
    rechecks: bool,
) -> Result<Vec<Health>, BucketError> {
    let mut inspections = Vec::new();
    let mut has_opaque_tags = false;
    for &Span { segment, .. } in spans {
        let appearance_of = |kind| appearance(objects, listing, &segment, kind);
        // With SSE-KMS no ETag is an MD5, and one intact object with another ETag shows that.
        let tags_differ = appearance_of(ObjectKind::Log) == Appearance::OtherTag
            && appearance_of(ObjectKind::Indexes) != Appearance::Confirmed;
        let can_probe = appearance_of(ObjectKind::Indexes) == Appearance::OtherTag;
        if tags_differ && can_probe && !has_opaque_tags {
            has_opaque_tags = fault_of(objects, &segment, ObjectKind::Indexes)?.is_none();
        }
        let is_suspect = |kind: &ObjectKind| match appearance_of(*kind) {
            Appearance::Confirmed | Appearance::Plausible => rechecks,
            Appearance::OtherTag => rechecks || !(tags_differ && has_opaque_tags),
            Appearance::Wrong => true,
        };
        let suspects = ObjectKind::ALL.into_iter().filter(is_suspect).collect();
        inspections.push(Inspection { segment, suspects });
    }
    parallel::try_map(inspections.into_iter(), READS_MAX, |inspection| inspection.run(objects))
}

/// Compares an object with its entry in a listing. The size of a manifest is not known.
pub(super) fn appearance(
    objects: Objects<'_>,
    listing: &[Object],
    segment: &RemoteSegment,
    kind: ObjectKind,
) -> Appearance {
    let key = objects.partition.key(segment, kind);
    let Some(object) = find(listing, &key) else { return Appearance::Wrong };
    let (bytes, md5_start): (u64, &[u8]) = match kind {
        ObjectKind::Log => (segment.size.0, &segment.id.log),
        ObjectKind::Indexes => (segment.indexes_size(), &segment.id.indexes),
        ObjectKind::Manifest => return Appearance::Plausible,
    };
    match object.md5 {
        _ if object.bytes != bytes => Appearance::Wrong,
        Some(md5) if md5.starts_with(md5_start) => Appearance::Confirmed,
        Some(_) => Appearance::OtherTag,
        None => Appearance::Plausible,
    }
}

/// The entry with this key in a sorted listing.
pub(super) fn find<'a>(listing: &'a [Object], key: &str) -> Option<&'a Object> {
    let number = listing.binary_search_by(|object| object.key.as_str().cmp(key)).ok()?;
    Some(&listing[number])
}

impl Inspection {
    fn run(self, objects: Objects<'_>) -> Result<Health, BucketError> {
        for kind in self.suspects {
            match fault_of(objects, &self.segment, kind)? {
                Some(fault) if kind == ObjectKind::Log => return Ok(Health::Lost(fault)),
                Some(fault) => return Ok(Health::Incomplete(fault)),
                None => {}
            }
        }
        Ok(Health::Sound)
    }
}

/// Downloads an object, and returns its fault if it has one.
fn fault_of(
    objects: Objects<'_>,
    segment: &RemoteSegment,
    kind: ObjectKind,
) -> Result<Option<ObjectError>, BucketError> {
    let attempt = || match kind {
        ObjectKind::Log | ObjectKind::Indexes => {
            objects.read(segment, kind, RANGE_BYTES, &mut |_| {})
        }
        ObjectKind::Manifest => {
            objects.manifest(ObjectName { base: segment.base, id: segment.id, kind }).map(drop)
        }
    };
    // A single corrupted response must not count as damage, so a failed read is repeated.
    match attempt().or_else(|_| attempt()) {
        Ok(()) => Ok(None),
        Err(ObjectError::Store(error)) => Err(error),
        Err(fault) => Ok(Some(fault)),
    }
}
