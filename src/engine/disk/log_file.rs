//! Walks through a `.log` file batch by batch, without validating the batches' contents, as Kafka's
//! `FileLogInputStream` does. The tools that examine files without a server use it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags, SeekFrom, seek};
use rustix::io::Errno;

use crate::format::batch::{
    ATTRIBUTES_AT, BatchHeader, HEADER_BYTES, LENGTH_OVERHEAD_BYTES, PREFIX_BYTES, Prefix,
};
use crate::format::legacy::SIZE_MIN;
use crate::units::{u64_of, usize_of};

/// The reason why the reading of a file can't continue.
#[derive(Debug, thiserror::Error)]
pub enum LogFileError {
    /// A system call has failed.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The error of the system call.
        error: io::Error,
    },
    /// No batch begins where one should.
    #[error("{}: {what}", path.display())]
    Corrupt {
        /// The file's path.
        path: PathBuf,
        /// A description of the damage and its position.
        what: String,
    },
}

impl LogFileError {
    /// Creates a [`LogFileError::Corrupt`] for the file at `path`.
    pub fn corrupt(path: &Path, what: impl ToString) -> LogFileError {
        LogFileError::Corrupt { path: path.to_owned(), what: what.to_string() }
    }

    /// Returns a function for `map_err` that wraps an I/O error of the file at `path`.
    pub fn read(path: &Path) -> impl FnOnce(io::Error) -> LogFileError {
        |error| LogFileError::Read { path: path.to_owned(), error }
    }
}

/// The size limit of [`read_whole`]. Positions in a segment and sizes of indexes have 31 bits. So
/// in a log directory only a `.log` file can be larger, and such a file is never read whole.
const WHOLE_BYTES_MAX: u64 = 1 << 31;

/// Reads a whole file. Holes are filled with zeros without a read, because the indexes of a running
/// broker consist mostly of a hole.
///
/// # Errors
/// Those of the system calls, or `FileTooLarge` above 2 GiB. No file that a broker writes is that
/// large, and the limit keeps a sparse or foreign file from exhausting the memory.
pub fn read_whole(path: &Path) -> io::Result<Vec<u8>> {
    let (file, length) = open_regular(path)?;
    if WHOLE_BYTES_MAX < length {
        let message = format!("{length} bytes: a file of this kind has 2 GiB at most");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }

    let mut bytes = vec![0; usize_of(length)];
    let mut search_from = 0;
    while let Some((data_start, data_end)) = written(&file, search_from, length)? {
        let mut at = usize_of(data_start);
        let end = usize_of(data_end.min(length));
        while at < end {
            let count = file.read_at(&mut bytes[at..end], u64_of(at))?;
            if count == 0 {
                // Somebody has truncated the file meanwhile.
                bytes.truncate(at);
                return Ok(bytes);
            }
            at += count;
        }
        search_from = u64_of(end);
    }
    Ok(bytes)
}

/// Finds the next range at or after `from` that is not a hole, and returns its start and its end.
/// `length` is the file's length.
///
/// # Errors
/// Those of `lseek`.
pub fn written(file: &File, from: u64, length: u64) -> io::Result<Option<(u64, u64)>> {
    if length <= from {
        return Ok(None);
    }
    match seek(file, SeekFrom::Data(from)) {
        Ok(start) => {
            let end = seek(file, SeekFrom::Hole(start))?;
            Ok(Some((start, end)))
        }
        // Nothing but a hole follows.
        Err(Errno::NXIO) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Opens a regular file, and returns it with its length. Other kinds of file are refused, because a
/// pipe would block and a device has no end.
///
/// # Errors
/// Those of the system calls, or `InvalidInput` if the file is not a regular one.
pub fn open_regular(path: &Path) -> io::Result<(File, u64)> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is no regular file"));
    }
    Ok((file, metadata.len()))
}

/// The number of bytes that a [`LogFile`] normally reads at once.
const WINDOW_BYTES: u64 = 4 << 20;
/// The number of bytes that are read at once when batches are lent to other threads. They are few
/// enough to be still in a CPU cache when those threads check them.
const LENT_WINDOW_BYTES: u64 = 512 << 10;
/// The size of the largest batch that is lent to other threads. After a larger batch, a reader of
/// headers reads only the next header, and nothing ahead.
const LENT_BYTES_MAX: u64 = 64 << 10;

