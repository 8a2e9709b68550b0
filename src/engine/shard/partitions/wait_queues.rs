//! The tasks that wait on one partition: producers that wait for an acknowledgement, and fetches
//! that wait for more records.
//!
//! Each waiting fetch has a *place*: a serial number that identifies its wait on this partition.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::task::Waker;

use tokio::sync::Notify;

use crate::log::ReadLimit;
use crate::units::Offset;

/// The tasks that wait for a partition's high watermark, or for the end of its stored batches. A
/// batch is *stored* when it is as durable as the mode promises, whether or not it is committed.
#[derive(Default)]
pub struct Waiting {
    /// The writers that wait for the high watermark.
    acks: WriterQueue,
    /// The writers that wait until their batch is stored.
    stores: WriterQueue,
    /// The fetches of consumers, which wait for the high watermark.
    consumers: Readers,
    /// The fetches of followers, which wait until more batches are stored.
    followers: Readers,
    /// The place that was given out last.
    last_place: u64,
    /// The waits of this place and of all earlier ones are over, even if no offset has moved.
    interrupted_through: u64,
}

/// The means by which a reader is woken.
pub enum Wakeup {
    /// The waker of a task that waits on this partition alone.
    Task(Waker),
    /// The signal that all partitions of a `Watch` share.
    Watch(Rc<Notify>),
}

/// Writers in the order of their offsets, so the front is due first. Appends are usually awaited in
/// their order, so a new writer mostly goes to the back.
#[derive(Default)]
struct WriterQueue {
    writers: VecDeque<Writer>,
}

/// A task that waits for a batch that it has appended.
struct Writer {
    /// The offset after the batch.
    due: Offset,
    waker: Waker,
}

/// Readers by place. One is stored inline, so that a partition's only reader needs no allocation.
#[derive(Default)]
struct Readers {
    inline: Option<QueuedReader>,
    others: BTreeMap<u64, QueuedReader>,
}

struct QueuedReader {
    place: u64,
    /// The reader is woken when the readable end of the log exceeds this offset.
    beyond: Offset,
    wakeup: Wakeup,
}

impl Waiting {
    /// Wakes `waker` once the high watermark is `due` or more.
    pub fn for_ack(&mut self, due: Offset, waker: &Waker) {
        self.acks.insert(due, waker);
    }

    /// Wakes `waker` once the batches before `due` are stored.
    pub fn for_store(&mut self, due: Offset, waker: &Waker) {
        self.stores.insert(due, waker);
    }

    /// Wakes the tasks whose batches are stored now. `stored_end` is called only if a task waits.
    pub fn release_stored(&mut self, stored_end: impl FnOnce() -> Offset) {
        if self.stores.is_empty() && self.followers.is_empty() {
            return;
        }
        let end = stored_end();
        self.stores.wake_due(end);
        self.followers.wake_before(end);
    }

    /// Cancels a [`Waiting::for_ack`] whose producer has given up. Otherwise the queue would grow
    /// while the high watermark stands still and producers retry.
    pub fn forget_ack(&mut self, due: Offset, waker: &Waker) {
        self.acks.remove(due, waker);
    }

    /// Returns a new place for a reader.
    pub fn new_place(&mut self) -> u64 {
        self.last_place += 1;
        self.last_place
    }

    /// Wakes a reader once `limit` exceeds the offset `beyond`. This replaces an earlier request
    /// with the same place.
    pub fn wake_beyond(
        &mut self,
        place: u64,
        limit: ReadLimit,
        beyond: Offset,
        wakeup: impl Into<Wakeup>,
    ) {
        let readers = match limit {
            ReadLimit::HighWatermark => &mut self.consumers,
            ReadLimit::Stored => &mut self.followers,
        };
        readers.insert(QueuedReader { place, beyond, wakeup: wakeup.into() });
    }

    /// Whether the reader of this place has yet to be woken.
    pub fn has_reader(&self, place: u64) -> bool {
        self.consumers.contains(place) || self.followers.contains(place)
    }

    /// Ends the waits of all readers, because the partition has another leader or epoch.
    pub fn interrupt_readers(&mut self) {
        self.interrupted_through = self.last_place;
        self.consumers.wake_before(Offset::MAX);
        self.followers.wake_before(Offset::MAX);
    }

    /// Whether [`Waiting::interrupt_readers`] was called after this place was given out.
    pub fn is_interrupted(&self, place: u64) -> bool {
        place <= self.interrupted_through
    }

    /// Removes the reader of this place, for example because its long poll has timed out.
    pub fn forget(&mut self, place: u64) {
        let consumer = self.consumers.remove(place);
        if consumer.is_none() {
            self.followers.remove(place);
        }
    }

