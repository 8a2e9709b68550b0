//! What the comparison needs from a log library.

use std::path::Path;

use crate::load::{Load, Until};

/// Any failure ends the run, so nobody tells failures apart.
pub type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// The purpose for which an instance is opened. A peer's best settings depend on it.
#[derive(Clone, Copy)]
pub enum Purpose {
    /// The instance may discard its records.
    Append,
    /// The instance keeps every record.
    Keep,
}

/// One instance of a library, with all logs of a load.
pub trait Contender: Sized {
    const NAME: &'static str;
    /// Whether the contender runs loads in which a writer has several appends in flight.
    const CAN_PIPELINE: bool = false;

    /// Creates or reopens the instance. Every log accepts appends on return.
    fn open(directory: &Path, load: Load, purpose: Purpose) -> Result<Self, AnyError>;

    /// Runs the load's writers, and returns the number of acknowledged records.
    fn append(&self, until: Until) -> Result<u64, AnyError>;

    /// Does the work that must precede `read_all` and is no part of reading.
    fn prepare_read(&self) -> Result<(), AnyError> {
        Ok(())
    }

    /// Reads every record, and returns the bytes of all values together.
    fn read_all(&mut self) -> Result<usize, AnyError>;

    fn close(self) -> Result<(), AnyError>;
}
