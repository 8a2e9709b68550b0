//! Checks the folder of one partition: the names of its files, and the rules that span several
//! segments.

use std::cell::LazyCell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::epochs::{self, EpochRuns};
use super::finding::{FileDamage, Finding};
use super::index::{self, SegmentPaths};
use super::root;
use super::transactions::{self, Event, OpenTransactions};
use crate::broker::files::catalog::{self, CatalogFault};
use crate::disk::Listed;
use crate::disk::log_file::{LogFile, LogFileError};
use crate::disk::plain::list_directory;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::checksums::{COPY_NAME, OffsetCopy};
use crate::format::names::{DirectoryState, FileKind, SegmentFile, Suffix};
use crate::format::producer_snapshot::{self, ProducerEntry};
use crate::format::remote::{CATALOG_NAME, OLD_CATALOG_PREFIX};
use crate::format::store_files::CONFIG_NAME;
use crate::format::{kraft_snapshot, loss_report, partition_metadata};
use crate::inspect::lost_catalog;
use crate::log::recovery::{QUARANTINE_SUFFIX, packed_segments};
use crate::sorting::DynSort;
use crate::units::{Offset, u64_of};

/// The files of a partition that belong to no segment. KRaft writes `quorum-state`.
const KNOWN_FILES: &[&str] =
    &[EPOCHS_NAME, CATALOG_NAME, partition_metadata::FILE_NAME, CONFIG_NAME, "quorum-state"];

/// The result of reading a segment from its first batch to its last.
#[derive(Debug, Default)]
pub struct SegmentScan {
    /// The number of batches.
    pub batches: u64,
    /// The total size of the batches.
    pub bytes: u64,
    /// The offset after the last batch. It is `None` if there is no batch.
    pub end: Option<i64>,
    pub gaps: Vec<Gap>,
    pub epochs: EpochRuns,
    /// Whether the `.log` could be read without an I/O error.
    pub is_fully_read: bool,
    /// The transactional batches and markers, in the order of the file.
    pub transaction_events: Vec<Event>,
    /// The findings about the segment's files.
    pub findings: Vec<Finding>,
}

/// Offsets that are missing before a batch.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    /// The position of the batch after the gap.
    pub at: u64,
    /// The first missing offset.
    pub start: i64,
    /// The base offset of the batch after the gap.
    pub end: i64,
}

#[derive(Debug)]
pub struct Segment {
    pub base: i64,
    /// The size of the `.log` when the folder was listed.
    pub bytes: u64,
    pub paths: SegmentPaths,
    /// This is `None` until the segment has been scanned.
    pub scan: Option<SegmentScan>,
}

impl Segment {
    fn new(base: i64, log: &Path) -> Segment {
        Segment {
            base,
            bytes: fs::metadata(log).map_or(0, |metadata| metadata.len()),
            paths: SegmentPaths {
                log: log.to_owned(),
                offset_index: log.with_extension("index"),
                time_index: log.with_extension("timeindex"),
                transaction_index: log.with_extension("txnindex"),
            },
            scan: None,
        }
    }

    /// Returns the offset after the segment's last batch.
    pub fn end(&self) -> i64 {
        self.scan.as_ref().and_then(|scan| scan.end).unwrap_or(self.base)
    }
}

#[derive(Debug)]
pub struct Partition {
    /// The partition's folder.
    pub path: PathBuf,
    /// The segments, in the order of their base offsets.
    pub segments: Vec<Segment>,
    /// Whether the folder and all segments could be read. If not, records that seem to be missing
    /// prove nothing.
    pub is_fully_read: bool,
    /// Whether the partition has a catalog of segments in a bucket, or should have one.
    pub is_tiered: bool,
    /// The producer snapshots, each with the offset in its name.
    producer_snapshots: Vec<(i64, PathBuf)>,
    /// The snapshots of KRaft's metadata.
    metadata_snapshots: Vec<PathBuf>,
}

