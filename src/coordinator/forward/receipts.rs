//! Where a partition's records are on the hub, and which of them a hub still has after a loss.
//!
//! A *receipt* says that the records before a local offset lie before an offset of the hub. Other
//! gateways may write between two receipts, and only some receipts are kept. So each one also
//! counts the records that were sent so far, and a loss is first expressed in that count.

use super::numbers::{HubBatch, Place, Producer};

/// The most receipts in memory. At one batch a second they outlast a broker's page cache.
const RECEIPTS_MAX: usize = 128;

/// The receipts in a committed position.
const STORED_MAX: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Receipt {
    /// The local offset after the batch.
    pub local: i64,
    /// The number of records in this batch and in all earlier ones that got a receipt.
    pub sent: i64,
    /// The value of [`Receipts::passed`] when the batch was acknowledged.
    pub passed: i64,
    /// The batch has no records if the receipt only marks where sending began.
    pub batch: HubBatch,
}

/// The receipts of one local partition for one partition of the hub.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Receipts {
    /// The oldest comes first. No offset or count falls from one to the next.
    pub(super) list: Vec<Receipt>,
    /// The hub's end when its leader epoch was last seen. A batch after that offset may have been
    /// stored under a later epoch, because the answer to a batch names none.
    pub(super) seen: Place,
    /// The number of local offsets that the position has passed without a receipt, not counting
    /// markers and aborted records.
    pub(super) passed: i64,
}

/// What the hub's partition says of itself.
#[derive(Clone, Copy, Debug)]
pub struct HubLog {
    /// The high watermark and the current leader epoch.
    pub end: Place,
    /// The end of [`Receipts::epoch_to_ask`], if the hub knows it.
    pub epoch_end: Option<i64>,
}

/// A sign that the hub has lost records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Suspicion {
    /// The offset from which the hub's log seems to be lost, if anything tells it.
    pub cut: Option<i64>,
    /// Whether nothing but a loss explains the sign.
    pub is_certain: bool,
}

/// The result of reading the hub backward for a batch that [`Receipts::sent_through`] recognizes.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// No batch from this offset on was recognized.
    pub floor: i64,
    /// The count of the batch that ends there, if that one was recognized.
    pub sent: Option<i64>,
}

/// The part of the sent records that the hub still has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Kept {
    /// The hub has at least so many.
    pub sent: i64,
    /// It may have so many more.
    pub possible_repeats: i64,
}

/// The way back to the first lost record, which is `records` records before the local offset `end`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rewind {
    /// The offset from which records are counted backward.
    pub end: i64,
    /// The count. Markers and aborted records are not among them.
    pub records: i64,
    /// So many of them stand for records that were passed. Those may lie before the lost ones.
    pub passed: i64,
    /// The first lost record is not before this offset.
    pub floor: i64,
}

impl Default for Receipts {
    fn default() -> Receipts {
        Receipts { list: Vec::new(), seen: Place::at(0), passed: 0 }
    }
}

impl Receipts {
    /// The batch that the hub has acknowledged last.
    pub fn newest(&self) -> Option<&HubBatch> {
        self.list.last().map(|receipt| &receipt.batch)
    }

    /// The hub's offset at which the receipts begin.
    pub fn first_offset(&self) -> i64 {
        self.list.first().map_or(0, |receipt| receipt.batch.end)
    }

    /// Whether a leader with this epoch is behind one that was seen earlier. Then either the hub
    /// was restored, or this broker has not heard that another one leads.
    pub fn is_earlier_epoch(&self, epoch: i32) -> bool {
        (0..self.seen.leader_epoch).contains(&epoch)
    }

    /// The leader epoch whose end would show a loss, if a hub with this end has to be asked.
    pub fn epoch_to_ask(&self, end: Place) -> Option<i32> {
        let is_short = end.offset < self.newest()?.end;
        // A restored hub has begun its current epoch where the copy ended.
        let epoch = if self.is_earlier_epoch(end.leader_epoch) {
            end.leader_epoch - 1
        } else {
            self.seen.leader_epoch
        };
        (0 <= epoch && (is_short || epoch != end.leader_epoch)).then_some(epoch)
    }

    /// Compares the hub's log with the newest receipt. `contradicted` is an offset before that
    /// receipt from which an answer has shown the log to be different.
    pub fn suspicion(&self, log: HubLog, contradicted: Option<i64>) -> Option<Suspicion> {
        let newest_end = self.newest()?.end;
        // An epoch's end also covers records that a new leader has, but does not show yet.
        let reach = log.epoch_end.unwrap_or(log.end.offset);
        if newest_end <= reach {
            let is_odd = contradicted.is_some() || self.is_earlier_epoch(log.end.leader_epoch);
            return is_odd.then_some(Suspicion { cut: None, is_certain: false });
        }
        let is_certain =
            log.end.offset < newest_end || reach < self.seen.offset || contradicted.is_some();
        let cut = reach.min(log.end.offset).min(contradicted.unwrap_or(reach));
        Some(Suspicion { cut: Some(cut), is_certain })
    }

