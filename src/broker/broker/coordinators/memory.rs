//! The portion of the memory budget that all coordinators of one kind have together.
//!
//! One pool serves all shards, because an equal part for each coordinator would be too small for
//! one large group. State grows up to the portion, and is loaded up to twice the portion. So a
//! directory opens within the budget that it was written in, although a log that is not compacted
//! yet replays state that was deleted later.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use crate::broker::coordinators::Kind;
use crate::broker::process_memory;
use crate::config::{Mebibytes, MemoryBudget, MemoryUse};
use crate::coordinator::Room;
use crate::logger;
use crate::units::{u64_of, usize_of};

/// The limit of loading, as a multiple of the portion.
const LOADED_PORTIONS_MAX: usize = 2;

/// One part in so many of the portion is reserved for existing groups and ids.
const RESERVED_FRACTION: usize = 8;

/// A warning is logged when the pool has filled to this percentage.
const WARN_PERCENT: usize = 80;

/// The warning may be repeated after the pool has fallen below this percentage.
const REARM_PERCENT: usize = 75;

/// The budget that the log advises is a multiple of this size.
const ADVICE_STEP_BYTES: u64 = 16 << 20;

/// The pools of all kinds.
#[derive(Debug)]
pub struct CoordinatorMemory {
    /// Groups, their members and their offsets.
    pub groups: Arc<Pool>,
    /// Transactional ids and their partitions.
    pub transactions: Arc<Pool>,
    /// The stored state of share groups.
    pub share_state: Arc<Pool>,
}

/// The memory of the coordinators of one kind.
#[derive(Debug)]
pub struct Pool {
    kind: Kind,
    budget: MemoryBudget,
    /// The pool's part of the budget, or `None` if there is no budget.
    portion: Option<usize>,
    /// The state of the coordinators that are loaded or being loaded.
    pub(super) used: Counter,
    /// The records that wait for the disk or for followers.
    pub(super) unwritten: Counter,
    /// The state of the coordinators that did not fit.
    pub(super) unloaded: Counter,
    /// The number of coordinators that are being loaded.
    pub(super) loading: Counter,
    /// Whether more than the portion was loaded, because the state was written under a larger
    /// budget.
    is_overfull: AtomicBool,
    has_warned: AtomicBool,
    /// The largest budget that the log has advised.
    advised_bytes: AtomicU64,
}

/// The sum of some charges.
#[derive(Default, Debug)]
pub(super) struct Counter(Arc<AtomicUsize>);

/// An amount that counts until it is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    sum: Arc<AtomicUsize>,
    amount: usize,
}

impl CoordinatorMemory {
    /// Creates empty pools.
    pub fn new(budget: MemoryBudget) -> CoordinatorMemory {
        let pool = |kind| Arc::new(Pool::new(kind, budget));
        CoordinatorMemory {
            groups: pool(Kind::Groups),
            transactions: pool(Kind::Transactions),
            share_state: pool(Kind::ShareState),
        }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.groups.used_bytes() + self.transactions.used_bytes() + self.share_state.used_bytes()
    }

    /// A sentence for each kind whose coordinators are not all loaded for lack of memory.
    pub fn shortages(&self) -> impl Iterator<Item = String> {
        let pools = [&self.groups, &self.transactions, &self.share_state].into_iter();
        pools.filter(|pool| pool.unloaded.get() != 0).map(|pool| pool.shortage())
    }
}

impl Pool {
    fn new(kind: Kind, budget: MemoryBudget) -> Pool {
        Pool {
            kind,
            budget,
            portion: budget.portion(MemoryUse::CoordinatorState).map(usize_of),
            used: Counter::default(),
            unwritten: Counter::default(),
            unloaded: Counter::default(),
            loading: Counter::default(),
            is_overfull: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
            advised_bytes: AtomicU64::new(0),
        }
    }

    /// The memory that the state takes.
    pub fn used_bytes(&self) -> usize {
        self.used.get()
    }

    /// The memory use at which new groups or ids are refused, or `None` if there is no budget.
    pub fn bytes_max(&self) -> Option<usize> {
        self.portion.map(|portion| portion - portion / RESERVED_FRACTION)
    }

