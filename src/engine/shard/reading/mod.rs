//! Reads from a partition: from an offset or a time to bytes that are checked for damage.

mod checks;
mod cold;
pub(crate) mod damage;
mod entries;
mod index_cache;
mod index_lookup;
mod locate;
mod read_ahead;
mod remainder;
mod replay;
mod slice;
mod tail;
mod times;
mod trust;
mod txn_indexes;

use crate::disk::DiskError;
use crate::units::{LeaderEpoch, Offset, Position, Timestamp};

pub(crate) use self::checks::CHECKS_MAX;
pub(crate) use self::index_cache::IndexCache;
pub(crate) use self::read_ahead::{PlannedRead, ReadAhead};
pub use self::remainder::Remainder;
pub(crate) use self::slice::Loans;
pub use self::slice::{LentSlice, ReadSlice};
pub use self::times::find_record;
pub(crate) use self::trust::{Allowance, Trust};
pub(crate) use self::txn_indexes::CONFIRMATIONS_MAX;

/// The reason why records could not be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is out of range, or the log is offline.
    #[error(transparent)]
    Log(#[from] crate::log::ReadError),
    /// The file could not be read.
    #[error("reading failed: {0}")]
    Disk(DiskError),
    /// The file has no valid batch at a position where one must begin.
    #[error("no valid batch at position {at}")]
    Corrupt {
        /// The position in the segment's `.log`.
        at: Position,
    },
}

impl ReadError {
    /// Advice for the operator of a server, to be appended to the error's message. It may be empty.
    pub fn remedy(self) -> &'static str {
        match self {
            ReadError::Corrupt { .. } => "; stop the server and run `uringlog repair`",
            ReadError::Log(_) | ReadError::Disk(_) => "",
        }
    }
}

/// The timestamp, offset and leader epoch of a record that a search by time has found.
pub type FoundRecord = (Timestamp, Offset, LeaderEpoch);
