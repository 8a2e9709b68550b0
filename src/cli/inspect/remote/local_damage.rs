//! Finds the local segments that were damaged or lost after their upload. A server reads their
//! records from the bucket, so a download has to bring those back too.

use std::ops::Range;
use std::path::Path;

use super::directory::Folder;
use super::{RemoteError, failed, side_files, staging};
use crate::broker::files::log_files::LogFiles;
use crate::disk::log_file::{LogFile, LogFileError};
use crate::format::remote::{Catalog, Span};
use crate::format::stored;
use crate::units::Offset;

/// Returns the spans that replace each incomplete segment, oldest first.
pub(super) fn replacements(
    folder: &Folder,
    catalog: &Catalog,
) -> Result<Vec<Vec<Span>>, RemoteError> {
    let local = LogFiles::list(&folder.path).map_err(failed(&folder.path))?.segments;
    let mut all = Vec::new();
    for (number, (base, path)) in local.iter().enumerate() {
        let next = local.get(number + 1).map(|(next_base, _)| *next_base);
        let end = next.unwrap_or(catalog.end);
        let spans: Vec<_> =
            catalog.spans_from(*base).take_while(|span| span.segment.base < end).collect();
        let Some((first, last)) = spans.first().zip(spans.last()) else { continue };
        if end <= catalog.log_start || catalog.end < end {
            continue;
        }
        let clipped = |span: &Span| Span { end: span.end.min(end), ..*span };

        // The first object was uploaded from this file if it begins here and is used whole.
        let is_copy = first.segment.base == *base && first.segment.end == first.end;
        if is_copy && staging::has_bytes_of(path, &first.segment).unwrap_or(false) {
            // Any further span belongs to a segment whose file is gone.
            all.extend(spans[1..].iter().map(|span| vec![clipped(span)]));
            continue;
        }
        // The last segment may go on with records that the bucket lacks.
        let length = path.metadata().map_err(failed(path))?.len();
        let is_within_first = is_copy && length <= first.segment.size.0;
        let is_active = next.is_none() && !is_within_first;
        let must_be_equal = is_copy && first.end == end;
        if is_active || (!must_be_equal && has_all(path, *base..end).unwrap_or(false)) {
            continue;
        }
        if first.segment.base != *base || last.end < end {
            return Err(RemoteError::Refused(format!(
                "{} lacks records that were uploaded; move it and all earlier .log files out of \
                 the data directory, and download again",
                path.display()
            )));
        }
        let spans = spans.iter().map(clipped);
        // Segments that do not overlap are replaced one by one, so a bad object costs no other.
        if is_within_first {
            all.extend(spans.map(|span| vec![span]));
        } else {
            all.push(spans.collect());
        }
    }
    Ok(all)
}

/// Whether intact batches have all these offsets. Replicas roll at different offsets, so an intact
/// segment need not equal any object.
fn has_all(path: &Path, offsets: Range<Offset>) -> Result<bool, LogFileError> {
    let mut log = LogFile::open(path)?;
    let mut at = 0;
    let mut next = Some(offsets.start);
    while let Some(found) = log.batch(at, log.length())? {
        let header = side_files::header(&mut log, found)?;
        // A batch of the old formats names only its last offset.
        let follows = found.magic < 2 || u64::try_from(found.offset).ok().map(Offset) == next;
        if !follows {
            return Ok(false);
        }
        let batch = log.bytes(at, found.size)?;
        if stored::check_crc(&header, batch).is_err() {
            return Ok(false);
        }
        at = found.end();
        next = header.last_offset().map(|last| last + 1);
    }
    Ok(Some(offsets.end) <= next)
}
