//! Keeps the position in step with the local log, and with the offsets that an operator sets.

use super::Partition;
use crate::forward::numbers::Place;
use crate::forward::position::{Commit, Position};

/// What the local log says about a position.
#[derive(Clone, Copy, Debug)]
pub struct LogBounds {
    /// The log start offset.
    pub start: i64,
    /// The high watermark and the current leader epoch.
    pub end: Place,
    /// The end of [`Partition::epoch_to_check`], or `None` if the log does not know that epoch.
    pub epoch_end: Option<Place>,
}

impl Partition {
    /// Obeys the group's offset if somebody else has changed or deleted it.
    pub fn observe(&mut self, committed: Option<&Commit>) {
        let Some(commit) = committed else { return self.obey(Place::at(0), None) };
        match Position::decode(commit) {
            Some(position) if position.topic_id == self.position.topic_id => {}
            // A commit has overtaken the deletion of an earlier topic of this name.
            Some(_) => self.obey(Place::at(0), None),
            None => {
                let replaced = Position::before_reset(commit).map(|position| position.place.offset);
                self.obey(Place { offset: commit.place.offset.max(0), ..commit.place }, replaced);
            }
        }
    }

    /// Whether the position waits for [`Partition::check`].
    pub fn needs_check(&self) -> bool {
        !self.is_checked && self.in_flight.is_none()
    }

    /// The leader epoch whose end tells whether the log still has the position and the plan.
    pub fn epoch_to_check(&self) -> i32 {
        self.furthest().leader_epoch
    }

    /// Notes that the log does not have the position.
    pub fn out_of_range(&mut self, now_ms: u64) {
        self.is_checked = false;
        self.retry.fail(now_ms);
    }

    /// Moves the position into the log. It goes back if the log has lost its end, because other
    /// records may have taken those offsets since.
    pub fn check(&mut self, log: LogBounds) {
        let mut end = log.end;
        if 0 <= self.epoch_to_check() {
            let epoch_end = log.epoch_end.unwrap_or(Place { offset: log.start, ..log.end });
            if epoch_end.offset < end.offset {
                end = epoch_end;
            }
        }
        if end.offset < self.position.place.offset {
            self.move_back(end);
        } else if end.offset < self.furthest().offset {
            self.give_up_plan();
        }
        // A position without an epoch would not notice a later loss.
        let place = self.position.place;
        if place.offset < log.start || (place.leader_epoch < 0 && 0 < place.offset) {
            self.move_ahead(Place { offset: place.offset.max(log.start), ..log.end });
        }
        self.is_checked = true;
    }

    /// The end of the plan, or the position if that says more.
    fn furthest(&self) -> Place {
        let planned_end = self.position.plan.map(|plan| plan.end);
        planned_end.filter(|end| 0 <= end.leader_epoch).unwrap_or(self.position.place)
    }

    /// Follows an operator's offset, which has replaced the committed offset `replaced`.
    fn obey(&mut self, place: Place, replaced: Option<i64>) {
        if self.obeyed.replace(place.offset) == Some(place.offset) {
            return;
        }
        // A batch may have been acknowledged since the last commit. A skip must not repeat it.
        let is_skip = replaced.is_some_and(|replaced| replaced <= place.offset);
        if self.position.place.offset <= place.offset {
            self.move_ahead(place);
        } else if !is_skip {
            self.move_back(place);
        }
        self.is_committed = false;
        self.is_checked = false;
    }

    /// Passes records without sending them. A plan that reaches further keeps its numbers, so that
    /// the hub's answer to the rest tells whether it has the whole.
    fn move_ahead(&mut self, place: Place) {
        let passed = place.offset - self.position.place.offset;
        if 0 < passed {
            self.pass(passed);
        }
        match &mut self.position.plan {
            Some(plan) if plan.end.offset <= place.offset => self.give_up_plan(),
            Some(plan) if 0 < passed => plan.checksum = None,
            Some(_) | None => {}
        }
        self.trust.abandon();
        self.move_to(place);
    }

    /// The receipts speak of records that are gone or will be sent again, so they are dropped.
    fn move_back(&mut self, place: Place) {
        self.give_up_plan();
        self.position.receipts.clear();
        self.move_to(place);
    }
}
