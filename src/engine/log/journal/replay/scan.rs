//! One pass over a journal, through a small window. Fresh memory is slow to come by, and a journal
//! may be large: of long entries only the place is noted.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::parts::Origins;
use crate::disk::{FileId, errors};
use crate::format::journal::{
    AbortEntry, BLOCK_BYTES, Data, Entry, PartitionName, RECORD_HEADER_BYTES, RECORDS_START,
    Record, RecordHeader, Superblock,
};
use crate::format::stored;
use crate::log::journal::RECORD_BYTES_MAX;
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::recovery::walk::Window;
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of, usize_of};

/// What one read brings in, unless a record is longer.
pub(super) const WINDOW_BYTES: u64 = 1 << 20;
/// Shorter entries are kept: a read for each would cost more than their memory.
const KEPT_BYTES_MAX: usize = 2048;
/// Records of one journal that are searched for a flipped bit.
const CORRECTIONS_MAX: usize = 4;

/// What a journal holds.
#[derive(Default)]
pub(super) struct Scanned {
    /// The whole records of its round by their sequence, from the newest one's tail on.
    pub records: BTreeMap<u64, Vec<Noted>>,
    pub newest: Option<RecordHeader>,
    /// Whether one of its superblocks can't be read, and a record shows that it was the newer one.
    pub is_superseded: bool,
    /// Whether the newest record had a flipped bit. Its entries can't be read again then.
    pub is_corrected: bool,
    pub origins: Origins,
}

/// An [`Entry`] that has outlived the window.
pub(super) enum Noted {
    Data(Stored),
    Abort(AbortEntry),
}

/// A [`Data`] likewise.
pub(super) struct Stored {
    pub name: PartitionName,
    pub first: Offset,
    pub segment: Offset,
    pub at: Position,
    pub length: ByteCount,
    batches: Batches,
}

enum Batches {
    Kept(Bytes),
    /// With their checksum: the second read may come from the device, and be wrong.
    InJournal(Position, u32),
}

/// Reads the first `length` bytes of an open journal.
pub(super) fn scan(
    files: &mut Files<'_>,
    file: FileId,
    length: ByteCount,
    Superblock { generation: own, .. }: Superblock,
    part_bytes_max: usize,
) -> Result<Scanned, OpenError> {
    let mut scanned = Scanned { origins: Origins::new(part_bytes_max), ..Scanned::default() };
    let mut window = Window::new(file, length);
    let is_doubtful = Superblock::is_doubtful(window.get(files, Position(0), RECORDS_START, 0)?);
    let mut at = Position(RECORDS_START);
    let mut broken = Vec::new();
    while at < window.length {
        let head = window.get(files, at, u64_of(RECORD_HEADER_BYTES), WINDOW_BYTES)?;
        let is_nearly_own = Record::is_nearly_of(head, own);
        let claim = Record::claim(head)
            .filter(|(it, _)| *it == own || (is_doubtful && own.number < it.number));
        let record = match claim {
            Some((generation, length)) => {
                let bytes = window.get(files, at, length, WINDOW_BYTES)?;
                Record::parse(bytes, generation).map(|record| (record, bytes))
            }
            None => None,
        };
        let Some((record, bytes)) = record else {
            broken.extend((is_nearly_own && broken.len() < CORRECTIONS_MAX).then_some(at));
            at += byte_count(BLOCK_BYTES);
            continue;
        };
        if record.header.generation != own {
            return Ok(Scanned { is_superseded: true, ..scanned });
        }
        scanned.take(record, bytes, at);
        at += ByteCount(record.padded_length());
    }
    // A damaged record leaves a gap, which is reported. The newest one would pass for a torn write.
    for at in broken {
        let bytes = window.get(files, at, u64_of(RECORD_BYTES_MAX), 0)?;
        let mut bytes = bytes[..bytes.len().min(RECORD_BYTES_MAX)].to_vec();
        if Record::correct(&mut bytes, own)
            && let Some(record) = Record::parse(&bytes, own)
            && scanned.newest.is_none_or(|it| it.sequence < record.header.sequence)
            && record.entries().all(has_whole_batches)
        {
            scanned.is_corrected = true;
            scanned.take(record, &bytes, at);
        }
    }
    Ok(scanned)
}

