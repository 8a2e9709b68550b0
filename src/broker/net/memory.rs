//! The memory that connections hold apart from their requests, in a server with a memory budget:
//! records on their way to a socket, and the kernel's socket buffers.
//!
//! A consumer that does not read holds all of these for as long as it likes. So nobody waits for
//! this memory: when it is short, responses are copied instead of spliced, and in smaller pieces.
//!
//! A response that is built in memory, as for Metadata, cannot shrink. While too many bytes of such
//! responses are unread, no further one is built, and clients that do not read theirs are closed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::task::{Poll, Waker};

use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_send_buffer_size};

use crate::internals::set_unsent_max;
use crate::units::{ByteCount, u64_of, usize_of};

/// At most this much of a response is gathered in memory at a time.
const PIECE_BYTES_MAX: u64 = 256 << 10;
const PIECE_BYTES_MIN: u64 = 8 << 10;
/// A piece takes at most this fraction of the memory that is left.
const PIECE_FRACTION: u64 = 16;
/// A piece may be gathered to twice its size, and TLS makes an encrypted copy.
const COPIES_OF_A_PIECE: u64 = 2;

/// A socket that refers to one page of a large folio keeps the whole folio in memory.
const FOLIO_BYTES_MAX: u64 = 2 << 20;
/// A pipe and a socket together hold about this much of a longer response.
const SPLICED_BYTES_MAX: u64 = 8 << 20;

/// With a smaller buffer, a TCP segment of the loopback device does not fit twice, and connections
/// stall.
const SOCKET_BUFFER_BYTES_MIN: u64 = 128 << 10;
/// The kernel lets a socket buffer grow to about this size by itself.
const SOCKET_BUFFER_BYTES_MAX: u64 = 4 << 20;
/// A shard with so much memory for sockets leaves all sizes to the kernel. Setting a size ends the
/// kernel's tuning and is capped at `net.core.rmem_max`, which slows clients that are far away.
const SOCKET_SHARE_BYTES_AMPLE: u64 = 32 << 20;

/// Bytes that the peer has no room for may take this fraction of a send buffer. Only those are left
/// in it when a consumer stops reading.
const UNSENT_FRACTION: u64 = 8;

/// A shard's portions of the memory budget.
#[derive(Clone, Copy, Debug)]
pub struct NetworkMemory {
    /// The bytes for records that were read in order to be sent.
    pub responses: ByteCount,
    /// The bytes for responses that were built in memory, and have not left.
    pub unread: ByteCount,
    /// The bytes for incoming TLS records.
    pub tls_records: ByteCount,
    /// The bytes for large frames of clients that have not logged in.
    pub logins: ByteCount,
    /// The bytes for pages of the page cache that sockets refer to.
    pub splices: ByteCount,
    /// The bytes for the kernel's socket buffers.
    pub sockets: ByteCount,
}

/// The memory that a shard's responses hold, and the limits on it.
pub(super) struct ResponseMemory {
    portions: NetworkMemory,
    gathered: Cell<u64>,
    spliced: Cell<u64>,
    /// The bytes of responses that were built in memory, and have not left.
    unread: Cell<u64>,
    /// The connections that wait for fewer unread bytes, in the order of their arrival.
    waiting: RefCell<BTreeMap<u64, Waker>>,
    arrivals: Cell<u64>,
}

/// One connection's use of [`ResponseMemory`].
pub(super) struct ResponseAccount {
    /// The shard's counts, or `None` without a memory budget.
    shard: Option<Rc<ResponseMemory>>,
    spliced: Cell<u64>,
    unread: Cell<u64>,
}

/// Counts a response as unread until it is dropped.
pub(super) struct Unread<'a>(&'a ResponseAccount);

/// The permission to gather so many bytes of a response at a time.
pub(super) struct Piece<'a> {
    pub bytes: usize,
    charged_to: Option<&'a ResponseMemory>,
}

impl ResponseMemory {
    pub fn new(portions: NetworkMemory) -> Rc<ResponseMemory> {
        Rc::new(ResponseMemory {
            portions,
            gathered: Cell::new(0),
            spliced: Cell::new(0),
            unread: Cell::new(0),
            waiting: RefCell::default(),
            arrivals: Cell::new(0),
        })
    }

    /// The number of responses that wait to be built.
    pub fn waiting(&self) -> u64 {
        u64_of(self.waiting.borrow().len())
    }

    #[cfg(test)]
    pub fn is_unused(&self) -> bool {
        self.gathered.get() + self.spliced.get() + self.unread.get() == 0
    }

    fn has_room(&self) -> bool {
        self.unread.get() < self.portions.unread.0
    }
}

impl ResponseAccount {
    pub fn new(shard: Option<Rc<ResponseMemory>>) -> ResponseAccount {
        ResponseAccount { shard, spliced: Cell::new(0), unread: Cell::new(0) }
    }

