//! Turns flipped bits back in the segments of the metadata log, before that log is opened.
//!
//! Recovery would set a batch with a flipped bit aside, and with it a topic, a config or an ACL.
//! Wider damage is left to recovery. Everything here blocks.

use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::broker::files::log_files::LogFiles;
use crate::format::flipped_batch::{self, Whole};
use crate::format::names::{FileKind, SegmentFile};
use crate::internals::fs::{self, File};
use crate::log::Mismatch;
use crate::units::{Offset, u64_of};

/// The most bytes of one read. This is twice the largest batch, so every batch that begins in the
/// first half of a read is complete.
const READ_BYTES_MAX: usize = 16 << 20;

/// The repair of a byte with a flipped bit.
struct Correction {
    /// The byte's position in the segment.
    at: u64,
    /// The byte's correct value.
    byte: u8,
}

/// Mends the segment that has the offset `from`, and all later ones. Returns a mismatch for each
/// flipped bit.
pub fn mend(directory: &Path, from: Offset) -> Vec<Mismatch> {
    let files = LogFiles::list(directory).unwrap_or_default();
    let mut mismatches = Vec::new();
    for (base, path) in files.segments_from(from).unwrap_or(&files.segments) {
        // A file that can't be read is reported later, when the log is opened.
        if !fs::is_file(path) {
            continue;
        }
        let Ok(corrections) = find_corrections(path, *base) else { continue };

        for Correction { at, byte } in corrections {
            let finding = match write_byte(path, at, byte) {
                Ok(()) => format!("had a flipped bit at position {at}, which is turned back"),
                Err(error) => format!("has a flipped bit at position {at}, which stays: {error}"),
            };
            let file = SegmentFile::new(*base, FileKind::Log).to_string();
            mismatches.push(Mismatch { file, finding });
        }
    }
    mismatches
}

/// Finds the flipped bits in a segment, up to its end or to the first wider damage.
fn find_corrections(path: &Path, base: Offset) -> io::Result<Vec<Correction>> {
    let mut file = fs::open(path)?;
    let mut corrections = Vec::new();
    let mut next_offset = base;
    let mut buffer = Vec::new();
    let mut buffer_position = 0;
    loop {
        buffer.clear();
        file.seek(SeekFrom::Start(buffer_position))?;
        (&file).take(u64_of(READ_BYTES_MAX)).read_to_end(&mut buffer)?;
        let is_last_read = buffer.len() < READ_BYTES_MAX;

        let mut batch_start = 0;
        while is_last_read || batch_start < READ_BYTES_MAX / 2 {
            let batch = flipped_batch::correct(&mut buffer[batch_start..], next_offset);
            let Some(Whole { size, next, flipped }) = batch else { return Ok(corrections) };
            if let Some(bit) = flipped {
                let index = batch_start + bit / 8;
                let at = buffer_position + u64_of(index);
                corrections.push(Correction { at, byte: buffer[index] });
            }
            batch_start += size;
            next_offset = next;
        }
        buffer_position += u64_of(batch_start);
    }
}

/// Writes one byte in place. A crash leaves the byte either unchanged or correct.
fn write_byte(path: &Path, at: u64, byte: u8) -> io::Result<()> {
    let file = fs::open_with(path, File::options().write(true))?;
    file.write_all_at(&[byte], at)?;
    file.sync_data()
}
