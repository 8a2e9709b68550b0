//! Keeps slow senders from holding up the others, in a server with a memory budget.
//!
//! Nobody can tell a slow frame from a fast one before its bytes stop coming, and any number of
//! them may stop just before their ends. No division of the memory therefore keeps room for the
//! fast ones. Instead the shard *spills* for a moment when frames have waited for memory that slow
//! ones hold: each incomplete frame goes on arriving in a [file](super::spill_file), and gives up
//! its part of the budget and its permits. A spilled frame returns to memory when it is whole.
//!
//! While the disk has no room, frames stay in memory or return to it, and wait for each other.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, OwnedMutexGuard};

use crate::internals::EngineInternals;
use crate::net::budget::Budget;
use crate::net::connection::Connection;
use crate::net::frames::{FrameError, PartialFrame};
use crate::net::read_ahead::ReadAhead;
use crate::net::receiving::Receiving;
use crate::net::server::Server;
use crate::net::spill_file::{DiskRoom, Extent, SpillFile};
use crate::net::transport::{Destination, Received, Transport};

/// The interval between two checks for slow frames, while others wait. The scripted tests take far
/// less time than a real upload.
const CHECK_EVERY: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 50 });

/// The shard spills when so many checks in a row have found a slow frame.
const SLOW_CHECKS_MIN: u32 = 4;

/// Spilling ends when nobody waits, or after so many checks. Otherwise an overloaded shard would
/// send all its frames through the file for good.
const SPILLING_CHECKS_MAX: u32 = 20;

/// A frame whose socket has so many bytes waits for the shard, and not for its sender.
const QUEUED_BYTES_MIN: usize = 32 << 10;

/// The spilled frames take turns with one buffer of this size.
const PIECE_BYTES: usize = 128 << 10;

/// The state that a shard's spilled frames share.
pub(super) struct Spill {
    pub file: SpillFile,
    /// The result of the last check of the disk, for as long as frames wait.
    pub room: Cell<DiskRoom>,
    /// Notified when a frame begins to wait for memory.
    contended: Notify,
    budget: Budget,
    buffer: Arc<Mutex<Vec<u8>>>,
    /// The memory for TLS records on their way to a session.
    scratch: RefCell<Vec<u8>>,
}

/// The filled part of the shared buffer.
struct Piece {
    buffer: OwnedMutexGuard<Vec<u8>>,
    filled: usize,
}

/// A frame that arrives in the file.
struct SpilledFrame {
    spill: Rc<Spill>,
    transport: Rc<Transport>,
    frame: PartialFrame,
    extent: Extent,
}

impl Spill {
    pub fn new(directory: PathBuf, budget: Budget) -> Spill {
        Spill {
            file: SpillFile::new(directory),
            room: Cell::new(DiskRoom::Enough),
            contended: Notify::new(),
            budget,
            buffer: Arc::default(),
            scratch: RefCell::default(),
        }
    }

    /// Starts the checks for slow frames.
    pub fn note_wait(&self) {
        self.contended.notify_one();
    }
}

/// Makes the shard spill whenever slow frames keep others waiting.
pub(super) async fn watch<S>(server: Rc<Server<S>>, spill: Rc<Spill>) {
    loop {
        spill.contended.notified().await;
        let mut slow_checks = 0;
        while is_contended_after_pause(&server).await {
            let mut has_slow_frame = false;
            server.for_each_open(|connection| has_slow_frame |= connection.has_slow_frame());
            if !has_slow_frame {
                slow_checks = 0;
            } else if !server.budget.is_backlogged() {
                // During a backlog the frames wait for the disk, which spilling would not help.
                slow_checks += 1;
            }
            if slow_checks == SLOW_CHECKS_MIN {
                slow_checks = 0;
                relieve(&server, &spill).await;
            }
        }
        spill.room.set(DiskRoom::Enough);
    }
}

async fn is_contended_after_pause<S>(server: &Server<S>) -> bool {
    tokio::time::sleep(CHECK_EVERY).await;
    0 < server.budget.waiting() + server.tls_memory.as_ref().map_or(0, |memory| memory.waiting())
}

/// Spills for a moment, if the disk has room.
async fn relieve<S>(server: &Server<S>, spill: &Spill) {
    let stats = &server.engine.core().stats;
    spill.room.set(spill.file.room().await);
    if spill.room.get() == DiskRoom::Short {
        return stats.memory_spills_refused.add(1);
    }

    stats.memory_spills.add(1);
    server.budget.set_spilling(true);
    server.for_each_open(|connection| {
        if matches!(connection.receiving, Receiving::InFrame(_)) {
            connection.wake();
        }
    });
    for _ in 0..SPILLING_CHECKS_MAX {
        if !is_contended_after_pause(server).await {
            break;
        }
    }
    server.budget.set_spilling(false);
}

impl Connection {
    /// Whether the shard spills, and the connection has a frame that lacks bytes.
    pub fn must_spill(&self) -> bool {
        match &self.receiving {
            Receiving::InFrame(frame) => frame.budget().is_spilling() && !self.has_rest_of(frame),
            Receiving::Displaced(frame) => !self.has_rest_of(frame),
            _ => false,
        }
    }

