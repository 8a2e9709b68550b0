//! Which task may write the markers of a decided transaction.
//!
//! After a coordinator was loaded again it starts a new task. The earlier one must then stop,
//! because the producer may be in its next transaction by then.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use crate::coordinator::transactions::TransactionalId;

/// The number of the current round of each transaction whose markers are being written.
#[derive(Default)]
pub struct MarkerRounds {
    current: RefCell<HashMap<TransactionalId, u64>>,
    next: Cell<u64>,
}

impl MarkerRounds {
    /// Begins a round, which replaces any earlier one, and returns its number.
    pub fn begin(&self, id: TransactionalId) -> u64 {
        let number = self.next.replace(self.next.get() + 1);
        self.current.borrow_mut().insert(id, number);
        number
    }

    /// Whether no later round has replaced this one.
    pub fn is_current(&self, id: &TransactionalId, number: u64) -> bool {
        self.current.borrow().get(id) == Some(&number)
    }

    /// Ends a round. A later one stays.
    pub fn end(&self, id: &TransactionalId, number: u64) {
        if self.is_current(id, number) {
            self.current.borrow_mut().remove(id);
        }
    }
}
