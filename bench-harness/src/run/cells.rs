//! Which cells a run has, and in which order.

use itertools::{Itertools, iproduct};

use crate::cell::rounds::order;
use crate::cell::{EngineName, Experiment, Mode};
use crate::record::Place;

/// What the command line chose.
pub struct Choice {
    /// In the registry's order.
    pub experiments: Vec<&'static Experiment>,
    /// In the order given.
    pub engines: Vec<EngineName>,
    /// In the order given.
    pub modes: Vec<Mode>,
    /// How many there are.
    pub file_systems: usize,
    /// At least 1.
    pub rounds: u32,
    /// How long a cell takes, where that is not what its experiment says.
    pub seconds: Option<u64>,
}

/// One cell.
pub struct Cell {
    /// The experiment that the cell belongs to.
    pub experiment: &'static Experiment,
    /// On which engine, if the experiment has one per cell.
    pub engine: Option<EngineName>,
    /// For an experiment that has several in one cell.
    pub engines: Vec<EngineName>,
    /// In which mode, if the experiment has one per cell.
    pub mode: Option<Mode>,
    /// Number of the file system.
    pub file_system: usize,
    /// 0 and up.
    pub round: u32,
    /// As in the [`Choice`].
    pub seconds: Option<u64>,
}

impl Cell {
    /// As recorded.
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

/// All cells, engines by turns within each round, rounds within each mode and file system;
/// and what was asked for and isn't there.
pub fn plan(choice: &Choice) -> (Vec<Cell>, Vec<String>) {
    let mut cells = Vec::new();
    let mut left_out = Vec::new();
    for experiment in &choice.experiments {
        let engines = axis(&choice.engines, experiment.engines);
        let modes = axis(&choice.modes, experiment.modes);
        for engine in choice.engines.iter().filter(|engine| !experiment.engines.contains(engine)) {
            if !experiment.engines.is_empty() {
                left_out.push(format!("{}: there is no such thing on {engine}", experiment.name));
            }
        }
        if !experiment.modes.is_empty() && modes.is_empty() {
            let only = experiment.modes.iter().join(", ");
            left_out.push(format!("{}: it is for {only} only", experiment.name));
        }
        let places = if experiment.file_systems { choice.file_systems } else { 1 };
        for (file_system, &mode, round) in iproduct!(0..places, &modes, 0..choice.rounds) {
            for engine in order(engines.len(), round).into_iter().map(|index| engines[index]) {
                let engines = choice.engines.clone();
                let seconds = choice.seconds;
                cells.push(Cell { experiment, engine, engines, mode, file_system, round, seconds });
            }
        }
    }
    (cells, left_out)
}

/// Those asked for that there are; one `None` where the experiment doesn't tell them apart.
fn axis<T: Copy + PartialEq>(asked: &[T], there: &[T]) -> Vec<Option<T>> {
    if there.is_empty() {
        return vec![None];
    }
    asked.iter().filter(|choice| there.contains(choice)).map(|choice| Some(*choice)).collect()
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
            file_systems: 2,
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