/// Whether an entry's batches are intact. In a long torn record, flipping some bit may satisfy the
/// record's checksum by chance, but not the batches' own checksums.
fn has_whole_batches(entry: Entry<'_>) -> bool {
    let Entry::Data(Data { mut bytes, .. }) = entry else { return true };
    while let Ok(header) = stored::header(bytes) {
        match bytes.split_at_checked(usize_of(header.size.0)) {
            Some((batch, rest)) if stored::check_crc(&header, batch).is_ok() => bytes = rest,
            Some(_) | None => return false,
        }
    }
    bytes.is_empty()
}

impl Scanned {
    /// Takes in the record that `bytes` begin with, and that stands at `at`.
    pub fn take(&mut self, record: Record<'_>, bytes: &[u8], at: Position) {
        let header = record.header;
        if self.newest.is_none_or(|newest| newest.sequence <= header.sequence) {
            self.newest = Some(header);
            while let Some(dead) = self.records.first_entry().filter(|it| *it.key() < header.tail) {
                self.origins.remove(dead.remove_entry().0);
            }
        }
        if self.newest.is_some_and(|newest| header.sequence < newest.tail) {
            return;
        }
        let stands_at = (!self.is_corrected).then_some(at);
        self.records.insert(header.sequence, notes_of(record, bytes, stands_at));
        self.account(record, bytes, at);
    }
}

/// The entries of the record that `bytes` begin with. Without its position in the journal, all of
/// its batches are kept.
pub(super) fn notes_of(record: Record<'_>, bytes: &[u8], at: Option<Position>) -> Vec<Noted> {
    let mut notes = Vec::with_capacity(record.entries().count());
    notes.extend(record.entries().map(|entry| match entry {
        Entry::Abort(abort) => Noted::Abort(abort),
        Entry::Data(data) => {
            let distance = data.bytes.as_ptr().addr() - bytes.as_ptr().addr();
            Noted::Data(Stored::of(data, at.map(|at| at + byte_count(distance))))
        }
    }));
    notes
}

impl Noted {
    /// The memory that it takes.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Noted::Data(Stored { batches: Batches::Kept(bytes), .. }) => {
                size_of::<Noted>() + bytes.len()
            }
            Noted::Data(_) | Noted::Abort(_) => size_of::<Noted>(),
        }
    }
}

impl Stored {
    fn of(
        Data { name, first, segment, at, bytes, .. }: Data<'_>,
        from: Option<Position>,
    ) -> Stored {
        let batches = match from.filter(|_| KEPT_BYTES_MAX < bytes.len()) {
            None => Batches::Kept(Bytes::copy_from_slice(bytes)),
            Some(from) => Batches::InJournal(from, crc32c::crc32c(bytes)),
        };
        Stored { name, first, segment, at, length: byte_count(bytes.len()), batches }
    }

    /// Its batches; `journal` is the file that was scanned.
    pub fn batches(&self, files: &mut Files<'_>, journal: FileId) -> Result<Bytes, OpenError> {
        match &self.batches {
            Batches::Kept(bytes) => Ok(bytes.clone()),
            Batches::InJournal(at, crc) => {
                let buffer = BytesMut::zeroed(usize_of(self.length.0));
                let bytes = files.read(journal, *at, buffer)?;
                if crc32c::crc32c(&bytes) != *crc {
                    let what = format!("read the same bytes at {at} again");
                    return Err(OpenError::Disk { what, error: errors::input_output() });
                }
                Ok(bytes.freeze())
            }
        }
    }
}
