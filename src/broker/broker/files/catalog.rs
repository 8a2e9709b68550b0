//! Reads the catalog of a partition without opening its log. Nothing is changed.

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
    /// A start would refuse the file.
    #[error(transparent)]
    Refused(#[from] CatalogError),
}

impl StoredCatalog {
    /// The spans whose records are only in the bucket, oldest first.
    pub fn evicted(&self) -> impl Iterator<Item = Span> + '_ {
        let start = self.catalog.log_start;
        let end = self.local_base;
        let spans = self.catalog.spans_from(start);
        let evicted = spans.take_while(move |it| it.segment.base.max(start) < end);
        evicted.map(move |it| Span { end: it.end.min(end), ..it })
    }
}

/// Reads a folder's catalog, if it has one, and checks it as recovery does.
///
/// # Errors
/// [`CatalogFault`].
pub fn read(folder: &Path) -> Result<Option<StoredCatalog>, CatalogFault> {
    let path = folder.join(CATALOG_NAME);
    if !fs::exists(&path) && !fs::is_symlink(&path) {
        return Ok(None);
    }
    // A running server lists a segment before it evicts it, so this order shows no false gap.
    let first = first_base(folder)?;
    let mut catalog = Catalog::decode(&read_bytes(&path)?)?;
    let name = folder.file_name().and_then(|it| PartitionDirectory::parse(it.to_str()?).ok());
    let topic = catalog.partition.topic_id;
    if (topic_id_in(folder).is_some() && !is_of_topic(folder, topic))
        || name.is_some_and(|it| it.partition != catalog.partition.partition)
    {
        return Err(CatalogError::Foreign.into());
    }
    let local_base = first.unwrap_or(catalog.end);
    let copy = offset_copy(folder).filter(|it| it.topic == topic && it.first_segment <= local_base);
    catalog.advance_log_start(copy.map(|it| it.log_start).unwrap_or_default());
    if catalog.end < local_base && Some(local_base) <= noted_start(folder) {
        catalog.advance_log_start(local_base);
    }
    if catalog.end.max(catalog.log_start) < local_base {
        return Err(CatalogError::Gap(catalog.end, local_base).into());
    }
    Ok(Some(StoredCatalog { catalog, local_base }))
}

/// Reads no more of a file than a catalog can have.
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
    Ok(LogFiles::list(folder)?.segments.first().map(|it| it.0))
}

/// The folder's `uringlog-offsets`, if that is intact.
pub fn offset_copy(folder: &Path) -> Option<OffsetCopy> {
    OffsetCopy::parse(&read_small(&folder.join(COPY_NAME)).ok()??)
}
