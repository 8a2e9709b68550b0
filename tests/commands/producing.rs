//! `uringlog produce` and `uringlog bench`.

use crate::serving::{Serving, said};

/// The process once ended before its batches had left.
#[test]
fn what_was_produced_without_acks_is_there_when_the_command_ends() {
    let server = Serving::start();
    server.fine("topic create lines --partitions 2");
    for round in 1..=5 {
        server.feed("produce lines --acks 0 --partition 1", b"one\ntwo\n");
        assert_eq!(server.fine("consume lines"), "one\ntwo\n".repeat(round));
    }
}

#[test]
fn what_was_acknowledged_is_told_as_json_as_well() {
    let server = Serving::with_topic("t");
    let text = server.feed("produce t --json", b"one\ntwo\n");
    let told: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!((&told["records"], &told["batches"]), (&2.into(), &1.into()), "{text}");
    assert!(told["bytes"].is_u64() && told["seconds"].is_f64(), "{text}");
}

#[test]
fn lines_of_blanks_among_lines_with_keys_are_skipped() {
    let server = Serving::with_topic("t");
    server.feed("produce t -K :", b"a:one\n \t\r\nb: \n  ");
    assert_eq!(server.fine("consume t"), "one\n \n");
}

#[test]
fn every_codec_is_taken_and_read_back() {
    let server = Serving::with_topic("t");
    let mut expected = String::new();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        server.feed(&format!("produce t --codec {codec}"), codec.as_bytes());
        expected.push_str(&format!("{codec}\n"));
    }
    assert_eq!(server.fine("consume t"), expected);
}

#[test]
fn records_with_one_key_are_in_one_partition() {
    let server = Serving::start();
    server.fine("topic create t --partitions 3");
    let lines: String = (0..60).map(|number| format!("{}={number}\n", number % 6)).collect();
    server.feed("produce t -K =", lines.as_bytes());
    let records = server.json_lines("consume t");
    assert_eq!(records.len(), 60);
    let mut used = std::collections::BTreeSet::new();
    for key in 0..6 {
        let name = key.to_string();
        let own = records.iter().filter(|record| record["key"] == name);
        let own: Vec<_> =
            own.map(|record| (&record["partition"], record["value"].as_str())).collect();
        assert!(own.iter().all(|record| record.0 == own[0].0), "{own:?}");
        let values: Vec<_> = own.iter().map(|record| record.1.expect("text")).collect();
        let expected: Vec<_> = (0..10).map(|round| (key + 6 * round).to_string()).collect();
        assert_eq!(values, expected);
        used.insert(own[0].0.as_i64());
    }
    assert!(1 < used.len(), "six keys share one partition of three");
}

#[test]
fn bench_sends_and_reads_what_it_is_told() {
    let server = Serving::with_topic("t");
    let sent = server.json("bench produce t -n 500 --size 100 --batch-bytes 5000");
    assert_eq!((&sent["records"], &sent["settings"]["acks"]), (&500.into(), &(-1).into()));
    assert!(sent["latency_us"]["p99"].as_i64() > Some(0), "{sent}");
    assert!(sent["latency_us"]["p50"].as_i64() <= sent["latency_us"]["max"].as_i64(), "{sent}");
    assert_eq!(server.json("bench consume t")["records"], 500);
    let shown = server.fine("bench consume t");
    assert!(shown.starts_with("consumed 500 records, ") && shown.contains("LATENCY"), "{shown}");
}

#[test]
fn a_line_without_its_key_ends_the_run_behind_the_lines_before() {
    let server = Serving::with_topic("t");
    let input = "\u{feff}a\t1\r\n\r\nb\t\r\nno key\r\nc\t3\r\n";
    let error = said(server.command(r"produce t -Z -K \t"), input.as_bytes()).failed();
    assert!(
        error.starts_with("2 records") && error.contains("line 4: no key separator"),
        "{error}"
    );
    let error = said(server.command("produce t"), b"\xff\xfea\0\r\0\n\0").failed();
    assert!(error.contains("UTF-16"), "{error}");
    assert_eq!(server.fine("consume t --format %k=%s/%S;"), "a=1/1;b=/-1;");
}

#[test]
fn a_file_can_be_one_record() {
    let server = Serving::with_topic("t");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().display();
    let text = "\0binary\r\n".repeat(40_000);
    std::fs::write(&file, &text).expect("written");
    server.fine(&format!("produce t --whole --key k {path} {path}"));
    assert!(server.fine("consume t --format %k%s") == format!("k{text}k{text}"));
    assert!(server.say(&format!("produce t {path}")).err.contains("looks binary"));
}

/// By chance this fails once in 4^19 runs.
#[test]
fn short_runs_without_keys_spread() {
    let server = Serving::start();
    server.fine("topic create t --partitions 4");
    let has_spread = |_| {
        server.feed("produce t", b"x\n");
        let used = server.fine("consume t --format %p").into_bytes();
        used.iter().any(|partition| *partition != used[0])
    };
    assert!((0..20).any(has_spread));
}
