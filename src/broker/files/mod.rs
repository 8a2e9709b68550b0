//! The files at the root of the data directory, and how many may be open.

pub mod capacity;

pub mod checkpoints;

pub mod directory;

pub mod points;

pub(crate) mod doubt;

pub mod past;

pub(crate) mod reserve;

pub mod stale;

pub mod sweep;
