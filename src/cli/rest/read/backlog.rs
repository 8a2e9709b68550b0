//! Turns fetched batches into *pieces*: the chunks in which a response body is produced.
//!
//! A partition's [`Cursor`] moves only past records that are in a piece or are filtered out. So the
//! backlog can be dropped at any time and fetched again, and a step that fails can be repeated.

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
        self.caller.check_cluster_login()?;
        self.caller.client().await
    }
}

/// The batches of one Fetch response that have not been rendered yet.
#[derive(Default)]
pub struct Backlog {
    partitions: VecDeque<PartitionBatches>,
    /// The batch that is being read. It belongs to the first of the partitions.
    open_batch: Option<OpenBatch>,
    /// The reservation for the Fetch response that `partitions` points into.
    _reservation: Option<Reservation>,
}

/// The unread batches of one partition.
struct PartitionBatches {
    /// The partition's index in [`Progress::cursors`].
    cursor_index: usize,
    aborted: Aborted,
    records: Bytes,
}

/// The unread records of a batch, decompressed.
struct OpenBatch {
    /// The batch's header, with `record_count` reduced to the records left in `payload`.
    header: BatchHeader,
    payload: Bytes,
    /// The reservation for `payload`, unless that is a part of the Fetch response.
    _reservation: Option<Reservation>,
}

impl Backlog {
    pub fn new(responses: Vec<Fetched>, progress: &Progress, reservation: Reservation) -> Backlog {
        let mut partitions = VecDeque::new();
        for fetched in responses {
            if !fetched.records.is_empty()
                && let Some(cursor_index) = progress.cursor_index(fetched.partition)
            {
                partitions.push_back(PartitionBatches {
                    cursor_index,
                    aborted: Aborted::new(&fetched.aborted),
                    records: fetched.records,
                });
            }
        }
        if partitions.is_empty() {
            return Backlog::default();
        }
        Backlog { partitions, open_batch: None, _reservation: Some(reservation) }
    }

    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Renders the next piece, which may be empty. If records precede an error, they are returned
    /// first, and the next call meets the error again.
    pub fn piece(
        &mut self,
        context: &Context,
        progress: &mut Progress,
    ) -> Result<Bytes, RestError> {
        let mut out = Output::new(&context.gateway)?;
        let mut decoded_bytes = 0;
        let records_left_before = progress.records_left;
        while !self.is_empty() && !is_piece_over(&out, progress) && decoded_bytes < WORK_BYTES {
            match self.step(context, progress, &mut out) {
                Ok(bytes) => decoded_bytes += bytes,
                Err(error) if out.size() == 0 => return Err(error),
                Err(_) => break,
            }
        }

        if self.is_empty() {
            // This releases the reservation.
            *self = Backlog::default();
        }
        if context.shape != Shape::Marks {
            context.gateway.count_read(records_left_before - progress.records_left);
        }
        Ok(out.freeze())
    }

    /// Renders records of the open batch, or else opens the next batch or moves on to the next
    /// partition. Returns the size of the payload that this step has opened.
    fn step(
        &mut self,
        context: &Context,
        progress: &mut Progress,
        out: &mut Output,
    ) -> Result<usize, RestError> {
        let Some(partition) = self.partitions.front_mut() else { return Ok(0) };
        if let Some(batch) = &mut self.open_batch {
            batch.write(context, progress, partition.cursor_index, out)?;
            if batch.header.record_count <= 0 {
                self.open_batch = None;
            }
            return Ok(0);
        }
        if partition.records.is_empty() || progress.cursors[partition.cursor_index].is_done() {
            self.partitions.pop_front();
            return Ok(0);
        }
        self.open_batch = partition.open_next(context, progress)?;
        Ok(self.open_batch.as_ref().map_or(0, |batch| batch.payload.len()))
    }
}

impl PartitionBatches {
    /// Checks and decompresses the next batch. Returns `None` for a control batch, an aborted
    /// batch, or if no whole batch is left.
    fn open_next(
        &mut self,
        context: &Context,
        progress: &mut Progress,
    ) -> Result<Option<OpenBatch>, RestError> {
        let cursor = progress.cursors[self.cursor_index];
        let Some(batch) = Batches::new(&self.records).next() else {
            self.records.clear();
            return Ok(None);
        };
        let (header, bytes) =
            batch.map_err(|why| refusal::unreadable(cursor, cursor.next, &why))?;
        let bytes = self.records.slice_ref(bytes);
        let unreadable = |why: String| refusal::unreadable(cursor, last_offset(&header), &why);
        stored::check_crc(&header, &bytes).map_err(|why| unreadable(why.to_string()))?;

        let open_batch = if self.aborted.is_hidden(&header) {
            move_past_batch(&mut progress.cursors[self.cursor_index], &header);
            None
        } else {
            Some(OpenBatch::decompress(&context.gateway, &header, &bytes, unreadable)?)
        };
        self.records.advance(bytes.len());
        Ok(open_batch)
    }
}

