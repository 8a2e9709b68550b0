//! The four *routes* on which an append reaches the disk.

/// The way in which the batches of an append are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum Route {
    /// A record of the commit journal makes the batches durable. They stay in the write cache until
    /// a write-out, so the append has no plan. Small durable appends take this route.
    Journal(RecordState),
    /// A record makes the batches durable, while a plan writes them without a sync. The append
    /// waits for both. It takes this route if its batches may not stay in the write cache.
    JournalAndWrite(RecordState),
    /// A plan writes the batches and syncs the file. Durable appends take this route if they are
    /// large, if they roll, or if no journal is usable.
    WriteAndSync,
    /// A plan writes the batches without a sync, as the page-cache mode allows.
    Write,
}

/// The state of the journal record that covers the append in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum RecordState {
    /// Neither the record nor the plan has completed.
    InFlightWithPlan,
    /// Only the record is outstanding. The plan has completed, or the route has none.
    InFlightAlone,
    /// The record is durable.
    Written,
    /// The record could not be written.
    Lost,
}

impl Route {
    /// Whether the append has file operations of its own.
    pub fn has_steps(self) -> bool {
        !matches!(self, Route::Journal(_))
    }

    /// Whether the append's plan syncs what it writes.
    pub fn is_synced(self) -> bool {
        self == Route::WriteAndSync
    }

    /// The state of the journal record, if the route has one.
    pub fn record(self) -> Option<RecordState> {
        match self {
            Route::Journal(record) | Route::JournalAndWrite(record) => Some(record),
            Route::WriteAndSync | Route::Write => None,
        }
    }

    /// Like [`Route::record`], for a completion that changes the state.
    pub fn record_mut(&mut self) -> Option<&mut RecordState> {
        match self {
            Route::Journal(record) | Route::JournalAndWrite(record) => Some(record),
            Route::WriteAndSync | Route::Write => None,
        }
    }
}
