//! One partition's folder: its files by name, and what only all of its segments together show.

use std::cell::LazyCell;
use std::fs;
use std::path::{Path, PathBuf};

use super::epochs::{self, Changes};
use super::finding::{Finding, Limited};
use super::index::{self, Paths};
use super::root;
use super::transactions::{self, Event};
use crate::broker::files::catalog::{self, CatalogFault};
use crate::disk::Listed;
use crate::disk::log_file::{LogFile, LogFileError};
use crate::disk::plain::list_directory;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::checksums::{COPY_NAME, OffsetCopy};
use crate::format::names::{DirectoryState, FileKind, SegmentFile, Suffix};
use crate::format::remote::{CATALOG_NAME, OLD_CATALOG_PREFIX};
use crate::format::store::CONFIG_NAME;
use crate::format::{kraft_snapshot, loss_report, partition_metadata, producer_snapshot};
use crate::inspect::lost_catalog;
use crate::log::recovery::{QUARANTINE_SUFFIX, packed_segments};
use crate::sorting::DynSort;
use crate::units::u64_of;

/// Files of a partition that belong to no segment; `quorum-state` is KRaft's.
const KNOWN: &[&str] =
    &[EPOCHS_NAME, CATALOG_NAME, partition_metadata::FILE_NAME, CONFIG_NAME, "quorum-state"];

/// What reading a segment gave.
#[derive(Debug, Default)]
pub struct Walked {
    /// Batches.
    pub batches: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The offset behind the last batch; `None` without one.
    pub end: Option<i64>,
    /// Position, offset that was expected, offset that was there.
    pub gaps: Vec<(u64, i64, i64)>,
    /// Leader epochs of the batches.
    pub epochs: Changes,
    /// Whether all of it could be read.
    pub is_seen: bool,
    /// What happened to transactions.
    pub events: Vec<Event>,
    /// What is wrong with the segment's files.
    pub findings: Vec<Finding>,
}

/// A segment.
#[derive(Debug)]
pub struct Segment {
    /// Its base offset.
    pub base: i64,
    /// Bytes of its log.
    pub bytes: u64,
    /// Its files.
    pub paths: Paths,
    /// Once it has been read.
    pub walked: Option<Walked>,
}

impl Segment {
    /// The offset behind its last batch.
    pub fn end(&self) -> i64 {
        self.walked.as_ref().and_then(|it| it.end).unwrap_or(self.base)
    }
}

/// A partition.
#[derive(Debug)]
pub struct Partition {
    /// Its folder.
    pub path: PathBuf,
    /// By base offset.
    pub segments: Vec<Segment>,
    /// Whether all of it could be read: what is missing from a part says nothing.
    pub is_seen: bool,
    /// Whether it has a catalog of segments in a bucket, or should have one.
    pub is_tiered: bool,
    /// Producer snapshots by the offset in their names.
    snapshots: Vec<(i64, PathBuf)>,
    /// Snapshots of KRaft's metadata.
    checkpoints: Vec<PathBuf>,
}