impl OpenBatch {
    /// Decompresses a batch, and converts it if it is a legacy message set. `unreadable` builds the
    /// error for a batch that can't be decoded.
    fn decompress(
        gateway: &Gateway,
        header: &BatchHeader,
        bytes: &Bytes,
        unreadable: impl Fn(String) -> RestError,
    ) -> Result<OpenBatch, RestError> {
        let is_legacy = legacy::is_at(bytes);
        if !is_legacy && header.codec() == Ok(Codec::None) {
            let payload = bytes.slice(HEADER_BYTES..);
            return Ok(OpenBatch { header: *header, payload, _reservation: None });
        }

        // Memory is reserved before it is used, but the decompressed size is unknown. So the size
        // is guessed, and the guess grows until the batch fits.
        let limit = gateway.limits.decoded_bytes_max;
        let copies = if is_legacy { OLD_COPIES } else { 1 };
        let mut guess = bytes.len();
        loop {
            guess = guess.saturating_mul(GUESS_FACTOR).min(limit);
            let mut reservation = gateway.reserve(guess * copies)?;
            match stored::unpack(header, bytes, byte_count(guess)) {
                Ok((header, payload)) => {
                    let payload = Bytes::from(payload.into_owned().into_boxed_slice());
                    reservation.shrink(reservation.bytes().saturating_sub(payload.len()));
                    return Ok(OpenBatch { header, payload, _reservation: Some(reservation) });
                }
                Err(why) if why.exceeded_limit().is_some() && guess < limit => {}
                Err(why) if why.exceeded_limit().is_some() => {
                    return Err(unreadable(format!("{why} (uringlog.rest.decoded.bytes.max)")));
                }
                Err(why) => return Err(unreadable(why.to_string())),
            }
        }
    }

    /// Writes requested records until the piece is full, the limit is reached or the batch is over.
    fn write(
        &mut self,
        context: &Context,
        progress: &mut Progress,
        cursor_index: usize,
        out: &mut Output,
    ) -> Result<(), RestError> {
        let payload = self.payload.clone();
        let mut records = RecordsIter::new(&self.header, &payload);
        while let Some(record) = records.next() {
            let cursor = progress.cursors[cursor_index];
            let record = record
                .map_err(|why| refusal::unreadable(cursor, last_offset(&self.header), &why))?;
            let offset = self.header.base_offset.saturating_add(i64::from(record.offset_delta));

            if (cursor.next..cursor.end).contains(&offset) {
                // The cursor moves first, because an event's id is the position after its record.
                // It moves back if the record can't be written.
                progress.cursors[cursor_index].next = offset + 1;
                if is_in_period(record.timestamp.0, progress.since, progress.before) {
                    let topic = context.topic.as_str();
                    let located = Located { topic, partition: cursor.partition, offset, record };
                    if let Err(error) = write_record(context.shape, &located, progress, out) {
                        progress.cursors[cursor_index] = cursor;
                        return Err(error);
                    }
                    progress.records_left -= 1;
                }
            }

            // The record is removed from the batch, so that the next call continues after it.
            self.header.record_count -= 1;
            self.payload.advance(self.payload.len() - records.bytes_left());
            if is_piece_over(out, progress) && 0 < self.header.record_count {
                return Ok(());
            }
        }
        move_past_batch(&mut progress.cursors[cursor_index], &self.header);
        Ok(())
    }
}

/// Whether the piece is full, or the request's limit of records is reached.
fn is_piece_over(out: &Output, progress: &Progress) -> bool {
    PIECE_BYTES <= out.size() || progress.records_left == 0
}

fn write_record(
    shape: Shape,
    located: &Located<'_>,
    progress: &Progress,
    out: &mut Output,
) -> Result<(), RestError> {
    shape.check(located)?;
    out.add(|buffer| shape.write(buffer, located, progress))
}

/// Moves a cursor to the end of a batch, whose last records compaction may have removed.
fn move_past_batch(cursor: &mut Cursor, header: &BatchHeader) {
    let batch_end = last_offset(header).saturating_add(1);
    cursor.next = cursor.next.max(batch_end.min(cursor.end));
}
