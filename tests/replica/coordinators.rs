//! When coordinators are loaded and unloaded.

use uringlog::replica::coordinators::{Decision, LeadershipId, PartitionRole, decide};
use uringlog::units::{LeaderEpoch, TopicId};

fn leader(topic: u8, epoch: i32) -> PartitionRole {
    PartitionRole::Leader(LeadershipId { topic: TopicId([topic; 16]), epoch: LeaderEpoch(epoch) })
}

/// One letter for each step: Load, Unload, or a dot for Keep.
fn check(history: &[PartitionRole], expected: &str) {
    let mut current = None;
    let letters = history.iter().map(|role| match decide(current, *role) {
        Decision::Keep => '.',
        Decision::Load(id) => {
            assert_eq!(PartitionRole::Leader(id), *role);
            current = Some(id);
            'L'
        }
        Decision::Unload => {
            current = None;
            'U'
        }
    });
    assert_eq!(String::from_iter(letters), expected, "{history:?}");
}

#[test]
fn a_change_of_the_isr_loads_no_coordinator_again() {
    check(&[PartitionRole::Follower, leader(1, 4), leader(1, 4), leader(1, 4)], ".L..");
}

#[test]
fn each_election_loads_a_coordinator_of_its_own() {
    check(&[leader(1, 4), leader(1, 6), PartitionRole::Follower, leader(1, 8)], "LLUL");
}

#[test]
fn a_deleted_topic_takes_its_coordinator_along() {
    check(&[leader(1, 4), PartitionRole::Deleted, PartitionRole::Deleted, leader(2, 0)], "LU.L");
}

#[test]
fn a_topic_that_is_created_again_in_one_image_gets_a_new_coordinator() {
    check(&[leader(1, 4), leader(2, 4), leader(3, 0)], "LLL");
}

#[test]
fn a_replica_that_is_reassigned_away_takes_its_coordinator_along() {
    check(&[leader(1, 4), PartitionRole::NoReplica, PartitionRole::NoReplica], "LU.");
}

#[test]
fn a_log_that_leads_again_in_the_same_epoch_gets_its_coordinator_back() {
    check(&[leader(1, 4), PartitionRole::Follower, leader(1, 4)], "LUL");
}
