//! What the settings of a log allow, and what each of them does when it is made smaller or larger.
//!
//! [`refusal`]: what a server says to a `segment.bytes` that is too small. [`settings`]: segments,
//! index entries and what is kept, for each setting swept. [`flush`]: what syncing after every so
//! many records costs.

mod flush;
mod refusal;
mod settings;

use std::ops::RangeInclusive;

use serde_json::Value;

use crate::cell::{Context, EngineName, Experiment};
use crate::engines::reach::NO_LIMIT;
use crate::engines::server::Server;
use crate::failure::ExperimentError;
use crate::parameters::{Parameter, Scaled, number, numbers, same, scaled};
use crate::record::Recorder;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "limits",
    question: "Which segment.bytes is refused, what does each setting of a log do when it is \
               swept, and what does flush.messages cost?",
    parameters: PARAMETERS,
    engines: EngineName::ALL,
    // flush.messages chooses the mode, and is swept.
    modes: &[],
    file_systems: true,
    seconds: Scaled { quick: 6, normal: 10, full: 300 },
    run,
};

const HOURS_MAX: u64 = 24 * 365;
const INT_MAX: u64 = (1 << 31) - 1;

const PARAMETERS: &[Parameter] = &[
    number(
        "refused_segment_bytes",
        same(300),
        1..=(1 << 20) - 1,
        "bytes",
        "a segment.bytes that servers are to refuse",
    ),
    sweep("segment_bytes", &[1 << 20, 2 << 20, 4 << 20, 16 << 20], 1 << 20..=INT_MAX, "bytes"),
    sweep("segment_hours", &[6, 24, 168], 1..=HOURS_MAX, "hours"),
    sweep("retention_hours", &[168, 72, 24], 1..=HOURS_MAX, "hours"),
    sweep("index_interval_bytes", &[0, 4096, 65_536, 1 << 20], 0..=INT_MAX, "bytes"),
    sweep("index_bytes", &[120, 1200, 10 << 20], 48..=INT_MAX, "bytes"),
    sweep("flush_messages", &[1, 10, 100, 1000, NO_LIMIT], 1..=NO_LIMIT, "records"),
    number(
        "flush_appends",
        scaled(300, 5000, 50_000),
        10..=100_000_000,
        "",
        "records to be timed for each flush.messages, one in a batch",
    ),
    number(
        "flush_warm_up",
        scaled(300, 5000, 20_000),
        0..=100_000_000,
        "",
        "records before that through the wire, not timed: a Java server runs slowly at first",
    ),
    number("flush_record_size", same(1000), 1..=1 << 20, "bytes", "their values"),
];

const fn sweep(
    name: &'static str,
    points: &'static [u64],
    bounds: RangeInclusive<u64>,
    unit: &'static str,
) -> Parameter {
    numbers(name, Scaled::same(points), bounds, unit, "points of the sweep")
}

/// Carries out a sweep: the parameter has one value after the other, and its list afterwards.
pub fn each(
    context: &Context,
    recorder: &mut Recorder,
    name: &str,
    mut point: impl FnMut(u64, &mut Recorder) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    let points = context.parameters.numbers(name);
    for value in &points {
        context.check()?;
        recorder.vary(name, *value);
        point(*value, recorder)?;
    }
    recorder.vary(name, Value::from(points));
    Ok(())
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let server = Server::start(context, "server", &[])?;
    refusal::run(context, &server, recorder)?;
    flush::through_the_wire(context, &server, recorder)?;
    server.stop()?;
    let is_library = context.engine().is_some_and(|engine| engine.of_library().is_some());
    if is_library {
        settings::run(context, recorder)?;
        flush::directly(context, recorder)?;
    }
    flush::pictures(recorder);
    settings::pictures(recorder);
    Ok(())
}
