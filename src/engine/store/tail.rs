//! Following a log: a stream of its records that waits at the end for more, or ends with a range.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use futures_core::Stream;

use super::decode::{Chunk, Undecodable};
use super::pending::block_on;
use super::read::{Fetch, undecodable};
use super::resumption::Resumptions;
use super::{Error, Log, Pending, StoredRecord};
use crate::units::u64_of;

/// A follower holds two chunks of at most this size, or one larger batch.
const CHUNK_BYTES_MAX: u64 = 256 << 10;

/// The records of a log from some offset on; made by [`Log::follow`] and [`Log::range`]. It holds
/// at most 1 MiB, or one batch.
///
/// After [`Error::Damaged`] the stream continues past the damage. Any other error is its last item.
/// When the store closes, the stream ends, with [`Error::Closed`] if records remain unread.
#[must_use = "a stream does nothing unless it is read"]
pub struct Tail {
    log: Log,
    /// The records that were read but not yet returned.
    chunk: Chunk,
    /// The read of the next chunk, which may run while the caller works on this one.
    pending_read: Option<Pending<Chunk>>,
    /// The offset at which the stream ends. An error sets it to 0.
    end: Option<u64>,
    /// The offset of the last batch that did not decode.
    suspect: Option<u64>,
    /// Whether the current chunk ends with a batch.
    follows_batch: bool,
    /// The number of the log's cuts that the stream has taken into account.
    cuts: u64,
    /// Whether the stream moves on with the log's start, which it does until its first item.
    seeks_start: bool,
    /// Whether the stream has yet to look for the note of an earlier one.
    may_resume: bool,
    /// Whether the reader has got a record, from this stream or from one that it resumes.
    has_records: bool,
    resumptions: Arc<Resumptions>,
}

/// The place at which a stream begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Beginning {
    At(u64),
    Start,
}

impl Tail {
    /// A stream with an `end` does not go beyond the log's present end either.
    pub(super) fn new(log: &Log, beginning: Beginning, end: Option<u64>) -> Tail {
        let cuts = log.cuts().count();
        let from = match beginning {
            Beginning::At(from) => from,
            Beginning::Start => log.start(),
        };
        // A range that begins beyond the log's end keeps one offset, whose read fails.
        let log_end = log.end();
        let is_beyond_log = log_end < from && beginning != Beginning::Start;
        let last_end = if is_beyond_log { from.saturating_add(1) } else { log_end };

        let mut tail = Tail {
            log: log.clone(),
            chunk: Chunk::empty(from),
            pending_read: None,
            end: end.map(|end| end.min(last_end)),
            suspect: None,
            follows_batch: false,
            cuts,
            seeks_start: beginning == Beginning::Start,
            may_resume: beginning != Beginning::Start,
            has_records: false,
            resumptions: log.resumptions().clone(),
        };
        tail.begin_read();
        tail
    }

    /// Waits for the next record. No record is lost if this future is dropped.
    pub async fn next(&mut self) -> Option<Result<StoredRecord, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Turns the stream into an iterator that blocks while it waits. On one of the store's own
    /// threads it ends with [`Error::WouldDeadlock`] instead.
    pub fn blocking(mut self) -> impl Iterator<Item = Result<StoredRecord, Error>> + Send {
        // Most records are ready, and need no waker.
        std::iter::from_fn(move || {
            match Pin::new(&mut self).poll_next(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(item) => item,
                Poll::Pending if self.log.liveness().threads.is_current() => {
                    self.fail(&Error::WouldDeadlock);
                    Some(Err(Error::WouldDeadlock))
                }
                Poll::Pending => block_on(self.next()),
            }
        })
    }

    fn is_beyond_end(&self, offset: u64) -> bool {
        self.end.is_some_and(|end| end <= offset)
    }

    /// Asks for the chunk after the current one, if there is room for it.
    fn begin_read(&mut self) {
        let from = self.chunk.end;
        let held_bytes = u64_of(self.chunk.batches.len());
        if self.is_beyond_end(from) || CHUNK_BYTES_MAX < held_bytes {
            return;
        }
        let is_suspect = self.suspect == Some(from);
        let fetch = Fetch {
            from,
            bytes_max: CHUNK_BYTES_MAX,
            at_least_one: held_bytes == 0,
            is_suspect,
            follows_batch: self.follows_batch,
        };
        let cuts = self.cuts;
        self.pending_read = Some(self.log.call(async move |log| log.next_chunk(fetch, cuts).await));
    }

    /// Drops what was read ahead, and goes on at this offset.
    fn move_to(&mut self, offset: u64) {
        self.chunk = Chunk::empty(offset);
        self.follows_batch = false;
        self.pending_read = None;
    }

