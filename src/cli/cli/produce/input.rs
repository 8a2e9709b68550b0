//! Reads a file or standard input on a thread, since neither can be awaited. Whole lines come
//! through a bounded channel.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::mpsc;

use crate::cli::args::{Input, Produce};
use crate::cli::command::CommandError;
use crate::ingest::{Charset, RECORD_BYTES_MAX, Transcoder};

/// The most bytes that are read at once.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// The most chunks that wait in the channel.
pub(super) const CHUNKS_MAX: usize = 4;

/// One or more whole lines, or the error that ends the input.
pub(super) type Chunk = io::Result<Vec<u8>>;

/// Fails for a file that can't be read, before anything is created or sent.
pub(super) fn check(input: &Input) -> Result<(), CommandError> {
    let Input::File(path) = input else { return Ok(()) };
    let checked = path.metadata().and_then(|metadata| {
        if metadata.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        // Only a regular file is opened as a test, since a pipe can be opened only once.
        if metadata.is_file() {
            File::open(path)?;
        }
        Ok(())
    });
    checked.map_err(|source| CommandError::Input { name: input.to_string(), source })
}

/// Opens the input. Standard input is opened without its buffer, which would hide bytes from
/// [`is_ready`].
pub(super) fn open(input: &Input) -> io::Result<File> {
    match input {
        Input::StandardInput => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        Input::File(path) => File::open(path),
    }
}

/// Returns the extension of a file's name in lower case, or an empty string if there is none.
pub(super) fn extension(input: &Input) -> String {
    let Input::File(path) = input else { return String::new() };
    let extension = path.extension().and_then(|extension| extension.to_str());
    extension.unwrap_or_default().to_ascii_lowercase()
}

/// Whether the input is a regular file, which has an end and never pauses.
pub(super) fn is_regular(input: &Input) -> bool {
    let metadata = match input {
        Input::StandardInput => open(input).and_then(|file| file.metadata()),
        Input::File(path) => path.metadata(),
    };
    metadata.is_ok_and(|metadata| metadata.is_file())
}

/// Waits until a read would not block. Returns false if the deadline comes first.
pub(super) fn is_ready(source: &File, deadline: Instant) -> io::Result<bool> {
    let ready = rustix::io::retry_on_intr(|| {
        let left = Timespec::try_from(deadline.saturating_duration_since(Instant::now())).ok();
        poll(&mut [PollFd::new(source, PollFlags::IN)], left.as_ref())
    })?;
    Ok(ready > 0)
}

/// The way in which an input is cut into chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cut {
    /// The whole input is one chunk.
    Whole,
    /// Chunks end at line ends. A line longer than [`RECORD_BYTES_MAX`] is an error.
    Lines,
    /// Chunks end at line ends. A line longer than [`RECORD_BYTES_MAX`] loses its middle, but stays
    /// too large to send, so that it is skipped as invalid.
    AnyLines,
}

impl Cut {
    fn of(options: &Produce) -> Cut {
        if options.format.whole {
            Cut::Whole
        } else if options.skip_invalid {
            Cut::AnyLines
        } else {
            Cut::Lines
        }
    }
}

/// Starts reading the input on another thread, and returns the channel of its chunks.
pub(super) fn read(input: Input, options: &Produce) -> mpsc::Receiver<Chunk> {
    let cut = Cut::of(options);
    let charset = options.structure.encoding.unwrap_or(Charset::UTF_8);
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let failures = sender.clone();
    let started = crate::threads::spawn("input", move || {
        let sent = open(&input).and_then(|file| send_chunks(file, cut, charset, &sender));
        if let Err(error) = sent {
            // The send fails only if the command has ended, and then the error no longer matters.
            let _ = sender.blocking_send(Err(error));
        }
    });
    if let Err(error) = started {
        // The channel is empty, so it takes the error.
        let _ = failures.try_send(Err(error));
    }
    receiver
}

