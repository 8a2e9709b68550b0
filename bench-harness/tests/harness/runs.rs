//! Runs as such: what is refused, what fails, what is cut short and gone on with.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::refusal::lacks_io_uring;
use crate::support::{files, folder, harness, json, json_lines, run, said, text, values};

#[test]
fn the_self_test_finds_the_delay() {
    if lacks_io_uring() {
        return;
    }
    let folder = folder();
    // Without `delay_ms` the delay grows until it stands out, however slow the disk is.
    let (out, output) = run(folder.path(), &["self-test", "--quick"]);
    assert!(output.status.success(), "{}", said(&output));
    let results = json(&out.join("results.json"));
    assert_eq!(values(&results, "delay", &[]).len(), 2);
    for figure in
        results.as_array().expect("a list").iter().filter(|figure| figure["figure"] == "delay")
    {
        let delay = figure["value"].as_f64().expect("nanoseconds");
        let name = format!("append.{}.", figure["engine"].as_str().expect("a name"));
        // The table's last step below the 99th percentile is 0.989.
        let [usual, max] = [0.989, 1.0].map(|at| crate::support::quantile(&out, &name, at));
        assert!(usual < delay && delay <= max, "{usual} {delay} {max}");
    }
    assert_eq!(files(&out, ".svg").len(), 1);
}

#[test]
fn a_time_is_estimated_once_and_only_for_the_usual_sizes() {
    for (set, estimates) in [(&[][..], 1), (&["--set", "turns=2"], 0)] {
        let folder = folder();
        let (_, output) = run(folder.path(), &[&["device-limit", "--quick"], set].concat());
        let progress = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{progress}");
        assert_eq!(progress.matches("about ").count(), estimates, "{progress}");
    }
}

/// CI relies on these tests: only `scripts/test full` runs `all`.
#[test]
fn every_experiment_is_run_by_a_test() {
    let tests = [
        include_str!("costs.rs"),
        include_str!("loads.rs"),
        include_str!("phenomena.rs"),
        include_str!("runs.rs"),
    ];
    let listing = said(&harness(&["list"]));
    let names = listing.lines().filter_map(|line| line.split(' ').next());
    let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
    assert!(names.contains(&"self-test"), "{listing}");
    for name in names {
        // As the first argument in a list, or in the text that `quick` takes.
        let forms = [format!("[{name:?}"), format!("(), {name:?}"), format!("(), \"{name} ")];
        let is_run = |test: &&str| forms.iter().any(|form| test.contains(form));
        assert!(tests.iter().any(is_run), "no test runs {name}");
    }
}

#[test]
fn the_journal_command_takes_ratios_round_by_round_and_writes_both_files() {
    if lacks_io_uring() {
        return;
    }
    let folder = folder();
    let dir = folder.path().to_str().expect("a path of ours");
    let place = format!("{dir}=here");
    let out = format!("{dir}/journal.md");
    let options = "--cells 2x16k,3x64k --variants linked,journal --rounds 2 --journal-bytes 1m \
                   --plan-max none --sustain 0.5 --seconds-max 60 --core none --quiet-wait 0";
    let mut arguments = vec!["journal", "--dir", &place, "--out", &out];
    arguments.extend(options.split(' '));
    let output = harness(&arguments);
    assert!(output.status.success(), "{}", said(&output));
    let figures = json_lines(&folder.path().join("journal.jsonl"));
    let of = |way: &str, figure: &str| -> Vec<f64> {
        let all = figures.as_array().expect("a list").iter();
        let own = all.filter(|entry| entry["engine"] == way && entry["figure"] == figure);
        own.filter_map(|entry| entry["value"].as_f64()).collect()
    };
    // Half a MiB in turns of 32 and of 192 KiB.
    assert_eq!(of("linked", "turns"), [16.0, 3.0, 16.0, 3.0]);
    for measure in ["throughput", "p50", "cpu"] {
        let [own, other] =
            ["journal", "linked"].map(|variant| of(variant, &format!("append_{measure}")));
        let ratios = of("journal", &format!("{measure}_to_linked"));
        let is_right = |at: usize| (own[at] / other[at] / ratios[at] - 1.0).abs() < 1e-3;
        assert!((0..4).all(is_right), "{measure}: {own:?} / {other:?} is not {ratios:?}");
    }
    let report = fs::read_to_string(&out).expect("a report");
    assert!(report.contains("| throughput_to_linked |") && report.contains("**here**"), "{report}");
    assert_eq!(files(folder.path(), "").len(), 2);
    let refused = said(&harness(&["journal", "--dir", &place, "--variants", "fast"]));
    assert!(refused.contains("variants must be some of linked, "), "{refused}");
}

