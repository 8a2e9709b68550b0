//! Sends to many sockets at once, without waiting for any of them.

use rustix::net::SendFlags;

use crate::ring::{Outgoing, RingDisk};
use crate::shard::runtime::stats::Stats;

/// Gives each socket as many of its bytes as it has room for. A failure leaves them unsent, and the
/// next send meets it again. Returns whether the sends have gone through the ring.
pub fn send_batch(ring: Option<&mut RingDisk>, sends: &mut [Outgoing<'_>], stats: &Stats) -> bool {
    // A lone send costs less as a system call.
    if 1 < sends.len()
        && let Some(ring) = ring
    {
        stats.ring_sends.add(ring.send_all(sends));
        return true;
    }
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    for send in sends.iter_mut().filter(|send| !send.unsent.is_empty()) {
        let taken = rustix::net::send(send.socket, send.unsent, flags).unwrap_or(0);
        send.unsent = &send.unsent[taken..];
    }
    false
}
