//! Back-pressure of the page-cache mode, whose producers would otherwise outrun the device by as
//! much as the kernel lets them: gigabytes that a power cut loses and a start has to check.
//!
//! Each look of the pace grants bytes. When they are spent, plans wait for the next look, their
//! batches stay staged, and connections stop reading once their budget is used up.
//!
//! Room comes in lumps, when a sync is over, which on a slow device takes longer than clients wait.
//! So it is not handed out as it comes: at half of the limit producers get the device's rate, and
//! less and less from there to the limit.
//!
//! Only large tails count and wait, since only their syncs are not rationed.

use std::collections::VecDeque;
use std::mem::{replace, take};

use super::Logs;
use super::sync_scheduler::LARGE_BYTES;
use crate::log::{LogState, PartitionLog};
use crate::units::{ByteCount, Timestamp};

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// Bytes that may be planned until the next look; `None` without a limit.
    granted: Option<u64>,
    /// Bytes that were. A plan goes whole, so they may be more.
    planned: u64,
    /// What earlier plans have taken in advance.
    debt: u64,
    /// At the last look.
    unsynced: u64,
    /// The device's rate: bytes that it has synced, in so many looks with enough to do.
    synced: (u64, u64),
    /// Listed logs that wait, the longest first.
    held: VecDeque<u32>,
    plans_held: u64,
}

impl Throttle {
    /// Whether the log's next plan has to wait. One that leads to a sync never does: that makes the
    /// room.
    pub(super) fn holds(&mut self, log: &PartitionLog, now: Timestamp) -> bool {
        let Some(granted) = self.granted.filter(|_| is_concerned(log)) else { return false };
        let bytes = log.staged_bytes().0;
        // A due sync may have to wait for another, and would be charged in every turn.
        if log.unsynced_bytes().0 + bytes < LARGE_BYTES || log.is_sync_due(now) {
            return false;
        }
        if granted <= self.debt + self.planned && !log.has_unwritten_checkpoint() {
            self.held.push_back(log.number());
            self.plans_held += 1;
            return true;
        }
        self.planned += bytes;
        false
    }

    /// Returns whether half of the limit is reached.
    fn look(&mut self, unsynced: u64, limit: u64) -> bool {
        let half = limit.div_ceil(2);
        let before = replace(&mut self.unsynced, unsynced);
        let planned = take(&mut self.planned);
        let (bytes, looks) = &mut self.synced;
        if half <= before {
            *bytes = *bytes + (before + planned).saturating_sub(unsynced);
            *looks = *looks + 1;
        }
        if limit < *bytes / 2 {
            *bytes = *bytes / 2;
            *looks = *looks / 2;
        }
        // Until a sync is over, a guess that falls with every look.
        let rate = ((*bytes + half / 4) / (*looks + 1)).min(half);
        let room = limit.saturating_sub(unsynced).min(half);
        let paced = u128::from(rate) * u128::from(room) / u128::from(half.max(1));
        let granted = half.saturating_sub(unsynced) + u64::try_from(paced).expect("at most half");
        let debt = (self.debt + planned).saturating_sub(self.granted.replace(granted).unwrap_or(0));
        self.debt = if half <= unsynced { debt } else { 0 };
        half <= unsynced
    }
}

impl Logs {
    /// How often a plan had to wait for background syncs.
    pub fn plans_held(&self) -> u64 {
        self.throttle.plans_held
    }

    /// Grants the bytes until the next look; returns whether the limit is near.
    pub(super) fn grant(&mut self, limit: Option<ByteCount>) -> bool {
        self.is_begun |= !self.throttle.held.is_empty();
        self.dirty.splice(..0, self.throttle.held.drain(..));
        let Some(limit) = limit else {
            self.throttle.granted = None;
            return false;
        };
        self.throttle.look(self.backlog.throttled_bytes, limit.0)
    }

    /// Lets a log be planned whose point waits for that.
    pub(super) fn let_through(&mut self, number: u32) {
        let at = self.throttle.held.iter().position(|it| *it == number);
        if let Some(number) = at.and_then(|at| self.throttle.held.remove(at)) {
            self.dirty.push(number);
            self.is_begun = true;
        }
    }
}

fn is_concerned(log: &PartitionLog) -> bool {
    !log.is_device_mode() && log.state() == LogState::Serving
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 1 << 30;
    const PLAN: u64 = 8 << 20;

    /// One log whose producer never rests, on a device that syncs so many bytes in a look. Returns
    /// the most that was unsynced, the most looks between two plans, and the looks without a sync.
    fn flat_out(device: u64) -> (u64, u64, u64) {
        let mut throttle = Throttle::default();
        let mut unsynced = 0;
        let mut syncing = 0_u64;
        let mut left = 0_u64;
        let mut most = 0;
        let mut pause = 0;
        let mut longest = 0;
        let mut idle = 0;
        for _ in 0..20_000 {
            left = left.saturating_sub(device);
            if left == 0 {
                unsynced -= syncing;
                syncing = unsynced;
                left = unsynced;
                idle += u64::from(left == 0);
            }
            throttle.look(unsynced, LIMIT);
            pause += 1;
            while Some(throttle.debt + throttle.planned) < throttle.granted {
                throttle.planned += PLAN;
                unsynced += PLAN;
                longest = longest.max(take(&mut pause));
            }
            most = most.max(unsynced);
        }
        (most, longest, idle)
    }

    /// A look is a tenth of a second, and clients wait for 30 s.
    #[test]
    fn a_producer_stays_within_the_limit_and_never_stands_still_for_long() {
        for (device, looks_max) in [(3_000_000, 60), (30_000_000, 6), (300_000_000, 1)] {
            let (most, longest, idle) = flat_out(device);
            assert!(most <= LIMIT + PLAN, "{device}: {most} bytes");
            assert!(longest <= looks_max, "{device}: {longest} looks");
            assert_eq!(idle, 1, "{device}: only before the first plan");
        }
    }
}
