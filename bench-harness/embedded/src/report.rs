//! Shows the samples as tables of medians, and as figures in the harness's `results.json` format.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use crate::load::{LOADS, Load};
use crate::measure::Sample;

struct Figure {
    name: &'static str,
    unit: &'static str,
    is_higher_better: bool,
    decimals: usize,
    value: fn(&Sample) -> f64,
}

const FIGURES: [Figure; 3] = [
    Figure {
        name: "append_rate",
        unit: "records/s",
        is_higher_better: true,
        decimals: 0,
        value: |sample| sample.appends_per_second,
    },
    Figure {
        name: "reopen_time",
        unit: "s",
        is_higher_better: false,
        decimals: 4,
        value: |sample| sample.reopen_seconds,
    },
    Figure {
        name: "read_rate",
        unit: "records/s",
        is_higher_better: true,
        decimals: 0,
        value: |sample| sample.reads_per_second,
    },
];

/// Prints a Markdown table for each figure.
pub fn print_tables(samples: &[Sample], ours: &str, peers: [&str; 2]) {
    let is_measured = |load: &Load| samples.iter().any(|sample| sample.load == *load);
    for figure in &FIGURES {
        println!("{} in {}, medians; {} is better\n", figure.name, figure.unit, figure.better());
        print_row("writers, logs, record", [ours, peers[0], peers[1], "to better peer"]);
        print_row("---", ["--:"; 4]);
        for load in LOADS.into_iter().filter(is_measured) {
            let own = figure.median(samples, load, ours);
            let [first, second] = peers.map(|peer| figure.median(samples, load, peer));
            let best = if figure.is_higher_better { first.max(second) } else { first.min(second) };
            let ratio = format!("{:.2} x", own / best);
            let shown = [own, first, second].map(|value| format!("{value:.0$}", figure.decimals));
            let label = format!("{}, {}, {} B", load.writers, load.logs, load.record_bytes);
            print_row(&label, [&shown[0], &shown[1], &shown[2], &ratio]);
        }
        println!();
    }
}

/// Returns a JSON list with one figure a line.
pub fn json(samples: &[Sample], directory: &Path, duration: Duration) -> String {
    let mut lines = Vec::new();
    for sample in samples {
        for figure in &FIGURES {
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
                    "kept_per_writer": sample.load.kept_per_writer,
                    "seconds": duration.as_secs(),
                },
                "figure": figure.name,
                "value": (figure.value)(sample),
                "unit": figure.unit,
                "better": figure.better(),
            });
            lines.push(line.to_string());
        }
    }
    format!("[\n{}\n]\n", lines.join(",\n"))
}

impl Figure {
    fn better(&self) -> &'static str {
        if self.is_higher_better { "higher" } else { "lower" }
    }

    fn median(&self, samples: &[Sample], load: Load, contender: &str) -> f64 {
        let is_wanted = |sample: &&Sample| sample.load == load && sample.contender == contender;
        let mut values: Vec<f64> = samples.iter().filter(is_wanted).map(self.value).collect();
        values.sort_by(f64::total_cmp);
        values[(values.len() - 1) / 2].midpoint(values[values.len() / 2])
    }
}

fn print_row(label: &str, cells: [&str; 4]) {
    let cells = cells.map(|cell| format!("{cell:>14}"));
    println!("| {label:<21} | {} |", cells.join(" | "));
}
