//! Writes a journal's entries to the segments of one partition.
//!
//! Before it writes, the replay looks at the bytes that the segment has in an entry's place. Zeros,
//! stale bytes and torn batches are the traces of a power cut, and are overwritten. An intact batch
//! that is not the journal's is *foreign*: another program wrote it, or the folder belongs to
//! another partition. A foreign batch is never overwritten.

use std::collections::{BTreeMap, BTreeSet, HashMap, btree_map};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::Replayed;
use super::scan::DataEntry;
use crate::disk::{DiskError, FileId, Finished, Listed, Step};
use crate::format::batch::{self, BatchHeader, HEADER_BYTES};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::scan::{self, Scan, are_zeros};
use crate::log::manager::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::log::recovery::walk::Window;
use crate::log::recovery::{OpenError, QUARANTINE_SUFFIX, strangers};
use crate::units::{ByteCount, Offset, Position, u64_of, usize_of};

/// The maximum length of a [`Piece`], unless it consists of a single entry.
const PIECE_BYTES_MAX: u64 = 1 << 20;
/// This many files are written before their syncs start. Meanwhile, the syncs of the previous group
/// of files are in flight.
const OPEN_LOGS_MAX: usize = 128;
/// A run of this many zeros is the unused space of a preallocated file, and not part of a batch.
const UNWRITTEN_BYTES: u64 = 1 << 20;
/// The read-ahead of a walk over a segment's batch headers.
const HEADERS_AHEAD_BYTES: u64 = 16 << 10;

/// A partition that entries are written to.
pub(super) struct Partition {
    pub directory: Arc<Path>,
}

/// The open journal that the entries come from.
#[derive(Clone)]
pub(super) struct OpenJournal {
    pub file: FileId,
    pub path: PathBuf,
}

impl OpenJournal {
    fn read_batches(
        &self,
        files: &mut Files<'_>,
        entry: &DataEntry,
    ) -> Result<Bytes, JournalError> {
        entry.batches(files, self.file).map_err(|error| JournalError::disk(&self.path, error))
    }
}

/// A batch that is not the journal's, but has the position or the offsets of an entry.
#[derive(Clone, Copy)]
pub(super) struct ForeignBatch {
    /// The segment that the entry belongs in.
    pub segment: Offset,
    /// The position in that segment at which the folder and the journal diverge. It is `None` if
    /// they may have diverged earlier.
    pub at: Option<Position>,
    /// The first of the entry's offsets that is known to be affected.
    pub offset: Offset,
}

/// An open `.log` that entries are written to.
struct OpenLog {
    path: PathBuf,
    file: FileId,
    length: u64,
    /// Whether an entry has been checked against this file without finding a foreign batch. That
    /// shows that the file does not belong to another partition.
    has_matched_entry: bool,
}

/// The files that have been written and must still be synced.
///
/// Many files are written before the first is synced. If a sync commits a transaction of the file
/// system, that transaction then covers most of the other files too.
pub(super) struct PendingSyncs {
    /// The journal that the written entries came from.
    journal: OpenJournal,
    /// The files whose sync has not started.
    waiting: Vec<OpenLog>,
    /// The files whose sync is in flight. The sync's plan number is the file's index plus one.
    in_flight: Vec<OpenLog>,
    failures: Vec<SyncFailure>,
}

/// A file whose sync has failed.
pub(super) struct SyncFailure {
    pub path: PathBuf,
    pub error: DiskError,
}

impl PendingSyncs {
    pub fn new(journal: OpenJournal) -> PendingSyncs {
        PendingSyncs { journal, waiting: Vec::new(), in_flight: Vec::new(), failures: Vec::new() }
    }

    /// Syncs and closes all files. Returns the files whose sync has failed; the others are durable.
    pub fn sync_all(&mut self, files: &mut Files<'_>) -> Result<Vec<SyncFailure>, JournalError> {
        self.start_syncs(files)?;
        self.finish_syncs(files)?;
        Ok(std::mem::take(&mut self.failures))
    }

