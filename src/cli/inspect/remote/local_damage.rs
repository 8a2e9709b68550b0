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
        let next = local.get(number + 1).map(|it| it.0);
        let end = next.unwrap_or(catalog.end);
        let spans =
            Vec::from_iter(catalog.spans_from(*base).take_while(|it| it.segment.base < end));
        let Some((first, last)) = spans.first().zip(spans.last()) else { continue };
        if end <= catalog.log_start || catalog.end < end {
            continue;
        }
        let is_copy = (first.segment.base, first.segment.end) == (*base, first.end);
        if is_copy && staging::has_bytes_of(path, &first.segment).unwrap_or(false) {
            // Any further span belongs to a segment whose file is gone.
            all.extend(spans[1..].iter().map(|it| vec![Span { end: it.end.min(end), ..*it }]));
            continue;
        }
        // The last segment may go on with records that the bucket lacks.
        let length = path.metadata().map_err(failed(path))?.len();
        let is_active = next.is_none() && !(is_copy && length <= first.segment.size.0);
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
        let spans = spans.iter().map(|it| Span { end: it.end.min(end), ..*it });
        // Segments that do not overlap are replaced one by one, so a bad object costs no other.
        match is_copy && length <= first.segment.size.0 {
            true => all.extend(spans.map(|it| vec![it])),
            false => all.push(spans.collect()),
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
        if !follows || stored::check_crc(&header, log.bytes(at, found.size)?).is_err() {
            return Ok(false);
        }
        at = found.end();
        next = header.last_offset().map(|it| it + 1);
    }
    Ok(Some(offsets.end) <= next)
}
