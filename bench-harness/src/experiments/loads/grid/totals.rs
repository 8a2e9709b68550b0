//! Sums up turns that are too short to be recorded one by one.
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

use crate::experiments::device::Traffic;
use crate::experiments::load::Measured;
use crate::experiments::loads::steady::Turn;
use crate::measure::{f64_of, u64_of};
use crate::record::{Recorder, Table, unit};

/// The sum of a server's turns.
#[derive(Default)]
pub struct Total {
    pub name: &'static str,
    bytes_per_second: Vec<f64>,
    bytes: u64,
    cpu: Duration,
    generator_busy: f64,
    device: Traffic,
}

impl Total {
    pub fn new(name: &'static str) -> Total {
        Total { name, ..Total::default() }
    }

    pub fn add(&mut self, turn: &Turn<Measured>) {
        let measured = &turn.outcome;
        let bytes = measured.tally.bytes_ever();
        self.bytes_per_second.push(f64_of(bytes) / measured.after.as_secs_f64());
        self.bytes += bytes;
        self.cpu += turn.cpu.server;
        self.generator_busy += measured.busy();
        self.device.append(turn.device);
    }
}

/// Records the figures of each server, and a table of all.
pub fn record(recorder: &mut Recorder, title: &str, totals: &[Total]) {
    let rates = Vec::from_iter(totals.iter().map(|total| total.bytes_per_second.clone()));
    let mut table = Table::new(title, &["engine", "MB/s", "CPU s/GB"]);
    recorder.forget("turn");
    for total in totals {
        let throughput = typical(&total.bytes_per_second, &rates);
        let with_stalls = geometric_mean(&total.bytes_per_second);
        let cpu = total.cpu.as_secs_f64() / (f64_of(total.bytes.max(1)) / 1e9);
        let turns = f64_of(u64_of(total.bytes_per_second.len()));
        recorder.as_engine(total.name);
        recorder.figure("throughput", throughput, unit::BYTES_PER_SECOND);
        recorder.figure("throughput_with_stalls", with_stalls, unit::BYTES_PER_SECOND);
        recorder.figure("server_cpu_per_gb", cpu, unit::CPU_SECONDS_PER_GB);
        recorder.figure("generator_busy", total.generator_busy / turns, unit::RATIO);
        total.device.record(recorder, total.bytes);
        table.row(vec![total.name.into(), format!("{:.0}", throughput / 1e6), format!("{cpu:.2}")]);
    }
    recorder.as_engine("none");
    recorder.table(table);
    recorder.flush();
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
