//! Splices ranges of files through the shard's ring, which completes them together with the plans.

use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

use tokio::sync::oneshot;

use crate::disk::FileId;
use crate::ring::{RingDisk, SendError};
use crate::shard::core::Core;
use crate::shard::reading::ReadSlice;

/// A splice in flight.
pub(crate) struct Splice {
    /// Keeps the socket open until the ring is done with it.
    _socket: Rc<OwnedFd>,
    /// The source file, if it belongs to this shard. It is held open until the splice ends.
    held_file: Option<FileId>,
    outcome: oneshot::Sender<Result<(), SendError>>,
}

impl Core {
    /// Starts a splice of a file's bytes to a socket. Returns `None` if the bytes have to be copied
    /// instead, because there is no ring, no large pipe, or no room for another open file.
    pub fn send_slice(
        &self,
        slice: &ReadSlice,
        socket: &Rc<OwnedFd>,
    ) -> Option<oneshot::Receiver<Result<(), SendError>>> {
        let mut storage = self.storage.borrow_mut();
        let held_file = slice.pin().map(|pin| pin.file);
        if !storage.below().ring()?.has_large_pipe() {
            return None;
        }
        if let Some(file) = held_file
            && !storage.hold(file)
        {
            return None;
        }

        let token = self.read_number();
        let (sender, receiver) = oneshot::channel();
        let splice = Splice { _socket: socket.clone(), held_file, outcome: sender };
        self.splices.borrow_mut().insert(token, splice);

        let ring = storage.below().ring().expect("it has pipes");
        ring.send_range(slice.splice_range(), socket.as_fd(), token);
        drop(storage);
        // Reaping starts the splice, and completes it if its bytes are in memory.
        self.reap();
        Some(receiver)
    }

    /// Completes one finished splice. Returns whether there was one.
    pub(super) fn reap_splice(&self) -> bool {
        let sent = self.storage.borrow_mut().below().ring().and_then(RingDisk::reap_send);
        let Some(sent) = sent else { return false };
        let splice = self.splices.borrow_mut().remove(&sent.token);
        let splice = splice.expect("every splice was started here");
        if let Some(file) = splice.held_file {
            self.storage.borrow_mut().release(file);
        }
        // The connection may be gone.
        let _ = splice.outcome.send(sent.result);
        true
    }
}
