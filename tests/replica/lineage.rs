//! A new or rolled-back metadata log is told from one that has only moved on.

use uringlog::replica::lineage::{Followed, Incarnation, LastBatch, Summary};
use uringlog::units::{BrokerId, Offset, TopicId};

const OWN: TopicId = TopicId([1; 16]);
const OTHER: TopicId = TopicId([2; 16]);

/// Before `change`, the controllers have sent a later snapshot of the log that the node followed.
fn continues(change: impl FnOnce(&mut Followed, &mut Summary)) -> bool {
    let copy = Summary {
        end: Offset(100),
        brokers: [(BrokerId(1), Incarnation { epoch: 10, id: [1; 16] })].into(),
        topics: [(OWN, vec![5, 5]), (OTHER, vec![0])].into(),
        has_directory: true,
    };
    let mut found = Summary { end: Offset(900), ..copy.clone() };
    let mut followed = Followed { copy: Some(copy), topics: [OWN].into(), ..Followed::default() };
    change(&mut followed, &mut found);
    followed.is_continued_by(&found)
}

fn formatted(end: u64) -> Summary {
    Summary { end: Offset(end), ..Summary::default() }
}

fn unregister_and_delete(found: &mut Summary) {
    found.topics.remove(&OWN);
    found.brokers.clear();
    found.has_directory = false;
}

#[test]
fn deletions_and_an_unregistration_during_a_long_stop_are_no_new_log() {
    assert!(continues(|_, _| {}));
    assert!(continues(|_, found| found.topics.clear()));
    assert!(continues(|_, found| unregister_and_delete(found)));
    assert!(continues(|followed, found| {
        followed.last_batch = LastBatch::Confirmed;
        *found = formatted(900);
    }));
}

#[test]
fn a_new_log_is_found_at_any_length_and_without_a_copy() {
    assert!(!continues(|_, found| *found = formatted(50)));
    assert!(!continues(|_, found| *found = formatted(900)));
    assert!(!continues(|followed, found| {
        followed.copy = None;
        *found = formatted(900);
    }));
    assert!(continues(|followed, found| {
        *followed = Followed::default();
        *found = formatted(50);
    }));
}

#[test]
fn a_log_from_a_backup_is_found() {
    assert!(!continues(|_, found| found.end = Offset(99)));
    assert!(!continues(|_, found| found.topics.extend([(OWN, vec![5, 4])])));
    assert!(!continues(|_, found| found.topics.extend([(OWN, vec![5])])));
    let earlier = Incarnation { epoch: 3, id: [2; 16] };
    assert!(!continues(|_, found| found.brokers.extend([(BrokerId(1), earlier)])));
    assert!(!continues(|followed, found| {
        followed.last_batch = LastBatch::Contradicted;
        found.topics.remove(&OWN);
    }));
}

#[test]
fn a_mark_holds_until_the_log_has_the_nodes_registration_and_topics() {
    assert!(continues(|followed, _| followed.is_marked = true));
    assert!(!continues(|followed, found| {
        followed.is_marked = true;
        unregister_and_delete(found);
    }));
}

#[test]
fn a_damaged_or_foreign_copy_alone_refuses_nothing() {
    assert!(continues(|followed, _| followed.last_batch = LastBatch::Contradicted));
    assert!(continues(|followed, _| followed.copy = Some(formatted(5000))));
}
