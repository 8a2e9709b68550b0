//! Loads on servers as users run them: shares of a maximum, soaks, servers that stall or are
//! killed, and runs that go on afterwards.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{self, folder, json, said, whole_report};

/// Longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// One engine in one mode, on a fixed rate.
const ONE: &[&str] = &["--quick", "--engines", "plain-file", "--durability", "page-cache"];

/// A run of these into a folder, not yet started.
fn command(out: &Path, arguments: &[&str], set: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench-harness"));
    command.arg("run").args(arguments);
    for set in set {
        command.args(["--set", set]);
    }
    command.arg("--out").arg(out);
    command
}

/// Carries out a run that must succeed; returns what it said.
fn succeed(out: &Path, arguments: &[&str], set: &[&str]) -> String {
    let output = command(out, arguments, set).output().expect("it starts");
    assert!(output.status.success(), "{}", said(&output));
    said(&output)
}

/// Starts a run that the test steps into.
fn spawn(out: &Path, arguments: &[&str], set: &[&str]) -> Child {
    let mut command = command(out, arguments, set);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts")
}

/// Kills the server of a run, which must fail and name it; returns the words that do.
fn kill_server(out: &Path, mut harness: Child, server: Pid) -> String {
    kill_process(server, Signal::KILL).expect("it runs");
    assert_eq!(harness.wait().expect("it ends").code(), Some(1));
    let state = json(&out.join("run.json"));
    assert_eq!(state["state"], "partial");
    assert_eq!(state["cells"][0]["state"], "failed");
    let reason = state["cells"][0]["reason"].as_str().expect("a reason");
    let expected = format!("the server (process {}) has ended: signal: 9", server.as_raw_nonzero());
    assert!(reason.contains(&expected), "{reason}");
    expected
}

fn values(out: &Path, figure: &str, parameters: &[(&str, Value)]) -> Vec<Value> {
    support::values(&json(&out.join("results.json")), figure, parameters)
}

fn numbers(out: &Path, figure: &str, parameters: &[(&str, Value)]) -> Vec<f64> {
    values(out, figure, parameters).iter().map(|value| value.as_f64().expect("a number")).collect()
}

fn pictures(out: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(out.join("pictures")).expect("pictures");
    entries.map(|entry| entry.expect("an entry").path()).collect()
}

/// The server that a harness has started.
fn server_of(harness: &Child) -> Option<Pid> {
    let parent = format!(" {} ", harness.id());
    for entry in fs::read_dir("/proc").expect("it is mounted").flatten() {
        let read = |name: &str| fs::read_to_string(entry.path().join(name)).unwrap_or_default();
        let stat = read("stat");
        // Behind the name: the state, and the parent.
        let is_child =
            stat.rsplit_once(") ").is_some_and(|halves| halves.1[1..].starts_with(&parent));
        if is_child && read("cmdline").contains("\0serve\0") {
            return entry.file_name().to_str()?.parse().ok().and_then(Pid::from_raw);
        }
    }
    None
}

