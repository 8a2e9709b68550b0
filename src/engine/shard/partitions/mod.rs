//! The shard's partitions, and the tasks that wait for them. Nothing here runs a plan.

mod cell;
mod change_feed;
mod cuts;
mod housekeeping_queue;
mod offset_waits;
mod reports;
mod retention_log;
mod shared_logs;
mod wait_queues;

use std::cell::{Cell, Ref, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use self::housekeeping_queue::HousekeepingQueue;
use self::retention_log::RetentionLog;
use self::shared_logs::{Changing, SharedLogs};
use crate::format::journal::PartitionName;
use crate::log::manager::Usage;
use crate::log::{AppendError, Logs, Summary};
use crate::shard::directory::Host;
use crate::shard::runtime::Stats;
use crate::units::Offset;

pub use self::cell::PartitionCell;
pub use self::change_feed::{Feed, ReaderEnd, Subscription};
pub(crate) use self::cuts::CutFlag;
pub use self::offset_waits::{HighWatermarkWait, StoredWait};
pub use self::retention_log::RETENTION_TARGET;
pub use self::wait_queues::Wakeup;

/// The partitions of one shard.
pub struct Partitions {
    /// The logs. Each cell reads its own log here.
    logs: Rc<SharedLogs>,
    /// The cells, by the numbers of their logs. A number is never used twice.
    cells: RefCell<FxHashMap<u32, Rc<PartitionCell>>>,
    /// The numbers of the logs, by their directories.
    by_directory: RefCell<FxHashMap<Arc<Path>, u32>>,
    /// The numbers of the damaged replicas, which wait to be truncated and fetched again. With this
    /// set, no timer has to search all logs for them.
    damaged: RefCell<FxHashSet<u32>>,
    /// The number that the next log or journal gets.
    next_owner: Cell<u32>,
    is_stopped: Cell<bool>,
    housekeeping: HousekeepingQueue,
    retention_log: RefCell<RetentionLog>,
    stats: Rc<Stats>,
    host: Rc<Host>,
}

impl Partitions {
    pub(crate) fn new(host: Rc<Host>, stats: Rc<Stats>) -> Partitions {
        Partitions {
            logs: Rc::default(),
            cells: RefCell::default(),
            by_directory: RefCell::default(),
            damaged: RefCell::default(),
            next_owner: Cell::new(0),
            is_stopped: Cell::new(false),
            housekeeping: HousekeepingQueue::default(),
            retention_log: RefCell::default(),
            stats,
            host,
        }
    }

    #[inline]
    pub(crate) fn logs(&self) -> Ref<'_, Logs> {
        self.logs.borrow()
    }

    /// Borrows the logs for a change that needs no plan. Other changes use `PlanRunner::in_turn`.
    #[inline]
    pub(crate) fn logs_mut(&self) -> Changing<'_, Logs> {
        self.logs.borrow_mut()
    }

    /// Makes the cell of a log that the logs have just got.
    pub(crate) fn add_cell(&self, number: u32, directory: Arc<Path>) -> Rc<PartitionCell> {
        self.by_directory.borrow_mut().insert(directory.clone(), number);
        let cell = Rc::new(PartitionCell::new(number, self.logs.clone(), directory));
        self.cells.borrow_mut().insert(number, cell.clone());
        cell
    }

    pub(crate) fn remove_cell(&self, cell: &PartitionCell) {
        // A newer partition may have taken over the directory.
        if self.cell_at(&cell.directory).is_some_and(|owner| owner.number == cell.number) {
            self.by_directory.borrow_mut().remove(&cell.directory);
        }
        self.cells.borrow_mut().remove(&cell.number);
        self.damaged.borrow_mut().remove(&cell.number);
    }

    pub(crate) fn cells_by_number(&self) -> Ref<'_, FxHashMap<u32, Rc<PartitionCell>>> {
        self.cells.borrow()
    }

    /// Refuses all further appends, for a clean stop.
    pub(crate) fn stop(&self) {
        self.is_stopped.set(true);
    }

    /// Returns a new number for a log or a journal, which identifies its files and plans.
    pub(crate) fn next_number(&self) -> u32 {
        let number = self.next_owner.get();
        self.next_owner.set(number + 1);
        number
    }

    /// The partitions that have work due, are out of service, or were changed since the last tick.
    pub(crate) fn active_cells(&self) -> Vec<Rc<PartitionCell>> {
        self.logs.borrow().active().filter_map(|number| self.cell(number)).collect()
    }

    /// All partitions. Frequent tasks use `active_cells`.
    pub fn cells(&self) -> Vec<Rc<PartitionCell>> {
        self.cells.borrow().values().cloned().collect()
    }

    /// One partition, by the number of its log.
    pub fn cell(&self, number: u32) -> Option<Rc<PartitionCell>> {
        self.cells.borrow().get(&number).cloned()
    }

    pub(crate) fn cell_at(&self, directory: &Path) -> Option<Rc<PartitionCell>> {
        let number = *self.by_directory.borrow().get(directory)?;
        self.cell(number)
    }

    /// Whether a clean stop has begun.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.get()
    }

    /// The state that the shard's logs keep in memory.
    pub fn usage(&self) -> Usage {
        self.logs.borrow().usage()
    }

    /// The number of offsets, in all logs, that are assigned but not yet stored.
    pub fn unstored_offsets(&self) -> u64 {
        self.cells().iter().map(|cell| cell.log().unstored_offsets()).sum()
    }

    /// Fails if the engine is stopping or the log has been removed from it.
    pub(super) fn check_attached(&self, cell: &PartitionCell) -> Result<(), AppendError> {
        if self.is_stopped() {
            return Err(AppendError::Offline { reason: "the server is being stopped".to_owned() });
        }
        if cell.is_removed() {
            return Err(cell.log().append_refusal().expect("a log is removed after its end"));
        }
        Ok(())
    }

    /// Returns [`Logs::summary`](crate::log::Logs::summary), a compact copy of the log's offsets. A
    /// damaged replica has no summary until it is healed.
    #[inline]
    pub(crate) fn summary(&self, number: u32) -> Option<Summary> {
        let summary = self.logs.borrow().summary(number)?;
        if self.damaged.borrow().contains(&number) {
            return None;
        }
        Some(summary)
    }

    /// Sets the replica's first damaged offset. `None` means that the replica has no damage.
    pub(crate) fn set_damaged_from(&self, cell: &PartitionCell, offset: Option<Offset>) {
        cell.damaged_from.set(offset);
        let mut damaged_logs = self.damaged.borrow_mut();
        if offset.is_some() && !cell.is_removed() {
            damaged_logs.insert(cell.number);
        } else {
            damaged_logs.remove(&cell.number);
        }
        self.notify_subscribers(cell.number);
    }

    /// Lists all partitions that are damaged or out of service. The list may also have a few
    /// healthy partitions, and duplicates.
    pub(crate) fn suspects(&self) -> Vec<PartitionName> {
        let logs = self.logs.borrow();
        let damaged_logs = self.damaged.borrow();
        let log_numbers = logs.active().chain(damaged_logs.iter().copied());
        log_numbers.filter_map(|number| logs.log(number).name()).collect()
    }
}
