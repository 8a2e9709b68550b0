//! uringlog: Apache Kafka's partition log and wire protocol on io_uring, for Linux.
//!
//! The library is the log without the network. One thread runs an [`Engine`] on a data directory
//! that has Kafka's layout. A [`Partition`] appends record batches and acknowledges each one once
//! it meets the partition's [`Durability`]. Readers fetch stored batches or wait for new ones:
//!
//! ```
//! use uringlog::{Durability, Engine, PartitionSpec, RecordsIter, TopicName};
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let directory = std::env::temp_dir().join(format!("flights-{}", std::process::id()));
//!     // The engine uses io_uring if the kernel allows it, and plain system calls otherwise.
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
//! `examples/embed.rs` does the same with many batches in flight. The server is built on this API
//! and adds the protocol.
//!
//! # What is stable
//!
//! The stable interface is the types and functions on this page, [`runtime`], [`ring::probe`] and
//! `client`. The other modules are public only so that the tests and benchmarks can use them, and
//! may change in any release.
//!
//! The default feature `server` adds the broker, the client and the command line.
//! `default-features = false` leaves them and their dependencies out.

#![cfg_attr(
    not(feature = "server"),
    expect(dead_code, unused_imports, reason = "the server uses them")
)]

// The layers, lowest first. Each uses only those before it, which the `tidy` test enforces.

#[path = "engine/units.rs"]
pub mod units;

#[path = "engine/sorting.rs"]
mod sorting;

#[path = "engine/tasks.rs"]
mod tasks;

#[path = "engine/format/mod.rs"]
pub mod format;

#[path = "engine/disk/mod.rs"]
pub mod disk;

#[path = "engine/log/mod.rs"]
pub mod log;

#[cfg(feature = "server")]
#[path = "coordinator/coordinator/mod.rs"]
pub mod coordinator;

#[path = "coordinator/replica/mod.rs"]
pub mod replica;

#[path = "engine/ring/mod.rs"]
pub mod ring;

#[cfg(feature = "server")]
#[path = "protocol/wire/mod.rs"]
pub mod wire;

#[cfg(feature = "server")]
#[path = "protocol/security/mod.rs"]
pub mod security;

#[cfg(feature = "server")]
#[path = "protocol/bucket/mod.rs"]
pub mod bucket;

#[cfg(feature = "server")]
#[path = "protocol/client/mod.rs"]
pub mod client;

#[path = "engine/shard/mod.rs"]
pub mod shard;

#[cfg(feature = "server")]
#[path = "broker/tiered/mod.rs"]
pub mod tiered;

#[cfg(feature = "server")]
#[path = "broker/net/mod.rs"]
pub mod net;

#[cfg(feature = "server")]
#[path = "broker/config/mod.rs"]
pub mod config;

#[cfg(feature = "server")]
#[path = "broker/broker/mod.rs"]
pub mod broker;

#[cfg(feature = "server")]
#[path = "broker/monitor/mod.rs"]
pub mod monitor;

#[cfg(feature = "server")]
#[path = "broker/server/mod.rs"]
pub mod server;

#[cfg(feature = "server")]
#[path = "cli/query/mod.rs"]
pub mod query;

#[cfg(feature = "server")]
#[path = "cli/inspect/mod.rs"]
pub mod inspect;

#[cfg(feature = "server")]
#[path = "cli/backup/mod.rs"]
pub mod backup;

#[cfg(feature = "server")]
#[path = "cli/ingest/mod.rs"]
pub mod ingest;

#[cfg(feature = "server")]
#[path = "cli/rest/mod.rs"]
pub mod rest;

#[cfg(feature = "server")]
#[path = "cli/cli/mod.rs"]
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
    PartitionSpec, ReadError, WriteBehind, now,
};
#[doc(inline)]
pub use units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

// The names of release 0.1.0, which stay usable.
#[doc(no_inline)]
pub use {
    AppendOrigin as Guard, HighWatermarkWait as Reached, RuntimeKind as EdgeKind, runtime as edge,
};
