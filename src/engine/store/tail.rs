//! Following a log: a stream of its records that waits at the end for more.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use super::pending::block_on;
use super::read::{self, Chunk};
use super::{Error, Log, Pending, StoredRecord};

/// The records of a log from some offset on, as they become durable; made by [`Log::follow`].
///
/// After [`Error::Damaged`] the stream continues past the damage. Any other error is its last item.
/// When the store closes, the stream ends, with [`Error::Closed`] if records remain unread.
#[derive(Debug)]
#[must_use = "a stream does nothing unless it is read"]
pub struct Tail {
    log: Log,
    /// The records that were read but not yet returned.
    records: std::vec::IntoIter<StoredRecord>,
    /// The offset after those records.
    next_offset: u64,
    /// The read from `next_offset` on, which runs while the caller works on `records`. It is `None`
    /// once the stream has ended.
    pending_read: Option<Pending<Chunk>>,
}

impl Tail {
    pub(super) fn new(log: Log, from: u64) -> Tail {
        let mut tail =
            Tail { log, records: Default::default(), next_offset: from, pending_read: None };
        tail.read_from(from);
        tail
    }

    /// Waits for the next record. No record is lost if this future is dropped.
    pub async fn next(&mut self) -> Option<Result<StoredRecord, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Turns the stream into an iterator that blocks while it waits.
    pub fn blocking(mut self) -> impl Iterator<Item = Result<StoredRecord, Error>> + Send {
        std::iter::from_fn(move || match self.records.next() {
            Some(record) => Some(Ok(record)),
            None => block_on(self.next()),
        })
    }

    fn read_from(&mut self, offset: u64) {
        self.next_offset = offset;
        let pending_read = self.log.call(async move |log| read::next_chunk(log, offset).await);
        self.pending_read = Some(pending_read);
    }
}

impl Stream for Tail {
    type Item = Result<StoredRecord, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(record) = self.records.next() {
                return Poll::Ready(Some(Ok(record)));
            }
            let Some(pending_read) = &mut self.pending_read else { return Poll::Ready(None) };
            let result = ready!(Pin::new(pending_read).poll(context));
            self.pending_read = None;

            match result {
                Ok(chunk) => {
                    self.records = chunk.records.into_iter();
                    self.read_from(chunk.next_offset);
                }
                // The caller has had every record, so the stream ends without an error.
                Err(Error::Closed) if self.next_offset == self.log.end() => {}
                Err(error) => {
                    if let Error::Damaged { offsets } = &error {
                        self.read_from(offsets.end);
                    }
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}
