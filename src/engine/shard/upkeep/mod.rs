//! Removes records and keeps the limits: retention, compaction, truncation, background syncs, and
//! the shortages of space and memory.

mod awaited_cleanup;
mod background_syncs;
mod cleaner;
mod free_space;
mod full_disk;
pub(crate) mod held_plans;
mod idle_timers;
mod producer_limit;
mod resumption;
mod retention;
mod retention_hold;
mod state_limits;
mod tick;
mod truncation;

pub(crate) use self::background_syncs::Maintenance;
pub use self::cleaner::{Cleaner, CleanerOptions};
pub(crate) use self::full_disk::Headroom;
pub(crate) use self::idle_timers::Rest;
pub(crate) use self::producer_limit::ProducerUsage;
pub use self::state_limits::StateLimits;
pub(crate) use self::state_limits::StateUsage;
pub use self::tick::{BackgroundTasks, run_queued, tick_periodically};
pub(crate) use self::truncation::MakeRoom;
pub use self::truncation::{TruncateError, Truncations};
