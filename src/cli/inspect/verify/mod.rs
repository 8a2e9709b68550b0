//! `uringlog verify`: checks everything about a Kafka log directory that can be checked without
//! changing it and without a server.
//!
//! Segments are read in parallel (`segment`); what spans segments follows (`partition`), then
//! what lies at the root (`root`), and the offsets of groups (`committed`). What Kafka itself
//! leaves behind is no finding.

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
use std::time::Instant;

use committed::Committed;
pub(crate) use finding::{Finding, Kind};
use look::Look;

use crate::broker::files::member;
use crate::bucket::Bucket;
use crate::format::schema::Value;
use crate::inspect::object::{long, object};
use crate::inspect::words::plural;
use crate::inspect::{places, progress};
use crate::internals::parallel;
use crate::sorting::DynSort;
use crate::units::u64_of;

/// What the command line says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifyOptions {
    /// A log directory, or the folder of one partition.
    pub directory: PathBuf,
    /// Segments that are read at the same time.
    pub threads: usize,
    /// Take the records of batches apart, too.
    pub is_deep: bool,
    /// Findings as JSON.
    pub json: bool,
}

/// What came out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VerifyOutcome {
    /// Nothing is wrong.
    Clean,
    /// Something is.
    Findings,
    /// Something could not be looked at.
    Unseen,
}

impl VerifyOutcome {
    /// 0, 1 and 2.
    pub fn exit_status(self) -> u8 {
        match self {
            VerifyOutcome::Clean => 0,
            VerifyOutcome::Findings => 1,
            VerifyOutcome::Unseen => 2,
        }
    }
}

/// Why a directory can't be verified at all.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// It can't be read.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// As the system says.
        error: io::Error,
    },
    /// Neither partitions nor segments are in it.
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

/// How much was looked at.
#[derive(Clone, Copy, Default)]
struct Counts {
    partitions: usize,
    segments: usize,
    batches: u64,
    bytes: u64,
    remote: Option<remote::Counts>,
}

/// Verifies, and writes findings to `out`.
///
/// # Errors
/// [`VerifyError`].
pub fn run(options: &VerifyOptions, out: &mut dyn Write) -> Result<VerifyOutcome, VerifyError> {
    run_with_bucket(options, None, out)
}

/// Like [`run`], and also checks the objects that the catalogs list.
///
/// # Errors
/// [`VerifyError`].
pub fn run_with_bucket(
    options: &VerifyOptions,
    bucket: Option<&Bucket>,
    out: &mut dyn Write,
) -> Result<VerifyOutcome, VerifyError> {
    let started = Instant::now();
    let Verification { findings, counts } = verify(options, bucket)?;
    report(options, &findings, counts, started.elapsed().as_secs_f64(), out)?;
    Ok(outcome_of(&findings))
}

/// Verifies a directory, and returns the findings without printing them.
pub(crate) fn findings(options: &VerifyOptions) -> Result<Vec<Finding>, VerifyError> {
    Ok(verify(options, None)?.findings)
}

struct Verification {
    /// The findings in the order of their paths and positions.
    findings: Vec<Finding>,
    counts: Counts,
}

fn verify(options: &VerifyOptions, bucket: Option<&Bucket>) -> Result<Verification, VerifyError> {
    let mut findings = Vec::new();
    // Before the logs are listed, which may roll meanwhile: what it promises must be there.
    let at_root = root::Root::read(&options.directory, &mut findings);
    // In a cluster, offsets may well be ahead of a replica that lags.
    let alone = at_root.as_ref().filter(|_| !member::is_member(&options.directory));
    let committed = alone.and_then(|_| Committed::read(&options.directory, &mut findings));
    let mut looks = looks(&options.directory, &mut findings)?;
    walk(&mut looks, options);
    let mut counts = Counts { partitions: looks.len(), ..Counts::default() };
    for look in &mut looks {
        let cleaned = at_root.as_ref().and_then(|it| it.cleaned_up_to(&look.partition));
        look.check(cleaned);
        look.recheck(cleaned, |again| walk(std::slice::from_mut(again), options));
    }
    if at_root.is_some() {
        deleted::excuse(&options.directory, &mut looks);
    }
    for look in &mut looks {
        findings.append(&mut look.findings);
        let partition = &look.partition;
        counts.segments += partition.segments.len();
        for walked in partition.walked() {
            counts.batches += walked.batches;
            counts.bytes += walked.bytes;
        }
    }
    if let Some(root) = at_root {
        root.check(looks.iter().map(|it| &it.partition), &mut findings);
    }
    if let Some(committed) = committed {
        findings.extend(committed.check(looks.iter().map(|it| &it.partition)));
    }
    if let Some(bucket) = bucket {
        let live = looks.iter().map(|it| &it.partition).filter(|it| it.is_live());
        let folders = Vec::from_iter(live.map(|it| it.path.as_path()));
        counts.remote = Some(remote::check(bucket, &folders, &mut findings));
    }
    findings.dyn_sort_by(|a, b| (&a.path, a.position).cmp(&(&b.path, b.position)));
    Ok(Verification { findings, counts })
}

fn outcome_of(findings: &[Finding]) -> VerifyOutcome {
    let has = |kind| findings.iter().any(|it| it.kind == kind);
    if has(Kind::Unseen) {
        VerifyOutcome::Unseen
    } else if has(Kind::Damage) {
        VerifyOutcome::Findings
    } else {
        VerifyOutcome::Clean
    }
}

