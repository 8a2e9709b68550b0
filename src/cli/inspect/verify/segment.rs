//! Scans one segment from its first batch to its last, and checks the batches and the indexes.

use std::path::Path;

use indicatif::ProgressBar;

use super::finding::{FileDamage, Finding};
use super::index::{IndexedBatch, Indexes};
use super::partition::{Gap, Partition, SegmentScan, is_being_renamed};
use super::transactions::Event;
use crate::broker::files::member;
use crate::disk::log_file::{BatchFrame, LogFile, LogFileError};
use crate::format::batch::{BatchHeader, Codec, MAGIC_V2};
use crate::format::control;
use crate::format::names::{CLUSTER_METADATA, DirectoryState};
use crate::format::record::RecordsIter;
use crate::inspect::dump;
use crate::inspect::lock_owner;
use crate::inspect::places::{partition_of, root_of};

/// The largest distance between a segment's base offset and an offset in the segment.
const RELATIVE_OFFSET_MAX: i64 = (1 << 31) - 1;
/// The size of each read of the bytes after the last batch.
const TAIL_WINDOW_BYTES: u64 = 1 << 20;

/// Scans `partition.segments[number]`. If `is_deep`, it also checks the records in each batch.
pub fn scan(
    partition: &Partition,
    number: usize,
    is_deep: bool,
    progress: &ProgressBar,
) -> SegmentScan {
    let segment = &partition.segments[number];
    let paths = &segment.paths;
    let next_base = partition.segments.get(number + 1).map(|next| next.base);
    let mut scan = SegmentScan { is_fully_read: true, ..SegmentScan::default() };

    // The indexes are read before the log, because a server writes an entry after its batch.
    let allows_padding = next_base.is_none() || partition.is_deleted();
    let indexes = Indexes::read(segment.base, paths, allows_padding, &mut scan.findings);
    let mut log = match LogFile::open(&paths.log) {
        Ok(log) => log,
        Err(error) => {
            let findings = vec![Finding::from_log_error(error)];
            return SegmentScan { findings, is_fully_read: false, ..SegmentScan::default() };
        }
    };

    let damage = FileDamage::new(&paths.log);
    let mut scanner = Scanner { base: segment.base, next_base, is_deep, damage, indexes, scan };
    let result = scanner.run(&mut log, progress);
    let Scanner { damage, indexes, mut scan, .. } = scanner;
    if let Err(error) = result {
        scan.is_fully_read = false;
        scan.findings.push(Finding::from_log_error(error));
    }

    let has_offset_index = indexes.has_offset_index();
    let has_time_index = indexes.has_time_index();
    scan.findings.extend(indexes.finish(log.length()));
    scan.findings.extend(damage.into_findings());

    // If a server has removed the log meanwhile, it has removed the indexes too.
    let needs_indexes = log.length() != 0 && !partition.is_deleted() && paths.log.exists();
    if needs_indexes && !has_offset_index {
        report_missing_index(&paths.offset_index, &partition.path, &mut scan.findings);
    }
    if needs_indexes && !has_time_index {
        report_missing_index(&paths.time_index, &partition.path, &mut scan.findings);
    }
    scan
}

/// Reports an index as missing, unless it already has a finding or may be absent.
fn report_missing_index(index: &Path, folder: &Path, findings: &mut Vec<Finding>) {
    let has_finding = findings.iter().any(|finding| finding.path == index);
    if !has_finding && !is_being_renamed(index) && !is_members_metadata_log(folder) {
        let what = "the index is missing; it is built anew at the next start";
        findings.push(Finding::damage(index, None, what));
    }
}

/// Whether a folder holds the copy of the metadata log that a cluster's member keeps. The member
/// reads that copy only from its start, and keeps no indexes for it. The copy becomes a stray when
/// the node leaves the cluster.
fn is_members_metadata_log(folder: &Path) -> bool {
    let Some(name) = partition_of(folder) else { return false };
    name.topic.as_str() == CLUSTER_METADATA
        && (name.state != DirectoryState::Live || member::is_member(&root_of(folder)))
}

