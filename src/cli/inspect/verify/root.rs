//! Checks the files at the root of a log directory, above all the offset checkpoints, and notes
//! whether a process holds the directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::finding::{FileDamage, Finding};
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
use crate::inspect::lock_owner;
use crate::inspect::places::{is_root, root_of};
use crate::inspect::reached::Reached;
use crate::internals::losses::LossReport;
use crate::units::Offset;

/// The offsets that the files at the root of a log directory have for its partitions.
#[derive(Debug)]
pub struct Root {
    path: PathBuf,
    reached: Reached,
    /// The lines of each offset checkpoint that could be parsed, by the name of its file.
    checkpoints: BTreeMap<&'static str, Vec<PartitionOffset>>,
}

/// Parses the last component of `path` as the name of a partition's folder.
pub fn partition_of(path: &Path) -> Option<PartitionDirectory> {
    PartitionDirectory::parse(path.file_name()?.to_str()?).ok()
}

/// Reports a folder at the root that is not named like a partition, unless it is a known one.
pub fn check_other_folder(path: &Path) -> Option<Finding> {
    let known_names = [REMOTE_INDEXES, KAFKA_GUARD_NAME, REMOTE_GUARD];
    if known_names.iter().any(|name| path.ends_with(name)) {
        return None;
    }
    let what = "no folder of a partition: Kafka refuses to start on a directory with it";
    Some(Finding::damage(path, None, what))
}

impl Root {
    /// Reads the files at the root, and checks each one by itself. Returns `None` if `directory` is
    /// the folder of a single partition.
    pub fn read(directory: &Path, findings: &mut Vec<Finding>) -> Option<Root> {
        if partition_of(directory).is_some() && !is_root(directory) {
            note_writers(&root_of(directory), findings);
            return None;
        }

        let checkpoints = read_checkpoints(directory, findings);
        check_identity_and_shutdown_marker(directory, findings);
        report_journal_conflicts(directory, findings);
        findings.extend(store::findings(directory));
        note_writers(directory, findings);
        Some(Root { path: directory.to_owned(), reached: Reached::read(directory), checkpoints })
    }

    /// Returns the offset up to which the cleaner has compacted a partition, if that is known.
    pub fn cleaned_up_to(&self, partition: &Partition) -> Option<i64> {
        if is_store(&self.path) {
            return store::cleaned_up_to(partition);
        }
        let lines = self.checkpoints.get(FIRST_DIRTY)?;
        let folder_name = partition_of(&partition.path)?;
        let line = lines.iter().find(|line| is_line_of(line, &folder_name))?;
        Some(line.offset.to_wire())
    }

    /// Checks that the offsets in the files at the root fit the logs of these partitions.
    pub fn check<'a>(
        &self,
        partitions: impl Iterator<Item = &'a Partition> + Clone,
        findings: &mut Vec<Finding>,
    ) {
        for partition in partitions.clone() {
            findings.extend(self.check_durable_point(partition));
        }

        for (name, lines) in &self.checkpoints {
            let path = self.path.join(name);
            let mut damage = FileDamage::new(&path);
            let mut without_folder = 0_u64;
            let mut outdated = 0_u64;
            for line in lines {
                let Some(partition) = find_partition(partitions.clone(), line) else {
                    without_folder += 1;
                    continue;
                };
                if *name == LOG_STARTS && is_outdated_log_start(line, partition) {
                    outdated += 1;
                } else if let Some(what) = describe_if_beyond_end(line, partition) {
                    damage.add(None, what);
                }
            }

            findings.extend(damage.into_findings());
            if without_folder != 0 {
                let what = format!("{without_folder} lines are of partitions that are not here");
                findings.push(Finding::note(&path, what));
            }
            if outdated != 0 {
                let what = format!(
                    "{outdated} lines lie before the first segment, as when retention has deleted \
                     segments since they were written"
                );
                findings.push(Finding::note(&path, what));
            }
        }
    }

    /// Reports a log that ends before its durable point, which is the offset up to which the log
    /// was recorded as durable. A loss that a repair has already reported is left out.
    fn check_durable_point(&self, partition: &Partition) -> Option<Finding> {
        let folder = &partition.path;
        let end = partition.end();
        let point = self.reached.of(folder).point?;
        if !partition.is_fully_read || point.to_wire() <= end {
            return None;
        }

        let is_this_loss =
            |loss: &Loss| loss.from == Offset::from_wire(end) && Some(point) <= loss.to;
        if LossReport::load(folder).losses().any(is_this_loss) {
            return None;
        }
        let what = format!("the log ends with {end}, and had reached {point} on the device");
        Some(Finding::damage(folder, None, what))
    }
}

