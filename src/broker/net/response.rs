//! Responses, and the ways in which they are sent. Large slices of files are spliced. Small ones
//! are read, and sent together with the bytes around them.

use std::future::Future;
use std::io;
use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use crate::net::bulk::BulkQueue;
use crate::net::memory::Piece;
use crate::net::transport::Transport;
use crate::net::{cached, sendfile};
use crate::ring::SendError;
use crate::shard::runtime;
use crate::shard::{ReadError, ReadSlice};
use crate::tiered::slice::RemoteSlice;
use crate::units::{ByteCount, byte_count, usize_of};

/// Longer responses leave in pieces, which count against the memory for responses.
pub(super) const SMALL_BYTES_MAX: usize = 16 << 10;

/// The measured memory of a TLS response that is stalled with the smallest piece.
const STALLED_TLS_RESPONSE_BYTES: usize = 16 << 10;

/// The shard itself splices what is in memory, so a longer slice goes in several steps.
const SPLICE_BYTES_MAX: ByteCount = ByteCount(2 << 20);

/// After so many copied bytes, a response lets the shard's other work run.
const COPIED_BYTES_MAX: usize = 256 << 10;

/// A piece of a response's frame.
pub enum ResponsePart {
    /// Bytes as they are.
    Bytes(Bytes),
    /// Records, straight from a file.
    Slice(ReadSlice),
    /// Records from the bucket.
    Remote(Box<RemoteSlice>),
}

impl From<ReadSlice> for ResponsePart {
    fn from(slice: ReadSlice) -> ResponsePart {
        ResponsePart::Slice(slice)
    }
}

impl ResponsePart {
    pub(crate) fn length(&self) -> usize {
        match self {
            ResponsePart::Bytes(bytes) => bytes.len(),
            ResponsePart::Slice(slice) => usize_of(slice.length.0),
            ResponsePart::Remote(slice) => slice.length(),
        }
    }

    fn try_copy(&self, buffer: &mut Vec<u8>) -> bool {
        match self {
            ResponsePart::Bytes(bytes) => buffer.extend_from_slice(bytes),
            ResponsePart::Slice(slice) if !slice.is_spliced() => {
                let Some(cached) = cached::wholly_cached(slice) else { return false };
                for bytes in cached.parts() {
                    buffer.extend_from_slice(bytes);
                }
            }
            ResponsePart::Slice(_) | ResponsePart::Remote(_) => return false,
        }
        true
    }
}

/// The pieces of one response, in order. Only one is stored inline: most responses have one, and
/// each is moved several times.
pub type ResponseParts = SmallVec<[ResponsePart; 1]>;

/// The work of a request that goes on after its response has left.
pub type Rest = Pin<Box<dyn Future<Output = ()>>>;

/// The outcome of a request.
pub enum Response {
    /// This frame is sent. It includes the size prefix. Its length is fixed: a failure while it is
    /// being sent ends the connection.
    Parts(ResponseParts),
    /// This frame is sent before the request's work is done. The request's bytes count against the
    /// budget until the [`Rest`] is over.
    Early(ResponseParts, Rest),
    /// Nothing is sent (Produce with acks=0).
    Nothing,
    /// The connection is closed, for this reason.
    Close(String),
}

impl Response {
    /// A response of bytes alone.
    pub fn bytes(frame: Bytes) -> Response {
        let mut parts = ResponseParts::new();
        parts.push(ResponsePart::Bytes(frame));
        Response::Parts(parts)
    }

    /// Appends the response to `buffer`, if it is in memory, has at most `room` bytes, and ends its
    /// request. Returns whether it has, and then counts the records as sent.
    pub(super) fn try_copy(&self, buffer: &mut Vec<u8>, room: usize) -> bool {
        let parts = match self {
            Response::Parts(parts) => parts,
            Response::Nothing => return true,
            Response::Early(..) | Response::Close(_) => return false,
        };
        let start = buffer.len();
        let fits = parts.iter().map(ResponsePart::length).sum::<usize>() <= room;
        if !fits || !parts.iter().all(|part| part.try_copy(buffer)) {
            buffer.truncate(start);
            return false;
        }
        for part in parts {
            if let ResponsePart::Slice(slice) = part {
                slice.stats().cache_bytes_out.add(slice.length.0);
                slice.stats().slices_copied.add(1);
                slice.count_sent();
            }
        }
        true
    }
}

