//! An open and scanned journal, which hands out the entries that must be written to segments.

use super::partition_writes::OpenJournal;
use super::parts::Part;
use super::records::{EntriesByPartition, UsableRecords};
use super::scan::{OwnedEntry, ScannedRecords, scan};
use crate::format::journal::Superblock;
use crate::log::manager::journal::JournalError;
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::recovery::walk::Window;
use crate::units::{ByteCount, u64_of};

/// Says how to treat a journal whose file is shorter than its superblock says.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShortFile {
    /// The missing end may have held acknowledged records, so it is reported as damage.
    IsDamage,
    /// The missing end is ignored.
    IsAccepted,
}

pub(super) struct ScannedJournal {
    pub journal: OpenJournal,
    pub superblock: Superblock,
    pub records: ScannedRecords,
    /// The number of records that can be replayed.
    pub usable_count: u64,
    /// The sequence number of the first damaged record.
    pub first_damaged: Option<u64>,
    /// The sequence number of the first missing record, if later ones are intact.
    gap: Option<u64>,
    /// The buffer through which records are read again.
    window: Window,
    /// Whether the file lacks its end, and that counts as damage.
    is_truncated: bool,
    /// The runs of records whose entries fit into memory together, oldest first.
    parts: Vec<Part>,
}

impl ScannedJournal {
    /// Scans a journal whose file has `file_length` bytes.
    pub fn scan(
        files: &mut Files<'_>,
        journal: OpenJournal,
        superblock: Superblock,
        file_length: ByteCount,
        short_file: ShortFile,
        part_bytes_max: usize,
    ) -> Result<ScannedJournal, OpenError> {
        let is_truncated = short_file == ShortFile::IsDamage && file_length < superblock.length;
        let length = file_length.min(superblock.length);
        let mut records = scan(files, journal.file, length, superblock, part_bytes_max)?;

        let usable = UsableRecords::find(&records, is_truncated);
        let usable_count = u64_of(usable.records.len());
        let UsableRecords { gap, first_damaged, .. } = usable;
        let mut window = Window::new(journal.file, length);
        let parts = records.split_into_parts(files, &mut window, gap)?;
        Ok(ScannedJournal {
            journal,
            superblock,
            records,
            usable_count,
            first_damaged,
            gap,
            window,
            is_truncated,
            parts,
        })
    }

    /// The sequence numbers of the intact records that are not replayed.
    pub fn sequences_after_gap(&self) -> Vec<u64> {
        let Some(gap) = self.gap else { return Vec::new() };
        self.records.by_sequence.range(gap..).map(|(sequence, _)| *sequence).collect()
    }

    /// Reads all entries of an intact record, whether or not they are in memory.
    pub fn read_record(
        &mut self,
        files: &mut Files<'_>,
        sequence: u64,
    ) -> Result<Vec<OwnedEntry>, OpenError> {
        self.records.read_again(files, &mut self.window, sequence)
    }

    /// Passes the entries to `visit` in as few parts as memory allows, oldest first. Returns the
    /// number of entries that were left out because later records cancel them.
    pub fn for_each_part(
        &mut self,
        files: &mut Files<'_>,
        mut visit: impl FnMut(&mut Files<'_>, EntriesByPartition<'_>) -> Result<(), JournalError>,
    ) -> Result<u64, JournalError> {
        let mut cancelled_count = 0;
        for part in &self.parts {
            self.records
                .load_part(files, &mut self.window, part.clone())
                .map_err(|error| JournalError::disk(&self.journal.path, error))?;
            let live = UsableRecords::find(&self.records, self.is_truncated).live_entries();
            cancelled_count += live.cancelled_count;
            if !live.by_partition.is_empty() {
                visit(files, live.by_partition)?;
            }
        }
        Ok(cancelled_count)
    }
}
