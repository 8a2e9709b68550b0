//! Which histories are played, and what becomes of one that fails. tests/journal/README.md has the
//! variables.

use std::fs;
use std::io::Write;
use std::panic::{catch_unwind, resume_unwind};
use std::time::Instant;

use crate::histories::{Kind, SHORT_FROM};
use crate::shrink::shortest;
use crate::size::sized;
use crate::world::Counts;

/// How many of the histories are played where nobody says otherwise; `scripts/test journal` plays
/// more, optimised.
const PERCENT: u64 = 2;

/// A line is a seed that has failed once, and its kind.
const KEPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/journal/seeds.txt");

/// Plays the kept seeds of a kind and a share of `count` others. `is_telling` says whether enough
/// has happened in them, unless they are short.
pub fn play_all(kind: Kind, count: u64, is_telling: impl Fn(&Counts) -> bool) {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    if let Some(seed) = number("JOURNAL_SEED") {
        play_both_ways(kind, seed);
        return;
    }
    let first = number("JOURNAL_FROM").unwrap_or(0);
    let percent = number("JOURNAL_PERCENT");
    let count_max = count * percent.unwrap_or(PERCENT) / 100;
    // The small size plays a quarter, and then goes on only until enough has happened.
    let count_min = if percent.is_some() { count_max } else { count_max / sized(4, 1) };
    let began = Instant::now();
    let mut total = Counts::default();
    let mut seeds = first..first + count_min;
    let play_one_way = |seed| play(kind, seed, seed % 2 == 1);
    kept(kind).into_iter().for_each(|seed| total.add(play_both_ways(kind, seed)));
    seeds.clone().for_each(|seed| total.add(play_one_way(seed)));
    while seeds.end < first + count_max && !is_telling(&total) {
        total.add(play_one_way(seeds.end));
        seeds.end += 1;
    }
    // Past the capture of the test's output: whoever looks at CI sees how many there were.
    let took = began.elapsed().as_secs();
    let said = writeln!(std::io::stderr(), "{}: seeds {seeds:?}, {took} s, {total:?}", kind.name);
    said.expect("stderr takes a line");
    assert!(SHORT_FROM <= first || is_telling(&total), "{total:?}");
}

fn kept(kind: Kind) -> Vec<u64> {
    let text = fs::read_to_string(KEPT).expect("it is part of the tests");
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines
        .filter(|entry| entry.1 == kind.name)
        .map(|entry| entry.0.parse().expect("a seed"))
        .collect()
}

/// Plays a seed with a record as a single write, and as a write with a linked sync.
fn play_both_ways(kind: Kind, seed: u64) -> Counts {
    let mut counts = play(kind, seed, false);
    counts.add(play(kind, seed, true));
    counts
}

fn play(kind: Kind, seed: u64, links_syncs: bool) -> Counts {
    let history = kind.history(seed, links_syncs);
    catch_unwind(|| kind.play(&history, false)).unwrap_or_else(|failure| {
        eprintln!("JOURNAL_SEED={seed} fails; add `{seed} {}` to seeds.txt", kind.name);
        let short = shortest(history.clone(), |candidate| _ = kind.play(candidate, false));
        let left = short.events.len();
        let all = history.events.len();
        eprintln!("the shortest history found that fails alike has {left} of {all} events:");
        kind.play(&short, true);
        resume_unwind(failure)
    })
}
