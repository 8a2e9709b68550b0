//! Between a standalone server and a cluster, on stopped directories: `uringlog cluster found`,
//! `seed` and `leave`; and `accept`, which clears a broker's marks.
//!
//! No record of a partition is touched. Each command checks everything before it changes anything,
//! and after a crash a second run finishes it. The file `cluster-member` decides what a directory
//! is.

mod error;

pub(super) mod root;

mod records;

mod holes;

mod seed;

mod found;

mod leave;

mod accept;

pub use accept::{Accepted, accept};
pub use error::ConvertError;
pub use found::{FoundOptions, Founded, found};
pub use leave::{LeaveOptions, Left, leave};
pub use records::Contents;
pub use seed::{Seeded, seed};