    /// Wakes the writers and consumers that a new high watermark has made due.
    pub fn release(&mut self, high_watermark: Offset) {
        self.acks.wake_due(high_watermark);
        self.consumers.wake_before(high_watermark);
    }

    /// Wakes all tasks, for example because the partition has stopped serving. Each task then
    /// checks its own outcome.
    pub fn release_all(&mut self) {
        self.acks.wake_all();
        self.stores.wake_all();
        self.consumers.wake_if(|_| true);
        self.followers.wake_before(Offset::MAX);
    }
}

impl From<&Waker> for Wakeup {
    fn from(waker: &Waker) -> Wakeup {
        Wakeup::Task(waker.clone())
    }
}

impl Wakeup {
    fn wake(&self) {
        match self {
            Wakeup::Task(waker) => waker.wake_by_ref(),
            Wakeup::Watch(signal) => signal.notify_one(),
        }
    }
}

impl WriterQueue {
    fn is_empty(&self) -> bool {
        self.writers.is_empty()
    }

    fn insert(&mut self, due: Offset, waker: &Waker) {
        let index = self.writers.partition_point(|writer| writer.due <= due);
        self.writers.insert(index, Writer { due, waker: waker.clone() });
    }

    fn remove(&mut self, due: Offset, waker: &Waker) {
        let first = self.writers.partition_point(|writer| writer.due < due);
        let mut candidates = self.writers.range(first..).take_while(|writer| writer.due == due);
        if let Some(distance) = candidates.position(|writer| writer.waker.will_wake(waker)) {
            self.writers.remove(first + distance);
        }
    }

    /// Wakes and removes the writers whose batches end at or before `end`.
    fn wake_due(&mut self, end: Offset) {
        while self.writers.front().is_some_and(|writer| writer.due <= end) {
            if let Some(writer) = self.writers.pop_front() {
                writer.waker.wake();
            }
        }
    }

    fn wake_all(&mut self) {
        for writer in self.writers.drain(..) {
            writer.waker.wake();
        }
    }
}

impl Readers {
    fn is_empty(&self) -> bool {
        self.inline.is_none() && self.others.is_empty()
    }

    fn contains(&self, place: u64) -> bool {
        let is_inline = self.inline.as_ref().is_some_and(|reader| reader.place == place);
        is_inline || self.others.contains_key(&place)
    }

    fn insert(&mut self, reader: QueuedReader) {
        self.remove(reader.place);
        if self.inline.is_none() {
            self.inline = Some(reader);
        } else {
            self.others.insert(reader.place, reader);
        }
    }

    fn remove(&mut self, place: u64) -> Option<QueuedReader> {
        if let Some(reader) = self.inline.take_if(|reader| reader.place == place) {
            return Some(reader);
        }
        self.others.remove(&place)
    }

    /// Wakes and removes the readers that wait at an offset before `end`.
    fn wake_before(&mut self, end: Offset) {
        self.wake_if(|reader| reader.beyond < end);
    }

    /// Wakes and removes the readers that are due.
    fn wake_if(&mut self, is_due: impl Fn(&QueuedReader) -> bool) {
        if let Some(reader) = self.inline.take_if(|reader| is_due(reader)) {
            reader.wakeup.wake();
        }
        if self.others.is_empty() {
            return;
        }
        self.others.retain(|_, reader| {
            if !is_due(reader) {
                return true;
            }
            reader.wakeup.wake();
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn counted() -> (Arc<Count>, Waker) {
        let count = Arc::new(Count::default());
        (count.clone(), Waker::from(count))
    }

    #[test]
    fn acks_wake_at_their_offset_and_readers_beyond_theirs() {
        let mut waiting = Waiting::default();
        let (ack, ack_waker) = counted();
        let (reader, reader_waker) = counted();
        waiting.for_ack(Offset(5), &ack_waker);
        waiting.for_ack(Offset(3), &ack_waker);
        let place = waiting.new_place();
        let gone = waiting.new_place();
        for place in [place, place, gone] {
            waiting.wake_beyond(place, ReadLimit::HighWatermark, Offset(3), &reader_waker);
        }
        waiting.forget(gone);
        waiting.release(Offset(3));
        assert_eq!(ack.0.load(Ordering::Relaxed), 1);
        assert_eq!(reader.0.load(Ordering::Relaxed), 0);
        waiting.release(Offset(4));
        assert_eq!(ack.0.load(Ordering::Relaxed), 1);
        assert_eq!(reader.0.load(Ordering::Relaxed), 1);
        waiting.release_all();
        assert_eq!(ack.0.load(Ordering::Relaxed), 2);
    }
}
