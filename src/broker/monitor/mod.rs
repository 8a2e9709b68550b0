//! The broker seen from outside: metrics, health checks and the status page.
//!
//! On request, each shard takes a `census`: a copy of the figures that it holds in memory. The
//! thread of the HTTP port joins the censuses into a `survey` of the whole broker, derives the
//! `lag` of groups, and writes the response. Another thread takes a survey now and then even if
//! nobody asks (`unattended`).
//!
//! Each survey logs the `limits` that have come near, and the committed offsets that are newly
//! found `beyond_end` of their log. It lists the `unread` offsets that were deleted, and continues
//! the `histories` of groups, from which `diagnosis` tells why a group lags. Share groups enter a
//! survey through `shares`, and the leaders of their partitions add `slow_records` and
//! `stalled_shares`.
//!
//! The `forward_report` shows the forwarder's status, which a shard measures apart from a survey.
//!
//! In a `cluster`, only this broker's `replicas` count as partitions. The `overview` has the
//! `placement` of all partitions, and `remote` asks other brokers. The `verdict` judges those
//! placements together with the controllers' `quorum`.
//!
//! This module is not a stable interface.

mod segments;

mod transactions;

mod replicas;

mod holds;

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

mod unread;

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

pub mod forward_report;

mod commands;

pub mod status;

pub mod lock;

mod logins;

pub mod rest;

mod connections;

pub mod http;

pub use gather::Monitor;
