//! The values that a share consumer and a leader exchange. Both the wire protocol and the state of
//! a share-partition use them.

use std::ops::Range;

use bytes::Bytes;

use crate::units::{Offset, TopicId};

/// A topic id and a partition number, as a request gives them.
pub type NamedPartition = (TopicId, i32);

/// Offsets that a fetch has locked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquired {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// The delivery count, which is 1 for the first delivery.
    pub count: i16,
}

/// An acknowledgement of consecutive offsets, as a request gives it. Its fields are unchecked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// The acknowledge types: either one for all offsets, or one for each offset.
    pub types: Bytes,
}
