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
//! `default-features = false` leaves them and their dependencies out. What remains is the crate
//! `uringlog-engine`, which a program can also depend on directly.

#[doc(inline)]
pub use uringlog_engine::{disk, log, ring, shard, units};

#[cfg(not(feature = "server"))]
#[doc(inline)]
pub use uringlog_engine::format;
#[cfg(feature = "server")]
#[doc(inline)]
pub use uringlog_metadata::format;

#[cfg(feature = "server")]
#[doc(inline)]
pub use uringlog_protocol::{bucket, client, security, wire};

#[cfg(feature = "server")]
#[doc(inline)]
pub use uringlog_coordinator::{coordinator, replica};

#[cfg(feature = "server")]
#[doc(inline)]
pub use uringlog_broker::{config, monitor, net, server, tiered};

#[cfg(feature = "server")]
#[doc(inline)]
pub use uringlog_cli::{backup, cli, ingest, inspect, query, rest};

/// The Kafka broker: topics, partitions and the protocol's APIs on top of the shards.
///
/// This module is not a stable interface.
#[cfg(feature = "server")]
pub mod broker {
    #[doc(inline)]
    pub use uringlog_broker::broker::*;

    // The paths that earlier releases have.
    #[doc(hidden)]
    pub use crate::{
        config, monitor,
        monitor::{http, metrics},
        server as start,
        server::{
            EngineChoice, Listen, Monitor, RecoverError, Recovery, Server, ServerOptions,
            StartError, StopError, default_shards, lifecycle as server, recover,
        },
    };
}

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
#[doc(inline)]
pub use uringlog_engine::{
    Error, Log, LogOptions, Pending, Record, Store, StoreOptions, StoredRecord, Tail,
};

// The names of release 0.1.0, which stay usable.
#[doc(no_inline)]
pub use {
    AppendOrigin as Guard, HighWatermarkWait as Reached, RuntimeKind as EdgeKind, runtime as edge,
};
