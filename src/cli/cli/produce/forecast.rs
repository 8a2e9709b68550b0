//! Counts the [expiring](crate::ingest::expiry) records of a load, by following how the window will
//! put them into batches.
//!
//! Records without a key rotate through the partitions as batches fill, which cannot be foreseen.
//! So the late ones among them, and the first current one, are *pinned* to one partition.

use crate::client::partition_of_key;
use crate::format::batch::HEADER_BYTES;
use crate::format::record::NewRecord;
use crate::ingest::expiry::Outlook;
use crate::units::Timestamp;

pub(super) struct Forecast {
    /// The time before which a record is late.
    pub cutoff: Timestamp,
    pub outlook: Outlook,
    batch_bytes: usize,
    /// One entry for each slot of the window. It is `None` once the partition has a current record.
    first_batches: Vec<Option<FirstBatch>>,
    /// The number of partitions without a current record.
    unsafe_count: usize,
    /// The slot for pinned records; `None` if every partition had a current record before the load.
    pinned_slot: Option<usize>,
    /// Whether the next current record without a key is pinned.
    pins_current: bool,
}

/// The late records with which a partition begins. They are safe if a current record still fits
/// into their batch.
#[derive(Clone, Copy)]
struct FirstBatch {
    records: u64,
    /// An upper bound for the size of the batch, which is `usize::MAX` after it was sent.
    bytes: usize,
}

impl Forecast {
    /// Begins with `slots` empty partitions. `keyless_slot` is the window's first choice.
    pub(super) fn new(
        cutoff: Timestamp,
        slots: usize,
        keyless_slot: usize,
        batch_bytes: usize,
    ) -> Forecast {
        Forecast {
            cutoff,
            outlook: Outlook::default(),
            batch_bytes,
            first_batches: vec![Some(FirstBatch { records: 0, bytes: HEADER_BYTES }); slots],
            unsafe_count: slots,
            pinned_slot: Some(keyless_slot),
            pins_current: true,
        }
    }

    /// Whether no record is expiring, and no further record can be.
    pub(super) fn is_safe(&self) -> bool {
        self.unsafe_count == 0 && self.outlook.expiring == 0
    }

    /// Takes note of the slots whose partitions have a current record already. Call this before
    /// the first late record is added.
    pub(super) fn mark_safe(&mut self, slots: &[usize]) {
        for &slot in slots {
            if self.first_batches[slot].take().is_some() {
                self.unsafe_count -= 1;
            }
        }
        if self.unsafe_count == 0 {
            self.pinned_slot = None;
        } else if let Some(&slot) = slots.first() {
            self.pinned_slot = Some(slot);
            self.pins_current = false;
        }
    }

    /// Adds the load's next record, unless `is_valid` denies it. That check is made only for a
    /// record that matters. Returns whether the record was added.
    pub(super) fn add(&mut self, record: &NewRecord<'_>, is_valid: impl FnOnce() -> bool) -> bool {
        let slot = match record.key {
            Some(key) => partition_of_key(key, self.first_batches.len()),
            None => self.pinned_slot.unwrap_or_default(),
        };
        let record_bytes = record.bytes_max();
        // The window sends all open batches before a record that fills a batch.
        if self.batch_bytes < record_bytes {
            self.flush();
        }
        if let Some(batch) = &mut self.first_batches[slot] {
            if !is_valid() {
                return false;
            }
            batch.bytes = batch.bytes.saturating_add(record_bytes);
            if record.timestamp < self.cutoff {
                batch.records += 1;
                self.outlook.expiring += 1;
            } else {
                if batch.bytes <= self.batch_bytes {
                    self.outlook.expiring -= batch.records;
                }
                self.first_batches[slot] = None;
                self.unsafe_count -= 1;
            }
        }
        self.outlook.records += 1;
        true
    }

    /// Takes note that the window may send its open batches here.
    pub(super) fn flush(&mut self) {
        for batch in self.first_batches.iter_mut().flatten().filter(|batch| 0 < batch.records) {
            batch.bytes = usize::MAX;
        }
    }

    /// Returns the slot that a record must go to, or `None` if the window may choose. Call this for
    /// each record that is given to the window.
    pub(super) fn pin(&mut self, record: &NewRecord<'_>) -> Option<usize> {
        if record.key.is_some() {
            return None;
        }
        let is_pinned = record.timestamp < self.cutoff || std::mem::take(&mut self.pins_current);
        if is_pinned { self.pinned_slot } else { None }
    }
}
