//! Is the ring engine the slower one anywhere: at any batch size, partition count, tier or file
//! system?
//!
//! The speed of a shared machine drifts by a third within seconds, which hides a difference of 3 %
//! between engines that have a cell each. So here all engines' servers run at once and take turns,
//! each of `turn_ms`. Those whose turn it is not are stopped (`SIGSTOP`), so work that a
//! server puts off is done in its own time. Every point has new servers.
//!
//! Every server's shard runs on the first core, and the load generator on the last one. Left alone,
//! each server would claim another core, and cores differ: one takes the device's interrupts.
//! Threads that any core may run are left free.
//!
//! `load` is `produce` or `fetch`, both flat out and one batch a request, or `round-trip`: produce
//! with one request under way, to the first of `partitions` only.
//!
//! # Figures
//!
//! For each engine, `load`, `batch_records` and `partitions`:
//!
//! | figure | holds |
//! |---|---|
//! | `throughput` | bytes/s of records, until a turn's last answer; see [`typical`] |
//! | `throughput_with_stalls` | the same as the geometric mean of all turns |
//! | `server_cpu_per_gb` | CPU seconds for each 10^9 bytes of all turns |
//! | `generator_busy` | share of its core that the load generator needed, in the mean |

use std::time::Duration;

use uringlog::ring::affinity::allowed_cores;

use super::load::drive::drive;
use super::load::{Kind, Measured, Plan};
use super::warm;
use crate::cell::rounds::order;
use crate::cell::{Context, EngineName, Experiment, Tier};
use crate::engines::batches;
use crate::engines::server::{Server, block_on};
use crate::failure::Failure;
use crate::measure::{f64_of, pin, u64_of, usize_of};
use crate::parameters::{Parameter, Scaled, choice, number, numbers, scaled};
use crate::record::{Picture, Recorder, Table, picture, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "grid",
    question: "Is the ring engine slower than plain files at any batch size or partition count?",
    parameters: PARAMETERS,
    engines: &[],
    tiers: Tier::ALL,
    file_systems: true,
    seconds: Scaled { quick: 2, normal: 50, full: 400 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    choice("loads", &["all", "produce", "round-trip", "fetch"], "which of them"),
    numbers("batch_records", sweep(&[1, 20], &[1, 50, 1000]), (1, 1000), "", "of 1,000 bytes each"),
    numbers("partitions", sweep(&[2], &[1, 64]), (1, 1000), "", "of the topic"),
    number("turns", scaled(2, 16, 40), (1, 1000), "", "of each engine at each point"),
    number("turn_ms", scaled(10, 40, 200), (10, 1000), "ms", "for which requests are sent"),
];

const fn sweep(quick: &'static [u64], normal: &'static [u64]) -> Scaled<&'static [u64]> {
    Scaled { quick, normal, full: normal }
}

const RECORD_BYTES: u64 = 1000;
const CONNECTIONS: i32 = 4;
/// Of a connection. More would only lengthen the wait for a turn's last answers.
const IN_FLIGHT_BYTES: u64 = 2 << 20;
const IN_FLIGHT_MAX: u64 = 64;
/// Of what fetches read from, at least.
const FETCH_DATA_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    Produce,
    RoundTrip,
    Fetch,
}

impl Load {
    fn name(self) -> &'static str {
        match self {
            Load::Produce => "produce",
            Load::RoundTrip => "round-trip",
            Load::Fetch => "fetch",
        }
    }
}

#[derive(Clone, Copy)]
struct Point {
    load: Load,
    batch_records: u64,
    partitions: u64,
}

/// An engine's server, paused between its turns.
struct Contender {
    engine: EngineName,
    server: Server,
}

