//! The io_uring engine: a disk that runs plans as linked entries.
//!
//! Only [`probe`] belongs to the library's stable interface.
//!
//! A *plan* is an ordered list of file operations (*steps*) that stops at the first failure.
//! `RingDisk` turns a plan into a *chain*: submission queue entries joined by `IOSQE_IO_LINK`.
//! The kernel runs the entries in order and cancels those after a failure, as a plan requires. A
//! durable append is one chain, submitted with one system call:
//!
//! ```text
//! open O_DIRECT -> write whole blocks -> close -> remainder -> index -> time index -> fdatasync
//! ```
//!
//! The *remainder* is the data after the last whole block, which goes through the page cache.
//!
//! Where links cannot guarantee a plan's order, the plan runs as several chains. Each chain is
//! submitted when the previous one has completed. A chain ends:
//!
//! - After an operation whose failure does not cancel the linked entries. [`Links`] probes for
//!   these; on Linux 6.18 they are `FSYNC`, `FTRUNCATE` and `RENAMEAT`.
//! - After a step whose error may be harmless, such as `EEXIST` from `mkdir`. A link would cancel
//!   the next step on a harmless error, and a hard link would run it after a real one.
//! - After a short read or write. The kernel cancels the rest of the chain, and the next chain
//!   resumes the step. Resuming also reveals the errno, which a short count hides.
//! - After every write while `RLIMIT_FSIZE` is set, because a write that it cuts short may cancel
//!   nothing.
//! - After a read or write that one entry cannot carry: more than `WRITE_PARTS_MAX` buffers, or
//!   more than 1 GiB.
//! - After a journal write (`Step::WriteDurable`).
//! - Where the submission queue ends. A chain is never split over two submissions.
//! - After a load (`Step::Load`), whose read may be longer than its range.
//! - Before a step that runs as a system call because io_uring has no operation for it.
//! - Before a step that a test's fault hook intercepts.
//!
//! Buffered I/O gains nothing from a ring, so four kinds of it bypass the ring:
//!
//! - Appends without a sync are written by `pwritev` (`Writes`).
//! - Small reads of cached pages are done by `preadv2`.
//! - Background syncs of many dirty pages run on a thread pool.
//! - Cached ranges go to sockets by `splice(2)` (`shard/reading/pipes`).

mod admission;
mod buffers;
mod chain;
pub(crate) mod descriptor;
mod direct;
mod disk;
mod durable;
mod error;
mod extents;
mod fault_injection;
mod files;
mod inline;
mod lend;
mod links;
mod load;
pub(crate) mod memlock;
mod off_chain;
mod offload;
mod outcome;
mod sends;
mod setup;
mod shared_descriptor;
mod slots;
pub(crate) mod socket_set;
mod syscall_fallback;
mod writeback;

#[doc(hidden)]
pub mod affinity;
pub mod limits;
pub mod probe;

pub(crate) use descriptor::{set_receive_low_water, undelivered_bytes};
#[doc(hidden)]
pub use disk::{RingCounters, RingDisk};
#[doc(hidden)]
pub use durable::DurableWrites;
pub use error::{Cause, RingError};
pub(crate) use extents::{is_unwritten, stays_unwritten};
#[doc(hidden)]
pub use inline::Writes;
pub use links::Links;
#[doc(hidden)]
pub use sends::Outgoing;
pub use setup::{RingOptions, SetupFlags};
pub(crate) use shared_descriptor::SharedDescriptor;
pub(crate) use socket_set::SocketSet;
#[doc(hidden)]
pub use writeback::sync_range;
pub(crate) use writeback::take_writeback_error;