fn looks(directory: &Path, findings: &mut Vec<Finding>) -> Result<Vec<Look>, VerifyError> {
    let unreadable = |error| VerifyError::Read { path: directory.to_owned(), error };
    let mut folders = Vec::new();
    let mut has_segments = false;
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        has_segments |= path.extension().is_some_and(|it| it.eq_ignore_ascii_case("log"));
        // A partition whose link leads nowhere is one that can't be read.
        if path.is_dir() || (!path.exists() && root::partition_of(&path).is_some()) {
            folders.push(path);
        }
    }
    folders.dyn_sort();
    let is_partition = |path: &PathBuf| root::partition_of(path).is_some();
    // A `server.log` beside the partitions doesn't make their directory one of them.
    let is_root = places::is_root(directory)
        || (folders.iter().any(is_partition) && !(has_segments && is_partition(&directory.into())));
    if !is_root && has_segments {
        return Ok(vec![Look::at(directory)]);
    }
    if !is_root {
        return Err(VerifyError::NoLogs(directory.to_owned()));
    }
    let (logs, strangers): (Vec<_>, Vec<_>) = folders.into_iter().partition(is_partition);
    findings.extend(strangers.into_iter().filter_map(|path| root::stranger(&path)));
    Ok(logs.iter().map(|path| Look::at(path)).collect())
}

/// Reads all segments, some at the same time.
fn walk(looks: &mut [Look], options: &VerifyOptions) {
    let segments = |look: &Look| look.partition.segments.len();
    let jobs: Vec<(usize, usize)> = looks
        .iter()
        .enumerate()
        .flat_map(|(number, look)| (0..segments(look)).map(move |it| (number, it)))
        .collect();
    let total = looks.iter().flat_map(|it| &it.partition.segments).map(|it| it.bytes).sum();
    let progress = progress::bar("verify", total);
    let walked = parallel::map(jobs.iter(), options.threads, |&(look, segment)| {
        segment::walk(&looks[look].partition, segment, options.is_deep, &progress)
    });
    progress.finish_and_clear();
    for ((look, segment), outcome) in jobs.into_iter().zip(walked) {
        looks[look].partition.segments[segment].walked = Some(outcome);
    }
}

fn report(
    options: &VerifyOptions,
    findings: &[Finding],
    counts: Counts,
    seconds: f64,
    out: &mut dyn Write,
) -> io::Result<()> {
    for finding in findings {
        if options.json {
            writeln!(out, "{}", finding.to_json().to_json())?;
        } else {
            writeln!(out, "{finding}")?;
        }
    }
    let count = |kind| findings.iter().filter(|it| it.kind == kind).count();
    let damages = count(Kind::Damage);
    let notes = count(Kind::Note);
    let unseen = count(Kind::Unseen);
    if options.json {
        let figures = [
            ("partitions", long(u64_of(counts.partitions))),
            ("segments", long(u64_of(counts.segments))),
            ("batches", long(counts.batches)),
            ("bytes", long(counts.bytes)),
            ("seconds", Value::Float(seconds)),
            ("findings", long(u64_of(damages))),
            ("notes", long(u64_of(notes))),
            ("unseen", long(u64_of(unseen))),
        ];
        let remote = counts.remote.into_iter().flat_map(|it| {
            [("remote_segments", long(u64_of(it.segments))), ("remote_bytes", long(it.bytes))]
        });
        return writeln!(out, "{}", object("summary", figures.into_iter().chain(remote)).to_json());
    }
    if let Some(remote::Counts { segments, bytes }) = counts.remote {
        writeln!(out, "checked in the bucket: {}, {bytes} bytes", plural(segments, "segment"))?;
    }
    writeln!(
        out,
        "{}, {}, {} batches, {} bytes in {seconds:.1} s: {}, {}{}",
        plural(counts.partitions, "partition"),
        plural(counts.segments, "segment"),
        counts.batches,
        counts.bytes,
        plural(damages, "finding"),
        plural(notes, "note"),
        if unseen == 0 { String::new() } else { format!(", {unseen} could not be looked at") },
    )
}

#[cfg(test)]
mod tests {
    use super::partition::Partition;
    use super::*;

    /// A running server removes folders while this looks: nothing is wrong with them, nor is there
    /// anything to look at.
    #[test]
    fn what_is_removed_meanwhile_is_told_as_a_note() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let folder = root.path().join("topic-0");
        std::fs::create_dir(&folder).expect("created");
        std::fs::write(folder.join("00000000000000000000.log"), [1; 100]).expect("written");
        let mut findings = Vec::new();
        let mut partition = Partition::list(&folder, &mut findings);
        std::fs::remove_dir_all(&folder).expect("removed");
        let walked = segment::walk(&partition, 0, false, &indicatif::ProgressBar::hidden());
        partition.segments[0].walked = Some(walked);
        partition.check(None, &mut findings);
        Partition::list(&folder, &mut findings);
        let about_logs = |it: &&Finding| !it.path.ends_with("partition.metadata");
        let found: Vec<&Finding> = findings.iter().filter(about_logs).collect();
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(findings.iter().all(|it| it.kind == Kind::Note), "{findings:?}");
        assert!(!partition.is_seen);
    }
}