    /// Waits for the syncs in flight, and then starts those of the waiting files.
    fn start_syncs(&mut self, files: &mut Files<'_>) -> Result<(), JournalError> {
        self.finish_syncs(files)?;
        // All syncs start together, so that they can share the device's cache flushes.
        self.in_flight = std::mem::take(&mut self.waiting);
        for (plan_number, log) in (1..).zip(&self.in_flight) {
            files.start(plan_number, Step::Sync { file: log.file });
        }
        Ok(())
    }

    /// Waits for the syncs in flight, and closes their files.
    fn finish_syncs(&mut self, files: &mut Files<'_>) -> Result<(), JournalError> {
        let logs = std::mem::take(&mut self.in_flight);
        for Finished { plan, result } in files.finish_started() {
            let log = &logs[usize_of(plan.tag.number - 1)];
            if let Err(failure) = result {
                self.failures.push(SyncFailure { path: log.path.clone(), error: failure.error });
            }
            files
                .close(log.file)
                .map_err(|error| JournalError::replay(&self.journal.path, &log.path, error))?;
        }
        Ok(())
    }
}

/// One or more entries that are contiguous in one segment. They are written with a single write.
struct Piece<'a> {
    entries: &'a [&'a DataEntry],
    /// The length of all entries' batches together.
    bytes: u64,
}

impl Piece<'_> {
    fn segment(&self) -> Offset {
        self.entries[0].segment
    }

    /// Returns the position of the piece in its segment.
    fn start(&self) -> Position {
        self.entries[0].at
    }

    /// Returns the position after the piece in its segment.
    fn end(&self) -> u64 {
        self.start().0 + self.bytes
    }

    /// Whether one of the piece's batches begins at or after `offset`.
    fn reaches(
        &self,
        files: &mut Files<'_>,
        journal: &OpenJournal,
        offset: Offset,
    ) -> Result<bool, JournalError> {
        let last_entry = self.entries.last().expect("a piece has entries");
        let batches = journal.read_batches(files, last_entry)?;
        let mut at = 0;
        let mut last_base_offset = None;
        while let Some(header) = header_at(&batches, at, Position(last_entry.length.0)) {
            at += usize_of(header.size.0);
            last_base_offset = header.base();
        }
        Ok(last_base_offset.is_some_and(|base_offset| base_offset >= offset))
    }
}

/// Groups entries into pieces. An entry that exceeds [`PIECE_BYTES_MAX`] is a piece of its own.
fn split_into_pieces<'a>(entries: &'a [&'a DataEntry]) -> Vec<Piece<'a>> {
    let mut pieces = Vec::new();
    let mut remaining = entries;
    while let Some(first) = remaining.first() {
        let mut bytes = first.length.0;
        let mut count = 1;
        for next in &remaining[1..] {
            let is_contiguous = next.segment == first.segment && next.at.0 == first.at.0 + bytes;
            if !is_contiguous || bytes + next.length.0 > PIECE_BYTES_MAX {
                break;
            }
            bytes += next.length.0;
            count += 1;
        }
        pieces.push(Piece { entries: &remaining[..count], bytes });
        remaining = &remaining[count..];
    }
    pieces
}

/// A summary of the files in a partition's folder, from before any entry was written.
#[derive(Default)]
struct FolderContents<'a> {
    lengths_by_name: HashMap<&'a str, u64>,
    /// The highest base offset of a `.log`, including those with a suffix such as `.deleted`.
    newest_segment: Option<Offset>,
    /// The base offsets of the live segments that are not empty.
    nonempty_segments: BTreeSet<Offset>,
    /// Whether a repair has left a quarantine file.
    was_repaired: bool,
}

