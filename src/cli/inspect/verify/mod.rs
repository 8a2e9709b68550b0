//! `uringlog verify`: checks everything about a Kafka log directory that can be checked without
//! changing the directory and without a server.
//!
//! The checks run in this order:
//!
//! 1. the batches and indexes of each segment, in parallel (`segment`);
//! 2. the rules that span the segments of a partition (`partition`);
//! 3. the files at the root of the directory (`root`);
//! 4. the offsets of groups (`committed`).
//!
//! Nothing that Kafka itself leaves behind counts as damage.

pub mod args;
mod committed;
mod deleted;
mod epochs;
mod finding;
mod index;
mod internal_log;
mod journals;
mod look;
mod partition;
mod remote;
mod root;
mod segment;
mod store;
mod transactions;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub(super) use committed::read_group_offsets;
use std::slice;
use std::time::Instant;

use committed::Committed;
pub(crate) use finding::{Finding, Kind};
use look::Inspection;

use crate::broker::files::member;
use crate::bucket::Bucket;
use crate::format::schema::Value;
use crate::inspect::object::{long, object};
use crate::inspect::words::plural;
use crate::inspect::{places, progress};
use crate::internals::parallel;
use crate::sorting::DynSort;
use crate::units::u64_of;

/// The options of `uringlog verify`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifyOptions {
    /// A log directory, or the folder of one partition.
    pub directory: PathBuf,
    /// The number of segments that are read at the same time.
    pub threads: usize,
    /// Whether the records in each batch are checked too.
    pub is_deep: bool,
    /// Whether the findings are printed as JSON.
    pub json: bool,
}

/// The overall result of a verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VerifyOutcome {
    /// Nothing is damaged.
    Clean,
    /// Something is damaged.
    Findings,
    /// Something could not be read, and is therefore unchecked.
    Unseen,
}

impl VerifyOutcome {
    /// Returns the exit status of the command.
    pub fn exit_status(self) -> u8 {
        match self {
            VerifyOutcome::Clean => 0,
            VerifyOutcome::Findings => 1,
            VerifyOutcome::Unseen => 2,
        }
    }
}

/// The reason why a directory can't be verified at all.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The directory can't be read.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// The directory has neither partitions nor segments.
    #[error(
        "{} is no log directory: there is no folder named like a partition (topic-0) in it, and \
         no .log file; name a log directory or the folder of a partition",
        .0.display()
    )]
    NoLogs(PathBuf),
    /// Standard output can't be written.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

/// The amount of data that was checked.
#[derive(Clone, Copy, Default)]
struct Counts {
    partitions: usize,
    segments: usize,
    batches: u64,
    bytes: u64,
    /// This is `None` if the bucket was not checked.
    remote: Option<remote::Counts>,
}

/// Verifies a directory, and writes the findings and a summary to `out`.
///
/// # Errors
/// [`VerifyError`].
pub fn run(options: &VerifyOptions, out: &mut dyn Write) -> Result<VerifyOutcome, VerifyError> {
    run_with_bucket(options, None, out)
}

/// Like [`run`], and also checks the objects that tiered partitions have in the bucket.
///
/// # Errors
/// [`VerifyError`].
pub fn run_with_bucket(
    options: &VerifyOptions,
    bucket: Option<&Bucket>,
    out: &mut dyn Write,
) -> Result<VerifyOutcome, VerifyError> {
    let started = Instant::now();
    let verification = verify(options, bucket)?;
    let seconds = started.elapsed().as_secs_f64();
    if options.json {
        verification.write_json(seconds, out)?;
    } else {
        verification.write_text(seconds, out)?;
    }
    Ok(verification.outcome())
}

/// Verifies a directory, and returns the findings without printing them.
pub(crate) fn findings(options: &VerifyOptions) -> Result<Vec<Finding>, VerifyError> {
    Ok(verify(options, None)?.findings)
}

