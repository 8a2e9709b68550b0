//! Reads from a partition: from an offset or a time to verified batches.
//!
//! One rule guards against damage: a batch that comes from the device is verified before a reader
//! gets it. Nobody else would notice the damage, since many consumers verify no checksum, and none
//! can verify an offset or a length.
//!
//! ```text
//! locate --+-- in_memory: the write cache, or trusted bytes of the page cache --+--> slice
//!          +-- cold: cursor -> load and check -> boundaries -------------------+
//! ```

mod cold;
mod cursor;
mod cursors;
pub(crate) mod damage;
mod diagnosis;
mod files;
mod headers;
mod in_memory;
mod index_cache;
mod index_lookup;
mod load;
mod locate;
mod pin;
mod pipes;
mod remainder;
mod replay;
mod slice;
mod slice_bytes;
mod times;
mod trust;
mod txn_indexes;

use std::cell::{Cell, OnceCell, RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::{Mutex, Semaphore};

use self::cursors::{Cursors, DirectReads};
use self::diagnosis::CHECKS_MAX;
use self::index_cache::IndexCache;
use self::load::{LOADS_MAX, Pause};
use self::pipes::Pipes;
use self::slice::Loans;
use self::trust::{LogPosition, Trust};
use self::txn_indexes::CONFIRMATIONS_MAX;
use crate::disk::read_buffers::BufferPool;
use crate::disk::scheduler::read_ahead::Memory;
use crate::disk::workers::Workers;
use crate::disk::{DiskError, FileId};
use crate::shard::directory::Host;
use crate::shard::partitions::{PartitionCell, Partitions};
use crate::shard::plans::PlanRunner;
use crate::shard::runtime::Stats;
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, Timestamp, u64_of};

pub(crate) use self::files::open_to_read;
pub use self::pipes::Pipe;
pub use self::remainder::Remainder;
pub use self::slice::{LentSlice, ReadSlice};
pub use self::slice_bytes::InMemory;
pub use self::times::find_record;

/// The state that the reads of one shard share.
pub struct Reading {
    splice_bytes_min: ByteCount,
    policy: Cell<ReadPolicy>,
    /// The pages that readers have read from the indexes of sealed segments.
    index_cache: RefCell<IndexCache>,
    cursors: RefCell<Cursors>,
    /// The first load creates the pool, with the limit of the policy.
    buffers: OnceCell<BufferPool>,
    /// Whether the file system suits direct I/O, which the first load finds out.
    has_direct_io: OnceCell<bool>,
    /// The loads in flight. Those that acknowledgements wait for queue behind no others.
    background_loads: Semaphore,
    awaited_loads: Semaphore,
    pause: Pause,
    pipes: RefCell<Pipes>,
    /// The descriptors that are lent to other shards.
    loans: RefCell<Loans>,
    /// The threads that make the loads which are not on a ring. They mostly wait for the device.
    loaders: Workers,
    /// The threads that confirm transaction indexes, that is, compare them with their segments.
    confirmers: Workers,
    /// The threads that search indexes, and the bounds of damage, for readers.
    checkers: Workers,
    /// A search for damage takes a permit before its descriptor, so that waiting ones hold none.
    check_permits: Semaphore,
    stats: Rc<Stats>,
    runner: Rc<PlanRunner>,
    partitions: Rc<Partitions>,
    host: Rc<Host>,
}

/// The settings of a [`Reading`], as `EngineOptions` describes them.
pub(crate) struct ReadingOptions {
    pub sealed_index_bytes_max: ByteCount,
    pub splice_bytes_min: ByteCount,
    pub pipes_max: usize,
}

/// The way and the memory for the loads of a shard's readers.
#[derive(Clone, Copy, Debug)]
pub struct ReadPolicy {
    /// The rule for the first pass over old records.
    pub first_pass: FirstPass,
    /// The limit for the read buffers.
    pub buffer_bytes_max: ByteCount,
    /// The limit for the bytes that are loaded into the page cache, and have yet to be sent.
    pub page_cache_bytes_max: ByteCount,
}

/// The way in which old records are read for the first time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FirstPass {
    /// They bypass the page cache if the device is fast.
    Auto,
    /// They bypass the page cache on any device.
    Direct,
    /// They go through the page cache, and are spliced.
    Splice,
}

/// The state that the reads of one partition share.
#[derive(Default)]
pub(crate) struct ReadState {
    /// Use [`Reader::trust`], which notices the end of the trust.
    trust: RefCell<Trust>,
    direct_reads: RefCell<DirectReads>,
    /// Whether reads fail at damage instead of skipping it.
    is_strict: Cell<bool>,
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
            ReadError::Corrupt { .. } => {
                "; stop the server and run `uringlog repair DIR --in-place`"
            }
            ReadError::Log(_) | ReadError::Disk(_) => "",
        }
    }

    /// Whether the error shows that a file no longer holds what was written to it.
    pub(crate) fn shows_damage(self) -> bool {
        matches!(self, ReadError::Corrupt { .. } | ReadError::Disk(DiskError::UnexpectedEnd))
    }
}

