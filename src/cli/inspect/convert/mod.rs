//! Converts a stopped data directory between a standalone server and a cluster: `uringlog cluster
//! found`, `seed` and `leave`. The command `accept`, which clears a broker's marks, is here too.
//!
//! No record of a partition is touched. Each command checks everything before it changes anything,
//! and after a crash a second run finishes the work. A directory belongs to a cluster if it has the
//! file `cluster-member`, and is standalone otherwise.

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