/// Why a response could not be sent whole.
#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    /// The socket failed, or the peer went away.
    #[error("sending failed: {0}")]
    Socket(#[from] io::Error),
    /// A splice failed.
    #[error("sending from the file failed: {0}")]
    Splice(#[from] SendError),
    /// The file could not be read.
    #[error("reading for the answer failed: {0}")]
    Read(#[from] ReadError),
}

/// Sends a response.
///
/// # Errors
/// Any [`ResponseError`]. The frame is incomplete then, so the connection has to be closed.
pub async fn send(
    transport: &Transport,
    bulk: &BulkQueue,
    mut parts: ResponseParts,
) -> Result<(), ResponseError> {
    // A follower that keeps up gets all that is produced, and all of it from the write cache.
    let is_uncommitted =
        |part: &ResponsePart| matches!(part, ResponsePart::Slice(slice) if !slice.is_immutable());
    if !transport.is_encrypted() && parts.iter().any(is_uncommitted) {
        cached::send_start(&transport.socket, &mut parts);
    }
    // A slow reader holds no more of the records in memory than this.
    let piece = transport.memory.piece();
    let _unread = transport.memory.hold_unread(unread_bytes(transport, &parts, &piece));
    let mut gathered =
        Gathered { transport, bulk, parts: ResponseParts::new(), bytes: 0, copied: 0 };
    for part in parts {
        let part = match part {
            ResponsePart::Slice(mut slice) => {
                if slice.is_spliced() && !transport.is_encrypted() {
                    gathered.send_before_splice().await?;
                    if splice(transport, bulk, &mut slice).await? {
                        continue;
                    }
                }
                // A slice that isn't spliced goes in pieces, whatever its size.
                while piece.bytes < usize_of(slice.length.0) {
                    gathered.push(slice.split_to(byte_count(piece.bytes)).into());
                    gathered.send().await?;
                }
                ResponsePart::Slice(slice)
            }
            ResponsePart::Remote(mut slice) => loop {
                let taken = ResponsePart::Bytes(Box::pin(slice.take(piece.bytes)).await?);
                if slice.length() == 0 {
                    break taken;
                }
                gathered.push(taken);
                gathered.send().await?;
            },
            ResponsePart::Bytes(mut rest) => {
                // Pieces show a slow reader's progress, and keep TLS's copy small.
                while piece.bytes < rest.len() {
                    gathered.push(ResponsePart::Bytes(rest.split_to(piece.bytes)));
                    gathered.send().await?;
                }
                ResponsePart::Bytes(rest)
            }
        };
        gathered.push(part);
        if piece.bytes <= gathered.bytes {
            gathered.send().await?;
        }
    }
    gathered.send().await
}

/// The small parts of a response, which leave together once they fill a piece.
struct Gathered<'a> {
    transport: &'a Transport,
    bulk: &'a BulkQueue,
    parts: ResponseParts,
    bytes: usize,
    /// The bytes that have left since the shard's other work last had its turn.
    copied: usize,
}

impl Gathered<'_> {
    fn push(&mut self, part: ResponsePart) {
        self.bytes += part.length();
        self.parts.push(part);
    }

    async fn send(&mut self) -> Result<(), ResponseError> {
        if self.parts.is_empty() {
            return Ok(());
        }
        // A client that reads fast never fills its socket, so nothing else would end the turn.
        if COPIED_BYTES_MAX <= self.copied {
            self.bulk.wait_for_turn(byte_count(std::mem::take(&mut self.copied))).await;
        }
        self.copied += std::mem::take(&mut self.bytes);
        self.transport.send(gather(std::mem::take(&mut self.parts)).await?).await?;
        self.transport.note_progress();
        Ok(())
    }

    /// Lets the kernel join the parts with the bytes that follow by splice.
    async fn send_before_splice(&mut self) -> Result<(), ResponseError> {
        self.bytes = 0;
        let bytes = gather(std::mem::take(&mut self.parts)).await?;
        Ok(self.transport.socket.send_before_splice(bytes).await?)
    }
}

