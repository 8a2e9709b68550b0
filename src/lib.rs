//! uringlog: Apache Kafka's partition log and wire protocol on io_uring, for one Linux host.
//!
//! As a library it is the log without the network. One thread runs an [`Engine`] on a data
//! directory laid out as Kafka's; a [`Partition`] of it takes record batches, acknowledges them
//! when they are as safe as its [`Durability`] promises, and gives them back, at once or as they
//! come:
//!
//! ```
//! use uringlog::{Durability, Engine, PartitionSpec, RecordsIter, TopicName};
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let directory = std::env::temp_dir().join(format!("flights-{}", std::process::id()));
//!     // On io_uring where it runs, on plain files where not; closed at the end.
//!     Engine::run(&directory, async |engine| {
//!         let spec = PartitionSpec::new(TopicName::new("flights")?, Durability::Device);
//!         let partition = engine.open_or_create(spec).await?;
//!
//!         // Returns when the record is on the device.
//!         let offset = partition.append_record(Some(b"LH123"), b"departed").await?;
//!
//!         let batch = partition.follow(offset).next().await?;
//!         for record in RecordsIter::new(batch.header(), batch.payload()) {
//!             assert_eq!(record?.value, Some(&b"departed"[..]));
//!         }
//!         Ok(())
//!     })?;
//!     Ok(std::fs::remove_dir_all(directory)?)
//! }
//! ```
//!
//! `examples/embed.rs` does the same with many batches on their way at once. The
//! server is built on this face and adds the protocol.
//!
//! # What to rely on
//!
//! The types and functions on this page, [`runtime`], [`ring::probe`] and `client` are the
//! interface. Modules marked *Internal* are public for the tests and benchmarks, and change without
//! notice.
//!
//! The default feature `server` brings the broker, the client and the command line.
//! `default-features = false` leaves them and their dependencies out.

#![cfg_attr(
    not(feature = "server"),
    expect(dead_code, unused_imports, reason = "the server uses them")
)]

// The layers, ground floor first; each uses only those before it (a test enforces it).

pub mod units;

pub mod format;

pub mod disk;

pub mod log;

#[cfg(feature = "server")]
pub mod coordinator;

pub mod ring;

#[cfg(feature = "server")]
pub mod wire;

#[cfg(feature = "server")]
pub mod security;

#[cfg(feature = "server")]
pub mod client;

pub mod shard;

#[cfg(feature = "server")]
pub mod net;

#[cfg(feature = "server")]
pub mod broker;

#[cfg(feature = "server")]
pub mod inspect;

#[cfg(feature = "server")]
pub mod cli;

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
    PartitionSpec, ReadError, now,
};
#[doc(inline)]
pub use units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

// The names of release 0.1.0, which stay usable.
#[doc(no_inline)]
pub use {
    AppendOrigin as Guard, HighWatermarkWait as Reached, RuntimeKind as EdgeKind, runtime as edge,
};
