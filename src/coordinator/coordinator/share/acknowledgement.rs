//! A consumer's acknowledgements, and the checks that need no state.

use std::ops::Range;

use super::Acknowledgement;
use crate::units::{Offset, u64_of, usize_of};

/// The types of acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AcknowledgeType {
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

/// The types in the order of their numbers on the wire.
const TYPES: [AcknowledgeType; 5] = {
    use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
    [Gap, Accept, Release, Reject, Renew]
};

/// The well-formed acknowledgements of one partition, in ascending order.
#[derive(Clone, Debug)]
pub struct Acknowledgements(Vec<Acknowledgement>);

/// Why none of a partition's acknowledgements were applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AcknowledgeError {
    /// An offset lies beyond those that are in flight.
    #[error("The offsets reach beyond the records that were handed out.")]
    NotHandedOut,
    /// The member has no lock on an offset.
    #[error("The member does not hold these records; its lock may have timed out.")]
    NotHeld,
    /// The group allows no renewal.
    #[error("The group has share.renew.acknowledge.enable=false.")]
    RenewalIsOff,
}

impl Acknowledgements {
    /// Returns `None` if they are malformed. Only a request that says so may renew.
    pub fn new(all: Vec<Acknowledgement>, is_renewal: bool) -> Option<Acknowledgements> {
        let mut previous = -1;
        let known = TYPES.len() - usize::from(!is_renewal);
        let is_sound = all.iter().all(|Acknowledgement { first, last, types }| {
            (std::mem::replace(&mut previous, *last)..=*last).contains(first)
                && [1, last.abs_diff(*first) + 1].contains(&u64_of(types.len()))
                && types.iter().all(|it| usize::from(*it) < known)
        });
        is_sound.then_some(Acknowledgements(all))
    }

    /// The runs of one type from `start` on, each with the end of its acknowledgement.
    pub(super) fn runs_from(
        &self,
        start: Offset,
    ) -> impl Iterator<Item = (Range<Offset>, AcknowledgeType, Offset)> {
        let later = self.0.iter().filter(move |it| start.to_wire() <= it.last);
        later.flat_map(move |Acknowledgement { first, last, types }| {
            let mut at = start.max(Offset::from_wire(*first).unwrap_or(start));
            let end = Offset(last.unsigned_abs() + 1);
            let is_single = types.len() == 1;
            let passed = if is_single { 0 } else { usize_of(at.to_wire().abs_diff(*first)) };
            types[passed..].chunk_by(u8::eq).map(move |run| {
                let next = if is_single { end } else { at + u64_of(run.len()) };
                (std::mem::replace(&mut at, next)..next, TYPES[usize::from(run[0])], end)
            })
        })
    }
}