/// Waits until a file of the run holds this.
fn await_text(path: &Path, text: &str) {
    let until = Instant::now() + PATIENCE;
    while !fs::read_to_string(path).is_ok_and(|content| content.contains(text)) {
        assert!(Instant::now() < until, "{text} never came into {path:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// A run goes by the clock, so a busy machine can miss the moment to step in. The attempt then
/// gives `None`, once the run has ended, and is made again.
fn until_in_time<T>(out: &Path, mut attempt: impl FnMut() -> Option<T>) -> T {
    const ATTEMPTS_MAX: usize = 20;
    for _ in 0..ATTEMPTS_MAX {
        if let Some(outcome) = attempt() {
            return outcome;
        }
        fs::remove_dir_all(out).expect("it is ours");
    }
    panic!("the moment was missed {ATTEMPTS_MAX} times");
}

/// Starts a run, and stops its server by a signal while it has so many requests of the point with
/// this percentage. Returns the harness, the server, and when the run was started.
fn stopped_at(
    out: &Path,
    set: &[&str],
    percent: u64,
    requests: Range<u64>,
) -> (Child, Pid, Instant) {
    const REQUEST_BYTES: u64 = 10_000;
    let topic = format!("-{percent}-");
    let stored = || segment_bytes(out, &topic) / REQUEST_BYTES;
    until_in_time(out, || {
        let began = Instant::now();
        let mut harness = spawn(out, &[&["end-to-end"], ONE].concat(), set);
        await_text(&out.join("end-to-end/series.jsonl"), &format!("produce {percent} %"));
        let server = server_of(&harness);
        let until = Instant::now() + PATIENCE;
        while stored() < requests.start && harness.try_wait().expect("it is ours").is_none() {
            assert!(Instant::now() < until, "{requests:?} requests never came");
            std::thread::sleep(Duration::from_millis(10));
        }
        let is_running = harness.try_wait().expect("it is ours").is_none();
        if let Some(server) =
            server.filter(|pid| is_running && kill_process(*pid, Signal::STOP).is_ok())
        {
            if requests.contains(&stored()) {
                return Some((harness, server, began));
            }
            // It may have been ending already.
            let _ = kill_process(server, Signal::CONT);
        }
        harness.wait().expect("it ends");
        None
    })
}

/// The segment bytes of the partitions whose names hold `topic`, unless they are deleted.
fn segment_bytes(path: &Path, topic: &str) -> u64 {
    if path.extension().is_some_and(|extension| extension == "log") {
        let folder = path.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
        let counts = folder.contains(topic) && !folder.ends_with("-delete");
        return if counts { path.metadata().map_or(0, |metadata| metadata.len()) } else { 0 };
    }
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(|entry| segment_bytes(&entry.path(), topic)).sum()
}

#[test]
fn shares_of_the_maximum_are_offered_and_the_server_is_looked_at() {
    let folder = folder();
    let out = folder.path().join("out");
    let arguments = ["end-to-end", "--quick", "--durability", "page-cache"];
    succeed(&out, &arguments, &["rates=40,10000000"]);
    for load in ["produce", "fetch", "produce-to-consume"] {
        let of = |percent: u64| [("load", Value::from(load)), ("percent", percent.into())];
        let maxima = numbers(&out, "maximum_rate", &of(10)[..1]);
        let offered = numbers(&out, "offered_rate", &of(50));
        // Two engines, each with shares of its own maximum.
        assert_eq!((maxima.len(), offered.len()), (2, 2), "{load}");
        for (maximum, offered) in maxima.iter().zip(&offered) {
            assert!(0.0 < *maximum && (offered / maximum - 0.5).abs() < 1e-9, "{load}");
        }
        let at = |rate: u64| [("load", Value::from(load)), ("fixed_rate", rate.into())];
        let reached = maxima.iter().filter(|speed| 40.0 <= **speed).count();
        assert_eq!(numbers(&out, "offered_rate", &at(40)), vec![40.0; reached], "{load}");
        assert_eq!(values(&out, "rate_beyond_maximum", &at(10_000_000)).len(), 2, "{load}");
        assert_eq!(values(&out, "generator_is_bottleneck", &of(100)).len(), 2, "{load}");
        assert_eq!(values(&out, "server_cpu_seconds", &of(100)).len(), 2, "{load}");
        let memory = numbers(&out, "server_memory", &of(100));
        assert!(memory.iter().all(|bytes| (1e6..1e9).contains(bytes)), "{memory:?}");
        let latency = format!("{}_latency_p50", load.replace('-', "_"));
        assert!(numbers(&out, &latency, &of(50)).iter().all(|time| 0.0 < *time), "{load}");
    }
    let report = whole_report(&out);
    assert!(report.contains("| maximum_throughput |") && !report.contains('{'), "{report}");
    assert!(15 <= pictures(&out).len(), "{:?}", pictures(&out));
}

#[test]
fn one_factor_is_varied_and_the_schedule_is_the_parameters() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = [
        "loads=produce",
        "vary=always",
        "batch_records_sweep=1,10",
        "partitions_sweep=4",
        "rate=400",
        "percents=50",
        "varied_percents=25",
        "seconds=0.4",
        "warm_up_seconds=0.1",
        "record_bytes=100",
    ];
    succeed(&out, &[&["end-to-end"], ONE].concat(), &set);
    let of = |varied: &str| [("varied", Value::from(varied))];
    // 200 and 100 a second, for half a second.
    assert_eq!(values(&out, "scheduled_requests", &of("nothing")), [Value::from(100)]);
    assert_eq!(values(&out, "scheduled_requests", &of("batch_records")), [Value::from(50)]);
    assert_eq!(values(&out, "scheduled_requests", &of("acks")), vec![Value::from(50); 2]);
    assert_eq!(values(&out, "produce_latency_count", &of("nothing")), [Value::from(80)]);
    assert!(values(&out, "maximum_rate", &[]).is_empty(), "the rate was given");
}

#[test]
fn every_request_that_was_due_in_a_stall_pays_for_it() {
    let folder = folder();
    let out = folder.path().join("out");
    // One request under way at a time: a closed loop would see one slow request, and no more.
    let set = [
        "loads=produce",
        "rate=400",
        "percents=100",
        "seconds=2",
        "in_flight=1",
        "connections=1",
        "partitions=1",
    ];
    // At least a hundred of the 820 requests are still to come.
    let (mut harness, server, _) = stopped_at(&out, &set, 100, 100..700);
    // The stall itself.
    std::thread::sleep(Duration::from_millis(400));
    kill_process(server, Signal::CONT).expect("it runs");
    assert!(harness.wait().expect("it ends").success());
    assert_eq!(values(&out, "produce_latency_count", &[]), [Value::from(800)]);
    // Those due in the first 50 ms waited for 350 ms, and are more than one in a hundred.
    let p99 = support::quantile(&out, "produce_latency.", 0.99);
    assert!(3.5e8 <= p99, "{p99:?}");
}

#[test]
fn a_killed_server_is_named_its_points_are_kept_and_the_run_goes_on() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["loads=produce", "rate=200", "percents=10,50", "seconds=2"];
    let arguments = [&["end-to-end"], ONE].concat();
    // The point has 205 requests.
    let (harness, server, began) = stopped_at(&out, &set, 50, 60..180);
    let expected = kill_server(&out, harness, server);
    // The point before has taken two seconds of the run.
    let after_max = began.elapsed().as_secs_f64() - 2.0;
    let ten = [("percent", Value::from(10))];
    let fifty = [("percent", Value::from(50))];
    assert_eq!(values(&out, "produce_latency_p50", &ten).len(), 1);
    assert_eq!(values(&out, "produce_latency_p50", &fifty).len(), 0);
    let after = numbers(&out, "broken_off_after", &fifty);
    assert!((0.1..after_max).contains(&after[0]), "{after:?} of {after_max}");
    assert!(!values(&out, "produce_latency_until_broken_off_p50", &fifty).is_empty());
    let report = whole_report(&out);
    for part in ["**Partial:", ": produce at 50 % broke off", "| broke off |", &expected] {
        assert!(report.contains(part), "{part} is not in the report");
    }

    let other = [&set[..3], &["seconds=1"]].concat();
    let arguments = [arguments, vec!["--resume"]].concat();
    let output = command(&out, &arguments, &other).output().expect("it starts");
    assert!(said(&output).contains("--resume wants the command of before"), "{}", said(&output));
    succeed(&out, &arguments, &set);
    assert_eq!(json(&out.join("run.json"))["state"], "complete");
    assert_eq!(values(&out, "produce_latency_p50", &ten).len(), 1);
    assert_eq!(values(&out, "produce_latency_p50", &fifty).len(), 1);
    assert!(values(&out, "broken_off_after", &[]).is_empty());
    let report = whole_report(&out);
    assert!(!report.contains("broke off"));
    let output = command(&out, &arguments, &set).output().expect("it starts");
    assert!(
        said(&output).contains("the run is complete; there is nothing to go on with"),
        "{}",
        said(&output)
    );
}

/// Requests say no more than that their connection is lost.
#[test]
fn a_killed_server_is_named_whatever_was_done_with_it() {
    let folder = folder();
    let out = folder.path().join("out");
    // More than anybody waits for.
    let set = ["through=wire", "records=10000000", "cost=false"];
    let harness = spawn(&out, &[&["roll-by-size"], ONE].concat(), &set);
    let until = Instant::now() + PATIENCE;
    let has_log = |cell: fs::DirEntry| cell.path().join("server/data/segments-0-0").is_dir();
    while !fs::read_dir(&out).is_ok_and(|entries| entries.flatten().any(has_log)) {
        assert!(Instant::now() < until, "there never was a log");
        std::thread::sleep(Duration::from_millis(10));
    }
    let server = server_of(&harness).expect("it runs");
    kill_server(&out, harness, server);
}

#[test]
fn a_run_that_is_resumed_keeps_the_cells_that_are_done() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["loads=produce", "rate=100", "percents=100", "seconds=1"];
    let arguments = ["end-to-end", "--quick", "--durability", "page-cache"];
    let before = until_in_time(&out, || {
        let mut harness = spawn(&out, &arguments, &set);
        await_text(&out.join("run.json"), "\"done\"");
        // As a power failure would: nothing is written any more, and the second cell is lost.
        harness.kill().expect("it runs");
        harness.wait().expect("it ends");
        Some(values(&out, "produce_latency_p50", &[])).filter(|found| found.len() < 2)
    });
    assert_eq!(json(&out.join("run.json"))["state"], "running");
    assert_eq!(before.len(), 1);
    let arguments = [&arguments[..], &["--resume"]].concat();
    let text = succeed(&out, &arguments, &set);
    assert!(text.contains("1 cells are done already"), "{text}");
    let after = values(&out, "produce_latency_p50", &[]);
    assert_eq!((after.len(), &after[0]), (2, &before[0]));
    let left = fs::read_dir(&out).expect("it").map(|entry| entry.expect("an entry").file_name());
    let left: Vec<_> = left.filter(|name| name.to_string_lossy().starts_with("bench-")).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn the_grid_has_every_engine_at_every_point() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["batch_records=30", "partitions=1,5"];
    succeed(&out, &["grid", "--quick", "--durability", "device"], &set);
    let cases = [("produce", 1, 3), ("produce", 5, 3), ("round-trip", 1, 3), ("fetch", 5, 2)];
    for (load, partitions, engines) in cases {
        let point = [("load", Value::from(load)), ("partitions", Value::from(partitions))];
        let speeds = numbers(&out, "throughput", &point);
        assert_eq!(speeds.iter().filter(|speed| 0.0 < **speed).count(), engines, "{point:?}");
    }
}

