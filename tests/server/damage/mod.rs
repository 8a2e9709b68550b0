//! Damaged files and failing disks: what is served, reported and repaired.

mod advice;
pub mod checkpoints;
mod conflicts;
mod damaged_reads;
mod false_alarms;
mod faults;
mod flipped_bits;
pub mod flips;
mod holes;
mod indexes;
mod journal_files;
pub mod losses;
mod metadata_losses;
mod repairs;
mod transaction_damage;
