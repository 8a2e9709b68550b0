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

/// Bytes that are read at once.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// Chunks that wait to be sent.
pub(super) const CHUNKS_MAX: usize = 4;

/// Whole lines, or why there are no more.
pub(super) type Chunk = io::Result<Vec<u8>>;

/// Fails for a file that can't be read, before anything is created or sent.
pub(super) fn check(input: &Input) -> Result<(), CommandError> {
    let Input::File(path) = input else { return Ok(()) };
    let checked = path.metadata().and_then(|found| match found.file_type() {
        kind if kind.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        kind if kind.is_file() => File::open(path).map(drop),
        // A pipe can be opened only once.
        _ => Ok(()),
    });
    checked.map_err(|source| CommandError::Input { name: input.to_string(), source })
}

/// Standard input is opened without its buffer, which would hide bytes from [`is_ready`].
pub(super) fn open(input: &Input) -> io::Result<File> {
    match input {
        Input::StandardInput => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        Input::File(path) => File::open(path),
    }
}

/// The extension of a file's name in small letters, or an empty text.
pub(super) fn extension(input: &Input) -> String {
    let Input::File(path) = input else { return String::new() };
    path.extension().and_then(|it| it.to_str()).unwrap_or_default().to_ascii_lowercase()
}

/// Whether the input is a regular file, which has an end and never pauses.
pub(super) fn is_regular(input: &Input) -> bool {
    let found = match input {
        Input::StandardInput => open(input).and_then(|file| file.metadata()),
        Input::File(path) => path.metadata(),
    };
    found.is_ok_and(|it| it.is_file())
}

/// Waits until a read would not block. Returns false if the deadline comes first.
pub(super) fn is_ready(source: &File, deadline: Instant) -> io::Result<bool> {
    let ready = rustix::io::retry_on_intr(|| {
        let left = Timespec::try_from(deadline.saturating_duration_since(Instant::now())).ok();
        poll(&mut [PollFd::new(source, PollFlags::IN)], left.as_ref())
    })?;
    Ok(ready > 0)
}

/// How an input is cut into chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cut {
    /// It is a single one.
    Whole,
    /// After lines; one beyond [`RECORD_BYTES_MAX`] is an error.
    Lines,
    /// After lines. A line beyond [`RECORD_BYTES_MAX`] loses its middle, but stays too large to
    /// send.
    AnyLines,
}

impl Cut {
    fn of(options: &Produce) -> Cut {
        match (options.format.whole, options.skip_invalid) {
            (true, _) => Cut::Whole,
            (false, false) => Cut::Lines,
            (false, true) => Cut::AnyLines,
        }
    }
}

/// The input in chunks.
pub(super) fn read(input: Input, options: &Produce) -> mpsc::Receiver<Chunk> {
    let cut = Cut::of(options);
    let charset = options.structure.encoding.unwrap_or(Charset::UTF_8);
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    tokio::task::spawn_blocking(move || {
        let sent = open(&input).and_then(|file| send_chunks(file, cut, charset, &sender));
        if let Err(error) = sent {
            // Nobody is left to be told when the command has ended.
            let _ = sender.blocking_send(Err(error));
        }
    });
    receiver
}

fn send_chunks(
    mut input: impl Read,
    cut: Cut,
    charset: Charset,
    to: &mpsc::Sender<Chunk>,
) -> io::Result<()> {
    let is_whole = cut == Cut::Whole;
    let mut transcoder = (charset != Charset::UTF_8).then(|| Transcoder::new(charset));
    let mut rest = Vec::new();
    loop {
        let start = rest.len();
        let is_last = read_some(&mut input, &mut rest)? == 0;
        let mut converted = Ok(());
        if let Some(transcoder) = &mut transcoder {
            let piece = rest.split_off(start);
            converted = transcoder.push(&piece, is_last, &mut rest);
        }
        let has_lines = !is_whole && rest[start..].contains(&b'\n');
        if has_lines && to.blocking_send(Ok(split_lines(&mut rest))).is_err() {
            return Ok(());
        }
        converted.map_err(io::Error::other)?;
        if is_last {
            if is_whole || !rest.is_empty() {
                let _ = to.blocking_send(Ok(rest));
            }
            return Ok(());
        }
        if cut == Cut::AnyLines {
            rest.truncate(RECORD_BYTES_MAX);
        } else if rest.len() > RECORD_BYTES_MAX {
            let what = if is_whole { "record" } else { "line" };
            let text = format!("it has a {what} of more than {RECORD_BYTES_MAX} bytes");
            return Err(io::Error::other(text));
        }
    }
}

/// Reads what is there, without waiting for a whole chunk.
pub(super) fn read_some(input: &mut impl Read, rest: &mut Vec<u8>) -> io::Result<usize> {
    let before = rest.len();
    rest.resize(before + CHUNK_BYTES, 0);
    let read = loop {
        match input.read(&mut rest[before..]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => break other,
        }
    };
    rest.truncate(before + *read.as_ref().unwrap_or(&0));
    read
}

/// Takes the whole lines out of `rest`.
fn split_lines(rest: &mut Vec<u8>) -> Vec<u8> {
    match rest.iter().rposition(|byte| *byte == b'\n') {
        Some(last) => {
            let begun = rest.split_off(last + 1);
            std::mem::replace(rest, begun)
        }
        None => Vec::new(),
    }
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
