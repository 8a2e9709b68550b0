//! The loop around [`Logs`](uringlog::log::Logs): its plans go to a disk that gives them back in
//! any order.

use uringlog::disk::{Disk, Finished, Lane, Step};
use uringlog::format::journal::Record;
use uringlog::log::LogState;
use uringlog::log::manager::journal::JournalState;
use uringlog::units::u64_of;

use crate::world::{HANDS, JOURNAL_OWNER, Phase, World};

/// More than any history needs to come to rest.
const ROUNDS_MAX: usize = 3_000;

impl World {
    /// Ends the turn of each shard that asks for it.
    pub fn turn(&mut self) {
        let mut plans = Vec::new();
        for logs in self.shards.iter_mut().filter(|logs| logs.wants_end()) {
            logs.end(self.now, &mut plans);
            plans.drain(..).for_each(|plan| self.disk.submit(plan));
        }
        self.disk.enter();
    }

    /// Many turns with a small batch each, while the device completes no background plan. That
    /// fills the journal, which other actions seldom do.
    pub fn burst(&mut self) {
        let mut plans = Vec::new();
        let mut background = Vec::new();
        for _ in 0..self.random.below(16) {
            let slot = self.random.size_below(self.slots.len());
            let batch = self.batch(1, 40);
            self.append(slot, batch);
            for logs in self.shards.iter_mut().filter(|logs| logs.wants_end()) {
                logs.end(self.now, &mut plans);
                background.extend(plans.extract_if(.., |plan| plan.tag.lane != Lane::Append));
                plans.drain(..).for_each(|plan| self.disk.submit(plan));
            }
            self.disk.enter();
            self.drain();
            if self.disk.is_crashed() {
                return;
            }
        }
        background.into_iter().for_each(|plan| self.disk.submit(plan));
        self.disk.enter();
        if self.random.one_in(2) {
            self.run_dry();
        }
    }

    /// Turns with small batches, which leave several records in flight for the next action.
    pub fn overlap(&mut self) {
        for logs in &mut self.shards {
            logs.journal_mut().expect("this kind has one").set_depth(self.random.of(&[2, 5, 5]));
        }
        let favourite = self.random.size_below(self.slots.len());
        for _ in 0..2 + self.random.below(6) {
            let other = self.random.size_below(self.slots.len());
            let slot = self.random.of(&[favourite, other]);
            if self.has_producers {
                self.transact(slot);
            } else {
                let bytes = self.random.of(&[40, 40, 1_200]);
                let batch = self.batch(1, bytes);
                self.append(slot, batch);
            }
            self.turn();
            if self.random.one_in(3) {
                self.reap(true);
            }
            if self.disk.is_crashed() {
                return;
            }
        }
    }

    /// The shards' timer.
    pub fn tick(&mut self) {
        for logs in &mut self.shards {
            logs.tick(self.now, self.nonces.next());
        }
    }

    /// Takes the outcome of one plan, if one is over; false when none is, and when the power is
    /// off.
    pub fn reap(&mut self, wait: bool) -> bool {
        let Some(finished) = self.disk.reap(wait) else { return false };
        if self.disk.is_crashed() {
            return false;
        }
        self.take(finished);
        true
    }

