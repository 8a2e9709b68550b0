use proptest::prelude::*;

use super::*;
use crate::format::index::{OffsetEntry, TimeEntry};
use crate::units::ByteCount;

const BASE: Offset = Offset(1_000);
const PAGE_BYTES: usize = (PAGE_ENTRIES + 2 * OVERLAP_ENTRIES) * TIME_ENTRY_BYTES;

/// Both indexes of a segment. Each step is the distance from one entry to the next.
struct Indexes {
    offsets: Vec<u8>,
    times: Vec<u8>,
    end: u32,
}

impl Indexes {
    fn with_steps(steps: impl IntoIterator<Item = u32>) -> Indexes {
        let mut indexes = Indexes { offsets: Vec::new(), times: Vec::new(), end: 0 };
        for step in steps {
            indexes.end += step;
            let relative_offset = indexes.end;
            let entry = OffsetEntry { relative_offset, position: 2 * relative_offset };
            indexes.offsets.extend(entry.encode());
            let timestamp = time_of(relative_offset).0;
            indexes.times.extend(TimeEntry { timestamp, relative_offset }.encode());
        }
        indexes
    }

    /// Returns the result of a search, and the bytes that it has read.
    fn search(&self, key: IndexKey) -> (Result<IndexPage, PageError>, usize) {
        let (kind, contents) = match key {
            IndexKey::Timestamp(_) => (FileKind::TimeIndex, &self.times),
            IndexKey::Offset(_) | IndexKey::Position(_) => (FileKind::Index, &self.offsets),
        };
        let segment = SegmentInfo {
            base: BASE,
            size: ByteCount(2 * u64::from(self.end) + 100),
            largest_timestamp: time_of(self.end),
            modified_ms: 0,
            next_base: BASE + u64::from(self.end) + 1,
        };
        let id = IndexId { log: FileId { owner: 0, number: 0 }, kind, version: 0 };
        let file = IndexFile { segment, id, entry_count: contents.len() / key.entry_bytes() };
        let mut bytes_read = 0;
        let result = PageSearch::new(file, key).run(|at, bytes| {
            bytes.copy_from_slice(&contents[usize_of(at.0)..][..bytes.len()]);
            bytes_read += bytes.len();
            Ok(())
        });
        (result, bytes_read)
    }

    /// Compares the three lookups of one place with those in the whole indexes. Returns the most
    /// bytes that one of them has read.
    fn check(&self, relative_offset: u32) -> usize {
        let whole =
            |entries: &[u8]| IndexPage { base: BASE, number: 0, entries: entries.to_vec().into() };
        let offsets = whole(&self.offsets[..index::offset_index_used(&self.offsets)]);
        let times = whole(&self.times[..index::time_index_used(&self.times)]);
        let mut most_bytes = 0;
        let mut page_of = |key| {
            let (page, bytes_read) = self.search(key);
            most_bytes = most_bytes.max(bytes_read);
            page.expect("the index is right")
        };

        let offset = BASE + u64::from(relative_offset);
        let page = page_of(IndexKey::Offset(offset));
        assert_eq!(page.floor_by_offset(offset), offsets.floor_by_offset(offset));

        let at = Position(2 * u64::from(relative_offset) + 1);
        let page = page_of(IndexKey::Position(at));
        assert_eq!(page.floor_by_position(at), offsets.floor_by_position(at));
        assert_eq!(page.ceiling_by_position(at), offsets.ceiling_by_position(at));

        let target = time_of(relative_offset);
        let page = page_of(IndexKey::Timestamp(target));
        assert_eq!(page.floor_by_timestamp(target), times.floor_by_timestamp(target));
        most_bytes
    }
}

fn time_of(relative_offset: u32) -> Timestamp {
    Timestamp(1_700_000_000_000 + i64::from(relative_offset))
}

#[test]
fn a_lookup_reads_no_more_of_a_large_index_than_of_a_small_one() {
    for entry_count in [3_000, 250_000] {
        let indexes = Indexes::with_steps(std::iter::repeat_n(3, entry_count));
        for relative_offset in (0..indexes.end + 9).step_by(entry_count / 7) {
            let bytes_read = indexes.check(relative_offset);
            assert!(bytes_read <= 3 * PAGE_BYTES, "{entry_count} entries: {bytes_read}");
        }
    }
}

#[test]
fn the_keys_around_the_boundary_of_two_pages_are_found() {
    let indexes = Indexes::with_steps(std::iter::repeat_n(2, 3 * PAGE_ENTRIES + 1));
    for boundary in [0, 2_048, 4_096, 6_144_u32] {
        for relative_offset in boundary.saturating_sub(8)..boundary + 8 {
            indexes.check(relative_offset);
        }
    }
}

#[test]
fn zeros_are_the_end_of_an_index_only_if_no_entry_follows() {
    let mut indexes = Indexes::with_steps(std::iter::repeat_n(1, 5_000));
    let key = IndexKey::Offset(BASE + 2_500);
    let entries = indexes.offsets.clone();
    indexes.offsets[16_000..32_000].fill(0);
    assert_eq!(indexes.search(key).0.err(), Some(PageError::Wrong));
    indexes.offsets.fill(0);
    assert_eq!(indexes.search(key).0.err(), Some(PageError::Wrong));

    indexes.offsets = entries;
    indexes.offsets.resize(1 << 20, 0);
    indexes.times.resize(1 << 20, 0);
    for relative_offset in [0, 2_500, 4_999, 5_000, 5_001] {
        indexes.check(relative_offset);
    }
}

#[test]
fn an_entry_out_of_order_is_noticed_from_both_of_its_sides() {
    let mut indexes = Indexes::with_steps(std::iter::repeat_n(1, 3 * PAGE_ENTRIES));
    // The first entry of the second page gets the position 0x100.
    indexes.offsets[PAGE_ENTRIES * OFFSET_ENTRY_BYTES + 4..][..4].copy_from_slice(&[0, 0, 1, 0]);
    for relative_offset in [1_000, 1_050] {
        let key = IndexKey::Offset(BASE + relative_offset);
        assert_eq!(indexes.search(key).0.err(), Some(PageError::Wrong));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn unevenly_spread_entries_cost_at_most_a_bisection(
        runs in prop::collection::vec((1..3_000_u32, 1..12_000_usize), 1..6),
        per_mille in 0..1_010_u32,
    ) {
        let steps = runs.iter().flat_map(|&(step, count)| std::iter::repeat_n(step, count));
        let indexes = Indexes::with_steps(steps);
        let bytes_read = indexes.check(indexes.end / 1_000 * per_mille);
        // The longest index has fewer than 2^6 pages.
        prop_assert!(bytes_read <= (GUESSES_MAX + 6) * PAGE_BYTES);
    }
}