/// A part of a file that is in memory.
#[derive(Clone, Default, Debug)]
pub struct Window {
    /// The bytes, which other threads may share.
    pub bytes: Arc<Vec<u8>>,
    /// The position of the first byte in the file.
    pub at: u64,
}

/// A `.log` file and the part of it that was read last.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    file: Arc<File>,
    length: u64,
    window: Window,
    /// Whether [`LogFile::read_heads`] was called.
    reads_only_headers: bool,
    /// The buffers of former windows. Each is reused once no other thread has it any more.
    lent_buffers: Vec<Arc<Vec<u8>>>,
    /// The size of the batch that [`LogFile::batch`] found last.
    last_batch_size: u64,
}

/// The location of a batch in its file, and the fields that all formats have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchFrame {
    /// The position of the batch's first byte.
    pub at: u64,
    /// The length of the whole batch in bytes.
    pub size: u64,
    /// The format: 0 or 1 before Kafka 0.11, and 2 since.
    pub magic: i8,
    /// The batch's first field. It is the base offset in format 2, and the last offset in formats 0
    /// and 1.
    pub offset: i64,
}

impl BatchFrame {
    /// The position of the first byte after the batch.
    pub fn end(&self) -> u64 {
        self.at + self.size
    }
}

impl LogFile {
    /// Opens a file and records its length. Bytes that others append later are ignored.
    ///
    /// # Errors
    /// [`LogFileError::Read`].
    pub fn open(path: &Path) -> Result<LogFile, LogFileError> {
        let (file, length) = open_regular(path).map_err(LogFileError::read(path))?;
        Ok(LogFile {
            path: path.to_owned(),
            file: Arc::new(file),
            length,
            window: Window::default(),
            reads_only_headers: false,
            lent_buffers: Vec::new(),
            last_batch_size: 0,
        })
    }

    /// The length that the file had when it was opened.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The path that was given to [`LogFile::open`].
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the open file, so that other threads can read it too.
    pub fn shared(&self) -> Arc<File> {
        self.file.clone()
    }

    /// Declares that the caller examines only the headers of batches. From now on the rest of a
    /// large batch is not read, and small batches can be [lent](LogFile::lend) to other threads.
    pub fn read_heads(&mut self) {
        self.reads_only_headers = true;
    }

    /// Returns a window that holds the whole batch, for another thread to read. Many consecutive
    /// batches share one window. Returns `None` for a large batch, which the other thread should
    /// read from the file itself.
    ///
    /// # Errors
    /// [`LogFileError::Read`].
    pub fn lend(&mut self, frame: BatchFrame) -> Result<Option<&Window>, LogFileError> {
        if LENT_BYTES_MAX < frame.size {
            return Ok(None);
        }
        self.bytes(frame.at, frame.size)?;
        Ok(Some(&self.window))
    }

    /// The number of bytes to read ahead when the window lacks the requested ones.
    fn window_bytes(&self) -> u64 {
        if !self.reads_only_headers {
            WINDOW_BYTES
        } else if self.last_batch_size <= LENT_BYTES_MAX {
            LENT_WINDOW_BYTES
        } else {
            u64_of(HEADER_BYTES)
        }
    }

    /// Returns the window's buffer for writing. If another thread still has that buffer, the window
    /// first gets an unused or a new one.
    fn unshared_buffer(&mut self) -> &mut Vec<u8> {
        let is_unshared = |buffer: &Arc<Vec<u8>>| Arc::strong_count(buffer) == 1;
        if !is_unshared(&self.window.bytes) {
            let replacement = match self.lent_buffers.iter().position(is_unshared) {
                Some(index) => self.lent_buffers.swap_remove(index),
                None => Arc::default(),
            };
            let lent_buffer = std::mem::replace(&mut self.window.bytes, replacement);
            self.lent_buffers.push(lent_buffer);
        }
        Arc::get_mut(&mut self.window.bytes).expect("it was looked for")
    }

