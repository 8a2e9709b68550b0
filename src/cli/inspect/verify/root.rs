//! What lies at the root of a log directory: checkpoints, and who holds it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::finding::{Finding, Limited};
use super::partition::Partition;
use super::{index, store};
use crate::broker::files::checksums::Known;
use crate::broker::files::store::is_store;
use crate::format::checkpoint::{
    self, FIRST_DIRTY, HIGH_WATERMARKS, LOG_STARTS, PartitionOffset, RECOVERY_POINTS,
};
use crate::format::checksums::CHECKSUMS_NAME;
use crate::format::journal_count::KAFKA_GUARD_NAME;
use crate::format::loss_report::Loss;
use crate::format::names::{CLUSTER_METADATA, DirectoryState, PartitionDirectory};
use crate::format::root_files::{REMOTE_GUARD, REMOTE_INDEXES};
use crate::format::{clean_shutdown, journal, properties};
use crate::inspect::holder;
use crate::inspect::places::{is_root, root_of};
use crate::inspect::reached::Reached;
use crate::internals::losses::LossReport;
use crate::units::Offset;

/// The files, by partition.
#[derive(Debug)]
pub struct Root {
    path: PathBuf,
    reached: Reached,
    files: BTreeMap<&'static str, Vec<PartitionOffset>>,
}

/// What a folder's name says of a partition.
pub fn partition_of(path: &Path) -> Option<PartitionDirectory> {
    PartitionDirectory::parse(path.file_name()?.to_str()?).ok()
}

/// A folder that is no partition's.
pub fn stranger(path: &Path) -> Option<Finding> {
    let is_known =
        [REMOTE_INDEXES, KAFKA_GUARD_NAME, REMOTE_GUARD].iter().any(|it| path.ends_with(it));
    let what = "no folder of a partition: Kafka refuses to start on a directory with it";
    (!is_known).then(|| Finding::damage(path, None, what))
}

impl Root {
    /// Reads the files; `None` in the folder of a single partition.
    pub fn read(directory: &Path, findings: &mut Vec<Finding>) -> Option<Root> {
        if partition_of(directory).is_some() && !is_root(directory) {
            note_writers(&root_of(directory), findings);
            return None;
        }
        let mut files = BTreeMap::new();
        let known = Known::load(directory);
        if known.is_damaged {
            let what = "damaged; the next start writes it anew";
            findings.push(Finding::damage(&directory.join(CHECKSUMS_NAME), None, what));
        }
        for name in [RECOVERY_POINTS, LOG_STARTS, HIGH_WATERMARKS, FIRST_DIRTY] {
            let path = directory.join(name);
            let mut bytes = match index::read(&path) {
                Ok(Some(bytes)) => bytes,
                Ok(None) => continue,
                Err(finding) => {
                    findings.push(finding);
                    continue;
                }
            };
            if known.check(name, &mut bytes).is_damaged {
                let what = "it does not match its checksum; the next start rebuilds it";
                findings.push(Finding::damage(&path, None, what));
            }
            match checkpoint::parse_offsets(&bytes) {
                Ok(entries) => drop(files.insert(name, entries)),
                Err(error) => findings.push(Finding::damage(&path, None, error)),
            }
        }
        check_small(directory, findings);
        findings.extend(conflicts(directory));
        findings.extend(store::findings(directory));
        note_writers(directory, findings);
        Some(Root { path: directory.to_owned(), reached: Reached::read(directory), files })
    }

    /// Up to where the cleaner has been.
    pub fn cleaned_up_to(&self, partition: &Partition) -> Option<i64> {
        if is_store(&self.path) {
            return store::cleaned_up_to(partition);
        }
        let of = partition_of(&partition.path)?;
        let lines = self.files.get(FIRST_DIRTY)?;
        lines.iter().find(|it| is_of(it, &of)).map(|it| it.offset.to_wire())
    }

