//! Inspects a partition, and repeats the inspection if a running server has interfered.
//!
//! For example, a segment that the cleaner replaces while its batches are read seems damaged, but
//! isn't. So a folder that seems damaged is inspected again if it has changed since it was listed.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use super::finding::{Finding, Kind};
use super::partition::Partition;
use crate::sorting::DynSort;

/// The most inspections of a partition that keeps changing.
const INSPECTIONS_MAX: u32 = 6;
/// The pause before the next inspection is this time multiplied by the inspections so far.
const PAUSE: Duration = Duration::from_millis(50);

/// One pass over a partition, with its findings.
#[derive(Debug)]
pub struct Inspection {
    pub partition: Partition,
    pub findings: Vec<Finding>,
    /// The state of the folder's files just before the partition was listed.
    files_before: Vec<FileState>,
}

/// The attributes of a file that change when the file is written or replaced.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct FileState {
    name: std::ffi::OsString,
    inode: u64,
    bytes: u64,
    modified_seconds: i64,
    modified_nanoseconds: i64,
}

impl Inspection {
    /// Begins an inspection by listing the folder's files.
    pub fn begin(folder: &Path) -> Inspection {
        let files_before = file_states(folder);
        let mut findings = Vec::new();
        let partition = Partition::list(folder, &mut findings);
        Inspection { partition, findings, files_before }
    }

    /// Runs [`Partition::check`]. The segments must have been scanned.
    pub fn check(&mut self, cleaned_up_to: Option<i64>) {
        self.partition.check(cleaned_up_to, &mut self.findings);
    }

    /// Repeats the inspection as long as it finds problems and the folder has changed meanwhile.
    /// `scan` must scan the segments of each new inspection.
    ///
    /// If the folder never stops changing, only the problems that the last two inspections have
    /// both found are kept.
    pub fn recheck(&mut self, cleaned_up_to: Option<i64>, mut scan: impl FnMut(&mut Inspection)) {
        for inspections_done in 1..INSPECTIONS_MAX {
            if !self.findings.iter().any(is_problem) || !self.has_folder_changed() {
                return;
            }
            thread::sleep(PAUSE * inspections_done);

            let mut next = Inspection::begin(&self.partition.path);
            scan(&mut next);
            next.check(cleaned_up_to);
            let previous = std::mem::replace(self, next);

            let is_last = inspections_done + 1 == INSPECTIONS_MAX;
            if is_last && self.has_folder_changed() {
                self.keep_repeated_problems(&previous.findings);
            }
        }
    }

    fn has_folder_changed(&self) -> bool {
        file_states(&self.partition.path) != self.files_before
    }

    fn keep_repeated_problems(&mut self, previous_findings: &[Finding]) {
        let count_before = self.findings.len();
        self.findings.retain(|finding| !is_problem(finding) || previous_findings.contains(finding));
        if self.findings.len() != count_before {
            let what = "a server changes files here faster than they can be looked at: what seemed \
                        wrong was another thing each time";
            self.findings.push(Finding::note(&self.partition.path, what));
        }
    }
}

fn is_problem(finding: &Finding) -> bool {
    finding.kind != Kind::Note
}

/// Returns the states of a folder's files, sorted by name. A file that disappears during the
/// listing is left out.
fn file_states(folder: &Path) -> Vec<FileState> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let Ok(metadata) = fs::metadata(entry.path()) else { continue };
        files.push(FileState {
            name: entry.file_name(),
            inode: metadata.ino(),
            bytes: metadata.len(),
            modified_seconds: metadata.mtime(),
            modified_nanoseconds: metadata.mtime_nsec(),
        });
    }
    files.dyn_sort();
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a partition whose only file is an index without a log.
    fn folder() -> (tempfile::TempDir, std::path::PathBuf) {
        let root = tempfile::tempdir().expect("a temporary directory");
        let folder = root.path().join("topic-0");
        fs::create_dir(&folder).expect("created");
        fs::write(folder.join("00000000000000000007.index"), [1; 8]).expect("written");
        (root, folder)
    }

    #[test]
    fn what_changed_meanwhile_is_looked_at_again() {
        let (_root, folder) = folder();
        let mut inspection = Inspection::begin(&folder);
        assert_eq!(inspection.findings.len(), 1, "an index without a log");
        fs::remove_file(folder.join("00000000000000000007.index")).expect("removed");
        let mut repeats = 0;
        inspection.recheck(None, |_| repeats += 1);
        assert_eq!(
            (repeats, inspection.findings.iter().filter(|finding| is_problem(finding)).count()),
            (1, 0)
        );
    }

    #[test]
    fn what_stays_is_told_at_once_and_what_lasts_in_the_end() {
        let (_root, folder) = folder();
        let mut inspection = Inspection::begin(&folder);
        inspection.recheck(None, |_| panic!("nothing has changed"));
        assert_eq!(inspection.findings.len(), 1);
        fs::write(folder.join("00000000000000000009.index"), [1; 8]).expect("written");
        let mut repeats = 0_u8;
        inspection.recheck(None, |again| {
            repeats += 1;
            let name = folder.join(format!("{repeats:020}.snapshot.deleted"));
            fs::write(name, []).expect("written");
            again.findings.push(Finding::damage(&folder, None, format!("seen {repeats} times")));
        });
        assert_eq!(u32::from(repeats) + 1, INSPECTIONS_MAX);
        let problems: Vec<_> =
            inspection.findings.iter().filter(|finding| is_problem(finding)).collect();
        assert_eq!(problems.len(), 2, "the two indexes without a log: {problems:?}");
        assert!(
            inspection.findings.iter().any(|finding| finding.what.contains("faster")),
            "{inspection:?}"
        );
    }
}
