//! Gets a reader the page of a sealed segment's index that it needs: from the shard's cache, or
//! through a worker thread that searches the file.
//!
//! An index only shortens a walk over batch headers. So whatever keeps a lookup from its page gives
//! it an empty one, and the read goes on.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use super::Reader;
use crate::disk::uncached::classify;
use crate::disk::{DiskError, FileId, fs, page_cache, plain};
use crate::format::names::SegmentFile;
use crate::log::reads::index_page::{IndexFile, IndexKey, IndexPage, PageError, PageSearch};
use crate::logger;
use crate::shard::runtime::on;
use crate::units::Offset;

/// A search that waits for the check of an index polls at this interval, because a log that resumes
/// serving drops its checks without waking anybody.
pub(super) const INDEX_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Reader {
    /// Returns the page that covers a key. It is empty for an index that the log has in memory.
    pub(super) async fn index_page(
        &self,
        segment: Offset,
        log: FileId,
        key: IndexKey,
    ) -> IndexPage {
        let mut has_waited = false;
        loop {
            let Some(file) = self.cell.log().index_file(segment, log, key) else {
                return IndexPage::default();
            };
            let search = match self.reading.index_cache.borrow_mut().find(file, key) {
                Ok(page) => return page,
                Err(search) => search,
            };
            if !self.cell.log().is_named(segment, log) {
                // The cleaner or a truncation is renaming the files. That ends soon, unless a full
                // disk has stopped it.
                if has_waited || !self.cell.log().is_in_flight() {
                    return IndexPage::default();
                }
                let renamed = tokio::time::timeout(INDEX_POLL_INTERVAL, self.cell.until_loaded());
                let _ = Box::pin(renamed).await;
                has_waited = true;
                continue;
            }
            // The search is boxed, because it is rare and a read's future is moved.
            if let Some(page) = Box::pin(self.search_index(log, key, file, search)).await {
                return page;
            }
        }
    }

    /// Runs a search on a worker. Returns `None` if the file was replaced or renamed meanwhile.
    async fn search_index(
        &self,
        log: FileId,
        key: IndexKey,
        file: IndexFile,
        search: Box<PageSearch>,
    ) -> Option<IndexPage> {
        let directory = self.cell.directory.clone();
        let result =
            on(&self.reading.checkers, move || search_file(&directory, file, *search)).await;

        let segment = file.segment.base;
        let current_id = self.cell.log().index_file(segment, log, key).map(|file| file.id);
        if current_id != Some(file.id) || !self.cell.log().is_named(segment, log) {
            return None;
        }

        match result {
            Ok(page) => {
                self.reading.index_cache.borrow_mut().insert(file.id, page.clone());
                return Some(page);
            }
            Err(PageError::Wrong) => {
                self.note_wrong_index(segment);
                self.reading.index_cache.borrow_mut().refuse(file.id);
            }
            // The next lookup tries again, for example once there is a free descriptor.
            Err(PageError::Disk(DiskError::TooManyFiles(_) | DiskError::Transient(_))) => {}
            Err(PageError::Disk(_)) => self.cell.log_mut().note_missing_index(&file),
        }
        Some(IndexPage::default())
    }

    /// Asks the log to compare a segment's indexes with its batches. Only the first wrong index of
    /// a partition is logged.
    pub(super) fn note_wrong_index(&self, segment: Offset) {
        self.cell.log_mut().compare_indexes(segment);
        self.reading.stats.index_faults.add(1);

        let was_logged = self.cell.reading.has_wrong_index.replace(true);
        if !was_logged {
            logger::warn!(
                partition = %self.cell.directory.display(),
                %segment,
                "an index is wrong about its segment, so reads scan; it is rebuilt unless the \
                 segment itself is damaged"
            );
        }
    }
}

/// Opens an index file, and runs a search in it. This blocks.
fn search_file(
    directory: &Path,
    file: IndexFile,
    search: PageSearch,
) -> Result<IndexPage, PageError> {
    let name = SegmentFile::new(file.segment.base, file.id.kind).to_string();
    let opened = fs::open(directory.join(name)).map_err(classify).map_err(PageError::Disk)?;
    let descriptor = OwnedFd::from(opened);
    page_cache::stop_read_ahead(descriptor.as_fd());
    search.run(|at, bytes| plain::read_at(&descriptor, at, bytes).map_err(|failure| failure.error))
}
