//! What differs between two runs, and whether it is worse.
//!
//! Figures are matched by experiment, engine, mode, file system, parameters and name. How they are
//! judged is part of the figure (`better` in `results.json`):
//!
//! - `exact`: values must be equal, in every round; any difference is a regression.
//! - `lower` and `higher`: the median must move by 10 %, and a one-sided rank test must agree:
//!   Wilcoxon's for [`pairs`], else Mann-Whitney. One figure in twenty passes that by chance, so it
//!   is only a suspect unless it also passes the correction for the number of figures, or all its
//!   rounds have moved by 10 % and by more than they scatter. Fewer than three rounds allow no
//!   test: the ranges must lie apart by a factor of two, or by twice the spread of the calibration
//!   loops where that is more.
//! - `none`: not judged.
//!
//! A figure that only one run has is listed and is no regression. An `exact` one that the second
//! run lost is one: when it went about that cell and the cell did not end well, or has other
//! figures there with the same parameters. What it was not asked for is not lost.

pub mod pairs;
mod ranks;
mod shift;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;

use itertools::Itertools;

use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::noise::Noise;
use crate::record::output::CellState;
use crate::record::{Better, Figure, Place};
use crate::report::chart::digits;
use crate::report::load::Run;
use crate::stats::{middle_half, spread};
use ranks::{LEVEL, cutoff};
use shift::Shift;

/// Less than this is no difference, however quiet the machine is.
const THRESHOLD_MIN: f64 = 0.10;
/// Factor that a median is worse by with too few rounds to know the noise.
const FEW_ROUNDS_FACTOR: f64 = 2.0;

/// How a figure of the second run stands to the first's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Finding {
    Regression,
    /// Worse on its own, but no more than one of so many figures may be by chance.
    Suspect,
    Gain,
    OnlyBefore,
    OnlyAfter,
    Same,
}

/// One figure in both runs.
struct Compared {
    name: String,
    finding: Finding,
    /// Values and ratio, in words.
    text: String,
}

/// Prints what differs.
///
/// # Errors
/// Folders without a run; a regression.
pub fn run(before: &Path, after: &Path, only: &[String]) -> Result<(), ExperimentError> {
    let is_paired = pairs::are_paired(before, after);
    let mut before = Run::load(before)?;
    let mut after = Run::load(after)?;
    forget_new_parameters(&mut before.figures, &after.figures);
    forget_new_parameters(&mut after.figures, &before.figures);
    let names = |text: &String, figure: &Figure| figure.figure.contains(text);
    if let Some(text) =
        only.iter().find(|text| !before.figures.iter().any(|figure| names(text, figure)))
    {
        return Err(ExperimentError::Usage(format!("--only {text}: A has no such figure")));
    }
    for run in [&mut before, &mut after] {
        run.figures.retain(|figure| only.is_empty() || only.iter().any(|text| names(text, figure)));
    }
    let threshold = threshold(&before.noise, &after.noise);
    let after_it = After { figures: &after.figures, cells: &after.state.cells, is_paired };
    let compared = compare(&before.figures, &after_it, threshold);
    println!(
        "A: {} ({})\nB: {} ({})",
        before.label, before.state.command, after.label, after.state.command
    );
    println!("{}", method(before.machine.rounds.min(after.machine.rounds), is_paired, threshold));
    let count =
        |finding| compared.iter().filter(|comparison| comparison.finding == finding).count();
    for one in &compared {
        match one.finding {
            Finding::Regression => println!("WORSE   {}: {}", one.name, one.text),
            Finding::Suspect => println!("suspect {}: {}", one.name, one.text),
            Finding::Gain => println!("better  {}: {}", one.name, one.text),
            Finding::OnlyBefore | Finding::OnlyAfter | Finding::Same => {}
        }
    }
    for (finding, which) in [(Finding::OnlyBefore, "A"), (Finding::OnlyAfter, "B")] {
        for (experiment, figures) in lonely(&compared, finding) {
            println!("only in {which}: {figures} figures of {experiment}");
        }
    }
    let worse = count(Finding::Regression);
    let gains = count(Finding::Gain);
    let same = count(Finding::Same);
    println!(
        "{} figures: {worse} worse, {gains} better, {same} without difference",
        compared.len()
    );
    if let suspects @ 1.. = count(Finding::Suspect) {
        println!("{suspects} suspect: measure again with more rounds, and name them with --only");
    }
    match worse {
        0 => Ok(()),
        _ => Err(ExperimentError::Wrong(format!("{worse} figures are worse beyond the noise"))),
    }
}

