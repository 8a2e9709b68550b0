//! Accepts connections through a small ring of tokio-uring, for a thread that passes them on.
//!
//! The caller waits for a connection by `poll(2)`, so no accept stays in the ring. An accept that
//! waited there would take a connection while the listener is paused. It would also keep the port
//! of a killed process until the kernel has torn the ring down.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::time::Duration;

use rustix::io::{DupFlags, dup3};

use crate::ring::{SharedDescriptor, memlock};

/// The ring holds one accept at a time, and its cancellation.
const SQ_ENTRIES: u32 = 2;

/// The wait for an accept is two rounds of this length. The first round can expire together with
/// the completion, if the thread has not run for that long.
const WAIT_ROUND: Duration = Duration::from_millis(500);

/// A ring that accepts for the thread that has built it.
pub struct AcceptRing {
    /// The ring is dropped once an accept has not completed, which cancels that accept.
    ring: Option<(tokio_uring::Runtime, memlock::Charge)>,
}

impl AcceptRing {
    /// The locked memory that the ring takes on a kernel that counts rings.
    pub fn locked_bytes() -> u64 {
        memlock::ring_bytes(SQ_ENTRIES, 2 * SQ_ENTRIES)
    }

    /// Builds the ring. The calling thread must not be running a runtime.
    ///
    /// # Errors
    /// As `io_uring_setup(2)`.
    pub fn new() -> io::Result<AcceptRing> {
        let runtime = tokio_uring::Runtime::new(tokio_uring::builder().entries(SQ_ENTRIES))?;
        let charge = memlock::Charge::for_ring(AcceptRing::locked_bytes());
        Ok(AcceptRing { ring: Some((runtime, charge)) })
    }

    /// Accepts the connection that `poll(2)` has reported on a non-blocking listener. If the ring
    /// fails, `accept(2)` takes over, which needs fewer free descriptors.
    ///
    /// # Errors
    /// As `accept(2)`.
    pub fn accept(&mut self, listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
        let Some((runtime, _)) = &self.ring else { return listener.accept() };
        match runtime.block_on(accept_on_ring(listener)) {
            Ok(Some(accepted)) => return Ok(accepted),
            Ok(None) => self.ring = None,
            Err(_) => {}
        }
        listener.accept()
    }
}

/// Returns `None` if the accept is still in the ring after both rounds of waiting.
async fn accept_on_ring(listener: &TcpListener) -> io::Result<Option<(TcpStream, SocketAddr)>> {
    // tokio-uring never gives a descriptor up, so the connection is duplicated. The duplicate's
    // number is reserved first, because a lack of descriptors would lose an accepted connection.
    let mut reserved = OwnedFd::from(listener.try_clone()?);
    let listener = tokio_uring::net::TcpListener::from_std(listener.try_clone()?);
    let mut accept = pin!(listener.accept());
    for _ in 0..2 {
        if let Ok(accepted) = tokio::time::timeout(WAIT_ROUND, &mut accept).await {
            let (stream, peer) = accepted?;
            dup3(SharedDescriptor::new(stream).handle(), &mut reserved, DupFlags::CLOEXEC)?;
            return Ok(Some((reserved.into(), peer)));
        }
    }
    Ok(None)
}
