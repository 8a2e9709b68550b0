//! Writes the entries of one journal to the folders of all their partitions, and syncs them.

use std::collections::BTreeSet;
use std::path::Path;

use super::conflicts::Conflict;
use super::folders::Folders;
use super::partition_writes::{ForeignBatch, OpenJournal, Partition, PendingSyncs};
use super::records::EntriesByPartition;
use super::scan::DataEntry;
use super::source::ScannedJournal;
use super::{Replayed, kafka_start};
use crate::format::id::CLUSTER_METADATA_ID;
use crate::log::manager::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::logger;
use crate::units::u64_of;

/// Says whether a replay has tried to write the entries before.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    /// The entries come from a shard's journal.
    First,
    /// The entries come from the file of an earlier conflict. A start since then has created the
    /// guard folder that keeps Kafka out, so that folder no longer shows whether Kafka has served.
    Retry,
}

/// The state that is carried from one part of a journal to the next.
struct Placer {
    journal: OpenJournal,
    attempt: Attempt,
    conflicts: Vec<Conflict>,
}

/// Durably writes all live entries of `source` to their segments, and counts them in `report`.
///
/// Returns the conflicts. Their entries are still only in `source`.
pub(super) fn place_entries(
    files: &mut Files<'_>,
    source: &mut ScannedJournal,
    report: &mut Replayed,
    attempt: Attempt,
) -> Result<Vec<Conflict>, JournalError> {
    let mut placer = Placer { journal: source.journal.clone(), attempt, conflicts: Vec::new() };
    let cancelled_count =
        source.for_each_part(files, |files, entries| placer.place_part(files, entries, report))?;
    report.rolled_back = cancelled_count;

    // All entries of a partition with a conflict are kept, so its holes lose nothing. They are
    // removed from the report, and the conflict begins at the first of them at the latest.
    for conflict in &mut placer.conflicts {
        let Some(conflict_folder) = &conflict.folder else { continue };
        let holes = report.holes.extract_if(.., |(folder, _)| folder == conflict_folder);
        for (_, hole_offset) in holes {
            conflict.offset = conflict.offset.min(hole_offset);
        }
    }
    Ok(placer.conflicts)
}

impl Placer {
    /// Writes and syncs the entries of one part of the journal.
    fn place_part(
        &mut self,
        files: &mut Files<'_>,
        mut by_partition: EntriesByPartition<'_>,
        report: &mut Replayed,
    ) -> Result<(), JournalError> {
        // A partition that had a conflict in an earlier part gets no further entries.
        for conflict in &self.conflicts {
            by_partition.remove(&conflict.name);
        }
        let partition_numbers = by_partition.keys().map(|name| name.partition).collect();
        let folders = Folders::read(files, &partition_numbers)
            .map_err(|error| JournalError::disk(&files.directory, error))?;

        let mut syncs = PendingSyncs::new(self.journal.clone());
        let mut placed = Vec::new();
        for (&name, entries) in &by_partition {
            let Some(folder) = folders.find(name, &self.journal.path)? else {
                report.deleted += u64_of(entries.len());
                continue;
            };
            match self.place_partition(files, folder, entries, report, &mut syncs)? {
                None => placed.push((folder, entries)),
                Some(foreign) => self.conflicts.push(Conflict {
                    name,
                    file: self.journal.path.clone(),
                    folder: Some(folder.to_owned()),
                    offset: foreign.offset,
                }),
            }
        }

        // A sync also reports a writeback error from before this process, if nobody has seen it
        // yet. Writing the entries again makes their pages dirty, so a second sync is conclusive.
        let failures = syncs.sync_all(files)?;
        let failed_folders: BTreeSet<&Path> =
            failures.iter().filter_map(|failure| failure.path.parent()).collect();
        for (folder, entries) in placed {
            if !failed_folders.contains(folder) {
                continue;
            }
            logger::warn!("{}: a sync has failed; the records are written again", folder.display());
            // The first write has already counted these entries in `report`.
            let mut ignored_report = Replayed::empty(0);
            self.place_partition(files, folder, entries, &mut ignored_report, &mut syncs)?;
        }

        let mut repeated_failures = syncs.sync_all(files)?;
        match repeated_failures.pop() {
            None => Ok(()),
            Some(failure) => Err(JournalError::Replay {
                journal: self.journal.path.clone(),
                log: failure.path,
                what: "sync a file".to_owned(),
                error: failure.error,
            }),
        }
    }

    /// Writes one partition's entries. Returns the foreign batch that is in their way, if any.
    fn place_partition(
        &self,
        files: &mut Files<'_>,
        folder: &Path,
        entries: &[&DataEntry],
        report: &mut Replayed,
        syncs: &mut PendingSyncs,
    ) -> Result<Option<ForeignBatch>, JournalError> {
        let partition = Partition { directory: folder.into() };
        let holes_before = report.holes.len();
        let Some(foreign) = partition.write_entries(files, entries, report, syncs)? else {
            return Ok(None);
        };

        // In the metadata log, a mistaken start of Kafka may have written the foreign batch.
        let is_metadata_log = entries[0].name.topic == CLUSTER_METADATA_ID;
        if self.attempt == Attempt::Retry || !is_metadata_log {
            return Ok(Some(foreign));
        }
        let is_undone = kafka_start::undo(files, folder, foreign)
            .map_err(|error| JournalError::replay(&self.journal.path, folder, error))?;
        if !is_undone {
            return Ok(Some(foreign));
        }
        logger::warn!(
            "{}: Kafka was started after the crash, and has appended to this log from offset {} \
             on. No client was told of that, so it is moved to a .foreign file and nothing is lost",
            folder.display(),
            foreign.offset
        );

        // The second pass finds again whichever holes remain.
        report.holes.truncate(holes_before);
        partition.write_entries(files, entries, report, syncs)
    }
}
