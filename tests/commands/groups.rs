//! `uringlog group`: lag, and what is said about changes.

use std::io::Read;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::serving::Serving;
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
        let found = ["lag", "coordinator_id", "coordinator_address"].map(|it| group[it].clone());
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