impl<'a> FolderContents<'a> {
    fn new(listing: &'a [Listed]) -> FolderContents<'a> {
        let mut contents = FolderContents::default();
        for entry in listing {
            contents.lengths_by_name.insert(&entry.name, entry.length.0);
            if entry.name.ends_with(QUARANTINE_SUFFIX) {
                contents.was_repaired = true;
            }
            if let Some(file) = SegmentFile::parse(&entry.name)
                && file.kind == FileKind::Log
            {
                contents.newest_segment = contents.newest_segment.max(Some(file.base));
                if file.suffix == Suffix::None && entry.length.0 > 0 {
                    contents.nonempty_segments.insert(file.base);
                }
            }
        }
        contents
    }
}

impl Partition {
    /// Writes entries to their segments, and adds the files to `syncs`. If a foreign batch is in an
    /// entry's place, stops and returns that batch.
    pub fn write_entries(
        &self,
        files: &mut Files<'_>,
        entries: &[&DataEntry],
        report: &mut Replayed,
        syncs: &mut PendingSyncs,
    ) -> Result<Option<ForeignBatch>, JournalError> {
        let mut open_logs = BTreeMap::new();
        let root = std::mem::replace(&mut files.directory, self.directory.clone());
        let result = self.write_in_folder(files, entries, report, &syncs.journal, &mut open_logs);
        files.directory = root;
        let foreign = result?;

        syncs.waiting.extend(open_logs.into_values());
        if syncs.waiting.len() >= OPEN_LOGS_MAX {
            syncs.start_syncs(files)?;
        }
        Ok(foreign)
    }

    /// Does the writing, while `files` points at the partition's folder. The files that it opens
    /// are left in `open_logs`, by their segment's base offset.
    fn write_in_folder(
        &self,
        files: &mut Files<'_>,
        entries: &[&DataEntry],
        report: &mut Replayed,
        journal: &OpenJournal,
        open_logs: &mut BTreeMap<Offset, OpenLog>,
    ) -> Result<Option<ForeignBatch>, JournalError> {
        let folder_error = |error| JournalError::replay(&journal.path, &self.directory, error);
        let listing = files.list().map_err(folder_error)?;
        if let Err(error) = strangers::among(&listing) {
            return Err(JournalError::Unplaced {
                journal: journal.path.clone(),
                partition: self.directory.to_path_buf(),
                why: format!("can't be opened ({error})"),
            });
        }
        let contents = FolderContents::new(&listing);

        for piece in split_into_pieces(entries) {
            let log = match open_logs.entry(piece.segment()) {
                btree_map::Entry::Occupied(occupied) => occupied.into_mut(),
                btree_map::Entry::Vacant(vacant) => {
                    let name = SegmentFile::new(piece.segment(), FileKind::Log).to_string();
                    let Some(&length) = contents.lengths_by_name.get(name.as_str()) else {
                        self.report_missing_segment(&piece, &contents, report);
                        continue;
                    };
                    let path = self.directory.join(&name);
                    let file = files.create(&name).map_err(folder_error)?;
                    vacant.insert(OpenLog { path, file, length, has_matched_entry: false })
                }
            };

            let nonempty_segments = &contents.nonempty_segments;
            let foreign = match log.find_early_roll(files, journal, &piece, nonempty_segments)? {
                None if log.length < piece.start().0 => {
                    // The segment ends before the piece.
                    self.report_hole(&piece, report);
                    None
                }
                None => log.write_piece(files, journal, &piece, report)?,
                Some(_) if contents.was_repaired => {
                    // A repair without the journal has split the segment, which must not grow back.
                    self.report_hole(&piece, report);
                    None
                }
                Some(after_roll) => {
                    let before_roll = log.find_foreign_in_piece(files, journal, &piece)?;
                    Some(before_roll.unwrap_or(after_roll))
                }
            };
            if foreign.is_some() {
                return Ok(foreign);
            }
        }
        Ok(None)
    }

    /// Reports a piece whose segment does not exist.
    ///
    /// A segment's name is durable before an entry names it, so the segment was removed later. A
    /// regular deletion always leaves a later segment. Without one, records are missing.
    fn report_missing_segment(
        &self,
        piece: &Piece<'_>,
        contents: &FolderContents<'_>,
        report: &mut Replayed,
    ) {
        let has_later_segment = contents.newest_segment.is_some_and(|base| base > piece.segment());
        if has_later_segment {
            report.deleted += u64_of(piece.entries.len());
        } else {
            self.report_hole(piece, report);
        }
    }

