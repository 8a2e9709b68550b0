//! The segments of a log: their batches and indexes, the write cache that has their newest bytes,
//! and the boundaries up to which they are written, durable and readable.
//!
//! This folder also knows which of their bytes and indexes are damaged. It builds the steps that
//! work on a segment's files, and leaves it to the later folders when those steps run.

pub(super) mod cursors;

pub(super) mod boundaries;

pub(super) mod cache;

pub(super) mod segment;

pub mod list;

pub(super) mod file_steps;

pub(super) mod roll;

pub(super) mod batch_starts;

pub(super) mod journal_records;

pub mod corrupt_ranges;

pub(super) mod mismatches;

pub(crate) mod index_check;
