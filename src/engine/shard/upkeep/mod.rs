//! Removes records and keeps the limits: retention, compaction, truncation, background syncs, and
//! the shortages of space and memory.

mod awaited_cleanup;
mod background_syncs;
mod cleaner;
mod delayed_plans;
mod free_space;
mod full_disk;
mod idle_timers;
mod producer_limit;
mod resumption;
mod retention;
mod retention_hold;
mod state_limits;
mod tick;
mod truncation;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;

use self::background_syncs::BackgroundSyncs;
use self::cleaner::Cleaner;
use self::delayed_plans::{Input, Output};
use self::full_disk::Headroom;
use self::idle_timers::Rest;
use self::producer_limit::ProducerUsage;
use self::retention::Retention;
use self::state_limits::StateUsage;
use self::truncation::CUTS_MAX;
use crate::disk::faults::FaultHook;
use crate::disk::workers::Workers;
use crate::log::manager::SpaceClaim;
use crate::shard::directory::Host;
use crate::shard::partitions::Partitions;
use crate::shard::plans::PlanRunner;
use crate::shard::reading::Reading;
use crate::shard::runtime::Stats;

pub use self::cleaner::CleanerOptions;
pub(crate) use self::full_disk::allocate_headroom;
pub use self::state_limits::StateLimits;
pub use self::tick::{run_queued, tick_periodically};
pub use self::truncation::TruncateError;
pub(crate) use self::truncation::{MakeRoom, Truncator};

/// The state of one shard's upkeep.
pub struct Upkeep {
    options: UpkeepOptions,
    retention: Retention,
    cleaner: Cleaner,
    /// The segment that the cleaner is writing.
    cleaner_output: RefCell<Option<Rc<Output>>>,
    syncs: BackgroundSyncs,
    rest: Rest,
    state_usage: StateUsage,
    producer_usage: ProducerUsage,
    /// The number of consecutive checks that have found the disk full.
    full_disk_checks: Cell<u32>,
    /// The shard's part of the directory's claims on disk space.
    space_claim: Cell<SpaceClaim>,
    /// The threads that cut the files of truncated logs.
    cutters: Workers,
    stats: Rc<Stats>,
    reading: Rc<Reading>,
    runner: Rc<PlanRunner>,
    partitions: Rc<Partitions>,
    host: Rc<Host>,
}

/// The settings of an [`Upkeep`], as `EngineOptions` describes them.
pub(crate) struct UpkeepOptions {
    pub first_retention_ms: u64,
    pub retention_check_ms: u64,
    pub cleaner: CleanerOptions,
    pub faults: Option<FaultHook>,
}

/// The state of one partition's upkeep.
#[derive(Default)]
pub(crate) struct UpkeepState {
    /// The earliest time for the next attempt to resume the log while it is read-only.
    resume_not_before: Cell<Option<Instant>>,
    /// Whether a coordinator appends to the log.
    is_coordinator_log: Cell<bool>,
    /// The blocks that are allocated in advance, for appends on a full disk.
    headroom: Cell<Option<Headroom>>,
    /// Whether appends wait for a compaction, which is then due however little is dirty.
    is_compaction_awaited: Cell<bool>,
    input: Cell<Option<Box<Input>>>,
}

impl Upkeep {
    pub(crate) fn new(
        options: UpkeepOptions,
        reading: Rc<Reading>,
        runner: Rc<PlanRunner>,
        partitions: Rc<Partitions>,
        host: Rc<Host>,
        stats: Rc<Stats>,
    ) -> Upkeep {
        Upkeep {
            options,
            retention: Retention::default(),
            cleaner: Cleaner::default(),
            cleaner_output: RefCell::default(),
            syncs: BackgroundSyncs::default(),
            rest: Rest::default(),
            state_usage: StateUsage::default(),
            producer_usage: ProducerUsage::default(),
            full_disk_checks: Cell::new(0),
            space_claim: Cell::default(),
            cutters: Workers::new("truncation", CUTS_MAX),
            stats,
            reading,
            runner,
            partitions,
            host,
        }
    }

    /// The state of retention.
    pub fn retention(&self) -> &Retention {
        &self.retention
    }

    /// The state of compaction.
    pub fn cleaner(&self) -> &Cleaner {
        &self.cleaner
    }
}
