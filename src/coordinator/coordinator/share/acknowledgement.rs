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

/// The types in the order of their numbers on the wire. `Renew` is the last one.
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
    NotOwned,
    /// The group allows no renewal.
    #[error("The group has share.renew.acknowledge.enable=false.")]
    RenewalIsOff,
}

/// Consecutive offsets of one acknowledgement that have the same type.
pub(super) struct Run {
    pub offsets: Range<Offset>,
    pub kind: AcknowledgeType,
    /// The offset after the whole acknowledgement that the run is part of.
    pub acknowledgement_end: Offset,
}

impl Acknowledgements {
    /// Returns `None` if the acknowledgements are malformed. The type `Renew` is allowed only in a
    /// request that is marked as a renewal.
    pub fn new(
        acknowledgements: Vec<Acknowledgement>,
        is_renewal: bool,
    ) -> Option<Acknowledgements> {
        let allowed_types = if is_renewal { TYPES.len() } else { TYPES.len() - 1 };
        let mut previous_last = -1;
        for Acknowledgement { first, last, types } in &acknowledgements {
            if *first < previous_last || last < first {
                return None;
            }
            previous_last = *last;

            // An acknowledgement has one type for all of its offsets, or one for each offset.
            let offset_count = last.abs_diff(*first) + 1;
            if types.len() != 1 && u64_of(types.len()) != offset_count {
                return None;
            }
            if types.iter().any(|number| allowed_types <= usize::from(*number)) {
                return None;
            }
        }
        Some(Acknowledgements(acknowledgements))
    }

    /// Returns the runs of all acknowledgements, without the offsets before `start`.
    pub(super) fn runs_from(&self, start: Offset) -> impl Iterator<Item = Run> {
        self.0
            .iter()
            .filter(move |acknowledgement| start.to_wire() <= acknowledgement.last)
            .flat_map(move |acknowledgement| runs_of(acknowledgement, start))
    }
}

/// Returns the runs of one acknowledgement from `start` on. `start` must not be after its last
/// offset.
fn runs_of(acknowledgement: &Acknowledgement, start: Offset) -> impl Iterator<Item = Run> {
    let Acknowledgement { first, last, types } = acknowledgement;
    let mut run_start = start.max(Offset::from_wire(*first).unwrap_or(start));
    let acknowledgement_end = Offset(last.unsigned_abs() + 1);
    let has_one_type = types.len() == 1;
    let skipped_types =
        if has_one_type { 0 } else { usize_of(run_start.to_wire().abs_diff(*first)) };

    types[skipped_types..].chunk_by(u8::eq).map(move |equal_types| {
        let run_end =
            if has_one_type { acknowledgement_end } else { run_start + u64_of(equal_types.len()) };
        let offsets = run_start..run_end;
        run_start = run_end;
        Run { offsets, kind: TYPES[usize::from(equal_types[0])], acknowledgement_end }
    })
}
