//! The page and `pairs`. Verdicts are tried on made-up figures, whose truth is known.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::support::{files, folder, harness, json, said};

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of ours")
}

/// Figures of `end-to-end` in which io_uring has `factor` times every value of plain files, on a
/// machine whose speed changes much from round to round.
fn figures(file_system: &str, rounds: u32, factor: f64) -> Vec<Value> {
    let mut points = vec![("maximum_throughput", "bytes/s", None)];
    for rate in [1000, 2000, 4000].map(Some) {
        points.extend(["produce_latency_p50", "produce_latency_p99"].map(|it| (it, "ns", rate)));
        points.push(("server_cpu_per_gb", "CPU s/GB", rate));
    }
    let mut all = Vec::new();
    for (tier, round) in (0..rounds).flat_map(|it| [("device", it), ("page-cache", it)]) {
        for (engine, factor) in [("uring", factor), ("plain-file", 1.0)] {
            all.extend(points.iter().map(|(figure, unit, rate)| {
                json!({"experiment": "end-to-end", "engine": engine, "tier": tier, "round": round,
                    "file_system": file_system, "figure": figure, "unit": unit, "better": "lower",
                    "parameters": {"load": "produce", "varied": "nothing", "fixed_rate": rate},
                    "value": 1e6 * factor * f64::from(round + 1)})
            }));
        }
    }
    all
}

/// Records the figures as a run, and returns its page.
fn page(run: &Path, figures: &[Value]) -> String {
    let machine = json!({"host": "h", "kernel": "k", "processor": "p", "cores": 2, "seed": 1,
        "cores_usable": 2, "memory_bytes": 1, "file_systems": [], "io_uring": "yes", "rounds": 5,
        "version": "0", "revision": "abc1234", "rustc": "r", "build": "release", "java": "none",
        "date": "", "command": "", "scale": "normal", "load_before": "0"});
    let state = json!({"state": "complete", "command": "", "started": "", "planned": 0,
        "cells": [], "skipped": []});
    for (name, value) in [("machine", machine), ("run", state), ("results", json!(figures))] {
        fs::write(run.join(format!("{name}.json")), value.to_string()).expect("a file");
    }
    let output = harness(&["report", text(run)]);
    assert!(output.status.success(), "{}", said(&output));
    fs::read_to_string(run.join("report.md")).expect("a page").replace('\u{a0}', " ")
}

#[track_caller]
fn check(figures: &[Value], parts: &[&str]) {
    let page = page(folder().path(), figures);
    for part in parts {
        assert!(page.contains(part), "{part} is not in {page}");
    }
}

#[test]
fn verdicts_and_titles_follow_the_figures() {
    let row = "Durable produce: throughput | wins | 6 MB/s | 3 MB/s (plain files) | **2×** ▲";
    let title = "![Durable produce on xfs: io_uring has 2× the throughput of plain files]";
    check(&figures("xfs", 5, 2.0), &[row, title, "2000 requests/s: p99 latency | loses"]);
    check(&figures("xfs", 5, 0.5), &["throughput | loses", "CPU per GB | wins", "in 6 of 8"]);
    check(&figures("xfs", 5, 1.01), &["throughput | level", "are level in throughput"]);
    check(&figures("xfs", 1, 2.0), &["throughput | ahead", "Few rounds"]);
    check(&[figures("xfs", 5, 2.0), figures("ext4", 5, 0.5)].concat(), &["throughput | mixed"]);
}

#[test]
fn the_ring_meets_the_best_alternative_of_each_file_system() {
    let mut all = Vec::new();
    for (file_system, values) in [("xfs", [8, 4, 1]), ("ext4", [90, 10, 30])] {
        for (engine, value) in ["splice", "sendfile", "mmap-send"].into_iter().zip(values) {
            all.push(json!({"experiment": "uring", "engine": engine, "tier": "none", "round": 0,
                "file_system": file_system, "figure": "read_throughput", "unit": "bytes/s",
                "parameters": {"sweep": "connections", "cache": "cold", "connections": 16},
                "better": "higher", "value": value}));
        }
    }
    check(&all, &["4 B/s (sendfile) | **2×** ▲ | **3×** ▲"]);
}

#[test]
fn every_point_of_the_grid_is_held_against_plain_files() {
    let mut all = Vec::new();
    for (records, ours) in [(1, 200), (10, 96), (100, 50)] {
        for (engine, value) in [("uring", ours), ("plain-file", 100)] {
            all.extend((0..5).map(|round| {
                json!({"experiment": "end-to-end", "engine": engine, "tier": "device",
                    "round": round, "file_system": "xfs", "figure": "maximum_throughput",
                    "parameters": {"load": "produce", "varied": "batch_records",
                        "batch_records": records},
                    "unit": "bytes/s", "better": "higher", "value": value})
            }));
        }
    }
    let finding =
        "below 0.97 in 2 of 3 cells; the verdict is against io_uring in 1, and for it in 1";
    check(&all, &[finding, "produce, 1 record a batch | **2×** ▲", "10 records a batch | 0.96×"]);
}

