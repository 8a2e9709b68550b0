//! When the ISR changes, and what the controller's responses mean.

use uringlog::replica::leader::{Change, Committed, FollowerFetch, IsrMoves};
use uringlog::units::{BrokerId, LeaderEpoch};

use super::{LAG_MS, START, Scene, ids, made, members};

/// The ISR is 1 and 2, and 3 is proposed.
fn expanding() -> (Scene, Change) {
    let mut scene = Scene::new(&[1, 2], 2);
    [2, 3].into_iter().for_each(|follower| scene.fetch(follower, START));
    let change = scene.change();
    (scene, change)
}

#[test]
fn a_follower_joins_with_the_high_watermark_and_the_start_of_the_epoch() {
    let mut scene = Scene::new(&[1, 2], 2);
    scene.fetch(3, START - 1);
    scene.store_up_to(130);
    scene.fetch(2, 120);
    scene.fetch(3, 119);
    assert_eq!(scene.leadership.pop_change(), None);
    scene.fetch(3, 120);
    let change = scene.change();
    assert_eq!((members(&change), change.partition_epoch), (vec![(1, 10), (2, 20), (3, 30)], 7));
    let moves = scene.respond(&change, Ok(made(&change)));
    assert_eq!(moves, IsrMoves { has_expanded: true, has_shrunk: false });
    assert_eq!(scene.publish(|image| image.set_isr(&[1, 2, 3])), IsrMoves::default());
    assert!(!scene.leadership.is_under_replicated());
}

#[test]
fn a_follower_joins_only_as_the_active_process_that_has_fetched() {
    let mut scene = Scene::new(&[1, 2], 2);
    scene.publish(|image| image.peer(3).is_fenced = true);
    scene.fetch(3, START);
    scene.publish(|image| {
        image.peer(3).is_fenced = false;
        image.peer(3).is_shutting_down = true;
    });
    scene.fetch(3, START);
    scene.publish(|image| image.peer(3).is_shutting_down = false);
    assert!(scene.send(FollowerFetch { broker_epoch: 31, ..scene.request(3, START) }).is_ok());
    assert_eq!(scene.leadership.pop_change(), None);
    scene.publish(|image| image.peer(3).broker_epoch = 31);
    scene.fetch(3, START);
    assert_eq!(members(&scene.change()), [(1, 10), (2, -1), (3, 31)]);
}

#[test]
fn an_offline_replica_that_has_caught_up_joins() {
    let mut scene = Scene::new(&[1], 2);
    scene.publish(|image| image.peer(2).is_offline = true);
    scene.fetch(2, START);
    assert_eq!(members(&scene.change()), [(1, 10), (2, 20)]);
}

#[test]
fn a_member_leaves_when_it_has_not_been_caught_up_for_the_lag_time() {
    let mut scene = Scene::new(&[1, 2, 3], 2);
    // Neither is ever at the end, but broker 2 always reaches where the end was.
    for round in 1..=3 {
        assert_eq!(scene.leadership.pop_change(), None);
        scene.store_up_to(START + 10 * round);
        scene.fetch(2, START + 10 * (round - 1));
        scene.fetch(3, START + round);
        scene.tick_after(LAG_MS / 2);
    }
    assert_eq!(members(&scene.change()), [(1, 10), (2, 20)]);
    assert_eq!(scene.isrs(), (vec![1, 2, 3], vec![1, 2, 3]));
}

#[test]
fn a_silent_member_stays_while_it_lacks_nothing() {
    let mut scene = Scene::new(&[1, 2, 3], 2);
    scene.fetch(2, START);
    scene.tick_after(10 * LAG_MS);
    assert_eq!(members(&scene.change()), [(1, 10), (2, 20)]);
}

#[test]
fn there_is_one_change_at_a_time() {
    let mut scene = Scene::new(&[1], 1);
    [2, 3].into_iter().for_each(|follower| scene.fetch(follower, START));
    let first = scene.change();
    assert_eq!((members(&first).len(), scene.isrs().1), (2, vec![1, 2]));
    scene.store_up_to(130);
    scene.tick_after(2 * LAG_MS);
    assert_eq!(scene.leadership.pop_change(), None);
    scene.respond(&first, Ok(made(&first)));
    scene.fetch(3, 130);
    assert_eq!(scene.change().partition_epoch, 8);
}

#[test]
fn a_refused_member_is_proposed_again_with_its_next_fetch() {
    for error in [107, 55] {
        let (mut scene, change) = expanding();
        scene.respond(&change, Err(error));
        assert_eq!(scene.isrs().1, [1, 2]);
        scene.fetch(3, START);
        assert_eq!(members(&scene.change()), members(&change));
        scene.respond(&change, Err(error));
        assert_eq!(scene.isrs().1, [1, 2, 3], "the answer is not to this change");
    }
}

#[test]
fn other_errors_leave_the_change_pending_until_the_image_decides() {
    for error in [3, 42, 74, 95, 100, 108] {
        let (mut scene, change) = expanding();
        scene.respond(&change, Err(error));
        assert_eq!((scene.isrs().1, scene.leadership.pop_change()), (vec![1, 2, 3], None));
        scene.tick_after(LAG_MS / 2);
        assert_eq!(scene.change(), change, "the controller may have been a deposed one");
        scene.publish(|image| image.set_isr(&[1, 2]));
        assert_eq!((scene.isrs().1, scene.leadership.is_changing_isr()), (vec![1, 2], false));
    }
}

#[test]
fn an_image_without_news_of_the_partition_changes_no_isr() {
    let (mut scene, change) = expanding();
    scene.publish(|_| {});
    assert_eq!(scene.isrs(), (vec![1, 2], vec![1, 2, 3]));
    scene.respond(&change, Ok(made(&change)));
    scene.publish(|_| {});
    assert_eq!(scene.isrs().0, [1, 2, 3]);
}

#[test]
fn an_answer_that_the_image_has_overtaken_is_ignored() {
    let (mut scene, first) = expanding();
    scene.publish(|image| image.set_isr(&[1, 2]));
    scene.fetch(3, START);
    scene.change();
    for result in [Ok(made(&first)), Err(107)] {
        scene.respond(&first, result);
        assert_eq!(scene.isrs(), (vec![1, 2], vec![1, 2, 3]));
    }
}

#[test]
fn an_answer_that_is_no_state_of_this_leadership_is_ignored() {
    let flaws: [fn(&mut Committed); 5] = [
        |changed| changed.leader = BrokerId(2),
        |changed| changed.leader_epoch = LeaderEpoch(6),
        |changed| changed.partition_epoch = 6,
        |changed| changed.isr = ids(&[1, 2, 4]),
        |changed| changed.isr = ids(&[1, 2, 3, 4]),
    ];
    for flaw in flaws {
        let (mut scene, change) = expanding();
        let mut state = made(&change);
        flaw(&mut state);
        scene.respond(&change, Ok(state));
        assert_eq!(scene.isrs(), (vec![1, 2], vec![1, 2, 3]));
    }
}

#[test]
fn a_new_epoch_has_its_own_start_and_gives_the_members_time() {
    let mut scene = Scene::new(&[1, 2], 2);
    scene.store_up_to(130);
    scene.now.0 += LAG_MS;
    scene.publish(|image| {
        image.leader_epoch += 1;
        image.set_isr(&[1, 2]);
    });
    scene.fetch(3, 129);
    scene.tick_after(LAG_MS);
    assert_eq!(scene.leadership.pop_change(), None);
    scene.fetch(3, 130);
    assert_eq!(scene.change().leader_epoch, LeaderEpoch(6));
}
