//! Many partitions whose segments began together: without `segment.jitter.ms` they all roll in the
//! same turn, with it one after the other. Every append is timed, and the files say which rolled.
//!
//! In a turn every partition gets a batch of one record, all with the turn's time; so the base
//! offset of a segment is the number of the turn that began it.

use std::time::{Duration, Instant};

use uringlog::{Engine, Partition, Timestamp, now};

use crate::cell::Context;
use crate::engines::reach::{NO_LIMIT, Reach};
use crate::engines::{batches, files, library};
use crate::experiments::limits::each;
use crate::experiments::roll_by_size::cost::one_turn;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{f64_of, u64_of, usize_of};
use crate::record::figure::Better;
use crate::record::{Kind, Latency, Picture, Recorder, Table, Unit, unit};

const RULE: &str = "the rule: older than segment.ms minus a draw below segment.jitter.ms";
const MS: Unit = Unit { name: "ms", better: Better::None };
const PARTITIONS: Unit = Unit { name: "partitions", better: Better::None };

/// A turn, and what was measured in it.
struct Turn {
    /// The time from the start of the first turn to the start of this one.
    at: Duration,
    /// The time until each partition acknowledged its batch.
    took: Vec<Duration>,
}

/// Measures every value of `jitter_ms`.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let columns = ["segment.jitter.ms", "first roll after, ms", "rolls", "most in one turn"];
    let mut table = Table::new("Segments that began together", &columns);
    each(context, recorder, "jitter_ms", |jitter, recorder| {
        let mut options = library::options(context)?;
        options.directory = context.folder.join(format!("jitter-{jitter}"));
        let row = library::with_engine(context, options.clone(), async |engine| {
            point(context, engine, jitter, recorder).await
        })?;
        table.row(row);
        std::fs::remove_dir_all(&options.directory).doing_to("remove", &options.directory)
    })?;
    recorder.table(table);
    pictures(recorder, &context.parameters.numbers("jitter_ms"));
    Ok(())
}

async fn point(
    context: &Context,
    engine: &Engine,
    jitter: u64,
    recorder: &mut Recorder,
) -> Result<Vec<String>, ExperimentError> {
    let count = u32::try_from(context.parameters.number("jitter_partitions")).expect("bounded");
    let segment = context.parameters.number("jitter_segment_ms");
    let settings =
        [("segment.ms", segment), ("segment.jitter.ms", jitter), ("retention.ms", NO_LIMIT)];
    let sink = Reach::Library(context, engine).topic("jitter", count, &settings).await?;
    let begun = recorder.elapsed();
    let turns = turns(context, sink.of_library()).await?;
    // For each partition, collect the turns in which it rolled.
    let mut rolled = Vec::new();
    for partition in sink.of_library() {
        let segments = files::segments(partition.directory())?;
        rolled.push(segments.iter().skip(1).map(|segment| segment.base).collect::<Vec<u64>>());
    }
    let row = figures(context, jitter, &rolled, recorder);
    let together = together(&rolled, turns.len());
    latencies(&turns, &rolled, recorder);
    for (turn, rolling) in turns.iter().zip(&together) {
        let at = begun + turn.at;
        recorder.sample_at("partitions that roll", at, f64_of(*rolling), PARTITIONS);
    }
    Ok(row)
}

async fn turns(context: &Context, partitions: &[Partition]) -> Result<Vec<Turn>, ExperimentError> {
    let parameters = &context.parameters;
    let count = parameters.number("jitter_turns");
    let gap = parameters.number("jitter_gap_ms");
    let value = batches::bytes(parameters.length("jitter_record_size"), context.seed);
    let first = batches::first_time(now(), count, gap, "jitter_gap_ms")?;
    let progress = context.progress(count, "partitions that began together");
    let mut turns = Vec::new();
    let began = Instant::now();
    for turn in 0..count {
        context.check()?;
        let since = (turn * gap).cast_signed();
        let batch = batches::uniform(&[&value], Timestamp(first.0 + since));
        let at = began.elapsed();
        turns.push(Turn { at, took: one_turn(partitions, &batch).await? });
        progress.advance(1);
    }
    Ok(turns)
}

