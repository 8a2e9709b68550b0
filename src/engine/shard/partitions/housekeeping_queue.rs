//! The logs whose next housekeeping plan should start before the next tick. After a retention pass,
//! for example, a log has many plans in a row.

use std::rc::Rc;

use super::cell::PartitionCell;
use crate::shard::core::Core;
use crate::shard::runtime::clock::now;

impl Core {
    /// Queues the log if it has a housekeeping plan due, so that the plan need not wait for the
    /// next tick.
    pub(crate) fn queue_housekeeping(&self, cell: &Rc<PartitionCell>) {
        let is_due = cell.log().next_due().is_some_and(|due| due <= now());
        if !is_due {
            return;
        }
        let mut queue = self.background.queue.borrow_mut();
        // One entry is enough, because the completion of the plan queues the log again.
        if !queue.iter().any(|queued| Rc::ptr_eq(queued, cell)) {
            queue.push_back(cell.clone());
        }
        self.background.queue_wakeup.notify_one();
    }
}
