//! Sends a response that does not fit into the output of a pass, on either engine.
//!
//! - Bytes that are in memory leave together in one call, without a copy of ours: the response's
//!   own, and records in read buffers or in the write cache. The kernel or TLS copies them during a
//!   call that never waits.
//! - A large slice in the page cache is spliced, unless the connection has TLS.
//! - Any other part is first read into memory, a piece at a time.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::time::Duration;

use bytes::Buf;
use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use tokio::time::{Instant, timeout_at};

use crate::internals::{InMemory, Pipe};
use crate::net::bulk::BulkQueue;
use crate::net::memory::Piece;
use crate::net::response::{ResponseError, ResponsePart, ResponseParts, SMALL_BYTES_MAX};
use crate::net::transport::Transport;
use crate::shard::{ReadSlice, runtime};
use crate::units::byte_count;

/// The measured memory of a TLS response that is stalled with the smallest piece.
const STALLED_TLS_RESPONSE_BYTES: usize = 16 << 10;

/// A response sends at most this many bytes in one turn of the shard.
const TURN_BYTES_MAX: usize = 1 << 20;
/// A response of up to this size leaves without a pause for the shard's other work.
const UNPAUSED_BYTES_MAX: usize = 128 << 10;

/// The most buffers that the kernel takes in one call (`IOV_MAX`).
const VECTORS_MAX: usize = 1024;

/// A response that has not left after this time is *stalled*, and gives up its read buffers and its
/// pipe.
const STALL_AFTER: Duration = Duration::from_millis(500);

/// A response on its way.
struct Sender<'a> {
    transport: &'a Transport,
    /// The parts, or their rests, that have not left. None is empty.
    parts: VecDeque<ResponsePart>,
    /// A slow reader holds no more of the records in memory than this.
    piece_bytes: usize,
    /// Whether a splice is still worth trying.
    may_splice: bool,
    /// The pipe, while it has bytes of the first part.
    pipe: Option<Pipe>,
    stalls_at: Instant,
}

