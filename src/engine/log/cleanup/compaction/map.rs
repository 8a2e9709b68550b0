//! A hash table of fixed size from each key to the offset of its newest record.
//!
//! The table uses open addressing with double hashing. It stores the hashes and not the keys, so
//! two keys with the same hash would count as one. The hash has 128 bits and a secret, so that
//! nobody can construct such keys.

use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher24};

use crate::units::{ByteCount, Offset, u64_of, usize_of};

/// The memory for one key: 16 bytes of hash and 8 of offset, as in Kafka's `SkimpyOffsetMap`.
pub const SLOT_BYTES: usize = SLOT_WORDS * size_of::<u64>();

/// A slot has two words for the hash. Its third word is the offset plus one, or 0 if the slot is
/// empty.
const SLOT_WORDS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct KeyHash {
    low: u64,
    high: u64,
}

/// The content of a slot that is in use.
#[derive(Clone, Copy)]
struct Entry {
    hash: KeyHash,
    offset: Offset,
}

/// Maps each key to the offset of its newest record.
#[derive(Debug)]
pub struct OffsetMap {
    /// The slots. They are plain numbers, because a large vector of zeros takes no memory until it
    /// is touched.
    words: Vec<u64>,
    used_slots: usize,
    used_slots_max: usize,
    /// The two halves of SipHash's key.
    secret: (u64, u64),
    latest: Option<Offset>,
}

impl OffsetMap {
    /// Creates a map that takes `memory` bytes (`log.cleaner.dedupe.buffer.size`). It is full once
    /// `load_thousandths` of its slots are in use (`log.cleaner.io.buffer.load.factor`).
    ///
    /// # Panics
    /// If `memory` is too small for two slots.
    pub fn new(memory: ByteCount, load_thousandths: u64, secret: (u64, u64)) -> OffsetMap {
        let slots = usize_of(memory.0) / SLOT_BYTES;
        assert!(slots >= 2, "a map has two slots at least");
        let slots_at_load = usize_of(u64_of(slots) * load_thousandths / 1000);
        OffsetMap {
            words: vec![0; slots * SLOT_WORDS],
            used_slots: 0,
            // At least one slot stays empty, so that every search ends.
            used_slots_max: slots_at_load.clamp(1, slots - 1),
            secret,
            latest: None,
        }
    }

    /// Creates a map for a range of `offset_count` offsets. The range cannot have more keys than
    /// offsets, so the map takes no more of `memory` than that many keys need.
    ///
    /// # Panics
    /// As [`OffsetMap::new`].
    pub fn for_offsets(
        offset_count: u64,
        memory: ByteCount,
        load_thousandths: u64,
        secret: (u64, u64),
    ) -> OffsetMap {
        let slots = offset_count.saturating_mul(1000) / load_thousandths.max(1);
        let needed_bytes = slots.saturating_add(2).saturating_mul(u64_of(SLOT_BYTES));
        OffsetMap::new(memory.min(ByteCount(needed_bytes)), load_thousandths, secret)
    }

    /// Whether no further key fits.
    pub fn is_full(&self) -> bool {
        self.used_slots == self.used_slots_max
    }

    /// Records the newest offset of a key. Returns `false` if the key is new and the map is full.
    pub fn put(&mut self, key: &[u8], offset: Offset) -> bool {
        let hash = self.hash(key);
        let slot = self.find_slot(hash);
        if self.entry(slot).is_none() {
            if self.is_full() {
                return false;
            }
            self.used_slots += 1;
        }
        self.set_entry(slot, Entry { hash, offset });
        self.advance(offset);
        true
    }

    /// The offset of a key's newest record.
    pub fn get(&self, key: &[u8]) -> Option<Offset> {
        let slot = self.find_slot(self.hash(key));
        self.entry(slot).map(|entry| entry.offset)
    }

    /// The highest offset that the map covers: it was recorded, or skipped for lack of a key.
    pub fn latest(&self) -> Option<Offset> {
        self.latest
    }

