//! How does one broker compare with Kafka, with and without its syncs, and with the floor?
//!
//! The figures are those of [`steady`], for each `load`.

use std::time::Duration;

use uringlog::ring::affinity::allowed_cores;

use super::contender::{Cores, run_on};
use super::steady::{self, Entrant};
use super::work::{IN_FLIGHT, KEYED_RECORDS, KEYED_VALUE_BYTES, keyed_batch_bytes, paced};
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::cgroup::Parent;
use crate::engines::server::{FLOOR, KAFKA_NO_SYNC, Server};
use crate::experiments::load::{Kind, Plan, Reach};
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::parameters::{Parameter, Scaled, number, same, scaled};
use crate::record::Recorder;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "one-host",
    question: "How does one broker compare with Kafka, with and without syncs, and with the floor?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[Mode::Device],
    file_systems: true,
    seconds: Scaled { quick: 10, normal: 2000, full: 5000 },
    run,
};

const MB: u64 = 1_000_000;
const PARAMETERS: &[Parameter] = &[
    number("producers", scaled(4, 32, 32), 1..=1000, "", "of small batches"),
    number("keyed_partitions", scaled(8, 128, 128), 1..=10_000, "", "that each of them writes to"),
    number("rate", scaled(MB, 3 * MB, 3 * MB), 100_000..=1000 * MB, "bytes/s", "for latencies"),
    number("turns", scaled(1, 16, 40), 1..=1000, "", "of each contender at full speed"),
    number("turn_ms", scaled(60, 2400, 2400), 10..=60_000, "ms", "after a quarter as a lead-in"),
    number("paced_turns", scaled(1, 11, 30), 1..=1000, "", "of each contender at `rate`"),
    // uringlog syncs a slow partition every 8 s, and a turn without that would flatter its p99.
    number("paced_ms", scaled(100, 10_000, 10_000), 10..=600_000, "ms", "of such a turn"),
    number(
        "memory_cap",
        same(2 << 30),
        128 << 20..=1 << 40,
        "bytes",
        "of each server's cgroup; half of it is Kafka's heap",
    ),
    number("kafka_warm_up_ms", scaled(0, 40_000, 300_000), 0..=600_000, "ms", "for each load"),
];

/// Retention bounds the disk space of the 1 MB batches.
const RETENTION: [(&str, &str); 2] =
    [("log.initial.task.delay.ms", "0"), ("log.retention.check.interval.ms", "10000")];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    let cores = Cores(allowed_cores());
    notes(context, recorder);
    // Declared in this order, the servers are dropped first, then their cgroups, then the parent.
    let parent = Parent::find();
    let cgroups = super::cgroups(context, recorder, parent.as_ref());
    let mut servers = Vec::new();
    for (at, engine) in context.engines.iter().copied().enumerate() {
        servers.push(steady::start(context, engine, cgroups.get(at), &cores, &RETENTION)?);
    }
    let mut entrants = Vec::new();
    for (engine, server) in context.engines.iter().zip(&servers) {
        if *engine == EngineName::Kafka {
            entrants.push(Entrant { name: KAFKA_NO_SYNC, server });
        }
        entrants.push(Entrant { name: engine.name(), server });
    }
    let large = large(context);
    let keyed = keyed(context);
    for plan in [&large, &keyed] {
        entrants.iter().try_for_each(|entrant| entrant.create_topic(plan))?;
    }
    run_on(cores.of_server())?;
    let floor = Server::start_floor(context, keyed.partitions)?;
    run_on(cores.of_clients())?;
    let with_floor = [&entrants[..], &[Entrant { name: FLOOR, server: &floor }]].concat();
    let tail = Plan { kind: Kind::EndToEnd, is_direct: false, ..large.clone() };
    // Java compiles a method after a certain number of calls. Large batches would take many minutes
    // to reach that number, so Kafka is warmed up with small ones.
    for kafka in entrants.iter().filter(|entrant| entrant.name == KAFKA_NO_SYNC) {
        kafka.warm_up(context, &cores, &keyed)?;
        kafka.warm_up(context, &cores, &Plan { batch_records: 4, ..tail.clone() })?;
    }
    // The large batches come first and fill the page cache, as it is on a broker in service.
    for (load, plan, entrants) in
        [("large", &large, &entrants), ("tail", &tail, &entrants), ("keyed", &keyed, &with_floor)]
    {
        recorder.vary("load", load);
        entrants.iter().try_for_each(|entrant| entrant.warm_up(context, &cores, plan))?;
        steady::compare(context, recorder, entrants, plan, context.parameters.length("turns"))?;
    }
    recorder.vary("load", "paced");
    let counted = Duration::from_millis(context.parameters.number("paced_ms"));
    let plan = Plan { pace: paced(context.parameters.number("rate")), counted, ..keyed };
    let turns = context.parameters.length("paced_turns");
    steady::compare(context, recorder, &with_floor, &plan, turns)?;
    servers.into_iter().chain([floor]).try_for_each(Server::discard)
}

fn at_full_speed(context: &Context, topic: &str) -> Plan {
    let counted = Duration::from_millis(context.parameters.number("turn_ms"));
    let plan = Plan::new(Kind::Produce, "", topic);
    Plan { is_direct: true, in_flight: IN_FLIGHT, warm_up: counted / 4, counted, ..plan }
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

fn large(context: &Context) -> Plan {
    // Only segments that have left the page cache are deleted.
    let kept = context.parameters.number("memory_cap");
    let settings = [("retention.bytes", kept), ("file.delete.delay.ms", 0)];
    Plan {
        topic_settings: settings
            .map(|setting| (setting.0.to_owned(), setting.1.to_string()))
            .to_vec(),
        batch_records: 990,
        record_bytes: 1000,
        ..at_full_speed(context, "large")
    }
}

/// The method, for the report.
fn notes(context: &Context, recorder: &mut Recorder) {
    let number = |name: &str| context.parameters.number(name);
    let seconds = |name: &str| f64_of(number(name)) / 1e3;
    recorder.note(&format!(
        "Each server has one core for all its threads, and the load generator has another. The \
         servers take turns in changing order, and are paused in between. After a lead-in, a turn \
         lasts {} s at full speed ({} rounds) or {} s at the fixed rate ({} rounds).",
        seconds("turn_ms"),
        number("turns"),
        seconds("paced_ms"),
        number("paced_turns"),
    ));
    recorder.note(&format!(
        "Small batches have {KEYED_RECORDS} keyed records and {} bytes, and {} producers each \
         write them to all {} partitions. One producer writes the 1 MB batches to one partition, \
         whose retention keeps {} MiB. With a consumer, a batch is in flight until it is consumed. \
         A request has one batch and `acks=all`. Producers have {IN_FLIGHT} requests in flight, \
         and use neither idempotence nor compression.",
        keyed_batch_bytes(),
        number("producers"),
        number("keyed_partitions"),
        number("memory_cap") >> 20,
    ));
    if context.engines.contains(&EngineName::Kafka) {
        recorder.note(&format!(
            "Kafka has its default threads, socket buffers that the kernel sizes, and a heap of {} \
             MiB that is all resident. Before each load it is warmed up until Java's compilers are \
             nearly idle, for {} s at most.",
            number("memory_cap") >> 21,
            seconds("kafka_warm_up_ms"),
        ));
    }
}