    pub fn take(&mut self, finished: Finished) {
        let owner = finished.plan.tag.owner;
        self.tell(|| format!("finished {owner}: {}", told(&finished)));
        if owner == HANDS {
            return;
        }
        if let [Step::WriteDurable { buffer, .. }] = &finished.plan.steps[..]
            && let Some(claim) = Record::claim(buffer.bytes())
        {
            let header =
                Record::parse(buffer.bytes(), claim.generation).expect("it is whole").header;
            assert!(header.confirms(header.tail - 1), "the tail passes a record in flight");
        }
        let is_direct = |step: &&Step| matches!(step, Step::WriteDirect { .. });
        self.counts.direct_writes += u64_of(finished.plan.steps.iter().filter(is_direct).count());
        let is_write_out = finished.plan.tag.lane == Lane::WriteOut;
        self.counts.failed_write_outs += u64::from(is_write_out && finished.result.is_err());
        let slot = self.slot_of(owner);
        let shard = match owner.checked_sub(JOURNAL_OWNER) {
            Some(shard) => usize::try_from(shard).expect("small"),
            None => self.shard_of(slot.expect("a log waits for its plans")),
        };
        let result = finished.result;
        let was_frozen = self.is_frozen(shard);
        for (number, completed) in self.shards[shard].complete(finished, self.now) {
            let is_offline = matches!(completed.stopped, Some(LogState::Offline(_)));
            self.counts.offline += u64::from(is_offline);
            self.note(self.slot_of(number).expect("only logs that are there move"));
        }
        self.take_checkpoints();
        self.counts.frozen += u64::from(!was_frozen && self.is_frozen(shard));
        self.counts.restarts += u64::from(was_frozen && !self.is_frozen(shard));
        if let Some(slot) = slot.filter(|slot| self.slots[*slot].phase == Phase::Retiring) {
            assert_eq!(result, Ok(()), "nothing stands against a rename");
            self.remove(slot);
            self.slots[slot].phase = Phase::Gone;
            self.counts.retired += 1;
        }
    }

    fn is_frozen(&self, shard: usize) -> bool {
        self.shards[shard]
            .journal()
            .is_some_and(|journal| matches!(journal.state(), JournalState::Frozen(_)))
    }

    /// Waits for all plans under way; nothing new is submitted.
    pub fn drain(&mut self) {
        while self.reap(true) {}
    }

    /// Turns and ticks until nothing is left to do.
    pub fn rest(&mut self) {
        self.run_dry();
        for _ in 0..ROUNDS_MAX {
            self.tick();
            if !self.run_dry() {
                return;
            }
        }
        panic!("it never comes to rest");
    }

    /// Turns until nothing is under way; whether anything was. What serves has then acknowledged
    /// everything, without the timer's help.
    pub fn run_dry(&mut self) -> bool {
        for round in 0..ROUNDS_MAX {
            self.turn();
            let was_busy = self.reap(true);
            self.drain();
            if self.disk.is_crashed() {
                return false;
            }
            if !was_busy {
                self.check_rest();
                return round != 0;
            }
        }
        panic!("it never runs dry");
    }

    fn check_rest(&self) {
        for (slot, log) in (0..self.slots.len()).filter_map(|slot| Some((slot, self.log(slot)?))) {
            assert!(!log.is_in_flight() || log.is_truncating(), "a plan never left: {log:#?}");
            if log.state() == LogState::Serving {
                let is_waiting = self.slots[slot].known.is_waiting() && !self.is_page_cache();
                assert!(!is_waiting, "something waits for ever: {log:#?}");
                // The timer starts the writing of a new leader's epochs.
                if !(self.leads(slot) && log.next_due().is_some()) {
                    assert_eq!(log.stored_end(), log.cursors().next);
                }
            }
        }
    }
}

/// A plan in a few words.
fn told(finished: &Finished) -> String {
    let steps = finished.plan.steps.iter().map(|step| match step {
        Step::Create { file, place } => format!("create {}={}", file.number, place.name),
        Step::Write { file, at, parts } => {
            let bytes: usize = parts.iter().map(bytes::Bytes::len).sum();
            format!("write {} at {at} {bytes}", file.number)
        }
        Step::WriteDirect { file, at, parts, .. } => {
            let bytes: usize = parts.iter().map(|part| part.len()).sum();
            format!("direct {} at {at} {bytes}", file.number)
        }
        Step::WriteDurable { at, buffer, .. } => format!("record at {at} {}", buffer.length()),
        Step::Sync { file } => format!("sync {}", file.number),
        Step::SyncDirectory { .. } => "sync names".to_owned(),
        Step::Rename { from, .. } => format!("rename {}", from.name),
        other => format!("{other:?}").split(' ').next().unwrap_or_default().to_owned(),
    });
    let steps: Vec<String> = steps.collect();
    format!("{:?} {:?} {}", finished.plan.tag.lane, finished.result, steps.join(", "))
}
