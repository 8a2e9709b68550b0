//! Runs many cases, goes on after failures, and ends with a table by kind of file.

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use super::CheckResult;
use super::bits::{self, Flip, Random};
use super::case::{self, Outcome};

/// A case mostly waits for the server's next retention pass.
const CASES_PER_CORE: usize = 5;

/// A line of progress is printed after so many cases.
const PROGRESS_EVERY: usize = 1_000;

/// The flips that one server meets.
type Case = Vec<Flip>;

/// `None` if it is not set or empty.
pub fn variable<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} can't be {text}")))
}

/// The cases that the variables ask for; `None` without a case or a seed.
pub fn chosen() -> Option<Vec<Case>> {
    if let Some(cases) = variable::<String>("FLIPS_CASE") {
        let parse = |case: &str| case.split('+').map(Flip::parse).collect();
        return Some(cases.split_whitespace().map(parse).collect());
    }
    let seed = variable("FLIPS_SEED")?;
    let percent: usize = variable("FLIPS_PERCENT").unwrap_or(100);
    let most = variable("FLIPS_PER_KIND").unwrap_or(usize::MAX);
    let part: String = variable("FLIPS_FILES").unwrap_or_default();
    let mut chosen = Vec::new();
    for (kind, mut flips) in bits::by_kind(seed) {
        flips.retain(|flip| part.is_empty() || kind == part || flip.to_string().contains(&part));
        let count = (flips.len() * percent.min(100)).div_ceil(100).min(most);
        chosen.extend(Random::new(seed, &kind).shuffled(flips).take(count));
    }
    assert!(!chosen.is_empty(), "no case is chosen");
    // Mixed, so that a fault of any kind shows early in a long run.
    let flips = chosen.len();
    let mut random = Random::new(seed, "order");
    let cases = into_cases(random.shuffled(chosen).collect());
    let cases = Vec::from_iter(random.shuffled(cases));
    println!("{flips} flips in {} cases", cases.len());
    Some(cases)
}

/// Starting and stopping servers takes most of the time, so flips in different folders share them.
pub fn into_cases(flips: Vec<Flip>) -> Vec<Case> {
    let mut alone = Vec::new();
    let mut shared = BTreeMap::<_, Case>::new();
    let mut counts = BTreeMap::<_, usize>::new();
    for flip in flips {
        let Some(folder) = flip.confined_to() else {
            alone.push(vec![flip]);
            continue;
        };
        let count = counts.entry((flip.state, flip.engine(), folder.to_owned())).or_default();
        *count += 1;
        shared.entry((*count, flip.state, flip.engine())).or_default().push(flip);
    }
    shared.into_values().chain(alone).collect()
}

pub fn run(cases: &[Case]) {
    let next = AtomicUsize::new(0);
    let take = || {
        let index = next.fetch_add(1, Ordering::Relaxed);
        let case = cases.get(index)?;
        if (index + 1).is_multiple_of(PROGRESS_EVERY) {
            println!("at case {}", index + 1);
        }
        Some(case)
    };
    let work = || std::iter::from_fn(take).flat_map(|case| judged(case)).collect::<Vec<_>>();
    let threads = CASES_PER_CORE * thread::available_parallelism().map_or(1, usize::from);
    let mut verdicts: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("panics are caught")).collect()
    });
    verdicts.sort_by_key(|(flips, _)| *flips);
    print_table(&verdicts);
    let failed =
        verdicts.iter().filter_map(|(flips, verdict)| Some((flips, verdict.as_ref().err()?)));
    let mut failures = 0;
    for (flips, fault) in failed {
        let fault = fault.lines().next().unwrap_or_default();
        println!("FLIPS_CASE={} scripts/dev/bit-flips  # {fault}", name(flips));
        failures += 1;
    }
    assert!(failures == 0, "{failures} failures in {} cases", cases.len());
}

/// A verdict for each flip. If the case fails they are tried one by one, to find the guilty one;
/// if none is, the case as a whole has failed.
fn judged(case: &[Flip]) -> Vec<(&[Flip], CheckResult<Outcome>)> {
    let verdict = catch_unwind(|| case::flipped(case)).unwrap_or_else(|panic| {
        Err(panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "a panic".to_owned()))
    });
    let fault = match verdict {
        Ok(outcomes) => return case.chunks(1).zip(outcomes.into_iter().map(Ok)).collect(),
        Err(fault) => fault,
    };
    let mut singly =
        if 1 < case.len() { case.chunks(1).flat_map(judged).collect() } else { Vec::new() };
    if singly
        .iter()
        .all(|(_, verdict)| verdict.as_ref().is_ok_and(|outcome| *outcome != Outcome::Refusal))
    {
        println!("{}, {}: {fault}", name(case), case[0].engine());
        singly.push((case, Err(fault)));
    }
    singly
}

fn name(case: &[Flip]) -> String {
    case.iter().map(Flip::to_string).collect::<Vec<_>>().join("+")
}

fn print_table(verdicts: &[(&[Flip], CheckResult<Outcome>)]) {
    let mut rows = BTreeMap::<String, [usize; 5]>::new();
    for (flips, verdict) in verdicts {
        let column = match verdict {
            Ok(Outcome::Right) => 0,
            Ok(Outcome::ReportedLoss) => 1,
            Ok(Outcome::Moved) => 2,
            Ok(Outcome::Refusal) => 3,
            Err(_) => 4,
        };
        let kind = if let [flip] = flips { flip.kind() } else { "several at once".to_owned() };
        rows.entry(kind).or_default()[column] += 1;
    }
    println!("{:<36}   right  reported loss  moved  refusal  failed", "file");
    for (kind, [right, loss, moved, refusal, failed]) in rows {
        println!("{kind:<36}{right:>8}{loss:>15}{moved:>7}{refusal:>9}{failed:>8}");
    }
}