    /// Reports a piece that is not written because it fits nowhere.
    fn report_hole(&self, piece: &Piece<'_>, report: &mut Replayed) {
        report.holes.push((self.directory.to_path_buf(), piece.entries[0].first));
    }
}

impl OpenLog {
    /// Writes a piece that starts within this file or at its end. If a foreign batch is in the
    /// piece's place, writes nothing and returns that batch.
    fn write_piece(
        &mut self,
        files: &mut Files<'_>,
        journal: &OpenJournal,
        piece: &Piece<'_>,
        report: &mut Replayed,
    ) -> Result<Option<ForeignBatch>, JournalError> {
        let log_error = |error| JournalError::replay(&journal.path, &self.path, error);
        let at = piece.start();
        let existing_length = (self.length - at.0).min(piece.bytes);
        let mut existing = BytesMut::zeroed(usize_of(existing_length));
        if existing_length > 0 {
            existing = files.read(self.file, at, existing).map_err(log_error)?;
        }

        let mut piece_bytes = BytesMut::with_capacity(usize_of(piece.bytes));
        for entry in piece.entries {
            let batches = journal.read_batches(files, entry)?;
            let in_file = existing.get(piece_bytes.len()..).unwrap_or_default();
            let foreign = self.find_foreign(files, entry, &batches, in_file).map_err(log_error)?;
            if foreign.is_some() {
                return Ok(foreign);
            }
            self.has_matched_entry = true;

            if in_file.starts_with(&batches) {
                report.present += entry.length;
            } else {
                report.written += entry.length;
            }
            piece_bytes.extend_from_slice(&batches);
        }

        // The piece is written even if the file seems to have it. After a failed sync, the page
        // cache shows bytes that the device may lack, and no later sync would write them.
        files.write(self.file, at, piece_bytes.freeze()).map_err(log_error)?;
        self.length = self.length.max(piece.end());
        Ok(None)
    }

    /// Detects that the log has rolled without a piece: this file ends before the piece does, and a
    /// later segment has some of the piece's offsets. Returns the first batch of that segment.
    fn find_early_roll(
        &self,
        files: &mut Files<'_>,
        journal: &OpenJournal,
        piece: &Piece<'_>,
        nonempty_segments: &BTreeSet<Offset>,
    ) -> Result<Option<ForeignBatch>, JournalError> {
        if self.length >= piece.end() {
            return Ok(None);
        }
        let segment = piece.segment();
        let next_segment = nonempty_segments.range(segment..).find(|&&base| base > segment);
        let Some(&next_base) = next_segment else { return Ok(None) };
        if !piece.reaches(files, journal, next_base)? {
            return Ok(None);
        }

        let at = if piece.start().0 <= self.length { Some(piece.start()) } else { None };
        Ok(Some(ForeignBatch { segment, at, offset: next_base }))
    }

    /// Returns the first foreign batch that this file has in the place of a piece. It writes
    /// nothing.
    fn find_foreign_in_piece(
        &mut self,
        files: &mut Files<'_>,
        journal: &OpenJournal,
        piece: &Piece<'_>,
    ) -> Result<Option<ForeignBatch>, JournalError> {
        let log_error = |error| JournalError::replay(&journal.path, &self.path, error);
        for entry in piece.entries {
            if entry.at.0 >= self.length {
                continue;
            }
            let batches = journal.read_batches(files, entry)?;
            let length_in_file = batches.len().min(usize_of(self.length - entry.at.0));
            let buffer = BytesMut::zeroed(length_in_file);
            let in_file = files.read(self.file, entry.at, buffer).map_err(log_error)?;
            let foreign = self.find_foreign(files, entry, &batches, &in_file).map_err(log_error)?;
            if foreign.is_some() {
                return Ok(foreign);
            }
            self.has_matched_entry = true;
        }
        Ok(None)
    }