/// Sends a response.
///
/// # Errors
/// Any [`ResponseError`]. The frame is incomplete then, so the connection has to be closed.
pub async fn send(
    transport: &Transport,
    bulk: &BulkQueue,
    parts: ResponseParts,
) -> Result<(), ResponseError> {
    let piece = transport.memory.piece();
    let _unread = transport.memory.count_unread(unread_bytes(transport, &parts, &piece));
    // Acknowledgements wait for the follower that gets uncommitted records.
    let is_awaited = parts
        .iter()
        .any(|part| matches!(part, ResponsePart::Slice(slice) if !slice.is_immutable()));
    let mut unsent: usize = parts.iter().map(ResponsePart::length).sum();
    let mut sender = Sender {
        transport,
        parts: parts.into_iter().filter(|part| part.length() != 0).collect(),
        piece_bytes: piece.bytes,
        may_splice: !transport.is_encrypted(),
        pipe: None,
        stalls_at: Instant::now() + STALL_AFTER,
    };

    // A client that reads fast never fills its socket, so nothing else would end the turn. A pause
    // after the last bytes would delay the client's next request, so each comes before its bytes.
    let mut needs_pause = !is_awaited && UNPAUSED_BYTES_MAX < unsent;
    while unsent != 0 {
        let turn_bytes = unsent.min(TURN_BYTES_MAX);
        if needs_pause && is_awaited {
            runtime::yield_to_reactor().await;
        } else if needs_pause {
            bulk.wait_for_turn(byte_count(turn_bytes)).await;
        }
        needs_pause = true;
        let mut sent = 0;
        while sent < turn_bytes {
            sent += sender.step(turn_bytes - sent).await?;
            transport.note_progress();
        }
        unsent -= sent;
    }
    Ok(())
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

impl Sender<'_> {
    /// Sends the next bytes, at most `bytes_max`, and returns their number, which may be 0.
    async fn step(&mut self, bytes_max: usize) -> Result<usize, ResponseError> {
        let outcome = if self.pipe.is_some() || self.fill_pipe(bytes_max) {
            self.drain_pipe()
        } else if self.transport.is_encrypted() {
            return self.send_encrypted(bytes_max.min(self.piece_bytes)).await;
        } else {
            self.read_missing(bytes_max.min(self.piece_bytes)).await?;
            let socket = &self.transport.socket;
            self.send_in_memory(bytes_max, |vectors, has_more| {
                let more = if has_more { SendFlags::MORE } else { SendFlags::empty() };
                let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL | more;
                sendmsg(socket, vectors, &mut SendAncillaryBuffer::default(), flags)
            })
        };
        match outcome {
            Ok(count) => return Ok(count),
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => self.wait_for_client(self.transport.socket.writable()).await?,
            Err(errno) => return Err(io::Error::from(errno).into()),
        }
        Ok(0)
    }

    async fn send_encrypted(&mut self, bytes_max: usize) -> Result<usize, ResponseError> {
        self.read_missing(bytes_max).await?;
        let transport = self.transport;
        let mut records = Vec::new();
        let count =
            self.send_in_memory(bytes_max, |text, _| transport.encrypt(text, &mut records))?;
        self.wait_for_client(transport.socket.send(records.into())).await?;
        Ok(count)
    }

    /// Awaits the client. If that stalls the response, others get what it holds.
    async fn wait_for_client(
        &mut self,
        ready: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        self.pipe.take_if(|pipe| !pipe.may_wait());
        let mut ready = pin!(ready);
        if self.pipe.is_some() || self.slices().any(|slice| slice.has_buffers()) {
            if let Ok(result) = timeout_at(self.stalls_at, &mut ready).await {
                return result;
            }
            self.slices().for_each(ReadSlice::give_up_buffers);
            self.pipe = None;
            // A slow client that goes on reading may keep its next pipe for as long.
            self.stalls_at = Instant::now() + STALL_AFTER;
        }
        ready.await
    }

    fn slices(&mut self) -> impl Iterator<Item = &mut ReadSlice> {
        self.parts.iter_mut().filter_map(ResponsePart::slice_mut)
    }

    /// Fills a pipe from the first part, if that is to be spliced. Returns whether it has.
    fn fill_pipe(&mut self, bytes_max: usize) -> bool {
        let Some(ResponsePart::Slice(slice)) = self.parts.front_mut() else { return false };
        if !self.may_splice || !slice.is_spliced() {
            return false;
        }
        let length = slice.length.min(byte_count(bytes_max));
        if self.transport.memory.admit_splice(length)
            && let Some(mut pipe) = slice.pipe()
            && pipe.fill(slice, length)
        {
            self.pipe = Some(pipe);
        }
        self.may_splice = self.pipe.is_some();
        self.may_splice
    }

    fn drain_pipe(&mut self) -> Result<usize, Errno> {
        let more_follows = 1 < self.parts.len();
        let Some((pipe, ResponsePart::Slice(slice))) =
            self.pipe.as_mut().zip(self.parts.front_mut())
        else {
            unreachable!("the first part has filled the pipe");
        };
        let count = pipe.drain(slice, &self.transport.socket, more_follows)?;
        self.pipe.take_if(|pipe| pipe.is_empty());
        self.parts.pop_front_if(|part| part.length() == 0);
        Ok(count)
    }

    /// Reads the parts among the next `bytes` that are neither in memory nor to be spliced.
    async fn read_missing(&mut self, bytes: usize) -> Result<(), ResponseError> {
        let mut missing = bytes;
        let mut index = 0;
        while missing != 0
            && let Some(part) = self.parts.get_mut(index)
        {
            let wanted = part.length().min(missing);
            let piece = match part {
                ResponsePart::Bytes(_) => None,
                ResponsePart::Slice(slice) if self.may_splice && slice.is_spliced() => break,
                ResponsePart::Slice(slice) => match slice.in_memory(wanted).length() {
                    0 => Some(slice.take(byte_count(wanted)).await?.freeze()),
                    length if length < wanted => break,
                    _ => None,
                },
                ResponsePart::Remote(slice) => Some(Box::pin(slice.take(wanted)).await?),
            };
            if let Some(piece) = piece {
                if let ResponsePart::Slice(slice) = part {
                    slice.count_sent(byte_count(wanted));
                }
                if part.length() == 0 {
                    *part = ResponsePart::Bytes(piece);
                } else {
                    self.parts.insert(index, ResponsePart::Bytes(piece));
                }
            }
            missing -= wanted;
            index += 1;
        }
        Ok(())
    }

    /// Passes the next bytes that are in memory to `send`, and removes as many as that has taken.
    /// `send` also learns whether a splice follows at once.
    fn send_in_memory<E>(
        &mut self,
        bytes_max: usize,
        send: impl FnOnce(&[IoSlice<'_>], bool) -> Result<usize, E>,
    ) -> Result<usize, E> {
        let ready = self.ready_parts(bytes_max);
        let mut vectors = Vec::with_capacity(ready.len());
        for (part, ready) in self.parts.iter().zip(&ready) {
            match (part, ready) {
                (ResponsePart::Bytes(bytes), Ready::Bytes(length)) => {
                    vectors.push(IoSlice::new(&bytes[..*length]));
                }
                (_, Ready::Records(records)) => vectors.extend(records.parts().map(IoSlice::new)),
                (_, Ready::Bytes(_)) => unreachable!("only bytes are ready as bytes"),
            }
        }
        vectors.truncate(VECTORS_MAX);
        let is_splice_next = match self.parts.get(ready.len()) {
            Some(ResponsePart::Slice(next)) => self.may_splice && next.is_spliced(),
            Some(_) | None => false,
        };
        let count = send(&vectors, is_splice_next)?;

        let mut left = count;
        for ready in &ready {
            let taken = left.min(ready.length());
            left -= taken;
            match (&mut self.parts[0], ready) {
                _ if taken == 0 => break,
                (ResponsePart::Slice(slice), Ready::Records(records)) => {
                    slice.skip_in_memory(records, taken);
                    slice.count_sent(byte_count(taken));
                }
                (ResponsePart::Bytes(bytes), _) => bytes.advance(taken),
                _ => unreachable!("the part is the one that was ready"),
            }
            self.parts.pop_front_if(|part| part.length() == 0);
        }
        Ok(count)
    }

    /// Returns an entry for each of the first parts, up to the first byte that is not in memory.
    fn ready_parts(&self, mut bytes_max: usize) -> Vec<Ready> {
        let mut all = Vec::new();
        for part in self.parts.iter().take(VECTORS_MAX) {
            let ready = match part {
                ResponsePart::Bytes(bytes) => Ready::Bytes(bytes.len().min(bytes_max)),
                // The write cache gives nothing of a range in which it has a gap, so a piece that
                // `read_missing` has found there may be all that it gives.
                ResponsePart::Slice(slice) => match slice.in_memory(bytes_max) {
                    records if records.length() != 0 => Ready::Records(records),
                    _ => Ready::Records(slice.in_memory(bytes_max.min(self.piece_bytes))),
                },
                ResponsePart::Remote(_) => break,
            };
            let length = ready.length();
            if length != 0 {
                all.push(ready);
            }
            if length < part.length() {
                break;
            }
            bytes_max -= length;
        }
        all
    }
}

/// The start of a part, which can be sent at once.
enum Ready {
    Bytes(usize),
    Records(InMemory),
}

impl Ready {
    fn length(&self) -> usize {
        match self {
            Ready::Bytes(length) => *length,
            Ready::Records(records) => records.length(),
        }
    }
}