    /// Whether a response has to wait before it is built.
    pub fn is_short(&self) -> bool {
        self.shard.as_ref().is_some_and(|shard| !shard.has_room())
    }

    /// Waits until a response may be built.
    pub async fn room_for_response(&self) {
        let Some(shard) = &self.shard else { return };
        let arrival = shard.arrivals.replace(shard.arrivals.get() + 1);
        poll_fn(|context| {
            if shard.has_room() {
                return Poll::Ready(());
            }
            shard.waiting.borrow_mut().insert(arrival, context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Counts so many bytes of the response that is being sent.
    pub fn count_unread(&self, bytes: usize) -> Unread<'_> {
        if let Some(shard) = &self.shard {
            self.unread.set(u64_of(bytes));
            shard.unread.update(|unread| unread + u64_of(bytes));
        }
        Unread(self)
    }

    /// Whether other responses wait for the memory that this connection's response holds.
    pub fn keeps_others_waiting(&self) -> bool {
        0 < self.unread.get() && self.shard.as_ref().is_some_and(|shard| 0 < shard.waiting())
    }

    /// Reserves memory for gathering the next response. The less is left, the smaller the piece is.
    pub fn piece(&self) -> Piece<'_> {
        let Some(shard) = self.shard.as_deref() else {
            return Piece { bytes: usize_of(PIECE_BYTES_MAX), charged_to: None };
        };
        let left = shard.portions.responses.0.saturating_sub(shard.gathered.get());
        let bytes = (left / PIECE_FRACTION).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
        shard.gathered.update(|total| total + COPIES_OF_A_PIECE * bytes);
        Piece { bytes: usize_of(bytes), charged_to: Some(shard) }
    }

    /// Whether so many bytes of a file may be spliced. If so, they count until
    /// [`ResponseAccount::release_spliced`]. A shard's first splice is always admitted, because the
    /// portion of a small budget is less than that.
    pub fn admit_splice(&self, length: ByteCount) -> bool {
        let Some(shard) = &self.shard else { return true };
        let more = (length.0 + FOLIO_BYTES_MAX).min(SPLICED_BYTES_MAX - self.spliced.get());
        let fits =
            shard.spliced.get() == 0 || shard.spliced.get() + more <= shard.portions.splices.0;
        if fits {
            shard.spliced.update(|total| total + more);
            self.spliced.update(|total| total + more);
        }
        fits
    }

    /// Stops counting the spliced bytes. It is called at the client's next request, which shows
    /// that the last response was read.
    pub fn release_spliced(&self) {
        if let Some(shard) = &self.shard {
            shard.spliced.update(|total| total - self.spliced.take());
        }
    }
}

impl Piece<'_> {
    /// Whether the memory is so nearly spent that pieces cannot shrink any further.
    pub fn is_smallest(&self) -> bool {
        u64_of(self.bytes) == PIECE_BYTES_MIN
    }
}

impl Drop for ResponseAccount {
    fn drop(&mut self) {
        self.release_spliced();
    }
}

impl Drop for Unread<'_> {
    fn drop(&mut self) {
        let Some(shard) = &self.0.shard else { return };
        shard.unread.update(|unread| unread - self.0.unread.take());
        if shard.has_room() {
            // The newest goes first, so that many clients that never read delay a new request only
            // once.
            for waker in shard.waiting.take().into_values().rev() {
                waker.wake();
            }
        }
    }
}

impl Drop for Piece<'_> {
    fn drop(&mut self) {
        if let Some(shard) = self.charged_to {
            shard.gathered.update(|total| total - COPIES_OF_A_PIECE * u64_of(self.bytes));
        }
    }
}

/// The size of a socket's buffers when connections divide a share of the memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SocketBuffers(u64);

impl SocketBuffers {
    /// Divides `share` among the connections. The size is a power of two, so that it seldom
    /// changes. Returns `None` if there is enough memory to leave the size to the kernel.
    pub fn of(share: ByteCount, connections: usize) -> Option<SocketBuffers> {
        let bytes = (share.0 / u64_of(connections.max(1))).max(SOCKET_BUFFER_BYTES_MIN);
        let is_short = share.0 < SOCKET_SHARE_BYTES_AMPLE && bytes < SOCKET_BUFFER_BYTES_MAX;
        is_short.then(|| SocketBuffers(1 << bytes.ilog2()))
    }

    /// Gives both buffers of a socket this size.
    pub fn apply(self, socket: impl AsFd) {
        // The kernel doubles the number. A socket that refuses it still works.
        let bytes = usize_of(self.0 / 2);
        let _ = set_socket_recv_buffer_size(&socket, bytes);
        let _ = set_socket_send_buffer_size(&socket, bytes);
        let _ = set_unsent_max(socket.as_fd(), usize_of(self.0 / UNSENT_FRACTION));
    }
}
