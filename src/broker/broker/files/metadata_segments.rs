//! Turns flipped bits back in the segments of the metadata log, before it is opened.
//!
//! Recovery would set such a batch aside, and with it a topic, a config or an ACL. Wider damage is
//! left to recovery. Everything here blocks.

use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::broker::files::log_files::LogFiles;
use crate::format::flipped_batch::{self, Whole};
use crate::format::names::{FileKind, SegmentFile};
use crate::internals::fs::{self, File};
use crate::log::Mismatch;
use crate::units::{Offset, u64_of};

/// Twice the largest batch, so that each read gets through at least half of what it has.
const READ_BYTES_MAX: usize = 16 << 20;

/// Mends the segment that has the offset `from`, and the later ones. Says what it has found.
pub fn mend(directory: &Path, from: Offset) -> Vec<Mismatch> {
    let files = LogFiles::list(directory).unwrap_or_default();
    let mut mismatches = Vec::new();
    for (base, path) in files.segments_from(from).unwrap_or(&files.segments) {
        let file = SegmentFile::new(*base, FileKind::Log).to_string();
        // Opening the log reports a file that can't be read.
        let flipped = if fs::is_file(path) { find(path, *base) } else { Ok(Vec::new()) };
        for (at, byte) in flipped.unwrap_or_default() {
            let finding = match put(path, at, byte) {
                Ok(()) => format!("had a flipped bit at position {at}, which is turned back"),
                Err(error) => format!("has a flipped bit at position {at}, which stays: {error}"),
            };
            mismatches.push(Mismatch { file: file.clone(), finding });
        }
    }
    mismatches
}

/// The positions of the bytes with a flipped bit, and what they were, up to any wider damage.
fn find(path: &Path, mut base: Offset) -> io::Result<Vec<(u64, u8)>> {
    let mut file = fs::open(path)?;
    let mut position = 0;
    let mut bytes = Vec::new();
    let mut found = Vec::new();
    loop {
        bytes.clear();
        file.seek(SeekFrom::Start(position))?;
        (&file).take(u64_of(READ_BYTES_MAX)).read_to_end(&mut bytes)?;
        let mut at = 0;
        while bytes.len() < READ_BYTES_MAX || at < READ_BYTES_MAX / 2 {
            let Some(Whole { size, next, flipped }) =
                flipped_batch::correct(&mut bytes[at..], base)
            else {
                return Ok(found);
            };
            let byte = flipped.map(|bit| at + bit / 8);
            found.extend(byte.map(|it| (position + u64_of(it), bytes[it])));
            at = at + size;
            base = next;
        }
        position += u64_of(at);
    }
}

/// In place: a crash leaves the byte as it was or as it should be.
fn put(path: &Path, at: u64, byte: u8) -> io::Result<()> {
    let file = fs::open_with(path, File::options().write(true))?;
    file.write_all_at(&[byte], at)?;
    file.sync_data()
}
