//! Sends to many sockets with one `io_uring_enter`.
//!
//! A send on a ring waits for room even if its socket is non-blocking, and would then read a buffer
//! that its caller has reused. `MSG_DONTWAIT` makes it end at once instead, short or with `EAGAIN`.
//! So all sends are over when the call returns. None is linked, so none waits behind file work.

use std::os::fd::{AsRawFd, BorrowedFd};

use io_uring::{opcode, types};

use crate::ring::disk::RingDisk;
use crate::ring::slots::Ticket;
use crate::units::u64_of;

/// Bytes for a socket.
pub struct Outgoing<'a> {
    /// A connected socket.
    pub socket: BorrowedFd<'a>,
    /// The bytes that the socket has not taken yet.
    pub unsent: &'a [u8],
}

impl RingDisk {
    /// Gives each socket as many of its bytes as it has room for, and returns the number of sends.
    /// A socket that fails takes none.
    ///
    /// The call may collect the completions of plans and transfers, so reap after it.
    pub(crate) fn send_all(&mut self, sends: &mut [Outgoing<'_>]) -> u64 {
        let mut in_kernel = 0;
        for (index, send) in sends.iter().enumerate().filter(|(_, send)| !send.unsent.is_empty()) {
            let length = u32::try_from(send.unsent.len()).unwrap_or(u32::MAX);
            let socket = types::Fd(send.socket.as_raw_fd());
            let entry = opcode::Send::new(socket, send.unsent.as_ptr(), length)
                .flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL)
                .build();
            self.push(&[entry.user_data(Ticket::Send { index }.encode())]);
            in_kernel += 1;
        }
        let count = u64_of(in_kernel);

        self.submit_pushed();
        loop {
            in_kernel -= self.take_send_results(|index, result| {
                let taken = usize::try_from(result).unwrap_or(0);
                sends[index].unsent = &sends[index].unsent[taken..];
            });
            if in_kernel == 0 {
                return count;
            }
            // The completion queue has overflowed, and only this call brings the excess.
            self.submit_and_wait(1);
        }
    }
}