fn send_chunks(
    mut input: impl Read,
    cut: Cut,
    charset: Charset,
    sender: &mpsc::Sender<Chunk>,
) -> io::Result<()> {
    let is_whole = cut == Cut::Whole;
    let mut transcoder = (charset != Charset::UTF_8).then(|| Transcoder::new(charset));
    let mut unsent = Vec::new();
    loop {
        let new_start = unsent.len();
        let is_last = read_some(&mut input, &mut unsent)? == 0;
        let mut converted = Ok(());
        if let Some(transcoder) = &mut transcoder {
            let new_bytes = unsent.split_off(new_start);
            converted = transcoder.push(&new_bytes, is_last, &mut unsent);
        }

        // The lines before an encoding error are sent before that error is returned.
        if !is_whole && unsent[new_start..].contains(&b'\n') {
            let lines = take_whole_lines(&mut unsent);
            if sender.blocking_send(Ok(lines)).is_err() {
                return Ok(());
            }
        }
        converted.map_err(io::Error::other)?;

        if is_last {
            if is_whole || !unsent.is_empty() {
                let _ = sender.blocking_send(Ok(unsent));
            }
            return Ok(());
        }
        if cut == Cut::AnyLines {
            unsent.truncate(RECORD_BYTES_MAX);
        } else if unsent.len() > RECORD_BYTES_MAX {
            let what = if is_whole { "record" } else { "line" };
            let text = format!("it has a {what} of more than {RECORD_BYTES_MAX} bytes");
            return Err(io::Error::other(text));
        }
    }
}

/// Appends the bytes of one read to `buffer`, without waiting for a whole chunk. Returns their
/// number, which is 0 at the end of the input.
pub(super) fn read_some(input: &mut impl Read, buffer: &mut Vec<u8>) -> io::Result<usize> {
    let old_length = buffer.len();
    buffer.resize(old_length + CHUNK_BYTES, 0);
    let outcome = loop {
        match input.read(&mut buffer[old_length..]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => break outcome,
        }
    };
    let bytes_read = outcome.as_ref().copied().unwrap_or(0);
    buffer.truncate(old_length + bytes_read);
    outcome
}

/// Takes the whole lines out of `buffer`, and leaves the unfinished last line there.
fn take_whole_lines(buffer: &mut Vec<u8>) -> Vec<u8> {
    let Some(last_newline) = buffer.iter().rposition(|byte| *byte == b'\n') else {
        return Vec::new();
    };
    let unfinished_line = buffer.split_off(last_newline + 1);
    std::mem::replace(buffer, unfinished_line)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader that gives its pieces one by one.
    struct Pieces(Vec<&'static [u8]>);

    impl Read for Pieces {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            if self.0.is_empty() {
                return Ok(0);
            }
            let piece = self.0.remove(0);
            buffer[..piece.len()].copy_from_slice(piece);
            Ok(piece.len())
        }
    }

    fn check(pieces: Vec<&'static [u8]>, is_whole: bool, expected: &[&[u8]]) {
        let (sender, mut receiver) = mpsc::channel(16);
        let cut = if is_whole { Cut::Whole } else { Cut::Lines };
        send_chunks(Pieces(pieces), cut, Charset::UTF_8, &sender).expect("readable");
        let found: Vec<_> = std::iter::from_fn(|| receiver.try_recv().ok()?.ok()).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn lines_are_whole_however_they_arrive() {
        check(vec![b"one\ntwo\n"], false, &[b"one\ntwo\n"]);
        check(vec![b"on", b"e\r", b"\ntw", b"o"], false, &[b"one\r\n", b"two"]);
        check(vec![b"one\n\n", b"\ntwo"], false, &[b"one\n\n", b"\n", b"two"]);
        check(vec![], false, &[]);
        check(vec![b"one\n", b"two"], true, &[b"one\ntwo"]);
        check(vec![], true, &[b""]);
    }
}
