//! Shows the samples as tables of medians, and as figures in the harness's `results.json` format.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use crate::contender::Contender;
use crate::load::{LOADS, Load};
use crate::measure::{Figure, Sample};
use crate::okaywal_log::OkaywalLog;
use crate::page_cache::Cache;
use crate::plain_files::PlainFiles;
use crate::raft_engine_log::RaftEngineLog;
use crate::uringlog_store::{UringlogStore, UringlogTasks};

const COLUMNS: [&str; 5] = [
    UringlogStore::NAME,
    UringlogTasks::NAME,
    OkaywalLog::NAME,
    RaftEngineLog::NAME,
    PlainFiles::NAME,
];
const PEERS: [&str; 2] = [OkaywalLog::NAME, RaftEngineLog::NAME];

const FIGURES: [Figure; 8] = [
    Figure::AppendRate,
    Figure::OverallRate,
    Figure::AppendCpu,
    Figure::WriteAmplification,
    Figure::ReopenTime(Cache::Warm),
    Figure::ReopenTime(Cache::Cold),
    Figure::ReadRate(Cache::Warm),
    Figure::ReadRate(Cache::Cold),
];

const NOTES: &str = "\
The ratio compares uringlog's threads with the better of okaywal and raft-engine.
okaywal keeps nothing of the timed appends: it overwrites its files. The others keep all records.
overall_rate includes the opening, with any prefilling, and the closing.
reopen_time and read_rate start with all files in the page cache, and the cold figures with none.";

/// Prints a Markdown table for each figure.
pub fn print_tables(samples: &[Sample]) {
    for figure in FIGURES {
        let unit = match figure {
            Figure::AppendCpu => "us a record",
            Figure::WriteAmplification => "bytes written for each byte stored",
            Figure::AppendRate
            | Figure::OverallRate
            | Figure::ReopenTime(_)
            | Figure::ReadRate(_) => figure.unit(),
        };
        println!("{} in {unit}, medians; {} is better\n", figure.name(), figure.better());
        print_row("writers, logs, record", &COLUMNS, "to better peer");
        print_row("---", &["--:"; COLUMNS.len()], "--:");
        for load in LOADS {
            print_load(samples, figure, load);
        }
        println!();
    }
    println!("{NOTES}");
}

/// Returns a JSON list with one figure a line.
pub fn json(samples: &[Sample], directory: &Path, duration: Duration) -> String {
    let is_whole = duration.subsec_nanos() == 0;
    let seconds = if is_whole { json!(duration.as_secs()) } else { json!(duration.as_secs_f64()) };
    let mut lines = Vec::new();
    for sample in samples {
        let line = json!({
            "experiment": "embedded",
            "engine": sample.contender,
            "tier": "device",
            "file_system": directory.to_string_lossy(),
            "round": sample.round,
            "parameters": {
                "writers": sample.load.writers,
                "logs": sample.load.logs,
                "record_size": sample.load.record_bytes,
                "in_flight": sample.load.in_flight,
                "kept_per_writer": sample.load.kept_per_writer,
                "seconds": seconds,
            },
            "figure": sample.figure.name(),
            "value": sample.value,
            "unit": sample.figure.unit(),
            "better": sample.figure.better(),
        });
        lines.push(line.to_string());
    }
    format!("[\n{}\n]\n", lines.join(",\n"))
}

impl Figure {
    fn name(self) -> &'static str {
        match self {
            Figure::AppendRate => "append_rate",
            Figure::OverallRate => "overall_rate",
            Figure::AppendCpu => "append_cpu",
            Figure::WriteAmplification => "write_amplification",
            Figure::ReopenTime(Cache::Warm) => "reopen_time",
            Figure::ReopenTime(Cache::Cold) => "cold_reopen_time",
            Figure::ReadRate(Cache::Warm) => "read_rate",
            Figure::ReadRate(Cache::Cold) => "cold_read_rate",
        }
    }

    fn is_cost(self) -> bool {
        matches!(self, Figure::AppendCpu | Figure::WriteAmplification | Figure::ReopenTime(_))
    }

    fn unit(self) -> &'static str {
        match self {
            Figure::AppendRate | Figure::OverallRate | Figure::ReadRate(_) => "records/s",
            Figure::AppendCpu | Figure::ReopenTime(_) => "s",
            Figure::WriteAmplification => "ratio",
        }
    }

    fn better(self) -> &'static str {
        if self.is_cost() { "lower" } else { "higher" }
    }

    fn shown(self, value: f64) -> String {
        match self {
            Figure::AppendRate | Figure::OverallRate | Figure::ReadRate(_) => format!("{value:.0}"),
            Figure::AppendCpu => format!("{:.2}", value * 1e6),
            Figure::WriteAmplification => format!("{value:.1}"),
            Figure::ReopenTime(_) => format!("{value:.4}"),
        }
    }

    fn median(self, samples: &[Sample], load: Load, contender: &str) -> Option<f64> {
        let wanted = samples.iter().filter(|sample| {
            sample.figure == self && sample.load == load && sample.contender == contender
        });
        let mut values: Vec<f64> = wanted.map(|sample| sample.value).collect();
        values.sort_by(f64::total_cmp);
        let last = values.len().checked_sub(1)?;
        Some(values[last / 2].midpoint(values[values.len() / 2]))
    }
}

/// Prints the row of a load, if the figure was measured under that load.
fn print_load(samples: &[Sample], figure: Figure, load: Load) {
    let median = |contender: &str| figure.median(samples, load, contender);
    let Some(own) = median(UringlogStore::NAME) else { return };
    let better = if figure.is_cost() { f64::min } else { f64::max };
    let best = PEERS.into_iter().filter_map(median).reduce(better);
    let ratio = best.map(|best| format!("{:.2} x", own / best)).unwrap_or_default();
    let cells =
        COLUMNS.map(|name| median(name).map(|value| figure.shown(value)).unwrap_or_default());
    let mut label = format!("{}, {}, {} B", load.writers, load.logs, load.record_bytes);
    if 1 < load.in_flight {
        label += &format!(", {} in flight", load.in_flight);
    }
    print_row(&label, &cells, &ratio);
}

fn print_row(label: &str, cells: &[impl AsRef<str>], ratio: &str) {
    print!("| {label:<28} |");
    for (cell, heading) in cells.iter().zip(COLUMNS) {
        print!(" {:>width$} |", cell.as_ref(), width = heading.len());
    }
    println!(" {ratio:>14} |");
}