#[test]
fn bad_input_is_named_before_anything_runs() {
    let folder = folder();
    let out = folder.path().join("out");
    let out = out.to_str().expect("a path of ours");
    let cases: [(&[&str], &str); 10] = [
        (&["nonsense"], "unknown experiment nonsense; there are: all, roll-by-size"),
        (&["roll-by-size", "--engines", "uring,fast"], "unknown engine fast; there are: uring"),
        (&["roll-by-size", "--durability", "none"], "there are: device, page-cache"),
        (&["roll-by-size", "--fs", "/no/such/folder=x"], "there is no such folder"),
        (&["roll-by-size", "--fs", "/tmp"], "want PATH=LABEL"),
        (&["roll-by-size", "--set", "records=0"], "records must be 1 to 10000000"),
        (&["roll-by-size", "--set", "sizes=0"], "no such parameter; there are, for roll-by-size"),
        (&["retention", "--set", "file_delete_delay_ms=0"], "must be 100 to 3600000 ms"),
        (&["self-test", "--engines", "kafka"], "nothing is left to run"),
        (&["roll-by-size", "--rounds", "0"], "--rounds"),
    ];
    for (arguments, expected) in cases {
        let whole = [&["run"], arguments, &["--out", out]].concat();
        let output = harness(&whole);
        assert!(!output.status.success(), "{arguments:?}");
        let text = said(&output);
        assert!(text.contains(expected), "{arguments:?}: {text}");
        assert!(!Path::new(out).exists(), "{arguments:?} left a folder");
    }
    let output = harness(&["run", "self-test", "--out", "/proc/none"]);
    assert!(said(&output).contains("cannot make the folder /proc/none"), "{}", said(&output));
    fs::create_dir(out).expect("a folder");
    fs::write(Path::new(out).join("run.json"), "{}").expect("a file");
    let output = harness(&["run", "self-test", "--out", out]);
    assert!(said(&output).contains("holds a run already; name another"), "{}", said(&output));
}

#[test]
fn a_failed_cell_leaves_the_others_and_says_why() {
    let folder = folder();
    // Batches of 2 MiB fit no segment of 1 MiB: known only when the cell is carried out.
    let arguments = ["self-test", "roll-by-size", "--quick", "--engines", "plain-file"];
    let set = ["--set", "record_size=1048576", "--set", "delays=1", "--durability", "device"];
    let (out, output) = run(folder.path(), &[&arguments[..], &set[..]].concat());
    assert_eq!(output.status.code(), Some(1));
    let state = json(&out.join("run.json"));
    assert_eq!(state["state"], "partial");
    let states: Vec<_> = state["cells"].as_array().expect("cells").iter().collect();
    assert_eq!((&states[0]["state"], &states[1]["state"]), (&"failed".into(), &"done".into()));
    let reason = states[0]["reason"].as_str().expect("a reason");
    assert!(reason.contains("raise segment_bytes"), "{reason}");
    let report = fs::read_to_string(out.join("report.md")).expect("a report");
    assert!(report.contains("**Partial:") && report.contains("raise segment_bytes"));
    assert!(!values(&json(&out.join("results.json")), "append_p50", &[]).is_empty());
}

#[test]
fn an_interrupted_run_leaves_a_readable_part() {
    let folder = folder();
    let out = folder.path().join("out");
    let program = env!("CARGO_BIN_EXE_bench-harness");
    let mut run = Command::new(program);
    run.args(["run", "self-test", "--engines", "plain-file", "--rounds", "2", "--out"]).arg(&out);
    // More than anybody waits for.
    run.args(["--set", "delays=1000", "--set", "delay_ms=1000"]).stderr(Stdio::null());
    let mut child = run.spawn().expect("the program starts");
    let until = Instant::now() + Duration::from_secs(60);
    while !out.join("noise.jsonl").exists() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(10));
    }
    kill_process(Pid::from_child(&child), Signal::INT).expect("it runs");
    let status = child.wait().expect("it ends");
    assert_eq!(status.code(), Some(1));
    let state = json(&out.join("run.json"));
    assert_eq!((&state["state"], &state["planned"]), (&"partial".into(), &2.into()));
    let cells = state["cells"].as_array().expect("cells");
    assert!(cells.iter().all(|cell| cell["state"] == "interrupted"), "{cells:?}");
    let report = fs::read_to_string(out.join("report.md")).expect("a report");
    assert!(report.contains("**Partial:"), "{report}");
    resumes_with_the_same_command_only(&out);
    // Nothing is left of the cell's data.
    let left = fs::read_dir(&out).expect("it").map(|entry| entry.expect("an entry").file_name());
    let left: Vec<_> = left.filter(|name| name.to_string_lossy().starts_with("bench-")).collect();
    assert!(left.is_empty(), "{left:?}");
}

