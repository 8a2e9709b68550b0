//! Finds out what io_uring can do on this machine by trying it. Version numbers decide nothing.

use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use io_uring::squeue::Entry;
use io_uring::{IoUring, opcode, types};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::fs::OFlags;
use rustix::io::{Errno, IoSlice, ReadWriteFlags};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};

use crate::disk::DiskError;
use crate::disk::errors;
use crate::disk::fs;
use crate::ring::error::RingError;
use crate::ring::limits::{self, Limits};
use crate::ring::links::Links;
use crate::ring::memlock;
use crate::ring::setup::{self, RingOptions, SetupFlags, errno_of};

/// A completion must wake its waiter within this time.
const WAKE_MAX: Duration = Duration::from_secs(1);

/// The number of times that the wake-up is tested. One round is not enough, because a wake-up gets
/// lost only in a race.
const WAKE_ROUNDS: usize = 16;

/// The number of writes that [`punting`] tries.
const PUNTING_ATTEMPTS: usize = 8;

/// The findings of [`probe`].
#[derive(Clone, Debug)]
pub struct Probe {
    /// The kernel's release. It is only for display.
    pub kernel: String,
    /// The limits of the process and the system.
    pub limits: Limits,
    /// The features of a ring, or the reason why no ring can be used, with the remedy.
    pub ring: Result<Features, RingError>,
}

/// The features of a ring on this machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Features {
    /// The set-up flags that the kernel granted.
    pub flags: SetupFlags,
    /// Whether all file operations can run inside chains of linked entries. Otherwise system calls
    /// open, truncate and close files between chains.
    pub all_in_chains: bool,
    /// The operations whose failure cancels the rest of a chain.
    pub links: Links,
    /// Whether a read of an empty non-blocking socket waits for data. Only the sockets of
    /// `RuntimeKind::Uring` read through a ring.
    pub socket_reads_wait: bool,
}

impl Probe {
    /// Whether the uring engine can run.
    pub fn is_usable(&self) -> bool {
        self.ring.is_ok()
    }
}

/// Sets up a ring as the engine does, and tries everything that the engine relies on.
pub fn probe() -> Probe {
    let uname = rustix::system::uname();
    Probe {
        kernel: uname.release().to_string_lossy().into_owned(),
        limits: limits::read(),
        ring: find_features(),
    }
}

/// Tries what [`probe`] tries, except for sockets.
pub(crate) fn check_for_files() -> Result<(), RingError> {
    tested_ring().map(drop)
}

fn find_features() -> Result<Features, RingError> {
    let setup::NewRing { mut ring, flags, mode, links, .. } = tested_ring()?;
    Ok(Features {
        flags,
        all_in_chains: mode == setup::FileMode::Direct,
        links,
        socket_reads_wait: socket_reads_wait(&mut ring)?,
    })
}

/// Sets up a small ring, and tests its links and its wake-up.
fn tested_ring() -> Result<setup::NewRing, RingError> {
    memlock::check_room(1)?;
    let options =
        RingOptions { entries: 64, cq_entries: 128, files_max: 16, ..RingOptions::default() };
    let mut options = options.fitted(limits::nofile());
    let mut created = setup::create_fitting_ring(&mut options)?;

    let links = created.links;
    if !links.open || !links.short {
        let found =
            format!("a failed or short entry doesn't cancel what is linked to it: {links:?}");
        return Err(RingError::SelfTest { test: "links", found });
    }
    test_wake_up(&mut created.ring)?;
    Ok(created)
}

/// Checks that each completion from a kernel worker makes the ring's descriptor readable to epoll.
fn test_wake_up(ring: &mut IoUring) -> Result<(), RingError> {
    let wake_up_error = |errno| self_test_error("wake-up", errno);
    let event = eventfd(0, EventfdFlags::CLOEXEC).map_err(wake_up_error)?;
    let epoll = epoll::create(CreateFlags::CLOEXEC).map_err(wake_up_error)?;
    // SAFETY: `ring` owns the descriptor and outlives this borrow.
    let ring_descriptor = unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) };
    let flags = EventFlags::IN | EventFlags::ET;
    epoll::add(&epoll, ring_descriptor, EventData::new_u64(0), flags).map_err(wake_up_error)?;

    for _ in 0..WAKE_ROUNDS {
        // The kernel gives every sync to a worker, even one that fails, as this one does.
        let sync = opcode::Fsync::new(types::Fd(event.as_raw_fd())).build();
        push_and_submit(ring, sync)?;

        let mut events = [epoll::Event { flags: EventFlags::empty(), data: EventData::new_u64(0) }];
        let deadline = Instant::now() + WAKE_MAX;
        while ring.completion().next().is_none() {
            if deadline <= Instant::now() {
                let found = format!("no wake-up within {WAKE_MAX:?}");
                return Err(RingError::SelfTest { test: "wake-up", found });
            }
            let timeout = timespec(WAKE_MAX);
            match epoll::wait(&epoll, &mut events, Some(&timeout)) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(errno) => return Err(wake_up_error(errno)),
            }
        }
    }
    Ok(())
}

