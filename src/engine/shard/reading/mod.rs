//! Reads from a partition: from an offset or a time to bytes that are checked for damage.

mod checks;
mod cold;
pub(crate) mod damage;
mod entries;
mod header_walk;
mod index_cache;
mod index_lookup;
mod locate;
mod read_ahead;
mod remainder;
mod replay;
mod slice;
mod tail;
mod times;
mod trust;
mod txn_indexes;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::{Mutex, Semaphore};

use self::checks::CHECKS_MAX;
use self::index_cache::IndexCache;
use self::read_ahead::ReadAhead;
use self::slice::Loans;
use self::trust::{Allowance, LogPosition, Trust};
use self::txn_indexes::CONFIRMATIONS_MAX;
use crate::disk::workers::Workers;
use crate::disk::{DiskError, FileId};
use crate::shard::directory::Host;
use crate::shard::partitions::{PartitionCell, Partitions};
use crate::shard::plans::{FilePin, PlanRunner};
use crate::shard::runtime::Stats;
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, Timestamp};

pub(crate) use self::read_ahead::PlannedRead;
pub use self::remainder::Remainder;
pub use self::slice::{LentSlice, ReadSlice};
pub use self::times::find_record;

/// The state that the reads of one shard share.
pub struct Reading {
    splice_bytes_min: ByteCount,
    /// The pages that readers have read from the indexes of sealed segments.
    index_cache: RefCell<IndexCache>,
    read_ahead: ReadAhead,
    /// The descriptors that are lent to other shards.
    loans: RefCell<Loans>,
    /// The threads that confirm transaction indexes, that is, compare them with their segments.
    confirmers: Workers,
    /// The threads that check batches and search indexes for readers.
    checkers: Workers,
    /// A check takes a permit before its descriptor, so that waiting checks hold none.
    check_permits: Semaphore,
    /// The remaining budget for checking batches a second time.
    recheck_allowance: RefCell<Allowance>,
    stats: Rc<Stats>,
    runner: Rc<PlanRunner>,
    partitions: Rc<Partitions>,
    host: Rc<Host>,
}

/// The state that the reads of one partition share.
#[derive(Default)]
pub(crate) struct ReadState {
    /// The parts of the log that readers get without a check.
    trust: RefCell<Trust>,
    /// Whether a wrong index has been logged.
    has_wrong_index: Cell<bool>,
    /// The file for which a read has last turned the kernel's read-ahead off.
    prepared_file: Cell<Option<FileId>>,
    /// Held while a transaction index is being confirmed.
    confirming: Arc<Mutex<()>>,
}

/// Reads from one partition. It is cheap to make and to clone.
#[derive(Clone)]
pub(crate) struct Reader {
    reading: Rc<Reading>,
    cell: Rc<PartitionCell>,
    /// Whether acknowledgements wait for these reads.
    are_reads_awaited: bool,
    /// Whether the caller computes the checksums itself; see [`Reader::read_unchecked`].
    are_reads_unchecked: bool,
}

/// The reason why records could not be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is out of range, or the log is offline.
    #[error(transparent)]
    Log(#[from] crate::log::ReadError),
    /// The file could not be read.
    #[error("reading failed: {0}")]
    Disk(DiskError),
    /// The file has no valid batch at a position where one must begin.
    #[error("no valid batch at position {at}")]
    Corrupt {
        /// The position in the segment's `.log`.
        at: Position,
    },
}

impl ReadError {
    /// Advice for the operator of a server, to be appended to the error's message. It may be empty.
    pub fn remedy(self) -> &'static str {
        match self {
            ReadError::Corrupt { .. } => "; stop the server and run `uringlog repair`",
            ReadError::Log(_) | ReadError::Disk(_) => "",
        }
    }
}

/// The timestamp, offset and leader epoch of a record that a search by time has found.
pub type FoundRecord = (Timestamp, Offset, LeaderEpoch);

impl Reading {
    pub(crate) fn new(
        sealed_index_bytes_max: ByteCount,
        splice_bytes_min: ByteCount,
        runner: Rc<PlanRunner>,
        partitions: Rc<Partitions>,
        host: Rc<Host>,
        stats: Rc<Stats>,
    ) -> Reading {
        Reading {
            splice_bytes_min,
            index_cache: RefCell::new(IndexCache::new(sealed_index_bytes_max)),
            read_ahead: ReadAhead::new(),
            loans: RefCell::default(),
            confirmers: Workers::new("txn-indexes", CONFIRMATIONS_MAX),
            checkers: Workers::new("checks", CHECKS_MAX),
            check_permits: Semaphore::new(CHECKS_MAX),
            recheck_allowance: RefCell::default(),
            stats,
            runner,
            partitions,
            host,
        }
    }

    pub(crate) fn reader(self: &Rc<Self>, cell: &Rc<PartitionCell>) -> Reader {
        let reading = self.clone();
        Reader { reading, cell: cell.clone(), are_reads_awaited: false, are_reads_unchecked: false }
    }

    /// The threads that load cold bytes in the background.
    pub(crate) fn loaders(&self) -> &Workers {
        &self.read_ahead.loaders
    }

    /// Forgets what was kept for readers that are gone.
    pub(crate) fn expire(&self) {
        self.runner.drop_mappings();
        self.read_ahead.expire();
    }
}

impl ReadState {
    /// The bytes before `written_end` are not trusted, because an earlier run has written them.
    pub(crate) fn new(written_end: LogPosition) -> ReadState {
        let state = ReadState::default();
        state.trust.borrow_mut().begin_at(written_end);
        state
    }
}

impl Reader {
    fn pin(&self, segment: Offset, file: FileId) -> FilePin {
        FilePin::new(&self.reading.runner, &self.cell, segment, file)
    }
}
