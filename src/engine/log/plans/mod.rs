//! Turns the work that waits in a log into plans, and takes their results.
//!
//! A log has two *lanes* for writing, each with one plan in flight. Acknowledgements wait for the
//! append lane, and nothing waits for the housekeeping lane. The lanes share this folder
//! because both write and sync the active segment, and so have to take turns.

pub(super) mod route;

pub(super) mod append_plan;

pub(super) mod journaled;

pub(super) mod completion;

mod failure;

mod write_out;

pub(super) mod block_sync;

pub(super) mod after_roll;

pub(super) mod durable_points;

pub(super) mod housekeeping;

mod checkpoint_offsets;

pub(super) mod lifecycle;
