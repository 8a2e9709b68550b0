//! uringlog: Apache Kafka's partition log and wire protocol on io_uring, for Linux.
//!
//! The library is the log without the network. A [`Store`] is a directory of named [`Log`]s in
//! Kafka's format. Their handles work on any thread, and each call can be awaited or waited for:
//!
//! ```
//! use uringlog::{LogOptions, Record, Store};
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let directory = std::env::temp_dir().join(format!("flights-{}", std::process::id()));
//!     let store = Store::open(&directory).wait()?;
//!     let flights = store.open_or_create("flights", LogOptions::new()).wait()?;
//!
//!     // The result comes when the record is on the device.
//!     let offset = flights.append(Record::new("departed").with_key("LH123")).wait()?;
//!
//!     let records = flights.read(offset, 100).wait()?;
//!     assert_eq!(records[0].value.as_deref(), Some(&b"departed"[..]));
//!     store.close().wait()?;
//!     Ok(std::fs::remove_dir_all(directory)?)
//! }
//! ```
//!
//! | type | purpose |
//! |---|---|
//! | [`Store`] | a directory of named logs, with the engine's threads inside |
//! | [`Log`] | appends, reads, follows and deletes records |
//! | [`Record`], [`StoredRecord`] | a record to append, and a record that was read |
//! | [`Tail`] | a stream of a log's records |
//! | [`Pending`] | the result of a call, to await or to block on |
//! | [`LogOptions`] | retention, compaction, size limits, compression and durability |
//! | [`StoreOptions`] | threads, their cores, the journal's size, and the kind of I/O |
//! | [`Error`] | every reason why a call can fail |
//!
//! `docs/library.md` has the manual, with a tokio service. [`low_level`] is the API on which the
//! store and the server are built; `examples/embed.rs` uses it.
//!
//! # What is stable
//!
//! The stable interface is the types on this page, [`low_level`], [`ring::probe`] and `client`.
//! The other modules are public only so that the tests and benchmarks can use them. They are hidden
//! here, and may change in any release.
//!
//! The default feature `server` adds the broker, the client and the command line.
//! `default-features = false` leaves them and their dependencies out. What remains is the crate
//! `uringlog-engine`, which a program can also depend on directly.

#[doc(inline)]
pub use uringlog_engine::ring;
#[doc(hidden)]
pub use uringlog_engine::{disk, log, shard, units};

#[cfg(not(feature = "server"))]
#[doc(hidden)]
pub use uringlog_engine::format;
#[cfg(feature = "server")]
#[doc(hidden)]
pub use uringlog_metadata::format;

#[cfg(feature = "server")]
#[doc(inline)]
pub use uringlog_protocol::client;
#[cfg(feature = "server")]
#[doc(hidden)]
pub use uringlog_protocol::{bucket, security, wire};

#[cfg(feature = "server")]
#[doc(hidden)]
pub use uringlog_coordinator::{coordinator, forward, replica};

#[cfg(feature = "server")]
#[doc(hidden)]
pub use uringlog_broker::{broker, config, monitor, net, server, tiered};

#[cfg(feature = "server")]
#[doc(hidden)]
pub use uringlog_cli::{backup, cli, forwarder, ingest, inspect, query, rest};

#[doc(no_inline)]
pub use low_level::*;
#[doc(inline)]
pub use uringlog_engine::{
    Codec, Durability, EngineKind, Error, Log, LogOptions, Pending, Record, Store, StoreOptions,
    StoredRecord, Tail, low_level,
};

// The types of other crates that the interface uses.
#[doc(no_inline)]
pub use uringlog_engine::{Bytes, Stream};

/// The examples of the manual's page run as tests.
#[cfg(doctest)]
#[doc = include_str!("../docs/library.md")]
struct Manual;

/// The README's example is compiled as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
