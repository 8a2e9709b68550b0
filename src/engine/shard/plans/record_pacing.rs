//! Applies the scheduler's rules for appends to a shard's journal: when the next record is sealed,
//! how many are in flight, and whether large appends go into them.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::PlanRunner;
use super::scheduling::written_bytes;
use crate::disk::scheduler::bandwidth::Bandwidth;
use crate::disk::scheduler::burst::Burst;
use crate::disk::scheduler::depth::{CHAINS_MIN, Pressure};
use crate::disk::{Finished, Plan};
use crate::log::Logs;
use crate::shard::directory::JournalOptions;
use crate::shard::runtime::{self, Alarm};
use crate::units::ByteCount;

/// The largest append that takes the journal while the device has bandwidth to spare.
const SPARE_PLAN_BYTES_MAX: ByteCount = ByteCount(1 << 20);
/// Appends that keep arriving delay a record by at most this part of the device's latency.
const INTAKE_PARTS: u64 = 4;

/// The state of these rules in one shard.
#[derive(Default)]
pub(super) struct Records {
    /// Whether the operator has left the size of journaled appends to the engine.
    pub chooses_plan_bytes: Cell<bool>,
    in_flight: RefCell<Vec<Submission>>,
    burst: RefCell<Burst>,
    bandwidth: RefCell<Bandwidth>,
    /// The logs' count of appended bytes, as far as `bandwidth` knows it.
    counted_bytes: Cell<u64>,
    /// The reason for which the next record waits, if it does.
    wait: Cell<Option<Wait>>,
    wait_ended: Notify,
}

/// A record in flight.
#[derive(Clone, Copy)]
pub(super) struct Submission {
    sequence: u64,
    pub time: Instant,
    /// The number of logs in the record that have no plan of their own.
    pub journal_only_logs: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    Burst,
    Pace,
}

impl Records {
    pub fn is_any_in_flight(&self) -> bool {
        !self.in_flight.borrow().is_empty()
    }

    /// Ends the next record's wait, if a change of the logs has removed the reason for it.
    pub fn check_wait(&self, logs: &Logs) {
        let Some(wait) = self.wait.get() else { return };
        let is_whole = self.burst.borrow().deadline_us(logs.appended().count).is_none();
        if (wait == Wait::Burst && is_whole) || !logs.is_only_record_due() {
            self.wait.set(None);
            self.wait_ended.notify_waiters();
        }
    }
}

impl PlanRunner {
    /// Lets all tasks that are ready append, so that they share one record. While they do, further
    /// requests may arrive, for which the shard polls its sockets. A lone writer is spared that.
    pub(super) async fn take_in_appends(&self) {
        runtime::yield_to_tasks().await;
        if self.records.burst.borrow().is_lone(self.partitions.logs().appended().count) {
            return;
        }
        let scheduler = self.scheduler();
        let deadline_us = scheduler.now_us() + scheduler.device_us() / INTAKE_PARTS;
        loop {
            let count = self.partitions.logs().appended().count;
            tokio::task::yield_now().await;
            let logs = self.partitions.logs();
            let has_grown = count < logs.appended().count && logs.is_only_record_due();
            if !has_grown || deadline_us <= scheduler.now_us() {
                return;
            }
        }
    }

    /// Waits for the record's place in the pace of all shards, or for the rest of a burst.
    pub(super) async fn delay_record(&self, alarm: &Alarm) {
        if !self.partitions.logs().is_only_record_due() {
            return;
        }
        let now_us = self.scheduler().now_us();
        let count = self.partitions.logs().appended().count;
        let (wait, deadline_us) = match self.scheduler().reserve_record(now_us) {
            Some(reserved_us) => (Wait::Pace, reserved_us),
            None => (Wait::Burst, self.records.burst.borrow().deadline_us(count).unwrap_or(0)),
        };
        if deadline_us <= now_us {
            return;
        }
        self.records.wait.set(Some(wait));
        tokio::select! {
            biased;
            () = self.records.wait_ended.notified() => {}
            _ = alarm.sleep(Duration::from_micros(deadline_us - now_us)) => {}
        }
        self.records.wait.set(None);
    }

    /// Decides whether the large appends of this turn take the journal.
    pub(super) fn choose_plan_bytes(&self) {
        if !self.records.chooses_plan_bytes.get() {
            return;
        }
        let mut logs = self.partitions.logs_mut();
        let mut bandwidth = self.records.bandwidth.borrow_mut();
        let now_us = self.scheduler().now_us();
        let is_spare = bandwidth.is_spare(now_us);
        let appended_bytes = logs.appended().bytes;
        let new_bytes = appended_bytes - self.records.counted_bytes.replace(appended_bytes);
        bandwidth.note_appended(new_bytes, self.scheduler().appending_shards(), now_us);
        logs.limit_journaled_bytes(if is_spare {
            SPARE_PLAN_BYTES_MAX
        } else {
            JournalOptions::SMALL_PLAN_BYTES_MAX
        });
    }

    /// Notes the record among a turn's plans, and sets the limit on chains by the need for space.
    pub(super) fn note_turn(&self, plans: &[Plan], time: Instant) {
        let mut logs = self.partitions.logs_mut();
        let Some(journal) = logs.journal() else { return };
        let pressure = if logs.is_waiting_for_space() {
            Pressure::AppendsWait
        } else if journal.syncs_in_flight() > self.scheduler().limits().chains {
            Pressure::SyncsWait
        } else {
            Pressure::None
        };
        self.scheduling.meter.tally.add_pressure(pressure);

        if let Some(record) = plans.first().filter(|plan| plan.tag.owner == journal.owner()) {
            let submission =
                Submission { sequence: record.tag.number, time, journal_only_logs: logs.cached() };
            self.records.in_flight.borrow_mut().push(submission);
            self.records.burst.borrow_mut().note_sealed(logs.appended().count);
        }

        // The scheduler's limit is as old as the last record, so it holds only while syncs are due.
        let is_syncing = pressure != Pressure::None || journal.syncs_in_flight() > CHAINS_MIN;
        let chains = if is_syncing { self.scheduler().limits().chains } else { CHAINS_MIN };
        logs.limit_write_outs(chains);
        self.storage.borrow_mut().below().limit_chains(chains);
    }

    /// Learns from a record that has finished, and takes over the scheduler's limits. The logs get
    /// the record afterwards, and so notice if another may begin.
    pub(super) fn note_record(&self, finished: &Finished) -> Option<Submission> {
        let mut in_flight = self.records.in_flight.borrow_mut();
        let index =
            in_flight.iter().position(|record| record.sequence == finished.plan.tag.number)?;
        let submission = in_flight.swap_remove(index);
        if finished.result.is_err() {
            return Some(submission);
        }

        let scheduler = self.scheduler();
        let now_us = scheduler.now_us();
        let latency_us = u64::try_from(submission.time.elapsed().as_micros()).expect("an uptime");
        self.scheduling.meter.add_latency(latency_us, now_us);
        scheduler.note_record(&self.scheduling.meter.tally, latency_us, now_us);
        self.records.bandwidth.borrow_mut().note_record(
            written_bytes(&finished.plan),
            latency_us,
            now_us,
        );

        let records_max = self.ring().map_or(usize::MAX, |ring| ring.records_max());
        let records = scheduler.limits().records.min(records_max);
        let mut logs = self.partitions.logs_mut();
        logs.limit_records(records);
        if records == 1 && in_flight.is_empty() {
            let count = logs.appended().count;
            self.records.burst.borrow_mut().note_acknowledged(count, scheduler.device_us(), now_us);
        }
        Some(submission)
    }
}
