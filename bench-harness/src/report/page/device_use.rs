//! Relates a throughput to the device's own limit, and to the bytes that the device wrote for it.

use std::collections::BTreeMap;

use super::contender::{Contender, SERVERS};
use super::row::{ExperimentFigures, Only, Row, Scope};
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

    /// Returns the text that follows a contender's throughput in a table.
    pub fn remark(&self, contender: Contender, throughput: f64) -> String {
        let written = self.written.get(contender.engine).copied();
        let needed = throughput * written.unwrap_or(1.0).max(1.0);
        let mut text = String::new();
        if self.limit.is_some_and(|limit| EXCESS_MIN * limit < needed) {
            text += "†";
        }
        if let Some(written) = written {
            text += &format!(" (writes {written:.1}×)");
        }
        text
    }
}

/// Explains those remarks that the rows can have.
pub fn legend(rows: &[Row]) -> String {
    let mut text = String::new();
    if rows.iter().any(|row| !row.device.written.is_empty()) {
        text += "*Writes 2.0×* means that the device wrote two bytes for each byte stored, with \
                 what it wrote after the load had ended. ";
    }
    if rows.iter().any(|row| row.device.limit.is_some()) {
        text += "*The device's limit* is its rate without a server, in the same run. A throughput \
                 with † would need more than that: some of its bytes did not reach the disk in \
                 the measured time or came from a cache, or the disk's speed changed.";
    }
    text
}

/// Returns a limit from the source's own run and disk. That of another run would not compare.
fn limit(source: &ExperimentFigures, figure: &str) -> Option<f64> {
    let scope = Scope { runs: std::slice::from_ref(source.run), file_system: Some(source.disk()?) };
    let figures = scope.experiment(EXPERIMENT)?.figures(figure, &[]);
    let rates: Vec<f64> = figures.iter().filter_map(|figure| figure.number()).collect();
    Some(spread(&rates)?.median)
}
