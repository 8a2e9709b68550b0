//! Relates a throughput to the device's own limit, and to the bytes that the device wrote for it.

use std::collections::BTreeMap;

use super::contender::{Contender, SERVERS};
use super::row::{ExperimentFigures, Only, Row, Scope, amount};
use crate::stats::spread;

pub const EXPERIMENT: &str = "device-limit";
/// The limit is itself a measurement, so a smaller excess is not marked.
const EXCESS_MIN: f64 = 1.1;

/// The device's part in a row's throughputs. It is empty for other figures.
#[derive(Clone, Default)]
pub struct DeviceUse {
    /// The device's rate without a server, in the row's unit.
    pub limit: Option<f64>,
    /// The bytes written for each byte stored, by engine.
    written: BTreeMap<&'static str, f64>,
}

impl DeviceUse {
    pub fn of_reads(source: &ExperimentFigures) -> DeviceUse {
        DeviceUse { limit: limit(source, "read_limit"), written: BTreeMap::new() }
    }

    pub fn of_writes(source: &ExperimentFigures, load: &Only) -> DeviceUse {
        let by_device = source.row("", "device_written_bytes", load);
        let by_clients = source.row("", "client_bytes", load);
        let total = |row: &Row, server| Some(row.get(server)?.values.values().sum::<f64>());
        let mut written = BTreeMap::new();
        for server in SERVERS {
            if let Some(device_bytes) = total(&by_device, server)
                && let Some(client_bytes) = total(&by_clients, server)
                && 0.0 < client_bytes
            {
                written.insert(server.engine, device_bytes / client_bytes);
            }
        }
        DeviceUse { limit: limit(source, "write_limit"), written }
    }

    /// The benchmark of the libraries has already divided the bytes written by the bytes stored.
    pub fn of_appends(
        source: &ExperimentFigures,
        load: &Only,
        libraries: &[Contender],
    ) -> DeviceUse {
        let amplification = source.row("", "write_amplification", load);
        let mut written = BTreeMap::new();
        for library in libraries {
            if let Some(rounds) = amplification.get(*library) {
                written.insert(library.engine, rounds.spread.median);
            }
        }
        DeviceUse { limit: limit(source, "write_limit"), written }
    }

    /// Converts the limit from bytes to records of this size.
    pub fn in_records(self, record_bytes: f64) -> DeviceUse {
        DeviceUse { limit: self.limit.map(|limit| limit / record_bytes), ..self }
    }

    pub fn without_limit(self) -> DeviceUse {
        DeviceUse { limit: None, ..self }
    }

    /// Returns the share of the device's limit that a contender's throughput needs.
    pub fn share_of_limit(&self, contender: Contender, throughput: f64) -> Option<f64> {
        let written = self.written.get(contender.engine).copied().unwrap_or(1.0);
        Some(throughput * written.max(1.0) / self.limit?)
    }

    /// Whether a contender's throughput needs just the device's limit.
    pub fn is_reached(&self, contender: Contender, throughput: f64) -> bool {
        let share = self.share_of_limit(contender, throughput);
        share.is_some_and(|share| (EXCESS_MIN.recip()..=EXCESS_MIN).contains(&share))
    }

    /// Whether a contender's throughput needs more than the device's limit.
    pub fn is_exceeded(&self, contender: Contender, throughput: f64) -> bool {
        self.share_of_limit(contender, throughput).is_some_and(|share| EXCESS_MIN < share)
    }

    /// Returns the text that follows a contender's throughput in the appendix.
    pub fn remark(&self, contender: Contender) -> String {
        let written = self.written.get(contender.engine);
        written.map(|written| format!(" (writes {written:.1}×)")).unwrap_or_default()
    }
}

/// Explains the device's limit, if the rows have one.
pub fn legend(rows: &[Row]) -> &'static str {
    if rows.iter().all(|row| row.device.limit.is_none()) {
        return "";
    }
    "*The device's limit* is the disk's speed without a server. A throughput with † is more than \
     the disk can sustain: the bytes that it needs exceed the limit by over a tenth. A cache took \
     part of the load, or the disk's speed changed."
}

/// Describes the device's part in write throughputs whose experiment counts none of its bytes.
pub fn of_uncounted_writes(source: &ExperimentFigures) -> Option<String> {
    let limit = amount(limit(source, "write_limit")?, "bytes/s");
    Some(format!("The device's limit is {limit}. The bytes that it wrote were not counted."))
}

/// Returns a limit from the source's own run and disk. That of another run would not compare.
fn limit(source: &ExperimentFigures, figure: &str) -> Option<f64> {
    let scope = Scope { file_system: Some(source.disk()?), ..source.scope() };
    let figures = scope.experiment(EXPERIMENT)?.figures(figure, &[]);
    let rates: Vec<f64> = figures.iter().filter_map(|figure| figure.number()).collect();
    Some(spread(&rates)?.median)
}
