//! What producers, consumers and operators are told.

use uringlog::replica::leader::{FollowerFetch, OutOfSync};
use uringlog::units::{BrokerId, Offset};

use super::{LAG_MS, START, Scene};

#[test]
fn too_few_members_fail_a_write_before_and_after_the_append() {
    let checks =
        |scene: &Scene| (scene.leadership.check_min_isr(), scene.leadership.check_replicated());
    assert_eq!(checks(&Scene::new(&[1, 2], 2)), (Ok(()), Ok(())));
    let mut scene = Scene::new(&[1], 2);
    assert_eq!(checks(&scene), (Err(19), Err(20)));
    scene.fetch(2, START);
    assert_eq!(checks(&scene), (Err(19), Ok(())));
}

#[test]
fn the_latest_offset_is_unknown_until_the_epochs_start_is_committed() {
    let mut scene = Scene::new(&[1, 2], 2);
    for (offset, expected) in [(START - 1, Err(78)), (START, Ok(()))] {
        scene.fetch(2, offset);
        assert_eq!(scene.leadership.check_latest_offset(scene.ends), expected);
    }
}

#[test]
fn a_consumer_is_sent_to_the_member_in_its_rack_that_has_most() {
    let mut scene = Scene::new(&[1, 2, 3], 2);
    scene.fetch(2, 90);
    let trimmed = FollowerFetch { log_start: Some(Offset(40)), ..scene.request(3, 95) };
    assert!(scene.send(trimmed).is_ok());
    let preferred = |scene: &Scene, offset, rack: &[i32]| {
        scene.leadership.preferred_replica(Offset(offset), |id| rack.contains(&id.0))
    };
    assert_eq!(preferred(&scene, 50, &[2, 3]), Some(BrokerId(3)));
    assert_eq!(preferred(&scene, 39, &[2, 3]), Some(BrokerId(2)));
    assert_eq!(preferred(&scene, 91, &[2]), None);
    assert_eq!(preferred(&scene, 50, &[1, 2]), None);
    assert_eq!(preferred(&scene, 50, &[4]), None);
    scene.publish(|image| image.set_isr(&[1, 2]));
    assert_eq!(preferred(&scene, 50, &[2, 3]), Some(BrokerId(2)));
}

#[test]
fn the_low_watermark_waits_for_every_replica_that_is_online() {
    let mut scene = Scene::new(&[1, 2], 2);
    let low = |scene: &Scene| scene.leadership.low_watermark(Offset(60)).map(|offset| offset.0);
    let trimmed = FollowerFetch { log_start: Some(Offset(70)), ..scene.request(2, 90) };
    assert!(scene.send(trimmed).is_ok());
    assert_eq!(low(&scene), None);
    scene.fetch(3, 20);
    assert_eq!(low(&scene), Some(10));
    scene.publish(|image| image.peer(3).is_fenced = true);
    assert_eq!(low(&scene), Some(60));
}

#[test]
fn the_status_says_why_a_follower_is_out_of_sync() {
    type Event = fn(&mut Scene);
    let history: [(Event, OutOfSync, Option<u64>); 8] = [
        (|_| {}, OutOfSync::NotFetching, None),
        (|scene| scene.fetch(3, 60), OutOfSync::CatchingUp, Some(40)),
        (|scene| scene.now.0 += LAG_MS + 1, OutOfSync::NotFetching, Some(40)),
        (|scene| scene.fetch(3, START), OutOfSync::Joining, Some(0)),
        (
            |scene| _ = scene.publish(|image| image.peer(3).is_offline = true),
            OutOfSync::Offline,
            Some(0),
        ),
        (
            |scene| _ = scene.publish(|image| image.peer(3).is_shutting_down = true),
            OutOfSync::ShuttingDown,
            Some(0),
        ),
        (
            |scene| _ = scene.publish(|image| image.peer(3).is_fenced = true),
            OutOfSync::Fenced,
            Some(0),
        ),
        (|scene| _ = scene.publish(|image| image.peers.clear()), OutOfSync::Unregistered, Some(0)),
    ];
    let mut scene = Scene::new(&[1, 2], 2);
    for (event, reason, lag) in history {
        event(&mut scene);
        let all = Vec::from_iter(scene.leadership.followers(Offset(START), scene.now));
        assert_eq!((all[0].out_of_sync, all[1].out_of_sync, all[1].lag), (None, Some(reason), lag));
    }
}
