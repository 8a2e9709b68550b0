//! A least-recently-used list of a shard's open sealed segments. It bounds their number, and the
//! memory that their indexes take.
//!
//! A sealed segment costs a few dozen bytes until it is read. Then its index is loaded and its file
//! is opened. When a limit is exceeded, the segments that were read longest ago are closed again.

use std::collections::{BTreeMap, HashMap};

use crate::units::{ByteCount, Offset};

/// A log's number and a segment's base offset.
type SegmentKey = (u32, Offset);

/// The sealed segments that one shard has open.
pub struct SealedFiles {
    bytes_max: ByteCount,
    files_max: usize,
    /// The memory that the indexes of all entries take.
    bytes: u64,
    entries: HashMap<SegmentKey, Entry>,
    /// The segments by [`Entry::last_use`]. The first one is the next to be closed.
    by_use: BTreeMap<u64, SegmentKey>,
    /// A logical clock, which advances with each use of a segment.
    clock: u64,
}

struct Entry {
    /// The memory that the segment's indexes take.
    bytes: u64,
    /// The value of the clock when the segment was last used.
    last_use: u64,
}

impl SealedFiles {
    /// Makes an empty list with these limits.
    pub fn new(bytes_max: ByteCount, files_max: usize) -> SealedFiles {
        SealedFiles {
            bytes_max,
            files_max,
            bytes: 0,
            entries: HashMap::new(),
            by_use: BTreeMap::new(),
            clock: 0,
        }
    }

    /// Notes that a segment is open, and that its indexes take `bytes` of memory. For a segment
    /// that is in the list already, only the size changes.
    pub fn note(&mut self, log_number: u32, segment: Offset, bytes: ByteCount) {
        let key = (log_number, segment);
        if let Some(entry) = self.entries.get_mut(&key) {
            self.bytes = self.bytes - entry.bytes + bytes.0;
            entry.bytes = bytes.0;
            return;
        }

        self.clock += 1;
        self.bytes += bytes.0;
        self.entries.insert(key, Entry { bytes: bytes.0, last_use: self.clock });
        self.by_use.insert(self.clock, key);
    }

    /// Marks a segment as just read. An active segment is not in the list, and is ignored.
    pub fn touch(&mut self, log_number: u32, segment: Offset) {
        let key = (log_number, segment);
        let Some(entry) = self.entries.get_mut(&key) else { return };
        self.by_use.remove(&entry.last_use);
        self.clock += 1;
        entry.last_use = self.clock;
        self.by_use.insert(self.clock, key);
    }

    /// Removes segments from the list until the limits hold. Returns them for the caller to close.
    pub fn over_limit(&mut self) -> Vec<SegmentKey> {
        let mut evicted = Vec::new();
        while self.files_max < self.entries.len() || self.bytes_max.0 < self.bytes {
            // The newest segment stays, however large it is, because its reader is about to use it.
            if self.entries.len() <= 1 {
                break;
            }
            let Some((_, key)) = self.by_use.pop_first() else { break };
            let entry = self.entries.remove(&key).expect("both maps hold the same keys");
            self.bytes -= entry.bytes;
            evicted.push(key);
        }
        evicted
    }

    /// Removes all segments of a log.
    pub fn forget(&mut self, log_number: u32) {
        self.forget_if(|(log, _)| log == log_number);
    }

    /// Removes a log's segments before `first`, which have been deleted.
    pub fn forget_before(&mut self, log_number: u32, first: Offset) {
        self.forget_if(|(log, segment)| log == log_number && segment < first);
    }

    /// Removes a log's segments in `from..to`. The segment that has replaced them is not open yet.
    pub fn forget_range(&mut self, log_number: u32, from: Offset, to: Offset) {
        self.forget_if(|(log, segment)| log == log_number && from <= segment && segment < to);
    }

    fn forget_if(&mut self, is_gone: impl Fn(SegmentKey) -> bool) {
        for (_, entry) in self.entries.extract_if(|key, _| is_gone(*key)) {
            self.bytes -= entry.bytes;
        }
        self.by_use.retain(|_, key| !is_gone(*key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_segment_read_longest_ago_goes_first() {
        let mut sealed = SealedFiles::new(ByteCount(100), 2);
        sealed.note(1, Offset(0), ByteCount(10));
        sealed.note(1, Offset(5), ByteCount(10));
        sealed.touch(1, Offset(0));
        sealed.note(2, Offset(0), ByteCount(10));
        assert_eq!(sealed.over_limit(), vec![(1, Offset(5))]);
        sealed.note(3, Offset(0), ByteCount(95));
        assert_eq!(sealed.over_limit(), vec![(1, Offset(0)), (2, Offset(0))]);
        sealed.forget(3);
        assert_eq!(sealed.bytes, 0);
        sealed.note(4, Offset(0), ByteCount(10));
        sealed.note(4, Offset(7), ByteCount(20));
        sealed.forget_before(4, Offset(7));
        assert_eq!((sealed.bytes, sealed.entries.len(), sealed.by_use.len()), (20, 1, 1));
    }

    #[test]
    fn what_is_loaded_later_counts_as_well() {
        let mut sealed = SealedFiles::new(ByteCount(100), 9);
        sealed.note(1, Offset(0), ByteCount(0));
        sealed.note(1, Offset(5), ByteCount(60));
        sealed.note(1, Offset(0), ByteCount(60));
        assert_eq!(sealed.over_limit(), vec![(1, Offset(0))]);
        assert_eq!(sealed.bytes, 60);
    }
}