/// The state of a scan in progress.
struct Scanner {
    base: i64,
    /// The base offset of the next segment. It is `None` for the active segment.
    next_base: Option<i64>,
    is_deep: bool,
    /// The damage in the `.log`.
    damage: FileDamage,
    indexes: Indexes,
    scan: SegmentScan,
}

impl Scanner {
    fn run(&mut self, log: &mut LogFile, progress: &ProgressBar) -> Result<(), LogFileError> {
        let mut at = 0;
        let end = log.length();
        let ends_inside_batch = loop {
            match log.batch(at, end) {
                Ok(Some(frame)) => {
                    self.check_batch(log, frame)?;
                    progress.inc(frame.size);
                    at = frame.end();
                }
                Ok(None) => break at < end,
                Err(LogFileError::Corrupt { .. }) => break false,
                Err(error) => return Err(error),
            }
        };
        self.scan.bytes = at;
        progress.inc(end - at);

        if ends_inside_batch && lock_owner::is_being_written(log.path(), end) {
            return Ok(());
        }
        self.check_tail(log, at)
    }

    /// Checks the bytes after the last batch, which begin at position `at`.
    fn check_tail(&mut self, log: &mut LogFile, at: u64) -> Result<(), LogFileError> {
        let bytes = log.length() - at;
        if bytes == 0 {
            return Ok(());
        }

        let is_zero = has_only_zeros_from(log, at)?;
        let is_active = self.next_base.is_none();
        if is_zero && is_active {
            let what = format!(
                "{bytes} bytes of zeros from position {at} on: a log that was allocated beforehand"
            );
            self.scan.findings.push(Finding::note(log.path(), what));
        } else {
            let what = if is_zero { "are zeros" } else { "are no whole batch" };
            self.damage.add(at, format!("the {bytes} bytes from here to the end {what}"));
        }
        Ok(())
    }

    fn check_batch(&mut self, log: &mut LogFile, frame: BatchFrame) -> Result<(), LogFileError> {
        self.scan.batches += 1;
        if frame.magic < MAGIC_V2 {
            return self.check_old_batch(log, frame);
        }

        let at = frame.at;
        let (header, has_valid_crc) = match log.header(frame) {
            Ok(header_and_validity) => header_and_validity,
            Err(error) => return self.report_if_corrupt(at, error),
        };
        if frame.magic != MAGIC_V2 {
            self.damage.add(at, format!("format {} is not known, 2 is", frame.magic));
        }
        if !has_valid_crc {
            let what = format!("the batch of {} bytes does not have its CRC-32C", frame.size);
            self.damage.add(at, what);
        }

        let last_offset = header.base_offset.wrapping_add(header.last_offset_delta.into());
        self.check_offsets(at, header.base_offset, last_offset);
        let codec = header.codec();
        if let Err(error) = &codec {
            self.damage.add(at, error);
        }
        let record_count = i64::from(header.record_count);
        let offset_count = i64::from(header.last_offset_delta) + 1;
        if record_count < 0 || offset_count < record_count {
            let what = format!("{record_count} records in a batch of {offset_count} offsets");
            self.damage.add(at, what);
        }

        self.scan.epochs.add_batch(header.leader_epoch.0, header.base_offset, last_offset);
        let max_timestamp = header.max_timestamp.0;
        self.indexes.check_batch(IndexedBatch { at, last_offset, max_timestamp });
        if has_valid_crc && let Ok(codec) = codec {
            self.check_records(log, frame, &header, codec)?;
        }
        Ok(())
    }

