//! Records from the write cache to a socket.
//!
//! The kernel copies them during a call that never waits, so a chunk is in use only for that call.
//! While a slow reader's socket is full its chunks may be evicted; the file has the bytes then.

use std::io::{self, IoSlice};

use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use smallvec::SmallVec;

use crate::shard::ReadSlice;
use crate::shard::runtime::Socket;
use crate::units::{ByteCount, byte_count};

/// A slice of more chunks takes several calls.
const PARTS_MAX: usize = 16;

/// Sends and takes off the start of a slice for as long as that start is cached.
pub(super) async fn send(
    socket: &Socket,
    slice: &mut ReadSlice,
    progress: impl Fn(),
) -> io::Result<()> {
    while let Some(sent) = send_now(socket, slice) {
        match sent {
            Ok(count) => {
                slice.core.stats.cache_bytes_out.add(count.0);
                slice.split_to(count).count_sent();
                progress();
            }
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => socket.writable().await?,
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

/// `None` if the slice is empty, or its first byte is not cached.
fn send_now(socket: &Socket, slice: &ReadSlice) -> Option<Result<ByteCount, Errno>> {
    let cached = Some(slice.cached()).filter(|it| it.start() == slice.at && 0 < slice.length.0)?;
    let parts: SmallVec<[_; PARTS_MAX]> =
        cached.parts().take(PARTS_MAX).map(IoSlice::new).collect();
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    Some(sendmsg(socket, &parts, &mut SendAncillaryBuffer::default(), flags).map(byte_count))
}
