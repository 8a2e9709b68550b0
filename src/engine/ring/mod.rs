//! The io_uring engine: a disk that runs plans as linked entries and splices files to sockets.
//!
//! [`RingDisk`] turns a plan into a *chain*: submission queue entries joined by `IOSQE_IO_LINK`.
//! The kernel runs them in order and cancels those after a failure, which is what a plan requires.
//! A durable append is one chain, submitted with one system call:
//!
//! ```text
//! open O_DIRECT -> write whole blocks -> close -> remainder -> index -> time index -> fdatasync
//! ```
//!
//! Where links cannot guarantee that order, a plan runs as several chains, each submitted when the
//! one before has completed. A chain ends:
//!
//! - After an operation whose failure does not cancel the linked entries. [`Links`] probes for
//!   these; on Linux 6.18 they are `FSYNC`, `FTRUNCATE` and `RENAMEAT`.
//! - After a step whose error may be harmless, such as `EEXIST` from `mkdir`. A link would cancel
//!   the next step on a harmless error, and a hard link would run it after a real one.
//! - After a short read or write. The kernel cancels the rest, and the next chain resumes the step.
//!   That also reveals the errno, which a short count hides.
//! - After a read or write that one entry cannot carry: more than [`WRITE_PARTS_MAX`] buffers, or
//!   more than 1 GiB.
//! - After a journal write ([`Step::WriteDurable`](crate::disk::Step::WriteDurable)).
//! - Where the submission queue ends. A chain is never split over two submissions.
//! - Before a step that runs as a system call, because the kernel has no operation for it, or that
//!   a test's fault hook intercepts.
//!
//! Buffered I/O gains nothing from a ring, so three kinds of it bypass the ring ([`Writes`]):
//! appends without a sync are written by `pwritev`, small reads of cached pages by `preadv2`, and
//! background syncs of many dirty pages run on a thread pool.
//!
//! [`RingDisk::send_slice`] splices a range of a file through a pipe to a socket. Of this module,
//! only [`probe`] is in the library's stable interface.
//!
//! [`WRITE_PARTS_MAX`]: crate::disk::plain::WRITE_PARTS_MAX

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
mod off_chain;
mod offload;
mod outcome;
mod pipes;
mod setup;
mod shared_descriptor;
mod slots;
pub(crate) mod socket_set;
mod splice;
mod syscall_fallback;
mod writeback;

pub mod affinity;
pub mod limits;
pub mod probe;

pub(crate) use descriptor::{set_receive_low_water, undelivered_bytes};
pub use disk::{RingCounters, RingDisk};
pub use error::{Cause, RingError};
pub(crate) use extents::{is_unwritten, stays_unwritten};
pub use inline::Writes;
pub use links::Links;
pub use setup::{RingOptions, SetupFlags};
pub(crate) use shared_descriptor::SharedDescriptor;
pub(crate) use socket_set::SocketSet;
pub use splice::{SendError, SendFinished, SpliceFile, TRANSFERS_MAX};
pub use writeback::sync_range;
pub(crate) use writeback::take_writeback_error;
