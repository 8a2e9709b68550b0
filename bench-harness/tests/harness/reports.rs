//! The page, its publication, and `pairs`. The page is tried on made-up figures, and on the
//! committed ones.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{files, folder, harness, json, results, said, text};

const LOADS: [&str; 3] = ["keyed", "large", "tail"];

/// Figures of `one-host` on a machine whose speed changes from round to round. An engine's factor
/// is how much better it is in everything.
fn figures(rounds: u32, engines: &[(&str, f64)]) -> Vec<Value> {
    let mut all = Vec::new();
    for (round, (engine, factor)) in
        (0..rounds).flat_map(|at| engines.iter().map(move |engine| (at, engine)))
    {
        let speed = factor * f64::from(8 + round) / 10.0;
        let mut add = |parameters: Value, figure: &str, unit: &str, value: f64| {
            let better = if unit == "bytes/s" { "higher" } else { "lower" };
            all.push(json!({"experiment": "one-host", "engine": engine, "tier": "device",
                "round": round, "file_system": "xfs", "figure": figure, "unit": unit,
                "better": better, "parameters": parameters, "value": value}));
        };
        for load in LOADS {
            add(json!({"load": load}), "throughput", "bytes/s", 1e8 * speed);
            add(json!({"load": load}), "cpu_per_batch", "ns", 6e4 / speed);
        }
        add(json!({"load": "paced", "rate": 5e7}), "produce_p99", "ns", 777e6 / speed);
    }
    all
}

fn record(run: &Path, figures: &[Value], command: &str, cells: Value) {
    let rounds = figures
        .iter()
        .filter_map(|figure| figure["round"].as_u64())
        .max()
        .map_or(1, |round| round + 1);
    let disk =
        json!({"label": "xfs", "kind": "xfs with a journal (rw)", "device": "", "free_bytes": 1});
    let machine = json!({"host": "h", "kernel": "k", "processor": "<b>|[x](y)\n", "cores": 2,
        "cores_usable": 2, "memory_bytes": 1, "file_systems": [disk], "io_uring": "yes",
        "version": "7.8.9", "revision": "abc1234", "rustc": "r", "build": "release", "java": "none",
        "date": "", "command": "", "scale": "normal", "load_before": "0", "rounds": rounds,
        "seed": 1});
    let state = json!({"state": "complete", "command": command, "started": "", "planned": 0,
        "cells": cells, "skipped": []});
    for (name, value) in [("machine", machine), ("run", state), ("results", json!(figures))] {
        put(&run.join(format!("{name}.json")), value.to_string());
    }
    let noise =
        json!({"when": "", "file_system": "xfs", "seconds": 0, "cpu_ns": 1, "sync_ns": 4000});
    put(&run.join("noise.jsonl"), format!("{noise}\n"));
}

fn put(path: &Path, text: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().expect("it has one")).expect("a folder");
    fs::write(path, text).expect("a file");
}

fn page(run: &Path) -> String {
    let output = harness(&["report", text(run)]);
    assert!(output.status.success(), "{}", said(&output));
    fs::read_to_string(run.join("report.md")).expect("a page")
}

#[track_caller]
fn check(figures: &[Value], parts: &[&str]) -> String {
    let run = folder();
    record(run.path(), figures, "", json!([]));
    let page = page(run.path()) + &fs::read_to_string(run.path().join("figures.md")).expect("it");
    for part in parts {
        assert!(page.contains(part), "{part} is not in {page}");
    }
    page
}

fn of(uring: f64, direct: f64) -> Vec<Value> {
    let others =
        [("kafka-no-sync", 0.5), ("uring-no-sync", 5.0), ("plain-pool", 1.0), ("kafka", 0.2)];
    figures(5, &[&[("uring", uring), ("plain-direct", direct)], &others[..]].concat())
}

/// Figures in which plain files have the factor 1, and io_uring the given one.
fn ring_against_plain_files(uring: f64) -> Vec<Value> {
    figures(5, &[("uring", uring), ("plain-pool", 1.0)])
}

/// Multiplies the values of the figures that `is_meant` selects.
fn scale(figures: &mut [Value], factor: f64, is_meant: impl Fn(&Value) -> bool) {
    for figure in figures.iter_mut().filter(|figure| is_meant(figure)) {
        figure["value"] = (factor * figure["value"].as_f64().expect("a number")).into();
    }
}