fn method(rounds: u32, is_paired: bool, threshold: f64) -> String {
    match (rounds, is_paired) {
        (..3, _) => {
            let factor = FEW_ROUNDS_FACTOR.max(1.0 + threshold);
            format!("too few rounds for a rank test: it takes a factor of {factor:.1}")
        }
        (5.., true) => "interleaved pairs: Wilcoxon signed-rank test, 10 % or more".to_owned(),
        _ => {
            "Mann-Whitney test, 10 % or more; on a busy machine run five or more `pairs`".to_owned()
        }
    }
}

/// A parameter that only one version of the harness knows would keep all figures of its experiment
/// from being matched. It is forgotten where it tells no figures of a name apart.
fn forget_new_parameters(figures: &mut [Figure], others: &[Figure]) {
    let known = others
        .iter()
        .flat_map(|figure| figure.parameters.keys().map(|name| (&figure.place.experiment, name)));
    let known: HashSet<_> = known.collect();
    let name = |figure: &&mut Figure| (figure.place.experiment.clone(), figure.figure.clone());
    for ((experiment, _), mut all) in figures.iter_mut().into_group_map_by(name) {
        for (name, value) in all[0].parameters.clone() {
            let is_new = !known.contains(&(&experiment, &name));
            if is_new && all.iter().all(|figure| figure.parameters.get(&name) == Some(&value)) {
                all.iter_mut().for_each(|figure| drop(figure.parameters.remove(&name)));
            }
        }
    }
}

/// How many figures of which experiment one run has alone.
fn lonely(compared: &[Compared], finding: Finding) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for one in compared.iter().filter(|comparison| comparison.finding == finding) {
        let experiment = one.name.split(' ').next().unwrap_or_default();
        *counts.entry(experiment).or_default() += 1;
    }
    counts
}

/// Relative; see the module.
fn threshold(before: &[Noise], after: &[Noise]) -> f64 {
    (2.0 * scatter(before).max(scatter(after))).max(THRESHOLD_MIN)
}

/// What the middle half of a calibration loop's times spans, relative to their median: the most of
/// the arithmetic and of each file system's syncs.
fn scatter(noise: &[Noise]) -> f64 {
    let cpu = noise.iter().map(|sample| f64_of(sample.cpu_ns)).collect_vec();
    let syncs =
        noise.iter().map(|sample| (&sample.file_system, f64_of(sample.sync_ns))).into_group_map();
    let spreads = syncs.values().chain([&cpu]).filter_map(|values| middle_half(values));
    spreads
        .filter(|spread| 0.0 < spread.median)
        .map(|spread| (spread.max - spread.min) / spread.median)
        .fold(0.0, f64::max)
}

/// The second run.
struct After<'a> {
    figures: &'a [Figure],
    cells: &'a [CellState],
    /// Each of its rounds was run next to the same round of the first.
    is_paired: bool,
}

impl After<'_> {
    /// Whether a figure of the first run, which this one hasn't, was to be had here.
    fn has_lost(&self, old: &Figure) -> bool {
        let broke = |cell: &&CellState| ["failed", "interrupted"].contains(&cell.state.as_str());
        // Any round of the cell counts.
        let in_round = |round: u32| Place { round, ..old.place.clone() };
        let is_there = |figure: &Figure| {
            figure.place == in_round(figure.place.round) && figure.parameters == old.parameters
        };
        self.cells.iter().filter(broke).any(|cell| in_round(cell.place.round).is_of(&cell.place))
            || self.figures.iter().any(is_there)
    }
}

