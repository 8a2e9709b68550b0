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
// On other systems the crate is empty, so that no further errors bury this one. An empty crate
// keeps only the attributes before its `cfg`, which is why the error stands in an attribute.
#![cfg_attr(
    not(target_os = "linux"),
    doc = compile_error!("uringlog builds only for Linux, because it needs Linux's system calls.")
)]
#![cfg(target_os = "linux")]

// The layers, lowest first. A layer uses only the layers before it; the `tidy` test enforces that.
// Unstable modules are hidden only while rustdoc runs, so that `missing_docs` still checks them.

#[cfg_attr(doc, doc(hidden))]
pub mod units;

mod backoff;

mod sorting;

mod tasks;

mod logger;

mod sys;

#[cfg_attr(doc, doc(hidden))]
pub mod format;

#[cfg_attr(doc, doc(hidden))]
pub mod disk;

#[cfg_attr(doc, doc(hidden))]
pub mod log;

pub mod ring;

#[cfg_attr(doc, doc(hidden))]
pub mod shard;

mod store;

#[doc(hidden)]
pub mod internals;

#[doc(inline)]
pub use format::batch::{Codec, RecordBatch};
#[doc(inline)]
pub use format::names::TopicName;
#[doc(inline)]
pub use format::record::{BatchBuilder, NewRecord, RecordView, RecordsIter};
#[doc(inline)]
pub use log::{AppendError, AppendOrigin, Appended, Cursors, Durability, LogConfig};
#[doc(inline)]
pub use shard::runtime::{self, RuntimeKind};
#[doc(inline)]
pub use shard::{
    Engine, EngineError, EngineKind, EngineOptions, Follow, HighWatermarkWait, Partition,
    PartitionSpec, ReadError, WriteBehind, now,
};
pub use store::{Error, Log, LogOptions, Pending, Record, Store, StoreOptions, StoredRecord, Tail};
#[doc(inline)]
pub use units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

// The types of other crates that the interface uses.
#[doc(no_inline)]
pub use {bytes::Bytes, futures_core::Stream};
