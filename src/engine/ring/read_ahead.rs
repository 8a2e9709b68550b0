//! Read-ahead for a consumer that is catching up on data that the page cache does not hold.
//!
//! Direct writes leave nothing in the page cache, so a consumer that lags reads from the device.
//! Without read-ahead the device would idle while an answer travels and the next fetch comes back.
//!
//! For each large slice that is spliced, the ring reads the last byte of the window after it, with
//! `RWF_NOWAIT`. That takes no worker and no system call of its own, and its result says all:
//!
//! - A byte: the data is warm, and nothing is done.
//! - The end of the file: the consumer is near the tail, and nothing is done.
//! - `EAGAIN`: the data is cold, and `POSIX_FADV_WILLNEED` starts to read the window.

use std::collections::VecDeque;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::atomic::AtomicU8;

use io_uring::squeue::Entry;
use io_uring::{opcode, types};
use rustix::io::Errno;

use crate::ring::admission::Class;
use crate::ring::disk::RingDisk;
use crate::ring::files::FileSlot;
use crate::ring::slots::Ticket;
use crate::ring::splice::Source;

/// The kernel's own read-ahead covers smaller slices.
const SLICE_BYTES_MIN: u64 = 256 << 10;
/// A window is as long as this many fetches like the one at hand.
const WINDOW_SLICES: u64 = 2;
const WINDOW_BYTES_MAX: u64 = 8 << 20;
/// Further windows are skipped: the device has enough to do then.
const WINDOWS_MAX: usize = 64;

/// Where the kernel puts the byte of a probe. Nobody reads it.
static PROBED: AtomicU8 = AtomicU8::new(0);

/// The windows to look at. Only the first is in the kernel, so read-ahead takes one worker at most.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    windows: VecDeque<Window>,
    state: State,
}

#[derive(Debug)]
struct Window {
    /// A slot of the table is pinned.
    source: Source<FileSlot>,
    range: Range<u64>,
}

/// How far the first window has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum State {
    #[default]
    New,
    Probing,
    Cold,
    Advising,
}

impl ReadAhead {
    pub(super) fn is_in_kernel(&self) -> bool {
        matches!(self.state, State::Probing | State::Advising)
    }
}

impl RingDisk {
    /// Notes that a slice of `length` bytes from `at` on is about to be spliced.
    pub(super) fn read_ahead_of(&mut self, source: &Source<FileSlot>, at: u64, length: u64) {
        if length < SLICE_BYTES_MIN || WINDOWS_MAX <= self.read_ahead.windows.len() {
            return;
        }
        if let Source::Own(slot) = source {
            self.files.pin(*slot);
        }
        let start = at + length;
        let range = start..start + (WINDOW_SLICES * length).min(WINDOW_BYTES_MAX);
        self.read_ahead.windows.push_back(Window { source: source.clone(), range });
    }

    /// Pushes the next entry of the first window, if it has one.
    pub(super) fn push_read_ahead(&mut self) {
        let Some(window) = self.read_ahead.windows.front() else { return };
        let (entry, state) = match self.read_ahead.state {
            State::New => (window.probe(), State::Probing),
            State::Cold if self.admission.has_room(Class::Awaited) => {
                self.admission.begin(Class::Awaited);
                self.counters.read_aheads += 1;
                (window.advice(), State::Advising)
            }
            State::Cold | State::Probing | State::Advising => return,
        };
        self.read_ahead.state = state;
        self.push(&[entry.user_data(Ticket::ReadAhead.encode())]);
    }

    /// Takes the completion of that entry. A failure costs only the read-ahead.
    pub(super) fn complete_read_ahead(&mut self, result: i32) {
        match std::mem::take(&mut self.read_ahead.state) {
            State::Probing if result == -Errno::AGAIN.raw_os_error() => {
                self.read_ahead.state = State::Cold;
                return;
            }
            State::Probing => {}
            State::Advising => self.admission.end(Class::Awaited),
            State::New | State::Cold => unreachable!("no entry was in the kernel"),
        }
        let window = self.read_ahead.windows.pop_front().expect("its entry has completed");
        if let Source::Own(slot) = window.source {
            self.files.unpin(slot);
        }
    }
}

impl Window {
    fn probe(&self) -> Entry {
        let read = match &self.source {
            Source::Own(slot) => opcode::Read::new(types::Fixed(*slot), PROBED.as_ptr(), 1),
            Source::Lent(file) => {
                opcode::Read::new(types::Fd(file.as_raw_fd()), PROBED.as_ptr(), 1)
            }
        };
        read.offset(self.range.end - 1).rw_flags(libc::RWF_NOWAIT).build()
    }

    fn advice(&self) -> Entry {
        let length = (self.range.end - self.range.start).try_into().expect("a window is small");
        let advice = libc::POSIX_FADV_WILLNEED;
        let advise = match &self.source {
            Source::Own(slot) => opcode::Fadvise::new(types::Fixed(*slot), length, advice),
            Source::Lent(file) => opcode::Fadvise::new(types::Fd(file.as_raw_fd()), length, advice),
        };
        advise.offset(self.range.start).build()
    }
}