/// The run itself checks that the floor's segments have all that it has acknowledged.
#[test]
fn every_small_load_runs_against_the_floor() {
    let folder = folder();
    let out = folder.path().join("out");
    let said = succeed(&out, &["floor", "--quick", "--engines", "uring"], &["wide_partitions=3"]);
    assert!(said.contains("÷ floor"), "{said}");
    let page = fs::read_to_string(out.join("figures.md")).expect("a page");
    assert!(
        page.contains(
            "| measurement | uringlog | a minimal broker | uringlog against a minimal broker |"
        ),
        "{page}"
    );
    for load in ["keyed", "tiny", "wide", "spread", "alone"] {
        assert_eq!(numbers(&out, "cpu_per_request", &[("load", Value::from(load))]).len(), 2);
        assert!(page.contains(&format!("| {load}, `cpu_per_request` | ")), "{page}");
    }
    // The schedule has 400 requests a second for 100 ms.
    assert_eq!(numbers(&out, "produce_count", &[("load", Value::from("spread"))]), [40.0, 40.0]);
    assert_eq!(numbers(&out, "throughput", &[]).len(), 5 * 2, "no other load runs by default");
}

#[test]
fn the_loads_for_slow_disks_run_by_name() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["shape=single,java,some,light,medium,large,bulk,myriad,fleet", "wide_partitions=3"];
    succeed(&out, &["floor", "--quick", "--engines", "uring,plain-pool"], &set);
    let counts = |load: &str| numbers(&out, "produce_count", &[("load", Value::from(load))]);
    for load in ["single", "java", "medium", "large", "bulk", "fleet"] {
        assert_eq!(counts(load).iter().filter(|count| 0.0 < **count).count(), 3, "{load}");
    }
    // A turn at a fixed rate lasts 100 ms.
    assert_eq!(counts("some"), [120.0; 3]);
    assert_eq!(counts("light"), [500.0; 3]);
    assert_eq!(counts("myriad"), [40.0; 2], "the floor takes no part");
    assert!(counts("keyed").is_empty());
    let page = fs::read_to_string(out.join("figures.md")).expect("a page");
    assert!(page.contains("| myriad, `produce_p50` | "), "{page}");
}