impl Partition {
    /// Looks through the folder.
    pub fn list(path: &Path, findings: &mut Vec<Finding>) -> Partition {
        let mut partition = Partition {
            path: path.to_owned(),
            segments: Vec::new(),
            is_seen: true,
            is_tiered: false,
            snapshots: Vec::new(),
            checkpoints: Vec::new(),
        };
        let entries = fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let mut names: Vec<String> = match entries {
            Ok(entries) => entries.iter().map(|it| lossy(&it.path())).collect(),
            Err(error) => {
                findings.push(Finding::unread(path, &error));
                partition.is_seen = false;
                return partition;
            }
        };
        names.dyn_sort();
        let listed = LazyCell::new(|| list_directory(path).unwrap_or_default());
        let packed = LazyCell::new(|| packed_segments(&listed));
        let mut others = Vec::new();
        for name in names {
            let file = path.join(&name);
            match SegmentFile::parse(&name) {
                Some(SegmentFile { base, kind, suffix: Suffix::None }) => match kind {
                    FileKind::Log => partition.segments.push(segment(base.to_wire(), &file)),
                    FileKind::Snapshot => partition.snapshots.push((base.to_wire(), file)),
                    _ => others.push((base.to_wire(), file)),
                },
                Some(SegmentFile { suffix: Suffix::Swap, kind, .. }) => {
                    findings.extend(check_swap(&file, kind, &listed));
                }
                Some(SegmentFile { suffix, .. }) => {
                    let what = match suffix {
                        Suffix::Deleted => "a deleted file that waits for its removal",
                        _ => "a cleaner was writing it; the next start removes it",
                    };
                    findings.push(Finding::note(&file, what));
                }
                None if name == COPY_NAME => findings.extend(check_copy(&file)),
                None if KNOWN.contains(&name.as_str()) => {}
                None if name.ends_with(kraft_snapshot::SUFFIX) => partition.checkpoints.push(file),
                None if name.ends_with(kraft_snapshot::PART_SUFFIX) => {
                    findings.push(Finding::note(&file, "a snapshot that is not finished"));
                }
                None if SegmentFile::parse(&name.to_ascii_lowercase()).is_some() => {
                    let what = "a segment's file by its name, but in another case: rename it";
                    findings.push(Finding::damage(&file, None, what));
                }
                None if packed.contains(&name) => {
                    findings.push(Finding::damage(&file, None, "a compressed segment: unpack it"));
                }
                None => findings.push(Finding::note(&file, describe(&name))),
            }
        }
        for (base, file) in others {
            if partition.segments.binary_search_by_key(&base, |it| it.base).is_err() {
                findings.push(orphan(&file));
            }
        }
        partition
    }

    /// Whether the folder waits for its removal, where files are as a kill would have left them.
    pub fn is_doomed(&self) -> bool {
        let state = root::partition_of(&self.path).map(|it| it.state);
        matches!(state, Some(DirectoryState::Deleted(_)))
    }

    /// Whether the folder is not named as a deleted partition, a stray or a copy.
    pub fn is_live(&self) -> bool {
        root::partition_of(&self.path).is_none_or(|it| it.state == DirectoryState::Live)
    }

    /// Whether it is a log in use, so that each segment has its indexes.
    pub fn is_log(&self) -> bool {
        !self.is_doomed()
    }

    /// What has been read.
    pub fn walked(&self) -> impl Iterator<Item = &Walked> {
        self.segments.iter().filter_map(|it| it.walked.as_ref())
    }

    /// The first offset and the one behind the last.
    pub fn range(&self) -> (i64, i64) {
        let first = self.segments.first().map_or(0, |it| it.base);
        (first, self.segments.last().map_or(first, Segment::end))
    }

    /// What segments show together. `cleaned` is the offset up to which the cleaner has been, if
    /// that is known: gaps below are its work.
    pub fn check(&mut self, cleaned: Option<i64>, findings: &mut Vec<Finding>) {
        for segment in &mut self.segments {
            if let Some(walked) = &mut segment.walked {
                self.is_seen &= walked.is_seen;
                findings.append(&mut walked.findings);
            }
        }
        if !self.is_seen {
            return;
        }
        self.check_metadata(findings);
        findings.extend(self.check_catalog());
        self.check_gaps(cleaned, findings);
        let entries = epochs::read(&self.path.join(EPOCHS_NAME), findings);
        let mut newest = epochs::NONE;
        let walked = self.segments.iter().filter_map(|it| it.walked.as_ref());
        let copied = epochs::copied_fall(&self.path, walked.map(|it| &it.epochs));
        for segment in &self.segments {
            if let Some(walked) = segment.walked.as_ref().filter(|_| copied.is_none()) {
                let log = &segment.paths.log;
                let changes = &walked.epochs;
                findings.extend(epochs::check(log, changes, &entries, &mut newest));
            }
        }
        findings.extend(copied);
        let open = self.check_snapshots(findings);
        findings.extend(transactions::check(&self.segments, &open));
        for path in &self.checkpoints {
            findings.extend(check_metadata_snapshot(path));
        }
    }

