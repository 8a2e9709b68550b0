//! `produce` with JSON and CSV, with bad lines and without its server; `consume` by event time.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use crate::serving::{self, PROGRAM, Serving, said};

/// With a topic `t` that keeps old records.
fn server(options: &str) -> Serving {
    let server = Serving::start();
    server.fine(&format!("topic create t --config retention.ms=-1 {options}"));
    server
}

#[test]
fn every_format_gives_keys_and_times() {
    let server = server("");
    let folder = tempfile::tempdir().expect("a folder");
    for (name, text) in [
        ("a.csv", "\u{feff}Id;ts\r\na;2024-05-01 12:00\r\n"),
        ("a.txt", "ts\tid\n1714564800\ta"),
        ("a.log", "\n{\"id\":\"a\",\"ts\":1714564800000}\n"),
        ("a.json", "[\n {\"id\":\"a\",\n  \"ts\":\"2024-05-01T14:00:00+02:00\"}\n]"),
        ("a.ndjson", "{\n \"id\":\"a\",\n \"ts\":1714564800\n}\n"),
    ] {
        let path = folder.path().join(name);
        std::fs::write(&path, text).expect("written");
        server.fine(&format!("produce t --key-field id --time-field ts {}", path.display()));
    }
    assert_eq!(server.fine("consume t --format %k@%T;"), "a@1714564800000;".repeat(5));
    server.feed("produce t --input-format csv --separator :", b"a:b\n1,5:2\n");
    assert_eq!(server.fine("consume t --from 5"), "{\"a\":\"1,5\",\"b\":\"2\"}\n");
    let error = server.say("produce t --key-field id -K ,").failed();
    assert!(error.contains("--key-separator is for plain lines"), "{error}");
}

#[test]
fn a_file_is_not_taken_for_what_it_is_not() {
    let server = server("");
    let folder = tempfile::tempdir().expect("a folder");
    let send = |name: &str, bytes: &[u8], options: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, bytes).expect("written");
        server.say(&format!("produce t {} {options}", path.display()))
    };
    let error = send("a.gz", b"\x1f\x8b\x08\0\n", "").failed();
    assert!(error.contains("compressed with gzip"), "{error}");
    let cut = send("a.ndjson", b"{\"k\":1,\n{\"k\":2}\n", "--key-field k --skip-invalid");
    assert!(cut.err.contains("line 1 is skipped"), "{cut:?}");
    assert_eq!(server.fine("consume t"), "{\"k\":2}\n");
    for (options, is_hinted) in [("-K ,", true), ("--format lines", false), ("--csv", false)] {
        let sent = send("a.csv", b"k,v\n1,2\n", options);
        assert_eq!((sent.code, sent.err.contains("its header too")), (Some(0), is_hinted));
    }
}

#[test]
fn times_select_records_that_are_out_of_order() {
    let server = server("");
    let line = "produce t --key-field t --time-field t --time-format ms";
    server.feed(line, b"t\n2\n7\n1\n5\n");
    server.feed(&format!("{line} --codec zstd"), b"t\n3\n9\n4\n6\n");
    let keys = |rest: &str| server.fine(&format!("consume t --format %k {rest}"));
    assert_eq!(keys("--from @5"), "7596");
    assert_eq!(keys("--from @4 --until @7"), "546");
    assert_eq!(keys("--from @8"), "9");
    assert_eq!(keys("--from -3 --until @5"), "134");
}

#[test]
fn the_last_records_are_counted_over_partitions() {
    let server = server("--partitions 3");
    let line = "produce t --key-field t --time-field t --time-format ms -p";
    server.feed(&format!("{line} 0"), b"t\n1\n2\n6\n8\n");
    server.feed(&format!("{line} 1"), b"t\n3\n4\n5\n7\n");
    let keys = |rest: &str| {
        let mut keys = server.fine(&format!("consume t --format %k {rest}")).into_bytes();
        keys.sort_unstable();
        String::from_utf8(keys).expect("digits")
    };
    assert_eq!(keys("--from -5"), "45678");
    assert_eq!(keys("--from=-1"), "8");
    assert_eq!(keys("-o -3 -p 0"), "268");
    assert_eq!(keys("--from -2 --until 2"), "34");
    assert_eq!(keys("--from -99"), "12345678");
    assert!(server.say("consume t --from -1 --group g").failed().contains("leave out --group"));
}

#[test]
fn times_that_are_probably_mistakes_get_a_hint() {
    let server = server("");
    server.feed("produce t --time-field t", b"t\n2024-05-01\n2024-05-03\n");
    for (rest, hint) in [
        ("--from @1714564800", "looks like seconds, but @ takes milliseconds"),
        ("--from 1m --until 1h", "so swap them"),
        ("--from 2999-01-01", "is in the future"),
        ("--from 1714564800", "for the time 2024-05-01T12:00:00.000Z write @1714564800000"),
        ("--until 1714564800000", "a bare number is an offset"),
        ("--from 1h", "the first is of 2024-05-01T00:00:00.000Z, the newest of 2024-05-03"),
    ] {
        let error = server.say(&format!("consume t {rest}")).err;
        assert!(error.contains(hint), "{rest}: {error}");
    }
    assert_eq!(server.say("consume t --from 2024-05-02 --until now").err, "");
}

