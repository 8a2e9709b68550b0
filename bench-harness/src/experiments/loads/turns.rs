//! Compares servers under one load at full speed, in turns short enough to resolve a few per cent.
//!
//! The speed of a shared machine drifts by a third within seconds, which hides a difference of 3 %
//! between engines that have a cell each. So all servers run at once and take turns. The others are
//! stopped (`SIGSTOP`) meanwhile, so work that a server puts off is done in its own time. Every
//! load has new servers.
//!
//! Every server's shard runs on the first core, and the load generator on the last one. Left alone,
//! each server would claim another core, and cores differ: one takes the device's interrupts.
//! Threads that any core may run are left free.
//!
//! # Figures
//!
//! | figure | holds |
//! |---|---|
//! | `throughput` | bytes/s of records, until a turn's last response; see [`typical`] |
//! | `throughput_with_stalls` | the same as the geometric mean of all turns |
//! | `server_cpu_per_gb` | CPU seconds for each 10^9 bytes of all turns |
//! | `generator_busy` | share of its core that the load generator needed, in the mean |

use std::time::Duration;

use uringlog::ring::affinity::allowed_cores;

use super::contender::{Contender, run_on};
use crate::cell::{Context, EngineName, rounds};
use crate::engines::server::{Server, block_on};
use crate::experiments::device::{Meter, Traffic};
use crate::experiments::load::drive::drive;
use crate::experiments::load::{Kind, Measured, Plan};
use crate::experiments::warm;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, pin, u64_of};
use crate::record::{Recorder, Table, unit};

/// Fetches read from at least so much data.
const FETCH_DATA_BYTES: u64 = 16 << 20;

/// A server that takes part, under the name that its figures get as their engine.
pub struct Setup {
    pub name: &'static str,
    pub engine: EngineName,
    pub settings: &'static [(&'static str, &'static str)],
}

/// The sum of a server's turns.
#[derive(Clone, Default)]
struct Turns {
    bytes_per_second: Vec<f64>,
    bytes: u64,
    cpu: Duration,
    generator_busy: f64,
    device: Traffic,
}

/// Gives each server `count` turns of the plan, whose address is filled in, and records a table.
pub fn compare(
    context: &Context,
    recorder: &mut Recorder,
    title: &str,
    setups: &[Setup],
    plan: &Plan,
    count: usize,
) -> Result<(), ExperimentError> {
    let cores = allowed_cores();
    // The server that starts first gets the first blocks of the device for its journal.
    let setups =
        Vec::from_iter(rounds::turns(setups.len(), context.round, 1).map(|at| &setups[at]));
    let mut contenders = Vec::new();
    pin(cores[0])?;
    for setup in &setups {
        let server = Server::start_as(context, setup.engine, setup.name, setup.settings)?;
        server.pause()?;
        server.spread_over(&cores)?;
        contenders.push(Contender { engine: setup.engine, server, cgroup: None });
    }
    pin(cores[cores.len() - 1])?;
    let all = measure(context, &contenders, plan, count)?;
    run_on(&cores)?;
    let rates = Vec::from_iter(all.iter().map(|turns| turns.bytes_per_second.clone()));
    let mut table = Table::new(title, &["engine", "MB/s", "CPU s/GB"]);
    for (setup, turns) in setups.iter().zip(&all) {
        let throughput = typical(&turns.bytes_per_second, &rates);
        let with_stalls = geometric_mean(&turns.bytes_per_second);
        let cpu = turns.cpu.as_secs_f64() / (f64_of(turns.bytes.max(1)) / 1e9);
        recorder.as_engine(setup.name);
        recorder.figure("throughput", throughput, unit::BYTES_PER_SECOND);
        recorder.figure("throughput_with_stalls", with_stalls, unit::BYTES_PER_SECOND);
        recorder.figure("server_cpu_per_gb", cpu, unit::CPU_SECONDS_PER_GB);
        recorder.figure(
            "generator_busy",
            turns.generator_busy / f64_of(u64_of(count)),
            unit::RATIO,
        );
        turns.device.record(recorder, turns.bytes);
        table.row(vec![setup.name.into(), format!("{:.0}", throughput / 1e6), format!("{cpu:.2}")]);
    }
    recorder.as_engine("none");
    recorder.table(table);
    recorder.flush();
    contenders.into_iter().try_for_each(|contender| contender.server.discard())
}

