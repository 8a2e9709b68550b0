//! Runs a load on a server that the harness started. It samples the CPU time and memory of the
//! server's process, and gives a clear error if the server exits during the load.

use std::time::Duration;

use super::drive::drive;
use super::plan::{Kind, Plan};
use super::tally::{Measured, Tally};
use crate::cell::Context;
use crate::engines::server::{self, Server};
use crate::engines::usage::{Usage, Watcher};
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::record::{Better, Recorder, Unit, unit};

pub const REQUESTS_PER_SECOND: Unit = Unit { name: "requests/s", better: Better::Higher };
pub const CORES: Unit = Unit { name: "cores", better: Better::None };

/// A connection may fail that long before the server's process is seen to have ended.
const END_AFTER_FAILURE: Duration = Duration::from_secs(2);

/// The result of a load, and the resources that the server used for it.
pub struct Observed {
    /// The figures that the load generator has measured.
    pub measured: Measured,
    /// The server's process over time, since the load began.
    pub samples: Vec<(Duration, Usage)>,
    /// The server's usage when requests began to count, and the bytes answered before that.
    begin: Option<(Usage, u64)>,
    /// The server's usage after the last response.
    end: Option<Usage>,
}

/// The server's CPU time, with the wall time and the bytes that it was spent on.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Cost {
    /// The CPU time of all the server's threads, kernel workers included.
    pub cpu: Duration,
    /// From when requests began to count to the last response.
    pub wall: Duration,
    /// The bytes of records that were moved during `wall`.
    pub bytes: u64,
}

impl Cost {
    /// Cores that it kept busy.
    pub fn cores(&self) -> f64 {
        self.cpu.as_secs_f64() / self.wall.as_secs_f64().max(1e-9)
    }

    /// CPU seconds for each 10^9 bytes of records.
    pub fn per_gigabyte(&self) -> f64 {
        self.cpu.as_secs_f64() / (f64_of(self.bytes.max(1)) / 1e9)
    }
}

impl Observed {
    /// Returns the server's cost for the counted time, or `None` if the load broke off before
    /// anything counted.
    pub fn cost(&self) -> Option<Cost> {
        let (begin, before) = self.begin?;
        let end = self.end?;
        Some(Cost {
            cpu: end.cpu.saturating_sub(begin.cpu),
            wall: end.at - begin.at,
            bytes: self.measured.tally.bytes_ever() - before,
        })
    }

    /// The most that was resident, in bytes.
    pub fn memory(&self) -> Option<u64> {
        let all = self.samples.iter().map(|sample| sample.1).chain(self.end);
        all.map(|usage| usage.memory_bytes).max()
    }

    /// The figures of an open loop that went on to its end; its latencies are named after `load`.
    pub fn record(&self, load: &str, recorder: &mut Recorder) {
        let measured = &self.measured;
        let tally = &self.measured.tally;
        recorder.latency(&format!("{load}_latency"), &tally.latencies);
        if measured.plan.kind == Kind::EndToEnd {
            recorder.latency(&format!("{load}_acknowledged"), &tally.acknowledged);
        }
        recorder.figure("answered_rate", measured.answered_rate(), REQUESTS_PER_SECOND.told());
        recorder.figure("scheduled_requests", tally.scheduled_count(), unit::COUNT.told());
        recorder.figure("unanswered_requests", tally.open(), unit::COUNT.told());
        if let Some(cost) = self.cost() {
            recorder.figure("server_cpu_cores", cost.cores(), CORES);
            if 0 < cost.bytes {
                recorder.figure("server_cpu_per_gb", cost.per_gigabyte(), unit::CPU_SECONDS_PER_GB);
            }
        }
        recorder.figure("generator_busy", measured.busy(), unit::RATIO);
        recorder.figure("generator_late_p99", tally.late_p99(), unit::NS.told());
        let is_bottleneck = u64::from(measured.bottleneck().is_some());
        recorder.figure("generator_is_bottleneck", is_bottleneck, unit::COUNT.told());
    }
}

/// A callback that gets the elapsed time, the tally, and the samples of the server's process since
/// the previous call.
pub type Each<'a> = &'a mut dyn FnMut(Duration, &mut Tally, &[Usage]);

/// Like [`sample`], but the server's exit takes the place of the failure that it causes.
pub fn observe(
    context: &Context,
    server: &mut Server,
    plan: Plan,
    every: Duration,
    each: Each<'_>,
) -> Result<Observed, ExperimentError> {
    let sampled = sample(context, server, plan, every, each);
    let mut observed = sampled.map_err(|failure| explained(server, failure))?;
    let broken_off = observed.measured.broken_off.take();
    observed.measured.broken_off = broken_off.map(|failure| explained(server, failure));
    Ok(observed)
}

/// Carries the load out, and looks at the server's process as often as `every`. A request that
/// fails ends it.
///
/// # Errors
/// When it can't begin. What ends it early stands in [`Measured::broken_off`].
pub fn sample(
    context: &Context,
    server: &Server,
    plan: Plan,
    every: Duration,
    each: Each<'_>,
) -> Result<Observed, ExperimentError> {
    let pid = server.pid();
    let warm_up = plan.warm_up;
    let watcher = Watcher::start(every, move || Usage::of(pid))?;
    let mut samples = Vec::new();
    let mut begin = None;
    let mut watch = |elapsed: Duration, tally: &mut Tally| {
        context.check()?;
        if let Some(error) = tally.first_error() {
            return Err(ExperimentError::Wrong(format!("a request failed: {error}")));
        }
        let Some(read) = watcher.read() else {
            return Err(ExperimentError::Wrong("the server has ended".to_owned()));
        };
        samples.extend(read.iter().map(|usage| (elapsed, *usage)));
        if begin.is_none() && warm_up <= elapsed {
            begin = Usage::of(pid).map(|usage| (usage, tally.bytes_ever()));
        }
        each(elapsed, tally, &read);
        Ok(())
    };
    let mut measured = server::block_on(drive(plan, &mut watch))?;
    let end = Usage::of(pid);
    if measured.broken_off.is_none()
        && let Some(error) = measured.tally.first_error()
    {
        measured.broken_off = Some(ExperimentError::Wrong(format!("a request failed: {error}")));
    }
    Ok(Observed { measured, samples, begin, end })
}

/// If the server has exited, returns an error that says so in place of `failure`, as that is more
/// informative than a lost connection.
fn explained(server: &mut Server, failure: ExperimentError) -> ExperimentError {
    match failure {
        ExperimentError::Interrupted | ExperimentError::Usage(_) | ExperimentError::Skipped(_) => {
            failure
        }
        _ => match server.ending(END_AFTER_FAILURE) {
            Some(how) => ExperimentError::Wrong(how),
            None => failure,
        },
    }
}
