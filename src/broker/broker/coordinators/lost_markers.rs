//! Transactions in an internal topic whose marker is damaged. Their offsets would stay pending for
//! ever, or share the fate of the producer's next transaction, so the log is asked how they ended.

use std::collections::BTreeMap;

use crate::format::batch::BatchHeader;
use crate::log::PartitionLog;
use crate::units::{Offset, ProducerId};

/// Follows the batches that a coordinator loads.
#[derive(Default)]
pub struct LostMarkers {
    /// The offset after the last batch.
    next: Offset,
    /// The newest batch of each transaction whose marker has not come.
    open: BTreeMap<ProducerId, Offset>,
}

impl LostMarkers {
    /// Takes the next batch.
    pub fn take(&mut self, header: &BatchHeader) {
        let Some(last) = header.last_offset() else { return };
        self.next = last + 1;
        if header.is_control() {
            self.open.remove(&header.producer_id);
        } else if header.is_transactional() {
            self.open.insert(header.producer_id, last);
        }
    }

    /// The transactions to end before the batch at `base`, and whether each is committed. One that
    /// is committed only later may be among them.
    pub fn before(&mut self, log: &PartitionLog, base: Offset) -> Vec<(ProducerId, bool)> {
        // Compaction leaves gaps too, at either end of which no offset is hidden.
        let is_hidden = |offset| offset < log.offset_past_corruption(offset);
        let is_damage = self.next < base && (is_hidden(self.next) || is_hidden(Offset(base.0 - 1)));
        if self.open.is_empty() || !is_damage {
            return Vec::new();
        }
        let producers = log.producers().entries();
        let fate = |(&producer_id, &offset): (&ProducerId, &Offset)| {
            let aborted = log.aborted(offset, offset + 1).find(|it| it.producer_id == producer_id);
            let entry = producers.iter().find(|it| it.producer_id == producer_id);
            let is_open = entry.and_then(|it| it.transaction).is_some_and(|first| first <= offset);
            match aborted {
                Some(ended) => (ended.last_offset < base).then_some((producer_id, false)),
                None => (!is_open).then_some((producer_id, true)),
            }
        };
        let ended = Vec::from_iter(self.open.iter().filter_map(fate));
        ended.iter().for_each(|(producer_id, _)| _ = self.open.remove(producer_id));
        ended
    }
}
