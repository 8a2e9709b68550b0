//! The queue of a broker's ISR changes.

use uringlog::replica::leader::{CHANGES_PER_REQUEST_MAX, Change, IsrQueue, Outcome};
use uringlog::units::PartitionId;

use super::{KEY, START, Scene, made};

/// The change that adds a follower to a partition.
fn change(partition: u32, follower: i32) -> Change {
    let mut scene = Scene::of((KEY.0, PartitionId(partition)), &[1], 1);
    scene.fetch(follower, START);
    scene.change()
}

fn in_flight(change: &Change) -> IsrQueue {
    let mut queue = IsrQueue::default();
    queue.push(change.clone());
    assert_eq!(queue.request(0), Some(vec![change.clone()]));
    queue
}

#[test]
fn one_request_is_in_flight_and_the_next_takes_all_that_waits() {
    let [first, second, third] = [0, 1, 2].map(|partition| change(partition, 2));
    let mut queue = in_flight(&first);
    [&third, &second].into_iter().for_each(|change| queue.push(change.clone()));
    assert_eq!((queue.due_ms(), queue.request(60_000)), (None, None));
    let result = Ok(made(&first));
    let rows = [(first.key, result.clone()), (first.key, Err(107)), (second.key, Err(107))];
    assert_eq!(queue.answered(rows, 5), [Outcome { change: first, result }]);
    assert_eq!(queue.request(5), Some(vec![second, third]));
}

#[test]
fn a_change_is_never_given_up() {
    let change = change(0, 2);
    let mut queue = in_flight(&change);
    let mut now_ms = 0;
    let mut pauses = Vec::new();
    for round in 0..7 {
        match round % 4 {
            0 => queue.failed(now_ms),
            1 => assert_eq!(queue.answered([], now_ms), []),
            2 => assert_eq!(queue.answered([(KEY, Err(41))], now_ms), []),
            _ => assert_eq!(queue.answered([(KEY, Err(-1))], now_ms), []),
        }
        let due_ms = queue.due_ms().expect("it waits");
        assert_eq!(queue.request(due_ms - 1), None);
        assert_eq!(queue.request(due_ms), Some(vec![change.clone()]));
        pauses.push(due_ms - std::mem::replace(&mut now_ms, due_ms));
    }
    assert_eq!(pauses, [50, 100, 200, 400, 800, 1000, 1000]);
}

#[test]
fn a_refusal_goes_to_the_leadership() {
    for error in [3, 42, 55, 74, 95, 100, 107, 108] {
        let change = change(0, 2);
        let mut queue = in_flight(&change);
        let outcomes = queue.answered([(KEY, Err(error))], 0);
        assert_eq!(outcomes, [Outcome { change: change.clone(), result: Err(error) }]);
        assert_eq!(queue.due_ms(), None);
        queue.push(change);
        assert_eq!(queue.due_ms(), Some(50));
    }
}

#[test]
fn a_newer_change_replaces_one_that_has_failed() {
    let mut queue = in_flight(&change(0, 2));
    queue.push(change(0, 3));
    queue.failed(0);
    assert_eq!(queue.request(50), Some(vec![change(0, 3)]));
}

#[test]
fn a_request_has_a_limit() {
    let mut queue = IsrQueue::default();
    (0..).take(CHANGES_PER_REQUEST_MAX + 1).for_each(|partition| queue.push(change(partition, 2)));
    let request = queue.request(0).expect("it is due");
    assert_eq!(request.len(), CHANGES_PER_REQUEST_MAX);
    queue.answered(request.iter().map(|change| (change.key, Ok(made(change)))), 0);
    assert_eq!(queue.request(0).map(|request| request.len()), Some(1));
}