    /// Checks that offsets rise from batch to batch and stay within the segment. The batch at
    /// position `at` has the offsets from `base` to `last`.
    fn check_offsets(&mut self, at: u64, base: i64, last: i64) {
        let expected = self.scan.end.unwrap_or(self.base);
        if last < base {
            self.damage.add(at, format!("the batch ends with {last}, before its base {base}"));
        }
        if base < expected {
            let what = format!("the batch begins with offset {base}, {expected} was the least");
            self.damage.add(at, what);
        } else if expected < base {
            self.scan.gaps.push(Gap { at, start: expected, end: base });
        }

        if RELATIVE_OFFSET_MAX < last.saturating_sub(self.base) {
            let what = format!("offset {last} is too far from the segment's base {}", self.base);
            self.damage.add(at, what);
        }
        if let Some(next_base) = self.next_base
            && next_base <= last
        {
            let what =
                format!("offset {last} belongs to the next segment, which begins with {next_base}");
            self.damage.add(at, what);
        }
        self.scan.end = Some(last.saturating_add(1).max(expected));
    }

    /// Records the batch's effect on transactions, and checks its records. Without `--deep`, only
    /// the records of control batches are read.
    fn check_records(
        &mut self,
        log: &mut LogFile,
        frame: BatchFrame,
        header: &BatchHeader,
        codec: Codec,
    ) -> Result<(), LogFileError> {
        let producer = header.producer_id.0;
        if header.is_transactional() && !header.is_control() {
            self.scan.transaction_events.push(Event::Data { producer, offset: header.base_offset });
        }
        if !self.is_deep && !header.is_control() {
            return Ok(());
        }

        let payload = match dump::payload(log, frame, codec) {
            Ok(payload) => payload,
            Err(error) => return self.report_if_corrupt(frame.at, error),
        };
        let mut previous_delta = -1;
        for record in RecordsIter::new(header, &payload) {
            let record = match record {
                Ok(record) => record,
                Err(error) => {
                    self.damage.add(frame.at, error);
                    break;
                }
            };
            let delta = record.offset_delta;
            if delta <= previous_delta || header.last_offset_delta < delta {
                self.damage.add(frame.at, format!("a record has offset delta {delta}"));
            }
            previous_delta = delta;

            if header.is_control()
                && let Ok(kind @ (control::ABORT | control::COMMIT)) = control::kind(record.key)
            {
                let offset = header.base_offset + i64::from(delta);
                let is_abort = kind == control::ABORT;
                self.scan.transaction_events.push(Event::Marker { producer, offset, is_abort });
            }
        }
        Ok(())
    }

    /// Checks a batch of message format 0 or 1.
    fn check_old_batch(
        &mut self,
        log: &mut LogFile,
        frame: BatchFrame,
    ) -> Result<(), LogFileError> {
        let at = frame.at;
        if at == 0 && 0 <= frame.magic {
            let what =
                format!("begins in message format {}, which is served as it is", frame.magic);
            self.scan.findings.push(Finding::note(log.path(), what));
        }

        let batch = match dump::old_batch(log, frame) {
            Ok(batch) => batch,
            Err(error) => return self.report_if_corrupt(at, error),
        };
        let dump::OldBatch { first_offset, last_offset, max_timestamp, is_valid } = batch;
        if !is_valid {
            self.damage.add(at, "the record of the old format has another CRC-32");
        }
        self.check_offsets(at, first_offset, last_offset);
        self.indexes.check_batch(IndexedBatch { at, last_offset, max_timestamp });
        Ok(())
    }

    /// Records corruption as damage, so that the scan goes on. Returns any other error.
    fn report_if_corrupt(&mut self, at: u64, error: LogFileError) -> Result<(), LogFileError> {
        match error {
            LogFileError::Corrupt { what, .. } => {
                self.damage.add(at, what);
                Ok(())
            }
            error => Err(error),
        }
    }
}

/// Whether the file has only zeros from position `at` on. The holes of a sparse file aren't read.
fn has_only_zeros_from(log: &mut LogFile, mut at: u64) -> Result<bool, LogFileError> {
    while let Some(data_start) = log.next_data(at)? {
        let count = TAIL_WINDOW_BYTES.min(log.length() - data_start);
        if log.bytes(data_start, count)?.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        at = data_start + count;
    }
    Ok(true)
}
