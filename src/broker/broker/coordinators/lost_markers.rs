//! Finds the transactions in an internal topic whose marker is damaged. Their offsets would stay
//! pending for ever, or share the outcome of the producer's next transaction. So the log is asked
//! how they ended.

use std::collections::BTreeMap;

use crate::format::batch::BatchHeader;
use crate::log::PartitionLog;
use crate::units::{Offset, ProducerId};

/// Tracks the open transactions in the batches that a coordinator loads.
#[derive(Default)]
pub struct LostMarkers {
    /// The offset after the last batch.
    next: Offset,
    /// The last offset of each transaction whose marker has not come yet.
    open: BTreeMap<ProducerId, Offset>,
}

/// A marker that stands in for one in a damaged range.
pub struct LostMarker {
    pub producer_id: ProducerId,
    pub commits: bool,
}

impl LostMarkers {
    /// Notes the next batch of the log.
    pub fn note_batch(&mut self, header: &BatchHeader) {
        let Some(last) = header.last_offset() else { return };
        self.next = last + 1;
        if header.is_control() {
            self.open.remove(&header.producer_id);
        } else if header.is_transactional() {
            self.open.insert(header.producer_id, last);
        }
    }

    /// Takes out the transactions to end before the batch at `base`. A transaction that is
    /// committed only later in the log may be among them.
    pub fn take_before(&mut self, log: &PartitionLog, base: Offset) -> Vec<LostMarker> {
        // Compaction leaves gaps too, but neither end of such a gap lies in a corrupt range.
        let is_corrupt = |offset| offset < log.offset_past_corruption(offset);
        let has_gap = self.next < base;
        let is_damage = has_gap && (is_corrupt(self.next) || is_corrupt(Offset(base.0 - 1)));
        if self.open.is_empty() || !is_damage {
            return Vec::new();
        }

        let producers = log.producers().entries();
        let mut lost = Vec::new();
        for (&producer_id, &offset) in &self.open {
            let aborted = log
                .aborted(offset, offset + 1)
                .find(|transaction| transaction.producer_id == producer_id);
            if let Some(aborted) = aborted {
                if aborted.last_offset < base {
                    lost.push(LostMarker { producer_id, commits: false });
                }
                continue;
            }

            // A transaction that is neither aborted nor still open has been committed.
            let producer = producers.iter().find(|producer| producer.producer_id == producer_id);
            let open_since = producer.and_then(|producer| producer.transaction);
            let is_still_open = open_since.is_some_and(|first_offset| first_offset <= offset);
            if !is_still_open {
                lost.push(LostMarker { producer_id, commits: true });
            }
        }

        for marker in &lost {
            self.open.remove(&marker.producer_id);
        }
        lost
    }
}
