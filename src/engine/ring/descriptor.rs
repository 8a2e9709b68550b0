//! Socket calls that the libraries don't offer, made on bare descriptors.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};

use libc::c_int;

/// Makes a socket count as readable only when `bytes` bytes have arrived or its stream has ended
/// (`SO_RCVLOWAT`).
///
/// # Errors
/// As setsockopt(2).
pub(crate) fn set_receive_low_water(socket: &OwnedFd, bytes: u16) -> io::Result<()> {
    set_option(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, bytes.into())
}

/// Makes a TCP socket accept no more data while it has `bytes` unsent bytes (`TCP_NOTSENT_LOWAT`).
///
/// # Errors
/// As setsockopt(2).
pub fn set_unsent_max(socket: BorrowedFd<'_>, bytes: usize) -> io::Result<()> {
    let bytes = c_int::try_from(bytes).unwrap_or(c_int::MAX);
    set_option(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, bytes)
}

fn set_option(socket: RawFd, level: c_int, name: c_int, value: c_int) -> io::Result<()> {
    let pointer = (&raw const value).cast();
    let length = c_int::BITS / 8;
    // SAFETY: the kernel reads one `int`, which outlives the call; the socket is borrowed.
    match unsafe { libc::setsockopt(socket, level, name, pointer, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns the number of bytes that a TCP socket has accepted and its peer has not acknowledged
/// (`SIOCOUTQ`, which has the same number as `TIOCOUTQ`).
///
/// # Errors
/// As ioctl(2).
pub(crate) fn undelivered_bytes(socket: &OwnedFd) -> io::Result<libc::c_int> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the kernel writes one `int`, which outlives the call; the socket is borrowed.
    match unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) } {
        0 => Ok(bytes),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns the credentials of the process at the other end of a Unix socket.
///
/// The process id is 0 if that process is in another namespace. rustix is not used here, because
/// its type for process ids cannot hold 0.
///
/// # Errors
/// As getsockopt(2).
pub fn peer_of(socket: BorrowedFd<'_>) -> io::Result<libc::ucred> {
    let mut peer = libc::ucred { pid: 0, uid: u32::MAX, gid: u32::MAX };
    let mut length = libc::socklen_t::try_from(size_of_val(&peer)).expect("it has 12 bytes");
    let peer_pointer = (&raw mut peer).cast();
    // SAFETY: the kernel writes at most `length` bytes to `peer`, and both outlive the call; the
    // socket is borrowed.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_PEERCRED,
            peer_pointer,
            &raw mut length,
        )
    };
    match result {
        0 => Ok(peer),
        _ => Err(io::Error::last_os_error()),
    }
}
