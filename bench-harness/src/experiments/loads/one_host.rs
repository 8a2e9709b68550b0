//! How does one broker compare with Kafka, both with syncs and both without, and with the floor?
//!
//! The figures are those of [`steady`](super::steady), for each `load`. A turn at full speed
//! has a topic of its own and a limit in bytes, so the experiment needs the same space on any disk.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use super::alternation::{self, Rounds};
use super::contender::{Cores, Launch, kafka_heap_bytes, run_on};
use super::findings::leave_out;
use super::steady::{Entrant, Servers, Turn};
use super::system_calls::SystemCalls;
use super::work::{IN_FLIGHT, KEYED_RECORDS, KEYED_VALUE_BYTES, keyed_batch_bytes, paced};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::server::tls::Certificate;
use crate::engines::server::{FLOOR, SHARDS, Server};
use crate::experiments::load::{IDEMPOTENT, Kind, Pace, Plan, Reach, kind_of_producers};
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::parameters::{Parameter, Scaled, choice, flag, number, same, scaled};
use crate::record::Recorder;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "one-host",
    question: "How does one broker compare with Kafka, with and without syncs, and with the floor?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 10, normal: 1200, full: 7000 },
    run,
};

pub const FLEET: Parameter =
    number("fleet_producers", scaled(20, 2000, 2000), 1..=4000, "", "of the load `fleet`");

const PACED: &str = "paced";
const TLS: &str = "tls";
/// The shards and cores of a server in the load `tls`.
const TLS_SHARDS: usize = 2;

const MB: u64 = 1_000_000;
const PARAMETERS: &[Parameter] = &[
    choice(
        "load",
        &["all", "large", "tail", "keyed", "tiny", "fleet", PACED, TLS],
        "which of them",
    ),
    number("producers", scaled(4, 32, 32), 1..=1000, "", "of small batches"),
    number("keyed_partitions", scaled(8, 128, 128), 1..=10_000, "", "that each of them writes to"),
    number("tiny_producers", scaled(8, 256, 256), 1..=4000, "", "of `tiny` and `tls`"),
    FLEET,
    IDEMPOTENT,
    number("rate", scaled(MB, 3 * MB, 3 * MB), 100_000..=1000 * MB, "bytes/s", "for latencies"),
    number("turns", scaled(1, 7, 40), 1..=1000, "", "of each contender at full speed"),
    number("turn_ms", scaled(60, 1200, 2400), 10..=60_000, "ms", "after a quarter as a lead-in"),
    number(
        "turn_bytes_max",
        scaled(300 * MB, 2000 * MB, 5000 * MB),
        100 * MB..=100_000 * MB,
        "bytes",
        "at which a turn at full speed ends early",
    ),
    number("paced_turns", scaled(1, 7, 30), 1..=1000, "", "of each contender at `rate`"),
    // uringlog syncs a slow partition every 8 s, and a turn without that would flatter its p99.
    number("paced_ms", scaled(100, 9000, 10_000), 10..=600_000, "ms", "of such a turn"),
    flag("with_floor", true, "the floor takes part in the loads of small batches"),
    number("memory_cap", same(2 << 30), 128 << 20..=1 << 40, "bytes", "twice Kafka's heap"),
    number("kafka_warm_up_ms", scaled(0, 30_000, 300_000), 0..=600_000, "ms", "for each load"),
    warm::REST,
];

/// With these settings Kafka removes the files of a deleted topic at once. It polls at the second
/// interval, so a delay of 0 would keep it busy.
const PROMPT_DELETION: [(&str, &str); 2] =
    [("log.initial.task.delay.ms", "0"), ("log.segment.delete.delay.ms", "100")];
/// The first entry of an index is far more expensive than the others. So a new partition gets this
/// many batches before the measurement.
const FIRST_BATCHES: u64 = 3;

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    let cores = Cores::allowed();
    notes(context, recorder);
    if context.parameters.choice("load") != TLS {
        compare_on_one_core(context, recorder, &cores)?;
    }
    if is_chosen(context, TLS) {
        compare_with_tls(context, recorder, &cores.with_server_on(TLS_SHARDS))?;
    }
    Ok(())
}

