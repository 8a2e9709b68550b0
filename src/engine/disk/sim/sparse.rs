//! The contents of a simulated file, which may have holes.

use std::collections::BTreeMap;

use crate::units::{u64_of, usize_of};

const PAGE_BYTES: usize = 4096;

/// A file's bytes; pages that were never written take no memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sparse {
    length: u64,
    /// The pages that were written, by page number.
    pages: BTreeMap<u64, Box<[u8; PAGE_BYTES]>>,
}

impl Sparse {
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// The space that the pages take. As on a file system, holes don't count.
    pub(crate) fn allocated(&self) -> u64 {
        u64_of(self.pages.len() * PAGE_BYTES)
    }

    /// The number of bytes that can be written from `at` on, if new pages may take `free` bytes.
    pub(crate) fn bytes_that_fit(&self, at: u64, free: u64) -> u64 {
        let (mut page, _) = page_and_offset(at);
        let mut free_pages = free / u64_of(PAGE_BYTES);
        let last_page = self.pages.keys().next_back().copied().unwrap_or(0);

        // Up to the last existing page, only the holes use up free pages.
        while page <= last_page {
            if !self.pages.contains_key(&page) {
                if free_pages == 0 {
                    break;
                }
                free_pages -= 1;
            }
            page += 1;
        }
        let end_page = page + free_pages;
        (end_page * u64_of(PAGE_BYTES)).saturating_sub(at)
    }

    /// Truncates or extends the file. Truncated bytes read as zeros when the file grows again.
    pub(crate) fn resize(&mut self, length: u64) {
        if length < self.length {
            let first_dropped_page = length.div_ceil(u64_of(PAGE_BYTES));
            self.pages.split_off(&first_dropped_page);
            let (page, within) = page_and_offset(length);
            if let Some(partial_page) = self.pages.get_mut(&page) {
                partial_page[within..].fill(0);
            }
        }
        self.length = length;
    }

    pub(crate) fn write(&mut self, at: u64, mut bytes: &[u8]) {
        let mut position = at;
        while !bytes.is_empty() {
            let (page, within) = page_and_offset(position);
            let count = bytes.len().min(PAGE_BYTES - within);
            let stored = self.pages.entry(page).or_insert_with(|| Box::new([0; PAGE_BYTES]));
            stored[within..within + count].copy_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
            position += u64_of(count);
        }
        self.length = self.length.max(position);
    }

    /// Fills `bytes` from position `at` on. Returns `false` if the file is too short.
    pub(crate) fn read(&self, at: u64, bytes: &mut [u8]) -> bool {
        let end = at + u64_of(bytes.len());
        if self.length < end {
            return false;
        }
        let mut done = 0;
        while done < bytes.len() {
            let (page, within) = page_and_offset(at + u64_of(done));
            let count = (bytes.len() - done).min(PAGE_BYTES - within);
            let target = &mut bytes[done..done + count];
            match self.pages.get(&page) {
                Some(stored) => target.copy_from_slice(&stored[within..within + count]),
                None => target.fill(0),
            }
            done += count;
        }
        true
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; usize_of(self.length)];
        let is_complete = self.read(0, &mut bytes);
        assert!(is_complete, "a file has all its bytes");
        bytes
    }
}

/// Returns the number of the page that holds `position`, and the byte's index within that page.
fn page_and_offset(position: u64) -> (u64, usize) {
    (position / u64_of(PAGE_BYTES), usize_of(position % u64_of(PAGE_BYTES)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_behaves_like_a_file() {
        let mut sparse = Sparse::default();
        sparse.write(4090, b"0123456789");
        assert_eq!((sparse.length(), sparse.allocated()), (4100, 8192));
        let mut bytes = [9; 12];
        assert!(sparse.read(4088, &mut bytes));
        assert_eq!(&bytes, b"\0\x000123456789");
        assert!(!sparse.read(4089, &mut bytes), "beyond the end");
        sparse.resize(4092);
        sparse.resize(10_000);
        assert_eq!(sparse.allocated(), 4096);
        assert!(sparse.read(4088, &mut bytes));
        assert_eq!(&bytes, b"\0\x0001\0\0\0\0\0\0\0\0");
        assert_eq!(sparse.bytes_that_fit(4090, 0), 6, "page 0 is there, page 1 was cut");
        assert_eq!(sparse.bytes_that_fit(4096, 0), 0);
        assert_eq!(sparse.bytes_that_fit(4090, 8191), 6 + 4096);
        sparse.resize(0);
        assert_eq!(sparse.to_vec(), b"");
    }
}
