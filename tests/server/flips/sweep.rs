//! Runs many cases, goes on after failures, and ends with a table by kind of file.

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use super::Verdict;
use super::bits::{self, Flip, Random};
use super::case::{self, Outcome};

/// A case mostly waits for the server's next retention pass.
const CASES_PER_CORE: usize = 3;

/// `None` if it is not set or empty.
pub fn variable<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok().filter(|it| !it.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} can't be {text}")))
}

/// The cases that the variables ask for; `None` without a case or a seed.
pub fn chosen() -> Option<Vec<Flip>> {
    if let Some(cases) = variable::<String>("FLIPS_CASE") {
        return Some(cases.split_whitespace().map(Flip::parse).collect());
    }
    let seed = variable("FLIPS_SEED")?;
    let percent: usize = variable("FLIPS_PERCENT").unwrap_or(100);
    let most = variable("FLIPS_PER_KIND").unwrap_or(usize::MAX);
    let part: String = variable("FLIPS_FILES").unwrap_or_default();
    let mut chosen = Vec::new();
    for (kind, mut flips) in bits::by_kind(seed) {
        flips.retain(|it| part.is_empty() || kind == part || it.to_string().contains(&part));
        let count = (flips.len() * percent.min(100)).div_ceil(100).min(most);
        let mut random = Random::new(seed, &kind);
        chosen.extend((0..count).map(|_| flips.swap_remove(random.below(flips.len()))));
    }
    assert!(!chosen.is_empty(), "no case is chosen");
    println!("{} cases", chosen.len());
    Some(chosen)
}

pub fn run(flips: &[Flip]) {
    let next = AtomicUsize::new(0);
    let work = || {
        let taken = std::iter::from_fn(|| flips.get(next.fetch_add(1, Ordering::Relaxed)));
        taken.map(|flip| (flip, run_one(flip))).collect::<Vec<_>>()
    };
    let threads = CASES_PER_CORE * thread::available_parallelism().map_or(1, usize::from);
    let mut verdicts: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|it| it.join().expect("panics are caught")).collect()
    });
    verdicts.sort_by_key(|(flip, _)| *flip);
    print_table(&verdicts);
    let mut failures = 0;
    for (flip, fault) in verdicts.iter().filter_map(|(flip, it)| Some((flip, it.as_ref().err()?))) {
        let fault = fault.lines().next().unwrap_or_default();
        println!("FLIPS_CASE={flip} scripts/bit-flips  # {fault}");
        failures += 1;
    }
    assert!(failures == 0, "{failures} of {} cases failed", flips.len());
}

fn run_one(flip: &Flip) -> Verdict<Outcome> {
    let verdict = catch_unwind(|| case::flipped(flip)).unwrap_or_else(|panic| {
        Err(panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "a panic".to_owned()))
    });
    verdict.inspect_err(|fault| println!("{flip}, {}: {fault}", flip.engine()))
}

fn print_table(verdicts: &[(&Flip, Verdict<Outcome>)]) {
    let mut rows = BTreeMap::<String, [usize; 4]>::new();
    for (flip, verdict) in verdicts {
        let column = match verdict {
            Ok(Outcome::Right) => 0,
            Ok(Outcome::ReportedLoss) => 1,
            Ok(Outcome::Refusal) => 2,
            Err(_) => 3,
        };
        rows.entry(flip.kind()).or_default()[column] += 1;
    }
    println!("{:<36}{:>8}{:>15}{:>9}{:>8}", "file", "right", "reported loss", "refusal", "failed");
    for (kind, [right, loss, refusal, failed]) in rows {
        println!("{kind:<36}{right:>8}{loss:>15}{refusal:>9}{failed:>8}");
    }
}
