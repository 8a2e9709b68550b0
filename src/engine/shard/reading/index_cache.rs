//! A shard's cache of index pages, which drops the least recently used ones.
//!
//! A reader gets its own handle of a page, and nothing pins an entry. So the cache never exceeds
//! its limit, and no read depends on what it keeps. Pages of deleted or rebuilt indexes have ids
//! that nobody asks for, and leave like any unused page.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use crate::log::reads::index_page::{IndexFile, IndexId, IndexKey, IndexPage, PageSearch};
use crate::units::{ByteCount, u64_of};

/// The memory that the tables take for one page, roughly.
const PAGE_OVERHEAD_BYTES: u64 = 384;

/// The index pages that one shard has read.
pub(super) struct IndexCache {
    bytes_max: ByteCount,
    bytes: u64,
    /// The pages of each index, in the order of their numbers. No list is empty.
    by_index: FxHashMap<IndexId, Vec<CachedPage>>,
    /// The index and number of each page, by [`CachedPage::last_use`].
    by_use: BTreeMap<u64, (IndexId, usize)>,
    /// A logical clock, which advances with each use of a page.
    clock: u64,
}

struct CachedPage {
    page: IndexPage,
    last_use: u64,
}

impl IndexCache {
    pub fn new(bytes_max: ByteCount) -> IndexCache {
        IndexCache {
            bytes_max,
            bytes: 0,
            by_index: FxHashMap::default(),
            by_use: BTreeMap::new(),
            clock: 0,
        }
    }

    /// Returns the page that covers a key, or else the search for it. The nearest cached pages
    /// narrow that search, so a reader that advances through a segment reads each page once.
    pub fn find(&mut self, file: IndexFile, key: IndexKey) -> Result<IndexPage, Box<PageSearch>> {
        let pages = self.by_index.get_mut(&file.id).map_or(&mut [][..], Vec::as_mut_slice);
        let place = pages.partition_point(|cached| cached.page.compare(key) == Ordering::Less);
        if let Some(cached) = pages.get_mut(place)
            && cached.page.compare(key) == Ordering::Equal
        {
            if cached.last_use != self.clock {
                self.by_use.remove(&cached.last_use);
                self.clock += 1;
                cached.last_use = self.clock;
                self.by_use.insert(self.clock, (file.id, cached.page.number()));
            }
            return Ok(cached.page.clone());
        }

        let mut search = PageSearch::new(file, key);
        for neighbour in pages.iter().skip(place.saturating_sub(1)).take(2.min(place + 1)) {
            search.exclude(&neighbour.page);
        }
        Err(Box::new(search))
    }

    /// Adds a page, and drops other pages until the limit holds.
    pub fn insert(&mut self, id: IndexId, page: IndexPage) {
        self.remove(id, page.number());
        self.clock += 1;
        self.bytes += bytes_of(&page);
        self.by_use.insert(self.clock, (id, page.number()));
        let pages = self.by_index.entry(id).or_default();
        let place = pages.partition_point(|cached| cached.page.number() < page.number());
        pages.insert(place, CachedPage { page, last_use: self.clock });

        while self.bytes_max.0 < self.bytes {
            let (_, &(id, number)) = self.by_use.first_key_value().expect("pages take the bytes");
            self.remove(id, number);
        }
    }

    /// Replaces the pages of a wrong index by one that is empty and covers all keys.
    pub fn refuse(&mut self, id: IndexId) {
        while let Some(cached) = self.by_index.get(&id).and_then(|pages| pages.last()) {
            self.remove(id, cached.page.number());
        }
        self.insert(id, IndexPage::default());
    }

    fn remove(&mut self, id: IndexId, number: usize) {
        let Some(pages) = self.by_index.get_mut(&id) else { return };
        let Ok(place) = pages.binary_search_by_key(&number, |cached| cached.page.number()) else {
            return;
        };
        let removed = pages.remove(place);
        if pages.is_empty() {
            self.by_index.remove(&id);
        }
        self.by_use.remove(&removed.last_use);
        self.bytes -= bytes_of(&removed.page);
    }
}

fn bytes_of(page: &IndexPage) -> u64 {
    u64_of(page.bytes()) + PAGE_OVERHEAD_BYTES
}
