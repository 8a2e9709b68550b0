//! The section that compares the library with other embeddable logs.

use itertools::Itertools;
use serde_json::Value;

use super::Page;
use super::contender::{Contender, Pair};
use super::device_use::DeviceUse;
use super::row::{Row, Scope, amount, only};

pub const EXPERIMENT: &str = "embedded";

const STORE: Contender = Contender::library("uringlog");
const TASKS: Contender =
    Contender { label: "uringlog, async tasks", ..Contender::library("uringlog-tasks") };
const OKAYWAL: Contender = Contender::library("okaywal");
const RAFT_ENGINE: Contender = Contender::library("raft-engine");
const CONTENDERS: [Contender; 4] = [STORE, TASKS, OKAYWAL, RAFT_ENGINE];
pub const PAIRS: [Pair; 2] = [STORE.against(OKAYWAL), STORE.against(RAFT_ENGINE)];

/// Smaller appends are limited by the device's latency, so its bandwidth says nothing about them.
const LARGE_RECORD_BYTES: f64 = 1e5;

pub fn section(page: &mut Page, scope: Scope) {
    if scope.experiment(EXPERIMENT).is_none() {
        return;
    }
    page.heading("The library against its peers");
    page.paragraph(
        "These logs run inside the program, without a server. Each writer waits until its append \
         is durable. The writers are threads, except in the column of async tasks. The reads \
         follow the reopening, and the rates are records a second.",
    );
    tables(page, scope, &[]);
}

/// Adds a table for each disk, with the ratios of these pairs.
pub fn tables(page: &mut Page, scope: Scope, pairs: &[Pair]) {
    for disk in scope.disks() {
        let idle = |label, figure| rows(disk, label, figure, Value::Null);
        let busy = |label, figure| rows(disk, label, figure, Value::from("busy cores"));
        let appends = [
            idle("appends", "append_rate"),
            idle("CPU for an append", "append_cpu"),
            busy("beside busy cores, appends", "append_rate"),
        ];
        page.compare(disk, &appends.concat(), &CONTENDERS, pairs);
        let reads = [
            idle("reopening after appends", "reopen_time"),
            idle("reads", "read_rate"),
            idle("cold reads", "cold_read_rate"),
        ];
        page.compare(disk, &reads.concat(), &CONTENDERS, pairs);
    }
}

/// Returns a row of one figure for each load. The loads differ in their numbers of writers.
fn rows<'a>(scope: Scope<'a>, label: &str, figure: &str, beside: Value) -> Vec<Row<'a>> {
    let Some(source) = scope.experiment(EXPERIMENT) else { return Vec::new() };
    let beside = only("beside", beside);
    let figures = source.figures(figure, &beside);
    let writer_counts = figures
        .iter()
        .filter_map(|figure| figure.parameters.get("writers").and_then(Value::as_u64));
    let mut rows = Vec::new();
    for writers in writer_counts.unique() {
        let load = [only("writers", writers), beside.clone()].concat();
        let mut row = source.row("", figure, &load);
        let record_bytes = row.parameter("record_size").unwrap_or_default();
        row.device = match figure {
            "append_rate" if record_bytes < LARGE_RECORD_BYTES => {
                DeviceUse::of_appends(&source, &load, &CONTENDERS).without_limit()
            }
            "append_rate" => {
                DeviceUse::of_appends(&source, &load, &CONTENDERS).in_records(record_bytes)
            }
            "cold_read_rate" => DeviceUse::of_reads(&source).in_records(record_bytes),
            _ => DeviceUse::default(),
        };
        let count = |parameter, noun| counted(row.parameter(parameter).unwrap_or_default(), noun);
        let size = amount(record_bytes, "bytes");
        row.label =
            format!("{label} of {size}, {}, {}", count("writers", "writer"), count("logs", "log"));
        rows.push(row);
    }
    rows
}

fn counted(count: f64, noun: &str) -> String {
    if count == 1.0 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