fn is_chosen(context: &Context, load: &str) -> bool {
    ["all", load].contains(&context.parameters.choice("load")) && 0 < rounds(context, load).count()
}

fn rounds(context: &Context, load: &str) -> Rounds {
    match load {
        PACED => Rounds::of_main_load(context, "paced_turns"),
        "tail" => Rounds::of_further_load(context, "turns"),
        // These differ from `tiny` in the work of the CPU, and not in that of the disk.
        "fleet" | TLS => Rounds::on_first_disk(context, "turns"),
        _ => Rounds::of_main_load(context, "turns"),
    }
}

fn compare_on_one_core(
    context: &Context,
    recorder: &mut Recorder,
    cores: &Cores,
) -> Result<(), ExperimentError> {
    let servers = Servers::start(context, cores, Launch::with(&PROMPT_DELETION))?;
    let brokers = servers.entrants_with_syncing_kafka();
    let default_kafka = brokers.iter().copied().find(Entrant::is_kafka);

    let keyed = keyed(context);
    let tail = Plan { kind: Kind::EndToEnd, is_direct: false, ..large(context, "tail") };
    let large = large(context, "large");
    let tiny = single_records(context, "tiny", "tiny_producers");
    let fleet = single_records(context, "fleet", FLEET.name);
    let floor = start_floor(context, cores, keyed.partitions)?;
    let mut with_floor = brokers.clone();
    if let Some(server) = &floor {
        with_floor.push(Entrant { name: FLOOR, server });
    }

    // Java compiles a method after a certain number of calls. Large batches would take many minutes
    // to reach that number, so Kafka is warmed up with small ones.
    if let Some(kafka) = &default_kafka {
        warm_up(context, cores, kafka, &keyed)?;
        if is_chosen(context, &tail.topic) {
            warm_up(context, cores, kafka, &Plan { batch_records: 4, ..tail.clone() })?;
        }
    }
    for (plan, entrants) in [
        (&large, &brokers),
        (&tail, &brokers),
        (&keyed, &with_floor),
        (&tiny, &with_floor),
        (&fleet, &with_floor),
    ] {
        if is_chosen(context, &plan.topic) {
            compare_at_full_speed(context, recorder, cores, entrants, plan)?;
        }
    }
    if is_chosen(context, PACED) {
        compare_at_fixed_rate(context, recorder, &with_floor, &keyed)?;
    }

    servers.discard()?;
    floor.map_or(Ok(()), Server::discard)
}

/// Runs the load `tiny` against servers as they are deployed: with several shards, and with TLS.
fn compare_with_tls(
    context: &Context,
    recorder: &mut Recorder,
    cores: &Cores,
) -> Result<(), ExperimentError> {
    let certificate = match Certificate::create(&context.folder) {
        Ok(certificate) => certificate,
        Err(failure) => {
            leave_out(context, recorder, TLS, failure);
            return Ok(());
        }
    };
    let shards = TLS_SHARDS.to_string();
    let settings = [&PROMPT_DELETION[..], &[(SHARDS, &shards)]].concat();
    let launch = Launch { certificate: Some(&certificate), ..Launch::with(&settings) };
    let servers = Servers::start(context, cores, launch)?;
    let entrants = servers.entrants_with_syncing_kafka();
    let plain = single_records(context, TLS, "tiny_producers");
    let plan = Plan { certificate: Some(certificate), ..plain };
    // This Kafka is new, so it needs more than the warm-up that precedes each load.
    if let Some(kafka) = entrants.iter().find(|entrant| entrant.is_kafka()) {
        warm_up(context, cores, kafka, &plan)?;
    }
    compare_at_full_speed(context, recorder, cores, &entrants, &plan)?;
    servers.discard()
}

fn start_floor(
    context: &Context,
    cores: &Cores,
    partitions: i32,
) -> Result<Option<Server>, ExperimentError> {
    if !context.parameters.flag("with_floor") || !context.appendix.is_measured() {
        return Ok(None);
    }
    run_on(cores.of_server())?;
    let floor = Server::start_floor(context, partitions)?;
    run_on(cores.of_clients())?;
    Ok(Some(floor))
}

