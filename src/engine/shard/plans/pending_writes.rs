//! Tracks how long a shard's writes and syncs have been in flight, to detect a hung disk.
//!
//! Ages are counted in *beats*, the periodic signs of life that a shard gives its watchdog. So a
//! plan reads no clock, and a pause of the process adds nothing to an age.

use rustc_hash::FxHashMap;

use crate::disk::{Lane, Plan, PlanTag, Step};
use crate::shard::runtime::watchdog::WriteAges;

/// The plans in flight that change files.
#[derive(Default)]
pub struct PendingWrites {
    /// The age of each plan, in beats.
    ages: FxHashMap<PlanTag, u32>,
    beats_without_completion: u32,
    syncs: u64,
}

impl PendingWrites {
    /// Notes that a plan was submitted. Reads are ignored.
    pub(crate) fn begin(&mut self, tag: PlanTag) {
        if tag.lane != Lane::Read {
            self.ages.insert(tag, 0);
        }
    }

    /// Notes that a plan has completed. `is_journal` says whether the plan belongs to the commit
    /// journal.
    pub(crate) fn end(&mut self, plan: &Plan, is_journal: bool) {
        let was_pending = self.ages.remove(&plan.tag).is_some();
        if !was_pending {
            return;
        }
        if is_journal || plan.steps.iter().any(|step| matches!(step, Step::Sync { .. })) {
            self.syncs += 1;
        }
        self.beats_without_completion = 0;
    }

    /// Ages all plans by one beat.
    pub fn beat(&mut self) -> WriteAges {
        self.beats_without_completion = self.beats_without_completion.saturating_add(1);
        let mut report = WriteAges {
            beats_without_completion: self.beats_without_completion,
            syncs: self.syncs,
            ..WriteAges::default()
        };

        for (tag, age) in &mut self.ages {
            *age = age.saturating_add(1);
            let awaited_age = match tag.lane {
                Lane::Append => *age,
                // A write-out copies the write cache to a segment. Producers wait for it only once
                // the cache or the journal is full, so it counts only while nothing completes.
                Lane::WriteOut => self.beats_without_completion.min(*age),
                // The sync of a whole segment may take minutes on a healthy disk.
                Lane::Housekeeping | Lane::Read => 0,
            };
            report.oldest = report.oldest.max(*age);
            report.oldest_awaited = report.oldest_awaited.max(awaited_age);
        }
        report
    }
}