#[test]
fn engines_in_turns_are_judged_for_each_number_of_partitions() {
    let mut all = Vec::new();
    for (partitions, ours) in [(1, 200), (64, 50)] {
        for (engine, value) in [("uring", ours), ("plain-file", 20), ("plain-pool", 100)] {
            for (figure, value) in [("throughput", value), ("server_cpu_per_gb", 1000 / value)] {
                all.extend((0..5).map(|round| {
                    json!({"experiment": "grid", "engine": engine, "tier": "device",
                        "round": round, "file_system": "xfs", "figure": figure,
                        "parameters": {"load": "produce", "batch_records": 50,
                            "partitions": partitions},
                        "unit": "bytes/s", "better": "higher", "value": value})
                }));
            }
        }
    }
    let one = "50 records a batch, 1 partition | **2×** ▲ (2..2) | 2.00 ± 0.00 | 0.50 ± 0.00 |";
    check(&all, &["below 0.97 in 1 of 2 cells", one, "64 partitions | **0.5×** ▼"]);
}

#[test]
fn what_was_not_measured_is_not_judged() {
    check(&[], &["There is no verdict"]);
    let mut all = figures("xfs", 5, 2.0);
    all.retain(|it| it["engine"] == "uring" || it["round"] != 0);
    check(&all, &["throughput | ahead", "(2..2) | 4 |"]);
    all.retain(|it| it["engine"] == "uring");
    check(&all, &["There is no verdict", "6 MB/s (2 MB/s to 10 MB/s)", "6 ms at 4000 requests/s"]);
    let mut beyond = all.pop().expect("the greatest rate");
    (beyond["figure"], beyond["tier"]) = ("rate_beyond_maximum".into(), "device".into());
    all.push(beyond);
    check(&all, &["6 ms at 2000 requests/s](pictures/durable-latency.svg)"]);
}

#[test]
fn the_page_of_many_runs_is_short_and_its_html_stands_alone() {
    let (run, out) = (folder(), folder());
    page(run.path(), &figures("<b>|[x](y)\n", 5, 2.0));
    let path = out.path().join("all.md");
    let options = ["report", "--note", "<script>", "--out", text(&path)];
    let output = harness(&[&options[..], &[text(run.path()); 40]].concat());
    let page = fs::read_to_string(&path).unwrap_or_else(|_| panic!("{}", said(&output)));
    assert!(page.lines().count() <= 300 && page.contains("the appendix has all"));
    let html = fs::read_to_string(path.with_extension("html")).expect("it is beside it");
    assert_eq!((html.matches("src=").count(), html.matches("src=\"data:").count()), (7, 7));
    assert!(html.contains("<th>&lt;b&gt;|[x](y)</th>"), "{page}");
    assert!(!html.contains("href") && !html.contains("<script"));
    for picture in files(out.path(), ".svg") {
        let svg = fs::read_to_string(picture).expect("a picture");
        assert!(svg.contains("abc1234") && !svg.contains("<b>") && !svg.contains("NaN"), "{svg}");
        assert!(3 <= svg.matches("\"middle x\"").count(), "{svg}");
    }
    let output = harness(&["report", text(run.path()), "--without", "misspelt"]);
    assert!(said(&output).contains("--without misspelt: no run has that"));
}

#[test]
fn pairs_take_turns_and_leave_two_runs() {
    let (out, program) = (folder(), env!("CARGO_BIN_EXE_bench-harness"));
    let pairs = |other: &str, run: &str| {
        let mut all = vec!["pairs", program, other, "--out", text(out.path())];
        all.extend("--rounds 2 --only scheduled --".split(' ').chain(run.split(' ')));
        harness(&all)
    };
    assert!(said(&pairs("/bin/true", "uring")).contains("/bin/true is no bench-harness"));
    assert!(said(&pairs(program, "uring --rounds=3")).contains("--rounds can't follow"));
    let run = "end-to-end --quick --engines plain-file --durability page-cache --set rate=100 \
               --set loads=produce --set percents=100";
    let output = pairs(program, run);
    let told = said(&output);
    assert!(output.status.success() && told.contains("1 figures: 0 worse"), "{told}");
    let turns: Vec<_> = told.lines().filter_map(|it| it.strip_prefix("pair ")).collect();
    assert_eq!(turns, ["1 of 2: a", "1 of 2: b", "2 of 2: b", "2 of 2: a"]);
    let state = json(&out.path().join("b/run.json"));
    assert_eq!((&state["state"], &state["cells"][1]["round"]), (&json!("complete"), &json!(1)));
    assert!(said(&pairs(program, run)).contains("holds files"));
}