impl Partition {
    /// Classifies the files of a folder by their names, and reports those that do not belong there.
    pub fn list(path: &Path, findings: &mut Vec<Finding>) -> Partition {
        let mut partition = Partition {
            path: path.to_owned(),
            segments: Vec::new(),
            is_fully_read: true,
            is_tiered: false,
            producer_snapshots: Vec::new(),
            metadata_snapshots: Vec::new(),
        };
        let names = match sorted_file_names(path) {
            Ok(names) => names,
            Err(error) => {
                findings.push(Finding::from_read_error(path, &error));
                partition.is_fully_read = false;
                return partition;
            }
        };

        // Only unusual files need these two.
        let listing = LazyCell::new(|| list_directory(path).unwrap_or_default());
        let compressed_segments = LazyCell::new(|| packed_segments(&listing));

        let mut indexes = Vec::new();
        for name in names {
            let file = path.join(&name);
            if let Some(SegmentFile { base, kind, suffix }) = SegmentFile::parse(&name) {
                let base = base.to_wire();
                match suffix {
                    Suffix::None => match kind {
                        FileKind::Log => partition.segments.push(Segment::new(base, &file)),
                        FileKind::Snapshot => partition.producer_snapshots.push((base, file)),
                        _ => indexes.push((base, file)),
                    },
                    Suffix::Swap => findings.extend(check_swap_file(&file, kind, &listing)),
                    Suffix::Deleted => {
                        let what = "a deleted file that waits for its removal";
                        findings.push(Finding::note(&file, what));
                    }
                    _ => {
                        let what = "a cleaner was writing it; the next start removes it";
                        findings.push(Finding::note(&file, what));
                    }
                }
            } else if name == COPY_NAME {
                findings.extend(check_offset_copy(&file));
            } else if KNOWN_FILES.contains(&name.as_str()) {
                continue;
            } else if name.ends_with(kraft_snapshot::SUFFIX) {
                partition.metadata_snapshots.push(file);
            } else if name.ends_with(kraft_snapshot::PART_SUFFIX) {
                findings.push(Finding::note(&file, "a snapshot that is not finished"));
            } else if SegmentFile::parse(&name.to_ascii_lowercase()).is_some() {
                let what = "a segment's file by its name, but in another case: rename it";
                findings.push(Finding::damage(&file, None, what));
            } else if compressed_segments.contains(&name) {
                findings.push(Finding::damage(&file, None, "a compressed segment: unpack it"));
            } else {
                findings.push(Finding::note(&file, describe_unused_file(&name)));
            }
        }

        for (base, file) in indexes {
            if partition.segments.binary_search_by_key(&base, |segment| segment.base).is_err() {
                findings.push(report_index_without_log(&file));
            }
        }
        partition
    }

    /// Whether the folder is named as a deleted partition, which waits for its removal. The files
    /// of such a folder are as a kill would have left them.
    pub fn is_deleted(&self) -> bool {
        let state = root::partition_of(&self.path).map(|name| name.state);
        matches!(state, Some(DirectoryState::Deleted(_)))
    }

    /// Whether the folder is not named as a deleted partition, a stray or a copy.
    pub fn is_live(&self) -> bool {
        root::partition_of(&self.path).is_none_or(|name| name.state == DirectoryState::Live)
    }

    /// Returns the results of the segments that have been scanned.
    pub fn scans(&self) -> impl Iterator<Item = &SegmentScan> {
        self.segments.iter().filter_map(|segment| segment.scan.as_ref())
    }

    /// Returns the base offset of the first segment.
    pub fn start(&self) -> i64 {
        self.segments.first().map_or(0, |segment| segment.base)
    }

    /// Returns the offset after the last batch.
    pub fn end(&self) -> i64 {
        self.segments.last().map_or(0, Segment::end)
    }

    /// Collects the findings of the scanned segments, and runs the checks that span segments.
    ///
    /// `cleaned_up_to` is the offset up to which the cleaner has compacted the log, if that is
    /// known. Gaps below that offset are the cleaner's work.
    pub fn check(&mut self, cleaned_up_to: Option<i64>, findings: &mut Vec<Finding>) {
        for segment in &mut self.segments {
            if let Some(scan) = &mut segment.scan {
                self.is_fully_read &= scan.is_fully_read;
                findings.append(&mut scan.findings);
            }
        }
        if !self.is_fully_read {
            return;
        }

        self.check_topic_id(findings);
        self.check_catalog(findings);
        self.check_gaps(cleaned_up_to, findings);
        self.check_epochs(findings);
        let open_at_start = self.check_producer_snapshots(findings);
        findings.extend(transactions::check(&self.segments, open_at_start));
        for path in &self.metadata_snapshots {
            findings.extend(check_metadata_snapshot(path));
        }
    }

    fn check_topic_id(&self, findings: &mut Vec<Finding>) {
        let path = self.path.join(partition_metadata::FILE_NAME);
        match index::read_file(&path) {
            Ok(Some(bytes)) => {
                if let Err(error) = partition_metadata::parse(&bytes) {
                    findings.push(Finding::damage(&path, None, error));
                }
            }
            Ok(None) => {
                let what = "missing: Kafka takes a folder without a topic id for a stray";
                findings.push(Finding::note(&path, what));
            }
            Err(finding) => findings.push(finding),
        }
    }