#[test]
fn floor_and_catch_up_start_their_servers_with_the_chosen_shards() {
    let folder = folder();
    for preset in ["floor", "catch-up"] {
        let out = folder.path().join(preset);
        let mut set = vec!["server_shards=8"];
        set.extend((preset == "floor").then_some("shape=light"));
        let arguments = until_in_time(&out, || {
            let mut harness = spawn(&out, &[preset, "--quick", "--engines", "uring"], &set);
            let mut server = None;
            while server.is_none() && harness.try_wait().expect("it is ours").is_none() {
                std::thread::sleep(Duration::from_millis(10));
                server = server_of(&harness);
            }
            let path = server.map(|pid| format!("/proc/{}/cmdline", pid.as_raw_nonzero()));
            let arguments = path.and_then(|path| fs::read_to_string(path).ok());
            assert!(harness.wait().expect("it ends").success(), "{preset}");
            arguments.filter(|arguments| !arguments.is_empty())
        });
        assert!(arguments.contains("\0uringlog.shards=8\0"), "{preset}: {arguments:?}");
    }
}

#[test]
fn servers_that_stay_up_take_every_turn_of_every_load() {
    let folder = folder();
    let out = folder.path().join("out");
    succeed(&out, &["one-host", "--quick", "--engines", "uring"], &["turns=2"]);
    // The floor takes part in the 4 kB batches.
    for (load, turns) in [
        ("large", 2),
        ("tail", 2),
        ("keyed", 4),
        ("tiny", 4),
        ("fleet", 4),
        ("paced", 2),
        ("tls", 2),
    ] {
        let costs = numbers(&out, "cpu_per_batch", &[("load", Value::from(load))]);
        assert_eq!(costs.iter().filter(|cost| 0.0 < **cost).count(), turns, "{load}");
    }
}