    fn check_metadata(&self, findings: &mut Vec<Finding>) {
        let path = self.path.join(partition_metadata::FILE_NAME);
        match index::read(&path) {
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

    fn check_catalog(&mut self) -> Option<Finding> {
        let path = self.path.join(CATALOG_NAME);
        let finding = match self.is_live().then(|| catalog::read(&self.path))? {
            Ok(Some(_)) => None,
            Ok(None) => Some(Finding::damage(&self.path, None, lost_catalog::find(&self.path)?)),
            Err(CatalogFault::Unreadable(error)) => Some(Finding::unread(&path, &error)),
            Err(CatalogFault::Refused(error)) => Some(Finding::damage(&path, None, error)),
        };
        self.is_tiered = true;
        finding
    }

    /// Only the cleaner makes gaps, and never in the last segment.
    fn check_gaps(&self, cleaned: Option<i64>, findings: &mut Vec<Finding>) {
        for (number, segment) in self.segments.iter().enumerate() {
            let Some(walked) = &segment.walked else { continue };
            let is_last = number + 1 == self.segments.len();
            let mut found = Limited::new(&segment.paths.log);
            let mut missing = 0_i64;
            for &(at, expected, base) in &walked.gaps {
                let is_known = cleaned.is_some_and(|cleaned| base <= cleaned);
                if is_last && !is_known {
                    let what = format!("offsets {expected} to {} are missing", base - 1);
                    found.damage(at, what);
                } else {
                    missing = missing.saturating_add(base - expected);
                }
            }
            findings.extend(found.into_findings());
            let next = self.segments.get(number + 1).map(|it| it.base);
            if let Some(next) = next.filter(|it| segment.end() < *it && cleaned < Some(*it)) {
                let what = format!("offsets {} to {} are in no segment", segment.end(), next - 1);
                findings.push(Finding::note(&segment.paths.log, what));
            }
            if missing != 0 {
                let what = format!("{missing} offsets are missing, as compaction leaves it");
                findings.push(Finding::note(&segment.paths.log, what));
            }
        }
    }

    /// Returns where transactions were open at the first segment's base.
    fn check_snapshots(&self, findings: &mut Vec<Finding>) -> Vec<(i64, i64)> {
        let (start, end) = self.range();
        let mut open = Vec::new();
        for (offset, path) in &self.snapshots {
            let bytes = match index::read(path) {
                Ok(bytes) => bytes.unwrap_or_default(),
                Err(finding) => {
                    findings.push(finding);
                    continue;
                }
            };
            let entries = match producer_snapshot::decode(&bytes) {
                Ok(entries) => entries,
                Err(error) => {
                    findings.push(Finding::damage(path, None, error));
                    continue;
                }
            };
            let used = producer_snapshot::file_bytes(entries.len());
            if used != bytes.len() {
                let what = format!("{} bytes after its producers", bytes.len() - used);
                findings.push(Finding::damage(path, Some(u64_of(used)), what));
            }
            if end < *offset && self.is_log() {
                let what = format!("state at {offset}, but the log ends with {end}");
                findings.push(Finding::damage(path, None, what));
            }
            for entry in &entries {
                let last = entry.batch.map_or(-1, |it| it.last_offset.to_wire());
                let transaction = entry.transaction.map_or(-1, |it| it.to_wire());
                if *offset <= last.max(transaction) {
                    let what = format!(
                        "producer {} has offset {} in the state at {offset}",
                        entry.producer_id,
                        last.max(transaction)
                    );
                    findings.push(Finding::damage(path, None, what));
                }
                if *offset == start && 0 <= transaction {
                    open.push((entry.producer_id.0, transaction));
                }
            }
        }
        open
    }
}

/// Describes a file that the log does not read.
fn describe(name: &str) -> &'static str {
    match name {
        loss_report::FILE_NAME | loss_report::REMOTE_FILE_NAME => {
            "it lists records that were found lost"
        }
        _ if name.ends_with(QUARANTINE_SUFFIX) => "bytes that a recovery has set aside",
        _ if name.starts_with(OLD_CATALOG_PREFIX) => "a catalog that a repair has replaced",
        _ => "no file of a partition log",
    }
}

fn lossy(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn orphan(file: &Path) -> Finding {
    let what = "there is no .log of this segment; the next start removes the file";
    match is_being_renamed(&file.with_extension("log")) {
        true => Finding::note(file, what),
        false => Finding::damage(file, None, what),
    }
}

fn check_copy(path: &Path) -> Option<Finding> {
    match index::read(path) {
        Ok(bytes) => OffsetCopy::parse(&bytes?)
            .is_none()
            .then(|| Finding::damage(path, None, "damaged; the next start writes it anew")),
        Err(finding) => Some(finding),
    }
}

fn segment(base: i64, log: &Path) -> Segment {
    Segment {
        base,
        bytes: fs::metadata(log).map_or(0, |it| it.len()),
        paths: Paths {
            log: log.to_owned(),
            offsets: log.with_extension("index"),
            times: log.with_extension("timeindex"),
            aborted: log.with_extension("txnindex"),
        },
        walked: None,
    }
}

/// Whether a deletion or a compaction was cut short between the files of a segment.
pub fn is_being_renamed(path: &Path) -> bool {
    let with = |suffix: Suffix| path.with_file_name(lossy(path) + suffix.as_str());
    with(Suffix::Deleted).exists() || with(Suffix::Swap).exists()
}

fn check_swap(path: &Path, kind: FileKind, listed: &[Listed]) -> Vec<Finding> {
    let found = listed.binary_search_by_key(&&lossy(path), |it| &it.name).map(|at| &listed[at]);
    if found.is_ok_and(|it| it.is_alias || !it.is_file) {
        let what = "it is to replace a file, and is a link to another name or no file: put the \
                    file itself there, since it may have the only copy of its records";
        return vec![Finding::damage(path, None, what)];
    }
    let damages = if kind == FileKind::Log { check_batches(path) } else { Vec::new() };
    // A server that runs may have finished the swap meanwhile.
    if !damages.is_empty() && path.exists() {
        return damages;
    }
    vec![Finding::note(path, "a file about to replace others; the next start goes on with that")]
}

/// As a start would read it. A server that runs may have removed it meanwhile.
fn check_metadata_snapshot(path: &Path) -> Vec<Finding> {
    let damages = check_batches(path);
    match index::read(path) {
        Ok(None) => Vec::new(),
        Ok(Some(bytes)) if damages.is_empty() => {
            let error = kraft_snapshot::Snapshot::decode(&bytes).err();
            Vec::from_iter(error.map(|error| Finding::damage(path, None, error)))
        }
        Ok(Some(_)) | Err(_) => damages,
    }
}

/// Every batch has its CRC, and nothing else is in the file.
fn check_batches(path: &Path) -> Vec<Finding> {
    let mut found = Limited::new(path);
    let mut check = || -> Result<(), LogFileError> {
        let mut log = LogFile::open(path)?;
        let mut at = 0;
        while let Some(batch) = log.batch(at, log.length())? {
            let (_, is_valid) = log.header(batch)?;
            if !is_valid {
                found.damage(at, "the batch does not have its CRC-32C");
            }
            at = batch.end();
        }
        if at != log.length() {
            found.damage(at, "the bytes from here to the end are no whole batch");
        }
        Ok(())
    };
    let outcome = check();
    let mut findings = found.into_findings();
    findings.extend(outcome.err().map(Finding::of_log));
    findings
}
