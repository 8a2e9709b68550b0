//! Reports the offsets that a repair gives up, before the catalog changes.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;

use super::directory::Folder;
use super::{RemoteError, evidence, failed};
use crate::broker::files::catalog::StoredCatalog;
use crate::disk::log_file::read_whole;
use crate::format::loss_report::{Entry, FILE_NAME, Loss, LossKind, REMOTE_FILE_NAME};
use crate::shard::now;
use crate::tiered::objects::Objects;
use crate::units::Offset;

/// The losses that the operator has accepted. Those in `lost.jsonl` do not count, because the
/// server also reports local segments there whose records the bucket still has.
pub(super) struct Report<'a> {
    folder: &'a Folder,
    is_member: bool,
    /// The first offset of each reported gap, by its end.
    gaps: BTreeMap<Offset, Offset>,
}

/// The offsets of the log that are neither in a listed segment nor on the disk.
pub(super) fn gaps(stored: &StoredCatalog) -> Vec<Range<Offset>> {
    let mut gaps = Vec::new();
    let mut covered_end = stored.catalog.log_start;
    for span in stored.evicted() {
        gaps.push(covered_end..span.segment.base);
        covered_end = span.end;
    }
    gaps.push(covered_end..stored.local_base);
    gaps.retain(|gap| !gap.is_empty());
    gaps
}

impl<'a> Report<'a> {
    pub fn load(folder: &'a Folder, is_member: bool) -> Result<Report<'a>, RemoteError> {
        let text = read_lines(folder, REMOTE_FILE_NAME)?;
        let lines = String::from_utf8_lossy(&text);
        let losses = lines.lines().filter_map(Entry::parse).map(|entry| entry.loss);
        let missing = losses.filter(|loss| loss.kind == LossKind::Missing && loss.from < loss.to);
        let gaps = missing.filter_map(|loss| loss.to.zip(loss.from)).collect();
        Ok(Report { folder, is_member, gaps })
    }

    /// The start of the reported gap that ends at this offset.
    pub fn gap_before(&self, end: Offset) -> Option<Offset> {
        self.gaps.get(&end).copied()
    }

    /// The parts of these gaps that the report lacks.
    pub fn unreported(&self, gaps: Vec<Range<Offset>>) -> Vec<Range<Offset>> {
        let mut parts = Vec::new();
        for Range { mut start, end } in gaps {
            for (to, from) in self.gaps.range(start..).take_while(|(_, from)| **from < end) {
                parts.push(start..*from);
                start = *to;
            }
            parts.push(start..end);
        }
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// Adds gaps durably, and returns the lines for the operator.
    pub fn add(
        &self,
        objects: Option<Objects<'_>>,
        stored: &StoredCatalog,
        gaps: &[Range<Offset>],
    ) -> Result<Vec<String>, RemoteError> {
        let mut lines = Vec::new();
        let mut added = Vec::new();
        let names: &[&str] =
            if self.is_member { &[REMOTE_FILE_NAME] } else { &[FILE_NAME, REMOTE_FILE_NAME] };
        let name = names[0];
        let (topic, partition) = &self.folder.key;
        for &Range { start, end } in gaps {
            let loss = Loss { from: Some(start), to: Some(end), ..Loss::default() };
            added.extend(Entry { loss, time: now(), epoch: None }.print().bytes());
            lines.push(format!("the offsets {start} to before {end} are lost, as {name} records"));
            // The transactions that are open where the gap begins may have ended inside it.
            let Some(objects) = objects else { continue };
            let Some(last_kept) = start.0.checked_sub(1).map(Offset) else { continue };
            let span = stored.catalog.spans_from(last_kept).next();
            let Some(span) = span.filter(|span| span.end == start) else { continue };
            let producers = evidence::snapshot(objects, &span.segment)?.unwrap_or_default();
            if let Some(first) = producers.iter().filter_map(|producer| producer.transaction).min()
            {
                lines.push(format!(
                    "transactions from offset {first} on may have lost their markers, so consumers \
                     with read_committed may get aborted records; `uringlog topic trim {topic} \
                     --partition {partition} --before {end}` deletes all records before the gap"
                ));
            }
        }
        if !gaps.is_empty() {
            for name in names {
                let mut text = read_lines(self.folder, name)?;
                text.extend_from_slice(&added);
                self.folder.write(name, &text)?;
            }
        }
        Ok(lines)
    }
}

/// Reads a report, which need not exist, and ends its last line.
pub(super) fn read_lines(folder: &Folder, name: &str) -> Result<Vec<u8>, RemoteError> {
    let path = folder.path.join(name);
    let mut text = match read_whole(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.map_err(failed(&path))?,
    };
    if text.last().is_some_and(|byte| *byte != b'\n') {
        text.push(b'\n');
    }
    Ok(text)
}