/// Reads the four offset checkpoints, and compares them with their checksums.
fn read_checkpoints(
    directory: &Path,
    findings: &mut Vec<Finding>,
) -> BTreeMap<&'static str, Vec<PartitionOffset>> {
    let checksums = Known::load(directory);
    if checksums.is_damaged {
        let what = "damaged; the next start writes it anew";
        findings.push(Finding::damage(&directory.join(CHECKSUMS_NAME), None, what));
    }

    let mut checkpoints = BTreeMap::new();
    for name in [RECOVERY_POINTS, LOG_STARTS, HIGH_WATERMARKS, FIRST_DIRTY] {
        let path = directory.join(name);
        let Some(mut bytes) = index::read_or_report(&path, findings) else { continue };
        if checksums.check(name, &mut bytes).is_damaged {
            let what = "it does not match its checksum; the next start rebuilds it";
            findings.push(Finding::damage(&path, None, what));
        }
        match checkpoint::parse_offsets(&bytes) {
            Ok(lines) => {
                checkpoints.insert(name, lines);
            }
            Err(error) => findings.push(Finding::damage(&path, None, error)),
        }
    }
    checkpoints
}

/// Finds the partition that a checkpoint's line is about.
fn find_partition<'a>(
    mut partitions: impl Iterator<Item = &'a Partition>,
    line: &PartitionOffset,
) -> Option<&'a Partition> {
    partitions.find(|partition| {
        partition_of(&partition.path).is_some_and(|folder_name| is_line_of(line, &folder_name))
    })
}

fn is_line_of(line: &PartitionOffset, folder_name: &PartitionDirectory) -> bool {
    folder_name.state == DirectoryState::Live
        && line.topic == folder_name.topic
        && line.partition == folder_name.partition
}

/// Whether retention has deleted segments since a log start offset was written. Kafka writes that
/// checkpoint only once a minute, and deletes segments in between.
fn is_outdated_log_start(line: &PartitionOffset, partition: &Partition) -> bool {
    partition.is_fully_read && !partition.is_tiered && line.offset.to_wire() < partition.start()
}

/// Describes a line whose offset lies beyond the end of its log. That can happen to a recovery
/// point, a log start or a high watermark only if a power cut has destroyed the end of the log.
fn describe_if_beyond_end(line: &PartitionOffset, partition: &Partition) -> Option<String> {
    let PartitionOffset { topic, partition: number, offset } = line;
    let end = partition.end();
    if partition.is_fully_read && end < offset.to_wire() {
        Some(format!("{topic}-{number} {offset}: the log ends with {end}"))
    } else {
        None
    }
}

/// Reports the files with records that a replay of the journals could not put in their folders.
fn report_journal_conflicts(directory: &Path, findings: &mut Vec<Finding>) {
    let what = "acknowledged records that their partition's folder has no place for; `uringlog \
                recover` says what to do";
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(journal::is_conflict) {
            findings.push(Finding::damage(&entry.path(), None, what));
        }
    }
}

/// Checks `meta.properties` and `.kafka_cleanshutdown`.
fn check_identity_and_shutdown_marker(directory: &Path, findings: &mut Vec<Finding>) {
    let identity_path = directory.join(properties::FILE_NAME);
    let marker_path = directory.join(clean_shutdown::FILE_NAME);
    let identity = index::read_or_report(&identity_path, findings);
    let marker = index::read_or_report(&marker_path, findings);

    if let Some(bytes) = identity
        && let Err(error) = properties::parse(&bytes)
    {
        findings.push(Finding::damage(&identity_path, None, error));
    }

    if let Some(bytes) = marker {
        if clean_shutdown::parse(&bytes).is_none() {
            let what = "not as Kafka writes it; that it is there is all that counts";
            findings.push(Finding::note(&marker_path, what));
        }
    } else if directory.join(format!("{CLUSTER_METADATA}-0")).exists() {
        let what = "no .kafka_cleanshutdown: a server runs here, or was killed, or `repair` ran";
        findings.push(Finding::note(directory, what));
    }
}

/// Notes the two reasons why the logs may be incomplete: the commit journals may hold more records,
/// and a process may be writing to the directory.
fn note_writers(directory: &Path, findings: &mut Vec<Finding>) {
    if directory.join(crate::format::journal_count::FILE_NAME).exists() {
        let remedy = if is_store(directory) {
            "a program brings them there when it opens and closes the store"
        } else {
            "`uringlog recover` with the server's --config brings them there"
        };
        let what =
            format!("uringlog's commit journals may hold records that the logs lack: {remedy}");
        findings.push(Finding::note(directory, what));
    }
    if let Some(warning) = lock_owner::of(directory) {
        findings.push(Finding::note(directory, warning));
    }
}
