//! Stops, kills and starts, also on directories that other programs have left.

mod cuts;
mod deleted_producers;
mod draining;
mod kept_files;
mod kills;
mod metadata_snapshots;
mod ports;
mod recorded_settings;
mod released;
mod resent_batches;
pub mod restarts;
mod restored_numbers;
pub mod starts;
mod tiered;
