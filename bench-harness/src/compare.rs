//! Compares the figures of two runs, and decides which differences are regressions.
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
//! A figure that only one run has is listed, but is no regression. The exception is an `exact`
//! figure that the second run has lost: the figure's cell failed or was interrupted in that run, or
//! it recorded other figures with the same parameters. A figure that the second run was not asked
//! to measure is not lost.

mod mismatch;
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
use crate::report::data_of;
use crate::report::load::Run;
use crate::stats::{middle_half, spread};
use crate::terminal::print_result;
use ranks::{LEVEL, cutoff};
use shift::{PValues, Shift};

/// A smaller relative change is never a difference, however quiet the machine is.
const THRESHOLD_MIN: f64 = 0.10;
/// With too few rounds to estimate the noise, a figure must change by this factor.
const FEW_ROUNDS_FACTOR: f64 = 2.0;

/// The result of comparing a figure of the second run with that of the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Finding {
    Regression,
    /// The figure is worse when tested alone, but among so many figures that may be chance.
    Suspect,
    Gain,
    OnlyBefore,
    OnlyAfter,
    Same,
}

/// The comparison of one figure.
struct Compared {
    name: String,
    finding: Finding,
    /// The values and their ratio, formatted for the user.
    text: String,
}

/// Prints the differences between the runs in two folders.
///
/// # Errors
/// Fails if a folder holds no run, if `only` matches no figure, if the runs have no figure in
/// common, or if there is a regression.
pub fn run(before: &Path, after: &Path, only: &[String]) -> Result<(), ExperimentError> {
    let is_paired = pairs::are_paired(before, after);
    let mut before = Run::load(&data_of(before))?;
    let mut after = Run::load(&data_of(after))?;
    forget_new_parameters(&mut before.figures, &after.figures);
    forget_new_parameters(&mut after.figures, &before.figures);

    let has_in_name = |figure: &Figure, text: &String| figure.figure.contains(text);
    for text in only {
        if !before.figures.iter().any(|figure| has_in_name(figure, text)) {
            return Err(ExperimentError::Usage(format!("--only {text}: A has no such figure")));
        }
    }
    if !only.is_empty() {
        for run in [&mut before, &mut after] {
            run.figures.retain(|figure| only.iter().any(|text| has_in_name(figure, text)));
        }
    }

    let threshold = threshold(&before.noise, &after.noise);
    let second_run = After { figures: &after.figures, cells: &after.state.cells, is_paired };
    let compared = compare(&before.figures, &second_run, threshold);

    let mut lines = vec![
        format!("A: {} ({})", before.label, before.state.command),
        format!("B: {} ({})", after.label, after.state.command),
        method(before.machine.rounds.min(after.machine.rounds), is_paired, threshold),
    ];
    lines.extend(mismatch::lines(&before, &after));
    for (name, run) in [("A", &before), ("B", &after)] {
        if run.figures.iter().any(|figure| figure.is_paused) {
            lines.push(format!(
                "the machine was paused during {name}: see its report before you trust this"
            ));
        }
    }
    lines.extend(findings(&compared));
    print_result(&lines.join("\n"))?;

    let unmatched = count(&compared, Finding::OnlyBefore) + count(&compared, Finding::OnlyAfter);
    if unmatched == compared.len() {
        let text = "nothing was compared, because the runs have no figure in common";
        return Err(ExperimentError::Usage(text.to_owned()));
    }
    match count(&compared, Finding::Regression) {
        0 => Ok(()),
        worse => Err(ExperimentError::Wrong(format!("{worse} figures are worse beyond the noise"))),
    }
}

