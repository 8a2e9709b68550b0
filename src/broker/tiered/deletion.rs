//! Finds and deletes the objects that a partition no longer needs.

use std::collections::BTreeMap;

use super::objects::{Damage, ObjectError, Objects};
use crate::bucket::{BucketError, Object};
use crate::format::remote::{ObjectKind, ObjectName};
use crate::units::Offset;

/// Selects the segments that may be deleted. The default selects none.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Expired {
    /// The complete segments that end at or before this offset.
    pub end: Offset,
    /// The segments without a manifest, whose end is unknown, if they begin before this offset.
    pub incomplete_before: Offset,
    /// Whether all segments are selected, whatever their offsets.
    pub is_all: bool,
}

/// The objects of one segment in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// The name of its manifest, which may be absent.
    pub name: ObjectName,
    objects: usize,
}

/// The segments at the start of a partition's listing that may have expired.
#[derive(PartialEq, Eq, Debug)]
pub struct Candidates {
    /// The segments, oldest first.
    pub segments: Vec<Listed>,
    /// The number of listed keys, if further candidates may follow them.
    pub cut_after: Option<usize>,
}

impl Expired {
    /// Whether this selects every segment that `other` does.
    pub fn includes(self, other: Expired) -> bool {
        other.end <= self.end
            && other.incomplete_before <= self.incomplete_before
            && (self.is_all || !other.is_all)
    }

    /// The segments that both select.
    pub fn intersection(self, other: Expired) -> Expired {
        Expired {
            end: self.end.min(other.end),
            incomplete_before: self.incomplete_before.min(other.incomplete_before),
            is_all: self.is_all && other.is_all,
        }
    }

    /// Lists about `keys` keys of the partition.
    ///
    /// # Errors
    /// The store did not answer.
    pub fn candidates(self, objects: Objects<'_>, keys: usize) -> Result<Candidates, BucketError> {
        let prefix = objects.partition.prefix();
        Ok(self.among(&objects.bucket.list_first(&prefix, keys)?, &prefix, keys))
    }

    /// Deletes a candidate if it has expired, its manifest first. Returns the number of objects.
    ///
    /// # Errors
    /// The store did not answer, or the manifest is damaged.
    pub fn delete(self, objects: Objects<'_>, segment: &Listed) -> Result<usize, ObjectError> {
        let is_expired = self.is_all
            || match objects.manifest(segment.name) {
                Ok(manifest) => manifest.segment.end <= self.end,
                Err(ObjectError::Damaged(_, Damage::Missing)) => {
                    segment.name.base < self.incomplete_before
                }
                Err(error) => return Err(error),
            };
        if !is_expired {
            return Ok(0);
        }
        for kind in ObjectKind::ALL.into_iter().rev() {
            let name = ObjectName { kind, ..segment.name };
            objects.bucket.delete(&format!("{}{name}", objects.partition.prefix()))?;
        }
        Ok(segment.objects)
    }

    fn among(self, listing: &[Object], prefix: &str, keys: usize) -> Candidates {
        let mut segments = BTreeMap::new();
        let mut cut_after = Some(listing.len()).filter(|it| keys <= *it);
        for object in listing {
            let Some(own) = object.key.strip_prefix(prefix).and_then(ObjectName::parse) else {
                continue;
            };
            if !self.is_all && self.end <= own.base {
                cut_after = None;
                break;
            }
            let name = ObjectName { kind: ObjectKind::Manifest, ..own };
            segments.entry(name.to_string()).or_insert(Listed { name, objects: 0 }).objects += 1;
        }
        if cut_after.is_some() {
            // The listing may end between the objects of this segment.
            segments.pop_last();
        }
        Candidates { segments: segments.into_values().collect(), cut_after }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_segments_before_the_end_are_candidates() {
        let names = [(0, "indexes"), (0, "log"), (0, "log.copy"), (4, "log"), (8, "indexes")];
        let listing = names.map(|(base, kind)| {
            let key = format!("p/{base:020}-{}.{kind}", "A".repeat(22));
            Object { key, bytes: 1, modified_ms: 5, md5: None, is_archived: false }
        });
        let found = |end, is_all, keys| {
            let expired = Expired { end: Offset(end), is_all, ..Expired::default() };
            let Candidates { segments, cut_after } = expired.among(&listing, "p/", keys);
            (Vec::from_iter(segments.iter().map(|it| (it.name.base.0, it.objects))), cut_after)
        };
        assert_eq!(found(4, false, 5), (vec![(0, 2)], None));
        assert_eq!(found(9, false, 5), (vec![(0, 2), (4, 1)], Some(5)));
        assert_eq!(found(0, true, 6), (vec![(0, 2), (4, 1), (8, 1)], None));
    }
}
