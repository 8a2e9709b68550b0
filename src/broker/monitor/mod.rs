//! The broker seen from outside: metrics, health checks and the status page.
//!
//! When somebody asks, each shard takes a `census` of what it holds in memory, and the thread of
//! the HTTP port does the rest: it joins them into a `survey`, derives the `lag` of groups, and
//! writes the response. Each survey logs what is new of `limits` and of offsets `beyond_end`, and a
//! thread takes one now and then (`unattended`). Each also continues the `histories` of groups,
//! from which `diagnosis` tells why one lags. In a `cluster` only this broker's `replicas` count
//! as partitions; the `overview` has the `placement` of all, and `remote` asks other brokers.
//! The `verdict` judges those placements together with the controllers' `quorum`. Share groups
//! enter a survey through `shares`, and the leaders add `slow_records` and `stalled_shares`.
//!
//! This module is not a stable interface.

mod segments;

mod transactions;

mod replicas;

mod census;

mod shares;

mod slow_records;

mod stalled_shares;

mod host;

pub mod unserved;

pub mod quorum;

mod quorum_watch;

mod page_address;

mod remote;

mod survey;

pub mod placement;

pub mod verdict;

mod overview;

mod cluster;

mod limits;

mod memory;

pub mod dropped_lines;

mod beyond_end;

mod mismatches;

mod earlier_settings;

mod tiering;

mod listing;

pub mod diagnosis;

mod lag;

mod histories;

mod gather;

pub(crate) mod unattended;

mod exposition;

mod damage;

pub mod metrics;

mod window;

pub mod groups;

pub mod status;

pub mod lock;

mod logins;

pub mod rest;

mod connections;

pub mod http;

pub use gather::Monitor;