/// What an engine's turns at a point add up to.
#[derive(Clone, Default)]
struct Turns {
    bytes_per_second: Vec<f64>,
    typical: f64,
    bytes: u64,
    cpu: Duration,
    generator_busy: f64,
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), Failure> {
    warm::keep_heap();
    let (cores, points) = (allowed_cores(), points(context));
    let progress = context.progress(u64_of(points.len()), "points of the grid");
    let columns = ["load", "records a batch", "partitions", "engine", "MB/s", "CPU s/GB"];
    let mut table = Table::new("the engines in turns", &columns);
    declare_pictures(context, recorder);
    for point in points {
        recorder.vary("load", point.load.name());
        recorder.vary("batch_records", point.batch_records);
        recorder.vary("partitions", point.partitions);
        let contenders = start(context, point, &cores)?;
        pin(cores[cores.len() - 1])?;
        let measured = measure(context, &contenders, point)?;
        for (Contender { engine, server }, turns) in contenders.into_iter().zip(measured) {
            record(recorder, &mut table, (point, engine), &turns);
            server.discard()?;
        }
        recorder.flush();
        progress.advance(1);
    }
    recorder.table(table);
    Ok(())
}

fn start(context: &Context, point: Point, cores: &[usize]) -> Result<Vec<Contender>, Failure> {
    pin(cores[0])?;
    let mut engines = EngineName::OURS.to_vec();
    // The pool only syncs, so elsewhere it is the plain-file engine once more.
    if point.load != Load::Fetch && context.tier() == Some(Tier::Device) {
        engines.push(EngineName::PlainPool);
    }
    let start = |number: usize| {
        let engine = engines[number];
        let server = Server::start_as(context, engine)?;
        server.pause()?;
        server.spread_over(cores)?;
        Ok(Contender { engine, server })
    };
    // Who starts first gets the first blocks of the device for its journal.
    order(engines.len(), context.round).into_iter().map(start).collect()
}

fn points(context: &Context) -> Vec<Point> {
    let mut points = Vec::new();
    let chosen = context.parameters.choice("loads");
    let loads = [Load::Produce, Load::RoundTrip, Load::Fetch].into_iter();
    for load in loads.filter(|it| chosen == "all" || chosen == it.name()) {
        let mut widths = context.parameters.numbers("partitions");
        if load == Load::RoundTrip {
            widths.truncate(1);
        }
        for partitions in widths {
            let sizes = context.parameters.numbers("batch_records").into_iter();
            points.extend(sizes.map(|batch_records| Point { load, batch_records, partitions }));
        }
    }
    points
}

fn measure(
    context: &Context,
    contenders: &[Contender],
    point: Point,
) -> Result<Vec<Turns>, Failure> {
    let plan = plan(context, point);
    let mut turn_bytes = 0;
    for Contender { server, .. } in contenders {
        if point.load == Load::Fetch {
            turn(context, server, fill(&plan, point))?;
        }
        // This one doesn't count: it meets new partitions, and buffers of another size.
        turn_bytes = turn(context, server, plan.clone())?.tally.bytes_ever().max(turn_bytes);
    }
    let mut all = vec![Turns::default(); contenders.len()];
    for number in (context.round..).take(context.parameters.length("turns")) {
        for at in order(contenders.len(), number) {
            let (server, turns) = (&contenders[at].server, &mut all[at]);
            if point.load != Load::Fetch {
                warm::touch_and_free(2 * turn_bytes);
            }
            let cpu = server.cpu();
            let measured = turn(context, server, plan.clone())?;
            let bytes = measured.tally.bytes_ever();
            turns.cpu += server.cpu().saturating_sub(cpu);
            turns.bytes += bytes;
            turns.bytes_per_second.push(f64_of(bytes) / measured.after.as_secs_f64());
            turns.generator_busy += measured.busy();
        }
    }
    let rates = Vec::from_iter(all.iter().map(|it| it.bytes_per_second.clone()));
    for (turns, own) in all.iter_mut().zip(&rates) {
        turns.typical = typical(own, &rates);
    }
    Ok(all)
}

/// An engine's rate without the machine's drift and stalls. A virtual disk stands still for longer
/// than a turn now and then, whoever has it. So each turn is held against the fastest engine's turn
/// beside it, and only the middle half of these ratios counts.
fn typical(own: &[f64], all: &[Vec<f64>]) -> f64 {
    let fastest = (0..own.len()).map(|turn| all.iter().map(|it| it[turn]).fold(0.0, f64::max));
    let middle = |mut values: Vec<f64>| {
        values.sort_by(f64::total_cmp);
        geometric_mean(&values[values.len() / 4..values.len() - values.len() / 4])
    };
    middle(own.iter().zip(fastest.clone()).map(|(own, it)| own / it).collect())
        * middle(fastest.collect())
}

