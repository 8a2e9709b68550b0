//! `produce` with records that the next retention check would delete.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use uringlog::shard::now;

use crate::backup::wait_until;
use crate::serving::{Said, Serving, said};

const DAY_MS: i64 = 86_400_000;
const QUICK: [&str; 4] =
    ["--set", "log.retention.check.interval.ms=20", "--set", "log.initial.task.delay.ms=0"];

/// Rows of the columns `k,t`: for each part a number of rows, their key and their age in days.
fn rows(parts: &[(usize, &str, i64)]) -> String {
    let part = |(count, key, days): &(usize, &str, i64)| {
        format!("{key},{}\n", now().0 - days * DAY_MS).repeat(*count)
    };
    parts.iter().map(part).collect()
}

fn line(topic: &str, options: &str) -> String {
    format!("produce {topic} --columns k,t --key-field k --time-field t --time-format ms {options}")
}

fn load(server: &Serving, topic: &str, options: &str, parts: &[(usize, &str, i64)]) -> Said {
    said(server.command(&line(topic, options)), rows(parts).as_bytes())
}

fn count(server: &Serving, topic: &str) -> usize {
    server.fine(&format!("consume {topic}")).lines().count()
}

fn keeps_all(server: &Serving, topic: &str) -> bool {
    server.fine(&format!("config describe topic/{topic}")).contains("retention.ms")
}

#[test]
fn an_accepted_load_outlasts_the_next_check() {
    let server = Serving::with_options(&QUICK);
    let small = "--batch-bytes 200";
    let cases = [
        ("live", "", small, &[(1, "a", 0), (50, "a", 30)][..]),
        ("one-batch", "", "", &[(50, "a", 30), (1, "a", 0)]),
        ("keyless", "--partitions 4", small, &[(1, "", 0), (50, "", 30)]),
        ("endless", "-c retention.ms=-1", "", &[(50, "a", 30), (1, "a", 30)]),
        ("compacted", "-c cleanup.policy=compact", "", &[(50, "a", 30), (1, "a", 30)]),
        ("stamped", "-c message.timestamp.type=LogAppendTime", "", &[(50, "a", 30), (1, "a", 30)]),
    ];
    for (topic, configs, options, parts) in cases {
        server.fine(&format!("topic create {topic} {configs}"));
        let loaded = load(&server, topic, options, parts);
        assert!(loaded.code == Some(0) && !loaded.err.contains("retention"), "{loaded:?}");
    }
    // The partition with a current record takes the old records of a later load.
    load(&server, "keyless", small, &[(9, "", 30)]).fine();

    let created = load(&server, "new", small, &[(50, "a", 30), (1, "a", 0)]);
    assert!(created.code == Some(0) && created.err.contains("has retention.ms=-1"), "{created:?}");
    load(&server, "recent", "", &[(2, "a", 30), (9, "a", 0)]).fine();
    assert_eq!(["new", "recent"].map(|topic| keeps_all(&server, topic)), [true, false]);

    server.fine("topic create insisted");
    let insisted = load(&server, "insisted", "--allow-expired", &[(2, "a", 30)]);
    assert!(insisted.code == Some(0) && insisted.err.contains("would delete 2 of"), "{insisted:?}");
    wait_until("retention", || server.is_emptied("insisted"));
    let topics = ["live", "one-batch", "endless", "stamped", "new", "keyless", "recent"];
    assert_eq!(topics.map(|topic| count(&server, topic)), [51, 51, 51, 51, 51, 60, 11]);
}

#[test]
fn a_load_that_would_be_deleted_is_refused_with_a_remedy_that_works() {
    let server = Serving::start();
    server.fine("topic create t --partitions 2");
    // The keys `a` and `d` go to different partitions.
    for (options, parts) in [
        ("", &[(1, "a", 30)][..]),
        ("--skip-invalid", &[(2, "", 30)]),
        ("--batch-bytes 200", &[(50, "a", 30), (50, "a", 0)]),
        ("", &[(50, "a", 0), (50, "d", 30)]),
        ("--skip-records 1", &[(1, "a", 0), (2, "a", 30)]),
    ] {
        let error = load(&server, "t", options, parts).failed();
        assert!(error.contains("nothing was stored; add --allow-expired"), "{error}");
    }
    assert_eq!(count(&server, "t"), 0);

    let few = load(&server, "t", "", &[(2, "d", 30), (9, "a", 0)]);
    assert!(few.code == Some(0) && few.err.contains("would delete 2 of 11"), "{few:?}");
    let error = load(&server, "t", "", &[(3, "d", 30)]).failed();
    server.fine(error.trim_end().rsplit_once(": uringlog ").expect("a command").1);
    load(&server, "t", "", &[(3, "d", 30)]).fine();
}