fn measure(
    context: &Context,
    contenders: &[Contender<'_>],
    plan: &Plan,
    count: usize,
) -> Result<Vec<Turns>, ExperimentError> {
    let mut turn_bytes = 0;
    for contender in contenders {
        if plan.kind == Kind::Fetch {
            // No partition may stay empty, or a fetch would wait there.
            let each_once =
                plan.partitions.unsigned_abs().next_multiple_of(plan.connections.unsigned_abs());
            let batches = (FETCH_DATA_BYTES / plan.batch_bytes()).max(each_once.into());
            turn(context, contender, &plan.fill(batches))?;
        }
        // This turn doesn't count: it meets new partitions, and buffers of another size.
        turn_bytes = turn(context, contender, plan)?.tally.bytes_ever().max(turn_bytes);
    }
    let mut all = vec![Turns::default(); contenders.len()];
    for at in rounds::turns(contenders.len(), context.round, count) {
        let contender = &contenders[at];
        let turns = &mut all[at];
        if plan.kind != Kind::Fetch {
            warm::touch_and_free(2 * turn_bytes);
        }
        let meter = Meter::start(&context.folder);
        let cpu = contender.server.cpu();
        let measured = turn(context, contender, plan)?;
        let bytes = measured.tally.bytes_ever();
        turns.cpu += contender.server.cpu().saturating_sub(cpu);
        turns.bytes += bytes;
        turns.device.append(meter.stop());
        turns.bytes_per_second.push(f64_of(bytes) / measured.after.as_secs_f64());
        turns.generator_busy += measured.busy();
    }
    Ok(all)
}

fn turn(
    context: &Context,
    contender: &Contender<'_>,
    plan: &Plan,
) -> Result<Measured, ExperimentError> {
    context.check()?;
    let plan = Plan { bootstrap: contender.server.address.clone(), ..plan.clone() };
    contender.awake(|| block_on(drive(plan, &mut |_, _| context.check())))?.whole()
}

/// An engine's rate without the machine's drift and stalls. Now and then a virtual disk stalls for
/// longer than a turn, whichever engine is running. So each turn is compared with the fastest
/// engine's turn of the same number, and only the middle half of these ratios counts.
fn typical(own: &[f64], all: &[Vec<f64>]) -> f64 {
    let fastest =
        (0..own.len()).map(|turn| all.iter().map(|turns| turns[turn]).fold(0.0, f64::max));
    let middle = |mut values: Vec<f64>| {
        values.sort_by(f64::total_cmp);
        geometric_mean(&values[values.len() / 4..values.len() - values.len() / 4])
    };
    middle(own.iter().zip(fastest.clone()).map(|(own, best)| own / best).collect())
        * middle(fastest.collect())
}

fn geometric_mean(values: &[f64]) -> f64 {
    (values.iter().map(|value| value.ln()).sum::<f64>() / f64_of(u64_of(values.len()))).exp()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_gap_shows_through_drift_and_a_stall_of_either_engine() {
        let drifting = [100.0, 140.0, 90.0, 200.0, 120.0, 80.0, 150.0, 110.0];
        let mut all = [drifting.map(|value| 0.95 * value).to_vec(), drifting.to_vec()];
        all[0][3] = 9.0;
        all[1][5] = 2.0;
        let ratio = typical(&all[0], &all) / typical(&all[1], &all);
        assert_eq!(format!("{ratio:.4}"), "0.9500");
    }
}
