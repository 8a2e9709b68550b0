//! Gives the entrants of a comparison their turns, round after round.

use itertools::Itertools;

use super::steady::{Entrant, Turn};
use crate::cell::rounds::order;
use crate::cell::{Appendix, Context, EngineName};
use crate::engines::server::{KAFKA_NO_SYNC, URING_COPY, URING_SPLICE};
use crate::experiments::device::Traffic;
use crate::failure::ExperimentError;
use crate::parameters::Scale;
use crate::record::Recorder;

/// The rounds of a load.
#[derive(Clone, Copy)]
pub struct Rounds {
    count: u32,
    /// The rounds in which the contenders of the appendix take part.
    appendix: Appendix,
}

impl Rounds {
    /// Returns the rounds of a load of the report's main tables, which a parameter counts.
    pub fn of_main_load(context: &Context, parameter: &str) -> Rounds {
        let count = context.parameters.small(parameter).unsigned_abs();
        Rounds { count, appendix: context.appendix }
    }

    /// Like [`Rounds::of_main_load`], for a load that a second disk would add nothing to.
    pub fn on_first_disk(context: &Context, parameter: &str) -> Rounds {
        if context.is_on_first_disk() {
            Rounds::of_main_load(context, parameter)
        } else {
            Rounds::alike(0)
        }
    }

    /// Like [`Rounds::of_main_load`], for a load that only the appendix shows.
    pub fn of_further_load(context: &Context, parameter: &str) -> Rounds {
        let count = context.parameters.small(parameter).unsigned_abs();
        Rounds::alike(context.appendix.rounds_of(count))
    }

    /// Returns rounds in which every contender takes part.
    pub fn alike(count: u32) -> Rounds {
        Rounds { count, appendix: Appendix::EveryRound }
    }

    pub fn count(self) -> u32 {
        self.count
    }

    /// Describes the rounds, for a note on the method.
    pub fn describe(self) -> String {
        let count = self.count;
        match self.appendix.rounds_of(count) {
            fewer @ 1.. if fewer < count => {
                format!("{count} rounds, or {fewer} for what only the appendix shows")
            }
            _ => format!("{count} rounds"),
        }
    }
}

/// Repeats a turn once if pauses of the machine have spoiled it, because it then gives no tail
/// latency.
pub fn unless_paused<T>(
    context: &Context,
    mut take_turn: impl FnMut() -> Result<T, ExperimentError>,
    traffic: impl Fn(&T) -> Traffic,
) -> Result<T, ExperimentError> {
    let first = take_turn()?;
    if context.scale == Scale::Quick || !traffic(&first).pauses.is_spoiled() {
        return Ok(first);
    }
    take_turn()
}

/// Gives the entrants their turns, in changing order. `load` names them in the progress bar.
pub fn compare(
    context: &Context,
    recorder: &mut Recorder,
    load: &str,
    entrants: &[Entrant<'_>],
    rounds: Rounds,
    mut take_turn: impl FnMut(&Entrant<'_>) -> Result<Turn, ExperimentError>,
) -> Result<(), ExperimentError> {
    alternate(context, recorder, load, entrants, rounds, |entrant, recorder| {
        take_turn(entrant)?.record(recorder, entrant.is_kafka());
        Ok(())
    })
}

/// Like [`compare`], for turns that record figures of their own.
pub fn alternate(
    context: &Context,
    recorder: &mut Recorder,
    load: &str,
    entrants: &[Entrant<'_>],
    rounds: Rounds,
    mut take_turn: impl FnMut(&Entrant<'_>, &mut Recorder) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    let names = Vec::from_iter(entrants.iter().map(|entrant| entrant.name));
    by_name(context, recorder, load, &names, rounds, |at, recorder| {
        take_turn(&entrants[at], recorder)
    })
}

/// Like [`alternate`], for servers that need not be running. `take_turn` gets an index of `names`.
pub fn by_name(
    context: &Context,
    recorder: &mut Recorder,
    load: &str,
    names: &[&str],
    rounds: Rounds,
    mut take_turn: impl FnMut(usize, &mut Recorder) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    let progress = context.progress(rounds.count.into(), &format!("rounds of {load}"));
    for number in 0..rounds.count {
        recorder.vary("turn", number);
        let has_appendix = rounds.appendix.has_round(number, rounds.count);
        let place = rounds.appendix.place_among_alike(number, rounds.count);
        let present = names.iter().positions(|name| is_main(name) || has_appendix).collect_vec();
        for at in order(present.len(), place).into_iter().map(|place| present[place]) {
            recorder.as_engine(names[at]);
            take_turn(at, recorder)?;
        }
        recorder.flush();
        progress.advance(1);
    }
    Ok(())
}

/// Whether the report's main tables show a contender.
fn is_main(name: &str) -> bool {
    [KAFKA_NO_SYNC, URING_SPLICE, URING_COPY].contains(&name)
        || name.parse().is_ok_and(EngineName::is_main)
}
