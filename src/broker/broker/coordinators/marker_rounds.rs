//! Decides which task may write the markers of a decided transaction. The work of one such task is
//! a *round*.
//!
//! A coordinator that has been loaded again starts a new task. The earlier task must then stop,
//! because the producer may soon be in its next transaction.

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
        let number = self.next.get();
        self.next.set(number + 1);
        self.current.borrow_mut().insert(id, number);
        number
    }

    /// Whether no later round has replaced this one.
    pub fn is_current(&self, id: &TransactionalId, number: u64) -> bool {
        self.current.borrow().get(id) == Some(&number)
    }

    /// Ends a round, unless a later round has replaced it.
    pub fn end(&self, id: &TransactionalId, number: u64) {
        if self.is_current(id, number) {
            self.current.borrow_mut().remove(id);
        }
    }
}