    /// Returns the foreign batch in the place of one entry, if there is one.
    ///
    /// `in_journal` are the entry's batches. `in_file` are this file's bytes from the entry's
    /// position on, at most to the end of the piece.
    fn find_foreign(
        &self,
        files: &mut Files<'_>,
        entry: &DataEntry,
        in_journal: &[u8],
        in_file: &[u8],
    ) -> Result<Option<ForeignBatch>, OpenError> {
        let segment = entry.segment;

        // A foreign batch may begin before the entry and reach into its place. The search is slow,
        // so it is skipped if something shows that the entry starts at a batch boundary.
        let has_same_header =
            in_file.get(..HEADER_BYTES).is_some_and(|header| in_journal.starts_with(header));
        let starts_at_boundary = self.has_matched_entry || in_file.is_empty() || has_same_header;
        if !starts_at_boundary && self.has_batch_across(files, entry.at)? {
            return Ok(Some(ForeignBatch { segment, at: None, offset: entry.first }));
        }

        let file_end = Position(self.length.saturating_sub(entry.at.0));
        let Some(mismatch) = first_mismatch(in_journal, in_file, file_end) else { return Ok(None) };

        // The file's batch is foreign only if it is intact. It is read separately, because it may
        // be longer than `in_file`.
        let position = entry.at + ByteCount(u64_of(mismatch.at));
        let buffer = BytesMut::zeroed(usize_of(mismatch.file_header.size.0));
        let file_batch = files.read(self.file, position, buffer)?;
        if batch::check_crc(&mismatch.file_header, &file_batch).is_err() {
            return Ok(None);
        }

        // If the base offsets differ, the folder and the journal have diverged earlier.
        let base_offset = mismatch.journal_header.base();
        let at = if base_offset == mismatch.file_header.base() { Some(position) } else { None };
        Ok(Some(ForeignBatch { segment, at, offset: base_offset.unwrap_or(entry.first) }))
    }

    /// Whether an intact batch begins before `position` and ends after it.
    ///
    /// Only a walk over the headers from the start of the file can tell, because the value of a
    /// Kafka record may look like a batch.
    fn has_batch_across(
        &self,
        files: &mut Files<'_>,
        position: Position,
    ) -> Result<bool, OpenError> {
        let mut window = Window::new(self.file, ByteCount(self.length));
        let following = window.get(files, position, UNWRITTEN_BYTES, 0)?;
        if u64_of(following.len()) == UNWRITTEN_BYTES && are_zeros(following) {
            return Ok(false);
        }

        let mut at = Position(0);
        while at < position {
            let bytes = window.get(files, at, u64_of(HEADER_BYTES), HEADERS_AHEAD_BYTES)?;
            match scan::header_at(scan::Window { bytes, at }, at, Position(self.length)) {
                Scan::Batch { next, .. } if next <= position => at = next,
                _ => return Ok(window.whole_batch(files, at)?.is_some()),
            }
        }
        Ok(false)
    }
}

/// A place at which the journal and the file have the headers of different batches.
struct Mismatch {
    /// The distance of both batches from the start of the entry.
    at: usize,
    journal_header: BatchHeader,
    file_header: BatchHeader,
}

/// Compares an entry's batches with the file's bytes in their place. If the file has the header of
/// another batch at the first difference, returns that mismatch. `file_end` is relative to the
/// start of `in_file`.
///
/// The mismatch alone does not prove that the file's batch is foreign, because a power cut can
/// leave zeros, stale bytes or torn bytes. The caller must check that batch's checksum.
fn first_mismatch(in_journal: &[u8], in_file: &[u8], file_end: Position) -> Option<Mismatch> {
    let journal_end = Position(u64_of(in_journal.len()));
    let mut at = 0;
    while let Some(journal_header) = header_at(in_journal, at, journal_end) {
        let next = at + usize_of(journal_header.size.0);
        let is_same = in_file.get(at..next).is_some_and(|bytes| bytes == &in_journal[at..next]);
        if is_same {
            at = next;
            continue;
        }

        // A batch's checksum does not cover its first bytes, which include the base offset. With
        // an equal checksum field, the file has a torn copy of the journal's batch.
        let file_header = header_at(in_file, at, file_end)?;
        if file_header.crc == journal_header.crc {
            return None;
        }
        return Some(Mismatch { at, journal_header, file_header });
    }
    None
}

/// Returns the batch header at index `at`, if `bytes` contain the whole header and the batch does
/// not extend past `end`.
fn header_at(bytes: &[u8], at: usize, end: Position) -> Option<BatchHeader> {
    let rest = bytes.get(at..)?;
    if rest.len() < HEADER_BYTES {
        return None;
    }
    let window = scan::Window { bytes, at: Position(0) };
    match scan::header_at(window, Position(u64_of(at)), end) {
        Scan::Batch { header, .. } => Some(header),
        Scan::End | Scan::Invalid(_) | Scan::NeedMore { .. } => None,
    }
}