fn warm_up(
    context: &Context,
    cores: &Cores,
    entrant: &Entrant<'_>,
    plan: &Plan,
) -> Result<(), ExperimentError> {
    let mut bytes = 0;
    entrant.warm_up(context, cores, || {
        let turn = turn_at_full_speed(context, entrant, plan, bytes)?;
        bytes = turn.bytes();
        Ok(turn.compiler_share())
    })
}

fn compare_at_full_speed(
    context: &Context,
    recorder: &mut Recorder,
    cores: &Cores,
    entrants: &[Entrant<'_>],
    plan: &Plan,
) -> Result<(), ExperimentError> {
    // A server keeps a part of its descriptors for files.
    let files_min = 2 * u64::from(plan.connections.unsigned_abs());
    if getrlimit(Resource::Nofile).current.is_some_and(|files| files < files_min) {
        leave_out(context, recorder, &plan.topic, format!("it needs `ulimit -n {files_min}`"));
        return Ok(());
    }
    recorder.vary("load", plan.topic.as_str());
    let mut last_bytes = BTreeMap::new();
    let mut calls = Vec::new();
    for entrant in entrants {
        if entrant.is_kafka() {
            warm_up(context, cores, entrant, plan)?;
        }
        let (turn, calls_per_request) = first_turn(context, entrant, plan)?;
        last_bytes.insert(entrant.name, turn.bytes());
        calls.push((entrant.name, calls_per_request));
    }
    let rounds = rounds(context, &plan.topic);
    alternation::compare(context, recorder, &plan.topic, entrants, rounds, |entrant| {
        let turn = turn_at_full_speed(context, entrant, plan, last_bytes[entrant.name])?;
        last_bytes.insert(entrant.name, turn.bytes());
        Ok(turn)
    })?;
    for (name, calls_per_request) in calls {
        recorder.as_engine(name);
        SystemCalls::record(recorder, calls_per_request);
    }
    Ok(())
}

/// Runs a turn that warms the server up. Also returns its system calls for each request, if the
/// kernel lets them be counted.
fn first_turn(
    context: &Context,
    entrant: &Entrant<'_>,
    plan: &Plan,
) -> Result<(Turn, Option<f64>), ExperimentError> {
    prepare_topic(context, entrant, plan)?;
    let counter = SystemCalls::start(entrant.server);
    let turn = entrant.turn(context, &limited(context, plan))?;
    let calls = counter.and_then(|counter| counter.per_request(turn.requests()));
    entrant.delete_topic(context, plan)?;
    Ok((turn, calls))
}

fn limited(context: &Context, plan: &Plan) -> Plan {
    let requests_max = context.parameters.number("turn_bytes_max") / plan.batch_bytes();
    Plan { pace: Pace::Closed { requests_max }, ..plan.clone() }
}

/// Runs a turn on a new topic, and deletes the topic. Memory for `expected_bytes` is touched
/// before, because a virtual machine may be slow to provide new page cache (see [`warm`]).
fn turn_at_full_speed(
    context: &Context,
    entrant: &Entrant<'_>,
    plan: &Plan,
    expected_bytes: u64,
) -> Result<Turn, ExperimentError> {
    prepare_topic(context, entrant, plan)?;
    warm::touch_and_free(expected_bytes + expected_bytes / 4);
    let turn = entrant.turn(context, &limited(context, plan))?;
    entrant.delete_topic(context, plan)?;
    Ok(turn)
}

fn prepare_topic(
    context: &Context,
    entrant: &Entrant<'_>,
    plan: &Plan,
) -> Result<(), ExperimentError> {
    entrant.create_topic(context, plan)?;
    entrant.fill(context, plan, FIRST_BATCHES * u64::from(plan.partitions.unsigned_abs()))
}

/// The fixed rate keeps its topics, because a deletion disturbs the disk.
fn compare_at_fixed_rate(
    context: &Context,
    recorder: &mut Recorder,
    entrants: &[Entrant<'_>],
    keyed: &Plan,
) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let plan = Plan {
        topic: PACED.to_owned(),
        pace: paced(parameters.number("rate")),
        counted: Duration::from_millis(parameters.number("paced_ms")),
        ..keyed.clone()
    };
    for entrant in entrants {
        prepare_topic(context, entrant, &plan)?;
    }
    warm::rest(context);
    recorder.vary("load", PACED);
    let rounds = rounds(context, PACED);
    alternation::compare(context, recorder, &plan.topic, entrants, rounds, |entrant| {
        alternation::unless_paused(context, || entrant.turn(context, &plan), |turn| turn.device)
    })
}

fn at_full_speed(context: &Context, topic: &str) -> Plan {
    let counted = Duration::from_millis(context.parameters.number("turn_ms"));
    Plan {
        is_direct: true,
        is_idempotent: context.parameters.flag(IDEMPOTENT.name),
        in_flight: IN_FLIGHT,
        warm_up: counted / 4,
        counted,
        ..Plan::new(Kind::Produce, "", topic)
    }
}

fn keyed(context: &Context) -> Plan {
    Plan {
        partitions: context.parameters.small("keyed_partitions"),
        connections: context.parameters.small("producers"),
        reach: Reach::Keyed,
        batch_records: KEYED_RECORDS,
        record_bytes: KEYED_VALUE_BYTES,
        ..at_full_speed(context, "keyed")
    }
}

/// Each connection has one record in flight, as the senders of a collector do. A parameter has
/// the number of connections.
fn single_records(context: &Context, topic: &str, parameter: &str) -> Plan {
    Plan {
        partitions: context.parameters.small("keyed_partitions").min(16),
        connections: context.parameters.small(parameter),
        reach: Reach::Keyed,
        in_flight: 1,
        is_idempotent: false,
        batch_records: 1,
        record_bytes: 184,
        ..at_full_speed(context, topic)
    }
}

fn large(context: &Context, topic: &str) -> Plan {
    Plan { batch_records: 990, record_bytes: 1000, ..at_full_speed(context, topic) }
}

/// Records the method, for the report.
fn notes(context: &Context, recorder: &mut Recorder) {
    let number = |name: &str| context.parameters.number(name);
    let seconds = |name: &str| f64_of(number(name)) / 1e3;
    recorder.note(&format!(
        "Each server has one core for all its threads, and the load generator runs on the others \
         if there are any. The servers take turns in changing order, and are paused in between. \
         After a lead-in, a turn lasts {} s at the fixed rate. At full speed it has a new \
         topic, and ends after {} s or {} MB.",
        seconds("paced_ms"),
        seconds("turn_ms"),
        number("turn_bytes_max") / MB,
    ));
    if context.appendix.is_measured() {
        let [paced, at_full_speed] =
            ["paced_turns", "turns"].map(|name| Rounds::of_main_load(context, name).describe());
        recorder.note(&format!("The fixed rate has {paced}. Full speed has {at_full_speed}."));
    }
    recorder.note(&format!(
        "4 kB batches have {KEYED_RECORDS} keyed records and {} bytes, and {} producers each \
         write them to all {} partitions. One producer writes the 1 MB batches to one partition. \
         With a consumer, a batch is in flight until it is consumed. A request has one \
         uncompressed batch and `acks=all`. Producers are {}, and have {IN_FLIGHT} requests in \
         flight.",
        keyed_batch_bytes(),
        number("producers"),
        number("keyed_partitions"),
        kind_of_producers(context),
    ));
    recorder.note(
        "The producers of single records are not idempotent. Each has one record of 200 bytes in \
         flight. All producers connect anew in each turn, which counts towards the system calls \
         but not towards the CPU time.",
    );
    recorder.note(&format!(
        "With TLS, the servers speak TLS 1.3 and may use {TLS_SHARDS} cores, and uringlog has \
         {TLS_SHARDS} shards. The load generator shares a core with them if the machine has no \
         further one.",
    ));
    if context.engines.contains(&EngineName::Kafka) {
        recorder.note(&format!(
            "Kafka has its default threads, socket buffers that the kernel sizes, and a heap of {} \
             MiB that is all resident. Before each load it is warmed up until Java's compilers are \
             nearly idle, for {} s at most.",
            kafka_heap_bytes(context) >> 20,
            seconds("kafka_warm_up_ms"),
        ));
    }
}
