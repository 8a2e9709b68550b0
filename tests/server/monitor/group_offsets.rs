//! Committed offsets beyond a log's end, wherever they show, and the lags of many groups.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::api::commits::coordinated;
use crate::monitor::limits::problems;
use crate::monitor::monitoring::{commit, commit_at_once, launch};
use crate::support::process::{Broker, Launch};
use crate::support::{batch, files, wait};

const BEYOND: &str = "beyond the log's end";
const METRIC: &str = "committed_offsets_beyond_end";

/// Topic `t` has two partitions of three records.
fn filled(launch: &Launch) -> Broker {
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    for partition in 0..2 {
        client.accepted("t", partition, batch::of(&["a"; 3]));
    }
    broker
}

/// Runs a line as an operator's shell would, with these variables.
fn run_in_shell(line: &str, variables: &[(&str, String)]) -> Output {
    let program = Path::new(env!("CARGO_BIN_EXE_uringlog"));
    let mut command = Command::new("/bin/bash");
    command.args(["-c", line]).env("PATH", program.parent().expect("a folder"));
    command.env_remove("URINGLOG_BOOTSTRAP").envs(variables.iter().cloned());
    let output = command.output().expect("there is a bash");
    assert!(output.status.success(), "{line}: {output:?}");
    output
}

fn shell(broker: &Broker, line: &str) -> Output {
    run_in_shell(line, &[("URINGLOG_BOOTSTRAP", format!("127.0.0.1:{}", broker.port()))])
}

/// Runs a line in a shell that knows no server, and returns what it prints.
pub fn pasted(line: &str) -> String {
    String::from_utf8(run_in_shell(line, &[]).stdout).expect("text")
}

pub fn said(broker: &Broker, line: &str) -> String {
    String::from_utf8(shell(broker, line).stdout).expect("text")
}

pub fn json(broker: &Broker, line: &str) -> Value {
    serde_json::from_str(&said(broker, &format!("{line} --json"))).expect("JSON")
}

/// The notes of `verify` about offsets.
fn verified(launch: &Launch) -> Vec<String> {
    let output = launch.command(&["verify"]).arg(launch.place()).output().expect("it starts");
    let text = String::from_utf8(output.stdout).expect("text");
    assert!(!text.contains("unchecked"), "{text}");
    let found =
        Vec::from_iter(text.lines().filter(|line| line.contains(BEYOND)).map(str::to_owned));
    assert!(found.iter().all(|line| line.starts_with("note ")), "{text}");
    found
}

#[test]
fn an_offset_beyond_the_end_shows_everywhere_with_a_command_that_resets_it() {
    let launch = launch();
    let broker = filled(&launch);
    let mut client = broker.connect();
    let names = ["plain", "-x", "it's  $HOME \"出\" \\ !*", "a\n'b\u{1b}[2J\u{202e}"];
    for (count, group) in (1..).zip(names) {
        commit(&mut client, group, &[3, 4]);
        let described = json(&broker, "uringlog group describe");
        let flagged = |list: &Value| {
            let all = list.as_array().expect("a list").iter();
            Vec::from_iter(all.filter(|row| row["beyond_end"] == true).cloned())
        };
        let [found] = &flagged(&described)[..] else { panic!("{described}") };
        let [partition] = &flagged(&found["partitions"])[..] else { panic!("{described}") };
        assert_eq!([&found["group"], &partition["partition"]], [&json!(group), &json!(1)]);
        assert_eq!(flagged(&json(&broker, "uringlog group list")).len(), 1);

        let command = partition["reset_command"].as_str().expect("a command");
        let list = shell(&broker, "uringlog group list");
        assert_eq!(String::from_utf8_lossy(&list.stdout).matches("beyond-end").count(), 1);
        // It reads the whole indexes of a running server, which takes a while.
        let verify = (count == names.len()).then(|| verified(&launch).concat());
        let texts = [
            String::from_utf8(list.stderr).expect("text"),
            said(&broker, "uringlog group describe"),
        ];
        for text in texts.into_iter().chain(verify) {
            assert!(text.trim_end().ends_with(command) && !text.contains('\x1b'), "{text}");
        }
        assert_eq!(broker.gauge(METRIC), 1);
        let problem = problems(&broker, BEYOND).concat();
        let (_, command) = problem.split_once(" run: ").expect("it ends with the command");
        assert!(!problem.contains('\x1b'), "{problem}");
        wait::until("it is logged", || broker.output().contains(&format!("{command}\n")));
        assert_eq!(broker.output().matches(BEYOND).count(), count);

        pasted(command);
        assert_eq!(broker.gauge(METRIC), 0);
    }
    assert_eq!(json(&broker, "uringlog group describe plain")[0]["lag"], 0);
    broker.stop();
    assert_eq!(verified(&launch), [""; 0]);
}

