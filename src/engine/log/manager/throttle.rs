//! Back-pressure in the page-cache mode. Its producers would otherwise outrun the device by as much
//! as the kernel lets them: gigabytes that a power cut loses and that a start has to check.
//!
//! Each pass of the [sync scheduler](super::sync_scheduler) grants a number of bytes. When these
//! are spent, logs wait for the next pass before they are planned. Their batches stay staged, and
//! connections stop reading once their memory budget is used up.
//!
//! Unsynced bytes fall only when a sync completes, and on a slow device one sync takes longer than
//! clients wait. So the room below the limit is granted gradually: at half of the limit producers
//! get the device's rate, and from there to the limit they get less and less.
//!
//! Only logs with a large unsynced tail count and wait, because small syncs have a rate limit.

use std::collections::VecDeque;
use std::mem::{replace, take};

use super::Logs;
use super::sync_scheduler::LARGE_BYTES;
use crate::log::partition::PartitionLog;
use crate::log::state::LogState;
use crate::units::{ByteCount, Timestamp};

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The bytes that may be planned until the next pass. It is `None` if there is no limit.
    granted: Option<u64>,
    /// The bytes that were planned since the last pass. A plan is never split, so they may exceed
    /// the grant.
    planned: u64,
    /// The bytes by which earlier plans have exceeded their grants.
    debt: u64,
    /// The unsynced bytes at the last pass.
    unsynced: u64,
    device_rate: DeviceRate,
    /// The logs whose staged batches wait for the next grant, in the order of their arrival.
    throttled_logs: VecDeque<u32>,
    /// See [`Logs::plans_throttled`].
    plans_throttled: u64,
}

/// The throttle's decision about a log's next plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    /// The log may be planned now.
    Granted,
    /// The throttle keeps the log, and puts it back among the dirty logs later.
    Throttled,
}

/// A measurement of the device's speed: it has synced `bytes` in the course of `passes`. Only those
/// passes count in which the device had enough to do.
#[derive(Debug, Default)]
struct DeviceRate {
    bytes: u64,
    passes: u64,
}

impl Throttle {
    /// Charges a log's staged bytes to the grant, or throttles the log if the grant is spent. A
    /// plan that leads to a sync is never throttled, because that sync makes room.
    pub(super) fn admit(&mut self, log: &PartitionLog, now: Timestamp) -> Admission {
        let Some(granted) = self.granted else { return Admission::Granted };
        if log.is_device_mode() || log.state() != LogState::Serving {
            return Admission::Granted;
        }

        let staged_bytes = log.staged_bytes().0;
        let has_small_tail = log.unsynced_bytes().0 + staged_bytes < LARGE_BYTES;
        // A plan with a due sync is not charged. It may have to wait for another sync, and would
        // then be charged again in every turn.
        if has_small_tail || log.is_sync_due(now) {
            return Admission::Granted;
        }

        let is_grant_spent = self.debt + self.planned >= granted;
        if is_grant_spent && !log.has_unwritten_durable_point() {
            self.throttled_logs.push_back(log.number());
            self.plans_throttled += 1;
            return Admission::Throttled;
        }
        self.planned += staged_bytes;
        Admission::Granted
    }

    /// Computes the grant until the next pass. Returns whether producers are slowed, which they
    /// are from half of the limit on.
    fn renew_grant(&mut self, unsynced: u64, limit: u64) -> bool {
        let half_limit = limit.div_ceil(2);
        let unsynced_before = replace(&mut self.unsynced, unsynced);
        let planned = take(&mut self.planned);

        let device = &mut self.device_rate;
        if unsynced_before >= half_limit {
            device.bytes += (unsynced_before + planned).saturating_sub(unsynced);
            device.passes += 1;
        }
        // Old measurements lose weight, so that the rate follows the device.
        if device.bytes / 2 > limit {
            device.bytes /= 2;
            device.passes /= 2;
        }
        // The average includes one imaginary pass that synced `guessed_bytes`. Until the first sync
        // completes, those are the only bytes counted, so the rate falls with every pass.
        let guessed_bytes = half_limit / 4;
        let bytes_per_pass = ((device.bytes + guessed_bytes) / (device.passes + 1)).min(half_limit);

        // The room below half of the limit is granted in full. The device's rate comes on top,
        // scaled by the share of the upper half that is still free.
        let lower_room = half_limit.saturating_sub(unsynced);
        let upper_room = limit.saturating_sub(unsynced).min(half_limit);
        let paced_bytes =
            u128::from(bytes_per_pass) * u128::from(upper_room) / u128::from(half_limit.max(1));
        let new_grant = lower_room + u64::try_from(paced_bytes).expect("at most half");
        let old_grant = self.granted.replace(new_grant).unwrap_or(0);

        let is_throttled = unsynced >= half_limit;
        let debt = (self.debt + planned).saturating_sub(old_grant);
        self.debt = if is_throttled { debt } else { 0 };
        is_throttled
    }
}

