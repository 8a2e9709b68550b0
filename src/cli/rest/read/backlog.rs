//! Turns fetched batches into *pieces*: the chunks in which a response body is produced.
//!
//! A cursor moves only past records that are in a piece or are filtered out. So the backlog can be
//! dropped at any time and fetched again, and a step that fails can be repeated.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

use super::output::Output;
use super::progress::{Cursor, Progress};
use super::refusal;
use super::shape::Shape;
use crate::client::{Aborted, Batches, Client, Fetched, last_offset};
use crate::format::batch::{BatchHeader, Codec, HEADER_BYTES};
use crate::format::legacy;
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::query::bounds::is_in_period;
use crate::query::record_json::Located;
use crate::rest::error::RestError;
use crate::rest::{Caller, Gateway, Reservation};
use crate::units::byte_count;

/// A piece ends with the record that takes it to this size.
const PIECE_BYTES: usize = 128 << 10;
/// The most bytes of batches that are decoded for one piece, so that other requests get the thread.
const WORK_BYTES: usize = 1 << 20;
/// The first guess at a batch's decompressed size is this many times its size; each further guess
/// is this many times the one before.
const GUESS_FACTOR: usize = 8;
/// The copies of a legacy message set that exist at once: decompressed, parsed and in format 2.
const OLD_COPIES: usize = 4;

/// The values that stay the same throughout one read request.
#[derive(Clone)]
pub struct Context {
    pub gateway: Gateway,
    pub caller: Caller,
    pub topic: String,
    pub shape: Shape,
}

impl Context {
    /// Returns the caller's Kafka client. Fails if the client could not log in at every leader.
    pub async fn client(&self) -> Result<Client, RestError> {
        self.caller.check_reach()?;
        self.caller.client().await
    }
}

#[derive(Default)]
pub struct Backlog {
    parts: VecDeque<Part>,
    /// The batch that is being read. It belongs to the first part.
    open: Option<Open>,
    /// The reservation for the Fetch response that the parts point into.
    _held: Option<Reservation>,
}

/// The batches of one partition.
struct Part {
    /// The partition's index among the cursors.
    place: usize,
    aborted: Aborted,
    records: Bytes,
}

/// The unread records of a batch, decompressed.
struct Open {
    /// The batch's header, with `record_count` reduced to the records left in `payload`.
    header: BatchHeader,
    payload: Bytes,
    _held: Option<Reservation>,
}

