//! Picks from a partition's listing the segments that may have certain offsets. It takes the
//! objects one by one, so that a listing of any length needs little memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::bucket::Object;
use crate::format::remote::{ObjectKind, ObjectName};
use crate::units::Offset;

/// A key does not tell where its segment ends. So an offset is looked for in the segments that
/// begin before it: in this many with the nearest base offsets, and in this many of the others that
/// were uploaded last.
const EARLIER_MAX: usize = 4;
/// The entries of the listing are kept for so many segments within the offsets.
const DETAILED_MAX: usize = 256;

/// The objects of one segment.
type Objects = Vec<Object>;

/// The listed segments that have all their objects, by the names of their manifests.
pub struct Candidates {
    offsets: Range<Offset>,
    within_max: usize,
    incomplete: BTreeMap<ObjectName, Objects>,
    nearest: BTreeMap<ObjectName, Objects>,
    newest: BTreeMap<(Option<i64>, ObjectName), Objects>,
    within: BTreeSet<ObjectName>,
    detailed: BTreeMap<ObjectName, Objects>,
}

impl Candidates {
    /// Looks for the first `within_max` segments that begin in `offsets`, and for earlier ones.
    pub fn new(offsets: Range<Offset>, within_max: usize) -> Candidates {
        Candidates {
            offsets,
            within_max,
            incomplete: BTreeMap::new(),
            nearest: BTreeMap::new(),
            newest: BTreeMap::new(),
            within: BTreeSet::new(),
            detailed: BTreeMap::new(),
        }
    }

    /// Takes the next object of the listing.
    pub fn add(&mut self, object: Object) {
        let name = object.key.rsplit_once('/').and_then(|(_, name)| ObjectName::parse(name));
        let Some(name) = name.filter(|name| name.base < self.offsets.end) else { return };
        let name = ObjectName { kind: ObjectKind::Manifest, ..name };
        let mut objects = self.incomplete.remove(&name).unwrap_or_default();
        objects.retain(|known| known.key != object.key);
        objects.push(object);
        if objects.len() < ObjectKind::ALL.len() {
            self.incomplete.insert(name, objects);
        } else if name.base < self.offsets.start {
            self.add_earlier(name, objects);
        } else {
            self.within.insert(name);
            if self.within_max < self.within.len() {
                self.within.pop_last();
            }
            self.detailed.insert(name, objects);
            if DETAILED_MAX < self.detailed.len() {
                self.detailed.pop_last();
            }
        }
    }

    /// The segments that begin before the offsets, and may reach into them.
    pub fn earlier(&self) -> impl Iterator<Item = ObjectName> {
        let newest = self.newest.keys().rev().map(|(_, name)| *name);
        newest.chain(self.nearest.keys().copied())
    }

    /// The segments that begin within the offsets, oldest first.
    pub fn within(&self) -> impl Iterator<Item = ObjectName> {
        self.within.iter().copied()
    }

    /// The earlier segments, and then the others.
    pub fn into_names(self) -> Vec<ObjectName> {
        self.earlier().chain(self.within()).collect()
    }

    /// The objects of the earlier segments and of the first ones within the offsets, sorted by key.
    pub fn listing(&self) -> Vec<Object> {
        let kept = self.newest.values().chain(self.nearest.values()).chain(self.detailed.values());
        let by_key = BTreeMap::from_iter(kept.flatten().map(|object| (&object.key, object)));
        by_key.into_values().cloned().collect()
    }

    fn add_earlier(&mut self, name: ObjectName, objects: Objects) {
        self.nearest.insert(name, objects);
        if EARLIER_MAX < self.nearest.len()
            && let Some((name, objects)) = self.nearest.pop_first()
        {
            let modified_ms = objects.iter().map(|object| object.modified_ms).max();
            self.newest.insert((modified_ms, name), objects);
        }
        if EARLIER_MAX < self.newest.len() {
            self.newest.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::remote::SegmentId;

    #[test]
    fn a_long_listing_leaves_few_objects() {
        let mut candidates = Candidates::new(Offset(1000)..Offset(3000), 3);
        for base in 0..4000_i64 {
            for kind in ObjectKind::ALL.iter().skip(usize::from(base == 1001)) {
                let key = format!("p/{base:020}-{}.{}", SegmentId::default(), kind.extension());
                candidates.add(Object {
                    key,
                    bytes: 1,
                    modified_ms: -base,
                    md5: None,
                    is_archived: false,
                });
            }
        }
        assert_eq!(candidates.incomplete.len(), 1);
        assert_eq!(candidates.listing().len(), 3 * (2 * EARLIER_MAX + DETAILED_MAX));
        let bases = Vec::from_iter(candidates.into_names().iter().map(|name| name.base.0));
        assert_eq!(bases, [0, 1, 2, 3, 996, 997, 998, 999, 1000, 1002, 1003]);
    }
}
