//! Sends records from the write cache to a socket.
//!
//! The kernel copies them during a call that never waits, so a chunk is in use only for that call.
//! While a slow reader's socket is full, its chunks may be evicted. The file has the bytes then.

use std::io::{self, IoSlice};

use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use smallvec::SmallVec;

use crate::log::CachedSuffix;
use crate::net::response::{ResponsePart, ResponseParts};
use crate::shard::ReadSlice;
use crate::shard::runtime::Socket;
use crate::units::{ByteCount, byte_count};

/// The most chunks of a slice that one call sends.
const PARTS_MAX: usize = 16;

/// The most parts of a whole response that one call sends.
const RESPONSE_PARTS_MAX: usize = 64;

/// Sends as much of a response as is in memory and fits into the socket, with one call and no copy,
/// and removes those bytes from `parts`. An error is ignored, since sending the rest will meet it
/// too.
pub(super) fn send_start(socket: &Socket, parts: &mut ResponseParts) {
    let mut left = send_in_memory(socket, parts).unwrap_or(0);
    for part in parts.iter_mut() {
        let count = left.min(part.length());
        left -= count;
        match part {
            ResponsePart::Bytes(bytes) => drop(bytes.split_to(count)),
            ResponsePart::Remote(_) => break,
            ResponsePart::Slice(slice) => {
                slice.stats().cache_bytes_out.add(byte_count(count).0);
                slice.split_to(byte_count(count)).count_sent();
            }
        }
    }
    parts.retain(|part| part.length() != 0);
}

/// The slice's bytes in the write cache, if none of them has been evicted.
pub(super) fn wholly_cached(slice: &ReadSlice) -> Option<CachedSuffix> {
    let cached = slice.cached();
    (cached.start() == slice.at).then_some(cached)
}

/// Makes one call with the parts before the first one that is not in memory.
fn send_in_memory(socket: &Socket, parts: &[ResponsePart]) -> Result<usize, Errno> {
    let slices = parts.iter().filter_map(|part| match part {
        ResponsePart::Bytes(_) | ResponsePart::Remote(_) => None,
        ResponsePart::Slice(slice) => Some(slice),
    });
    let cached: SmallVec<[CachedSuffix; 4]> =
        slices.map_while(wholly_cached).take(RESPONSE_PARTS_MAX).collect();
    if cached.is_empty() {
        return Ok(0);
    }
    let mut suffixes = cached.iter();
    let mut pieces = SmallVec::<[_; RESPONSE_PARTS_MAX]>::new();
    for part in parts {
        match part {
            ResponsePart::Bytes(bytes) => pieces.push(IoSlice::new(bytes)),
            ResponsePart::Remote(_) => break,
            ResponsePart::Slice(_) => match suffixes.next() {
                Some(suffix) => pieces.extend(suffix.parts().map(IoSlice::new)),
                None => break,
            },
        }
    }
    pieces.truncate(RESPONSE_PARTS_MAX);
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    sendmsg(socket, &pieces, &mut SendAncillaryBuffer::default(), flags)
}

/// Sends the start of a slice for as long as it is cached, and shortens the slice accordingly.
pub(super) async fn send(
    socket: &Socket,
    slice: &mut ReadSlice,
    progress: impl Fn(),
) -> io::Result<()> {
    while let Some(sent) = send_now(socket, slice) {
        match sent {
            Ok(count) => {
                slice.stats().cache_bytes_out.add(count.0);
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

/// Makes one call. Returns `None` if the slice is empty, or its first byte is not cached.
fn send_now(socket: &Socket, slice: &ReadSlice) -> Option<Result<ByteCount, Errno>> {
    if slice.length.0 == 0 {
        return None;
    }
    let cached = wholly_cached(slice)?;
    let parts: SmallVec<[_; PARTS_MAX]> =
        cached.parts().take(PARTS_MAX).map(IoSlice::new).collect();
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    Some(sendmsg(socket, &parts, &mut SendAncillaryBuffer::default(), flags).map(byte_count))
}
