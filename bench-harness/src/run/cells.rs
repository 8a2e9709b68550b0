//! Plans the cells of a run and their order.

use std::ops::Range;

use itertools::{Itertools, iproduct};

use crate::cell::rounds::order;
use crate::cell::{EngineName, Experiment, Mode};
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
    /// A copy of [`Choice::seconds`].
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
            for engine in order(engines.len(), round).into_iter().map(|index| engines[index]) {
                let engines = choice.engines.clone();
                let seconds = choice.seconds;
                cells.push(Cell { experiment, engine, engines, mode, file_system, round, seconds });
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
}