#[test]
fn growth_offers_the_same_load_at_every_number_of_partitions() {
    let folder = folder();
    let out = folder.path().join("out");
    succeed(&out, &["growth", "--quick", "--engines", "uring"], &["turns=2"]);
    for partitions in [10, 30] {
        // The schedule has 400 requests a second for 100 ms.
        let counts = numbers(&out, "produce_count", &[("partitions", Value::from(partitions))]);
        assert_eq!(counts, [40.0, 40.0]);
    }
    assert!(whole_report(&out).contains("](pictures/growth.svg)"));
}

#[test]
fn reads_consumes_every_batch_and_times_it_from_its_producer() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["turn_ms=50", "stored_bytes=2000000", "replay_segment_bytes=2000000"];
    succeed(&out, &["reads", "--quick", "--engines", "uring,plain-file"], &set);
    let of = |load: &str, figure| numbers(&out, figure, &[("load", Value::from(load))]);
    // 2 MB are stored in batches of 16 kB.
    assert_eq!(of("cold", "consumed_batches"), [125.0; 2]);
    assert_eq!(of("restarted", "consumed_batches"), [125.0; 2]);
    // Twelve partitions each have a share of the 491 batches of 4 kB in a segment of 2 MB.
    // Further servers read through the page cache: two without TLS, and one with it.
    assert_eq!(of("replay", "consumed_batches"), [12.0 * 40.0; 4]);
    assert_eq!(of("replay-tls", "consumed_batches"), [12.0 * 40.0; 3]);
    // A turn at the tail lasts 105 ms with its lead-in.
    assert_eq!(of("fanout", "consumed_batches"), [3.0 * 53.0; 2]);
    assert_eq!(of("wide", "consumed_batches"), [20.0 * 42.0; 2]);
    assert_eq!(of("small", "consumed_batches"), of("small", "fetch_count"));
    let mut timed = [of("fanout", "end_to_end_p50"), of("wide", "end_to_end_p50")].concat();
    timed.retain(|ns| 0.0 < *ns);
    assert_eq!(timed.len(), 4);
    assert!(whole_report(&out).contains("producer to a consumer of many partitions, p50"));
}