    /// If a batch that was read from the hub is one of ours, the number of records up to its end.
    pub fn sent_through(&self, batch: &HubBatch) -> Option<i64> {
        let (older, newer) = self.around(batch.end - 1)?;
        if newer.batch.end == batch.end && 0 < newer.batch.records {
            let is_same = newer.batch.ends_like(batch);
            return is_same.unwrap_or(newer.batch.producer == batch.producer).then_some(newer.sent);
        }
        let mut known = [newer, older].into_iter();
        let known = known.find(|receipt| receipt.batch.producer.is_same(batch.producer))?;
        let sent = known.sent + batch.next_sequence() - known.batch.next_sequence();
        (older.sent < sent && sent <= newer.sent - i64::from(newer.batch.records)).then_some(sent)
    }

    /// Works out what the hub has kept, from the offset at which it was cut and from a search.
    ///
    /// # Panics
    /// If neither is given.
    pub fn kept(&self, cut: Option<i64>, search: Option<Search>) -> Kept {
        let Some(Search { floor, sent }) = search else {
            return self.kept_before(cut.expect("a loss without a search has a cut"));
        };
        let first = self.list.first().expect("only records with receipts can be lost");
        let found = sent.or((floor <= first.batch.end).then_some(first.sent));
        if let Some(sent) = found
            && self.knows_producer_after(sent)
        {
            return Kept { sent, possible_repeats: 0 };
        }
        // The log's end is after the cut if others have written since.
        let is_refuted = |cut: &i64| {
            let mut batches = self.list.iter().map(|receipt| receipt.batch);
            batches.any(|batch| 0 < batch.records && floor < batch.end && batch.end <= *cut)
        };
        let kept = self.kept_before(cut.filter(|cut| !is_refuted(cut)).unwrap_or(floor));
        let sent = kept.sent.max(found.unwrap_or(0));
        Kept { sent, possible_repeats: (kept.sent + kept.possible_repeats - sent).max(0) }
    }

    /// The number of records after the first `sent` ones.
    pub fn sent_after(&self, sent: i64) -> i64 {
        self.list.last().map_or(0, |newest| newest.sent - sent)
    }

    /// The number of local offsets that the position has passed since the newest receipt.
    pub fn passed_since(&self) -> i64 {
        self.list.last().map_or(0, |newest| self.passed - newest.passed)
    }

    /// The way back to the record after the first `sent` ones, if there is such a record.
    pub fn rewind(&self, sent: i64) -> Option<Rewind> {
        let after = self.list.partition_point(|receipt| receipt.sent <= sent);
        let older = self.list.get(after.checked_sub(1)?)?;
        let newer = self.list.get(after)?;
        let lost = newer.sent - sent;
        // Records that were passed may lie among the lost ones, but not among those of one id.
        let passed = if self.knows_producer_after(sent) { 0 } else { newer.passed - older.passed };
        let floor = older.local + (sent - older.sent);
        Some(Rewind { end: newer.local, records: lost.saturating_add(passed), passed, floor })
    }

    /// Adds the receipt of a batch that has the records of these local offsets.
    pub(super) fn add(&mut self, local: std::ops::Range<i64>, batch: HubBatch) {
        if self.list.is_empty() {
            self.mark(local.start, 0, batch.base(), batch.producer);
        }
        let sent = self.sent_after(0) + i64::from(batch.records);
        self.list.push(Receipt { local: local.end, sent, passed: self.passed, batch });
    }

    /// Drops the receipts that do not fit so many bytes.
    pub(super) fn limit(&mut self, bytes_max: usize) {
        let count_max = (bytes_max / size_of::<Receipt>()).clamp(STORED_MAX, RECEIPTS_MAX);
        if count_max < self.list.len() {
            self.list = thinned(&self.list, count_max);
        }
    }

    /// Drops the receipts of lost records, and marks that sending begins again at `local`.
    pub(super) fn cut_back(&mut self, sent: i64, local: i64, hub_end: i64) {
        self.list.retain(|receipt| receipt.sent <= sent && receipt.batch.end <= hub_end);
        self.mark(local, sent, hub_end, Producer::NONE);
    }

    pub(super) fn clear(&mut self) {
        *self = Receipts { seen: self.seen, ..Receipts::default() };
    }

    /// The receipts for a committed position.
    pub(super) fn stored(&self) -> Vec<Receipt> {
        thinned(&self.list, STORED_MAX)
    }

    fn mark(&mut self, local: i64, sent: i64, end: i64, producer: Producer) {
        let batch = HubBatch { end, records: 0, producer, last: None };
        self.list.push(Receipt { local, sent, passed: self.passed, batch });
    }

    /// The receipts on both sides of an offset of the hub.
    fn around(&self, offset: i64) -> Option<(&Receipt, &Receipt)> {
        let after = self.list.partition_point(|receipt| receipt.batch.end <= offset);
        Some((self.list.get(after.checked_sub(1)?)?, self.list.get(after)?))
    }