#[test]
fn the_page_says_whether_the_ring_wins_loses_or_ties() {
    for (factor, answer, counts, cell) in [
        (
            2.0,
            "io_uring is faster at small writes from many producers and large \
             writes.** Its largest gain is 2×, in the ",
            "**better in 5 and worse in 0** of 5",
            "better: **2×** (2 to 2)",
        ),
        (
            0.5,
            ".** It loses at small writes from many producers and large writes. Its largest \
             loss is 2×",
            "**better in 0 and worse in 5** of 5",
            "worse: **0.5×** (0.5 to 0.5)",
        ),
        (
            1.05,
            "**Compared with ordinary system calls, io_uring has no clear gain.** It makes no \
             clear difference to small writes from many producers and large writes. The opponent",
            "(5 level, 0 undecided).\n",
            "level: 1.05× (1.05 to 1.05)",
        ),
    ] {
        let of_rate = format!("| 1 MB batches, throughput | {cell} |");
        let of_cost = format!("| 4 kB batches, CPU per batch | {cell} |");
        check(&ring_against_plain_files(factor), &[answer, counts, &of_rate, &of_cost]);
    }
}

#[test]
fn a_gain_in_cpu_time_alone_is_not_called_faster() {
    let mut all = ring_against_plain_files(1.0);
    scale(&mut all, 0.5, |figure| {
        let is_keyed = figure["parameters"]["load"] == "keyed";
        figure["engine"] == "uring" && figure["figure"] == "cpu_per_batch" && is_keyed
    });
    let answer = "io_uring saves CPU time at small writes from many producers.** It makes no clear \
        difference to large writes. Its largest gain is 2×, in the CPU time for 4 kB batches on";
    check(&all, &[answer]);
}

fn picture(figures: &[Value], name: &str) -> String {
    let run = folder();
    record(run.path(), figures, "", json!([]));
    page(run.path());
    fs::read_to_string(run.path().join(format!("pictures/{name}.svg"))).expect(name)
}

/// Returns the x at which each path of a class begins.
fn positions(svg: &str, class: &str) -> Vec<i32> {
    let start = format!("<path class=\"{class}\" d=\"M");
    let paths = svg.lines().filter_map(|line| line.strip_prefix(&start)?.split(' ').next());
    paths.map(|x| x.parse().expect("a number")).collect()
}

#[test]
fn the_chart_puts_gains_right_and_losses_equally_far_left_for_rates_and_costs() {
    let gains = picture(&ring_against_plain_files(1.6), "ring");
    let losses = picture(&ring_against_plain_files(1.0 / 1.6), "ring");
    let middle = positions(&gains, "thin faint")[0];
    let distance = positions(&gains, "line c0 bold")[0] - middle;
    assert!(0 < distance);
    assert_eq!(positions(&gains, "line c0 bold"), [middle + distance; 4]);
    assert_eq!(positions(&losses, "line c1 bold"), [middle - distance; 4]);
}

#[test]
fn the_opponent_is_fixed_and_a_better_configuration_is_named() {
    let mut all = figures(5, &[("uring", 2.0), ("plain-pool", 1.0), ("plain-direct", 1.0)]);
    scale(&mut all, 4.0, |figure| {
        let is_keyed = figure["parameters"]["load"] == "keyed";
        figure["engine"] == "plain-pool" && figure["unit"] == "bytes/s" && is_keyed
    });
    let parts = [
        "configuration: direct plain files, which is what runs where io_uring is refused.",
        "**better in 5 and worse in 0**",
        "buffered plain files are clearly better than io_uring in *4 kB batches, throughput* (2× \
         in 5 rounds).",
        "| measurement | uringlog | direct plain files | buffered plain files |",
        // The appendix also has the ratio to the best configuration.
        "| 4 kB batches, throughput | better: **2×** (2 to 2) | worse: **0.5×** (0.5 to 0.5) |",
    ];
    check(&all, &parts);
    let parts = ["configuration: buffered plain files.", "no other configuration was measured"];
    check(&ring_against_plain_files(2.0), &parts);
}

#[test]
fn a_turn_with_a_busy_generator_gives_no_verdict_on_throughput() {
    let with_busy_rounds = |count| {
        let mut all = ring_against_plain_files(2.0);
        let is_meant = |figure: &Value| {
            figure["engine"] == "uring"
                && figure["parameters"]["load"] == "keyed"
                && figure["figure"] == "throughput"
                && figure["round"].as_u64() < Some(count)
        };
        scale(&mut all, 0.25, is_meant);
        for mut figure in Vec::from_iter(all.iter().filter(|figure| is_meant(figure)).cloned()) {
            figure["figure"] = "generator_busy".into();
            figure["value"] = 0.91.into();
            all.push(figure);
        }
        all
    };
    let of_cpu = "| 4 kB batches, CPU per batch | better: **2×** (2 to 2) |";
    let of_other_rounds = "| 4 kB batches, throughput | better: **2×** (2 to 2) |";
    check(&with_busy_rounds(2), &[of_other_rounds, of_cpu, "MB/s§ |", "§ marks a load"]);
    let parts = [
        "| 4 kB batches, throughput | no verdict: busy generator |",
        "too busy for a verdict in *4 kB batches, throughput*.",
        "**better in 4 and worse in 0** of 4",
        of_cpu,
    ];
    check(&with_busy_rounds(3), &parts);
    assert!(picture(&with_busy_rounds(3), "ring").contains(">no verdict<"));
}

