//! The commands that the status page and the log print, pasted into a shell that knows no server.

use std::fs;

use regex::Regex;

use crate::monitor::group_offsets::{json, pasted};
use crate::monitor::lag::status;
use crate::monitor::monitoring::{commit, launch};
use crate::support::process::{Broker, directory};
use crate::support::{batch, wait};

/// Waits for the pattern in the log, and returns its group.
fn logged(broker: &Broker, pattern: &str) -> String {
    let pattern = Regex::new(pattern).expect("it is valid");
    wait::for_some("the line is logged", || Some(pattern.captures(&broker.output())?[1].to_owned()))
}

#[test]
fn the_pages_commands_reach_this_server() {
    let broker = launch().set("auto.create.topics.enable=false").start();
    let mut client = broker.connect();
    let commands = &status(&broker, "")["commands"];
    pasted(commands["first_record"].as_str().expect("a command"));
    assert_eq!(client.end("greetings", 0), 1);
    pasted(&logged(&broker, "  (echo hello .*)"));
    assert_eq!(pasted(&logged(&broker, "  (uringlog consume .*)")), "hello\nhello\n");
    let page = broker.get("/");
    let (_, top) = page.split_once("<code>").expect("it has a command without JavaScript");
    assert!(pasted(top.split('<').next().expect("a first part")).contains("greetings-0"));

    client.create("t", 1, &[]);
    client.accepted("t", 0, batch::of(&["a"; 3]));
    for group in ["-b", "DIR", "it's  `a`; $HOME (x)", "run: uringlog group list", "a\nb"] {
        commit(&mut client, group, &[0]);
        assert!(pasted(commands["list_groups"].as_str().expect("a command")).contains("Empty"));
        let escaped: String = group.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let details = &status(&broker, &format!("group={escaped}"))["group"];
        assert_eq!(details["group"], group);
        pasted(details["findings"][0]["commands"][0].as_str().expect("a command"));
        assert_eq!(json(&broker, "uringlog group list"), serde_json::json!([]), "{group}");
    }
}

#[test]
fn the_logs_commands_name_this_servers_address_and_files() {
    let home = directory();
    let file = home.path().join("a server.properties");
    fs::write(&file, "num.io.threads=8\nlog.retention.hours=1\n").expect("there is room");
    let launch = launch().in_directory(&home.path().join("the server's data"));
    let broker = launch.with(&["--config", file.to_str().expect("text")]).start();
    let report = pasted(&logged(&broker, "without effect here: .*`(.*)`"));
    assert!(report.contains("num.io.threads") && report.contains("server's data"), "{report}");

    json(&broker, "uringlog config set brokers log.retention.ms=7200000");
    let broker = broker.stop().1.start();
    pasted(&logged(&broker, "is overridden by .* run: (.*)"));
    assert!(!broker.stop().1.start().stop().0.output.contains("is overridden"));
}