    /// The bounds that follow from offsets alone. They meet if the two receipts are consecutive, or
    /// if nobody else has written between them.
    fn kept_before(&self, cut: i64) -> Kept {
        let Some((older, newer)) = self.around(cut) else {
            let nearest =
                if cut < self.first_offset() { self.list.first() } else { self.list.last() };
            return Kept { sent: nearest.map_or(0, |receipt| receipt.sent), possible_repeats: 0 };
        };
        let between = newer.sent - older.sent;
        let last_batch = i64::from(newer.batch.records);
        let lost_max = (newer.batch.end - cut).max(last_batch).min(between);
        let lost_min = (between - (cut - older.batch.end)).max(last_batch).min(lost_max);
        Kept { sent: newer.sent - lost_max, possible_repeats: lost_max - lost_min }
    }

    /// Whether a search would have recognized the batch after the first `sent` records.
    fn knows_producer_after(&self, sent: i64) -> bool {
        let Some(newer) = self.list.iter().find(|receipt| sent < receipt.sent) else { return true };
        newer.sent - sent <= newer.batch.next_sequence().max(i64::from(newer.batch.records))
    }
}

/// Returns at most `count_max` of the receipts, without the oldest. The first one always stays, so
/// that any loss can be made up for. The last of each producer id goes late, because a search needs
/// the ids.
fn thinned(list: &[Receipt], count_max: usize) -> Vec<Receipt> {
    let mut excess = list.len().saturating_sub(count_max);
    let mut kept = Vec::with_capacity(count_max + 1);
    for (index, receipt) in list.iter().enumerate() {
        let has_same_id = |next: &Receipt| next.batch.producer.id == receipt.batch.producer.id;
        if 0 < excess && 0 < index && list.get(index + 1).is_some_and(has_same_id) {
            excess -= 1;
        } else {
            kept.push(*receipt);
        }
    }
    if 0 < excess {
        kept.drain(1..=excess);
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{ProducerEpoch, ProducerId, Sequence};

    fn batch(id: i64, sequence: i32, end: i64) -> HubBatch {
        let sequence = Sequence(sequence);
        let producer = Producer { id: ProducerId(id), epoch: ProducerEpoch(9), sequence };
        HubBatch { end, records: 10, producer, last: None }
    }

    /// The stored receipts of 100 batches of 10 records, each followed by `foreign` records. The
    /// producer id changes after `run` batches.
    fn stored(foreign: i64, run: i32) -> Receipts {
        let mut receipts = Receipts::default();
        for number in 0..100 {
            let local = i64::from(number) * 10;
            let end = i64::from(number) * (10 + foreign) + 10;
            receipts.add(local..local + 10, batch((number / run).into(), number % run * 10, end));
        }
        Receipts { list: receipts.stored(), ..receipts }
    }

    #[test]
    fn the_first_receipt_and_the_last_of_the_latest_producers_are_stored() {
        let locals = |run| Vec::from_iter(stored(0, run).list.iter().map(|receipt| receipt.local));
        assert_eq!(locals(100), [0, 980, 990, 1000]);
        assert_eq!(locals(20), [0, 600, 800, 1000]);
    }

    #[test]
    fn offsets_alone_tell_what_is_kept_only_if_nobody_else_writes() {
        assert_eq!(stored(0, 20).kept(Some(250), None), Kept { sent: 250, possible_repeats: 0 });
        assert_eq!(stored(1, 20).kept(Some(275), None), Kept { sent: 216, possible_repeats: 59 });
    }

    #[test]
    fn a_batch_that_is_read_back_tells_what_is_kept() {
        let receipts = stored(1, 20);
        let sent = receipts.sent_through(&batch(2, 40, 44 * 11 + 10));
        assert_eq!(sent, Some(450));
        let kept = receipts.kept(Some(495), Some(Search { floor: 494, sent }));
        assert_eq!(kept, Kept { sent: 450, possible_repeats: 0 });
        assert_eq!(
            receipts.rewind(450),
            Some(Rewind { end: 600, records: 150, passed: 0, floor: 450 })
        );
        assert_eq!(receipts.sent_through(&batch(77, 40, 494)), None);
    }

    #[test]
    fn an_epoch_proves_a_loss_only_up_to_where_it_was_seen() {
        let receipts = Receipts { seen: Place { offset: 900, leader_epoch: 3 }, ..stored(0, 100) };
        let is_certain = |end, epoch_end| {
            let end = Place { offset: end, leader_epoch: 5 };
            let suspicion = receipts.suspicion(HubLog { end, epoch_end: Some(epoch_end) }, None);
            suspicion.map(|suspicion| suspicion.is_certain)
        };
        assert_eq!(is_certain(2000, 1000), None);
        assert_eq!(is_certain(800, 1000), None);
        assert_eq!(is_certain(2000, 950), Some(false));
        assert_eq!(is_certain(2000, 850), Some(true));
        assert_eq!(is_certain(950, 950), Some(true));
    }
}
