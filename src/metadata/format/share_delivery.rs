//! The values that a share consumer and a leader exchange, for both the wire and the state.

use std::ops::Range;

use bytes::Bytes;

use crate::units::{Offset, TopicId};

/// A partition as a request names it.
pub type NamedPartition = (TopicId, i32);

/// Offsets that a fetch has locked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquired {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// The number of this delivery, from 1 on.
    pub count: i16,
}

/// Consecutive offsets as a request names them. Nothing here has been checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// One type for all offsets, or one for each.
    pub types: Bytes,
}
