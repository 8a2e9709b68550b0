//! Splices ranges of files through the shard's ring, which completes them together with the plans.

use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

use tokio::sync::oneshot;

use super::PlanRunner;
use crate::disk::FileId;
use crate::ring::{SendError, SpliceFile, SpliceRange};

/// A splice in flight.
pub(super) struct Splice {
    /// Keeps the target open until the ring is done with it.
    _target: Rc<OwnedFd>,
    /// The source file, if it belongs to this shard. It is held open until the splice ends.
    held_file: Option<FileId>,
    outcome: oneshot::Sender<Result<(), SendError>>,
}

impl PlanRunner {
    /// Starts a splice of a file's bytes to `target`. Returns `None` if there is no ring, no large
    /// pipe, or no room for another open file.
    pub(crate) fn splice(
        &self,
        range: SpliceRange,
        target: &Rc<OwnedFd>,
    ) -> Option<oneshot::Receiver<Result<(), SendError>>> {
        let mut storage = self.storage.borrow_mut();
        let held_file = match range.file {
            SpliceFile::Own(file) => Some(file),
            SpliceFile::Lent(_) => None,
        };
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
        let splice = Splice { _target: target.clone(), held_file, outcome: sender };
        self.splices.borrow_mut().insert(token, splice);

        let ring = storage.below().ring().expect("it has pipes");
        ring.send_range(range, target.as_fd(), token);
        drop(storage);
        // Reaping starts the splice, and completes it if its bytes are in memory.
        self.reap();
        Some(receiver)
    }

    /// Completes one finished splice. Returns whether there was one.
    pub(super) fn reap_splice(&self) -> bool {
        let sent = self.ring().and_then(|mut ring| ring.reap_send());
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
