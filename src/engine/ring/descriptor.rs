//! What the libraries leave to be done on bare descriptors.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};

use libc::c_int;

/// A socket counts as readable only with so many bytes (`SO_RCVLOWAT`), or at its end.
///
/// # Errors
/// As setsockopt(2).
pub(crate) fn set_receive_low_water(socket: &OwnedFd, bytes: u16) -> io::Result<()> {
    set_option(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, bytes.into())
}

/// A TCP socket takes no more while so many of its bytes are not sent yet (`TCP_NOTSENT_LOWAT`).
///
/// # Errors
/// As setsockopt(2).
pub fn set_unsent_max(socket: BorrowedFd<'_>, bytes: usize) -> io::Result<()> {
    let bytes = c_int::try_from(bytes).unwrap_or(c_int::MAX);
    set_option(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, bytes)
}

fn set_option(socket: RawFd, level: c_int, name: c_int, number: c_int) -> io::Result<()> {
    let value = (&raw const number).cast();
    let length = c_int::BITS / 8;
    // SAFETY: the kernel reads one `int`, which outlives the call; the socket is borrowed.
    match unsafe { libc::setsockopt(socket, level, name, value, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The bytes that a TCP socket has taken and its peer has not acknowledged (`SIOCOUTQ`).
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

/// Who is at the other end of a Unix socket. The process id is 0 if it is in another namespace,
/// which the type that rustix returns cannot hold.
///
/// # Errors
/// As getsockopt(2).
pub fn peer_of(socket: BorrowedFd<'_>) -> io::Result<libc::ucred> {
    let mut peer = libc::ucred { pid: 0, uid: u32::MAX, gid: u32::MAX };
    let mut length = libc::socklen_t::try_from(size_of_val(&peer)).expect("it has 12 bytes");
    let socket = socket.as_raw_fd();
    let value = (&raw mut peer).cast();
    let length = &raw mut length;
    // SAFETY: the kernel writes at most `length` bytes to `peer`, and both outlive the call; the
    // socket is borrowed.
    match unsafe { libc::getsockopt(socket, libc::SOL_SOCKET, libc::SO_PEERCRED, value, length) } {
        0 => Ok(peer),
        _ => Err(io::Error::last_os_error()),
    }
}