fn compare(before: &[Figure], after: &After<'_>, threshold: f64) -> Vec<Compared> {
    let before = by_name(before);
    let second = after;
    let after = by_name(after.figures);
    let timed =
        before.iter().filter(|entry| matches!(entry.1[0].better, Better::Lower | Better::Higher));
    let shifts: BTreeMap<_, _> = timed
        .filter_map(|(name, old)| Some((name, Shift::of(old, after.get(name)?, second.is_paired)?)))
        .collect();
    let cutoffs = [false, true].map(|is_worse| {
        let chances = shifts.iter().filter_map(|(name, shift)| {
            Some(
                shift.chances?[usize::from((before[*name][0].better == Better::Lower) == is_worse)],
            )
        });
        cutoff(chances.collect())
    });
    let mut compared: Vec<Compared> = Vec::new();
    for (name, old) in &before {
        let (finding, text) = match after.get(name) {
            Some(new) if old[0].better == Better::Exact => judge_exact(old, new),
            Some(new) => match shifts.get(name) {
                Some(shift) => {
                    (judge(shift, old[0].better, cutoffs, threshold), told(shift, old, new))
                }
                None => (Finding::Same, String::new()),
            },
            None if old[0].better == Better::Exact && second.has_lost(old[0]) => {
                (Finding::Regression, format!("{} in A, nothing in B", old[0].value))
            }
            None => (Finding::OnlyBefore, old[0].value.to_string()),
        };
        compared.push(Compared { name: name.clone(), finding, text });
    }
    for (name, new) in after.iter().filter(|(name, _)| !before.contains_key(*name)) {
        let finding = Finding::OnlyAfter;
        let text = new[0].value.to_string();
        compared.push(Compared { name: name.clone(), finding, text });
    }
    compared.sort_by(|one, other| (one.finding, &one.name).cmp(&(other.finding, &other.name)));
    compared
}

/// The figures of each name, one for each round.
fn by_name(figures: &[Figure]) -> HashMap<String, Vec<&Figure>> {
    figures.iter().into_group_map_by(|figure| {
        let Place { experiment, engine, mode, file_system, .. } = &figure.place;
        let parameters = serde_json::to_string(&figure.parameters).expect("names and values");
        format!("{experiment} {} {engine} {mode} {file_system} {parameters}", figure.figure)
    })
}

fn judge_exact(before: &[&Figure], after: &[&Figure]) -> (Finding, String) {
    let expected = &before[0].value;
    let differs = |figure: &&&Figure| figure.value != *expected || figure.unit != before[0].unit;
    match before.iter().chain(after).find(differs) {
        None => (Finding::Same, String::new()),
        Some(other) => {
            let unit = &before[0].unit;
            (Finding::Regression, format!("{expected} {unit}, then {} {}", other.value, other.unit))
        }
    }
}

/// `cutoffs` are the p-values that a gain and a regression must reach among all figures.
fn judge(shift: &Shift, better: Better, cutoffs: [f64; 2], threshold: f64) -> Finding {
    let is_up = 0.0 < shift.moved.median;
    let least = THRESHOLD_MIN.ln_1p();
    let is_worse = is_up == (better == Better::Lower);
    let found = if is_worse { Finding::Regression } else { Finding::Gain };
    match shift.chances.map(|chances| chances[usize::from(is_up)]) {
        None if FEW_ROUNDS_FACTOR.max(1.0 + threshold).ln() < shift.gap() => found,
        Some(chance) if LEVEL < chance || shift.moved.median.abs() < least => Finding::Same,
        Some(chance) if chance <= cutoffs[usize::from(is_worse)] => found,
        Some(_) if shift.scatter.max(least) < shift.gap() => found,
        Some(_) if is_worse => Finding::Suspect,
        Some(_) | None => Finding::Same,
    }
}