/// Returns whether a read of an empty non-blocking socket stays in the kernel.
fn socket_reads_wait(ring: &mut IoUring) -> Result<bool, RingError> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let (socket, peer) = socketpair(AddressFamily::UNIX, SocketType::STREAM, flags, None)
        .map_err(|errno| self_test_error("socket read", errno))?;

    // The buffer is leaked if `io_uring_enter` fails, because the read may still be in the kernel.
    let mut buffer = ManuallyDrop::new(Box::new([0_u8; 8]));
    let read = opcode::Read::new(types::Fd(socket.as_raw_fd()), buffer.as_mut_ptr(), 8).build();
    push_and_submit(ring, read)?;

    // The kernel has tried the read during the submission. A read that does not wait has failed
    // with `EAGAIN` by now, and one that waits finds the end of the stream.
    drop(peer);
    let result = loop {
        if let Some(completion) = ring.completion().next() {
            break completion.result();
        }
        check_enter("wait", ring.submit_and_wait(1))?;
    };
    drop(ManuallyDrop::into_inner(buffer));
    Ok(result == 0)
}

/// Submits an entry. The caller must keep the entry's memory alive until its completion.
fn push_and_submit(ring: &mut IoUring, entry: Entry) -> Result<(), RingError> {
    // SAFETY: the callers own the memory that the entry points at, and free it only after the
    // entry's completion.
    unsafe { ring.submission().push(&entry) }.expect("the ring is idle");
    while !ring.submission().is_empty() {
        check_enter("submit", ring.submit())?;
    }
    Ok(())
}

/// Fails the self-test `test` if `io_uring_enter` has failed, unless a signal interrupted the call.
fn check_enter(test: &'static str, result: std::io::Result<usize>) -> Result<(), RingError> {
    let Err(error) = result else { return Ok(()) };
    match Errno::from_raw_os_error(errno_of(&error)) {
        Errno::INTR => Ok(()),
        errno => Err(self_test_error(test, errno)),
    }
}

fn timespec(duration: Duration) -> Timespec {
    Timespec {
        tv_sec: i64::try_from(duration.as_secs()).expect("a second or so"),
        tv_nsec: i64::from(duration.subsec_nanos()),
    }
}

fn self_test_error(test: &'static str, errno: Errno) -> RingError {
    RingError::SelfTest { test, found: format!("errno {}: {errno}", errno.raw_os_error()) }
}

/// Says how often the ring *punts* a buffered write: it hands the write to a kernel worker instead
/// of running it inline, on the submitting thread.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Punting {
    /// Writes run inline.
    Never,
    /// A write goes to a worker whenever the file's modification time changes, which is once for
    /// each tick of the clock.
    Sometimes,
    /// Every write goes to a worker, as on ext4.
    Always,
}

/// Finds out whether buffered writes in a directory are punted. The ring first attempts each write
/// without blocking, and this function imitates that attempt.
///
/// # Errors
/// An unnamed temporary file can't be created or written in the directory.
pub fn punting(directory: &Path) -> Result<Punting, DiskError> {
    let classify = |errno: Errno| errors::classify(errno.raw_os_error());
    let file = fs::open_flags(directory, OFlags::RDWR | OFlags::TMPFILE).map_err(classify)?;
    let bytes = [0_u8; 4096];

    let mut inline_writes = 0;
    for attempt in 0..PUNTING_ATTEMPTS {
        rustix::io::pwrite(&file, &bytes, 0).map_err(classify)?;
        if attempt % 2 == 1 {
            // Every second attempt waits for the next tick of the file system's clock.
            std::thread::sleep(Duration::from_millis(5));
        }
        let slices = [IoSlice::new(&bytes)];
        match rustix::io::pwritev2(&file, &slices, 0, ReadWriteFlags::NOWAIT) {
            Ok(_) => inline_writes += 1,
            Err(Errno::AGAIN) => {}
            Err(Errno::OPNOTSUPP) => return Ok(Punting::Always),
            Err(errno) => return Err(classify(errno)),
        }
        if (1..=attempt).contains(&inline_writes) {
            return Ok(Punting::Sometimes);
        }
    }
    Ok(if inline_writes == 0 { Punting::Always } else { Punting::Never })
}
