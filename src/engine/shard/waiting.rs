//! Requests that are not due yet: acknowledgements that wait for their offset, and fetches that
//! wait for more.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::task::Waker;

use tokio::sync::Notify;

use crate::log::ReadLimit;
use crate::units::Offset;

/// The tasks that wait on one partition's high watermark.
#[derive(Default)]
pub struct Waiting {
    /// Acknowledgements; their offsets rise, since appends are waited for in their order, so the
    /// front is due first. A late-comer with a lower offset is put where it belongs.
    acks: VecDeque<(Offset, Waker)>,
    /// Tasks that wait until a batch is stored, committed or not, in the order of their offsets.
    stores: VecDeque<(Offset, Waker)>,
    /// Fetches by place; whatever moves the watermark wakes those that it passes.
    readers: Readers,
    /// Followers' fetches by place. They wait until more batches are stored.
    followers: Readers,
    places: u64,
    /// The wait of this place and of all earlier ones is over, whatever has moved.
    interrupted: u64,
}

/// How a reader is woken.
pub enum Wakeup {
    Task(Waker),
    /// The signal that all partitions of a [`Watch`](super::Watch) share.
    Watch(Rc<Notify>),
}

/// Readers by place. One is stored inline, so that a partition's only reader needs no heap.
#[derive(Default)]
struct Readers {
    inline: Option<Reader>,
    others: BTreeMap<u64, Reader>,
}

struct Reader {
    place: u64,
    beyond: Offset,
    wakeup: Wakeup,
}

impl Waiting {
    /// Wakes `waker` once the high watermark is `due` or more.
    pub fn for_ack(&mut self, due: Offset, waker: &Waker) {
        insert(&mut self.acks, due, waker);
    }

    /// Wakes `waker` once the batches before `due` are stored.
    pub fn for_store(&mut self, due: Offset, waker: &Waker) {
        insert(&mut self.stores, due, waker);
    }

    /// Wakes those for whom enough is stored. `end` is asked only if anybody waits.
    pub fn release_stored(&mut self, end: impl FnOnce() -> Offset) {
        if !(self.stores.is_empty() && self.followers.is_empty()) {
            let end = end();
            wake_due(&mut self.stores, end);
            wake_passed(&mut self.followers, end);
        }
    }

    /// Takes back a [`Waiting::for_ack`] whose producer has given up. The high watermark may stand
    /// still for long, while producers try again and again.
    pub fn forget_ack(&mut self, due: Offset, waker: &Waker) {
        let first = self.acks.partition_point(|(other, _)| *other < due);
        let mut same = self.acks.range(first..).take_while(|(other, _)| *other == due);
        if let Some(at) = same.position(|(_, other)| other.will_wake(waker)) {
            self.acks.remove(first + at);
        }
    }

    /// A place for one reader.
    pub fn place(&mut self) -> u64 {
        self.places += 1;
        self.places
    }

    /// Wakes a reader once the limit is beyond an offset; a place holds one reader.
    pub fn for_more(
        &mut self,
        place: u64,
        limit: ReadLimit,
        beyond: Offset,
        wakeup: impl Into<Wakeup>,
    ) {
        let readers = match limit {
            ReadLimit::HighWatermark => &mut self.readers,
            ReadLimit::Stored => &mut self.followers,
        };
        readers.insert(Reader { place, beyond, wakeup: wakeup.into() });
    }

    /// Whether the reader of this place has yet to be woken.
    pub fn has_reader(&self, place: u64) -> bool {
        self.readers.has(place) || self.followers.has(place)
    }

    /// Ends the waits of all readers: the partition has another leader or epoch.
    pub fn interrupt_readers(&mut self) {
        self.interrupted = self.places;
        wake_passed(&mut self.readers, Offset::MAX);
        wake_passed(&mut self.followers, Offset::MAX);
    }

    pub fn is_interrupted(&self, place: u64) -> bool {
        place <= self.interrupted
    }

    /// The reader of this place waits no longer: a long poll may have timed out.
    pub fn forget(&mut self, place: u64) {
        self.readers.remove(place).or_else(|| self.followers.remove(place));
    }

    /// The high watermark is now `end`: wakes everything that is due.
    pub fn release(&mut self, end: Offset) {
        wake_due(&mut self.acks, end);
        wake_passed(&mut self.readers, end);
    }

    /// Wakes everything: the partition went offline, and each must look for itself.
    pub fn release_all(&mut self) {
        self.acks.drain(..).chain(self.stores.drain(..)).for_each(|(_, waker)| waker.wake());
        self.readers.wake_if(|_| true);
        wake_passed(&mut self.followers, Offset::MAX);
    }
}

impl From<&Waker> for Wakeup {
    fn from(waker: &Waker) -> Wakeup {
        Wakeup::Task(waker.clone())
    }
}

impl Readers {
    fn is_empty(&self) -> bool {
        self.inline.is_none() && self.others.is_empty()
    }

    fn has(&self, place: u64) -> bool {
        self.inline.as_ref().is_some_and(|it| it.place == place) || self.others.contains_key(&place)
    }

    fn insert(&mut self, reader: Reader) {
        self.remove(reader.place);
        if self.inline.is_none() {
            self.inline = Some(reader);
        } else {
            self.others.insert(reader.place, reader);
        }
    }

    fn remove(&mut self, place: u64) -> Option<Reader> {
        self.inline.take_if(|it| it.place == place).or_else(|| self.others.remove(&place))
    }

    /// Wakes and removes the readers that are due.
    fn wake_if(&mut self, is_due: impl Fn(&Reader) -> bool) {
        let wake = |reader: &Reader| {
            let is_woken = is_due(reader);
            if is_woken {
                match &reader.wakeup {
                    Wakeup::Task(waker) => waker.wake_by_ref(),
                    Wakeup::Watch(signal) => signal.notify_one(),
                }
            }
            is_woken
        };
        self.inline.take_if(|reader| wake(reader));
        if !self.others.is_empty() {
            self.others.retain(|_, reader| !wake(reader));
        }
    }
}

fn insert(queue: &mut VecDeque<(Offset, Waker)>, due: Offset, waker: &Waker) {
    let at = queue.partition_point(|(other, _)| *other <= due);
    queue.insert(at, (due, waker.clone()));
}

fn wake_passed(readers: &mut Readers, end: Offset) {
    readers.wake_if(|reader| reader.beyond < end);
}

fn wake_due(queue: &mut VecDeque<(Offset, Waker)>, end: Offset) {
    while queue.front().is_some_and(|(due, _)| *due <= end) {
        if let Some((_, waker)) = queue.pop_front() {
            waker.wake();
        }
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
        let place = waiting.place();
        let gone = waiting.place();
        for place in [place, place, gone] {
            waiting.for_more(place, ReadLimit::HighWatermark, Offset(3), &reader_waker);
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