/// Returns a line for each difference, and then the counts.
fn findings(compared: &[Compared]) -> Vec<String> {
    let mut lines = Vec::new();
    for Compared { name, finding, text } in compared {
        match finding {
            Finding::Regression => lines.push(format!("WORSE   {name}: {text}")),
            Finding::Suspect => lines.push(format!("suspect {name}: {text}")),
            Finding::Gain => lines.push(format!("better  {name}: {text}")),
            Finding::OnlyBefore | Finding::OnlyAfter | Finding::Same => {}
        }
    }
    for (finding, which) in [(Finding::OnlyBefore, "A"), (Finding::OnlyAfter, "B")] {
        for (experiment, figures) in count_by_experiment(compared, finding) {
            lines.push(format!("only in {which}: {figures} figures of {experiment}"));
        }
    }

    let all = compared.len();
    let worse = count(compared, Finding::Regression);
    let gains = count(compared, Finding::Gain);
    let same = count(compared, Finding::Same);
    lines.push(format!("{all} figures: {worse} worse, {gains} better, {same} without difference"));
    let suspects = count(compared, Finding::Suspect);
    if 0 < suspects {
        let advice = "measure again with more rounds, and name them with --only";
        lines.push(format!("{suspects} suspect: {advice}"));
    }
    lines
}

fn count(compared: &[Compared], finding: Finding) -> usize {
    compared.iter().filter(|comparison| comparison.finding == finding).count()
}

/// Describes the statistical test that applies to so many rounds.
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

/// Removes from `figures` each parameter that `others` lack, unless its value distinguishes figures
/// of the same name. Otherwise a parameter that only one version of the harness knows would keep
/// all figures of its experiment from being matched.
fn forget_new_parameters(figures: &mut [Figure], others: &[Figure]) {
    let mut known_parameters = HashSet::new();
    for figure in others {
        for name in figure.parameters.keys() {
            known_parameters.insert((&figure.place.experiment, name));
        }
    }

    let key = |figure: &&mut Figure| (figure.place.experiment.clone(), figure.figure.clone());
    for ((experiment, _), mut group) in figures.iter_mut().into_group_map_by(key) {
        for (name, value) in group[0].parameters.clone() {
            let is_new = !known_parameters.contains(&(&experiment, &name));
            if is_new && group.iter().all(|figure| figure.parameters.get(&name) == Some(&value)) {
                for figure in &mut group {
                    figure.parameters.remove(&name);
                }
            }
        }
    }
}

/// Counts the figures with this finding in each experiment.
fn count_by_experiment(compared: &[Compared], finding: Finding) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for comparison in compared.iter().filter(|comparison| comparison.finding == finding) {
        let experiment = comparison.name.split(' ').next().unwrap_or_default();
        *counts.entry(experiment).or_default() += 1;
    }
    counts
}

/// Returns the relative change that the machine's noise may explain. It is used only where there
/// are too few rounds for a rank test.
fn threshold(before: &[Noise], after: &[Noise]) -> f64 {
    (2.0 * scatter(before).max(scatter(after))).max(THRESHOLD_MIN)
}

/// Returns the interquartile range of the calibration loop's times, relative to their median. The
/// arithmetic and each file system's syncs have a range each, and the largest counts.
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
    /// Whether each round ran next to the same round of the first run.
    is_paired: bool,
}

impl After<'_> {
    /// Whether this run should have recorded `old`, a figure of the first run that it lacks.
    fn has_lost(&self, old: &Figure) -> bool {
        let is_unfinished =
            |cell: &&CellState| ["failed", "interrupted"].contains(&cell.state.as_str());
        // Any round of the cell counts.
        let in_round = |round: u32| Place { round, ..old.place.clone() };
        let is_of_same_point = |figure: &Figure| {
            figure.place == in_round(figure.place.round) && figure.parameters == old.parameters
        };
        let mut unfinished_cells = self.cells.iter().filter(is_unfinished);
        unfinished_cells.any(|cell| in_round(cell.place.round).is_of(&cell.place))
            || self.figures.iter().any(is_of_same_point)
    }
}

/// The largest p-values that are significant after the correction for the number of
/// figures.
#[derive(Clone, Copy)]
struct Cutoffs {
    gain: f64,
    regression: f64,
}