/// Counts the partitions that rolled in each turn.
fn together(rolled: &[Vec<u64>], turns: usize) -> Vec<u64> {
    let mut together = vec![0; turns];
    for turn in rolled.iter().flatten() {
        together[usize_of(*turn)] += 1;
    }
    together
}

fn figures(
    context: &Context,
    jitter: u64,
    rolled: &[Vec<u64>],
    recorder: &mut Recorder,
) -> Vec<String> {
    let parameters = &context.parameters;
    let segment = parameters.number("jitter_segment_ms");
    let gap = parameters.number("jitter_gap_ms");
    let first: Vec<u64> =
        rolled.iter().filter_map(|bases| bases.first()).map(|base| base * gap).collect();
    let rolls = u64_of(rolled.iter().map(Vec::len).sum());
    let most = together(rolled, parameters.length("jitter_turns")).into_iter().max();
    let most = most.unwrap_or_default();
    let range = first.iter().min().zip(first.iter().max());
    let earliest = segment - jitter.min(segment);
    let limit = segment + gap;
    let is_on_time = range.is_none_or(|(least, greatest)| earliest < *least && *greatest <= limit);
    recorder.expect("every_first_roll_is_due", is_on_time, true, RULE);
    if jitter == 0 && range.is_some() {
        let all = parameters.number("jitter_partitions");
        recorder.expect("most_that_roll_together", most, all, RULE);
    }
    let shown = range.map_or("none".to_owned(), |(least, most)| format!("{least} to {most}"));
    recorder.figure("first_roll_ms", first, MS);
    let count = if jitter == 0 { unit::COUNT } else { unit::COUNT.told() };
    recorder.figure("rolls", rolls, count);
    recorder.figure("most_that_roll_together", most, count);
    vec![jitter.to_string(), shown, rolls.to_string(), most.to_string()]
}

fn latencies(turns: &[Turn], rolled: &[Vec<u64>], recorder: &mut Recorder) {
    let mut rolling = Latency::new();
    let mut other = Latency::new();
    let mut turn_rolling = Latency::new();
    let mut turn_other = Latency::new();
    for (number, turn) in turns.iter().enumerate() {
        let is_rolling = |partition: usize| rolled[partition].contains(&u64_of(number));
        let mut any_rolled = false;
        for (partition, took) in turn.took.iter().enumerate() {
            let rolls = is_rolling(partition);
            any_rolled |= rolls;
            let kind = if rolls { &mut rolling } else { &mut other };
            kind.record_at(turn.at, *took);
        }
        let slowest = turn.took.iter().max().copied().unwrap_or_default();
        let kind = if any_rolled { &mut turn_rolling } else { &mut turn_other };
        kind.record_at(turn.at, slowest);
    }
    recorder.latency("append_that_rolls", &rolling);
    recorder.latency("other_append", &other);
    recorder.latency("turn_that_rolls", &turn_rolling);
    recorder.latency("other_turn", &turn_other);
}

fn pictures(recorder: &mut Recorder, sweep: &[u64]) {
    let last = if 1 < sweep.len() { sweep.last() } else { None };
    for jitter in sweep.first().into_iter().chain(last) {
        recorder.picture(
            Picture::new(
                &format!("rolls-over-time-jitter-{jitter}"),
                &format!("Partitions that roll together, segment.jitter.ms={jitter}"),
                "In each step every partition gets one batch; the line counts those that roll.",
                Kind::timeline(&["partitions that roll"], &[]),
            )
            .only("jitter_ms", *jitter),
        );
        recorder.picture(
            Picture::new(
                &format!("turn-latency-jitter-{jitter}"),
                &format!("A batch for every partition, segment.jitter.ms={jitter}"),
                "The time until every partition has acknowledged its batch, in steps with a roll \
                 and without.",
                Kind::percentiles(&["turn_that_rolls", "other_turn"]),
            )
            .only("jitter_ms", *jitter),
        );
    }
    recorder.picture(Picture::new(
        "turn-by-jitter",
        "The slowest step by jitter",
        "The longest time until every partition had acknowledged its batch, in a step with a roll.",
        Kind::bars(&["turn_that_rolls_max"], "jitter_ms"),
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rolls_are_counted_by_turn() {
        assert_eq!(together(&[vec![2, 4], vec![2], vec![]], 5), [0, 0, 2, 0, 1]);
    }
}
