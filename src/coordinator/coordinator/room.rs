//! The limits on the growth of a coordinator's state.

/// The memory that the next event may take. An event that needs no memory is never refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Room {
    /// The bytes for a new group or transactional id.
    pub new_bytes: usize,
    /// The bytes for a group or an id that exists already. This limit is higher than `new_bytes`,
    /// so that a flood of new groups or ids does not stop the clients that already run.
    pub existing_bytes: usize,
    /// Whether so many records wait for the disk or for followers that clients have to retry their
    /// commits.
    pub is_backlogged: bool,
}

impl Room {
    /// The room of a server without a memory budget.
    pub const UNLIMITED: Room =
        Room { new_bytes: usize::MAX, existing_bytes: usize::MAX, is_backlogged: false };
}