fn geometric_mean(values: &[f64]) -> f64 {
    (values.iter().map(|it| it.ln()).sum::<f64>() / f64_of(u64_of(values.len()))).exp()
}

fn turn(context: &Context, server: &Server, plan: Plan) -> Result<Measured, Failure> {
    context.check()?;
    server.resume()?;
    let plan = Plan { bootstrap: server.address.clone(), ..plan };
    let measured = block_on(drive(plan, &mut |_, _| context.check()))?;
    server.pause()?;
    measured.whole()
}

/// Without a server's address.
fn plan(context: &Context, point: Point) -> Plan {
    let batch = batches::length(point.batch_records, RECORD_BYTES);
    let in_flight = (IN_FLIGHT_BYTES / batch).clamp(1, IN_FLIGHT_MAX);
    let is_alone = point.load == Load::RoundTrip;
    let kind = if point.load == Load::Fetch { Kind::Fetch } else { Kind::Produce };
    Plan {
        partitions: i32::try_from(point.partitions).expect("bounded by the table"),
        connections: if is_alone { 1 } else { CONNECTIONS },
        in_flight: if is_alone { 1 } else { usize_of(in_flight) },
        batch_records: usize_of(point.batch_records),
        record_bytes: usize_of(RECORD_BYTES),
        fetch_bytes: i32::try_from(batch).expect("bounded by the table"),
        counted: Duration::from_millis(context.parameters.number("turn_ms")),
        ..Plan::new(kind, "", "load")
    }
}

/// Leaves no partition empty, where a fetch would wait.
fn fill(plan: &Plan, point: Point) -> Plan {
    let batches = FETCH_DATA_BYTES / batches::length(point.batch_records, RECORD_BYTES);
    let whole_turns = point.partitions.next_multiple_of(CONNECTIONS.unsigned_abs().into());
    plan.fill(batches.max(whole_turns))
}

fn record(
    recorder: &mut Recorder,
    table: &mut Table,
    (point, engine): (Point, EngineName),
    turns: &Turns,
) {
    let count = f64_of(u64_of(turns.bytes_per_second.len()));
    let (throughput, with_stalls) = (turns.typical, geometric_mean(&turns.bytes_per_second));
    let cpu = turns.cpu.as_secs_f64() / (f64_of(turns.bytes.max(1)) / 1e9);
    recorder.as_engine(engine.name());
    recorder.figure("throughput", throughput, unit::BYTES_PER_SECOND);
    recorder.figure("throughput_with_stalls", with_stalls, unit::BYTES_PER_SECOND);
    recorder.figure("server_cpu_per_gb", cpu, unit::CPU_SECONDS_PER_GB);
    recorder.figure("generator_busy", turns.generator_busy / count, unit::RATIO);
    table.row(vec![
        point.load.name().to_owned(),
        point.batch_records.to_string(),
        point.partitions.to_string(),
        engine.to_string(),
        format!("{:.0}", throughput / 1e6),
        format!("{cpu:.2}"),
    ]);
}

fn declare_pictures(context: &Context, recorder: &mut Recorder) {
    let see = "Where a line of plain files lies above that of the ring engine, the ring loses.";
    for partitions in context.parameters.numbers("partitions") {
        for load in [Load::Produce.name(), Load::Fetch.name()] {
            let draw = picture::Kind::scaling(&["throughput"], "batch_records");
            let title = format!("Throughput of {load} by batch size, partitions: {partitions}");
            let picture = Picture::new(&format!("{load}-{partitions}"), &title, see, draw);
            recorder.picture(picture.only("load", load).only("partitions", partitions));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_gap_shows_through_drift_and_a_stall_of_either_engine() {
        let drifting = [100.0, 140.0, 90.0, 200.0, 120.0, 80.0, 150.0, 110.0];
        let mut all = [drifting.map(|it| 0.95 * it).to_vec(), drifting.to_vec()];
        (all[0][3], all[1][5]) = (9.0, 2.0);
        let ratio = typical(&all[0], &all) / typical(&all[1], &all);
        assert_eq!(format!("{ratio:.4}"), "0.9500");
    }
}
