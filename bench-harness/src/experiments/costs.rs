//! What do shards, TLS, HTTP, long work and backups cost, and what does an idle server take?
//!
//! Each `part` is one table with a note of its method. The parameter `case` names a row, and the
//! part's figures are the columns. Every case has a new server, and the cases of a part take turns
//! in an order that changes with the round. Kafka has only the part `footprint`.

mod beside;
mod clients;
mod footprint;
mod http;
mod shards;
mod tls;

use rustix::thread::{sched_getaffinity, sched_setaffinity};
use serde_json::Value;

use super::page_cache::sync_file_system;
use super::warm;
use crate::cell::{Context, EngineName, Experiment, Mode, rounds};
use crate::engines::server::Server;
use crate::failure::{Doing, ExperimentError};
use crate::parameters::{Parameter, Scale, choice, number, scaled};
use crate::record::{Recorder, Table, Unit, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "costs",
    question: "What do shards, TLS, HTTP, long work and backups cost, and what does an idle \
               server take?",
    parameters: PARAMETERS,
    engines: &[EngineName::Uring, EngineName::Kafka],
    modes: Mode::ALL,
    file_systems: false,
    seconds: scaled(3, 45, 200),
    run,
};

const MB: u64 = 1_000_000;

const PARAMETERS: &[Parameter] = &[
    choice(
        "part",
        &[
            "all",
            "footprint",
            "hand-over",
            "shards",
            "tls",
            "http",
            "beside-http",
            "long-work",
            "backup",
        ],
        "what is measured",
    ),
    number("round_trips", scaled(100, 4000, 20_000), 100..=1 << 30, "", "of one small record"),
    number("case_mb", scaled(5, 200, 1000), 5..=100_000, "MB", "written in a case at full speed"),
    number("backup_mb", scaled(5, 1000, 5000), 1..=1_000_000, "MB", "of the large backup"),
    number("many_partitions", scaled(20, 2000, 9000), 1..=9000, "", "created, and backed up"),
    number("beside_ms", scaled(100, 3000, 20_000), 10..=600_000, "ms", "of work without an end"),
    warm::REST,
];

const PARTS: &[Part] = &[
    footprint::PART,
    shards::HAND_OVER,
    shards::SPREAD,
    tls::PART,
    http::AGAINST_KAFKA,
    http::BESIDE,
    beside::LONG_WORK,
    beside::BACKUP,
];

struct Part {
    name: &'static str,
    title: &'static str,
    method: &'static str,
    modes: &'static [Mode],
    columns: &'static [Column],
    run: fn(&Context, &mut Rows<'_>) -> Result<(), ExperimentError>,
}

/// A figure's name and unit, its head in the table, and how many of the unit are one of the head's.
type Column = (&'static str, Unit, &'static str, f64);

const CPU_PER_BATCH: Column = ("cpu_per_batch", unit::NS, "CPU µs a batch", 1e3);
const THROUGHPUT: Column = ("throughput", unit::BYTES_PER_SECOND, "MB/s", 1e6);
const P99: Column = ("p99", unit::NS, "p99, ms", 1e6);
const LONGEST_WAIT: Column = ("longest_wait", unit::NS.told(), "longest wait, ms", 1e6);

/// Records each row of a part's table as figures too.
struct Rows<'a> {
    recorder: &'a mut Recorder,
    columns: &'static [Column],
    table: Table,
}

impl Rows<'_> {
    fn add(&mut self, case: &str, values: &[f64]) {
        self.recorder.vary("case", case);
        let mut cells = vec![case.to_owned()];
        for ((name, unit, _, divisor), value) in self.columns.iter().zip(values) {
            self.recorder.figure(name, *value, *unit);
            cells.push(format!("{:.3}", value / divisor));
        }
        self.table.row(cells);
    }

    /// Checks a value of the row that was added last.
    fn expect<T: Into<Value>>(&mut self, name: &str, measured: T, expected: T) {
        self.recorder.expect(name, measured, expected, "the work was done");
    }
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    warm::keep_heap();
    let asked = context.parameters.choice("part");
    let is_in_cell = |part: &&Part| {
        [part.name, "all"].contains(&asked)
            && context.mode().is_some_and(|mode| part.modes.contains(&mode))
            && (context.engine() != Some(EngineName::Kafka) || part.name == footprint::PART.name)
    };
    let parts = Vec::from_iter(PARTS.iter().filter(is_in_cell));
    if parts.is_empty() {
        return Err(ExperimentError::Skipped(format!("{asked} is not measured in this cell")));
    }
    // The report's main tables have only the footprint of servers that sync.
    let is_main =
        |part: &Part| part.name == footprint::PART.name && context.mode() == Some(Mode::Device);
    for part in parts.into_iter().filter(|part| is_main(part) || context.is_round_of_appendix) {
        recorder.vary("part", part.name);
        let heads =
            Vec::from_iter(["case"].into_iter().chain(part.columns.iter().map(|column| column.2)));
        let table = Table::new(part.title, &heads);
        let mut rows = Rows { recorder: &mut *recorder, columns: part.columns, table };
        match (part.run)(context, &mut rows) {
            // A quick run builds no tool, and still checks the other parts.
            Err(ExperimentError::Skipped(why))
                if asked == "all" && context.scale == Scale::Quick =>
            {
                recorder.note(&format!("{}: left out, because {why}.", part.title));
            }
            outcome => {
                outcome?;
                let table = rows.table;
                recorder.table(table);
                recorder.note(&format!("{}: {}", part.title, part.method));
            }
        }
    }
    Ok(())
}

/// The cases in this round's order.
fn in_turn<T: Copy>(context: &Context, cases: &[T]) -> Vec<T> {
    rounds::order(cases.len(), context.round).into_iter().map(|at| cases[at]).collect()
}

/// Does the work on a new server, and leaves the next one all cores and nothing to write back.
fn with_server(
    context: &Context,
    settings: &[(&str, &str)],
    work: impl FnOnce(&Server) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    context.check()?;
    let cores = sched_getaffinity(None).doing("ask for this thread's cores")?;
    // A new server writes its journals in full, which would be most of a quick run.
    let is_small = context.scale == Scale::Quick && context.engine() != Some(EngineName::Kafka);
    let journal = is_small.then_some(("journal.bytes", "2097152"));
    let server = Server::start(context, "server", &[settings, journal.as_slice()].concat())?;
    work(&server)?;
    server.discard()?;
    sync_file_system(&context.folder)?;
    sched_setaffinity(None, &cores).doing("give this thread its cores back")
}

/// Before latencies that count: waits until the disk has nothing left to do.
fn settle(context: &Context) -> Result<(), ExperimentError> {
    sync_file_system(&context.folder).map(|()| warm::rest(context))
}
