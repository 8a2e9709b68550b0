//! Standard output without a buffer, and the state of the program that reads it through a pipe.

use std::fs::{File, FileType};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionread, retry_on_intr};

/// No event tells a writer that its pipe is empty, so the writer polls. For a fast reader, it first
/// polls this many times without a pause. Then it pauses, for times that grow between the bounds.
const QUICK_POLLS: usize = 100;
const PAUSE_NS_MIN: i64 = 10_000;
const PAUSE_NS_MAX: i64 = 20_000_000;

pub(super) struct Sink {
    file: File,
    kind: FileType,
    is_terminal: bool,
}

impl Sink {
    pub(super) fn of_standard_output() -> io::Result<Sink> {
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        Ok(Sink { kind: file.metadata()?.file_type(), is_terminal: file.is_terminal(), file })
    }

    /// Fails if a write is known to fail, so that no record loses a delivery attempt to it.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.kind.is_fifo() || self.kind.is_socket() {
            return if self.is_closed_within(0)? { Err(Errno::PIPE.into()) } else { Ok(()) };
        }
        if self.kind.is_file()
            && let Ok(space) = rustix::fs::fstatvfs(&self.file)
        {
            let is_root = rustix::process::geteuid().is_root();
            let free = if is_root { space.f_bfree } else { space.f_bavail };
            if free == 0 && space.f_blocks != 0 {
                return Err(Errno::NOSPC.into());
            }
        }
        // An empty write fails if the descriptor cannot be written at all.
        (&self.file).write(&[]).map(drop)
    }

    /// Whether the reader of a pipe or socket has left.
    pub(super) fn is_abandoned(&self) -> bool {
        self.check().is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    }

    /// Whether a write may have to wait for another program or for a person.
    pub(super) fn has_reader(&self) -> bool {
        self.kind.is_fifo() || self.kind.is_socket() || self.is_terminal
    }

    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<()> {
        (&self.file).write_all(bytes)
    }

    /// Blocks until a pipe is empty. It fails if the reader leaves before that.
    pub(super) fn wait_until_read(&self) -> io::Result<()> {
        if !self.kind.is_fifo() {
            return Ok(());
        }
        for _ in 0..QUICK_POLLS {
            if ioctl_fionread(&self.file) == Ok(0) {
                return Ok(());
            }
        }

        let mut pause_ns = PAUSE_NS_MIN;
        loop {
            let is_closed = self.is_closed_within(pause_ns)?;
            let unread_bytes = ioctl_fionread(&self.file)?;
            if unread_bytes == 0 {
                return Ok(());
            }
            if is_closed {
                return Err(Errno::PIPE.into());
            }
            pause_ns = (pause_ns + pause_ns / 2).min(PAUSE_NS_MAX);
        }
    }

    fn is_closed_within(&self, wait_ns: i64) -> io::Result<bool> {
        // Even without requested events, `poll` reports an error or a hang-up.
        let mut watched = [PollFd::new(&self.file, PollFlags::empty())];
        let wait = Timespec { tv_sec: 0, tv_nsec: wait_ns };
        let ready_count = retry_on_intr(|| poll(&mut watched, Some(&wait)))?;
        Ok(ready_count != 0)
    }
}
