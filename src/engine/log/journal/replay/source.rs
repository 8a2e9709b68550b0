//! A journal that is open and scanned, as the source of the entries that are to be put in place.

use super::parts::Part;
use super::place::OpenJournal;
use super::records::{Entries, live_entries, usable};
use super::scan::{Scanned, scan};
use crate::format::journal::Superblock;
use crate::log::journal::JournalError;
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::recovery::walk::Window;
use crate::units::{ByteCount, u64_of};

pub(super) struct ScannedJournal {
    pub journal: OpenJournal,
    pub superblock: Superblock,
    pub scanned: Scanned,
    /// How many records count.
    pub records: u64,
    /// The first damaged record.
    pub damaged: Option<u64>,
    window: Window,
    is_cut: bool,
    parts: Vec<Part>,
}

impl ScannedJournal {
    /// Scans a file of this length. If it `must_be_whole`, a missing end counts as damage.
    pub fn scan(
        files: &mut Files<'_>,
        journal: OpenJournal,
        superblock: Superblock,
        length: ByteCount,
        must_be_whole: bool,
        part_bytes_max: usize,
    ) -> Result<ScannedJournal, OpenError> {
        let is_cut = must_be_whole && length < superblock.length;
        let file = journal.file;
        let length = length.min(superblock.length);
        let mut scanned = scan(files, file, length, superblock, part_bytes_max)?;
        let mut window = Window::new(file, length);
        let whole = usable(&scanned, is_cut);
        let records = u64_of(whole.records.len());
        let damaged = whole.damaged;
        let parts = scanned.parts(files, &mut window, damaged)?;
        Ok(ScannedJournal { journal, superblock, scanned, records, damaged, window, is_cut, parts })
    }

    /// Hands out the entries in as few parts as memory allows, oldest first. Returns how many
    /// entries were taken back.
    pub fn each_part(
        &mut self,
        files: &mut Files<'_>,
        mut take: impl FnMut(&mut Files<'_>, Entries<'_>) -> Result<(), JournalError>,
    ) -> Result<u64, JournalError> {
        let mut all_rolled_back = 0;
        for part in self.parts.clone() {
            let loaded = self.scanned.load(files, &mut self.window, part);
            loaded.map_err(|error| JournalError::disk(&self.journal.path, error))?;
            let (entries, rolled_back) = live_entries(&usable(&self.scanned, self.is_cut));
            all_rolled_back += rolled_back;
            if !entries.is_empty() {
                take(files, entries)?;
            }
        }
        Ok(all_rolled_back)
    }
}
