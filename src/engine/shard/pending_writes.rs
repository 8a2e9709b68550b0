//! How long a shard's writes and syncs have been in flight, for the detection of a hung disk.
//!
//! Ages are counted in beats of the shard's watchdog, so a plan reads no clock, and a pause of the
//! process adds nothing.
use rustc_hash::FxHashMap;

use crate::disk::{Lane, Plan, PlanTag, Step};

/// The plans in flight that change files.
#[derive(Default)]
pub struct PendingWrites {
    ages: FxHashMap<PlanTag, u32>,
    beats_without_completion: u32,
    syncs: u64,
}

/// A shard's report at one beat.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct WriteAges {
    /// The age of the oldest plan.
    pub oldest: u32,
    /// The age of the oldest plan that producers may be waiting for.
    pub oldest_awaited: u32,
    /// The beats since a plan last completed. They also count while none is in flight.
    pub beats_without_completion: u32,
    /// How many syncs and journal records have completed. The page cache can't answer those.
    pub syncs: u64,
}

impl PendingWrites {
    pub(crate) fn begin(&mut self, tag: PlanTag) {
        if tag.lane != Lane::Read {
            self.ages.insert(tag, 0);
        }
    }

    pub(crate) fn end(&mut self, plan: &Plan, is_journal: bool) {
        if self.ages.remove(&plan.tag).is_some() {
            let syncs = is_journal || plan.steps.iter().any(|it| matches!(it, Step::Sync { .. }));
            self.syncs += u64::from(syncs);
            self.beats_without_completion = 0;
        }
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
            let awaited = match tag.lane {
                Lane::Append => *age,
                // Producers wait for a write-out only once the cache or the journal is full.
                Lane::WriteOut => self.beats_without_completion.min(*age),
                // The sync of a whole segment may take minutes on a sound disk.
                Lane::Housekeeping | Lane::Read => 0,
            };
            report.oldest = report.oldest.max(*age);
            report.oldest_awaited = report.oldest_awaited.max(awaited);
        }
        report
    }
}