#[test]
fn a_tail_latency_that_has_lost_rounds_is_named() {
    let mut all = ring_against_plain_files(2.0);
    let mut medians = all.clone();
    medians.retain(|figure| figure["figure"] == "produce_p99");
    for figure in &mut medians {
        figure["figure"] = "produce_p50".into();
    }
    all.retain(|figure| {
        figure["figure"] != "produce_p99" || figure["engine"] != "uring" || figure["round"] != 1
    });
    all.append(&mut medians);
    check(&all, &["was paused: 1 of 5 for 4 kB batches, p99 at 50 MB/s (uringlog)."]);
}

#[test]
fn a_throughput_stands_beside_the_limit_and_the_bytes_written() {
    let mut all = figures(5, &[("uring", 0.6), ("kafka-no-sync", 9.0)]);
    let template = all[0].clone();
    for (experiment, engine, name, value) in [
        ("device-limit", "none", "write_limit", 125e6),
        ("one-host", "uring", "client_bytes", 1e6),
        ("one-host", "uring", "device_written_bytes", 2e6),
        ("one-host", "kafka-no-sync", "client_bytes", 1e6),
        ("one-host", "kafka-no-sync", "device_written_bytes", 1e5),
    ] {
        let mut figure = template.clone();
        figure["experiment"] = experiment.into();
        figure["engine"] = engine.into();
        figure["figure"] = name.into();
        figure["value"] = value.into();
        all.push(figure);
    }
    let row = "throughput | 125 MB/s | 60 MB/s (writes 2.0×) | 900 MB/s† (writes 0.1×) |";
    check(&all, &[row, "| 125 MB/s | 60 MB/s | 900 MB/s† |", "A throughput with † is more than"]);
}

#[test]
fn checks_of_behaviour_share_one_table_that_shows_failures() {
    let run = folder();
    let failed = json!([{"experiment": "offsets", "engine": "kafka", "tier": "device",
        "round": 0, "file_system": "xfs", "state": "failed", "seconds": 1}]);
    record(run.path(), &[], "", failed);
    for experiment in ["offsets", "partitions"] {
        let line = json!({"kind": "check", "experiment": experiment, "engine": "uring",
            "tier": "device", "round": 0, "file_system": "xfs", "parameters": {},
            "figure": "log_end", "expected": 3, "measured": 3, "source": "the rule"});
        put(&run.path().join(experiment).join("record.jsonl"), format!("{line}\n{line}\n"));
    }
    page(run.path());
    let appendix = fs::read_to_string(run.path().join("figures.md")).expect("an appendix");
    let rows = "| `offsets` | log end | the rule | 2 of 2 |  |\n\
                | `offsets` | whole rounds |  |  | **1 failed** |\n\
                | `partitions` | log end | the rule | 2 of 2 |  |\n";
    assert!(appendix.contains(rows), "{appendix}");
}

#[test]
fn rounds_that_scatter_or_are_too_few_leave_it_undecided() {
    let mut scattered = ring_against_plain_files(1.0);
    scale(&mut scattered, 2.0, |figure| figure["engine"] == "uring" && figure["round"] == 4);
    let parts = ["(0 level, 5 undecided)", "throughput | undecided: 1× to 2× |"];
    check(&scattered, &parts);

    let two = figures(2, &[("uring", 2.0), ("plain-pool", 1.0)]);
    check(&two, &["Few rounds", "The comparisons need more rounds", "undecided: 2×, may be noise"]);
}

