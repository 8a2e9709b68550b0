//! The delays of healing, which the simulation sets to zero.

use std::collections::BTreeSet;

use uringlog::replica::assignment::{Directory, Leader};
use uringlog::replica::follower::{Follower, Settings};
use uringlog::replica::healing::{Condition, Healing, Timing, Transition};
use uringlog::units::{BrokerId, ByteCount};

use crate::assignment::{failed, replica};

const TIMING: Timing = Timing { read_only_ms_max: 3, pause_ms_min: 1, pause_ms_max: 4 };

#[test]
fn a_log_fails_once_it_has_been_read_only_without_a_break() {
    let broker = BrokerId(1);
    let response_bytes_max = ByteCount(1);
    let follower =
        Follower::new(Settings { broker, wait_ms_max: 1, backoff_ms: 1, response_bytes_max });
    let mut healing = Healing::new(TIMING);
    let sound = replica(0, Leader::Other, None);
    let first = (0..10).find_map(|ms| {
        let condition = if ms == 2 { Condition::Working } else { Condition::ReadOnly };
        healing.check(&sound, condition, &follower, ms).map(|action| (ms, action))
    });
    assert_eq!(first, Some((6, Transition::Fail { is_loss: false })));
    let last_copy = failed(0, Leader::None, Directory::Lost);
    let transition = healing.check(&last_copy, Condition::ReadOnly, &follower, 7);
    assert_eq!(transition, Some(Transition::EndFailure));
}

#[test]
fn attempts_back_off_except_the_first_that_may_cut() {
    let mut healing = Healing::new(TIMING);
    let attempts = (0..18).filter(|&ms| {
        let directory = if ms < 12 { Directory::Own } else { Directory::Lost };
        healing.prune(&BTreeSet::new(), ms);
        healing.begin_attempt(&failed(0, Leader::Other, directory), ms)
    });
    assert_eq!(Vec::from_iter(attempts), [0, 1, 3, 7, 11, 12, 16]);
}