    /// Returns `count` bytes from position `at` on. They must lie inside the file.
    ///
    /// # Errors
    /// [`LogFileError::Read`].
    pub fn bytes(&mut self, at: u64, count: u64) -> Result<&[u8], LogFileError> {
        let window_end = self.window.at + u64_of(self.window.bytes.len());
        let is_in_window = self.window.at <= at && at + count <= window_end;
        if !is_in_window {
            let read_length = count.max(self.window_bytes()).min(self.length - at);
            let file = self.file.clone();
            let buffer = self.unshared_buffer();
            buffer.resize(usize_of(read_length), 0);
            if let Err(error) = file.read_exact_at(buffer, at) {
                // The buffer holds a mixture of old and new bytes, which no later call may return.
                buffer.clear();
                return Err(LogFileError::read(&self.path)(error));
            }
            self.window.at = at;
        }
        let start = usize_of(at - self.window.at);
        Ok(&self.window.bytes[start..start + usize_of(count)])
    }

    /// Returns the first position at or after `at` that is not in a hole, if there is one.
    ///
    /// # Errors
    /// [`LogFileError::Read`].
    pub fn next_data(&self, at: u64) -> Result<Option<u64>, LogFileError> {
        if self.length <= at {
            return Ok(None);
        }
        match seek(&self.file, SeekFrom::Data(at)) {
            Ok(data_start) => Ok((data_start < self.length).then_some(data_start)),
            // Nothing but a hole follows.
            Err(Errno::NXIO) => Ok(None),
            Err(errno) => Err(LogFileError::Read { path: self.path.clone(), error: errno.into() }),
        }
    }

    /// Returns the batch that begins at `at`, or `None` if no whole batch is left before `end`.
    ///
    /// # Errors
    /// [`LogFileError::Read`]; [`LogFileError::Corrupt`] if the size is too small for any batch.
    pub fn batch(&mut self, at: u64, end: u64) -> Result<Option<BatchFrame>, LogFileError> {
        if end.saturating_sub(u64_of(PREFIX_BYTES)) <= at {
            return Ok(None);
        }
        let prefix = self.array(at)?;
        let Prefix { offset, length, magic } = Prefix::decode(prefix);
        if length < SIZE_MIN {
            let what = format!(
                "Found record size {length} smaller than minimum record overhead ({SIZE_MIN}) \
                 at position {at}"
            );
            return Err(LogFileError::corrupt(&self.path, what));
        }
        let size = u64::from(length.unsigned_abs()) + u64_of(LENGTH_OVERHEAD_BYTES);
        self.last_batch_size = size;
        Ok((size <= end - at).then_some(BatchFrame { at, size, magic, offset }))
    }

    /// Returns the header of a batch of format 2, and whether the batch's CRC is correct. Like
    /// Kafka, it reads a batch that claims a newer format as format 2.
    ///
    /// # Errors
    /// [`LogFileError::Read`]; [`LogFileError::Corrupt`] when the file ends before a header would.
    pub fn header(&mut self, frame: BatchFrame) -> Result<(BatchHeader, bool), LogFileError> {
        let header = self.head(frame)?;
        let batch = self.bytes(frame.at, frame.size)?;
        let is_crc_valid =
            HEADER_BYTES <= batch.len() && crc32c::crc32c(&batch[ATTRIBUTES_AT..]) == header.crc;
        Ok((header, is_crc_valid))
    }

    /// Reads a batch's header without checking its CRC.
    ///
    /// # Errors
    /// As [`LogFile::header`].
    pub fn head(&mut self, frame: BatchFrame) -> Result<BatchHeader, LogFileError> {
        if self.length - frame.at < u64_of(HEADER_BYTES) {
            let what = format!("the batch at position {} is shorter than its header", frame.at);
            return Err(LogFileError::corrupt(&self.path, what));
        }
        Ok(BatchHeader::decode_unchecked(self.array(frame.at)?))
    }

    fn array<const N: usize>(&mut self, at: u64) -> Result<&[u8; N], LogFileError> {
        Ok(self.bytes(at, u64_of(N))?.first_chunk().expect("so many bytes were read"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_read_fails_again_instead_of_returning_stale_bytes() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file().set_len(100).expect("there is room");
        let mut log = LogFile::open(file.path()).expect("it is there");
        file.as_file().set_len(10).expect("it is ours");
        assert!(log.bytes(50, 20).is_err());
        assert!(log.bytes(50, 20).is_err());
    }
}
