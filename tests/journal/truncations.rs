//! Truncations in a history. They go stage by stage, as on a shard, and anything may come between.

use uringlog::disk::Step;
use uringlog::log::recovery::TruncationJob;
use uringlog::log::{Cause, FileName, LogState, OpenError, Truncation};
use uringlog::units::Offset;

use crate::world::World;

/// More than the steps of most cuts, their recovery included.
const CUT_STEPS: u64 = 120;

/// What a truncation waits for.
pub enum Truncating {
    Preparing(Truncation),
    /// With the offset where the log is to end, and whether it keeps any batch.
    Cutting(Box<TruncationJob>, Offset, bool),
    Recording,
}

impl World {
    pub fn begin_truncation(&mut self, slot: usize) {
        self.resign(slot);
        let Some(log) = self.log(slot).filter(|log| !log.is_truncating()) else { return };
        let cursors = log.cursors();
        let is_serving = log.state() == LogState::Serving;
        let shown = cursors.high_watermark;
        let next = cursors.next;
        let truncation = match self.random.below(10) {
            0..5 => Truncation::To(shown + self.random.below(next - shown + 2)),
            5..7 => Truncation::To(Offset(next.0.saturating_sub(self.random.below(6)))),
            7..9 => Truncation::To(Offset(self.random.below(next.0 + 1))),
            _ => Truncation::RestartAt(Offset(self.random.below(2 * next.0 + 2))),
        };
        if !self.log(slot).is_some_and(|log| log.is_changed_by(truncation)) {
            return;
        }
        self.tell(|| format!("topic-{slot}: {truncation:?} at {cursors:?}"));
        let (logs, number) = self.logs(slot);
        assert_eq!(logs.begin_truncation(number).is_ok(), is_serving);
        self.slots[slot].followed.truncating =
            is_serving.then_some(Truncating::Preparing(truncation));
    }

    /// Takes a truncation one stage further if it can; returns whether it is still under way.
    pub fn continue_truncation(&mut self, slot: usize) -> bool {
        if self.disk.is_crashed() {
            return false;
        }
        let Some(stage) = self.slots[slot].followed.truncating.take() else { return false };
        // Until the stage is over, whoever notes the log must see that one is under way.
        self.slots[slot].followed.truncating = Some(Truncating::Recording);
        let next = match stage {
            Truncating::Preparing(truncation) => self.prepare_cut(slot, truncation),
            Truncating::Cutting(job, end, keeps_records) => {
                self.cut(slot, *job, end, keeps_records)
            }
            Truncating::Recording => self.record_cut(slot),
        };
        self.slots[slot].followed.truncating = next;
        self.slots[slot].followed.truncating.is_some()
    }

    /// A clean stop waits for a cut, and writes the checkpoints.
    pub fn end_cuts(&mut self) {
        for slot in 0..self.slots.len() {
            let is_cutting = |stage: &Truncating| !matches!(stage, Truncating::Preparing(_));
            while self.slots[slot].followed.truncating.as_ref().is_some_and(is_cutting)
                && self.continue_truncation(slot)
            {}
        }
    }

    fn prepare_cut(&mut self, slot: usize, truncation: Truncation) -> Option<Truncating> {
        let now = self.now;
        let (logs, number) = self.logs(slot);
        if !logs.prepare_cut(number, now).ok()? {
            self.turn();
            self.reap(true);
            return Some(Truncating::Preparing(truncation));
        }
        let cursors = logs.log(number).cursors();
        let job = logs.start_cut(number, truncation);
        let followed = &mut self.slots[slot].followed;
        let (end, keeps_records) = match truncation {
            Truncation::To(offset) if cursors.log_start < offset.min(cursors.next) => {
                let last =
                    followed.batches.iter().map(|batch| batch.end).rfind(|end| *end <= offset);
                (cursors.log_start.max(last.unwrap_or_default()), true)
            }
            Truncation::To(offset) => (offset.min(cursors.next), false),
            Truncation::RestartAt(offset) => (offset, false),
        };
        followed.stored = if keeps_records { followed.stored.min(end) } else { Offset(0) };
        followed.is_cut_open = true;
        followed.is_restarting = !keeps_records;
        Some(Truncating::Cutting(Box::new(job), end, keeps_records))
    }

    fn cut(
        &mut self,
        slot: usize,
        job: TruncationJob,
        end: Offset,
        keeps_records: bool,
    ) -> Option<Truncating> {
        self.drain();
        if self.random.one_in(6) {
            let steps = self.random.below(CUT_STEPS);
            self.disk.crash_after_steps(steps);
        }
        let truncated = job.run(&mut self.disk, self.now);
        if self.disk.is_crashed() {
            self.counts.interrupted_cuts += 1;
            return None;
        }
        let truncated = match truncated {
            Ok(truncated) => truncated,
            Err(error) => {
                assert!(!error.to_string().contains("damaged"), "{error}");
                return self.fail_truncation(slot, error.cause);
            }
        };
        let shown = self.log(slot).expect("it is open").cursors().high_watermark;
        let old_files = self.logs(slot).0.replace_truncated(truncated);
        self.note_cut(slot, end, keeps_records);
        self.counts.truncations += 1;
        self.counts.cuts_of_shown += u64::from(keeps_records && end < shown);
        self.run_steps(old_files.into_iter().map(|file| Step::Close { file }))?;
        Some(Truncating::Recording)
    }

    fn note_cut(&mut self, slot: usize, end: Offset, keeps_records: bool) {
        let cursors = self.log(slot).expect("it is open").cursors();
        self.tell(|| format!("cut topic-{slot}: {cursors:?}"));
        assert_eq!((cursors.next, cursors.durable_end), (end, end));
        let followed = &mut self.slots[slot].followed;
        followed.cut_off = followed.cut(if keeps_records { end } else { Offset(0) });
        followed.cut_off.retain(|batch| end <= batch.base && self.random.below(8) != 0);
        followed.cut_off.reverse();
        assert!(cursors.high_watermark <= followed.committed.max(cursors.log_start), "{cursors:?}");
        followed.stored = end;
        followed.is_cut_open = false;
        self.check_followed_files(slot);
        assert!(self.durable_epochs(slot).latest().is_none_or(|entry| entry.start < end));
    }

    fn record_cut(&mut self, slot: usize) -> Option<Truncating> {
        self.drain();
        if let Err(OpenError::Disk { error, .. }) = self.void_points(slot) {
            return self.fail_truncation(slot, Cause::Write { file: FileName::Other, error });
        }
        self.write_checkpoint(slot);
        self.log_mut(slot).end_truncation();
        let followed = &mut self.slots[slot].followed;
        followed.log_start = followed.checkpoint.log_start;
        followed.is_restarting = false;
        None
    }

    fn fail_truncation(&mut self, slot: usize, cause: Cause) -> Option<Truncating> {
        self.tell(|| format!("the truncation of topic-{slot} fails: {cause}"));
        self.log_mut(slot).fail_truncation(cause);
        self.counts.offline += 1;
        None
    }
}