#[test]
fn the_first_chart_has_fixed_rows_and_the_counts_have_those_of_the_tables() {
    let mut all = ring_against_plain_files(2.0);
    // The tables have this row, and the chart lacks it.
    scale(&mut all, 0.125, |figure| {
        let is_large = figure["parameters"]["load"] == "large";
        figure["engine"] == "uring" && figure["figure"] == "throughput" && is_large
    });

    let parts =
        ["**better in 4 and worse in 1** of 5", "worse in *1 MB batches, throughput* (4×)."];
    let page = check(&all, &parts);
    let blocks = Vec::from_iter(page.split("\n\n"));
    let answer = "**Compared with ordinary system calls, io_uring is faster at small writes from \
        many producers.** It both gains and loses at large writes.";
    assert!(blocks[1].starts_with(answer), "{page}");
    let loss = "Its largest loss is 4×, in the throughput of 1 MB batches on the xfs disk.";
    assert!(blocks[1].contains(loss), "{page}");
    assert!(blocks[2].ends_with("](pictures/ring.svg)"), "{page}");
    assert!(blocks[6].starts_with("Contents: [Throughput](#throughput)"), "{page}");
    let chart = picture(&all, "ring");
    assert!(chart.contains(">4 better, 1 worse, of 5<"), "{chart}");
    assert!(!chart.contains("1 MB batches, throughput"), "{chart}");
}

#[test]
fn the_published_page_has_narrow_tables_and_a_short_first_chart() {
    let read = |name| fs::read_to_string(results().join(name)).expect("it is published");
    let page = read("report.md");
    assert!(page.lines().all(|line| line.matches('|').count() <= 7));
    assert!(page.contains("\n|---|--:|--:|--:|--:|--:|\n"));
    const AXIS_LABELS: usize = 3;
    // Each row has a number for each of the two disks.
    let numbers =
        read("pictures/ring.svg").replace('‡', "").matches("×</text>").count() - 2 * AXIS_LABELS;
    assert!((20..=24).contains(&numbers), "{numbers}");
}

fn device_limit(figure: &str, bytes_per_second: f64) -> Value {
    json!({"experiment": "device-limit", "engine": "none", "tier": "device", "round": 0,
        "file_system": "xfs", "figure": figure, "unit": "bytes/s", "better": "higher",
        "parameters": {}, "value": bytes_per_second})
}

#[test]
fn a_throughput_that_the_device_sets_for_all_leaves_the_main_table() {
    let row = "| 4 kB batches, throughput | 100 MB/s | 100 MB/s |";
    let named = "Every server reaches the device's limit in *4 kB batches, throughput*; *1 MB";
    for (opponent, rows_left, counts) in [(0.95, 0, "** of 3 "), (0.8, 1, "** of 5 ")] {
        let mut all = figures(5, &[("uring", 1.0), ("plain-direct", opponent)]);
        all.push(device_limit("write_limit", 1e8));
        let run = folder();
        record(run.path(), &all, "", json!([]));
        let page = page(run.path());
        assert_eq!(page.matches(row).count(), rows_left, "{page}");
        assert_eq!(page.contains(named), rows_left == 0, "{page}");
        assert!(page.contains(counts), "{page}");
        assert!(fs::read_to_string(run.path().join("figures.md")).expect("it").contains(row));
    }
}

/// Returns five rounds of a figure, which has the same value in each.
fn steady(
    experiment: &str,
    engine: &str,
    parameters: &Value,
    name: &str,
    value: f64,
) -> Vec<Value> {
    let (unit, better) = match name {
        "throughput" => ("bytes/s", "higher"),
        "append_rate" => ("records/s", "higher"),
        _ => ("s", "lower"),
    };
    let figure = |round| {
        json!({"experiment": experiment, "engine": engine, "tier": "device", "round": round,
            "file_system": "xfs", "figure": name, "unit": unit, "better": better,
            "parameters": parameters, "value": value})
    };
    (0..5).map(figure).collect()
}

#[test]
fn the_page_tells_what_splice_and_direct_reads_gain_and_whether_the_cache_was_full() {
    let replay = json!({"load": "replay"});
    let mut all = Vec::new();
    for (engine, speed) in [("uring", 3e9), ("uring-splice", 1e9), ("uring-copy", 5e8)] {
        all.extend(steady("reads", engine, &replay, "throughput", speed));
    }
    let gains = "throughput | better: **3×** (3 to 3) | better: **6×** (6 to 6) | better: **2×**";
    check(&all, &[gains, "> **The replays had free memory,**"]);
    all.extend(steady("reads", "uring", &replay, "memory_used_share", 1.0));
    assert!(!check(&all, &["its page cache is full"]).contains("free memory"));
}

