//! Whom the high watermark waits for.

use uringlog::replica::leader::Peer;

use super::{LAG_MS, START, Scene, ids, made};

#[test]
fn it_is_the_least_end_in_the_isr_and_waits_for_a_first_fetch() {
    let mut scene = Scene::new(&[1, 2, 3], 2);
    scene.store_up_to(130);
    scene.fetch(2, 130);
    assert_eq!(scene.high_watermark(), 80);
    scene.fetch(3, 110);
    assert_eq!(scene.high_watermark(), 110);
    scene.fetch(3, 130);
    assert_eq!(scene.high_watermark(), 130);
}

#[test]
fn it_stands_still_below_the_min_isr_of_the_newest_image() {
    let mut scene = Scene::new(&[1, 2], 3);
    scene.store_up_to(130);
    scene.fetch(2, 130);
    assert_eq!(scene.high_watermark(), 80);
    scene.publish(|image| image.min_isr = 2);
    assert_eq!(scene.high_watermark(), 130);
    scene.publish(|image| image.min_isr = 3);
    scene.store_up_to(140);
    scene.fetch(2, 140);
    assert_eq!(scene.high_watermark(), 130);
}

#[test]
fn a_proposed_member_does_not_fill_the_min_isr() {
    let mut scene = Scene::new(&[1], 2);
    scene.fetch(2, START);
    let change = scene.change();
    assert_eq!(scene.high_watermark(), 80);
    scene.respond(&change, Ok(made(&change)));
    assert_eq!(scene.high_watermark(), START);
}

#[test]
fn the_min_isr_is_at_most_the_number_of_replicas() {
    let mut scene = Scene::new(&[1, 2, 3], 5);
    [2, 3].into_iter().for_each(|follower| scene.fetch(follower, START));
    assert_eq!((scene.leadership.min_isr(), scene.high_watermark()), (3, START));
}

#[test]
fn a_sole_member_waits_for_a_proposed_one_however_long_the_controller_takes() {
    let mut scene = Scene::new(&[1], 1);
    assert_eq!(scene.leadership.limit(scene.now), None);
    scene.fetch(2, START);
    scene.store_up_to(130);
    scene.publish(|image| image.peer(2).is_fenced = true);
    scene.tick_after(100 * LAG_MS);
    assert_eq!((scene.isrs(), scene.high_watermark()), ((vec![1], vec![1, 2]), START));
}

#[test]
fn it_waits_for_a_follower_that_keeps_up_until_that_can_join() {
    let mut scene = Scene::new(&[1], 1);
    scene.store_up_to(110);
    scene.fetch(2, 105);
    scene.store_up_to(120);
    scene.fetch(2, 110);
    scene.store_up_to(130);
    assert_eq!((scene.leadership.pop_change(), scene.high_watermark()), (None, 120));
    scene.fetch(2, 120);
    assert_eq!(scene.isrs().1, [1, 2]);
}

#[test]
fn it_does_not_wait_for_a_follower_that_has_left() {
    let hindrances: [fn(&mut Peer); 4] = [
        |peer| peer.is_shutting_down = true,
        |peer| peer.is_fenced = true,
        |peer| peer.is_offline = true,
        |peer| peer.broker_epoch += 1,
    ];
    for hinder in hindrances {
        let mut scene = Scene::new(&[1, 2], 1);
        scene.fetch(2, START);
        scene.store_up_to(130);
        scene.publish(|image| {
            hinder(image.peer(2));
            image.set_isr(&[1]);
        });
        assert_eq!(scene.high_watermark(), 130);
    }
}

#[test]
fn it_does_not_wait_for_a_follower_that_has_begun_anew() {
    let mut scene = Scene::new(&[1, 2], 1);
    scene.fetch(2, START);
    scene.publish(|image| {
        image.peer(2).broker_epoch += 1;
        image.set_isr(&[1]);
    });
    scene.fetch(2, 10);
    scene.store_up_to(130);
    assert_eq!(scene.high_watermark(), 130);
}

#[test]
fn it_moves_when_the_image_shows_a_smaller_isr_and_not_before() {
    let mut scene = Scene::new(&[1, 2], 1);
    scene.fetch(2, START);
    scene.store_up_to(130);
    scene.tick_after(LAG_MS + 1);
    let change = scene.change();
    scene.respond(&change, Ok(made(&change)));
    assert_eq!(scene.high_watermark(), START);
    assert!(scene.publish(|image| image.set_isr(&[1])).has_shrunk);
    assert_eq!(scene.high_watermark(), 130);
}

#[test]
fn an_offset_that_falls_counts_from_then_on() {
    let mut scene = Scene::new(&[1, 2, 3], 2);
    scene.store_up_to(130);
    scene.fetch(2, 130);
    scene.fetch(2, 110);
    scene.fetch(3, 130);
    assert_eq!(scene.high_watermark(), 110);
}

#[test]
fn the_next_epoch_keeps_the_offsets_and_a_later_one_does_not() {
    for (epochs, expected) in [(1, START), (2, 80)] {
        let mut scene = Scene::new(&[1, 2, 3], 2);
        scene.fetch(2, START);
        scene.publish(|image| {
            image.leader_epoch += epochs;
            image.replicas = ids(&[1, 2]);
            image.set_isr(&[1, 2]);
        });
        assert_eq!(scene.high_watermark(), expected);
    }
}