    /// The memory that the next event of a coordinator may take.
    pub(super) fn room(&self) -> Room {
        let Some(portion) = self.portion else { return Room::UNLIMITED };
        let Some(new_max) = self.bytes_max() else { return Room::UNLIMITED };

        let writes_max = self.budget.limit(MemoryUse::CoordinatorWrites, usize::MAX);
        let is_backlogged = writes_max < self.unwritten.get();
        // The members of loaded groups must be able to join, also in a budget that was lowered.
        let is_overfull = self.is_overfull.load(Ordering::Relaxed);
        let existing_max = if is_overfull { portion + new_max } else { portion };
        let is_process_full = process_memory::is_full(&self.budget);
        let existing_bytes = existing_max.saturating_sub(self.used.get());
        Room {
            new_bytes: if is_process_full { 0 } else { new_max.saturating_sub(self.used.get()) },
            existing_bytes: existing_bytes.min(process_memory::room_for_existing(&self.budget)),
            is_backlogged,
        }
    }

    /// Whether loading may take so many more bytes.
    pub(super) fn may_load(&self, bytes: usize) -> bool {
        let Some(portion) = self.portion else { return true };
        let total = self.used.get().saturating_add(bytes);
        if total <= portion {
            return true;
        }
        total <= LOADED_PORTIONS_MAX * portion && !process_memory::is_measured_full(&self.budget)
    }

    /// Notes that a coordinator has been loaded.
    pub(super) fn note_loaded(&self) {
        let is_overfull = self.portion.is_some_and(|portion| portion < self.used.get());
        self.is_overfull.store(is_overfull, Ordering::Relaxed);
    }

    /// Warns once when the pool is nearly full. Monitoring warns of the other limits, but clients
    /// can fill this pool between two of its surveys.
    pub(super) fn warn_if_near(&self) {
        let Some(max) = self.bytes_max() else { return };
        let percent = self.used.get() / max.div_ceil(100);
        let has_warned = self.has_warned.load(Ordering::Relaxed);
        if has_warned && percent < REARM_PERCENT {
            self.has_warned.store(false, Ordering::Relaxed);
        }
        if has_warned || percent < WARN_PERCENT {
            return;
        }

        // Several shards may get here at once, and only the first of them warns.
        let is_first = !self.has_warned.swap(true, Ordering::Relaxed);
        if is_first {
            logger::warn!(
                "At {percent}% of a limit: {} have used {} of their {} of memory, and further ones \
                 are refused at the limit. {}",
                self.kind.contents(),
                Mebibytes(u64_of(self.used.get())),
                Mebibytes(u64_of(max)),
                self.kind.memory_remedy()
            );
        }
    }

    /// Logs the budget that the coordinators need, once all have been loaded or measured.
    pub(super) fn advise(&self) {
        let needed = self.needed_budget();
        if self.loading.get() != 0 {
            return;
        }
        let advised_before = self.advised_bytes.fetch_max(needed, Ordering::Relaxed);
        if advised_before < needed {
            logger::error!("{}", self.shortage());
        }
    }

    fn shortage(&self) -> String {
        format!(
            "The stored {} need a memory budget of {}, so some partitions of {} are not loaded \
             and their clients wait. Nothing is lost. Give the server that much memory.",
            self.kind.contents(),
            Mebibytes(self.needed_budget()),
            self.kind.topic_name()
        )
    }

    /// The budget in which all coordinators can be loaded, with a margin because some sizes are
    /// estimates.
    fn needed_budget(&self) -> u64 {
        let budget = self.budget.bytes.map_or(0, |bytes| bytes.0);
        let loaded_max = u64_of(LOADED_PORTIONS_MAX * self.portion.unwrap_or(0)).max(1);
        let budget_per_state_byte = budget / loaded_max;

        let state_bytes = u64_of(self.used.get() + self.unloaded.get());
        let needed = state_bytes.saturating_mul(budget_per_state_byte).max(budget);
        let margin = needed / 8;
        (needed + margin).next_multiple_of(ADVICE_STEP_BYTES)
    }
}

impl Counter {
    pub fn charge(&self, amount: usize) -> Charge {
        let mut charge = Charge { sum: self.0.clone(), amount: 0 };
        charge.set(amount);
        charge
    }

    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Charge {
    pub fn set(&mut self, amount: usize) {
        if amount != self.amount {
            // If the amount shrinks, the difference wraps around and the addition subtracts.
            let difference = amount.wrapping_sub(self.amount);
            self.sum.fetch_add(difference, Ordering::Relaxed);
            self.amount = amount;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
