//! The files at the root of the data directory, and the limits on open files and on the page cache.

pub(crate) mod cache;

pub mod capacity;

pub mod checkpoints;

pub mod checksums;

pub mod foreign_start;

pub mod offset_copies;

pub mod tiered;

pub mod directory;

pub mod store;

pub mod catalog;

pub mod remote_guard;

pub mod remote;

pub mod log_dir;

pub mod founding;

pub mod member;

pub mod checked_json;

pub mod marks;

pub mod cuts;

pub mod truncated;

pub mod settings_record;

pub mod retention_survey;

pub mod log_files;

pub mod metadata_segments;

pub mod unclean_shutdown;

pub mod startup_state;

pub(crate) mod deletion;

pub mod stale;

pub mod sweep;
