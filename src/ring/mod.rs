//! *Internal*, except for [`probe`].
//! The ring layer: a disk on io_uring, and file ranges to sockets by splice.
//!
//! A plan becomes a *chain* of linked entries. The kernel runs them in order and cancels what
//! follows a failure, which is exactly what a plan promises. Where links alone can't keep the
//! promise, a plan runs as several chains, one after the other:
//!
//! - An operation whose failure doesn't break its link ends its chain ([`Links`]; on Linux 6.18
//!   these are `FSYNC`, `FTRUNCATE` and `RENAMEAT`). An append is one chain all the same: its sync
//!   is last.
//! - A step whose failure may be fine (an existing directory, an absent name) ends its chain, since
//!   its failure would cancel what must run, and a hard link would run what must not.
//! - A write or read that one entry can't carry (more than [`WRITE_PARTS_MAX`] parts, more than
//!   1 GiB) ends its chain, and the next one goes on behind what was done. So does a short one:
//!   the entries behind it were cancelled, and nothing of the plan is in the kernel while the
//!   remainder is prepared. That is how a short write's hidden errno comes to light, and no sync
//!   is ever queued behind a write that may yet go on.
//! - A durable write ends its chain: nothing is queued behind a write that goes past the page
//!   cache, and its short count is judged by blocks.
//! - A plan longer than the submission queue is cut where the queue ends.
//! - A step that runs as a system call (a kernel without `FTRUNCATE` or without direct descriptors
//!   in chains), or that the fault hook acts on, stands between two chains.
//!
//! A chain is pushed only when all of it fits, so it never is split over two submissions. Appends
//! that have no sync may bypass the ring ([`Writes`]), and so may their long syncs
//! and large durable writes ([`needs_flush`]).
//!
//! [`WRITE_PARTS_MAX`]: crate::disk::plain::WRITE_PARTS_MAX

mod admission;
mod buffers;
mod cached;
mod chain;
mod descriptor;
mod device;
mod direct;
mod disk;
mod durable;
mod error;
mod fault_injection;
mod files;
mod inline;
mod journal_thread;
mod lend;
mod links;
mod off_chain;
mod offload;
mod pipes;
mod read_ahead;
mod setup;
mod slots;
mod splice;
mod syscall_fallback;
mod verdict;
mod writeback;

pub mod affinity;
pub mod limits;
pub mod probe;

pub(crate) use descriptor::{duplicate, set_receive_low_water};
pub use device::needs_flush;
pub use disk::{RingCounters, RingDisk};
pub use error::{Cause, RingError};
pub use inline::Writes;
pub use links::Links;
pub use setup::{RingOptions, SetupFlags};
pub use splice::{SendError, SendFinished, Source, TRANSFERS_MAX};
pub use writeback::sync_range;