fn resumes_with_the_same_command_only(out: &Path) {
    let out = out.to_str().expect("a path of ours");
    let output = harness(&["run", "self-test", "--resume", "--out", out]);
    assert!(said(&output).contains("wants the command of before: "), "{}", said(&output));
    let output = harness(&["run", "self-test", "--resume", "--out", "/nowhere"]);
    assert!(said(&output).contains("/nowhere"), "{}", said(&output));
}

#[test]
fn a_run_that_was_cut_short_is_completed() {
    if lacks_io_uring() {
        return;
    }
    let folder = folder();
    let arguments = ["self-test", "--quick", "--set", "delays=1"];
    let (out, output) = run(folder.path(), &arguments);
    assert!(output.status.success(), "{}", said(&output));
    let figures = |text: &str| text.lines().filter(|line| line.contains("append_p50")).count();
    let whole = fs::read_to_string(out.join("results.json")).expect("results");
    assert_eq!(figures(&whole), 2);
    // As if the second cell had been killed in its middle.
    let mut state = json(&out.join("run.json"));
    state["state"] = "running".into();
    state["cells"].as_array_mut().expect("cells").truncate(1);
    fs::write(out.join("run.json"), state.to_string()).expect("it can be written to");
    // An editor has saved the record with a byte order mark, an empty line and a damaged one.
    let record_path = out.join("self-test/record.jsonl");
    let whole_record = fs::read_to_string(&record_path).expect("lines");
    fs::write(&record_path, format!("\u{feff}\n{{\n{whole_record}")).expect("it can be written to");
    // The kill has also torn the last line of the calibration loop.
    let noise = fs::read_to_string(out.join("noise.jsonl")).expect("lines");
    fs::write(out.join("noise.jsonl"), format!("{noise}{{\"wh")).expect("it can be written to");
    let text = out.to_str().expect("a path of ours");
    let again = [&["run"], &arguments[..], &["--out", text, "--resume"]].concat();
    let output = harness(&again);
    assert!(output.status.success(), "{}", said(&output));
    assert!(said(&output).contains("record.jsonl: damaged lines are dropped: 2\n"));
    let torn = format!("noise.jsonl: damaged lines are dropped: {}\n", noise.lines().count() + 1);
    assert!(said(&output).contains(&torn), "{}", said(&output));
    assert!(!said(&output).contains("of the recorded lines"), "{}", said(&output));
    assert!(said(&output).contains("cells to run: 1;"), "{}", said(&output));
    let state = json(&out.join("run.json"));
    assert_eq!(state["state"], "complete");
    assert_eq!(state["cells"].as_array().expect("cells").len(), 2);
    let results = fs::read_to_string(out.join("results.json")).expect("results");
    assert_eq!(figures(&results), 2, "each cell once");
    let record = fs::read_to_string(&record_path).expect("lines");
    assert_eq!(record.lines().next(), whole_record.lines().next());
    let latencies = record.lines().filter(|line| line.contains("\"kind\":\"latency\"")).count();
    assert_eq!(latencies, 2, "{record}");
    let output = harness(&again);
    assert!(said(&output).contains("the run is complete"), "{}", said(&output));
}

#[test]
fn lines_that_a_run_has_lost_are_named() {
    let folder = folder();
    let arguments = ["offsets", "--quick", "--engines", "plain-file", "--durability", "page-cache"];
    let (out, output) = run(folder.path(), &arguments);
    assert!(output.status.success(), "{}", said(&output));
    assert!(!said(&output).contains("of the recorded lines"), "{}", said(&output));

    for name in ["record.jsonl", "series.jsonl"] {
        let path = out.join("offsets").join(name);
        let whole = fs::read_to_string(&path).expect("lines");
        let first_line = whole.split_inclusive('\n').next().expect("a line");
        for (rest, kept) in [("", 0), (first_line, 1)] {
            fs::write(&path, rest).expect("it can be written to");
            let told = said(&harness(&["report", text(&out)]));
            let lost = whole.lines().count() - kept;
            assert!(told.contains(&format!("lack {lost} of the recorded lines")), "{told}");
            let page = fs::read_to_string(out.join("report.md")).expect("a page");
            assert!(page.contains("Recorded lines are missing: offsets."), "{page}");
        }
        fs::write(&path, whole).expect("it can be written to");
    }
}