    /// Reports a catalog that is unusable or lost, and sets `is_tiered`.
    fn check_catalog(&mut self, findings: &mut Vec<Finding>) {
        if !self.is_live() {
            return;
        }
        let path = self.path.join(CATALOG_NAME);
        match catalog::read(&self.path) {
            Ok(Some(_)) => {}
            Ok(None) => {
                let Some(remote_records) = lost_catalog::find(&self.path) else { return };
                findings.push(Finding::damage(&self.path, None, remote_records));
            }
            Err(CatalogFault::Unreadable(error)) => {
                findings.push(Finding::from_read_error(&path, &error));
            }
            Err(CatalogFault::Refused(error)) => findings.push(Finding::damage(&path, None, error)),
        }
        self.is_tiered = true;
    }

    /// Reports missing offsets. Only the cleaner makes gaps, and never in the active segment.
    fn check_gaps(&self, cleaned_up_to: Option<i64>, findings: &mut Vec<Finding>) {
        let is_cleaned = |offset: i64| cleaned_up_to.is_some_and(|cleaned| offset <= cleaned);
        for (number, segment) in self.segments.iter().enumerate() {
            let Some(scan) = &segment.scan else { continue };
            let log = &segment.paths.log;
            let next_segment = self.segments.get(number + 1);
            let is_active = next_segment.is_none();

            let mut damage = FileDamage::new(log);
            let mut compacted = 0_i64;
            for gap in &scan.gaps {
                if is_active && !is_cleaned(gap.end) {
                    let what = format!("offsets {} to {} are missing", gap.start, gap.end - 1);
                    damage.add(gap.at, what);
                } else {
                    compacted = compacted.saturating_add(gap.end - gap.start);
                }
            }
            findings.extend(damage.into_findings());

            let end = segment.end();
            if let Some(next) = next_segment
                && end < next.base
                && !is_cleaned(next.base)
            {
                let what = format!("offsets {end} to {} are in no segment", next.base - 1);
                findings.push(Finding::note(log, what));
            }
            if compacted != 0 {
                let what = format!("{compacted} offsets are missing, as compaction leaves it");
                findings.push(Finding::note(log, what));
            }
        }
    }

    fn check_epochs(&self, findings: &mut Vec<Finding>) {
        let checkpoint = epochs::read_checkpoint(&self.path.join(EPOCHS_NAME), findings);
        let runs = self.scans().map(|scan| &scan.epochs);
        if let Some(note) = epochs::fall_in_replica(&self.path, runs) {
            findings.push(note);
            return;
        }

        let mut highest_epoch = epochs::NONE;
        for segment in &self.segments {
            let Some(scan) = &segment.scan else { continue };
            let log = &segment.paths.log;
            findings.extend(epochs::check(log, &scan.epochs, &checkpoint, &mut highest_epoch));
        }
    }

    /// Checks the producer snapshots, and returns the transactions that were open at the base
    /// offset of the first segment.
    fn check_producer_snapshots(&self, findings: &mut Vec<Finding>) -> OpenTransactions {
        let end = self.end();
        let mut open_at_start = OpenTransactions::new();
        for &(offset, ref path) in &self.producer_snapshots {
            let Some(producers) = read_producer_snapshot(path, findings) else { continue };
            if end < offset && !self.is_deleted() {
                let what = format!("state at {offset}, but the log ends with {end}");
                findings.push(Finding::damage(path, None, what));
            }

            for producer in &producers {
                let last_offset = producer.batch.map_or(-1, |batch| batch.last_offset.to_wire());
                let transaction_start = producer.transaction.map_or(-1, Offset::to_wire);
                let highest_offset = last_offset.max(transaction_start);
                if offset <= highest_offset {
                    let what = format!(
                        "producer {} has offset {highest_offset} in the state at {offset}",
                        producer.producer_id,
                    );
                    findings.push(Finding::damage(path, None, what));
                }
                if offset == self.start() && 0 <= transaction_start {
                    open_at_start.insert(producer.producer_id.0, transaction_start);
                }
            }
        }
        open_at_start
    }
}

/// Decodes a producer snapshot, and reports the faults of the file itself.
fn read_producer_snapshot(path: &Path, findings: &mut Vec<Finding>) -> Option<Vec<ProducerEntry>> {
    let bytes = match index::read_file(path) {
        Ok(bytes) => bytes.unwrap_or_default(),
        Err(finding) => {
            findings.push(finding);
            return None;
        }
    };
    let producers = match producer_snapshot::decode(&bytes) {
        Ok(producers) => producers,
        Err(error) => {
            findings.push(Finding::damage(path, None, error));
            return None;
        }
    };

    let used = producer_snapshot::file_bytes(producers.len());
    if used != bytes.len() {
        let what = format!("{} bytes after its producers", bytes.len() - used);
        findings.push(Finding::damage(path, Some(u64_of(used)), what));
    }
    Some(producers)
}

