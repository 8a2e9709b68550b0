//! Finds and deletes the objects that a partition no longer needs.

use super::objects::{Damage, ObjectError, Objects};
use super::pins::PinnedRange;
use crate::bucket::BucketError;
use crate::format::remote::{ObjectKind, ObjectName};
use crate::units::Offset;

/// The keys that a deletion asks for at a time. One response of S3 has as many.
const PAGE_KEYS: usize = 1000;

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

/// A place in a partition's listing. The default is its start.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Cursor {
    /// The listing continues after this key, which lacks the partition's prefix.
    after: String,
}

/// The segments in one page of a partition's listing that may have expired, oldest first.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Page {
    /// The segments that no backup needs.
    pub free: Vec<Listed>,
    /// The segments that have to stay.
    pub pinned: Vec<Listed>,
    /// `None` if no further segment can have expired.
    pub next: Option<Cursor>,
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

    /// Lists one page of the partition's keys.
    ///
    /// # Errors
    /// The store did not answer.
    pub fn list(
        self,
        objects: Objects<'_>,
        cursor: &Cursor,
        pinned: &[PinnedRange],
    ) -> Result<Page, BucketError> {
        let prefix = objects.partition.prefix();
        let listing = objects.bucket.list_after(&prefix, &cursor.after, PAGE_KEYS)?;
        let names = listing.iter().filter_map(|object| object.key.strip_prefix(&prefix));
        Ok(self.page(&Vec::from_iter(names), PAGE_KEYS, pinned))
    }

    /// Whether the segment with this manifest has expired.
    ///
    /// # Errors
    /// The store did not answer, or the manifest is damaged.
    pub fn selects(self, objects: Objects<'_>, manifest: ObjectName) -> Result<bool, ObjectError> {
        if self.is_all {
            return Ok(true);
        }
        let end = match objects.manifest(manifest) {
            Ok(found) => Some(found.segment.end),
            Err(ObjectError::Damaged(_, Damage::Missing)) => None,
            Err(error) => return Err(error),
        };
        Ok(self.selects_offsets(manifest.base, end))
    }

    /// Deletes a candidate if it has expired, its manifest first. Returns the number of objects.
    ///
    /// # Errors
    /// The store did not answer, or the manifest is damaged.
    pub fn delete(self, objects: Objects<'_>, segment: &Listed) -> Result<usize, ObjectError> {
        if !self.selects(objects, segment.name)? {
            return Ok(0);
        }
        for kind in ObjectKind::ALL.into_iter().rev() {
            let name = ObjectName { kind, ..segment.name };
            objects.bucket.delete(&format!("{}{name}", objects.partition.prefix()))?;
        }
        Ok(segment.objects)
    }

    /// A segment without a manifest has no known `end`.
    fn selects_offsets(self, base: Offset, end: Option<Offset>) -> bool {
        match end {
            Some(end) => end <= self.end,
            None => base < self.incomplete_before,
        }
    }

    /// Divides sorted names into segments. More names may follow if there are `page_keys` of them.
    fn page(self, mut names: &[&str], page_keys: usize, pinned: &[PinnedRange]) -> Page {
        let mut page = Page::default();
        if page_keys <= names.len() {
            names = without_last_segment(names);
            page.next = names.last().map(|name| Cursor { after: (*name).to_owned() });
        }
        for name in names.iter().filter_map(|name| ObjectName::parse(name)) {
            if !self.is_all && self.end <= name.base {
                page.next = None;
                break;
            }
            let is_pinned = pinned.iter().any(|range| range.contains(name.base));
            let segments = if is_pinned { &mut page.pinned } else { &mut page.free };
            let manifest = ObjectName { kind: ObjectKind::Manifest, ..name };
            match segments.last_mut() {
                Some(last) if last.name == manifest => last.objects += 1,
                Some(_) | None => segments.push(Listed { name: manifest, objects: 1 }),
            }
        }
        if let (Some(next), Some(last)) = (&mut page.next, page.pinned.last()) {
            for range in pinned.iter().filter(|range| range.contains(last.name.base)) {
                next.skip_to(Offset(range.bases.end));
            }
        }
        page
    }
}

impl Cursor {
    /// Passes over the segments that begin before `base`. The cursor never moves back.
    fn skip_to(&mut self, base: Offset) {
        let digits = format!("{:020}", base.0);
        if self.after < digits {
            self.after = digits;
        }
    }
}

/// A page may end between the objects of its last segment, which is therefore left to the next one.
fn without_last_segment<'a, 'b>(names: &'a [&'b str]) -> &'a [&'b str] {
    let last_stem = names.last().and_then(|name| name.split('.').next());
    match names.iter().rposition(|name| name.split('.').next() != last_stem) {
        Some(index) => &names[..=index],
        None => names,
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const OBJECTS: [(u64, &str); 6] =
        [(0, "indexes"), (0, "log"), (0, "log.copy"), (4, "log"), (8, "indexes"), (8, "log")];

    fn name(base: u64, kind: &str) -> String {
        format!("{base:020}-{}.{kind}", "A".repeat(22))
    }

    fn before(end: u64) -> Expired {
        Expired { end: Offset(end), ..Expired::default() }
    }

    fn page(expired: Expired, page_keys: usize, bases: Range<u64>) -> Page {
        let names = OBJECTS.map(|(base, kind)| name(base, kind));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        expired.page(&names, page_keys, &[PinnedRange { key: "pin".to_owned(), bases }])
    }

    fn bases(segments: &[Listed]) -> Vec<u64> {
        segments.iter().map(|segment| segment.name.base.0).collect()
    }

    #[test]
    fn only_segments_before_the_end_are_candidates() {
        let found = page(before(4), 6, 0..0);
        assert_eq!(bases(&found.free), [0]);
        assert_eq!(found.free[0].objects, 2);
        assert_eq!(found.next, None);
        let all = page(Expired { is_all: true, ..before(0) }, 7, 0..0);
        assert_eq!(bases(&all.free), [0, 4, 8]);
        assert_eq!(all.next, None);
    }

    #[test]
    fn a_full_page_continues_after_its_last_whole_segment() {
        let found = page(before(99), 6, 0..4);
        assert_eq!(bases(&found.free), [4]);
        assert_eq!(found.next, Some(Cursor { after: name(4, "log") }));
    }

    #[test]
    fn pinned_segments_stay_and_the_rest_of_their_range_is_not_listed() {
        let found = page(before(99), 6, 4..50);
        assert_eq!(bases(&found.free), [0]);
        assert_eq!(bases(&found.pinned), [4]);
        assert_eq!(found.next, Some(Cursor { after: format!("{:020}", 50) }));
    }

    #[test]
    fn a_segment_with_needed_records_has_not_expired() {
        let expired = Expired { incomplete_before: Offset(4), ..before(6) };
        assert!(expired.selects_offsets(Offset(0), Some(Offset(6))));
        assert!(!expired.selects_offsets(Offset(0), Some(Offset(7))));
        assert!(expired.selects_offsets(Offset(3), None));
        assert!(!expired.selects_offsets(Offset(4), None));
    }

    #[test]
    fn a_segment_goes_only_if_both_selections_have_it() {
        let all = Expired { is_all: true, ..before(4) };
        assert_eq!(all.intersection(before(9)), before(4));
        assert!(!before(9).includes(all));
        assert!(all.includes(before(4)));
    }
}