    /// Ends the stream, and notes where its reader should go on.
    fn fail(&mut self, error: &Error) {
        let next_offset = self.chunk.next_offset;
        let offset = match error {
            Error::Truncated { end, .. } => next_offset.min(*end),
            Error::Overtaken { start, .. } => *start,
            _ => next_offset,
        };
        // This error tells a follower to discard records, so it counts as having some.
        let is_follower = self.end.is_none();
        self.has_records |= is_follower && matches!(error, Error::Truncated { .. });
        self.leave_note(offset);
        self.move_to(0);
        self.end = Some(0);
    }

    /// Lets the stream that resumes at this offset report the cuts that this one has not seen.
    fn leave_note(&self, offset: u64) {
        // Only a truncatable log has cuts, and only a reader with records needs to hear of them.
        let is_open = self.log.liveness().check().is_ok();
        if self.has_records && is_open && self.log.options().is_truncatable {
            self.resumptions.add(offset, self.cuts, self.end.is_some());
        }
    }

    /// Takes the note of the reader's last stream, and fails if a later cut has undercut it.
    /// This waits for the first poll, because `tail = log.follow(next)` drops the old stream last.
    fn resume(&mut self) -> Result<(), Error> {
        let offset = self.chunk.next_offset;
        // In a forked child, a thread of the parent may hold the locks.
        if !std::mem::take(&mut self.may_resume) || !self.log.liveness().process.is_current() {
            return Ok(());
        }
        let Some(resumed) = self.resumptions.take(offset, self.end.is_some(), self.log.cuts())
        else {
            return Ok(());
        };
        self.has_records = true;
        resumed.missed_cut.map_or(Ok(()), |end| Err(Error::Truncated { offset, end }))
    }

    /// Takes new cuts into account, and returns whether there were any.
    fn follow_cuts(&mut self) -> Result<bool, Error> {
        let count = self.log.cuts().count();
        if count == self.cuts {
            return Ok(false);
        }
        let offset = self.chunk.next_offset;
        let known_cuts = std::mem::replace(&mut self.cuts, count);
        // A range must not go on with other records than those that it was made for.
        if let Some(end) = self.log.cuts().lowest_since(known_cuts)
            && end < self.end.unwrap_or(offset)
        {
            return Err(Error::Truncated { offset, end });
        }
        self.move_to(offset);
        Ok(true)
    }

    fn poll_record(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<StoredRecord>, Error>> {
        self.resume()?;
        while !self.is_beyond_end(self.chunk.next_offset) {
            self.follow_cuts()?;
            match self.chunk.next() {
                Ok(Some(record)) if self.is_beyond_end(record.offset) => break,
                Ok(Some(record)) => return Poll::Ready(Ok(Some(record))),
                Ok(None) => {}
                Err(Undecodable) => {
                    let offset = self.chunk.next_offset;
                    self.move_to(offset);
                    if self.suspect.replace(offset) == Some(offset) {
                        return Poll::Ready(Err(undecodable(offset)));
                    }
                }
            }

            if self.pending_read.is_none() {
                self.begin_read();
            }
            let Some(pending_read) = &mut self.pending_read else { break };
            let result = ready!(Pin::new(pending_read).poll(context));
            self.pending_read = None;
            if self.follow_cuts()? {
                continue;
            }
            self.chunk = match result {
                Err(Error::Overtaken { start, .. }) if self.seeks_start => Chunk::empty(start),
                result => result?,
            };
            self.follows_batch |= !self.chunk.batches.is_empty();
            self.begin_read();
        }
        Poll::Ready(Ok(None))
    }
}

impl Stream for Tail {
    type Item = Result<StoredRecord, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = ready!(self.poll_record(context));
        self.seeks_start = false;
        let error = match item {
            Ok(record) => {
                self.has_records |= record.is_some();
                return Poll::Ready(record.map(Ok));
            }
            Err(error) => error,
        };
        let has_had_all = self.chunk.next_offset == self.log.end();
        if let Error::Damaged { offsets } = &error {
            self.move_to(offsets.end);
        } else {
            self.fail(&error);
        }
        let is_orderly_end = error == Error::Closed && has_had_all;
        Poll::Ready((!is_orderly_end).then_some(Err(error)))
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        // A range has an end, and so has a stream that has failed and left its note.
        if self.end.is_none() {
            self.leave_note(self.chunk.next_offset);
        }
    }
}

impl fmt::Debug for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tail")
            .field("log", &self.log)
            .field("next", &self.chunk.next_offset)
            .field("end", &self.end)
            .finish_non_exhaustive()
    }
}
