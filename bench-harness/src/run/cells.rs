//! Plans the cells of a run and their order.

use std::ops::Range;

use itertools::{Itertools, iproduct};

use crate::cell::rounds::order;
use crate::cell::{Appendix, EngineName, Experiment, Mode};
use crate::record::Place;

/// The selection that the command line has made.
#[derive(Clone)]
pub struct Choice {
    /// The experiments, in the registry's order.
    pub experiments: Vec<&'static Experiment>,
    /// The engines, in the order given.
    pub engines: Vec<EngineName>,
    /// The durability modes, in the order given.
    pub modes: Vec<Mode>,
    /// The indexes of the file systems under test.
    pub file_systems: Range<usize>,
    /// The number of rounds, which is at least 1.
    pub rounds: u32,
    /// If the appendix has only some rounds, it has them only on the first file system.
    pub appendix: Appendix,
    /// An estimate of a cell's duration that overrides the experiment's own.
    pub seconds: Option<u64>,
}

/// One planned call of an experiment.
pub struct Cell {
    /// The experiment that the cell belongs to.
    pub experiment: &'static Experiment,
    /// The engine, if the experiment has a cell for each.
    pub engine: Option<EngineName>,
    /// All chosen engines, for an experiment that compares several in one cell.
    pub engines: Vec<EngineName>,
    /// The durability mode, if the experiment has a cell for each.
    pub mode: Option<Mode>,
    /// The index of the file system.
    pub file_system: usize,
    /// The number of the round, counted from 0.
    pub round: u32,
    /// The rounds of the appendix on this file system.
    pub appendix: Appendix,
    /// Whether this round is among them.
    pub is_round_of_appendix: bool,
    /// [`Choice::seconds`], less the time of an appendix that is not measured.
    pub seconds: Option<u64>,
}

impl Cell {
    /// Identifies the cell in recorded data. `labels` are those of the file systems.
    pub fn place(&self, labels: &[String]) -> Place {
        Place {
            experiment: self.experiment.name.to_owned(),
            engine: self.engine.map_or("none", EngineName::name).to_owned(),
            mode: self.mode.map_or("none", Mode::name).to_owned(),
            file_system: labels[self.file_system].clone(),
            round: self.round,
        }
    }
}

/// Returns all cells, and a message for each chosen engine or mode that an experiment does not
/// support. The engines take turns within a round, and the rounds follow each other within each
/// mode and file system.
pub fn plan(choice: &Choice) -> (Vec<Cell>, Vec<String>) {
    let mut cells = Vec::new();
    let mut left_out = Vec::new();
    for experiment in &choice.experiments {
        let engines = axis(&choice.engines, experiment.engines);
        let modes = axis(&choice.modes, experiment.modes);
        for engine in &choice.engines {
            if !experiment.engines.is_empty() && !experiment.engines.contains(engine) {
                left_out.push(format!("{}: there is no such thing on {engine}", experiment.name));
            }
        }
        if !experiment.modes.is_empty() && modes.is_empty() {
            let only = experiment.modes.iter().join(", ");
            left_out.push(format!("{}: it is for {only} only", experiment.name));
        }
        let places = if experiment.file_systems { choice.file_systems.clone() } else { 0..1 };
        for (file_system, &mode, round) in iproduct!(places, &modes, 0..choice.rounds) {
            let appendix = match choice.appendix {
                Appendix::Rounds(_) if 0 < file_system => Appendix::Rounds(0),
                chosen => chosen,
            };
            // The appendix takes about a third of a cell's time.
            let thirds = if appendix.is_measured() { 3 } else { 2 };
            let seconds = choice.seconds.map(|seconds| (seconds * thirds).div_ceil(3));
            let is_round_of_appendix = appendix.has_round(round, choice.rounds);
            let takes_part = |engine: &EngineName| engine.is_main() || is_round_of_appendix;
            let mut present = engines.clone();
            present.retain(|engine| engine.as_ref().is_none_or(takes_part));
            for index in order(present.len(), appendix.place_among_alike(round, choice.rounds)) {
                cells.push(Cell {
                    experiment,
                    engine: present[index],
                    engines: choice.engines.iter().copied().filter(takes_part).collect(),
                    mode,
                    file_system,
                    round,
                    appendix,
                    is_round_of_appendix,
                    seconds,
                });
            }
        }
    }
    (cells, left_out)
}

/// Returns the chosen values that an experiment supports. If the experiment declares no values, the
/// result is a single `None`.
fn axis<T: Copy + PartialEq>(chosen: &[T], supported: &[T]) -> Vec<Option<T>> {
    if supported.is_empty() {
        return vec![None];
    }
    chosen.iter().filter(|value| supported.contains(value)).map(|value| Some(*value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::Scaled;

    static EACH: Experiment = Experiment {
        name: "each",
        question: "?",
        parameters: &[],
        engines: EngineName::OURS,
        modes: Mode::ALL,
        file_systems: true,
        seconds: Scaled::same(1),
        run: |_, _| Ok(()),
    };
    static ONCE: Experiment =
        Experiment { name: "once", engines: &[], modes: &[], file_systems: false, ..EACH };

    #[test]
    fn engines_take_turns_within_each_round() {
        let choice = Choice {
            experiments: vec![&EACH, &ONCE],
            engines: vec![EngineName::Uring, EngineName::Kafka, EngineName::PlainFile],
            modes: vec![Mode::PageCache],
            file_systems: 0..2,
            rounds: 2,
            appendix: Appendix::EveryRound,
            seconds: None,
        };
        let labels = ["ext4".to_owned(), "xfs".to_owned()];
        let (cells, left_out) = plan(&choice);
        let shown: Vec<_> = cells
            .iter()
            .map(|cell| {
                let place = cell.place(&labels);
                let of = format!("{} {} {}", place.engine, place.mode, place.file_system);
                format!("{} {of} {}", place.experiment, place.round)
            })
            .collect();
        let expected = [
            "each uring page-cache ext4 0",
            "each plain-file page-cache ext4 0",
            "each plain-file page-cache ext4 1",
            "each uring page-cache ext4 1",
            "each uring page-cache xfs 0",
            "each plain-file page-cache xfs 0",
            "each plain-file page-cache xfs 1",
            "each uring page-cache xfs 1",
            "once none none ext4 0",
            "once none none ext4 1",
        ];
        assert_eq!(shown, expected);
        assert_eq!(left_out, ["each: there is no such thing on kafka"]);
    }

    #[test]
    fn an_engine_of_the_appendix_gets_its_few_rounds_on_the_first_file_system() {
        let choice = Choice {
            experiments: vec![&EACH],
            engines: vec![EngineName::Uring, EngineName::PlainFile],
            modes: vec![Mode::Device],
            file_systems: 0..2,
            rounds: 7,
            appendix: Appendix::Rounds(3),
            seconds: None,
        };
        let (cells, _) = plan(&choice);
        let rounds_of = |engine| {
            let own = cells.iter().filter(|cell| cell.engine == Some(engine));
            Vec::from_iter(own.map(|cell| (cell.file_system, cell.round)))
        };
        assert_eq!(rounds_of(EngineName::PlainFile), [(0, 0), (0, 3), (0, 5)]);
        assert_eq!(rounds_of(EngineName::Uring).len(), 14);
    }
}