fn compare(before: &[Figure], second_run: &After<'_>, threshold: f64) -> Vec<Compared> {
    let before = by_name(before);
    let after = by_name(second_run.figures);

    let mut shifts = BTreeMap::new();
    let mut gain_p_values = Vec::new();
    let mut regression_p_values = Vec::new();
    for (name, old) in &before {
        let better = old[0].better;
        if !matches!(better, Better::Lower | Better::Higher) {
            continue;
        }
        let Some(new) = after.get(name) else { continue };
        let Some(shift) = Shift::of(old, new, second_run.is_paired) else { continue };
        if let Some(PValues { fall, rise }) = shift.p_values {
            let (gain, regression) =
                if better == Better::Lower { (fall, rise) } else { (rise, fall) };
            gain_p_values.push(gain);
            regression_p_values.push(regression);
        }
        shifts.insert(name, shift);
    }
    let cutoffs = Cutoffs { gain: cutoff(gain_p_values), regression: cutoff(regression_p_values) };

    let mut compared: Vec<Compared> = Vec::new();
    for (name, old) in &before {
        let (finding, text) = match after.get(name) {
            Some(new) if old[0].better == Better::Exact => judge_exact(old, new),
            Some(new) => match shifts.get(name) {
                Some(shift) => {
                    let finding = judge(shift, old[0].better, cutoffs, threshold);
                    (finding, describe(shift, old, new))
                }
                None => (Finding::Same, String::new()),
            },
            None if old[0].better == Better::Exact && second_run.has_lost(old[0]) => {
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

/// Groups the figures by their full name. A group holds the values of all rounds.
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

/// Judges a figure for which lower or higher is better, by the rules in the module's comment.
fn judge(shift: &Shift, better: Better, cutoffs: Cutoffs, threshold: f64) -> Finding {
    let has_risen = 0.0 < shift.change.median;
    let is_worse = has_risen == (better == Better::Lower);
    let difference = if is_worse { Finding::Regression } else { Finding::Gain };

    let Some(p_values) = shift.p_values else {
        let gap_min = FEW_ROUNDS_FACTOR.max(1.0 + threshold).ln();
        return if gap_min < shift.gap() { difference } else { Finding::Same };
    };
    let p_value = if has_risen { p_values.rise } else { p_values.fall };
    let change_min = THRESHOLD_MIN.ln_1p();
    if LEVEL < p_value || shift.change.median.abs() < change_min {
        return Finding::Same;
    }

    let p_value_max = if is_worse { cutoffs.regression } else { cutoffs.gain };
    let have_all_rounds_moved = shift.scatter.max(change_min) < shift.gap();
    if p_value <= p_value_max || have_all_rounds_moved {
        difference
    } else if is_worse {
        Finding::Suspect
    } else {
        Finding::Same
    }
}

/// Formats both medians, their ratio with its range, and the p-value.
fn describe(shift: &Shift, before: &[&Figure], after: &[&Figure]) -> String {
    let median = |figures: &[&Figure]| {
        let numbers: Vec<f64> = figures.iter().filter_map(|figure| figure.number()).collect();
        digits(spread(&numbers).expect("a shift is of numbers").median)
    };
    let old = median(before);
    let new = median(after);
    let low = shift.change.min.exp();
    let ratio = shift.change.median.exp();
    let high = shift.change.max.exp();
    let chance = match shift.p_values {
        Some(PValues { fall, rise }) => format!("p = {}", digits(fall.min(rise))),
        None => "few rounds".to_owned(),
    };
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
            is_paused: false,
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
        assert_eq!(
            count_by_experiment(&compared, Finding::OnlyAfter),
            BTreeMap::from([("test", 1)])
        );
        assert!(count_by_experiment(&compared, Finding::OnlyBefore).is_empty());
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
            lines: None,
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
