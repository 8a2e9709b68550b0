//! The part of a tiered log that is in the bucket.

use std::io::{self, Write};

use super::picture::size;
use crate::broker::files::catalog::StoredCatalog;
use crate::format::remote::{ObjectKind, Span};
use crate::inspect::words::plural;

/// Describes the catalog, and the two retentions.
pub fn describe(stored: &StoredCatalog, out: &mut dyn Write) -> io::Result<()> {
    let StoredCatalog { catalog, local_base } = stored;
    let start = catalog.log_start;
    let count = plural(catalog.segments.len(), "segment");
    writeln!(out, "Bucket")?;
    writeln!(
        out,
        "  the log starts at offset {start}, and on the disk at {}",
        start.max(*local_base)
    )?;
    writeln!(
        out,
        "  the bucket has {} in {count}, up to before offset {}",
        size(catalog.size().0),
        catalog.end
    )?;
    writeln!(
        out,
        "  retention.ms and .bytes count the bucket and the disk together; local.retention.ms and \
         .bytes decide when an uploaded segment leaves the disk"
    )
}

/// Names the first segment that is only in the bucket and has the target. Returns whether one has.
pub fn lookup(
    stored: Option<&StoredCatalog>,
    target: &str,
    has_target: &dyn Fn(&Span) -> bool,
    out: &mut dyn Write,
) -> io::Result<bool> {
    let Some(stored) = stored else { return Ok(false) };
    let Some(span) = stored.evicted().find(has_target) else { return Ok(false) };
    let key = stored.catalog.partition.key(&span.segment, ObjectKind::Log);
    writeln!(out, "The way to {target}")?;
    writeln!(out, "  1. catalog: segment {} is only in the bucket ({key})", span.segment.base)?;
    writeln!(out, "  2. the table at the end of its .indexes object names the block to download")?;
    Ok(true)
}