#[test]
fn a_stream_that_turns_old_is_refused_where_it_can_be_continued_or_changes_its_new_topic() {
    let server = Serving::with_options(&["--set", "num.partitions=2"]);
    server.fine("topic create t");
    let stream = |topic: &str| {
        let mut command = server.command(&line(topic, ""));
        let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("runs");
        let mut input = child.stdin.take().expect("piped");
        input.write_all(rows(&[(3, "a", 0)]).as_bytes()).expect("written");
        let is_stored = || server.say(&format!("consume {topic}")).out.lines().count() == 3;
        wait_until("the current records", is_stored);
        input.write_all(rows(&[(20, "d", 30)]).as_bytes()).expect("written");
        drop(input);
        let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
        let told: String = lines.map_while(Result::ok).collect();
        (child.wait().expect("it ends").success(), told)
    };
    let (is_success, told) = stream("t");
    assert!(!is_success && told.contains("this run has stored 3 records"), "{told}");
    assert!(told.contains("--skip-records 3") && count(&server, "t") == 3, "{told}");
    let (is_success, told) = stream("new");
    assert!(is_success && keeps_all(&server, "new"), "{told}");
}

#[test]
fn a_fast_pipe_is_judged_as_a_whole() {
    let server = Serving::start();
    server.fine("topic create t");
    // The load fills three chunks, and the first alone would be refused. It is no larger, since a
    // pipe's read-ahead also ends with time.
    let key = "k".repeat(1_000);
    for topic in ["t", "new"] {
        let loaded = load(&server, topic, "--batch-bytes 20000", &[(20, &key, 30), (280, &key, 0)]);
        assert!(loaded.code == Some(0) && loaded.err.contains("20 of 300"), "{loaded:?}");
        assert!(!keeps_all(&server, topic));
    }
}

#[test]
fn a_load_that_fails_before_its_first_record_creates_no_topic() {
    let server = Serving::start();
    let load = |options: &str, input: &[u8]| {
        said(server.command(&format!("produce new --time-field t {options}")), input)
    };
    for (input, cause) in [
        (&b"1,2020-01-01\n2,2020-01-02\n"[..], "the header is ambiguous"),
        (b"k,time\na,2020-01-01\n", "no field \"t\""),
        (b"k,t\na,soon\nb,2020-01-01\n", "line 2: \"soon\" is not a valid time"),
        (b"k,t\na,2020-01-01\n\xe4,2020-01-01\n", "not UTF-8"),
    ] {
        let error = load("", input).failed();
        assert!(error.contains(cause) && !server.fine("topic list").contains("new"), "{error}");
    }
    load("--skip-records 1", b"k,t\na,soon\nb,2020-01-01\n").fine();
    assert!(keeps_all(&server, "new"));
}

#[test]
fn a_producer_needs_no_right_on_configs() {
    let class = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let mut options = vec!["--set", class, "--set", "allow.everyone.if.no.acl.found=true"];
    options.extend(QUICK);
    let server = Serving::with_options(&options);
    server.fine("topic create app-endless -c retention.ms=-1");
    server.fine("topic create app-short -c retention.ms=3600000");
    let rights = "--operation write --operation create --operation read";
    server.fine(&format!(
        "acl add --allow-principal User:ANONYMOUS -t app- --pattern prefixed {rights}"
    ));
    server.say("config describe topic/app-short").failed();

    load(&server, "app-endless", "", &[(2, "a", 30)]).fine();
    assert!(load(&server, "app-short", "", &[(2, "a", 1)]).failed().contains("--allow-expired"));
    assert!(load(&server, "app-new", "", &[(2, "a", 30)]).err.contains("has retention.ms=-1"));
    load(&server, "app-short", "--allow-expired", &[(2, "a", 1)]).fine();
    wait_until("retention", || server.is_emptied("app-short"));
    assert_eq!(count(&server, "app-new"), 2);
}

#[test]
fn an_old_load_creates_no_topic_where_that_is_off_and_a_hold_keeps_recent_records() {
    let hold = "uringlog.retention.groups=archiver:held";
    let server =
        Serving::with_options(&["--set", "auto.create.topics.enable=false", "--set", hold]);
    server.fine("topic create held -c retention.ms=1000");
    load(&server, "held", "", &[(2, "a", 1)]).fine();
    load(&server, "missing", "", &[(2, "a", 30)]).failed();
    assert!(!server.fine("topic list").contains("missing"));
}
