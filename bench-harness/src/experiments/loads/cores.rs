//! How does a server's throughput grow with its shards?
//!
//! The shards take cores from the first half of the machine, and each core of the second half runs
//! a load generator with a topic of its own. Every point has a new server.
//!
//! # Figures
//!
//! For each `load` and number of `shards`:
//!
//! | figure | holds |
//! |---|---|
//! | `throughput` | bytes/s of batches, of all generators together |
//! | `cpu_per_gb` | of the server's process |
//! | `shard_busy` | the server's CPU time as a share of its shards' cores |
//! | `generator_busy` | the share of its core that the busiest generator needed |

use std::thread;
use std::time::{Duration, Instant};

use itertools::{Itertools, iproduct};
use uringlog::client::NewTopic;
use uringlog::ring::affinity::allowed_cores;

use super::contender::run_on;
use super::work::{IN_FLIGHT, KEYED_RECORDS, KEYED_VALUE_BYTES, create_topic};
use crate::cell::{Context, EngineName, Experiment, Mode, rounds};
use crate::engines::server::{SHARDS, Server};
use crate::experiments::device::Meter;
use crate::experiments::load::drive::drive_whole;
use crate::experiments::load::{Kind, Measured, Plan, Reach};
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, pin, usize_of};
use crate::parameters::{Parameter, Scale, Scaled, number, numbers, scaled, sweep};
use crate::record::{Picture, Recorder, Table, picture, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "cores",
    question: "How does throughput grow with shards, on a host that has the cores for them?",
    parameters: PARAMETERS,
    engines: &[EngineName::Uring, EngineName::PlainDirect],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 3, normal: 100, full: 500 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    numbers(
        "shards",
        sweep(&[1, 2], &[1, 2, 4, 8, 16, 32, 64]),
        1..=256,
        "",
        "unless this is set, only up to half the cores",
    ),
    number(
        "partitions",
        scaled(4, 64, 64),
        1..=1000,
        "",
        "of each generator, with as many producers",
    ),
    number(
        "point_ms",
        scaled(60, 5000, 30_000),
        10..=600_000,
        "ms",
        "the disk must hold this much",
    ),
    warm::REST,
];

/// Each load's name, its producers' partitions, and the records of a batch with their size.
const LOADS: [(&str, Reach, usize, usize); 3] = [
    ("small batches to all partitions", Reach::Keyed, KEYED_RECORDS, KEYED_VALUE_BYTES),
    ("small batches to one partition", Reach::OnePartition, KEYED_RECORDS, KEYED_VALUE_BYTES + 16),
    ("batches of 250 KB", Reach::OnePartition, 250, 1000),
];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    let cores = allowed_cores();
    let half = cores.len() / 2;
    let mut counts = context.parameters.numbers("shards");
    if !context.parameters.is_any_set(&["shards"]) {
        counts.retain(|count| usize_of(*count) <= half.max(1));
    }
    if half < 2 || counts.iter().any(|count| half < usize_of(*count)) {
        let text = "This host has too few cores to show scaling: that takes two for each shard.";
        recorder.note(text);
        context.tell(text);
    }
    let heads = ["load", "shards", "MB/s", "CPU s/GB", "shards busy", "generator busy"];
    let mut table = Table::new("throughput by shards", &heads);
    for (load, at) in iproduct!(LOADS, rounds::order(counts.len(), context.round)) {
        let shards = counts[at];
        let (name, reach, batch_records, record_bytes) = load;
        let plan = Plan { reach, batch_records, record_bytes, ..plan(context) };
        run_on(&cores[..usize_of(shards).min(cores.len())])?;
        recorder.vary("load", name);
        recorder.vary("shards", shards);
        let [throughput, cpu, busy, generator] =
            measure(context, recorder, shards, &cores[half..], &plan)?;
        recorder.figure("throughput", throughput, unit::BYTES_PER_SECOND);
        recorder.figure("cpu_per_gb", cpu, unit::CPU_SECONDS_PER_GB);
        recorder.figure("shard_busy", busy, unit::RATIO);
        recorder.figure("generator_busy", generator, unit::RATIO);
        let shown = [throughput / 1e6, cpu, busy, generator].map(|number| format!("{number:.2}"));
        table.row([name.to_owned(), shards.to_string()].into_iter().chain(shown).collect());
    }
    table.rows.sort_by_key(|row| (row[0].clone(), row[1].parse::<u64>().ok()));
    recorder.table(table);
    for (name, ..) in LOADS {
        let see = "Where the line flattens while neither shards nor generators are busy, the \
                   device is the limit.";
        let draw = picture::Kind::scaling(&["throughput"], "shards");
        let title = format!("Throughput by shards: {name}");
        recorder.picture(Picture::new(name, &title, see, draw).only("load", name));
    }
    Ok(())
}

fn plan(context: &Context) -> Plan {
    let counted = Duration::from_millis(context.parameters.number("point_ms"));
    let partitions = context.parameters.small("partitions");
    Plan {
        is_direct: true,
        partitions,
        connections: partitions,
        in_flight: IN_FLIGHT,
        warm_up: counted / 4,
        counted,
        ..Plan::new(Kind::Produce, "", "")
    }
}

/// Records the device's figures, and returns the others in the order of the module's table.
fn measure(
    context: &Context,
    recorder: &mut Recorder,
    shards: u64,
    generators: &[usize],
    plan: &Plan,
) -> Result<[f64; 4], ExperimentError> {
    let count = shards.to_string();
    // A start writes its journals in full, which would be most of a quick run.
    let journal = (context.scale == Scale::Quick).then_some(("journal.bytes", "4194304"));
    let settings = [&[(SHARDS, count.as_str())], journal.as_slice()].concat();
    let server = Server::start(context, "server", &settings)?;
    let topic = |core: usize| format!("load-{core}");
    for core in generators {
        let name = topic(*core);
        let partitions = plan.partitions;
        let configs = Vec::new();
        create_topic(&server, NewTopic { name, partitions, replication_factor: 1, configs })?;
    }
    warm::rest(context);
    let cpu = server.cpu();
    let meter = Meter::start(&context.folder);
    let started = Instant::now();
    let all: Vec<Measured> = thread::scope(|scope| {
        let threads = Vec::from_iter(generators.iter().map(|&core| {
            let plan =
                Plan { bootstrap: server.address.clone(), topic: topic(core), ..plan.clone() };
            scope.spawn(move || pin(core).and_then(|()| drive_whole(context, plan)))
        }));
        threads.into_iter().map(|thread| thread.join().expect("a load doesn't panic")).try_collect()
    })?;
    let cpu = server.cpu().saturating_sub(cpu);
    let busy = cpu.div_duration_f64(started.elapsed()) / f64_of(shards);
    let device = meter.stop();
    server.discard()?;
    let bytes = all.iter().map(|observed| observed.tally.bytes_ever()).sum::<u64>();
    device.record(recorder, bytes);
    let generator = all.iter().map(Measured::busy).fold(0.0, f64::max);
    let throughput = all.iter().map(Measured::bytes_rate).sum();
    Ok([throughput, cpu.as_secs_f64() * 1e9 / f64_of(bytes.max(1)), busy, generator])
}