#[test]
fn the_library_has_tasks_beside_threads_and_rows_for_cpu_and_busy_cores() {
    let idle = json!({"writers": 1, "logs": 1, "record_size": 200});
    let mut busy = idle.clone();
    busy["beside"] = "busy cores".into();
    let mut all = Vec::new();
    for (engine, factor) in [("uringlog", 1.0), ("uringlog-tasks", 2.0)] {
        all.extend(steady("embedded", engine, &idle, "append_rate", 400.0 * factor));
        all.extend(steady("embedded", engine, &idle, "append_cpu", 1e-5 * factor));
        all.extend(steady("embedded", engine, &busy, "append_rate", 100.0 * factor));
    }
    let rows = "| appends of 200 B, 1 writer, 1 log | 400/s | 800/s |\n\
                | CPU for an append of 200 B, 1 writer, 1 log | 10 us | 20 us |\n\
                | beside busy cores, appends of 200 B, 1 writer, 1 log | 100/s | 200/s |\n";
    check(&all, &["| uringlog | uringlog, async tasks |", rows]);
}

#[test]
fn the_page_names_what_limits_the_throughput() {
    for (cpu_per_gb, generator_busy, limit, sentence) in [
        (9.0, 0.9, 1e8, "the server's core is the limit: it is 90 % busy."),
        (5.0, 0.95, 1e8, "the load generator is the limit: it is 95 % busy."),
        (5.0, 0.2, 1e8, "the device is the limit: the server's core is 50 % busy, and the load"),
        (5.0, 0.2, 2e8, "no core is saturated: the server's is 50 % busy, and the load"),
    ] {
        let mut all = ring_against_plain_files(1.0);
        all.push(device_limit("write_limit", limit));
        for (name, value) in [("cpu_per_gb", cpu_per_gb), ("generator_busy", generator_busy)] {
            let mut figure = all[0].clone();
            figure["figure"] = name.into();
            figure["value"] = value.into();
            all.push(figure);
        }
        check(&all, &[&format!("With 4 kB batches, {sentence}")]);
    }
}

#[test]
fn the_page_names_the_limit_of_reads_and_blames_no_device_for_warm_ones() {
    for (load, generator_busy, sentence) in [
        ("warm", 0.95, "With reads from memory, the load generator is the limit: it is 95 % busy."),
        ("warm", 0.2, "With reads from memory, no core is saturated: the server's is 50 % busy"),
        (
            "cold",
            0.2,
            "With reads from disk, the device is the limit: the server's core is 50 % busy",
        ),
    ] {
        let mut all = ring_against_plain_files(1.0);
        all.push(device_limit("read_limit", 1e8));
        for (name, value) in
            [("throughput", 1e8), ("cpu_per_gb", 5.0), ("generator_busy", generator_busy)]
        {
            let mut figure = all[0].clone();
            figure["experiment"] = "reads".into();
            figure["parameters"] = json!({"load": load});
            figure["figure"] = name.into();
            figure["value"] = value.into();
            all.push(figure);
        }
        check(&all, &[sentence]);
    }
}

#[test]
fn kafka_is_compared_like_with_like_and_by_the_defaults() {
    let ratios = "| better: **20×** (20 to 20) | better: **10×** (10 to 10) | better: **8×**";
    check(&of(4.0, 2.0), &["uringlog 7.8.9 (abc1234)", "(xfs with a journal). There,", ratios]);
    let chart = picture(&of(4.0, 2.0), "against-kafka");
    for parts in [["Both sync", "The defaults"], [">20×<", ">8×<"]] {
        assert!(parts.map(|part| chart.rfind(part).expect(part)).is_sorted(), "{chart}");
    }
}

#[test]
fn a_second_disk_gets_its_own_figures_and_is_named_as_a_loop_device_or_a_model() {
    let mut all = ring_against_plain_files(2.0);
    for mut figure in ring_against_plain_files(0.5) {
        figure["file_system"] = "image".into();
        all.push(figure);
    }
    let run = folder();
    record(run.path(), &all, "", json!([]));
    let path = run.path().join("machine.json");
    let mut machine = json(&path);
    let image = json!({"label": "image", "kind": "ext4 with a journal (rw)", "free_bytes": 1,
        "device": "a loop image, device loop0"});
    machine["file_systems"].as_array_mut().expect("a list").push(image);
    put(&path, machine.to_string());

    let of_image = page(run.path());
    assert!(of_image.contains(" It both gains and loses at small writes"), "{of_image}");
    assert!(of_image.contains(" on the image loop device. The opponent"), "{of_image}");
    assert!(of_image.contains("the xfs disk, io_uring is **better in 5"), "{of_image}");
    assert!(of_image.contains("the image loop device, io_uring is **better in 0"), "{of_image}");
    assert!(of_image.contains("(ext4 with a journal). It is a loop device"), "{of_image}");

    machine["file_systems"][1]["model"] = "cloud".into();
    put(&path, machine.to_string());
    page(run.path());
    for name in ["report.md", "figures.md", "pictures/ring.svg"] {
        let text = fs::read_to_string(run.path().join(name)).expect(name);
        assert!(text.contains("the cloud model with ext4") && !text.contains("image"), "{text}");
    }
}