fn verify(options: &VerifyOptions, bucket: Option<&Bucket>) -> Result<Verification, VerifyError> {
    let directory = &options.directory;
    let mut findings = Vec::new();

    // The recorded offsets are read before the logs are listed. A running server may append and
    // roll meanwhile, and the logs must then still contain every offset that was read here.
    let root = root::Root::read(directory, &mut findings);
    // In a cluster, a committed offset may well be ahead of a replica that lags.
    let is_standalone = root.is_some() && !member::is_member(directory);
    let committed = if is_standalone { Committed::read(directory, &mut findings) } else { None };

    let mut inspections = list_partitions(directory, &mut findings)?;
    scan_segments(&mut inspections, options);
    for inspection in &mut inspections {
        let cleaned_up_to =
            root.as_ref().and_then(|root| root.cleaned_up_to(&inspection.partition));
        inspection.check(cleaned_up_to);
        inspection.recheck(cleaned_up_to, |next| scan_segments(slice::from_mut(next), options));
    }
    if root.is_some() {
        deleted::downgrade_damage(directory, &mut inspections);
    }

    let mut counts = Counts { partitions: inspections.len(), ..Counts::default() };
    for inspection in &mut inspections {
        findings.append(&mut inspection.findings);
        counts.segments += inspection.partition.segments.len();
        for scan in inspection.partition.scans() {
            counts.batches += scan.batches;
            counts.bytes += scan.bytes;
        }
    }

    let partitions = || inspections.iter().map(|inspection| &inspection.partition);
    if let Some(root) = root {
        root.check(partitions(), &mut findings);
    }
    if let Some(committed) = committed {
        findings.extend(committed.check(partitions()));
    }
    if let Some(bucket) = bucket {
        let live_partitions = partitions().filter(|partition| partition.is_live());
        let folders: Vec<&Path> =
            live_partitions.map(|partition| partition.path.as_path()).collect();
        counts.remote = Some(remote::check(bucket, &folders, &mut findings));
    }

    findings.dyn_sort_by(|a, b| (&a.path, a.position).cmp(&(&b.path, b.position)));
    Ok(Verification { findings, counts })
}

/// Begins an inspection for each partition in a log directory, or for the directory itself if it is
/// the folder of a partition.
fn list_partitions(
    directory: &Path,
    findings: &mut Vec<Finding>,
) -> Result<Vec<Inspection>, VerifyError> {
    let read_error = |error| VerifyError::Read { path: directory.to_owned(), error };
    let is_named_as_partition = |path: &Path| root::partition_of(path).is_some();

    let mut folders = Vec::new();
    let mut has_log_files = false;
    for entry in std::fs::read_dir(directory).map_err(read_error)? {
        let path = entry.map_err(read_error)?.path();
        if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("log")) {
            has_log_files = true;
        }
        // A dangling link with a partition's name counts as a partition that can't be read.
        if path.is_dir() || (!path.exists() && is_named_as_partition(&path)) {
            folders.push(path);
        }
    }
    folders.dyn_sort();
    let (partition_folders, other_folders): (Vec<_>, Vec<_>) =
        folders.into_iter().partition(|folder| is_named_as_partition(folder));

    // A `server.log` beside the partitions doesn't make their directory a partition. For that, the
    // directory must also have a partition's name.
    let looks_like_partition = has_log_files && is_named_as_partition(directory);
    let is_root =
        places::is_root(directory) || (!partition_folders.is_empty() && !looks_like_partition);
    if is_root {
        for folder in &other_folders {
            findings.extend(root::check_other_folder(folder));
        }
        Ok(partition_folders.iter().map(|folder| Inspection::begin(folder)).collect())
    } else if has_log_files {
        Ok(vec![Inspection::begin(directory)])
    } else {
        Err(VerifyError::NoLogs(directory.to_owned()))
    }
}

/// Scans all segments of these partitions in parallel, and stores each result in its segment.
fn scan_segments(inspections: &mut [Inspection], options: &VerifyOptions) {
    let mut jobs = Vec::new();
    let mut total_bytes = 0;
    for Inspection { partition, .. } in inspections.iter() {
        for (number, segment) in partition.segments.iter().enumerate() {
            jobs.push((partition, number));
            total_bytes += segment.bytes;
        }
    }

    let progress = progress::bar("verify", total_bytes);
    let scans = parallel::map(jobs.iter(), options.threads, |&(partition, number)| {
        segment::scan(partition, number, options.is_deep, &progress)
    });
    progress.finish_and_clear();

    // The results have the order of the jobs.
    let segments = inspections.iter_mut().flat_map(|inspection| &mut inspection.partition.segments);
    for (segment, scan) in segments.zip(scans) {
        segment.scan = Some(scan);
    }
}

