//! `uringlog group`: lag, and what is said about changes.

use std::io::Read;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use uringlog::wire::versions::api;

use crate::proxy::Proxy;
use crate::serving::{Serving, command};
use crate::terminal::{check_fits, shown};

#[test]
fn list_and_describe_agree_on_lag_and_coordinator() {
    let server = Serving::with_topic("t");
    server.feed("produce t", b"1\n2\n3\n");
    let reset = server.say("group reset workers --topic t --to-offset 1 --execute");
    assert!(reset.err.ends_with("1 offset set\n"), "{reset:?}");
    for line in ["group delete workers", "group delete-offsets workers --topic t"] {
        assert!(server.fine(&format!("{line} --dry-run")).starts_with("would delete "));
    }
    assert!(server.fine("group list").ends_with("  2\n"));
    for line in ["group list", "group describe workers"] {
        let group = &server.json(line)[0];
        let found =
            ["lag", "coordinator_id", "coordinator_address"].map(|field| group[field].clone());
        assert_eq!(found, [json!(2), json!(1), json!(server.address)], "{line}");
    }
    for action in ["describe", "members", "delete", "reset --to-earliest"] {
        let error = server.say(&format!("group {action} worker")).failed();
        assert!(error.contains("did you mean workers?"), "{error}");
    }
}

#[test]
fn a_member_that_never_commits_has_no_lag_and_fits_a_terminal() {
    let server = Serving::with_topic("greetings");
    server.feed("produce greetings", &vec![b'x'; 500_000]);
    // It commits what it has printed, and nobody reads its record to the end.
    let mut command = server.command("consume greetings -F --group fresh --protocol consumer");
    let mut child = command.stdout(Stdio::piped()).spawn().expect("the program is there");
    child.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("it has joined");
    // After five seconds the member would commit its starting position.
    kill_process(Pid::from_child(&child), Signal::STOP).expect("it runs");
    for line in ["group list", "group describe fresh"] {
        assert_eq!(server.json(line)[0].get("lag"), Some(&Value::Null), "{line}");
        check_fits(&server, line);
    }
    check_fits(&server, "group members fresh");
    assert!(shown(&server, "group describe", b"").contains("LAG  MEMBER"));
    assert!(server.say("group delete fresh --dry-run").failed().contains("NON_EMPTY_GROUP"));
    child.kill().expect("it runs");
    child.wait().expect("it ends");
}

/// A request after a Fetch that waits for records is answered only when that wait is over, which
/// would delay the member's end by half a second for each of its last requests.
#[test]
fn a_member_asks_about_its_group_on_no_connection_that_fetches() {
    let (proxy, server) = Proxy::with_server();
    server.fine("topic create t --partitions 1");
    server.feed("produce t", b"1\n");
    let mut member = command("consume t -F --group g --protocol consumer --lag", &proxy.address);
    let member = member.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut member = member.spawn().expect("the program is there");
    member.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("it has fetched");
    kill_process(Pid::from_child(&member), Signal::INT).expect("it runs");
    assert!(member.wait().expect("it ends").success());

    let connections = proxy.requests();
    let from_first_fetch = |keys: &Vec<i16>| {
        keys.iter().copied().skip_while(|key| *key != api::FETCH).collect::<Vec<_>>()
    };
    let delayed: Vec<i16> = connections.iter().flat_map(from_first_fetch).collect();
    assert!(connections.concat().contains(&api::OFFSET_FETCH), "{connections:?}");
    assert!(delayed.contains(&api::FETCH), "{connections:?}");
    assert!(delayed.iter().all(|key| [api::FETCH, api::METADATA].contains(key)), "{connections:?}");
}
