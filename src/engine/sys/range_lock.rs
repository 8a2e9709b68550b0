//! Write locks on byte ranges of a file, as in fcntl(2). rustix can lock only whole files.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use libc::c_int;

/// The owner of a lock, which decides when the kernel frees the lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner {
    /// A POSIX lock, which ends when the process closes any descriptor of the file.
    Process,
    /// An OFD lock, which ends with the last duplicate of the descriptor, in any process.
    OpenFile,
}

/// A range of a file. A length of 0 extends the range without end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    pub start: i64,
    pub length: i64,
}

/// A lock that somebody else holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConflictingLock {
    pub span: Span,
    /// The owner's process id, which the kernel tells only for [`Owner::Process`].
    pub pid: Option<u32>,
}

/// The access for which [`conflict`] tests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    Read,
    Write,
}

/// Takes a write lock without waiting. Returns `false` if somebody else has locked the range.
pub fn try_lock(file: BorrowedFd<'_>, owner: Owner, span: Span) -> io::Result<bool> {
    match call(file, owner.command(), libc::F_WRLCK, span) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EACCES | libc::EAGAIN)) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Frees all locks that `owner` has on the file.
pub fn unlock(file: BorrowedFd<'_>, owner: Owner) -> io::Result<()> {
    call(file, owner.command(), libc::F_UNLCK, Span::WHOLE_FILE).map(drop)
}

/// Returns one of the locks that keep this process from locking the range.
pub fn conflict(
    file: BorrowedFd<'_>,
    access: Access,
    span: Span,
) -> io::Result<Option<ConflictingLock>> {
    let kind = match access {
        Access::Read => libc::F_RDLCK,
        Access::Write => libc::F_WRLCK,
    };
    let found = call(file, libc::F_GETLK, kind, span)?;
    if c_int::from(found.l_type) == libc::F_UNLCK {
        return Ok(None);
    }
    let span = Span { start: found.l_start, length: found.l_len };
    Ok(Some(ConflictingLock { span, pid: u32::try_from(found.l_pid).ok() }))
}

impl Span {
    pub const WHOLE_FILE: Span = Span { start: 0, length: 0 };
}

impl Owner {
    fn command(self) -> c_int {
        match self {
            Owner::Process => libc::F_SETLK,
            Owner::OpenFile => libc::F_OFD_SETLK,
        }
    }
}

fn call(file: BorrowedFd<'_>, command: c_int, kind: c_int, span: Span) -> io::Result<libc::flock> {
    let mut lock = libc::flock {
        l_type: kind.try_into().expect("the kinds of locks are small numbers"),
        l_whence: libc::SEEK_SET.try_into().expect("it is 0"),
        l_start: span.start,
        l_len: span.length,
        l_pid: 0,
    };
    // SAFETY: each command of this module takes a pointer to one `flock`. This function owns
    // `lock`, and the kernel uses it only during the call.
    let status = unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) };
    if status == 0 { Ok(lock) } else { Err(io::Error::last_os_error()) }
}
