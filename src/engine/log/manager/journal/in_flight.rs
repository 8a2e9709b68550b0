//! The records in flight, and the memory that they are written from.
//!
//! The device completes records in any order, but they leave this queue in the order of their
//! numbers. A replay ends at the first missing record, so a record is worth nothing without the
//! earlier ones.

use std::collections::VecDeque;

use crate::disk::Aligned;
use crate::format::journal::BLOCK_BYTES;
use crate::log::plans::journaled::Written;

/// The most records that one journal has in flight. A producer of Kafka has as many requests.
pub const DEPTH_MAX: usize = 5;

/// One buffer holds the largest entry, and the others share the rest of 2 MiB.
const LARGE_BUFFER_BYTES_MAX: usize = (1 << 20) + (64 << 10);
const SMALL_BUFFER_BYTES_MAX: usize = 240 << 10;

/// The records that are sealed, and whose outcome the logs have not got yet.
#[derive(Debug)]
pub(super) struct InFlight {
    /// Each record, oldest first, and whether the device has completed it.
    records: VecDeque<(Written, bool)>,
    /// The buffers that no write owns, largest last.
    #[expect(clippy::vec_box, reason = "a step takes the box")]
    buffers: Vec<Box<Aligned>>,
    record_bytes_max: usize,
}

impl InFlight {
    /// Allocates the buffers for a journal of this capacity. A record takes at most a quarter.
    pub fn new(capacity: usize) -> InFlight {
        let large_bytes = LARGE_BUFFER_BYTES_MAX.min(capacity / 4 / BLOCK_BYTES * BLOCK_BYTES);
        let small_bytes = SMALL_BUFFER_BYTES_MAX.min(large_bytes / 4);
        let sizes = [small_bytes; DEPTH_MAX - 1].into_iter().chain([large_bytes]);
        InFlight {
            records: VecDeque::new(),
            buffers: sizes.map(|bytes| Box::new(Aligned::new(bytes))).collect(),
            record_bytes_max: large_bytes,
        }
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// The length of the largest buffer, which may be in use.
    pub fn record_bytes_max(&self) -> usize {
        self.record_bytes_max
    }

    /// The memory in which the next record is built.
    pub fn next_buffer(&mut self) -> &mut Aligned {
        self.buffers.last_mut().expect("each record in flight has its buffer")
    }

    pub fn take_buffer(&mut self) -> Box<Aligned> {
        self.buffers.pop().expect("each record in flight has its buffer")
    }

    pub fn return_buffer(&mut self, buffer: Box<Aligned>) {
        let index = self.buffers.partition_point(|other| other.capacity() <= buffer.capacity());
        self.buffers.insert(index, buffer);
    }

    /// Adds a record, with the outcome that it has if no write fails.
    pub fn push(&mut self, record: Written) {
        self.records.push_back((record, false));
    }

    /// Notes the device's answer for one record. A failure also fails all later records.
    pub fn complete(&mut self, sequence: u64, has_succeeded: bool) {
        for (record, is_complete) in &mut self.records {
            *is_complete |= record.sequence == sequence;
            if !has_succeeded && sequence <= record.sequence {
                record.is_durable = false;
            }
        }
    }

    /// Removes the oldest record, if the device has completed it.
    pub fn pop(&mut self) -> Option<Written> {
        let (record, _) = self.records.pop_front_if(|(_, is_complete)| *is_complete)?;
        Some(record)
    }
}