#[test]
fn every_turn_of_a_replay_has_a_new_server_with_a_full_page_cache() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["load=replay", "turns=2"];
    let text = succeed(&out, &["reads", "--quick", "--engines", "plain-direct"], &set);
    if text.contains("a replay has free memory") {
        assert!(whole_report(&out).contains("no memory limit could be set"));
        return crate::skip::skip("a full page cache needs a memory cgroup");
    }
    let shares = numbers(&out, "memory_used_share", &[]);
    assert!(shares.len() == 2 && shares.iter().all(|share| 0.9 < *share), "{shares:?}");
    assert_eq!(numbers(&out, "total_cpu_per_gb", &[]).len(), 2);
}

#[test]
fn warm_reads_spare_the_device_even_if_a_turn_cannot_read_all_records() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["load=warm", "stored_bytes=200000000", "turn_ms=10", "turns=3"];
    succeed(&out, &["reads", "--quick", "--engines", "uring"], &set);
    assert_eq!(numbers(&out, "read_bytes", &[]), [0.0; 3]);
}

#[test]
fn catch_up_measures_the_producer_and_the_consumers_alone_and_together() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["request_rate=500", "turn_ms=80"];
    succeed(&out, &["catch-up", "--quick", "--engines", "uring,plain-pool"], &set);
    let of = |load: &str, figure| numbers(&out, figure, &[("load", Value::from(load))]);
    let positive = |load, figure| of(load, figure).iter().filter(|value| 0.0 < **value).count();
    assert_eq!(of("producer", "produce_count"), [20.0; 2]);
    assert_eq!(of("busy", "produce_count"), [20.0; 2]);
    assert_eq!(of("both", "produce_count"), [40.0; 2]);
    assert!(of("consumers", "produce_count").is_empty());
    assert_eq!(positive("consumers", "throughput"), 2);
    assert_eq!(positive("both", "throughput"), 2);
    assert!(of("producer", "throughput").is_empty());
    let report = whole_report(&out);
    for row in ["| a lone producer, p50 |", "| a producer beside busy cores, p50 |"] {
        assert!(report.contains(row), "{report}");
    }

    // The kernel gives the major number 0 to a file system without a block device.
    let device = rustix::fs::stat(&out).expect("the run has made it").st_dev;
    let has_device = rustix::fs::major(device) != 0;
    for figure in ["device_reads", "device_read_bytes", "device_writes", "device_written_bytes"] {
        assert_eq!(positive("both", figure), if has_device { 2 } else { 0 }, "{figure}");
    }
    let device_row = "| lagging consumers and a producer, uringlog |";
    assert_eq!(report.contains(device_row), has_device, "{report}");
}

#[test]
fn cores_runs_three_loads_on_each_number_of_shards() {
    let folder = folder();
    let out = folder.path().join("out");
    let said = succeed(&out, &["cores", "--quick"], &["shards=1,2"]);
    assert!(said.contains("shards busy"), "{said}");
    for shards in [1, 2] {
        let costs = numbers(&out, "cpu_per_gb", &[("shards", Value::from(shards))]);
        assert_eq!(costs.iter().filter(|cost| 0.0 < **cost).count(), 3);
    }
}

#[test]
fn scale_offers_every_case_the_same_load() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["rate=1000", "point_ms=150", "shards=3", "partitions=20", "connections=40"];
    succeed(&out, &[&["scale"], ONE].concat(), &set);
    for case in ["base", "3 shards", "20 partitions", "40 connections", "cold readers"] {
        let counted = values(&out, "produce_latency_count", &[("case", Value::from(case))]);
        assert_eq!(counted, [Value::from(150)], "{case}");
    }
    let to_itself = numbers(&out, "p99_to_base", &[("case", Value::from("base"))]);
    assert!(to_itself == [1.0] || (to_itself.is_empty() && support::was_paused(&out)));
    assert_eq!(values(&out, "cold_fetch_latency_count", &[]), [Value::from(30)]);
}

