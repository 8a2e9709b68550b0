//! `uringlog quota`, and `cluster elect`, `unregister` and `rebalance` on a standalone server.
//! `tests/system/cluster/case_routine.py` runs them in a cluster.

use serde_json::json;

use crate::serving::Serving;

#[test]
fn quotas_are_set_listed_and_deleted() {
    let server = Serving::start();
    server.fine("quota set --user ada producer_byte_rate=1.5MB request_percentage=0.5");
    server.fine("quota set --user ada --default-client-id consumer_byte_rate=1KiB");
    server.fine("quota set --default-ip connection_creation_rate=900");
    server.fine("quota set --user bob producer_byte_rate=1 --dry-run");
    server.fine("quota delete --default-ip --dry-run");
    assert_eq!(server.fine("quota list").lines().count(), 5);
    let both = json!({"user": "ada", "client-id": null});
    let both = json!({"entity": both, "quotas": {"consumer_byte_rate": 1024}});
    let own = json!({"entity": {"user": "ada"}, "quotas": {"producer_byte_rate": 1_500_000}});
    server.fine("quota delete --user ada request_percentage");
    assert_eq!(server.json("quota list --user ada"), json!([both, own]));
    server.fine("quota delete --user ada");
    server.fine("quota delete --default-ip");
    assert_eq!(server.json("quota list"), json!([both]));
}

#[test]
fn mistakes_are_named() {
    let server = Serving::with_topic("t");
    for (line, reason) in [
        ("quota set producer_byte_rate=1", "say whose quota it is"),
        ("quota set --user User:a producer_byte_rate=1", "User: is for ACLs"),
        ("quota set --user a connection_creation_rate=1", "for --ip only"),
        ("quota set --default-ip connection_creation_rate=1.5", "fractional"),
        ("quota set --user a producer_byte_rate=1,producer_byte_rate=2", "given twice"),
        ("quota delete --user a", "no quota is set for user \"a\""),
        ("cluster elect --unclean", "can lose acknowledged records"),
        ("cluster elect --topic u", "there is no topic u"),
        ("cluster elect --topic t --partition 1", "has no partition 1"),
        ("cluster unregister 1", "broker 1 is running"),
        ("cluster unregister 9", "there is no broker 9"),
        ("cluster rebalance --without 1", "no broker can take the replica of t-0"),
    ] {
        let error = server.say(line).failed();
        assert!(error.contains(reason), "{line}: {error}");
    }
    for line in [
        "quota set --user a producer_rate=1",
        "quota set --user a request_percentage=NaN",
        "quota set --user <default> producer_byte_rate=1",
        "cluster rebalance --throttle 0",
        "cluster reassign --cancel --to 1",
    ] {
        assert_eq!(server.say(line).code, Some(2), "{line}");
    }
}

#[test]
fn one_broker_has_nothing_to_move_or_elect() {
    let server = Serving::with_topic("t");
    for line in [
        "rebalance --throttle 1MB --tolerance 5%",
        "reassign --cancel",
        "elect",
        "elect --unclean --all",
    ] {
        assert_eq!(server.json(&format!("cluster {line}"))["partitions"], json!([]), "{line}");
    }
}
