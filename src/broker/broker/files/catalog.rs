//! Reads the catalog of a partition without opening its log. Nothing is changed.
//!
//! The *catalog* is the file in a partition's folder that lists its segments in the bucket.

use std::io::{self, Read};
use std::path::Path;

use crate::broker::files::checksums::read_small;
use crate::broker::files::directory::{is_of_topic, topic_id_in};
use crate::broker::files::foreign_start::noted_start;
use crate::broker::files::log_files::LogFiles;
use crate::format::checksums::{COPY_NAME, OffsetCopy};
use crate::format::names::PartitionDirectory;
use crate::format::remote::{CATALOG_BYTES_MAX, CATALOG_NAME, Catalog, CatalogError, Span};
use crate::internals::fs;
use crate::units::Offset;

/// A catalog that fits its folder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredCatalog {
    /// The catalog from the folder's log start on. It has no segments if all have expired.
    pub catalog: Catalog,
    /// The base offset of the first local segment.
    pub local_base: Offset,
}

/// Why a folder's catalog cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CatalogFault {
    /// The file or its folder cannot be read.
    #[error("cannot read {CATALOG_NAME}: {0}")]
    Unreadable(#[from] io::Error),
    /// A starting server would refuse the file.
    #[error(transparent)]
    Refused(#[from] CatalogError),
}

impl StoredCatalog {
    /// The spans whose records are only in the bucket, oldest first.
    pub fn evicted(&self) -> impl Iterator<Item = Span> + '_ {
        let log_start = self.catalog.log_start;
        let local_base = self.local_base;
        self.catalog
            .spans_from(log_start)
            .take_while(move |span| span.segment.base.max(log_start) < local_base)
            .map(move |span| Span { end: span.end.min(local_base), ..span })
    }
}

/// Reads a folder's catalog, if it has one, and checks it as recovery does.
///
/// # Errors
/// The catalog is unreadable, belongs to another partition, or ends before the local segments.
pub fn read(folder: &Path) -> Result<Option<StoredCatalog>, CatalogFault> {
    let path = folder.join(CATALOG_NAME);
    if !fs::exists(&path) && !fs::is_symlink(&path) {
        return Ok(None);
    }

    // A running server adds a segment to the catalog before it evicts the local file. Listing the
    // folder before reading the catalog therefore shows no false gap.
    let first_local_base = first_base(folder)?;
    let mut catalog = Catalog::decode(&read_bytes(&path)?)?;
    if is_of_other_partition(&catalog, folder) {
        return Err(CatalogError::Foreign.into());
    }
    let local_base = first_local_base.unwrap_or(catalog.end);

    let topic = catalog.partition.topic_id;
    let copied_start = match offset_copy(folder) {
        Some(copy) if copy.topic == topic && copy.first_segment <= local_base => copy.log_start,
        _ => Offset(0),
    };
    catalog.advance_log_start(copied_start);

    // A gap before the local segments is harmless if the leader epochs begin after the gap too.
    if catalog.end < local_base && noted_start(folder).is_some_and(|start| local_base <= start) {
        catalog.advance_log_start(local_base);
    }
    if catalog.end.max(catalog.log_start) < local_base {
        return Err(CatalogError::Gap(catalog.end, local_base).into());
    }
    Ok(Some(StoredCatalog { catalog, local_base }))
}

/// Whether the folder's topic id or its partition number contradicts the catalog.
fn is_of_other_partition(catalog: &Catalog, folder: &Path) -> bool {
    if topic_id_in(folder).is_some() && !is_of_topic(folder, catalog.partition.topic_id) {
        return true;
    }
    let Some(name) = folder.file_name().and_then(|name| name.to_str()) else { return false };
    let Ok(directory) = PartitionDirectory::parse(name) else { return false };
    directory.partition != catalog.partition.partition
}

/// Reads a regular file, up to the greatest length that a catalog can have.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is no regular file"));
    }
    let mut bytes = Vec::new();
    fs::open(path)?.take(CATALOG_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The base offset of the folder's first segment, if it has one.
pub fn first_base(folder: &Path) -> io::Result<Option<Offset>> {
    let files = LogFiles::list(folder)?;
    Ok(files.segments.first().map(|(base, _)| *base))
}

/// The folder's `uringlog-offsets`, if that file exists and is intact.
pub fn offset_copy(folder: &Path) -> Option<OffsetCopy> {
    let Ok(Some(bytes)) = read_small(&folder.join(COPY_NAME)) else { return None };
    OffsetCopy::parse(&bytes)
}