#[test]
fn times_that_the_topic_will_not_keep_are_told() {
    let server = Serving::with_topic("t");
    let line = "produce t --time-field t";
    let error = said(server.command(line), b"t\n\n2999-01-01\n").failed();
    assert!(error.contains("line 3: the time 2999") && error.contains("after.max.ms="), "{error}");
    server.fine("topic create u --config message.timestamp.type=LogAppendTime");
    let replaced = said(server.command("produce u --time-field t"), b"t\n2999-01-01\n");
    assert!(replaced.code == Some(0) && replaced.err.contains("LogAppendTime"), "{replaced:?}");
}

#[test]
fn a_bad_line_ends_the_run_or_is_skipped() {
    let server = server("--config max.message.bytes=200");
    let input = format!("{{\"k\":1}}\n{{\"k\":\n{{\"k\":\"{}\"}}\n{{\"k\":4}}\n", "x".repeat(200));
    let run = |line: &str| said(server.command(line), input.as_bytes());
    let error = run("produce t --key-field k").failed();
    assert!(error.contains("\n1 record") && error.contains("line 2: invalid JSON"), "{error}");
    let skipped = run("produce t --key-field k --skip-invalid");
    assert!(skipped.err.contains("line 3 is skipped: the record needs"), "{skipped:?}");
    assert!(skipped.code == Some(0) && skipped.err.contains("; 2 skipped"), "{skipped:?}");
    assert_eq!(server.fine("consume t --format %k"), "114");
    assert!(run("produce t --skip-invalid --json").fine().contains("\"skipped\": 1"));
    assert_eq!(server.fine("consume t --from 3"), "{\"k\":1}\n{\"k\":\n{\"k\":4}\n");
}

#[test]
fn a_row_without_a_key_is_named_where_the_topic_is_compacted() {
    let server = server("--config cleanup.policy=compact");
    let run = |line: &str| said(server.command(line), b"k,v\na,1\n,2\nb,3\n");
    let error = run("produce t --key-field k").failed();
    assert!(error.contains("line 3: the record has no key"), "{error}");
    run("produce t --key-field k --skip-invalid").fine();
    assert_eq!(server.fine("consume t --format %k"), "aab");
}

#[test]
fn a_stream_waits_for_its_server_at_the_start_and_after_a_kill() {
    let reserved = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = reserved.local_addr().expect("it is bound").to_string();
    drop(reserved);
    let error = said(serving::command("produce t --wait 0", &address), b"").failed();
    assert!(error.contains("waiting for the server: no success"), "{error}");

    let data = tempfile::tempdir().expect("a folder");
    let start = || {
        let mut serve = Command::new(PROGRAM);
        serve.args(["serve", "--listen", &address, "--dir"]).arg(data.path());
        Serving::spawn(serve, tempfile::tempdir().expect("a folder"))
    };
    let mut produce = serving::command("produce t --key-field k --wait forever", &address);
    let mut child = produce.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("built");
    let mut input = child.stdin.take().expect("it is piped");
    let mut told = BufReader::new(child.stderr.take().expect("it is piped")).lines();
    let mut await_text = |text: &str| assert!(told.any(|line| line.expect("text").contains(text)));
    input.write_all(b"k,v\n1,a\n").expect("it reads");
    await_text("waiting for the server");
    let server = start();
    await_text("the server is back");
    assert_eq!(server.fine("consume t --follow -n 1 --format %k"), "1");
    drop(server);
    input.write_all(b"2,b\n").expect("it reads");
    await_text("waiting for the server");
    let server = start();
    drop(input);
    assert!(child.wait().expect("it ends").success());
    assert_eq!(server.fine("consume t --format %k"), "12");
}

/// The address belongs to a listener that never responds.
fn dry_run(options: &str, input: &[u8]) -> serving::Said {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("it is bound").to_string();
    said(serving::command(&format!("produce t --dry-run {options}"), &address), input)
}

#[test]
fn a_dry_run_shows_records_without_a_broker() {
    let row = "2024-05-01T12:00:00.000Z\ta\t{\"k\":\"a\",\"t\":\"1714564800\"}\n";
    for (options, input, shown) in [
        ("--key-field k --time-field t", &b"Title\nk;t\na;1714564800\n"[..], row),
        ("--key-field k --time-field t --columns k,t", b"a,1714564800", row),
        ("--format json --key k", b"[{\n}]", "(now)\tk\t{\\n}\n"),
        ("-K : -Z", b"a:\n:\x1b\xff\n", "(now)\ta\t(null)\n(now)\t(null)\t\\u{1b}\\xff\n"),
        ("--whole", b"a\nb", "(now)\t(null)\ta\\nb\n"),
        ("--json", b"a", "{\"key\":null,\"timestamp\":null,\"value\":\"a\"}\n"),
    ] {
        assert_eq!(dry_run(options, input).fine(), shown, "{options}");
    }
    assert_eq!(dry_run("", &b"a\n".repeat(50)).fine().lines().count(), 10);
}

#[test]
fn the_reading_and_likely_mistakes_are_told() {
    for (options, input, code, told) in [
        ("--csv", "a;b\n1;2", 0, "as CSV, separator semicolon, quoting double, header on line 1"),
        ("--csv", "a;b\n1;2\n3", 1, "--skip-invalid skips the record"),
        ("--csv", "1;2\n3;4", 1, "--header-row none"),
        ("", "[\n{}\n]\n", 0, "--input-format json"),
        ("hello", "", 1, "echo hello | uringlog produce t"),
        ("--ndjson --quoting none", "", 1, "--quoting is for --input-format csv"),
    ] {
        let run = dry_run(options, input.as_bytes());
        assert!(run.code == Some(code) && run.err.contains(told), "{run:?}");
    }
}