/// The timestamp, offset and leader epoch of a record that a search by time has found.
pub type FoundRecord = (Timestamp, Offset, LeaderEpoch);

impl Default for ReadPolicy {
    fn default() -> ReadPolicy {
        ReadPolicy {
            first_pass: FirstPass::Auto,
            buffer_bytes_max: ByteCount(64 << 20),
            page_cache_bytes_max: ByteCount(u64::MAX),
        }
    }
}

impl Reading {
    pub(crate) fn new(
        options: ReadingOptions,
        runner: Rc<PlanRunner>,
        partitions: Rc<Partitions>,
        host: Rc<Host>,
        stats: Rc<Stats>,
    ) -> Reading {
        Reading {
            splice_bytes_min: options.splice_bytes_min,
            policy: Cell::default(),
            index_cache: RefCell::new(IndexCache::new(options.sealed_index_bytes_max)),
            cursors: RefCell::default(),
            buffers: OnceCell::new(),
            has_direct_io: OnceCell::new(),
            background_loads: Semaphore::new(LOADS_MAX),
            awaited_loads: Semaphore::new(LOADS_MAX),
            pause: Pause::default(),
            pipes: RefCell::new(Pipes::new(options.pipes_max)),
            loans: RefCell::default(),
            loaders: Workers::new("read-ahead", 2 * LOADS_MAX),
            confirmers: Workers::new("txn-indexes", CONFIRMATIONS_MAX),
            checkers: Workers::new("checks", CHECKS_MAX),
            check_permits: Semaphore::new(CHECKS_MAX),
            stats,
            runner,
            partitions,
            host,
        }
    }

    /// Sets the policy, which must happen before the first read.
    pub(crate) fn set_policy(&self, policy: ReadPolicy) {
        assert!(self.buffers.get().is_none());
        self.policy.set(policy);
    }

    pub(crate) fn reader(self: &Rc<Self>, cell: &Rc<PartitionCell>) -> Reader {
        let reading = self.clone();
        Reader { reading, cell: cell.clone(), are_reads_awaited: false, are_reads_unchecked: false }
    }

    /// The threads for background transfers that wait for the device.
    pub(crate) fn loaders(&self) -> &Workers {
        &self.loaders
    }

    /// Forgets what was kept for readers that are gone, and frees their memory.
    pub(crate) fn expire(&self) {
        let Some(buffers) = self.buffers.get() else { return };
        self.cursors.borrow_mut().expire(Instant::now());
        buffers.shrink();
        self.stats.read_buffer_bytes.set(buffers.mapped_bytes().0);
    }

    fn buffers(&self) -> &BufferPool {
        self.buffers.get_or_init(|| BufferPool::new(self.policy.get().buffer_bytes_max))
    }

    fn memory(&self) -> Memory {
        Memory {
            buffer_bytes: u64_of(self.buffers().bytes_max()),
            page_cache_bytes: self.policy.get().page_cache_bytes_max.0,
            cursors: self.cursors.borrow().share_count(),
        }
    }

    /// Frees the buffers of old loads until so many bytes are available. Returns whether they are.
    fn make_room(&self, bytes: u64) -> bool {
        while u64_of(self.buffers().available_bytes()) < bytes {
            if !self.cursors.borrow_mut().evict_oldest() {
                return false;
            }
        }
        true
    }

    /// Whether a response that holds so many bytes of read buffers may begin a further cold read.
    pub(crate) fn has_spare_buffers(&self, buffered: ByteCount) -> bool {
        let memory = self.memory();
        buffered.0 < memory.response_bytes() && self.make_room(memory.reserve_for_waiting())
    }
}

impl ReadState {
    /// The bytes before `written_end` are not trusted, because an earlier run has written them.
    pub(crate) fn new(written_end: LogPosition) -> ReadState {
        ReadState { trust: RefCell::new(Trust::new(written_end)), ..ReadState::default() }
    }
}

impl Reader {
    /// Returns a reader whose reads are no background work, because acknowledgements wait for them.
    pub(crate) fn awaited(&self) -> Reader {
        Reader { are_reads_awaited: true, ..self.clone() }
    }

    /// Makes reads fail at damage instead of skipping it, for a log that must be read completely.
    pub(crate) fn refuse_damage(&self) {
        self.cell.reading.is_strict.set(true);
    }

    /// Makes readers load and check all bytes that the files have now before they get them again.
    pub(crate) fn distrust(&self) {
        self.end_trust();
        self.reading.cursors.borrow_mut().end_all_of(self.cell.number);
    }

    /// Ends the trust in the page cache, which lacks bytes that were trusted.
    pub(crate) fn end_trust(&self) {
        self.trust().end_flag.set();
    }

    fn trust(&self) -> RefMut<'_, Trust> {
        let mut trust = self.cell.reading.trust.borrow_mut();
        if trust.end_flag.is_set() {
            trust.renew(self.cell.log().written_end());
        }
        trust
    }
}
