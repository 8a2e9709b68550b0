//! The storage interface: plans of file operations, and the disks that run them.
//!
//! The log does no I/O. It describes what it needs as a [`Plan`], an ordered list of [`Step`]s such
//! as "write these bytes, then this index entry, then sync", and a [`Disk`] runs it. There are
//! three disks, and the same plans leave the same bytes on each:
//!
//! - [`plain::PlainDisk`] makes ordinary system calls.
//! - `ring::RingDisk` submits a plan to io_uring as linked entries.
//! - [`sim::SimDisk`] keeps its files in memory and injects crashes and faults, for tests.
//!
//! [`reopening::Reopening`] wraps any of them and limits how many files are open at a time.
//!
//! Every disk follows these rules:
//!
//! - The steps of a plan run in order, and the first failure ends the plan.
//! - After a short write, the disk writes the rest for as long as it makes progress. If it then
//!   fails, it reports the cause and sets [`StepFailure::partial`].
//! - A step that had no effect and failed with a transient error is retried a bounded number of
//!   times ([`errors::is_retried`]).
//! - A failed sync is never retried: Linux may have dropped the dirty pages, so a second attempt
//!   could succeed without the data. The same holds for [`Step::WriteDurable`], which includes a
//!   sync. A planner may sync again only after a failure that [`errors::is_failed_sync`] excludes.
//! - A step on a file that is not open fails with `EBADF`.

pub mod plan;

mod listed;

pub mod aligned;

pub mod mmap;

pub mod read_buffers;

pub mod errors;

pub mod faults;

pub(crate) mod thread_group;
pub mod workers;

pub(crate) mod parallel;

pub mod log_file;

pub(crate) mod pool;

pub(crate) mod sparse;

pub mod writeback;

pub(crate) mod blocking;
pub(crate) mod dirfd;

pub(crate) mod fs;

pub(crate) mod backup;

pub mod device;

pub(crate) mod file_lock;

pub mod plain;

pub mod reopening;

pub mod uncached;

pub(crate) mod page_cache;

pub(crate) mod scheduler;

pub mod sim;

pub mod lock;

pub mod reserve;

pub use aligned::{Aligned, BLOCK_BYTES};
pub use listed::Listed;
pub use plan::{Disk, DiskError, FileId, Finished, Lane, Place, Plan, PlanTag, Step, StepFailure};
