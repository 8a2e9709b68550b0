//! The offline tools: `dump`, `verify`, `explain`, `repair`, `remote`, `cluster image`,
//! `cluster found`, `cluster seed` and `cluster leave`. They work on a log directory of uringlog or
//! of Kafka, and need no server.
//!
//! This module is not a stable interface.

pub(crate) mod words;

pub(crate) mod access;

pub(crate) mod restored;

mod object;

mod lock_owner;

mod progress;

pub mod flat;

pub mod dump;

pub mod verify;

pub mod explain;

pub mod repair;

pub mod image;

pub mod convert;

pub mod remote;

mod lost_catalog;

pub(crate) mod places;

pub(crate) mod reached;