#[test]
fn what_is_missing_or_not_to_be_quoted_is_not_on_the_page() {
    assert!(!check(&[], &[]).contains("plain files"));
    let without_kafka = check(&ring_against_plain_files(2.0), &[]);
    for word in [
        "Kafka",
        "Java",
        "minimal broker",
        "irect I/O",
        "brokers",
        "partitions",
        "library",
        "device's limit",
    ] {
        assert!(!without_kafka.contains(word), "{word} is in {without_kafka}");
    }

    let mut all = of(4.0, 2.0);
    for figure in all.iter_mut().filter(|figure| figure["engine"] == "plain-pool") {
        if figure["figure"] == "produce_p99" {
            figure["better"] = "none".into();
        }
    }
    let parts = ["samples for the percentile: 4 kB batches, p99 at 50 MB/s (buffered plain files)"];
    assert!(!check(&all, &parts).contains("777"));
}

#[test]
fn a_failed_round_does_not_count() {
    let run = folder();
    let failed = json!([{"experiment": "one-host", "engine": "uring", "tier": "device",
        "round": 0, "file_system": "xfs", "state": "failed", "reason": "records were lost",
        "seconds": 1}]);
    record(run.path(), &of(4.0, 2.0), "", failed);
    let page = page(run.path());
    assert!(page.contains("| 1 MB batches, throughput | 420 MB/s |"), "{page}");
    assert!(
        page.contains("Rounds that failed: one-host on uringlog (records were lost)"),
        "{page}"
    );
}

#[test]
fn the_page_of_many_runs_is_short_and_its_html_stands_alone() {
    let run = folder();
    let out = folder();
    record(run.path(), &of(4.0, 2.0), "", json!([]));
    let path = out.path().join("all.md");
    let options = ["report", "--note", "<script>", "--out", text(&path)];
    let output = harness(&[&options[..], &[text(run.path()); 40]].concat());
    let page = fs::read_to_string(&path).unwrap_or_else(|_| panic!("{}", said(&output)));
    assert!(page.lines().count() <= 300);
    let html = fs::read_to_string(path.with_extension("html")).expect("it is beside it");
    assert_eq!((html.matches("src=").count(), html.matches("src=\"data:").count()), (2, 2));
    assert!(html.contains("&lt;b&gt;|[x](y)"), "{page}");
    assert!(!html.contains("<script"));
    for link in html.split("href=\"").skip(1) {
        let (target, _) = link.split_once('"').expect("the attribute ends");
        let id = target.strip_prefix('#').expect("a link stays within the file");
        assert!(html.contains(&format!("id=\"{id}\"")), "{id}");
    }
    for picture in files(out.path(), ".svg") {
        let svg = fs::read_to_string(picture).expect("a picture");
        assert!(svg.contains("abc1234") && !svg.contains("<b>") && !svg.contains("NaN"), "{svg}");
        assert!(svg.contains(">4 kB batches, CPU per batch<"), "{svg}");
    }
    let output = harness(&["report", text(run.path()), "--without", "misspelt"]);
    assert!(said(&output).contains("--without misspelt: no run has that"));
}

#[test]
fn a_note_starts_no_list_rule_or_code() {
    let run = folder();
    record(run.path(), &[], "", json!([]));
    for note in ["1. one", "22) two", "- item", "+ item", "---", "    code", "1.5 times"] {
        let output = harness(&["report", text(run.path()), &format!("--note={note}")]);
        assert!(output.status.success(), "{}", said(&output));
        let html = fs::read_to_string(run.path().join("report.html")).expect("a page");
        assert!(html.contains(&format!("<blockquote>\n<p>{}</p>", note.trim())), "{html}");
    }
}

