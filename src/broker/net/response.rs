//! Responses and their parts. A small one is copied into the output of a pass, and `large_response`
//! sends the others.

use std::future::Future;
use std::io;
use std::pin::Pin;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::internals::InMemory;
use crate::shard::{ReadError, ReadSlice};
use crate::tiered::slice::RemoteSlice;
use crate::units::{byte_count, usize_of};

/// Longer responses leave in pieces, which count against the memory for responses.
pub(super) const SMALL_BYTES_MAX: usize = 16 << 10;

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

    /// Appends the part to `buffer` if all of it is in memory, and returns whether it has.
    fn try_copy(&self, buffer: &mut Vec<u8>, copied: &mut SmallVec<InMemory, 2>) -> bool {
        match self {
            ResponsePart::Bytes(bytes) => buffer.extend_from_slice(bytes),
            ResponsePart::Slice(slice) => {
                let records = slice.in_memory(self.length());
                if records.length() < self.length() {
                    return false;
                }
                records.parts().for_each(|bytes| buffer.extend_from_slice(bytes));
                copied.push(records);
            }
            ResponsePart::Remote(_) => return false,
        }
        true
    }

    pub(super) fn slice_mut(&mut self) -> Option<&mut ReadSlice> {
        match self {
            ResponsePart::Slice(slice) => Some(slice),
            ResponsePart::Bytes(_) | ResponsePart::Remote(_) => None,
        }
    }
}

/// The pieces of one response, in order. Only one is stored inline: most responses have one, and
/// each is moved several times.
pub type ResponseParts = SmallVec<ResponsePart, 1>;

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
    pub(super) fn try_copy(&mut self, buffer: &mut Vec<u8>, room: usize) -> bool {
        let parts = match self {
            Response::Parts(parts) => parts,
            Response::Nothing => return true,
            Response::Early(..) | Response::Close(_) => return false,
        };
        let start = buffer.len();
        let fits = parts.iter().map(ResponsePart::length).sum::<usize>() <= room;
        let mut copied = SmallVec::new();
        if !fits || !parts.iter().all(|part| part.try_copy(buffer, &mut copied)) {
            buffer.truncate(start);
            return false;
        }
        for (slice, records) in parts.iter_mut().filter_map(ResponsePart::slice_mut).zip(&copied) {
            slice.skip_in_memory(records, records.length());
            slice.count_sent(byte_count(records.length()));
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
    /// The file could not be read.
    #[error("reading for the answer failed: {0}")]
    Read(#[from] ReadError),
}