    /// Receives the rest of the current frame into the file.
    pub fn spill<S>(&mut self, server: &Server<S>) {
        let spill = server.spill.clone().expect("no other shard spills");
        let transport = self.transport.clone();
        let head = std::mem::take(&mut self.head);
        self.wait(async |current| {
            let (Receiving::InFrame(frame) | Receiving::Displaced(frame)) = current else {
                unreachable!("only a frame is spilled")
            };
            let extent = spill.file.extent(frame.length());
            let spilled = SpilledFrame { spill, transport, frame, extent };
            spilled.receive(head).await.map(Receiving::InFrame)
        });
    }

    /// Whether all that the frame lacks has reached this host. With TLS, the number of bytes in the
    /// socket does not tell.
    fn has_rest_of(&self, frame: &PartialFrame) -> bool {
        let lacking = frame.missing_bytes().saturating_sub(self.head.bytes().len());
        lacking == 0 || (!self.transport.is_encrypted() && lacking <= self.transport.queued_bytes())
    }

    /// Whether a frame holds memory and waits for its sender.
    fn has_slow_frame(&self) -> bool {
        let Receiving::InFrame(frame) = &self.receiving else { return false };
        let queued = self.head.bytes().len() + self.transport.queued_bytes();
        queued < frame.missing_bytes().min(QUEUED_BYTES_MIN)
    }
}

impl SpilledFrame {
    /// Returns the frame when it is in memory again. It is whole unless the disk has run short.
    async fn receive(mut self, head: ReadAhead) -> Result<PartialFrame, FrameError> {
        self.transport.end_frame();
        let mut received = self.frame.take_bytes();
        received.extend_from_slice(head.bytes());
        drop(head);
        let mut room = self.extent.append(received).await.map_err(FrameError::Spill)?;
        self.frame.release();

        while 0 < self.missing_bytes() {
            if room == DiskRoom::Short && self.readmit_partly().await? {
                return self.load().await;
            }
            room = self.receive_piece().await?;
        }
        self.spill.note_wait();
        self.frame.readmit(self.extent.bytes()).await;
        self.load().await
    }

    fn missing_bytes(&self) -> usize {
        self.frame.length() - self.extent.bytes()
    }

    async fn receive_piece(&mut self) -> Result<DiskRoom, FrameError> {
        poll_fn(|context| self.transport.poll_readable(context)).await?;
        let mut piece = Piece { buffer: self.spill.buffer.clone().lock_owned().await, filled: 0 };
        let last_receive = self.fill(&mut piece)?;
        self.transport.end_frame();

        let room = if 0 < piece.filled {
            self.transport.note_progress();
            self.extent.append(piece).await.map_err(FrameError::Spill)?
        } else {
            drop(piece);
            DiskRoom::Enough
        };
        match last_receive {
            Received::End => return Err(FrameError::Cut { missing: self.missing_bytes() }),
            Received::NeedsPermit => self.permit_records().await?,
            Received::Bytes(_) | Received::Nothing | Received::Incomplete(_) => {}
        }
        Ok(room)
    }

    /// Receives what has come of the frame, and returns the outcome of the last receive.
    fn fill(&self, piece: &mut Piece) -> Result<Received, FrameError> {
        piece.buffer.resize(PIECE_BYTES, 0);
        let wanted = self.missing_bytes().min(PIECE_BYTES);
        let mut scratch = self.spill.scratch.borrow_mut();
        loop {
            let free = &mut piece.buffer[piece.filled..wanted];
            let received = self.transport.receive(Destination::Slice(free), &mut scratch)?;
            let Received::Bytes(count) = received else { return Ok(received) };
            piece.filled += count;
            if piece.filled == wanted || self.transport.needs_event() {
                return Ok(received);
            }
        }
    }

    async fn permit_records(&self) -> Result<(), FrameError> {
        self.spill.note_wait();
        Ok(self.transport.clone().permit_records().await?)
    }

    /// Waits for memory while the disk is short. Returns `false` if the disk has room again first.
    async fn readmit_partly(&mut self) -> Result<bool, FrameError> {
        self.spill.budget.set_spilling(false);
        // The permit for TLS records comes before the budget, as it does for a new frame.
        if !self.transport.try_permit_frame(self.frame.length()) {
            self.permit_records().await?;
        }
        self.spill.note_wait();
        tokio::select! {
            biased;
            () = self.frame.readmit(self.extent.bytes()) => Ok(true),
            () = self.spill.budget.spilling() => {
                self.transport.end_frame();
                Ok(false)
            }
        }
    }

    async fn load(mut self) -> Result<PartialFrame, FrameError> {
        let bytes = self.extent.read(self.frame.allocate()?).await.map_err(FrameError::Spill)?;
        self.frame.restore(bytes);
        Ok(self.frame)
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[..self.filled]
    }
}
