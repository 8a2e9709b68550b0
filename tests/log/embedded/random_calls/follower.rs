//! A follower that does what the manual says, and takes its time between the steps.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use uringlog::{Error, Log, Stream, Tail};

use super::model::Entry;

pub struct Follower {
    log: Log,
    tail: Option<Tail>,
    /// The offset at which to resume. Until its first record, the follower begins at the start.
    next: Option<u64>,
    pub records: BTreeMap<u64, Entry>,
}

impl Follower {
    pub fn new(log: Log) -> Follower {
        Follower { tail: Some(log.follow(log.start())), log, next: None, records: BTreeMap::new() }
    }

    /// Drops the stream, as a timeout would. The next step resumes.
    pub fn pause(&mut self) {
        self.tail = None;
    }

    /// Takes the records that are ready, up to the first error.
    pub fn step(&mut self) {
        let from = self.next.unwrap_or(self.log.start());
        let tail = self.tail.get_or_insert_with(|| self.log.follow(from));
        let mut context = Context::from_waker(Waker::noop());
        let error = loop {
            match Pin::new(&mut *tail).poll_next(&mut context) {
                Poll::Pending => return,
                Poll::Ready(Some(Ok(record))) => {
                    self.records.insert(record.offset, Entry::of(&record));
                    self.next = Some(record.offset + 1);
                }
                Poll::Ready(item) => break item.and_then(Result::err),
            }
        };
        self.tail = None;
        match error {
            Some(Error::Overtaken { start, .. }) => self.next = self.next.and(Some(start)),
            Some(Error::Truncated { end, .. }) => {
                self.records.split_off(&end);
                self.next = self.next.and(Some(end));
            }
            Some(Error::DiskFull(_)) => {}
            other => panic!("the follower of {:?} gets {other:?}", self.log),
        }
    }
}