    /// Records that the map covers all offsets up to and including this one.
    pub fn advance(&mut self, offset: Offset) {
        self.latest = self.latest.max(Some(offset));
    }

    /// The fraction of the slots that are in use, in thousandths.
    pub fn used_thousandths(&self) -> u64 {
        u64_of(self.used_slots) * 1000 / self.slot_count()
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.used_slots
    }

    /// Whether the map has no keys.
    pub fn is_empty(&self) -> bool {
        self.used_slots == 0
    }

    fn slot_count(&self) -> u64 {
        u64_of(self.words.len() / SLOT_WORDS)
    }

    /// Returns the content of a slot, or `None` if the slot is empty.
    fn entry(&self, slot: usize) -> Option<Entry> {
        let words = &self.words[slot * SLOT_WORDS..][..SLOT_WORDS];
        let hash = KeyHash { low: words[0], high: words[1] };
        let offset = Offset(words[2].checked_sub(1)?);
        Some(Entry { hash, offset })
    }

    fn set_entry(&mut self, slot: usize, entry: Entry) {
        let words = &mut self.words[slot * SLOT_WORDS..][..SLOT_WORDS];
        words.copy_from_slice(&[entry.hash.low, entry.hash.high, entry.offset.0 + 1]);
    }

    /// Returns the slot that has this hash, or the empty slot in which the hash belongs.
    fn find_slot(&self, hash: KeyHash) -> usize {
        let slot_count = self.slot_count();
        let mut slot = hash.low % slot_count;
        // The stride comes from the other half, so keys that collide here probe different slots.
        let stride = hash.high % (slot_count - 1) + 1;
        let mut probes = 0;
        while let Some(entry) = self.entry(usize_of(slot))
            && entry.hash != hash
        {
            probes += 1;
            // A stride that shares a factor with the slot count misses some slots, so a long search
            // falls back to linear probing.
            let distance = if probes < slot_count { stride } else { 1 };
            slot = (slot + distance) % slot_count;
        }
        usize_of(slot)
    }

    fn hash(&self, key: &[u8]) -> KeyHash {
        let (key0, key1) = self.secret;
        let mut hasher = SipHasher24::new_with_keys(key0, key1);
        hasher.write(key);
        let hash = hasher.finish128();
        KeyHash { low: hash.h1, high: hash.h2 }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    fn map(slots: usize) -> OffsetMap {
        OffsetMap::new(ByteCount(u64_of(slots * SLOT_BYTES)), 1000, (1, 2))
    }

    #[test]
    fn a_slot_has_24_bytes() {
        assert_eq!(SLOT_BYTES, 24);
    }

    #[test]
    fn a_full_map_takes_known_keys_only() {
        let mut map = map(4);
        for key in [b"a", b"b", b"c"] {
            assert!(map.put(key, Offset(7)));
        }
        assert!(!map.put(b"d", Offset(8)));
        assert_eq!((map.get(b"d"), map.latest()), (None, Some(Offset(7))));
        assert!(map.put(b"a", Offset(9)));
        assert_eq!((map.get(b"a"), map.len()), (Some(Offset(9)), 3));
    }

    #[test]
    fn offset_0_is_an_offset() {
        let mut map = map(8);
        assert!(map.is_empty() && map.latest().is_none());
        assert!(map.put(b"", Offset(0)));
        assert_eq!(map.get(b""), Some(Offset(0)));
        map.advance(Offset(5));
        assert_eq!(map.latest(), Some(Offset(5)));
    }

    proptest! {
        #[test]
        fn it_is_a_map(keys in proptest::collection::vec(0_u8..60, 0..200)) {
            let mut map = map(64);
            let mut model = HashMap::new();
            for (offset, key) in (0_u64..).zip(keys) {
                prop_assert!(map.put(&[key], Offset(offset)));
                model.insert(key, Offset(offset));
            }
            for key in 0..60 {
                prop_assert_eq!(map.get(&[key]), model.get(&key).copied());
            }
        }
    }
}
