//! What `/status`, `top` and `group describe` say of a group, and the page's other figures.

use std::process::Command;

use serde_json::{Value, json};

use crate::monitor::monitoring::{commit, launch};
use crate::support::batch;
use crate::support::process::Broker;

const NAME: &str = "a <b>&+ 出";
const ESCAPED: &str = "a+%3Cb%3E%26%2B+%E5%87%BA";

/// The group has no members, and is 3 and 1 records behind in topic `t`.
fn lagging() -> Broker {
    let broker = launch().start();
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    client.create("other", 1, &[]);
    for partition in 0..2 {
        client.accepted("t", partition, batch::of(&["a"; 5]));
    }
    commit(&mut client, NAME, &[2, 4]);
    commit(&mut client, "done", &[5, 5]);
    broker
}

pub fn status(broker: &Broker, query: &str) -> Value {
    let response = broker.get(&format!("/status?{query}"));
    serde_json::from_str(response.split_once("\r\n\r\n").expect("a body").1).expect(&response)
}

/// Whether it succeeded, and all that it printed.
fn run(broker: &Broker, arguments: &[&str]) -> (bool, String) {
    let mut command = launch().command(arguments);
    command.env("URINGLOG_BOOTSTRAP", format!("127.0.0.1:{}", broker.port()));
    let output = command.output().expect("it starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    (output.status.success(), text)
}

#[test]
fn a_group_is_opened_with_its_cause_and_its_search_finds_its_partitions() {
    let broker = lagging();
    let status = status(&broker, &format!("group={ESCAPED}&match={ESCAPED}"));
    let group = &status["group"];
    let worst = &status["group"]["partitions"][0];
    assert_eq!([&group["cause"], &group["lag"]], [&json!("no_members"), &json!(4)]);
    assert_eq!([&worst["partition"], &worst["committed_offset"], &worst["lag"]], [0, 2, 3]);
    assert!(worst["last_commit_age_ms"].is_u64(), "{worst}");
    let problem = format!("Group {NAME} lags: no members. Nobody reads t-0 and 1 more.");
    assert_eq!(
        status["problems"].as_array().and_then(|problems| problems.last()),
        Some(&json!(problem))
    );
    assert_eq!(status["lagging"].as_array().map(Vec::len), Some(1));
    let found = status["partitions"].as_array().expect("a list");
    assert_eq!(Vec::from_iter(found.iter().map(|row| row["topic"].clone())), ["t", "t"]);
    assert!(broker.get("/readyz").starts_with("HTTP/1.1 200"));
}

#[test]
fn the_commands_name_the_cause_too() {
    let broker = lagging();
    for arguments in [["top", "--group", NAME], ["group", "describe", NAME]] {
        let (is_done, text) = run(&broker, &arguments);
        assert!(is_done && text.contains("likely cause: no members. Nobody reads t-0"), "{text}");
    }
    assert!(!run(&broker, &["group", "describe", "done"]).1.contains("cause"));
    let (is_done, text) = run(&broker, &["top", "--group", "absent"]);
    assert!(!is_done && text.contains("there is no group \"absent\""), "{text}");
}

#[test]
fn the_table_of_all_groups_is_followed_by_no_text_on_standard_output() {
    let broker = lagging();
    let address = format!("127.0.0.1:{}", broker.port());
    let output = launch().command(&["group", "describe", "-b", &address]).output().expect("built");
    let [out, err] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
    assert_eq!(out.lines().count(), 5, "{out}");
    assert!(err.contains("lags: no members"), "{err}");
}

#[test]
fn counts_disk_and_port_are_those_of_topic_list_df_and_the_listener() {
    let broker = lagging();
    let status = status(&broker, "");
    let counts = ["topic", "partition", "internal_topic", "internal_partition"];
    assert_eq!(counts.map(|name| status[format!("{name}_count")].clone()), [2, 3, 1, 2]);
    let address = status["listeners"][0]["address"].as_str().expect("an address");
    assert!(address.ends_with(&format!(":{}", broker.port())), "{address}");
    let home = launch();
    let df = Command::new("df").arg("--output=pcent").arg(home.place()).output().expect("df runs");
    let told = String::from_utf8(df.stdout).expect("text");
    let percent: u64 =
        told.trim_matches(|letter: char| !letter.is_ascii_digit()).parse().expect(&told);
    let shown = status["disk_used_percent"].as_u64().expect("a number");
    // Other tests write to the same disk meanwhile.
    assert!(shown.abs_diff(percent) <= 5, "{shown} against {percent}");
}