#[test]
fn a_soak_shows_slices_and_what_retention_left() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["rate=500", "batch_records=20", "seconds=1.5"];
    succeed(&out, &[&["soak"], ONE].concat(), &set);
    // 1.7 s with the warm-up, 20 records each.
    assert_eq!(values(&out, "scheduled_requests", &[]), [Value::from(850)]);
    assert_eq!(values(&out, "unanswered_requests", &[]), [Value::from(0)]);
    assert_eq!(values(&out, "log_ends", &[]), [Value::from(vec![17_000])]);
    let starts = values(&out, "log_starts", &[]);
    let start = starts[0][0].as_u64().expect("an offset");
    // 17 MB were written, and less than 7 MiB may stay.
    assert!(9_000 < start && start < 17_000, "{start}");
    assert!(numbers(&out, "kept_bytes_at_end", &[])[0] <= 7.0 * 1_048_576.0);
    let slices = numbers(&out, "slices", &[])[0];
    // Slices of 0.2 s go on until the last answer, which is late on a busy machine.
    let took = json(&out.join("run.json"))["cells"][0]["seconds"].as_f64().expect("a time");
    assert!((1.0..=took / 0.2).contains(&slices), "{slices} in {took} s");
    for list in ["memory_by_slice", "descriptors_by_slice", "latency_p50_by_slice"] {
        let list = values(&out, list, &[]);
        let list = list[0].as_array().expect("a list");
        assert_eq!(list.len().to_string(), format!("{slices:.0}"));
        assert!(list.iter().all(|value| Some(0) < value.as_u64()), "{list:?}");
    }
    assert_eq!(pictures(&out).len(), 6, "{:?}", pictures(&out));
}

#[test]
fn a_soak_whose_server_is_killed_keeps_its_slices() {
    let folder = folder();
    let out = folder.path().join("out");
    let set = ["seconds=1000", "warm_up_seconds=0.1"];
    let harness = spawn(&out, &[&["soak"], ONE].concat(), &set);
    await_text(&out.join("soak/series.jsonl"), "\"p99\"");
    let server = server_of(&harness).expect("it runs");
    kill_server(&out, harness, server);
    let slices = values(&out, "latency_p99_by_slice", &[]);
    assert!(2 < slices[0].as_array().expect("a list").len(), "{slices:?}");
    assert!(0.0 < numbers(&out, "broken_off_after", &[])[0]);
    assert!(values(&out, "produce_to_consume_latency_p50", &[]).is_empty());
    assert!(pictures(&out).iter().any(|picture| picture.to_string_lossy().contains("soak-memory")));
    let report = whole_report(&out);
    assert!(report.contains(": the soak broke off after"), "{report}");
}

#[test]
fn every_load_does_what_its_name_says() {
    let folder = folder();
    let run = |engine: &str, load: &str| {
        let out = folder.path().join(engine);
        let set = ["memory_cap=134217728", "keyed_rates=100000", load];
        let text = succeed(&out, &["loads", "--quick", "--engines", engine], &set);
        (out, text)
    };
    let (out, text) = run("plain-direct", "load=all");
    let check = |figure: &str, load: &str, range: Range<f64>| {
        let found = numbers(&out, figure, &[("load", load.into())]);
        assert!(found.len() == 1 && range.contains(&found[0]), "{figure} of {load}: {found:?}");
    };
    check("throughput", "keyed", 1.0..1e12);
    let cores = std::thread::available_parallelism().expect("there are some").get();
    check("shards", "keyed-all-shards", if cores == 1 { 1.0..9.0 } else { 2.0..9.0 });
    if numbers(&out, "capped", &[]) == [1.0] {
        check("memory_with_cache", "keyed", 1e6..1.4e8);
    } else {
        crate::skip::skip("the check of memory needs a memory cgroup");
    }
    // A quick run doesn't build librdkafka, and says so.
    if text.contains("missing: librdkafka's performance example") {
        return crate::skip::skip("the loads of librdkafka need scripts/dev/rdkafka-performance");
    }
    for load in ["large", "tail-1", "tail-3", "retention"] {
        check("throughput", load, 1.0..1e12);
    }
    check("deleted_bytes", "retention", 1000.0..1e10);
    check("produce_count", "backlog", 1.0..1e6);
    // It is measured on ext4 and XFS.
    if let [direct] = numbers(&out, "uncached_share", &[])[..] {
        check("read_bytes", "backlog", 15e6..1e9);
        let buffered = numbers(&run("plain-pool", "load=large").0, "uncached_share", &[])[0];
        assert!(buffered < 0.5 && 0.5 < direct, "{buffered}, {direct}");
    }
}
