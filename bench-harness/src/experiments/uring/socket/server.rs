//! The server's thread: tokio-uring for the socket, the storage ring beside it, the flusher.

use std::cell::RefCell;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::rc::Rc;
use std::sync::mpsc::Sender;

use bytes::{Bytes, BytesMut};
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;
use tokio_uring::buf::BoundedBuf;
use tokio_uring::net::TcpStream;

use super::storage::{Storage, Variant};
use crate::failure::{Doing, Failure};
use crate::measure;

/// Bytes of one answer: a Produce response of one partition is about so long.
pub const ANSWER_BYTES: usize = 60;
/// A frame starts with the length of its rest, as on Kafka's wire.
const LENGTH_BYTES: usize = size_of::<u32>();
const CORE: usize = 0;
const NETWORK_RING_ENTRIES: u32 = 1024;
/// Room for one receive.
const RECEIVE_BYTES: usize = 256 << 10;

/// What the tasks of the thread share. No borrow of it is held across a wait.
struct Shared {
    storage: RefCell<Storage>,
    stream: TcpStream,
    flush: Notify,
    answer: Notify,
}

impl Shared {
    /// Wakes the tasks that the storage has work for.
    fn wake(&self) {
        let storage = self.storage.borrow();
        if 0 < storage.answers_due {
            self.answer.notify_one();
        }
        if storage.can_plan() {
            self.flush.notify_one();
        }
    }
}

/// Serves until the client has closed, and returns the number of plans. Tells its thread id first.
pub fn serve(
    socket: std::net::TcpStream,
    (folder, variant): (&Path, Variant),
    ready: &Sender<i32>,
) -> Result<u64, Failure> {
    measure::pin(CORE)?;
    let storage = RefCell::new(Storage::create(folder, variant)?);
    let told = ready.send(rustix::thread::gettid().as_raw_nonzero().get());
    told.map_err(|_| Failure::Wrong("nobody waits for the server".to_owned()))?;
    let mut ring = tokio_uring::uring_builder();
    ring.setup_single_issuer().setup_coop_taskrun();
    let mut runtime = tokio_uring::builder();
    runtime.entries(NETWORK_RING_ENTRIES).uring_builder(&ring);
    runtime.start(async {
        let completions = storage.borrow().ring.watch().doing("watch a ring")?;
        let (stream, flush, answer) = (TcpStream::from_std(socket), Notify::new(), Notify::new());
        let shared = Rc::new(Shared { storage, stream, flush, answer });
        tokio_uring::spawn(flush_turns(Rc::clone(&shared)));
        tokio_uring::spawn(complete_plans(Rc::clone(&shared), completions));
        tokio_uring::spawn(send_answers(Rc::clone(&shared)));
        tokio_uring::spawn(receive(Rc::clone(&shared))).await.expect("receiving doesn't panic");
        let storage = shared.storage.borrow();
        assert_eq!(storage.ring.in_flight(), 0);
        Ok(storage.plans)
    })
}

/// The first append of a turn wakes it; whoever is ready has its turn before the plan is made.
async fn flush_turns(shared: Rc<Shared>) {
    loop {
        shared.flush.notified().await;
        tokio::task::yield_now().await;
        shared.storage.borrow_mut().flush().expect("the storage takes the plan");
        shared.wake();
    }
}

async fn complete_plans(shared: Rc<Shared>, completions: AsyncFd<OwnedFd>) {
    loop {
        let mut ready = completions.readable().await.expect("the runtime lives");
        ready.clear_ready();
        shared.storage.borrow_mut().complete();
        shared.wake();
    }
}

async fn receive(shared: Rc<Shared>) {
    let mut buffer = BytesMut::with_capacity(RECEIVE_BYTES);
    loop {
        while let Some(frame) = next_frame(&mut buffer) {
            if shared.storage.borrow_mut().append(frame) {
                shared.flush.notify_one();
            }
        }
        make_room(&mut buffer, RECEIVE_BYTES);
        let filled = buffer.len();
        let (result, slice) = shared.stream.read(buffer.slice(filled..)).await;
        buffer = slice.into_inner();
        if matches!(result, Ok(0) | Err(_)) {
            return;
        }
    }
}

/// Length of the frame at the start of the buffer, its length field included.
fn frame_bytes(buffer: &[u8]) -> Option<usize> {
    let length = buffer.first_chunk::<LENGTH_BYTES>()?;
    let rest = usize::try_from(u32::from_be_bytes(*length)).expect("usize is 64 bits");
    Some(LENGTH_BYTES + rest)
}

fn next_frame(buffer: &mut BytesMut) -> Option<Bytes> {
    let total = frame_bytes(buffer)?;
    (buffer.len() >= total).then(|| buffer.split_to(total).freeze())
}

/// Leaves room for the rest of a known frame, or for a good part of a receive. What has arrived of
/// a frame moves with it into the new buffer.
fn make_room(buffer: &mut BytesMut, receive_bytes: usize) {
    let rest = frame_bytes(buffer).map_or(0, |total| total - buffer.len());
    if buffer.capacity() - buffer.len() >= rest.max(receive_bytes / 4) {
        return;
    }
    let wanted = receive_bytes.max(buffer.len() + rest);
    let mut roomy = BytesMut::with_capacity(wanted);
    roomy.extend_from_slice(buffer);
    *buffer = roomy;
}

/// Sends all answers that are due in one go.
async fn send_answers(shared: Rc<Shared>) {
    loop {
        shared.answer.notified().await;
        let count = std::mem::take(&mut shared.storage.borrow_mut().answers_due);
        let answers = vec![0_u8; count * ANSWER_BYTES];
        if shared.stream.write_all(answers).await.0.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_cut_where_their_length_says() {
        let mut buffer = BytesMut::from(&b"\0\0\0\x03abc\0\0\0\x02d"[..]);
        assert_eq!(next_frame(&mut buffer).as_deref(), Some(&b"\0\0\0\x03abc"[..]));
        assert_eq!(next_frame(&mut buffer), None);
        make_room(&mut buffer, 4);
        assert_eq!(&buffer[..], b"\0\0\0\x02d");
        assert!(buffer.capacity() > buffer.len());
        buffer.extend_from_slice(b"e");
        assert_eq!(next_frame(&mut buffer).as_deref(), Some(&b"\0\0\0\x02de"[..]));
        assert_eq!(next_frame(&mut buffer), None);
    }
}
