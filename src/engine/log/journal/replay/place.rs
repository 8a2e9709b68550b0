//! Where entries go: the segments of the partitions that are in use.

use std::collections::{BTreeMap, BTreeSet, HashMap, btree_map};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;

use super::Replayed;
use super::scan::Stored;
use crate::disk::{DiskError, FileId, Finished, Listed, Step};
use crate::format::batch::{self, BatchHeader, HEADER_BYTES};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::scan::{self, Scan, are_zeros};
use crate::log::journal::JournalError;
use crate::log::recovery::files::Files;
use crate::log::recovery::walk::Window;
use crate::log::recovery::{OpenError, QUARANTINE_SUFFIX, strangers};
use crate::units::{ByteCount, Offset, Position, u64_of, usize_of};

/// Longest piece that is read and written at a time, but for a single entry.
const PIECE_BYTES_MAX: u64 = 1 << 20;
/// How many files are written before they are synced; as many again are being synced meanwhile.
const OPEN_LOGS_MAX: usize = 128;
/// So many zeros are the room of a preallocated file, and no part of a batch.
const UNWRITTEN_BYTES: u64 = 1 << 20;
const HEADERS_AHEAD_BYTES: u64 = 16 << 10;

/// A partition's directory.
pub(super) struct Partition {
    pub directory: Arc<Path>,
}

/// The open journal that entries come from.
#[derive(Clone)]
pub(super) struct OpenJournal {
    pub file: FileId,
    pub path: PathBuf,
}

/// A batch that is not the journal's, and has the place or the offsets of an entry.
#[derive(Clone, Copy)]
pub(super) struct Foreign {
    /// The segment that the entry belongs in.
    pub segment: Offset,
    /// Where the two logs diverge in that segment; `None` if they may have diverged earlier.
    pub at: Option<Position>,
    /// The first of the entry's offsets that is known to be affected.
    pub offset: Offset,
}

/// A `.log` that entries go to.
struct OpenLog {
    path: PathBuf,
    file: FileId,
    length: u64,
    /// Whether an entry has had its place in it, so that it is no other partition's file.
    is_own: bool,
}

/// Files that were written to, to be synced. Many are written before the first is synced: where a
/// sync commits a transaction of the file system, that one brings most of the others along.
pub(super) struct Written {
    /// The journal that the written entries came from.
    journal: OpenJournal,
    logs: Vec<OpenLog>,
    syncing: Vec<OpenLog>,
    /// The files whose sync has failed.
    failed: Vec<(PathBuf, DiskError)>,
}

impl Written {
    pub fn new(journal: OpenJournal) -> Written {
        Written { journal, logs: Vec::new(), syncing: Vec::new(), failed: Vec::new() }
    }

    /// Everything is durable afterwards, except the files that are returned: their syncs failed.
    pub fn sync(
        &mut self,
        files: &mut Files<'_>,
    ) -> Result<Vec<(PathBuf, DiskError)>, JournalError> {
        self.start_syncs(files)?;
        self.finish_syncs(files)?;
        Ok(std::mem::take(&mut self.failed))
    }

    fn start_syncs(&mut self, files: &mut Files<'_>) -> Result<(), JournalError> {
        self.finish_syncs(files)?;
        // All at once: a disk that runs them side by side shares the device's flushes.
        self.syncing = std::mem::take(&mut self.logs);
        for (number, log) in (1..).zip(&self.syncing) {
            files.start(number, Step::Sync { file: log.file });
        }
        Ok(())
    }

    fn finish_syncs(&mut self, files: &mut Files<'_>) -> Result<(), JournalError> {
        let logs = std::mem::take(&mut self.syncing);
        for Finished { plan, result } in files.finish_started() {
            let log = &logs[usize_of(plan.tag.number - 1)];
            self.failed.extend(result.err().map(|it| (log.path.clone(), it.error)));
            let closed = files.close(log.file);
            closed.map_err(|error| JournalError::replay(&self.journal.path, &log.path, error))?;
        }
        Ok(())
    }
}

/// Entries that stand one behind the other in one segment: read and written in one go.
struct Piece<'a> {
    entries: &'a [&'a Stored],
    bytes: u64,
}