/// `figures` on a run that is complete, so that it only publishes.
fn publish(out: &Path, figures: &[Value]) -> String {
    let name = out.file_name().expect("it has one").to_string_lossy();
    let command = format!("bench-harness figures --quick --without-kafka --out {name}");
    let cell = json!({"experiment": "costs", "engine": "uring", "tier": "device", "round": 2,
        "file_system": "xfs", "state": "done", "seconds": 1, "lines": 7});
    record(&out.join("run-figures"), figures, &command, json!([cell]));
    let lines = [2, 3, 4].map(|number| {
        let place = json!({"experiment": "costs", "engine": "uring", "tier": "device",
            "round": number,
            "file_system": "xfs", "title": "TLS", "columns": ["case", "MB/s"], "text": "TLS: So.",
            "rows": [["on", number.to_string()]]});
        ["table", "note"].map(|kind| format!("{{\"kind\":{kind:?},{}\n", &place.to_string()[1..]))
    });
    put(&out.join("run-figures/costs/record.jsonl"), lines.concat().concat());
    // A published set leaves this line out.
    let counter = json!({"kind": "counter", "experiment": "costs", "engine": "uring",
        "tier": "device", "round": 2, "file_system": "xfs", "parameters": {}, "counter": "calls",
        "seconds": 1, "value": 1});
    put(&out.join("run-figures/costs/series.jsonl"), format!("{counter}\n"));
    said(&harness(&["figures", "--quick", "--without-kafka", "--out", text(out), "--resume"]))
}

#[test]
fn publishing_replaces_the_last_set_and_nothing_else() {
    let folder = folder();
    let out = folder.path();
    let foreign = ["differ.md", "mine/report.md", "mine/run.json"];
    foreign.iter().for_each(|name| put(&out.join(name), "text"));
    let told = publish(out, &of(4.0, 2.0));
    assert!(told.contains("published: ") && !told.contains("of the recorded lines"), "{told}");
    let read = |name: &str| fs::read_to_string(out.join(name)).expect(name);
    let report = read("report.md");
    let further = read("figures.md");
    assert!(further.contains("| 1 MB batches, throughput | 400 MB/s | 200 MB/s |"), "{further}");
    assert!(further.contains("## TLS\n\nSo.\n") && further.contains("| on | 3 (2 to 4) |"));
    fs::remove_file(out.join("report.md")).expect("it was there");
    assert_eq!((page(out), read("figures.md")), (report, further));

    put(&out.join("pictures/mine.svg"), "text");
    put(&out.join("data/files.txt"), read("data/files.txt") + "differ.md\ndata/../differ.md\n");
    assert!(publish(out, &[]).contains("published: "));
    assert_eq!(files(&out.join("pictures"), ".svg"), [out.join("pictures/mine.svg")]);
    assert!(foreign.iter().all(|name| out.join(name).exists()));
}

#[test]
fn three_brokers_are_published_beside_the_other_figures() {
    let folder = folder();
    let out = folder.path();
    let read = || fs::read_to_string(out.join("figures.md")).expect("a page");
    publish(out, &of(4.0, 2.0));
    let before = read();
    let mut figures = Vec::new();
    for (turn, speed) in [1.0, 3.0, 2.0].into_iter().enumerate() {
        for (engine, factor) in [("uring", 8.0), ("kafka-no-sync", 2.0), ("kafka", 1.0)] {
            let values = [("throughput", 1e7 * speed * factor), ("cpu_per_gb", speed / factor)];
            figures.extend(values.map(|(figure, value)| {
                json!({"experiment": "cluster", "engine": engine, "tier": "device", "round": 0,
                    "file_system": "xfs", "figure": figure, "unit": "bytes/s", "better": "higher",
                    "parameters": {"turn": turn, "turns": 3}, "value": value})
            }));
        }
    }
    let name = out.file_name().expect("it has one").to_string_lossy();
    let command = format!("bench-harness figures --cluster --quick --out {name}");
    record(&out.join("run-figures"), &figures, &command, json!([]));
    let output = harness(&["figures", "--cluster", "--quick", "--out", text(out), "--resume"]);
    assert!(output.status.success(), "{}", said(&output));
    let after = read();
    for part in ["| three brokers, throughput | 160 MB/s | 20 MB/s | 40 MB/s |", "400 MB/s"] {
        assert!(after.contains(part), "{part} is not in {after}");
    }
    publish(out, &of(4.0, 2.0));
    assert_eq!(read(), before, "a whole run leaves no figure of another one");
}

#[test]
fn the_committed_pages_are_what_their_data_gives() {
    let results = results();
    let copy = folder();
    let list = fs::read_to_string(results.join("data/files.txt")).expect("a published set");
    let (data, pages): (Vec<_>, Vec<_>) = list.lines().partition(|line| line.starts_with("data/"));
    for name in data {
        put(&copy.path().join(name), fs::read(results.join(name)).expect(name));
    }
    page(copy.path());
    assert!(pages.contains(&"report.html"));
    for name in pages {
        let [old, new] =
            [&results, copy.path()].map(|folder| fs::read(folder.join(name)).expect(name));
        assert!(old == new, "{name} is out of date; renew it: bench-harness report results");
    }
}