#[test]
fn a_start_tells_of_an_offset_that_the_log_and_the_group_have_passed_since() {
    let launch = launch();
    let broker = filled(&launch);
    for group in ["idle", "quick"] {
        commit(&mut broker.connect(), group, &[5, 3]);
    }
    broker.stop();
    assert_eq!(verified(&launch).len(), 2);

    let broker = launch.start();
    let mut client = broker.connect();
    client.accepted("t", 0, batch::of(&["b"; 7]));
    commit(&mut client, "quick", &[10, 3]);
    let options = format!("--topic t:0 --to-offset 3 --execute -b 127.0.0.1:{}", broker.port());
    let command = |group| format!("uringlog group reset {group} {options}");
    let is_logged = |group| broker.output().contains(&command(group));
    wait::until("it is logged unasked", || is_logged("idle") && is_logged("quick"));
    let found = problems(&broker, BEYOND);
    assert!(found.len() == 1 && found[0].ends_with(&command("idle")), "{found:?}");
    pasted(&command("idle"));
    assert_eq!(json(&broker, "uringlog group describe idle")[0]["lag"], 7);
    assert_eq!(broker.gauge(METRIC), 0);
}

#[test]
fn verify_counts_what_only_the_journals_have() {
    let launch = launch().journal(true).set("uringlog.sync.interval.ms=0");
    let broker = filled(&launch);
    let mut client = broker.connect();
    ["a", "b"].iter().for_each(|group| commit(&mut client, group, &[9, 0]));
    broker.await_written();
    let lengths = files::logs(launch.place());
    client.accepted("t", 0, batch::of(&["b"; 4]));
    commit(&mut client, "a", &[7, 3]);
    commit(&mut client, "b", &[7, 4]);
    broker.kill();
    for (log, length) in lengths {
        let file = File::options().write(true).open(launch.place().join(log));
        file.and_then(|file| file.set_len(length)).expect("it is ours");
    }
    let found = verified(&launch);
    assert!(found.len() == 1 && found[0].contains("b --topic t:1 --to-offset 3"), "{found:?}");

    fs::remove_file(launch.place().join("commit-journals")).expect("it was killed");
    let found = verified(&launch);
    assert!(
        found.len() == 2 && found.iter().all(|line| line.contains("offset 9 in t-0")),
        "{found:?}"
    );
}

/// One coordinator with so many groups, the nth of which has committed n % 4 in partition 0.
fn crowded(groups: i64) -> Broker {
    let launch = Launch::new("uring").shards(2).with(&["--durability", "page-cache"]);
    let broker = filled(&launch.set("offsets.topic.num.partitions=1"));
    let mut client = broker.connect();
    coordinated(&mut client);
    for number in 0..groups {
        commit_at_once(&mut client, &format!("g{number:04}"), &[number % 4]);
    }
    broker
}

#[test]
fn many_groups_take_few_requests_and_few_messages_between_shards() {
    let broker = crowded(2_100);
    for line in ["uringlog group list", "uringlog group describe"] {
        let counts = || ["requests", "handover_messages"].map(|counter| broker.count(counter));
        let before = counts();
        let groups = json(&broker, line);
        let after = counts();
        let lags = groups.as_array().expect("a list").iter().map(|group| group["lag"].as_i64());
        assert!(lags.eq((0..2_100).map(|number| Some(3 - number % 4))), "{line}");
        let [requests, messages] = [0, 1].map(|index| after[index] - before[index]);
        assert!(requests <= 20 && messages <= 1_000, "{line}: {requests}, {messages}");
    }
}

/// The coordinator's shard comes to the last group long after the other has told its log's end.
#[test]
fn a_group_that_keeps_up_is_never_beyond_the_end() {
    let broker = crowded(2_000);
    let mut client = broker.connect();
    std::thread::scope(|scope| {
        let scraper = scope.spawn(|| Vec::from_iter((0..15).map(|_| broker.gauge(METRIC))));
        while !scraper.is_finished() {
            let ends =
                [0, 1].map(|partition| client.accepted("t", partition, batch::of(&["a"])) + 1);
            commit_at_once(&mut client, "last", &ends);
        }
        assert_eq!(scraper.join().expect("it has ended"), [0; 15]);
    });
    assert!(!broker.stop().0.output.contains(BEYOND));
}