impl Piece<'_> {
    /// Whether one of its batches begins at this offset or later.
    fn reaches(
        &self,
        files: &mut Files<'_>,
        journal: &OpenJournal,
        offset: Offset,
    ) -> Result<bool, JournalError> {
        let last = self.entries.last().expect("a piece has entries");
        let batches = last
            .batches(files, journal.file)
            .map_err(|it| JournalError::disk(&journal.path, it))?;
        let mut at = 0;
        let mut base = None;
        while let Some(header) = header_at(&batches, at, Position(last.length.0)) {
            at = at + usize_of(header.size.0);
            base = header.base();
        }
        Ok(Some(offset) <= base)
    }
}

/// Bases of the segments with records.
fn filled_segments(listed: &[Listed]) -> BTreeSet<Offset> {
    let filled = listed.iter().filter(|it| 0 < it.length.0);
    let named = filled.filter_map(|it| SegmentFile::parse(&it.name));
    let logs = named.filter(|it| (it.kind, it.suffix) == (FileKind::Log, Suffix::None));
    logs.map(|it| it.base).collect()
}

/// Entries in pieces; one that is longer than a piece may be is a piece of its own.
fn pieces<'a>(entries: &'a [&'a Stored]) -> Vec<Piece<'a>> {
    let mut pieces = Vec::new();
    let mut rest = entries;
    while let Some(first) = rest.first() {
        let mut bytes = first.length.0;
        let mut count = 1;
        for next in &rest[1..] {
            let is_behind = next.segment == first.segment && next.at.0 == first.at.0 + bytes;
            let longer = bytes + next.length.0;
            if !is_behind || PIECE_BYTES_MAX < longer {
                break;
            }
            bytes = longer;
            count = count + 1;
        }
        let (entries, behind) = rest.split_at(count);
        pieces.push(Piece { entries, bytes });
        rest = behind;
    }
    pieces
}

impl Partition {
    /// Puts entries where they belong, up to the first whose place a foreign batch has. Their files
    /// are synced with others, later.
    pub fn apply(
        &self,
        files: &mut Files<'_>,
        entries: &[&Stored],
        report: &mut Replayed,
        written: &mut Written,
    ) -> Result<Option<Foreign>, JournalError> {
        let root = std::mem::replace(&mut files.directory, self.directory.clone());
        let put = self.put_all(files, entries, report, &written.journal);
        files.directory = root;
        let (logs, foreign) = put?;
        written.logs.extend(logs);
        if OPEN_LOGS_MAX <= written.logs.len() {
            written.start_syncs(files)?;
        }
        Ok(foreign)
    }

    fn put_all(
        &self,
        files: &mut Files<'_>,
        entries: &[&Stored],
        report: &mut Replayed,
        journal: &OpenJournal,
    ) -> Result<(Vec<OpenLog>, Option<Foreign>), JournalError> {
        let failed = |error| JournalError::replay(&journal.path, &self.directory, error);
        let listed = files.list().map_err(failed)?;
        if let Err(error) = strangers::among(&listed) {
            let journal = journal.path.clone();
            let partition = self.directory.to_path_buf();
            let why = format!("can't be opened ({error})");
            return Err(JournalError::Unplaced { journal, partition, why });
        }
        let lengths: HashMap<&str, u64> =
            listed.iter().map(|entry| (entry.name.as_str(), entry.length.0)).collect();
        let named = listed.iter().filter_map(|entry| SegmentFile::parse(&entry.name));
        let newest = named.filter(|it| it.kind == FileKind::Log).map(|it| it.base).max();
        let filled = filled_segments(&listed);
        let was_repaired = listed.iter().any(|it| it.name.ends_with(QUARANTINE_SUFFIX));
        let mut open: BTreeMap<Offset, OpenLog> = BTreeMap::new();
        for piece in pieces(entries) {
            let segment = piece.entries[0].segment;
            let name = SegmentFile::new(segment, FileKind::Log).to_string();
            let known = lengths.get(name.as_str()).copied();
            let log = match open.entry(segment) {
                btree_map::Entry::Occupied(entry) => entry.into_mut(),
                btree_map::Entry::Vacant(entry) => {
                    // Its name was durable before it was named here.
                    let Some(length) = known else {
                        // Whatever deletes a segment leaves a later one.
                        match Some(segment) < newest {
                            true => report.deleted += u64_of(piece.entries.len()),
                            false => report.holes.push(self.hole(&piece)),
                        }
                        continue;
                    };
                    let path = self.directory.join(&name);
                    let file = files.create(&name);
                    entry.insert(OpenLog {
                        path,
                        file: file.map_err(failed)?,
                        length,
                        is_own: false,
                    })
                }
            };
            let foreign = match log.overtaken(files, journal, &piece, &filled)? {
                // A repair without the journal has split the segment: it must not grow back.
                Some(_) if was_repaired => {
                    report.holes.push(self.hole(&piece));
                    continue;
                }
                None => self.put(files, log, &piece, report, journal)?,
                rolled => log.first_other(files, journal, &piece)?.or(rolled),
            };
            if foreign.is_some() {
                return Ok((open.into_values().collect(), foreign));
            }
        }
        Ok((open.into_values().collect(), None))
    }

    fn hole(&self, piece: &Piece<'_>) -> (PathBuf, Offset) {
        (self.directory.to_path_buf(), piece.entries[0].first)
    }

    fn put(
        &self,
        files: &mut Files<'_>,
        log: &mut OpenLog,
        piece: &Piece<'_>,
        report: &mut Replayed,
        journal: &OpenJournal,
    ) -> Result<Option<Foreign>, JournalError> {
        let at = piece.entries[0].at;
        if log.length < at.0 {
            report.holes.push(self.hole(piece));
            return Ok(None);
        }
        let have = (log.length - at.0).min(piece.bytes);
        let mut found = BytesMut::zeroed(usize_of(have));
        if 0 < have {
            let read = files.read(log.file, at, found);
            found = read.map_err(|error| JournalError::replay(&journal.path, &log.path, error))?;
        }
        // Written again even where it is there: after a failed sync the page cache shows what the
        // device may lack, and no later sync would bring it there.
        let mut whole = BytesMut::with_capacity(usize_of(piece.bytes));
        for data in piece.entries {
            let batches = data.batches(files, journal.file);
            let batches = batches.map_err(|error| JournalError::disk(&journal.path, error))?;
            let old = &found[whole.len().min(found.len())..];
            let other = log.other_batch(files, old, &batches, data);
            let other =
                other.map_err(|error| JournalError::replay(&journal.path, &log.path, error))?;
            if other.is_some() {
                return Ok(other);
            }
            log.is_own = true;
            match old.starts_with(&batches) {
                true => report.present += data.length,
                false => report.written += data.length,
            }
            whole.extend_from_slice(&batches);
        }
        let put = files.write(log.file, at, whole.freeze());
        put.map_err(|error| JournalError::replay(&journal.path, &log.path, error))?;
        log.length = log.length.max(at.0 + piece.bytes);
        Ok(None)
    }
}

impl OpenLog {
    /// The later segment that has offsets of a piece which this file lacks: the log has rolled
    /// without it. `filled` are the bases of the segments with records.
    fn overtaken(
        &self,
        files: &mut Files<'_>,
        journal: &OpenJournal,
        piece: &Piece<'_>,
        filled: &BTreeSet<Offset>,
    ) -> Result<Option<Foreign>, JournalError> {
        let Stored { segment, at, .. } = *piece.entries[0];
        let later = filled.range(segment..).find(|it| segment < **it);
        let Some(&offset) = later.filter(|_| self.length < at.0 + piece.bytes) else {
            return Ok(None);
        };
        let at = Some(at).filter(|it| it.0 <= self.length);
        Ok(piece.reaches(files, journal, offset)?.then_some(Foreign { segment, at, offset }))
    }

    /// The first batch of another program in the place of a piece. It may lie before a roll.
    fn first_other(
        &mut self,
        files: &mut Files<'_>,
        journal: &OpenJournal,
        piece: &Piece<'_>,
    ) -> Result<Option<Foreign>, JournalError> {
        let length = self.length;
        let path = self.path.clone();
        let failed = |error| JournalError::replay(&journal.path, &path, error);
        for data in piece.entries.iter().filter(|it| it.at.0 < length) {
            let batches = data.batches(files, journal.file);
            let batches = batches.map_err(|error| JournalError::disk(&journal.path, error))?;
            let found = BytesMut::zeroed(batches.len().min(usize_of(length - data.at.0)));
            let found = files.read(self.file, data.at, found).map_err(failed)?;
            let other = self.other_batch(files, &found, &batches, data).map_err(failed)?;
            if other.is_some() {
                return Ok(other);
            }
            self.is_own = true;
        }
        Ok(None)
    }

    /// Another program's batch in the place of an entry; `found` is what stands there,
    /// and behind it as far as the piece goes.
    fn other_batch(
        &self,
        files: &mut Files<'_>,
        found: &[u8],
        wanted: &[u8],
        data: &Stored,
    ) -> Result<Option<Foreign>, OpenError> {
        let segment = data.segment;
        let has_header = found.get(..HEADER_BYTES).is_some_and(|it| wanted.starts_with(it));
        let is_ours = self.is_own || found.is_empty() || has_header;
        if !is_ours && self.batch_across(files, data.at)?.is_some() {
            return Ok(Some(Foreign { segment, at: None, offset: data.first }));
        }
        let end = Position(self.length.saturating_sub(data.at.0));
        let Some((at, other)) = other_header(found, wanted, end) else { return Ok(None) };
        // It may be longer than what has its place here.
        let batch = BytesMut::zeroed(usize_of(other.size.0));
        let position = data.at + ByteCount(u64_of(at));
        let batch = files.read(self.file, position, batch)?;
        let is_whole = batch::check_crc(&other, &batch).is_ok();
        let own = header_at(wanted, at, Position(u64_of(wanted.len()))).and_then(|it| it.base());
        let at = Some(position).filter(|_| own == other.base());
        Ok(is_whole.then(|| Foreign { segment, at, offset: own.unwrap_or(data.first) }))
    }

    /// Offset of a whole batch that begins before a position and ends behind it. Only the headers
    /// from the file's start can tell: a record may hold what looks like a batch.
    fn batch_across(
        &self,
        files: &mut Files<'_>,
        position: Position,
    ) -> Result<Option<Offset>, OpenError> {
        let mut window = Window::new(self.file, ByteCount(self.length));
        let mut at = Position(0);
        let behind = window.get(files, position, UNWRITTEN_BYTES, 0)?;
        if u64_of(behind.len()) == UNWRITTEN_BYTES && are_zeros(behind) {
            return Ok(None);
        }
        while at < position {
            let bytes = window.get(files, at, u64_of(HEADER_BYTES), HEADERS_AHEAD_BYTES)?;
            match scan::header_at(scan::Window { bytes, at }, at, Position(self.length)) {
                Scan::Batch { next, .. } if next <= position => at = next,
                _ => return Ok(window.whole_batch(files, at)?.map(|batch| batch.first)),
            }
        }
        Ok(None)
    }
}

/// The header of another batch than the one that stands in `wanted` at that place, and where it
/// begins: of the first batch that differs, if there is one. It is another program's if the whole
/// batch is right: a power cut leaves zeros, old bytes or torn ones there. The checksum doesn't
/// cover the first bytes, the offset among them: with the same checksum it is our own batch, torn
/// there. `end` is where the file ends.
fn other_header(found: &[u8], wanted: &[u8], end: Position) -> Option<(usize, BatchHeader)> {
    let mut at = 0;
    while let Some(header) = header_at(wanted, at, Position(u64_of(wanted.len()))) {
        let next = at + usize_of(header.size.0);
        let is_same = found.get(at..next).is_some_and(|it| it == &wanted[at..next]);
        if !is_same {
            let other = header_at(found, at, end)?;
            return (other.crc != header.crc).then_some((at, other));
        }
        at = next;
    }
    None
}

/// The header at `at`, if all of it is there and the batch ends before `end`.
fn header_at(bytes: &[u8], at: usize, end: Position) -> Option<BatchHeader> {
    let window = scan::Window { bytes, at: Position(0) };
    bytes.get(at..).filter(|rest| HEADER_BYTES <= rest.len())?;
    match scan::header_at(window, Position(u64_of(at)), end) {
        Scan::Batch { header, .. } => Some(header),
        Scan::End | Scan::Invalid(_) | Scan::NeedMore { .. } => None,
    }
}