impl Logs {
    /// The number of times that a plan had to wait for background syncs.
    pub fn plans_throttled(&self) -> u64 {
        self.throttle.plans_throttled
    }

    /// Releases the throttled logs, and grants the bytes until the next pass. Returns whether
    /// producers are slowed.
    pub(super) fn renew_throttle(&mut self, limit: Option<ByteCount>) -> bool {
        self.is_end_due |= !self.throttle.throttled_logs.is_empty();
        // The throttled logs have waited longest, so they go to the front.
        self.dirty.splice(..0, self.throttle.throttled_logs.drain(..));

        let Some(limit) = limit else {
            self.throttle.granted = None;
            return false;
        };
        self.throttle.renew_grant(self.backlog.throttled_bytes, limit.0)
    }

    /// Releases a log if it is throttled, because its durable point waits for its plan.
    pub(super) fn release_from_throttle(&mut self, number: u32) {
        let throttled_logs = &mut self.throttle.throttled_logs;
        if let Some(index) = throttled_logs.iter().position(|&throttled| throttled == number) {
            throttled_logs.remove(index);
            self.dirty.push(number);
            self.is_end_due = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 1 << 30;
    const PLAN: u64 = 8 << 20;

    struct Outcome {
        unsynced_max: u64,
        /// The most passes between two plans.
        longest_pause: u64,
        /// The passes in which the device had nothing to sync.
        idle_passes: u64,
    }

    /// Simulates one log whose producer never rests, on a device that syncs `bytes_per_pass`.
    fn flat_out(bytes_per_pass: u64) -> Outcome {
        let mut throttle = Throttle::default();
        let mut unsynced = 0;
        let mut sync_bytes = 0_u64;
        let mut sync_bytes_left = 0_u64;
        let mut unsynced_max = 0;
        let mut pause = 0;
        let mut longest_pause = 0;
        let mut idle_passes = 0;
        for _ in 0..20_000 {
            sync_bytes_left = sync_bytes_left.saturating_sub(bytes_per_pass);
            if sync_bytes_left == 0 {
                unsynced -= sync_bytes;
                sync_bytes = unsynced;
                sync_bytes_left = unsynced;
                idle_passes += u64::from(sync_bytes_left == 0);
            }

            throttle.renew_grant(unsynced, LIMIT);
            pause += 1;
            while Some(throttle.debt + throttle.planned) < throttle.granted {
                throttle.planned += PLAN;
                unsynced += PLAN;
                longest_pause = longest_pause.max(pause);
                pause = 0;
            }
            unsynced_max = unsynced_max.max(unsynced);
        }
        Outcome { unsynced_max, longest_pause, idle_passes }
    }

    /// A pass comes every tenth of a second, and clients wait for 30 s.
    #[test]
    fn a_producer_stays_within_the_limit_and_never_stands_still_for_long() {
        for (device, passes_max) in [(3_000_000, 60), (30_000_000, 6), (300_000_000, 1)] {
            let Outcome { unsynced_max, longest_pause, idle_passes } = flat_out(device);
            assert!(unsynced_max <= LIMIT + PLAN, "{device}: {unsynced_max} bytes");
            assert!(longest_pause <= passes_max, "{device}: {longest_pause} passes");
            assert_eq!(idle_passes, 1, "{device}: only before the first plan");
        }
    }
}
