//! The *cursors*: the offsets that describe a log. They always keep this order:
//!
//! ```text
//! log_start <= high_watermark <= log_end <= next      durable_end <= log_end
//! ```
//!
//! Each cursor has one setter, and each setter asserts the order.

use crate::units::Offset;

/// The offsets at which a log starts and ends, and up to which it is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cursors {
    /// The first offset that is still readable.
    pub log_start: Offset,
    /// The first offset that consumers may not read yet.
    pub high_watermark: Offset,
    /// The first offset whose append has not completed. Earlier batches are in the segment files,
    /// or in the write cache if the engine writes segments after the acknowledgement.
    pub log_end: Offset,
    /// The first offset that is not assigned to a record yet.
    pub next: Offset,
    /// The first offset that is not known to be on the device.
    pub durable_end: Offset,
    /// Kafka's recovery point. All earlier records and their index entries are on the device.
    pub recovery_point: Offset,
}

impl Cursors {
    /// The cursors of a log whose records, from `log_start` to `log_end`, are all on the device.
    pub(super) fn recovered(log_start: Offset, log_end: Offset, recovery_point: Offset) -> Cursors {
        let cursors = Cursors {
            log_start,
            high_watermark: log_end,
            log_end,
            next: log_end,
            durable_end: log_end,
            recovery_point,
        };
        cursors.assert_order();
        cursors
    }

    /// Lowers `durable_end`, for a log whose records from there on are only in the page cache.
    pub(super) fn durable_only_to(self, durable_end: Offset) -> Cursors {
        let cursors = Cursors { durable_end, ..self };
        cursors.assert_order();
        cursors
    }

    /// Lowers `high_watermark`, for a replica whose records from there on may not be committed.
    pub(super) fn shown_only_to(self, high_watermark: Offset) -> Cursors {
        let cursors = Cursors { high_watermark, ..self };
        cursors.assert_order();
        cursors
    }

    /// Lowers `log_start`, for a log whose first records are in tiered storage.
    pub(super) fn starting_at(self, log_start: Offset) -> Cursors {
        assert!(log_start <= self.log_start);
        Cursors { log_start, ..self }
    }

    pub(super) fn set_log_start(&mut self, to: Offset) {
        assert!(self.log_start <= to, "the log start never goes back");
        self.log_start = to;
        self.assert_order();
    }

    pub(super) fn set_high_watermark(&mut self, to: Offset) {
        assert!(self.high_watermark <= to, "what was shown stays shown");
        self.high_watermark = to;
        self.assert_order();
    }

    pub(super) fn set_log_end(&mut self, to: Offset) {
        assert!(self.log_end <= to, "what was written stays written");
        self.log_end = to;
        self.assert_order();
    }

    /// Moves `next` forward when a batch is staged, or back to the log end when staged batches are
    /// dropped.
    pub(super) fn set_next(&mut self, to: Offset) {
        self.next = to;
        self.assert_order();
    }

    pub(super) fn set_durable_end(&mut self, to: Offset) {
        assert!(self.durable_end <= to, "what is durable stays durable");
        self.durable_end = to;
        self.assert_order();
    }

    pub(super) fn set_recovery_point(&mut self, to: Offset) {
        assert!(self.recovery_point <= to, "the recovery point only advances");
        self.recovery_point = to;
        self.assert_order();
    }

    fn assert_order(&self) {
        assert!(self.log_start <= self.high_watermark);
        assert!(self.high_watermark <= self.log_end);
        assert!(self.log_end <= self.next);
        assert!(self.durable_end <= self.log_end);
        assert!(self.recovery_point <= self.log_end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_moves_one_cursor_after_the_other() {
        let mut cursors = Cursors::recovered(Offset(3), Offset(5), Offset(4));
        cursors.set_next(Offset(9));
        cursors.set_log_end(Offset(9));
        cursors.set_durable_end(Offset(9));
        cursors.set_high_watermark(Offset(9));
        cursors.set_log_start(Offset(9));
        cursors.set_recovery_point(Offset(9));
        assert_eq!(cursors, Cursors::recovered(Offset(9), Offset(9), Offset(9)));
    }

    #[test]
    #[should_panic(expected = "self.high_watermark <= self.log_end")]
    fn nothing_is_shown_before_it_is_written() {
        let mut cursors = Cursors::recovered(Offset(0), Offset(5), Offset(0));
        cursors.set_next(Offset(9));
        cursors.set_high_watermark(Offset(9));
    }

    #[test]
    #[should_panic(expected = "self.durable_end <= self.log_end")]
    fn nothing_is_durable_before_it_is_written() {
        let mut cursors = Cursors::recovered(Offset(0), Offset(5), Offset(0));
        cursors.set_next(Offset(9));
        cursors.set_durable_end(Offset(6));
    }
}
