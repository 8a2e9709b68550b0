//! Histories of replicas that are also elected: own appends, a limit of the high watermark,
//! followers that read what is stored, and truncations right after a leadership.

use uringlog::format::batch::RecordBatch;
use uringlog::log::producers::Marker;
use uringlog::log::{AppendOrigin, LogState, ReadLimit, ReplicateError};
use uringlog::units::{LeaderEpoch, Offset};

use crate::actions::Weights;
use crate::followed::Batch;
use crate::world::World;

/// What is known of a leadership.
#[derive(Clone, Copy)]
pub struct Led {
    epoch: LeaderEpoch,
    limit: Offset,
    /// Followers may have everything before it.
    stored: Offset,
    /// The epoch's start, until its file was looked at. A full disk may keep that file old.
    unchecked_start: Option<Offset>,
}

impl World {
    pub fn act_as_candidate(&mut self, weights: Weights) {
        let slot = self.random.size_below(self.slots.len());
        match self.random.below(100) {
            0..10 => self.elect(slot, weights.space + weights.faults == 0),
            10..12 => self.resign(slot),
            12..24 => self.limit_high_watermark(slot),
            24..32 => self.read_as_follower(slot),
            _ => self.act_as_follower(weights),
        }
    }

    pub fn leads(&self, slot: usize) -> bool {
        self.is_replicated && self.log(slot).is_some_and(|log| log.leadership().is_some())
    }

    pub fn elect(&mut self, slot: usize, has_room: bool) {
        let log = self.log(slot).expect("it is open");
        let last_batch = self.slots[slot].followed.batches.last().map(|batch| batch.epoch);
        let last = log.last_epoch().max(last_batch).max(log.leadership());
        let epoch = LeaderEpoch(last.map_or(0, |epoch| epoch.0 + 1));
        let next = log.cursors().next;
        let stored = log.stored_end();
        let is_free = !log.is_truncating();
        let start = self.log_mut(slot).lead(epoch);
        assert_eq!(start, is_free.then_some(next));
        self.tell(|| format!("topic-{slot} leads in {epoch} from {start:?}"));
        if is_free {
            let unchecked_start = if has_room { start } else { None };
            let led = Led { epoch, limit: Offset(0), stored, unchecked_start };
            self.slots[slot].followed.led = Some(led);
        }
    }

    pub fn resign(&mut self, slot: usize) {
        if !self.leads(slot) {
            return;
        }
        self.tell(|| format!("topic-{slot} resigns"));
        let epoch = self.spec(slot).leader_epoch;
        let batch = self.batch(1, 10);
        let now = self.now;
        let log = self.log_mut(slot);
        assert_eq!(log.append_replicated(Vec::new(), now), Err(ReplicateError::Leading));
        log.become_follower(epoch);
        assert!(
            log.append(batch, AppendOrigin::Verified, now)
                .is_err_and(|error| error.is_not_leader())
        );
        self.note(slot);
    }

    /// Appends a producer's batch to a log that leads and serves.
    pub fn append_led(&mut self, slot: usize, batch: RecordBatch) {
        let copy = RecordBatch::decode(batch.as_bytes().into());
        let now = self.now;
        let (logs, number) = self.logs(slot);
        let appended = logs.append(number, batch, AppendOrigin::Verified, now).expect("it leads");
        if !appended.duplicate {
            self.note_led(slot, copy.expect("a batch"), appended.base_offset);
        }
    }

    /// Appends a marker as the leader. `batch` is the batch that the log makes of it.
    pub fn append_led_marker(&mut self, slot: usize, marker: &Marker, batch: RecordBatch) {
        let now = self.now;
        let (logs, number) = self.logs(slot);
        let appended = logs.change(number, |log| log.append_marker(marker, now));
        self.note_led(slot, batch, appended.expect("it leads").base_offset);
    }

    fn note_led(&mut self, slot: usize, mut batch: RecordBatch, base: Offset) {
        let followed = &mut self.slots[slot].followed;
        batch.assign(base, followed.led.expect("it was elected").epoch);
        followed.batches.push(Batch::of(batch.header(), batch.as_bytes()));
        self.tell(|| format!("append topic-{slot} at {base}"));
    }

    /// No limit, none of anything, or the end of a batch that a follower has.
    fn limit_high_watermark(&mut self, slot: usize) {
        let stored = self.log(slot).expect("it is open").stored_end();
        let leads = self.leads(slot);
        let followed = &mut self.slots[slot].followed;
        let ends =
            followed.batches.iter().rev().map(|batch| batch.end).filter(|end| *end <= stored);
        let limits = Vec::from_iter(ends.take(4).chain([Offset(0), Offset::MAX]));
        let limit = self.random.of(&limits);
        if leads && let Some(led) = &mut followed.led {
            led.limit = limit;
        }
        self.tell(|| format!("limit of topic-{slot}: {limit}"));
        self.log_mut(slot).limit_high_watermark(limit);
        self.note(slot);
    }

    fn read_as_follower(&mut self, slot: usize) {
        self.drain();
        if self.leads(slot) && self.lend(slot, ReadLimit::Stored).is_some() {
            let log = self.log(slot).expect("it is open");
            self.counts.follower_reads +=
                u64::from(log.cursors().high_watermark < log.stored_end());
        }
    }

    /// The high watermark is what the limit allows, and no stored offset is given again.
    pub fn note_leader(&mut self, slot: usize) {
        let Some(mut led) = self.slots[slot].followed.led.take() else { return };
        if !self.leads(slot) {
            return;
        }
        let log = self.log(slot).expect("it is open");
        let cursors = log.cursors();
        let stored = log.stored_end();
        assert_eq!(log.leadership(), Some(led.epoch));
        assert!(led.stored <= stored, "{} was stored: {cursors:?}", led.stored);
        let committed = led.limit.min(stored);
        let is_offline = matches!(log.state(), LogState::Offline(_));
        assert!(is_offline || committed <= cursors.high_watermark, "{committed}: {cursors:?}");
        if led.unchecked_start.take_if(|start| *start < stored && !is_offline).is_some() {
            assert_eq!(
                self.durable_epochs(slot).latest().map(|entry| entry.epoch),
                Some(led.epoch)
            );
            self.counts.leaderships += 1;
        }
        let followed = &mut self.slots[slot].followed;
        followed.committed = followed.committed.max(committed);
        followed.led = Some(Led { stored, ..led });
    }
}