    /// What the files say of partitions must fit these.
    pub fn check<'a>(
        &self,
        partitions: impl Iterator<Item = &'a Partition> + Clone,
        findings: &mut Vec<Finding>,
    ) {
        findings.extend(partitions.clone().filter_map(|it| self.lost_end(it)));
        for (name, lines) in &self.files {
            let path = self.path.join(name);
            let mut found = Limited::new(&path);
            let mut elsewhere = 0_u64;
            let mut passed = 0_u64;
            for line in lines {
                let of =
                    |it: &&Partition| partition_of(&it.path).is_some_and(|of| is_of(line, &of));
                match partitions.clone().find(of) {
                    None => elsewhere += 1,
                    Some(partition) if is_passed(name, line, partition) => passed += 1,
                    Some(partition) => {
                        if let Some(what) = misfit(line, partition) {
                            found.damage(None, what);
                        }
                    }
                }
            }
            findings.extend(found.into_findings());
            if elsewhere != 0 {
                let what = format!("{elsewhere} lines are of partitions that are not here");
                findings.push(Finding::note(&path, what));
            }
            if passed != 0 {
                let what = format!(
                    "{passed} lines lie before the first segment, as when retention has deleted \
                     segments since they were written"
                );
                findings.push(Finding::note(&path, what));
            }
        }
    }

    /// Reports a log that ends before its durable point, unless a repair has done so already.
    fn lost_end(&self, partition: &Partition) -> Option<Finding> {
        let path = &partition.path;
        let end = partition.range().1;
        let point =
            self.reached.of(path).point.filter(|it| partition.is_seen && end < it.to_wire())?;
        let is_it = |it: &Loss| it.from == Offset::from_wire(end) && Some(point) <= it.to;
        let what = format!("the log ends with {end}, and had reached {point} on the device");
        (!LossReport::load(path).losses().any(is_it)).then(|| Finding::damage(path, None, what))
    }
}

fn is_of(line: &PartitionOffset, partition: &PartitionDirectory) -> bool {
    partition.state == DirectoryState::Live
        && (&line.topic, line.partition) == (&partition.topic, partition.partition)
}

/// Whether segments were deleted behind a log start: Kafka writes its file every minute, and
/// deletes meanwhile.
fn is_passed(name: &str, line: &PartitionOffset, partition: &Partition) -> bool {
    name == LOG_STARTS
        && partition.is_seen
        && !partition.is_tiered
        && line.offset.to_wire() < partition.range().0
}

/// A recovery point, a start or a high watermark behind the log's end can't be, unless the end was
/// lost with the power.
fn misfit(line: &PartitionOffset, partition: &Partition) -> Option<String> {
    let end = partition.range().1;
    let PartitionOffset { topic, partition: number, offset } = line;
    (partition.is_seen && end < offset.to_wire())
        .then(|| format!("{topic}-{number} {offset}: the log ends with {end}"))
}

/// The files with records that a replay could not put in their folders.
fn conflicts(directory: &Path) -> impl Iterator<Item = Finding> {
    let what = "acknowledged records that their partition's folder has no place for; `uringlog \
                recover` says what to do";
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let kept = entries.filter(|it| it.file_name().to_str().is_some_and(journal::is_conflict));
    kept.map(move |it| Finding::damage(&it.path(), None, what))
}

fn check_small(directory: &Path, findings: &mut Vec<Finding>) {
    let mut read = |name: &str| {
        let path = directory.join(name);
        match index::read(&path) {
            Ok(bytes) => bytes.map(|bytes| (path, bytes)),
            Err(finding) => {
                findings.push(finding);
                None
            }
        }
    };
    let meta = read(properties::FILE_NAME);
    let clean = read(clean_shutdown::FILE_NAME);
    if let Some((path, bytes)) = meta
        && let Err(error) = properties::parse(&bytes)
    {
        findings.push(Finding::damage(&path, None, error));
    }
    match clean {
        Some((path, bytes)) if clean_shutdown::parse(&bytes).is_none() => {
            let what = "not as Kafka writes it; that it is there is all that counts";
            findings.push(Finding::note(&path, what));
        }
        Some(_) => {}
        None if directory.join(format!("{CLUSTER_METADATA}-0")).exists() => {
            let what =
                "no .kafka_cleanshutdown: a server runs here, or was killed, or `repair` ran";
            findings.push(Finding::note(directory, what));
        }
        None => {}
    }
}

/// Why the logs may not be all there is.
fn note_writers(directory: &Path, findings: &mut Vec<Finding>) {
    if directory.join(crate::format::journal_count::FILE_NAME).exists() {
        let remedy = match is_store(directory) {
            true => "a program brings them there when it opens and closes the store",
            false => "`uringlog recover` with the server's --config brings them there",
        };
        let what =
            format!("uringlog's commit journals may hold records that the logs lack: {remedy}");
        findings.push(Finding::note(directory, what));
    }
    findings.extend(holder::of(directory).map(|it| Finding::note(directory, it)));
}