/// The result of all checks.
struct Verification {
    /// The findings in the order of their paths and positions.
    findings: Vec<Finding>,
    counts: Counts,
}

impl Verification {
    fn count(&self, kind: Kind) -> usize {
        self.findings.iter().filter(|finding| finding.kind == kind).count()
    }

    fn outcome(&self) -> VerifyOutcome {
        if self.count(Kind::Unseen) != 0 {
            VerifyOutcome::Unseen
        } else if self.count(Kind::Damage) != 0 {
            VerifyOutcome::Findings
        } else {
            VerifyOutcome::Clean
        }
    }

    fn write_json(&self, seconds: f64, out: &mut dyn Write) -> io::Result<()> {
        for finding in &self.findings {
            let finding_object = finding.to_json();
            writeln!(out, "{}", finding_object.to_json())?;
        }

        let counts = self.counts;
        let mut summary = vec![
            ("partitions", long(u64_of(counts.partitions))),
            ("segments", long(u64_of(counts.segments))),
            ("batches", long(counts.batches)),
            ("bytes", long(counts.bytes)),
            ("seconds", Value::Float(seconds)),
            ("findings", long(u64_of(self.count(Kind::Damage)))),
            ("notes", long(u64_of(self.count(Kind::Note)))),
            ("unseen", long(u64_of(self.count(Kind::Unseen)))),
        ];
        if let Some(remote) = counts.remote {
            summary.push(("remote_segments", long(u64_of(remote.segments))));
            summary.push(("remote_bytes", long(remote.bytes)));
        }
        writeln!(out, "{}", object("summary", summary).to_json())
    }

    fn write_text(&self, seconds: f64, out: &mut dyn Write) -> io::Result<()> {
        for finding in &self.findings {
            writeln!(out, "{finding}")?;
        }

        let counts = self.counts;
        if let Some(remote::Counts { segments, bytes }) = counts.remote {
            writeln!(out, "checked in the bucket: {}, {bytes} bytes", plural(segments, "segment"))?;
        }
        let unseen = match self.count(Kind::Unseen) {
            0 => String::new(),
            count => format!(", {count} could not be looked at"),
        };
        writeln!(
            out,
            "{}, {}, {} batches, {} bytes in {seconds:.1} s: {}, {}{unseen}",
            plural(counts.partitions, "partition"),
            plural(counts.segments, "segment"),
            counts.batches,
            counts.bytes,
            plural(self.count(Kind::Damage), "finding"),
            plural(self.count(Kind::Note), "note"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::partition::Partition;
    use super::*;

    /// A running server removes folders during a verification. Such a folder is neither damaged nor
    /// unreadable.
    #[test]
    fn what_is_removed_meanwhile_is_told_as_a_note() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let folder = root.path().join("topic-0");
        std::fs::create_dir(&folder).expect("created");
        std::fs::write(folder.join("00000000000000000000.log"), [1; 100]).expect("written");
        let mut findings = Vec::new();
        let mut partition = Partition::list(&folder, &mut findings);
        std::fs::remove_dir_all(&folder).expect("removed");
        let scan = segment::scan(&partition, 0, false, &indicatif::ProgressBar::hidden());
        partition.segments[0].scan = Some(scan);
        partition.check(None, &mut findings);
        Partition::list(&folder, &mut findings);
        let about_logs = |finding: &&Finding| !finding.path.ends_with("partition.metadata");
        let log_findings: Vec<&Finding> = findings.iter().filter(about_logs).collect();
        assert_eq!(log_findings.len(), 2, "{log_findings:?}");
        assert!(findings.iter().all(|finding| finding.kind == Kind::Note), "{findings:?}");
        assert!(!partition.is_fully_read);
    }
}
