//! The shard's partitions, and the tasks that wait for them. Nothing here touches the disk.

mod cell;
mod change_feed;
mod cuts;
mod housekeeping_queue;
mod offset_waits;
mod reports;
mod retention_log;
mod shared_logs;
mod wait_queues;

use std::path::Path;
use std::rc::Rc;

use crate::format::journal::PartitionName;
use crate::log::log_manager::Usage;
use crate::log::{AppendError, Summary};
use crate::shard::core::Core;
use crate::shard::handles::{Engine, Partition};
use crate::units::Offset;

pub use self::cell::PartitionCell;
pub use self::change_feed::{Feed, ReaderEnd, Subscription};
pub(crate) use self::cuts::CutFlag;
pub use self::offset_waits::{HighWatermarkWait, StoredWait};
pub use self::retention_log::RETENTION_TARGET;
pub(crate) use self::retention_log::RetentionLog;
pub(crate) use self::shared_logs::SharedLogs;
pub use self::wait_queues::Wakeup;

impl Core {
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

    /// All partitions. Frequent tasks use [`Core::active_cells`].
    pub fn cells(&self) -> Vec<Rc<PartitionCell>> {
        self.partitions.borrow().values().cloned().collect()
    }

    /// One partition, by the number of its log.
    pub fn cell(&self, number: u32) -> Option<Rc<PartitionCell>> {
        self.partitions.borrow().get(&number).cloned()
    }

    pub(crate) fn cell_at(&self, directory: &Path) -> Option<Rc<PartitionCell>> {
        let number = *self.by_directory.borrow().get(directory)?;
        self.cell(number)
    }

    /// Whether a clean stop has begun.
    pub fn is_stopped(&self) -> bool {
        self.stopped.get()
    }

    /// The state that the shard's logs keep in memory.
    pub fn usage(&self) -> Usage {
        self.logs.borrow().usage()
    }

    /// The number of offsets, in all logs, that are assigned but not yet stored.
    pub fn unstored_offsets(&self) -> u64 {
        self.cells().iter().map(|cell| cell.log().unstored_offsets()).sum()
    }
}

impl Partition {
    /// Fails if the engine is stopping or the log has been removed from it.
    pub(super) fn check_attached(&self) -> Result<(), AppendError> {
        if self.core.is_stopped() {
            return Err(AppendError::Offline { reason: "the server is being stopped".to_owned() });
        }
        if self.cell.is_removed() {
            return Err(self.cell.log().append_refusal().expect("a log is removed after its end"));
        }
        Ok(())
    }

    /// Returns [`Logs::summary`](crate::log::Logs::summary), a compact copy of the log's offsets. A
    /// damaged replica has no summary until it is healed.
    #[inline]
    pub(crate) fn summary(&self) -> Option<Summary> {
        let summary = self.core.logs.borrow().summary(self.number)?;
        if self.core.damaged.borrow().contains(&self.number) {
            return None;
        }
        Some(summary)
    }

    /// Sets the replica's first damaged offset. `None` means that the replica has no damage.
    pub(crate) fn set_damaged_from(&self, offset: Option<Offset>) {
        self.cell.damaged_from.set(offset);
        let mut damaged_logs = self.core.damaged.borrow_mut();
        if offset.is_some() && !self.cell.is_removed() {
            damaged_logs.insert(self.cell.number);
        } else {
            damaged_logs.remove(&self.cell.number);
        }
        self.notify_subscribers();
    }
}

impl Engine {
    /// Lists all partitions that are damaged or out of service. The list may also have a few
    /// healthy partitions, and duplicates.
    pub(crate) fn suspects(&self) -> Vec<PartitionName> {
        let logs = self.core.logs.borrow();
        let damaged_logs = self.core.damaged.borrow();
        let log_numbers = logs.active().chain(damaged_logs.iter().copied());
        log_numbers.filter_map(|number| logs.log(number).name()).collect()
    }
}
