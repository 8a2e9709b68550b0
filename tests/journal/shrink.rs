//! From a history that fails to the shortest one found that fails at the same line.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use crate::histories::{Event, History};

/// With an event left out the disk's dice fall otherwise, so each candidate gets several disks.
const DISKS: u64 = 8;
const TRIES_MAX: u32 = 20_000;

thread_local! {
    /// While a candidate is played: where it has panicked, which is not printed.
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Leaves out ever smaller runs of events, until no single one can go. The last restart stays.
pub fn shortest(mut history: History, play: impl Fn(&History)) -> History {
    let place = place_of_failure(|| play(&history));
    assert!(place.is_some(), "it fails only sometimes: {history:?}");
    let mut tries = 0;
    let mut adopt = |history: &mut History, mut shorter: History| {
        for _ in 0..DISKS {
            tries += 1;
            if tries <= TRIES_MAX && place_of_failure(|| play(&shorter)) == place {
                *history = shorter;
                return true;
            }
            shorter.disk += 1;
        }
        false
    };
    let mut run = history.events.len();
    loop {
        let mut at = 0;
        let before = history.events.len();
        while at + 1 < history.events.len() {
            let mut shorter = history.clone();
            shorter.events.drain(at..(at + run).min(history.events.len() - 1));
            at += if adopt(&mut history, shorter) { 0 } else { run };
        }
        if run == 1 && history.events.len() == before {
            break;
        }
        run = run.div_ceil(2);
    }
    for at in 0..history.events.len() {
        let mut calmer = history.clone();
        if let Event::Restart { cuts: cuts @ 1.., .. } = &mut calmer.events[at] {
            *cuts = 0;
            adopt(&mut history, calmer);
        }
    }
    history
}

fn place_of_failure(play: impl FnOnce()) -> Option<String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |panic| match PLACE.take() {
            Some(_) => PLACE.set(panic.location().map(ToString::to_string)),
            None => usual(panic),
        }));
    });
    PLACE.set(Some(String::new()));
    let has_failed = panic::catch_unwind(AssertUnwindSafe(play)).is_err();
    let place = PLACE.take();
    if has_failed { place } else { None }
}

#[test]
fn what_a_failure_needs_stays_and_another_failure_does_not_count() {
    let restart = |cuts| Event::Restart { dice: 0, cuts };
    let events = (0..200).map(Event::Act).chain([restart(2)]).collect();
    let found = shortest(History { seed: 0, disk: 0, links_syncs: false, events }, |history| {
        let has = |dice| history.events.contains(&Event::Act(dice));
        assert!(has(17));
        assert!(!has(150));
    });
    assert_eq!(found.events, [Event::Act(17), Event::Act(150), restart(0)]);
}
