//! The logs whose next housekeeping plan should start before the next tick. After a retention pass,
//! for example, a log has many plans in a row.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use tokio::sync::Notify;

use super::Partitions;
use super::cell::PartitionCell;
use crate::shard::runtime::now;

#[derive(Default)]
pub(super) struct HousekeepingQueue {
    cells: RefCell<VecDeque<Rc<PartitionCell>>>,
    wakeup: Notify,
}

impl Partitions {
    /// Queues the log if it has a housekeeping plan due, so that the plan need not wait for the
    /// next tick.
    pub(crate) fn queue_housekeeping(&self, cell: &Rc<PartitionCell>) {
        let is_due = cell.log().next_due().is_some_and(|due| due <= now());
        if !is_due {
            return;
        }
        let mut queue = self.housekeeping.cells.borrow_mut();
        // One entry is enough, because the completion of the plan queues the log again.
        if !queue.iter().any(|queued| Rc::ptr_eq(queued, cell)) {
            queue.push_back(cell.clone());
        }
        self.housekeeping.wakeup.notify_one();
    }

    /// Waits until a log may have been queued.
    pub(crate) async fn until_queued(&self) {
        self.housekeeping.wakeup.notified().await;
    }

    /// Takes the log that has been queued longest. Each further log ends another wait.
    pub(crate) fn take_queued(&self) -> Option<Rc<PartitionCell>> {
        let mut queue = self.housekeeping.cells.borrow_mut();
        let oldest = queue.pop_front();
        if !queue.is_empty() {
            self.housekeeping.wakeup.notify_one();
        }
        oldest
    }
}