fn sorted_file_names(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        names.push(file_name(&entry?.path()));
    }
    names.dyn_sort();
    Ok(names)
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Describes a file that the log does not read.
fn describe_unused_file(name: &str) -> &'static str {
    match name {
        loss_report::FILE_NAME | loss_report::REMOTE_FILE_NAME => {
            "it lists records that were found lost"
        }
        _ if name.ends_with(QUARANTINE_SUFFIX) => "bytes that a recovery has set aside",
        _ if name.starts_with(OLD_CATALOG_PREFIX) => "a catalog that a repair has replaced",
        _ => "no file of a partition log",
    }
}

fn report_index_without_log(index: &Path) -> Finding {
    let what = "there is no .log of this segment; the next start removes the file";
    if is_being_renamed(&index.with_extension("log")) {
        Finding::note(index, what)
    } else {
        Finding::damage(index, None, what)
    }
}

/// Checks the folder's own copy of its lines in the checkpoints of log starts and of the cleaner.
fn check_offset_copy(path: &Path) -> Option<Finding> {
    match index::read_file(path) {
        Ok(Some(bytes)) if OffsetCopy::parse(&bytes).is_none() => {
            Some(Finding::damage(path, None, "damaged; the next start writes it anew"))
        }
        Ok(_) => None,
        Err(finding) => Some(finding),
    }
}

/// Whether a segment's file exists with the suffix `.deleted` or `.swap`. A deletion or a
/// compaction renames the files of a segment one by one, and may have been interrupted.
pub fn is_being_renamed(path: &Path) -> bool {
    let with_suffix = |suffix: Suffix| path.with_file_name(file_name(path) + suffix.as_str());
    with_suffix(Suffix::Deleted).exists() || with_suffix(Suffix::Swap).exists()
}

/// Checks a `.swap` file, which the cleaner has finished and which is about to replace others.
fn check_swap_file(path: &Path, kind: FileKind, listing: &[Listed]) -> Vec<Finding> {
    let name = file_name(path);
    if let Ok(position) = listing.binary_search_by(|entry| entry.name.cmp(&name))
        && (listing[position].is_alias || !listing[position].is_file)
    {
        let what = "it is to replace a file, and is a link to another name or no file: put the \
                    file itself there, since it may have the only copy of its records";
        return vec![Finding::damage(path, None, what)];
    }

    let findings = if kind == FileKind::Log { check_batches(path) } else { Vec::new() };
    // A running server may have finished the swap meanwhile.
    if !findings.is_empty() && path.exists() {
        return findings;
    }
    vec![Finding::note(path, "a file about to replace others; the next start goes on with that")]
}

/// Checks that a start could read a KRaft snapshot.
fn check_metadata_snapshot(path: &Path) -> Vec<Finding> {
    let batch_findings = check_batches(path);
    match index::read_file(path) {
        // A running server has removed the snapshot meanwhile.
        Ok(None) => Vec::new(),
        Ok(Some(bytes)) if batch_findings.is_empty() => {
            match kraft_snapshot::Snapshot::decode(&bytes) {
                Ok(_) => Vec::new(),
                Err(error) => vec![Finding::damage(path, None, error)],
            }
        }
        Ok(Some(_)) | Err(_) => batch_findings,
    }
}

/// Checks that a file holds nothing but whole batches with valid CRCs.
fn check_batches(path: &Path) -> Vec<Finding> {
    let mut damage = FileDamage::new(path);
    let result = find_damaged_batches(path, &mut damage);
    let mut findings = damage.into_findings();
    if let Err(error) = result {
        findings.push(Finding::from_log_error(error));
    }
    findings
}

fn find_damaged_batches(path: &Path, damage: &mut FileDamage) -> Result<(), LogFileError> {
    let mut log = LogFile::open(path)?;
    let mut at = 0;
    while let Some(frame) = log.batch(at, log.length())? {
        let (_, has_valid_crc) = log.header(frame)?;
        if !has_valid_crc {
            damage.add(at, "the batch does not have its CRC-32C");
        }
        at = frame.end();
    }
    if at != log.length() {
        damage.add(at, "the bytes from here to the end are no whole batch");
    }
    Ok(())
}