/// The memory of a response that neither its connection's allowance nor its piece covers.
fn unread_bytes(transport: &Transport, parts: &ResponseParts, piece: &Piece<'_>) -> usize {
    let in_memory = parts.iter().filter(|part| matches!(part, ResponsePart::Bytes(_)));
    let in_memory = in_memory.map(ResponsePart::length).sum();
    if SMALL_BYTES_MAX < in_memory {
        in_memory
    } else if transport.is_encrypted() && piece.is_smallest() {
        // The TLS session alone takes the connection's whole allowance.
        STALLED_TLS_RESPONSE_BYTES
    } else {
        0
    }
}

/// Sends a slice from the cache and the file. Returns `false` if its rest has to be copied.
async fn splice(
    transport: &Transport,
    bulk: &BulkQueue,
    slice: &mut ReadSlice,
) -> Result<bool, ResponseError> {
    let Transport { socket, memory, .. } = transport;
    let progress = || transport.note_progress();
    while slice.length.0 != 0 {
        // A pause after a large slice would delay the response's last bytes, and wake the client
        // once more. So the pause comes before it.
        if !slice.is_small() && slice.is_immutable() {
            bulk.wait_for_turn(slice.length.min(SPLICE_BYTES_MAX)).await;
        } else if !slice.is_small() {
            // Acknowledgements wait for the follower that gets these records.
            runtime::yield_to_reactor().await;
        }
        cached::send(socket, slice, &progress).await?;
        if slice.length.0 == 0 {
            break;
        }
        if !slice.is_immutable() {
            return Ok(false);
        }
        let in_file = slice.prefix((slice.cached().start() - slice.at).min(SPLICE_BYTES_MAX));
        if !memory.admit_splice(in_file.length) {
            return Ok(false);
        }
        match in_file.splice_to(socket.descriptor()) {
            Some(sent) => sent.await.expect("the engine answers every splice")?,
            None if sendfile::send(socket, &in_file, &progress).await? => {}
            None => return Ok(false),
        }
        slice.split_to(in_file.length).count_sent();
        progress();
    }
    slice.stats().slices_spliced.add(1);
    Ok(true)
}

/// Joins the parts into one buffer, reading the slices. A single part of bytes is not copied.
async fn gather(mut parts: ResponseParts) -> Result<Bytes, ResponseError> {
    if parts.len() <= 1 {
        return match parts.pop() {
            None => Ok(Bytes::new()),
            Some(ResponsePart::Bytes(bytes)) => Ok(bytes),
            Some(ResponsePart::Slice(slice)) => Ok(read(&slice, None).await?.freeze()),
            Some(ResponsePart::Remote(_)) => unreachable!("`send` has turned it into bytes"),
        };
    }
    let total = parts.iter().map(ResponsePart::length).sum();
    let mut rest = BytesMut::zeroed(total);
    let mut done = rest.split_to(0);
    for part in parts {
        let mut region = rest.split_to(part.length());
        match part {
            ResponsePart::Bytes(bytes) => region.copy_from_slice(&bytes),
            ResponsePart::Slice(slice) => region = read(&slice, Some(region)).await?,
            ResponsePart::Remote(_) => unreachable!("`send` has turned it into bytes"),
        }
        // The regions are neighbours, so joining them again copies nothing.
        done.unsplit(region);
    }
    Ok(done.freeze())
}

/// Reads a slice that leaves as bytes, and counts it.
async fn read(slice: &ReadSlice, buffer: Option<BytesMut>) -> Result<BytesMut, ReadError> {
    let buffer = buffer.unwrap_or_else(|| BytesMut::zeroed(usize_of(slice.length.0)));
    let bytes = slice.read_into(buffer).await?;
    slice.stats().slices_copied.add(1);
    slice.count_sent();
    Ok(bytes)
}
