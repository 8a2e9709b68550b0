//! Records a server's memory and CPU over the time of a load.

use std::time::Duration;

use crate::cell::Context;
use crate::engines::server::Server;
use crate::engines::usage::Usage;
use crate::experiments::load::drive::scheduled;
use crate::experiments::load::served::{CORES, Observed, sample};
use crate::experiments::load::{Kind, Pace, Plan, Tally};
use crate::experiments::warm::Warm;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::record::{Recorder, unit};

/// The series of the server's resident memory.
pub const MEMORY: &str = "server memory";
/// The series of the cores that the server keeps busy.
pub const CPU: &str = "server CPU";
/// How often the server's process is sampled during a point.
const SAMPLES: u32 = 10;
/// A write rate that one shard does not reach. It bounds the memory to touch before a closed loop.
const BYTES_PER_MS_MAX: u64 = 1_500_000;

/// Runs the load on memory that was touched before. `event` marks its start in the series.
pub fn drive(
    context: &Context,
    recorder: &mut Recorder,
    server: &Server,
    plan: Plan,
    event: &str,
) -> Result<Observed, ExperimentError> {
    let every = (plan.length() / SAMPLES).clamp(Duration::from_millis(20), Duration::from_secs(1));
    let warm = (plan.kind != Kind::Fetch).then(|| Warm::touch(bytes_expected(&plan)));
    let begun = recorder.elapsed();
    recorder.event_at("load", begun, event);
    recorder.flush();
    let mut last: Option<Usage> = None;
    sample(context, server, plan, every, &mut |elapsed, tally: &mut Tally, samples| {
        if let Some(warm) = &warm {
            warm.used(tally.bytes_ever());
        }
        for usage in samples {
            let at = begun + elapsed;
            recorder.sample_at(MEMORY, at, f64_of(usage.memory_bytes), unit::BYTES);
            if let Some(before) = last.replace(*usage) {
                let wall = (usage.at - before.at).as_secs_f64().max(1e-3);
                let cores = usage.cpu.saturating_sub(before.cpu).as_secs_f64() / wall;
                recorder.sample_at(CPU, at, cores, CORES);
            }
        }
    })
}

fn bytes_expected(plan: &Plan) -> u64 {
    match plan.pace {
        Pace::Rate(rate) => scheduled(rate, plan.length()) * plan.batch_bytes(),
        Pace::Closed { requests_max } => {
            let ms = u64::try_from(plan.length().as_millis()).expect("bounded by the table");
            (ms * BYTES_PER_MS_MAX).min(requests_max.saturating_mul(plan.batch_bytes()))
        }
    }
}
