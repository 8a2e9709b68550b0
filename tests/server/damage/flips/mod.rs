//! No flipped bit in any file of a data directory costs sound records. A case copies a directory
//! whose contents are known, flips single bits, runs a server on it and compares what clients get
//! with a model. tests/server/damage/README.md has the allowed outcomes and the variables.

mod bits;
mod case;
mod consumer;
mod history;
mod hit;
mod image;
mod judge;
mod model;
mod planted;
mod reports;
mod sweep;

use bits::Flip;
use history::{STATES, directory};

use crate::size::sized;
use crate::support::ENGINES;

/// The result of a check. An error says in words what is wrong.
type CheckResult<T = ()> = Result<T, String>;

/// Bits on which the fate of other records depends. A negative byte counts from the file's end.
const AIMED: &[&str] = &[
    // The largest timestamp of the first segment that is not due, moved back by 35 years.
    "stopped:timed-0/00000000000000000016.timeindex:-10:0",
    "killed:timed-0/00000000000000000016.timeindex:-10:0",
    // The first offset of an aborted transaction.
    "stopped:ledger-0/00000000000000000007.txnindex:17:2",
    // A commit marker and an abort marker of an active segment change their types.
    "stopped:ledger-0/00000000000000000026.log:69:0",
    "killed:ledger-0/00000000000000000026.log:337:0",
    // A length and an offset in an active segment.
    "stopped:timed-0/00000000000000000032.log:10:0",
    "killed:trimmed-0/00000000000000000024.log:7:2",
    // An offset becomes that of the batch before it, which compaction is about to remove.
    "stopped:keyed-0/00000000000000000008.log:293:1",
    // Two batches overlap after a gap, and only the index tells that the second has moved.
    "killed:keyed-0/00000000000000000000.log:85:2",
    "stopped:accounts-0/00000000000000000006.log:85:0",
    // A log start of 11 becomes 19, or 10.
    "stopped:log-start-offset-checkpoint:-2:3",
    "killed:log-start-offset-checkpoint:-2:0",
    // A dirty part passes for clean, so its tombstones would go and leave their keys' old values.
    "stopped:cleaner-offset-checkpoint:-3:1",
    // The first record that a start replays.
    "killed:shard-0.journal:8366:0",
];

#[test]
fn without_a_flip_retention_and_compaction_leave_what_the_model_says() {
    for (state, engine) in STATES.into_iter().zip(ENGINES) {
        let directory = directory(state);
        let outcome = case::control(&directory.image, &directory.model, engine);
        assert_eq!(outcome, Ok(()), "{state}");
    }
}

/// A sample, unless the variables of `scripts/dev/bit-flips` choose the cases.
#[test]
fn no_flip_costs_a_sound_record() {
    let aimed = AIMED.iter().map(|text| Flip::parse(text));
    let others = || bits::one_of_each_kind(1).into_iter().step_by(sized(3, 1));
    let sample = || sweep::into_cases(aimed.chain(others()).collect());
    sweep::run(&sweep::chosen().unwrap_or_else(sample));
}
