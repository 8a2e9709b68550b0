//! Puts the entries of one journal into the folders of all their partitions, durably.

use std::collections::BTreeSet;
use std::path::Path;

use super::conflicts::Conflict;
use super::folders::Folders;
use super::place::{Foreign, OpenJournal, Partition, Written};
use super::records::Entries;
use super::scan::Stored;
use super::source::ScannedJournal;
use super::{Replayed, kafka_start};
use crate::format::id::CLUSTER_METADATA_ID;
use crate::log::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::logger;
use crate::units::{Offset, u64_of};

/// Whether entries are those of a shard's journal, or of an earlier conflict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    /// A start since the conflict has made the folder that keeps Kafka out, so that folder no
    /// longer shows whether Kafka has served.
    Again,
}

struct Placing {
    journal: OpenJournal,
    attempt: Attempt,
    conflicts: Vec<Conflict>,
}

/// Returns the conflicts, whose entries are in this journal still.
pub(super) fn all(
    files: &mut Files<'_>,
    source: &mut ScannedJournal,
    report: &mut Replayed,
    attempt: Attempt,
) -> Result<Vec<Conflict>, JournalError> {
    let mut placing = Placing { journal: source.journal.clone(), attempt, conflicts: Vec::new() };
    report.rolled_back = source.each_part(files, |files, it| placing.part(files, it, report))?;
    // All entries of a conflict are kept, so those that fit nowhere are not lost.
    for Conflict { folder, offset, .. } in &mut placing.conflicts {
        let holes = report.holes.extract_if(.., |(it, _)| folder.as_ref() == Some(it));
        *offset = holes.map(|(_, first)| first).fold(*offset, Offset::min);
    }
    Ok(placing.conflicts)
}

impl Placing {
    fn part(
        &mut self,
        files: &mut Files<'_>,
        mut entries: Entries<'_>,
        report: &mut Replayed,
    ) -> Result<(), JournalError> {
        let mut written = Written::new(self.journal.clone());
        let journal = &self.journal.path;
        for conflict in &self.conflicts {
            entries.remove(&conflict.name);
        }
        let numbers = entries.keys().map(|name| name.partition).collect();
        let folders = Folders::of(files, &numbers);
        let folders = folders.map_err(|error| JournalError::disk(&files.directory, error))?;
        let mut placed = Vec::new();
        for (&name, entries) in &entries {
            let Some(folder) = folders.find(name, journal)? else {
                report.deleted += u64_of(entries.len());
                continue;
            };
            match self.one(files, folder, entries, report, &mut written)? {
                None => placed.push((folder, entries)),
                Some(Foreign { offset, .. }) => {
                    let file = journal.clone();
                    let folder = Some(folder.to_owned());
                    self.conflicts.push(Conflict { name, file, folder, offset });
                }
            }
        }
        // A sync also reports a writeback that failed before this process began, and that nobody
        // has heard of. Writing the entries again makes their pages dirty, so a second sync counts.
        let failed = written.sync(files)?;
        let again = BTreeSet::from_iter(failed.iter().filter_map(|(path, _)| path.parent()));
        for (folder, entries) in placed.into_iter().filter(|(it, _)| again.contains(it)) {
            logger::warn!("{}: a sync has failed; the records are written again", folder.display());
            self.one(files, folder, entries, &mut Replayed::nothing(0), &mut written)?;
        }
        let Some((log, error)) = written.sync(files)?.pop() else { return Ok(()) };
        let journal = journal.clone();
        let what = "sync a file".to_owned();
        Err(JournalError::Replay { journal, log, what, error })
    }

    fn one(
        &self,
        files: &mut Files<'_>,
        folder: &Path,
        entries: &[&Stored],
        report: &mut Replayed,
        written: &mut Written,
    ) -> Result<Option<Foreign>, JournalError> {
        let partition = Partition { directory: folder.into() };
        let holes = report.holes.len();
        let Some(foreign) = partition.apply(files, entries, report, written)? else {
            return Ok(None);
        };
        let failed = |error| JournalError::replay(&self.journal.path, folder, error);
        if self.attempt == Attempt::Again
            || entries[0].name.topic != CLUSTER_METADATA_ID
            || !kafka_start::undo(files, folder, foreign).map_err(failed)?
        {
            return Ok(Some(foreign));
        }
        logger::warn!(
            "{}: Kafka was started after the crash, and has appended to this log from offset {} \
             on. No client was told of that, so it is moved to a .foreign file and nothing is lost",
            folder.display(),
            foreign.offset
        );
        report.holes.truncate(holes);
        partition.apply(files, entries, report, written)
    }
}