impl Backlog {
    pub fn new(fetched: Vec<Fetched>, progress: &Progress, held: Reservation) -> Backlog {
        let part = |one: Fetched| {
            let place = progress.place(one.partition).filter(|_| !one.records.is_empty())?;
            Some(Part { place, aborted: Aborted::new(&one.aborted), records: one.records })
        };
        let parts: VecDeque<Part> = fetched.into_iter().filter_map(part).collect();
        Backlog { _held: (!parts.is_empty()).then_some(held), parts, open: None }
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Renders the next piece, which may be empty. If records precede an error, they are returned
    /// first, and the next call meets the error again.
    pub fn piece(
        &mut self,
        context: &Context,
        progress: &mut Progress,
    ) -> Result<Bytes, RestError> {
        let mut out = Output::new(&context.gateway)?;
        let mut work = 0;
        let left = progress.left;
        while out.size() < PIECE_BYTES && work < WORK_BYTES && 0 < progress.left {
            let Some(part) = self.parts.front_mut() else { break };
            let step = match self.open.take() {
                Some(mut open) => {
                    let written = open.write(context, progress, part.place, &mut out);
                    self.open = (written.is_err() || 0 < open.header.record_count).then_some(open);
                    written
                }
                None if part.records.is_empty() || progress.cursors[part.place].is_done() => {
                    self.parts.pop_front();
                    Ok(())
                }
                None => part.open_next(context, progress).map(|open| {
                    work += open.as_ref().map_or(0, |it| it.payload.len());
                    self.open = open;
                }),
            };
            match step {
                Ok(()) => {}
                Err(error) if out.size() == 0 => return Err(error),
                Err(_) => break,
            }
        }
        if self.is_empty() {
            *self = Backlog::default();
        }
        if context.shape != Shape::Marks {
            context.gateway.count_read(left - progress.left);
        }
        Ok(out.freeze())
    }
}

impl Part {
    /// Checks and decompresses the next batch. Returns `None` for a control batch, an aborted
    /// batch, or the end of the part.
    fn open_next(
        &mut self,
        context: &Context,
        progress: &mut Progress,
    ) -> Result<Option<Open>, RestError> {
        let cursor = progress.cursors[self.place];
        let Some(batch) = Batches::new(&self.records).next() else {
            self.records.clear();
            return Ok(None);
        };
        let (header, bytes) =
            batch.map_err(|why| refusal::unreadable(cursor, cursor.next, &why))?;
        let bytes = self.records.slice_ref(bytes);
        let unreadable = |why: String| refusal::unreadable(cursor, last_offset(&header), &why);
        stored::check_crc(&header, &bytes).map_err(|why| unreadable(why.to_string()))?;
        let open = if self.aborted.is_hidden(&header) {
            pass_batch(&mut progress.cursors[self.place], &header);
            None
        } else {
            Some(Open::unpack(&context.gateway, &header, &bytes, unreadable)?)
        };
        self.records.advance(bytes.len());
        Ok(open)
    }
}

impl Open {
    fn unpack(
        gateway: &Gateway,
        header: &BatchHeader,
        bytes: &Bytes,
        unreadable: impl Fn(String) -> RestError,
    ) -> Result<Open, RestError> {
        let is_old = legacy::is_at(bytes);
        if !is_old && header.codec() == Ok(Codec::None) {
            return Ok(Open { header: *header, payload: bytes.slice(HEADER_BYTES..), _held: None });
        }
        let most = gateway.limits.decoded_bytes_max;
        let mut guess = bytes.len();
        loop {
            guess = guess.saturating_mul(GUESS_FACTOR).min(most);
            let mut held = gateway.reserve(if is_old { guess * OLD_COPIES } else { guess })?;
            match stored::unpack(header, bytes, byte_count(guess)) {
                Ok((header, payload)) => {
                    let payload = payload.into_owned().into_boxed_slice();
                    held.shrink(held.bytes().saturating_sub(payload.len()));
                    return Ok(Open { header, payload: payload.into(), _held: Some(held) });
                }
                Err(why) if why.exceeded_limit().is_some() && guess < most => {}
                Err(why) if why.exceeded_limit().is_some() => {
                    return Err(unreadable(format!("{why} (uringlog.rest.decoded.bytes.max)")));
                }
                Err(why) => return Err(unreadable(why.to_string())),
            }
        }
    }

    /// Writes wanted records until the piece is full, the limit is reached or the batch is over.
    fn write(
        &mut self,
        context: &Context,
        progress: &mut Progress,
        place: usize,
        out: &mut Output,
    ) -> Result<(), RestError> {
        let payload = self.payload.clone();
        let mut records = RecordsIter::new(&self.header, &payload);
        while let Some(record) = records.next() {
            let cursor = progress.cursors[place];
            let last = last_offset(&self.header);
            let record = record.map_err(|why| refusal::unreadable(cursor, last, &why))?;
            let offset = self.header.base_offset.saturating_add(i64::from(record.offset_delta));
            if (cursor.next..cursor.end).contains(&offset) {
                progress.cursors[place].next = offset + 1;
                if is_in_period(record.timestamp.0, progress.since, progress.before) {
                    let shape = context.shape;
                    let topic = context.topic.as_str();
                    let one = Located { topic, partition: cursor.partition, offset, record };
                    let written = shape.check(&one);
                    let written =
                        written.and_then(|()| out.add(|it| shape.write(it, &one, progress)));
                    if let Err(error) = written {
                        progress.cursors[place] = cursor;
                        return Err(error);
                    }
                    progress.left -= 1;
                }
            }
            self.header.record_count -= 1;
            self.payload.advance(self.payload.len() - records.bytes_left());
            let is_full = PIECE_BYTES <= out.size() || progress.left == 0;
            if is_full && 0 < self.header.record_count {
                return Ok(());
            }
        }
        pass_batch(&mut progress.cursors[place], &self.header);
        Ok(())
    }
}

/// Moves a cursor to the end of a batch, whose last records compaction may have removed.
fn pass_batch(cursor: &mut Cursor, header: &BatchHeader) {
    cursor.next = cursor.next.max(last_offset(header).saturating_add(1).min(cursor.end));
}
