//! Work that runs on a timer and not for a request: checkpoint files, the removal of deleted
//! partitions, and the scrubber.

pub mod checkpoint_files;

pub mod truncations;

pub(super) mod scrubber;

pub mod threads;

pub(crate) mod state_size;