#[test]
fn without_java_the_column_of_kafka_is_skipped_and_said_to_be() {
    let folder = folder();
    let out = folder.path().join("out");
    let mut run = Command::new(env!("CARGO_BIN_EXE_bench-harness"));
    run.args(["run", "limits", "--engines", "kafka", "--out"]).arg(&out).env("PATH", "/nowhere");
    let output = run.output().expect("the program starts");
    assert!(!output.status.success());
    let text = said(&output);
    assert!(text.contains("kafka: this column is skipped, as there is no java"), "{text}");
    assert!(!out.exists());
}

/// With Kafka it starts five JVMs, which only `scripts/test full` has the time for.
#[test]
fn three_brokers_are_skipped_without_kafka_and_the_remedy_is_named() {
    let folder = folder();
    let (_, output) = run(folder.path(), &["cluster", "--quick"]);
    let text = said(&output);
    assert!(output.status.success() && text.contains("add --engines uring,kafka"), "{text}");
}

/// The peers of the real program are built only on request, so a script writes its figures.
#[test]
fn the_figures_of_the_program_beside_the_harness_become_the_librarys_table() {
    let folder = folder();
    let program = folder.path().join("bench-harness");
    fs::hard_link(env!("CARGO_BIN_EXE_bench-harness"), &program).expect("one file system");
    let report_of = |name: &str| {
        let out = folder.path().join(name);
        let mut command = Command::new(&program);
        command.arg("run").args(["embedded", "--quick", "--out"]).arg(&out);
        let output = command.output().expect("it starts");
        assert!(output.status.success(), "{}", said(&output));
        crate::support::whole_report(&out)
    };
    assert!(report_of("without").contains("-p bench-embedded --features peers"));

    let mut figures = Vec::new();
    for round in 0..3 {
        for (engine, rate) in [("uringlog", 4000), ("okaywal", 2000), ("raft-engine", 8000)] {
            figures.push(serde_json::json!({"experiment": "embedded", "engine": engine,
                "tier": "device", "file_system": "", "round": round, "figure": "append_rate",
                "parameters": {"writers": 64, "logs": 1, "record_size": 200}, "value": rate,
                "unit": "records/s", "better": "higher"}));
        }
    }
    let mut amplification = figures[0].clone();
    amplification["figure"] = "write_amplification".into();
    amplification["unit"] = "ratio".into();
    amplification["value"] = 2.5.into();
    figures.push(amplification);
    let script = folder.path().join("bench-embedded");
    let figures = serde_json::json!(figures);
    let text = format!("#!/bin/sh\nmkdir \"$2\"\necho '{figures}' >\"$2/results.json\"\n");
    fs::write(&script, text).expect("a file");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(&script, mode).expect("it is ours");
    // The rates are marked if the machine was paused while the script ran.
    let report = report_of("with").replace('‡', "");
    let row = "| appends of 200 B, 64 writers, 1 log | 4,000/s (writes 2.5×) | 2,000/s | \
               8,000/s | better: **2×** (2 to 2) | worse: **0.5×** (0.5 to 0.5) |";
    assert!(report.contains(row), "{report}");
    assert!(report.contains(&row.replace("| appends", "| beside busy cores, appends")), "{report}");
}

/// The broker once stayed behind, in a folder that was gone.
#[test]
fn a_kafka_that_does_not_start_in_time_leaves_no_process() {
    let folder = folder();
    let out = folder.path().join("out");
    let cache = folder.path().join("uringlog/kafka-4.3.1");
    // No Kafka at all: as many jars as `scripts/kafka` looks for, and a java that only waits.
    fs::create_dir_all(&cache).expect("a folder");
    fs::write(cache.join(".complete"), "").expect("a file");
    let java = folder.path().join("java");
    let pid = folder.path().join("java.pid");
    let broker = format!("echo $$ >{}; exec sleep 300", pid.display());
    let text = format!("#!/bin/sh\ncase \"$*\" in\n*kafka.Kafka*) {broker} ;;\nesac\necho 17\n");
    fs::write(&java, text).expect("a file");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(&java, mode).expect("it is ours");
    let mut run = Command::new(env!("CARGO_BIN_EXE_bench-harness"));
    run.args(["run", "limits", "--quick", "--engines", "kafka", "--out"]).arg(&out);
    run.env("XDG_CACHE_HOME", folder.path()).env("KAFKA_START_SECONDS", "1");
    let path = std::env::var("PATH").expect("there is a path");
    run.env("PATH", format!("{}:{path}", folder.path().display()));
    let output = run.output().expect("the program starts");
    assert_eq!(output.status.code(), Some(1), "{}", said(&output));
    let text = said(&output);
    assert!(text.contains("kafka did not start") && text.contains("within 1 s"), "{text}");
    let pid = fs::read_to_string(&pid).expect("it was started");
    assert!(!Path::new("/proc").join(pid.trim()).exists(), "it is still there");
}
