//! Shares one descriptor between a library's socket and the calls that bypass the library.
//!
//! tokio-uring's stream insists on owning its descriptor, and splices and the [`super::socket_set`]
//! need an owner that they can share. A duplicate would halve the number of connections that the
//! process can have. So the stream remains the only owner, and the shared handle never closes.

use std::any::Any;
use std::cell::RefCell;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::rc::Rc;

/// A stream, and a shared handle of its descriptor. The descriptor stays open until both are gone.
pub(crate) struct SharedDescriptor<T: AsRawFd + 'static> {
    /// Both fields are `None` only during the drop.
    stream: Option<T>,
    handle: Option<Rc<OwnedFd>>,
}

/// The remains of a dropped [`SharedDescriptor`]. They keep the stream, and with it the descriptor,
/// open while the handle has other users.
struct DroppedStream {
    stream: Option<Box<dyn Any>>,
    handle: Option<Rc<OwnedFd>>,
}

thread_local! {
    /// The streams whose handles were still in use. Each drop of a [`SharedDescriptor`] on this
    /// thread closes those whose handles have become unused.
    static DROPPED_STREAMS: RefCell<Vec<DroppedStream>> = const { RefCell::new(Vec::new()) };
}

impl<T: AsRawFd + 'static> SharedDescriptor<T> {
    /// The stream must own its descriptor, and keep it open until the stream is dropped.
    pub(crate) fn new(stream: T) -> SharedDescriptor<T> {
        // SAFETY: the stream owns the descriptor. `DroppedStream` keeps the stream for as long as
        // the handle has another user, and then forgets the handle, which therefore closes nothing.
        let handle = unsafe { OwnedFd::from_raw_fd(stream.as_raw_fd()) };
        SharedDescriptor { stream: Some(stream), handle: Some(Rc::new(handle)) }
    }

    pub(crate) fn stream(&self) -> &T {
        self.stream.as_ref().expect("it is not being dropped")
    }

    pub(crate) fn handle(&self) -> &Rc<OwnedFd> {
        self.handle.as_ref().expect("it is not being dropped")
    }
}

impl<T: AsRawFd + 'static> AsRawFd for SharedDescriptor<T> {
    fn as_raw_fd(&self) -> RawFd {
        self.handle().as_raw_fd()
    }
}

impl<T: AsRawFd + 'static> Drop for SharedDescriptor<T> {
    fn drop(&mut self) {
        let stream: Box<dyn Any> = Box::new(self.stream.take());
        let dropped = DroppedStream { stream: Some(stream), handle: self.handle.take() };
        // While the thread is ending, the list may be gone. Then `dropped` is dropped at once.
        let _ = DROPPED_STREAMS.try_with(|list| {
            let mut list = list.borrow_mut();
            list.push(dropped);
            list.retain(DroppedStream::is_in_use);
        });
    }
}

impl DroppedStream {
    fn is_in_use(&self) -> bool {
        self.handle.as_ref().is_some_and(|handle| 1 < Rc::strong_count(handle))
    }
}

impl Drop for DroppedStream {
    fn drop(&mut self) {
        let Some(handle) = self.handle.take() else { return };
        match Rc::try_unwrap(handle) {
            // The stream closes the descriptor, so the handle must not close it too.
            Ok(unused_handle) => std::mem::forget(unused_handle),
            // The thread ends while the handle is in use, so the descriptor is left open.
            Err(shared_handle) => {
                std::mem::forget(shared_handle);
                std::mem::forget(self.stream.take());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn the_descriptor_is_closed_after_both_the_stream_and_the_handle() {
        let (ours, mut peer) = UnixStream::pair().expect("a pair");
        peer.set_nonblocking(true).expect("an option");
        let shared = SharedDescriptor::new(ours);
        let handle = shared.handle().clone();
        drop(shared);
        assert_eq!(peer.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
        drop(handle);
        drop(SharedDescriptor::new(UnixStream::pair().expect("a pair").0));
        peer.set_nonblocking(false).expect("an option");
        assert_eq!(peer.read(&mut [0]).ok(), Some(0));
    }
}