fn told(shift: &Shift, before: &[&Figure], after: &[&Figure]) -> String {
    let [old, new] = [before, after].map(|all| {
        let numbers: Vec<f64> = all.iter().filter_map(|figure| figure.number()).collect();
        digits(spread(&numbers).expect("a shift is of numbers").median)
    });
    let [low, ratio, high] = [shift.moved.min, shift.moved.median, shift.moved.max].map(f64::exp);
    let chance = shift.chances.map(|chances| format!("p = {}", digits(chances[0].min(chances[1]))));
    let chance = chance.as_deref().unwrap_or("few rounds");
    let unit = &before[0].unit;
    format!("{old} {unit}, then {new}: x {ratio:.2} ({low:.2} .. {high:.2}, {chance})")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::record::{Unit, unit};

    fn figures(name: &str, values: &[impl Into<Value> + Clone], unit: Unit) -> Vec<Figure> {
        let figure = |(round, value): (u32, &Value)| Figure {
            place: Place::example("uring", round),
            parameters: BTreeMap::new(),
            figure: name.to_owned(),
            value: value.clone(),
            unit: unit.name.to_owned(),
            better: unit.better,
        };
        let values: Vec<Value> = values.iter().map(|value| value.clone().into()).collect();
        (0..).zip(&values).map(figure).collect()
    }

    fn done(figures: &[Figure]) -> After<'_> {
        After { figures, cells: &[], is_paired: false }
    }

    fn finding(before: &[Figure], after: &[Figure]) -> Finding {
        let compared = compare(before, &done(after), THRESHOLD_MIN);
        assert_eq!(compared.len(), 1);
        compared[0].finding
    }

    #[test]
    fn exact_figures_must_be_equal() {
        let bases = |value: Vec<u64>| figures("base_offsets", &[value], unit::OFFSET);
        let seed = bases(vec![0, 1028, 2033, 3038]);
        assert_eq!(finding(&seed, &seed), Finding::Same);
        assert_eq!(finding(&seed, &bases(vec![0, 1028, 2033, 3039])), Finding::Regression);
        assert_eq!(finding(&[], &seed), Finding::OnlyAfter);
        let compared = compare(&[], &done(&seed), THRESHOLD_MIN);
        assert_eq!(lonely(&compared, Finding::OnlyAfter), BTreeMap::from([("test", 1)]));
        assert!(lonely(&compared, Finding::OnlyBefore).is_empty());
    }

    #[test]
    fn what_a_run_was_not_asked_for_is_not_lost() {
        let seed = figures("base_offsets", &[vec![0, 1028]], unit::OFFSET);
        let judged = |figures: &[Figure], cells: &[CellState]| {
            compare(&seed, &After { figures, cells, is_paired: false }, THRESHOLD_MIN)
                .pop()
                .expect("one")
                .finding
        };
        assert_eq!(judged(&[], &[]), Finding::OnlyBefore);
        let cell = |state: &str, engine: &str| CellState {
            place: Place { engine: engine.to_owned(), round: 7, ..seed[0].place.clone() },
            state: state.to_owned(),
            reason: None,
            seconds: 1.0,
        };
        for (state, engine, expected) in [
            ("failed", "uring", Finding::Regression),
            ("interrupted", "none", Finding::Regression),
            ("failed", "plain-file", Finding::OnlyBefore),
            ("done", "uring", Finding::OnlyBefore),
        ] {
            assert_eq!(judged(&[], &[cell(state, engine)]), expected, "{state} {engine}");
        }
        // Another figure of the same point is there, and this one isn't.
        let other = figures("segments", &[2], unit::COUNT);
        let compared = compare(&seed, &done(&other), THRESHOLD_MIN);
        assert_eq!(compared[0].finding, Finding::Regression);
        let mut elsewhere = other;
        elsewhere[0].parameters.insert("record_size".to_owned(), 1023.into());
        let compared = compare(&seed, &done(&elsewhere), THRESHOLD_MIN);
        assert!(compared.iter().all(|comparison| comparison.finding != Finding::Regression));
    }

    #[test]
    fn times_are_judged_by_their_ranks_and_direction() {
        let quiet = [100, 103, 98];
        let slower = [150, 149, 155];
        let times = |values: &[u64]| figures("p99", values, unit::NS);
        assert_eq!(finding(&times(&quiet), &times(&[99, 104, 101])), Finding::Same);
        assert_eq!(finding(&times(&quiet), &times(&slower)), Finding::Regression);
        assert_eq!(finding(&times(&slower), &times(&quiet)), Finding::Gain);
        // One of three rounds reaches back: no confidence.
        assert_eq!(finding(&times(&quiet), &times(&[150, 149, 102])), Finding::Same);
        let rates = |values: &[u64]| figures("rate", values, unit::RECORDS_PER_SECOND);
        assert_eq!(finding(&rates(&slower), &rates(&quiet)), Finding::Regression);
        assert_eq!(finding(&rates(&quiet), &rates(&slower)), Finding::Gain);
        let told = |values: &[u64]| figures("max", values, unit::NS.told());
        assert_eq!(finding(&told(&quiet), &told(&slower)), Finding::Same);
    }

    /// Regressions among 50 figures, of which the first is slower by a factor. The machine's speed
    /// drifts by up to `drift` from round to round, and each value by up to 25 % on its own.
    fn found(seed: u32, rounds: u32, drift: f64, slower: f64, is_paired: bool) -> usize {
        let mut state = seed;
        let mut random = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            f64::from(state) / f64::from(u32::MAX)
        };
        let busy: Vec<f64> = (0..rounds).map(|_| drift.powf(random())).collect();
        let [before, after] = [1.0, slower].map(|first| {
            let figure = |number: u32| {
                let factor = if number == 0 { first } else { 1.0 };
                let values = busy.iter().map(|value| value * factor * 1.25f64.powf(random()));
                figures(&number.to_string(), &values.collect::<Vec<_>>(), unit::NS)
            };
            (0..50).flat_map(figure).collect::<Vec<_>>()
        });
        // Noisy calibration loops have no say where there is a test.
        let compared = compare(&before, &After { is_paired, ..done(&after) }, 5.0);
        compared.iter().filter(|comparison| comparison.finding == Finding::Regression).count()
    }

    #[test]
    fn pairs_find_on_a_busy_machine_what_separate_runs_cannot() {
        let runs = |slower| (0..20).filter(|seed| 0 < found(*seed, 12, 4.0, slower, true)).count();
        assert_eq!((runs(1.25), found(0, 12, 4.0, 1.25, false)), (20, 0));
        assert!(runs(1.0) <= 1, "false alarms");
    }

    #[test]
    fn few_rounds_find_a_gross_regression_among_many_figures_and_seldom_one_that_is_none() {
        for rounds in [3, 5] {
            let runs = |slower| {
                (0..20).filter(|seed| 0 < found(*seed, rounds, 1.0, slower, false)).count()
            };
            assert_eq!(runs(3.0), 20);
            assert!(runs(1.0) <= 1, "false alarms in {rounds} rounds");
        }
    }

    #[test]
    fn a_parameter_that_one_version_lacks_parts_no_figures() {
        let old = figures("p", &[1], unit::NS);
        let mut new = figures("p", &[9, 9], unit::NS);
        for figure in &mut new {
            figure.parameters.insert("rates".to_owned(), 1.into());
        }
        new[0].parameters.insert("fixed_rate".to_owned(), 1.into());
        forget_new_parameters(&mut new, &old);
        let all = compare(&old, &done(&new), THRESHOLD_MIN)
            .into_iter()
            .map(|comparison| comparison.finding);
        assert_eq!(all.collect::<Vec<_>>(), [Finding::Regression, Finding::OnlyAfter]);
    }

    #[test]
    fn with_few_rounds_it_takes_a_factor_of_two() {
        let times = |value: u64| figures("p99", &[value], unit::NS);
        assert_eq!(finding(&times(100), &times(190)), Finding::Same);
        assert_eq!(finding(&times(100), &times(210)), Finding::Regression);
        assert_eq!(finding(&times(210), &times(100)), Finding::Gain);
        assert_eq!(finding(&times(0), &times(100)), Finding::Same);
        // Calibration loops that differ by more say that this machine makes such differences.
        let compared = compare(&times(100), &done(&times(290)), 2.0);
        assert_eq!(compared[0].finding, Finding::Same);
        let compared = compare(&times(100), &done(&times(310)), 2.0);
        assert_eq!(compared[0].finding, Finding::Regression);
    }

    #[test]
    fn a_noisy_machine_has_a_higher_threshold() {
        let noise = |cpu_ns: &[u64]| {
            let one = |cpu_ns: &u64| Noise {
                when: "between".to_owned(),
                file_system: "ext4".to_owned(),
                seconds: 0.0,
                cpu_ns: *cpu_ns,
                sync_ns: 1000,
            };
            cpu_ns.iter().map(one).collect::<Vec<_>>()
        };
        let quiet = noise(&[100, 100, 101, 100]);
        let noisy = noise(&[100, 120, 140, 1000]);
        assert!((threshold(&quiet, &quiet) - THRESHOLD_MIN).abs() < 1e-9);
        let raised = threshold(&quiet, &noisy);
        assert!((raised - 2.0 * 20.0 / 130.0).abs() < 1e-9, "{raised}");
        assert!((threshold(&[], &[]) - THRESHOLD_MIN).abs() < 1e-9);
    }
}