#[test]
fn figures_refuses_what_would_spoil_a_folder_before_it_measures() {
    let out = folder();
    let figures = |options: &[&str]| {
        let output = harness(
            &[&["figures", "--without-kafka", "--out", text(out.path())], options].concat(),
        );
        assert_eq!(output.status.code(), Some(1));
        said(&output)
    };
    put(&out.path().join("report.md"), "mine");
    assert_eq!(figures(&[]).contains("this is a debug build"), cfg!(debug_assertions));
    assert!(figures(&["--quick"]).contains("report.md is no part of a published set"));
    assert_eq!(files(out.path(), "").len(), 1);
    put(&out.path().join("run-figures/run.json"), "{}");
    assert!(figures(&["--quick"]).contains("holds an unpublished run; add --resume"));
}

#[test]
fn the_figures_script_makes_its_paths_absolute() {
    let home = folder();
    // The script prefers this cargo, which prints the arguments for the harness.
    let cargo = home.path().join(".cargo/bin/cargo");
    put(&cargo, "#!/bin/sh\n[ $1 = run ] || exec echo cargo 99.0\nshift 5\necho \"$@\"\n");
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).expect("it is ours");
    put(&home.path().join("report.md"), "mine");
    let script = |arguments: &str| {
        let mut script =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/figures"));
        script.args(arguments.split(' ')).env("HOME", home.path()).current_dir("/");
        script.output().expect("it starts")
    };
    for (given, passed) in [
        ("--dir data --rounds 2", " --dir /data --rounds 2"),
        ("--repeat-on=data", " --repeat-on /data"),
    ] {
        let output = script(&format!("{given} --quick --without-model"));
        let words = String::from_utf8_lossy(&output.stdout);
        assert_eq!(words, format!("figures{passed} --quick\n"), "{}", said(&output));
        // The harness accepts these arguments, and gets as far as to refuse the folder.
        let all = words.split_whitespace().chain(["--without-kafka", "--out", text(home.path())]);
        let refused = said(&harness(&Vec::from_iter(all)));
        assert!(refused.contains("is no part of a published set"), "{given}: {refused}");
    }
    assert_eq!(script("--dir").status.code(), Some(2));
}

#[test]
fn the_figures_script_makes_the_model_and_removes_it_even_after_a_failure() {
    let home = folder();
    let program = |name: &str, text: &str| {
        let path = home.path().join(name);
        put(&path, text);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("it is ours");
    };
    put(&home.path().join("Cargo.toml"), include_str!("../../../Cargo.toml"));
    program("scripts/figures", include_str!("../../../scripts/figures"));
    program("scripts/lib.sh", include_str!("../../../scripts/lib.sh"));
    program("scripts/dev/fs", "#!/bin/sh\necho fs $1 $3\nexit $FS_STATUS\n");
    program(
        ".cargo/bin/cargo",
        "#!/bin/sh\n[ $1 = run ] || exec echo cargo 99.0\necho $*\nexit 7\n",
    );
    for (fs_status, has_model) in [("0", true), ("1", false)] {
        let temporary = folder();
        let mut script = Command::new("bash");
        script.arg(home.path().join("scripts/figures")).env("HOME", home.path());
        script.env("TMPDIR", temporary.path()).env("FS_STATUS", fs_status);
        let output = script.output().expect("it starts");
        let told = said(&output);
        assert_eq!(output.status.code(), Some(7), "{told}");
        assert_eq!(told.contains("figures --repeat-on "), has_model, "{told}");
        assert_eq!(told.contains("fs destroy cloud-ext4"), has_model, "{told}");
        assert_eq!(told.contains("the report will lack it"), !has_model, "{told}");
        assert_eq!(fs::read_dir(temporary.path()).expect("a folder").count(), 0);
    }
}

#[test]
fn pairs_take_turns_and_leave_two_runs() {
    let out = folder();
    let program = env!("CARGO_BIN_EXE_bench-harness");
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
    let turns: Vec<_> = told.lines().filter_map(|line| line.strip_prefix("pair ")).collect();
    assert_eq!(turns, ["1 of 2: a", "1 of 2: b", "2 of 2: b", "2 of 2: a"]);
    let state = json(&out.path().join("b/run.json"));
    assert_eq!((&state["state"], &state["cells"][1]["round"]), (&json!("complete"), &json!(1)));
    assert!(said(&pairs(program, run)).contains("holds files"));
}
