//! Reads how far a partition's folder reaches. Nothing is changed, so a server may be running.

use std::path::{Path, PathBuf};

use crate::broker::files::catalog;
use crate::broker::files::directory::{is_of_topic, topic_id_in};
use crate::broker::files::foreign_start::noted_start;
use crate::broker::files::log_files::LogFiles;
use crate::disk::log_file::LogFile;
use crate::format::batch::BatchHeader;
use crate::format::remote::{Catalog, RemotePartition};
use crate::inspect::remote::{RemoteError, failed, side_files};
use crate::tiered::objects::Objects;
use crate::units::Offset;

/// The log in a folder. A folder that is absent has an empty log.
#[derive(Default)]
pub(super) struct LocalLog {
    pub start: Offset,
    pub catalog: Option<Catalog>,
    pub has_unusable_catalog: bool,
    /// The offset at which the leader epochs begin.
    pub epochs_start: Option<Offset>,
    segments: Vec<(Offset, PathBuf)>,
}

/// The end of the readable batches.
#[derive(Clone, Copy)]
pub(super) struct LocalEnd {
    pub offset: Offset,
    /// Whether no other bytes follow those batches.
    pub is_file_end: bool,
}

impl LocalLog {
    pub fn read(folder: &Path, name: &RemotePartition) -> Result<LocalLog, RemoteError> {
        if !folder.exists() {
            return Ok(LocalLog::default());
        }
        if topic_id_in(folder).is_some() && !is_of_topic(folder, name.topic_id) {
            let reason = format!("{} belongs to another topic; move it away", folder.display());
            return Err(RemoteError::Refused(reason));
        }
        let segments = LogFiles::list(folder).map_err(failed(folder))?.segments;
        let stored = catalog::read(folder);
        let has_unusable_catalog = stored.is_err();
        let catalog = stored.ok().flatten().map(|stored| stored.catalog);
        let start = match &catalog {
            Some(catalog) => catalog.log_start,
            None => segments.first().map(|(base, _)| *base).unwrap_or_default(),
        };
        let epochs_start = noted_start(folder);
        Ok(LocalLog { start, catalog, has_unusable_catalog, epochs_start, segments })
    }

    /// The first offset that is on the disk, or would be.
    pub fn first_base(&self) -> Offset {
        self.segments.first().map_or(self.listed_end(), |(base, _)| *base)
    }

    /// The base offset of the last local segment, or else `listed_end`. The log ends there or
    /// later.
    pub fn last_base(&self) -> Offset {
        self.segments.last().map_or(self.listed_end(), |(base, _)| *base)
    }

    /// The first offset of the log that the catalog does not list.
    pub fn listed_end(&self) -> Offset {
        self.catalog.as_ref().map_or(self.start, |catalog| catalog.end.max(self.start))
    }

    /// Finds the log end by reading the last segment.
    pub fn end(&self) -> Result<LocalEnd, RemoteError> {
        let mut offset = self.last_base();
        let Some((_, path)) = self.segments.last() else {
            return Ok(LocalEnd { offset, is_file_end: true });
        };
        let mut log = LogFile::open(path)?;
        let mut at = 0;
        while let Some(header) = next_header(&mut log, &mut at) {
            offset = header.last_offset().map_or(offset, |last| last + 1);
        }
        Ok(LocalEnd { offset, is_file_end: at == log.length() })
    }

    /// The header of the log's first batch that reaches `offset`; `None` if it cannot be read.
    pub fn batch_from(
        &self,
        objects: Objects<'_>,
        offset: Offset,
    ) -> Result<Option<BatchHeader>, RemoteError> {
        if let Some((_, path)) = self.segments.iter().rfind(|(base, _)| *base <= offset) {
            return batch_in_file(path, offset);
        }
        let span = self.catalog.as_ref().and_then(|catalog| catalog.spans_from(offset).next());
        match span {
            Some(span) if span.segment.base <= offset => {
                Ok(objects.batch_from(&span.segment, offset)?)
            }
            Some(_) | None => Ok(None),
        }
    }
}

/// The header of the first batch in a `.log` that reaches `offset`.
pub(super) fn batch_in_file(
    path: &Path,
    offset: Offset,
) -> Result<Option<BatchHeader>, RemoteError> {
    let mut log = LogFile::open(path)?;
    let mut at = 0;
    let mut headers = std::iter::from_fn(|| next_header(&mut log, &mut at));
    Ok(headers.find(|header| Some(offset) <= header.last_offset()))
}

/// Reads the header at `at`, and moves `at` to the next batch.
fn next_header(log: &mut LogFile, at: &mut u64) -> Option<BatchHeader> {
    let found = log.batch(*at, log.length()).ok()??;
    let header = side_files::header(log, found).ok()?;
    *at = found.end();
    Some(header)
}
