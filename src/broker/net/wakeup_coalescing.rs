//! Fewer wake-ups for a client that sends many small requests ahead of their responses.
//!
//! While the device works on one plan, nothing that arrives can be written. A shard that wakes for
//! each request all the same spends a third of its time on that, and makes the client pay for each
//! wake-up too. So such a connection is left alone until there is much to read, or a response has
//! left: the next plan is made after that.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use tokio::sync::Notify;

use crate::shard::runtime::Socket;

/// Coalescing needs this many unanswered requests, which is more than the five that an idempotent
/// producer may have in flight.
const UNANSWERED_MIN: usize = 8;
/// Larger requests are worth a wake-up each.
const REQUEST_BYTES_MAX: usize = 4 << 10;
/// So many bytes end the wait: the shard keeps receiving while the device works. With a mark near
/// the size of the socket's buffer, some kernels would narrow its window.
const WAKING_BYTES: u16 = 16 << 10;
/// The longest wait. It is limited because the response may be slow, and the next request may be
/// for another partition. Timers round up, so the wait may take twice as long.
const LENGTH_MAX: Duration = Duration::from_millis(1);

#[derive(Default)]
pub struct WakeupCoalescing {
    /// The number of the newest requests that are small and have no response yet.
    unanswered: Cell<usize>,
    /// Whether bytes ended the last wait before the responses were out. If the responses leave
    /// within the same turn, coalescing would only cost its system calls.
    is_woken_early: Cell<bool>,
    answered: Notify,
}

impl WakeupCoalescing {
    pub fn request_taken(&self, bytes: usize) {
        self.unanswered.update(|count| if bytes <= REQUEST_BYTES_MAX { count + 1 } else { 0 });
    }

    pub fn response_left(&self, unsent: usize) {
        // Only a connection that may be coalescing pays for the lock.
        if UNANSWERED_MIN <= self.unanswered.get() {
            self.answered.notify_waiters();
        }
        self.unanswered.update(|count| count.min(unsent));
    }

    /// Notes that an ordinary wait for the socket is over.
    pub fn woken(&self) {
        self.is_woken_early.set(0 < self.unanswered.get());
    }

    pub fn is_due(&self) -> bool {
        self.is_woken_early.get() && UNANSWERED_MIN <= self.unanswered.get()
    }

    /// Waits for many bytes, a response or the time limit. The socket must just have been found
    /// empty.
    pub async fn take(&self, socket: &Socket) -> io::Result<()> {
        let answered = tokio::time::timeout(LENGTH_MAX, self.answered.notified());
        socket.await_bytes(WAKING_BYTES, answered).await
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::shard::runtime::{self, RuntimeKind};

    fn after(requests: &[usize]) -> WakeupCoalescing {
        let coalescing = WakeupCoalescing::default();
        for &bytes in requests {
            coalescing.request_taken(bytes);
        }
        coalescing.woken();
        coalescing
    }

    #[test]
    fn only_many_small_requests_lead_to_coalescing() {
        assert!(after(&[4096; 8]).is_due());
        assert!(!after(&[4096; 7]).is_due());
        assert!(!after(&[4097; 64]).is_due());
        assert!(!after(&[&[100; 64][..], &[1 << 20, 100]].concat()).is_due());
    }

    /// Whether the bytes that come meanwhile end a wait for 1,000 before its time is up.
    async fn is_woken_by(socket: &Socket, peer: &mut TcpStream, bytes: usize, ms: u64) -> bool {
        let is_up = Cell::new(false);
        let meanwhile = async {
            peer.write_all(&vec![0; bytes]).expect("room");
            tokio::time::sleep(Duration::from_millis(ms)).await;
            is_up.set(true);
        };
        socket.await_bytes(1_000, meanwhile).await.expect("a wait");
        !is_up.get()
    }

    #[test]
    fn few_bytes_wake_nobody_while_coalescing_and_do_after_it() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut peer = TcpStream::connect(listener.local_addr().expect("one")).expect("it listens");
        peer.set_nodelay(true).expect("an option");
        let work = async {
            let socket = Socket::from_std(listener.accept().expect("the peer").0).expect("one");
            assert!(!is_woken_by(&socket, &mut peer, 999, 50).await);
            assert!(is_woken_by(&socket, &mut peer, 1, 60_000).await);
            assert_eq!(socket.receive_now(&mut Vec::with_capacity(2_000)).ok(), Some(Some(1_000)));
            peer.write_all(b"x").expect("room");
            let receive = socket.receive_more(Vec::with_capacity(2_000));
            let received = tokio::time::timeout(Duration::from_secs(60), receive).await;
            assert_eq!(received.expect("one byte wakes it again").1, b"x");
        };
        runtime::run(RuntimeKind::Tokio, work).expect("a runtime");
    }

    #[test]
    fn there_is_no_coalescing_where_answers_come_before_more_requests() {
        let coalescing = after(&[100; 64]);
        coalescing.response_left(0);
        assert!(!coalescing.is_due());
        coalescing.woken();
        (0..64).for_each(|_| coalescing.request_taken(100));
        assert!(!coalescing.is_due());
    }
}
