//! What `uringlog top` and the log show of a server.

use serde_json::{Value, json};

use crate::monitor::monitoring::{commit, launch};
use crate::support::process::{Broker, http_get};
use crate::support::{batch, wait};

const ODD: &str = "g\n\u{1b}[2J";
const TOKEN: [&str; 2] = ["env", "URINGLOG_HTTP_TOKEN=s3cret"];

/// Partition 0 is large and idle; a group is one record behind there.
fn locked_broker() -> Broker {
    let broker = launch().wrapped(TOKEN).start();
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    client.accepted("t", 0, batch::large(0, 900_000));
    commit(&mut client, ODD, &[0]);
    broker
}

/// All that `top` prints while partition 1 is written to.
fn top(broker: &Broker, wrapper: &[&str], options: &str) -> String {
    let mut command = launch().wrapped(wrapper).command(&["top"]);
    command.args(options.split_whitespace());
    command.env("URINGLOG_BOOTSTRAP", format!("127.0.0.1:{}", broker.port()));
    let running = std::thread::spawn(move || command.output().expect("it starts"));
    let mut client = broker.connect();
    wait::until("top ends", || {
        client.accepted("t", 1, batch::of(&["a"]));
        running.is_finished()
    });
    let output = running.join().expect("it has ended");
    String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
}

#[test]
fn top_shows_rates_sizes_and_lag_with_the_http_port_and_without() {
    let broker = locked_broker();
    for (wrapper, has_port) in [(&TOKEN[..], true), (&[], false)] {
        let status = wait::for_some("a second with writes", || {
            let text = top(&broker, wrapper, "--json --limit 1");
            let status: Value = serde_json::from_str(&text).expect(&text);
            (Some(1.5) < status["records_in_per_second"].as_f64()).then_some(status)
        });
        assert_eq!([&status["partitions"][0]["partition"], &status["groups"][0]["lag"]], [1, 1]);
        assert_eq!(status["partitions_omitted"], 2);
        assert_eq!(status["stages"][0]["p99_us"].is_u64(), has_port, "{status}");
        let text = top(&broker, wrapper, "--sort size --limit 1");
        assert!(text.contains("\nt-0 ") && text.contains(" 900.1 kB "), "{text}");
        assert!(text.contains(r"g\n\u{1b}[2J") && !text.contains('\x1b'), "{text}");
        assert_eq!(text.contains("--http-token-file"), !has_port, "{text}");
    }
    let at = |port| format!("--http http://127.0.0.1:{port}/");
    assert!(top(&broker, &["env", "URINGLOG_HTTP_TOKEN=x"], &at(broker.http)).contains("is wrong"));
    assert!(top(&broker, &[], &at(broker.port())).contains("no /status"));
}

#[test]
fn top_obeys_its_keys_and_gives_the_terminal_back() {
    let typist = [TOKEN[0], TOKEN[1], "python3", "-c", include_str!("../support/top_typist.py")];
    assert_eq!(top(&locked_broker(), &typist, ""), "as it was\n");
}

#[test]
fn the_status_is_filtered_by_name_and_refuses_what_it_does_not_know() {
    let broker = locked_broker();
    let get = |path: &str| http_get(broker.http, path, "Authorization: Bearer s3cret\r\n");
    let response = get("/status?match=T%2D0");
    assert!(
        response.contains("\"partition\":0") && !response.contains("\"partition\":1"),
        "{response}"
    );
    for query in ["limit=1001", "limit=-1", "sort=name", "x"] {
        assert!(get(&format!("/status?{query}")).starts_with("HTTP/1.1 400"), "{query}");
    }
}

#[test]
fn a_log_in_json_holds_nothing_else_from_start_to_refusal() {
    let home = launch();
    let launch = home.clone().in_directory(&home.place().join(ODD));
    let launch = launch.with(&["--log-format", "json", "-vv"]);
    let log = launch.start().stop().0.output + &launch.set("no.such=1").set("nor=1").refusal();
    let events = Vec::from_iter(log.lines().map(|line| line.parse::<Value>().expect(line)));
    assert!(
        events.iter().all(|event| event["time"].as_str().is_some_and(|time| time.ends_with('Z')))
    );
    assert!(events[0]["message"].as_str().is_some_and(|message| message.contains(ODD)), "{log}");
    assert!(events.iter().any(|event| event["signal"] == json!(15)), "{log}");
    assert_eq!(events[events.len() - 1]["level"], "ERROR");
}

#[test]
fn priorities_are_for_the_stream_that_systemd_names() {
    for (stream, start) in [("$(stat -Lc %d:%i /dev/stderr)", "<3>"), ("1:1", "uringlog: ")] {
        let script = format!("export JOURNAL_STREAM={stream}; exec \"$@\"");
        let log = launch().wrapped(["sh", "-c", &script, "sh"]).set("no.such=1").refusal();
        assert!(log.starts_with(start), "{log}");
    }
}
