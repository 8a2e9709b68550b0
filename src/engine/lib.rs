// The README links to source files. These definitions come first, so rustdoc links to the items.
//! [`Store`]: crate::Store
//! [`Log`]: crate::Log
//! [`Record`]: crate::Record
//! [`StoredRecord`]: crate::StoredRecord
//! [`Tail`]: crate::Tail
//! [`Pending`]: crate::Pending
//! [`LogOptions`]: crate::LogOptions
//! [`StoreOptions`]: crate::StoreOptions
//! [`Error`]: crate::Error
//!
#![doc = include_str!("README.md")]

// Every item below is for Linux only, so that no further errors bury this one.
#[cfg(not(target_os = "linux"))]
compile_error!("uringlog builds only for Linux, because it needs Linux's system calls.");

// The layers, lowest first. A layer uses only the layers before it; the `tidy` test enforces that.
// Unstable modules are hidden only while rustdoc runs, so that `missing_docs` still checks them.

#[cfg(target_os = "linux")]
#[cfg_attr(doc, doc(hidden))]
pub mod units;

#[cfg(target_os = "linux")]
mod backoff;

#[cfg(target_os = "linux")]
mod sorting;

#[cfg(target_os = "linux")]
mod tasks;

#[cfg(target_os = "linux")]
mod logger;

#[cfg(target_os = "linux")]
mod threads;

#[cfg(target_os = "linux")]
mod sys;

#[cfg(target_os = "linux")]
#[cfg_attr(doc, doc(hidden))]
pub mod format;

#[cfg(target_os = "linux")]
#[cfg_attr(doc, doc(hidden))]
pub mod disk;

#[cfg(target_os = "linux")]
#[cfg_attr(doc, doc(hidden))]
pub mod log;

#[cfg(target_os = "linux")]
pub mod ring;

#[cfg(target_os = "linux")]
#[cfg_attr(doc, doc(hidden))]
pub mod shard;

#[cfg(target_os = "linux")]
mod store;

#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod internals;

#[cfg(target_os = "linux")]
pub use store::{Error, Log, LogOptions, Pending, Record, Store, StoreOptions, StoredRecord, Tail};

#[cfg(target_os = "linux")]
#[doc(inline)]
pub use self::{format::batch::Codec, log::Durability, shard::EngineKind};

/// The API under the store. [`low_level::Engine`] and [`low_level::Partition`]
/// work on record batches, on one thread that the caller provides.
///
/// All these names also exist at the crate's root.
#[cfg(target_os = "linux")]
pub mod low_level {
    #[doc(inline)]
    pub use crate::{
        format::batch::RecordBatch,
        format::names::TopicName,
        format::record::{BatchBuilder, NewRecord, RecordView, RecordsIter},
        log::{AppendError, AppendOrigin, Appended, Cursors, LogConfig},
        shard::runtime::{self, RuntimeKind},
        shard::{
            Engine, EngineError, EngineOptions, Follow, HighWatermarkWait, Partition,
            PartitionSpec, ReadError, WriteBehind, now,
        },
        units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId},
    };
}

#[cfg(target_os = "linux")]
#[doc(no_inline)]
pub use low_level::*;

// The types of other crates that the interface uses.
#[cfg(target_os = "linux")]
#[doc(no_inline)]
pub use {bytes::Bytes, futures_core::Stream};
