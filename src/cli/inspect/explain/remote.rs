//! Explains the part of a tiered log that is in the bucket. The partition's catalog lists that
//! part.

use std::io::{self, Write};

use super::picture::size;
use crate::broker::files::catalog::StoredCatalog;
use crate::format::remote::{ObjectKind, Span};
use crate::inspect::words::plural;

/// Summarises the catalog, and explains how retention and local retention differ.
pub fn describe(stored: &StoredCatalog, out: &mut dyn Write) -> io::Result<()> {
    let StoredCatalog { catalog, local_base } = stored;
    let log_start = catalog.log_start;
    let local_start = log_start.max(*local_base);
    writeln!(out, "Bucket")?;
    writeln!(out, "  the log starts at offset {log_start}, and on the disk at {local_start}")?;
    writeln!(
        out,
        "  the bucket has {} in {}, up to before offset {}",
        size(catalog.size().0),
        plural(catalog.segments.len(), "segment"),
        catalog.end
    )?;
    writeln!(
        out,
        "  retention.ms and .bytes count the bucket and the disk together; local.retention.ms and \
         .bytes decide when an uploaded segment leaves the disk"
    )
}

/// Shows the lookup of `target` in a segment that is only in the bucket.
pub fn lookup(
    stored: &StoredCatalog,
    span: &Span,
    target: &str,
    out: &mut dyn Write,
) -> io::Result<()> {
    let key = stored.catalog.partition.key(&span.segment, ObjectKind::Log);
    writeln!(out, "The way to {target}")?;
    writeln!(out, "  1. catalog: segment {} is only in the bucket ({key})", span.segment.base)?;
    writeln!(out, "  2. the table at the end of its .indexes object names the block to download")
}
