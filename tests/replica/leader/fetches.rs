//! The checks of a follower's fetch.

use uringlog::replica::follower::EpochEnd;
use uringlog::replica::leader::{FetchDecision, FollowerFetch};
use uringlog::units::{BrokerId, LeaderEpoch, Offset};

use super::{START, Scene, ids};

fn diverging(epoch: i32, end: u64) -> Result<FetchDecision, i16> {
    Ok(FetchDecision::Diverging(EpochEnd { epoch: LeaderEpoch(epoch), end: Offset(end) }))
}

#[test]
fn the_checks_come_in_kafkas_order_and_only_a_sound_fetch_counts() {
    // Broker, its epoch, leader epoch, offset and last fetched epoch.
    let cases = [
        ((4, 1, 4, 999, 9), Err(74)),
        ((4, 1, 6, 999, 9), Err(75)),
        ((4, 40, 5, 120, 5), Err(75)),
        ((4, 40, -1, 120, 5), Err(6)),
        ((1, 10, 5, 120, 5), Err(75)),
        ((2, 1, 5, 120, 9), Err(1)),
        ((2, 1, 5, 5, 2), Err(1)),
        ((2, 1, 5, 45, 2), diverging(1, 50)),
        ((2, 20, 5, 110, 3), diverging(3, START)),
        ((2, 20, 5, 110, 4), diverging(3, START)),
        ((2, 20, 5, 125, 5), diverging(5, 120)),
        ((2, 1, 5, 125, -1), Err(1)),
        ((2, 19, 5, 120, 5), Err(6)),
        ((2, 20, 5, 120, 5), Ok(FetchDecision::Read)),
        ((2, 21, 5, 120, 5), Ok(FetchDecision::Read)),
        ((2, -1, -1, 120, -1), Ok(FetchDecision::Read)),
    ];
    for ((broker, broker_epoch, leader_epoch, offset, last_epoch), expected) in cases {
        let mut scene = Scene::new(&[1, 2], 2);
        scene.store_up_to(120);
        scene.ends.next = Offset(130);
        let fetch = FollowerFetch {
            broker: BrokerId(broker),
            broker_epoch,
            leader_epoch: LeaderEpoch(leader_epoch),
            offset: Offset(offset),
            last_epoch: LeaderEpoch(last_epoch),
            log_start: None,
        };
        assert_eq!(scene.send(fetch), expected, "{fetch:?}");
        let high_watermark = if expected == Ok(FetchDecision::Read) { 120 } else { 80 };
        assert_eq!(scene.high_watermark(), high_watermark, "{fetch:?}");
    }
}

#[test]
fn a_late_fetch_of_a_replaced_process_is_refused_before_the_image_tells() {
    let mut scene = Scene::new(&[1, 2], 2);
    let late = scene.request(2, START);
    let restarted = FollowerFetch { broker_epoch: 21, ..scene.request(2, 90) };
    assert_eq!([restarted, late].map(|fetch| scene.send(fetch)), [Ok(FetchDecision::Read), Err(6)]);
    assert_eq!(scene.high_watermark(), 90);
}

#[test]
fn a_follower_is_not_truncated_to_what_a_new_leader_has_stored_so_far() {
    let mut scene = Scene::new(&[1, 2], 2);
    scene.ends.stored_end = Offset(90);
    assert_eq!(scene.send(scene.request(2, START)), Err(6));
}

#[test]
fn a_replica_is_served_only_while_the_image_has_it() {
    let mut scene = Scene::new(&[1, 2], 2);
    for (replicas, expected) in [(&[1, 2, 4][..], Ok(FetchDecision::Read)), (&[1, 2], Err(75))] {
        scene.publish(|image| {
            image.replicas = ids(replicas);
            image.set_isr(&[1, 2]);
        });
        assert_eq!(scene.send(scene.request(4, 10)), expected);
    }
}
