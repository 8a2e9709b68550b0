//! `uringlog forward`, and the commands that can give up records which the hub lacks.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, TopicName,
    TransactionalId,
};
use serde_json::{Value, json};

use crate::monitor::limits::problems;
use crate::monitor::monitoring::{commit, launch};
use crate::support::client::{PRODUCE, only, produce_request, text};
use crate::support::process::{Broker, Launch};
use crate::support::{batch, wait};

fn command(broker: &Broker, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_uringlog"));
    command.args(line.split(' ')).env("URINGLOG_BOOTSTRAP", address(broker));
    command
}

/// Checks the exit status, and returns both streams.
#[track_caller]
fn run(broker: &Broker, line: &str, status: i32) -> String {
    let output = command(broker, line).output().expect("it runs");
    assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
}

#[track_caller]
fn check(broker: &Broker, line: &str, status: i32, expected: &[&str]) {
    let said = run(broker, line, status);
    assert!(expected.iter().all(|part| said.contains(part)), "{line}: {said}");
}

fn json(broker: &Broker, line: &str) -> Value {
    let output = command(broker, line).arg("--json").output().expect("it runs");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {output:?}"))
}

fn address(broker: &Broker) -> String {
    format!("127.0.0.1:{}", broker.port())
}

/// The address of a hub that ends every connection.
fn absent_hub() -> String {
    let hub = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = hub.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || hub.incoming().for_each(drop));
    address
}

/// Topic `t` has ten records in partition 0, and three in partition 1.
fn filled(launch: &Launch) -> Broker {
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    client.accepted("t", 0, batch::of(&["a"; 10]));
    client.accepted("t", 1, batch::of(&["b"; 3]));
    broker
}

/// Checks the counter, and that the log has this warning.
#[track_caller]
fn check_given_up(broker: &Broker, total: u64, warning: &str) {
    assert_eq!(broker.count("forward_skipped_records"), total);
    let is_logged = |line: &str| line.contains("WARN") && line.contains(warning);
    wait::until(warning, || broker.output().lines().any(is_logged));
}

#[test]
fn a_drain_ends_when_the_hub_has_everything_and_the_status_shows_where() {
    let hub = launch().start();
    hub.connect().create("site.t", 2, &[]);
    let forwarding = launch().with(&["--forward", &address(&hub)]);
    let broker = filled(
        &forwarding.set("uringlog.forward.topics=t").set("uringlog.forward.topic.prefix=site."),
    );
    broker.connect().create("local", 1, &[]);
    check(&broker, "forward drain", 0, &["drained", "stay behind: local"]);
    assert_eq!([0, 1].map(|partition| hub.connect().end("site.t", partition)), [10, 3]);

    let status = json(&broker, "forward status");
    assert_eq!([&status["records"], &status["backlog_offsets"]], [13, 0]);
    let row = &status["partitions"][1];
    assert_eq!([&row["position"], &row["hub_partition"]], [3, 1]);
    assert_eq!(row["hub_topic"], "site.t");
    check(&broker, "forward status", 0, &[&address(&hub), "13 records", "site.t-1"]);
    check(&broker, &format!("top --once --http 127.0.0.1:{}", broker.http), 0, &["site.t-1"]);
    for counter in ["resent_records", "lost_records", "possible_repeats"] {
        assert_eq!(broker.count(&format!("forward_{counter}")), 0);
    }

    let rewind = "group reset uringlog-forward --topic t --to-earliest";
    check(&broker, rewind, 0, &["sends 13 records to the hub again"]);
    assert_eq!(json(&broker, rewind)["partitions"][1]["repeated_records_max"], 3);
    assert!(broker.stop().0.output.contains("stopped: all data is safe on disk\n"));
}

#[test]
fn a_drain_names_what_waits_and_outlasts_a_restart() {
    let absent = absent_hub();
    let base = launch().set("transaction.state.log.num.partitions=1");
    let broker = filled(&base.clone().with(&["--forward", &absent]));
    open_transaction(&broker);
    wait::until("the hub is missed", || 0 < broker.gauge("forward_problems"));
    let reasons = ["lacks 14 records of t-0, t-1", "transaction holds back t-1", &absent];
    check(&broker, "forward drain --timeout 0s", 1, &reasons);
    run(&broker, "transaction abort id", 0);

    let mut drain = command(&broker, "forward drain --timeout 1m");
    let mut drain = drain.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(drain.stderr.take().expect("it is piped")).lines();
    assert!(lines.next().expect("a line").expect("text").contains("the hub lacks"));
    broker.connect().accepted("t", 0, batch::of(&["late"]));
    let port = broker.port();
    broker.stop();
    let hub = launch().start();
    hub.connect().create("t", 2, &[]);
    let _restarted = base.with(&["--forward", &address(&hub)]).spawn(port);

    let rest: Vec<String> = lines.map(|line| line.expect("text")).collect();
    assert!(drain.wait().expect("it is ours").success(), "{rest:?}");
    assert!(rest.concat().contains("producers have written to t during the wait"), "{rest:?}");
    assert_eq!([0, 1].map(|partition| hub.connect().end("t", partition)), [11, 3]);
}

/// Writes one record to `t-1` in a transaction with the id `id`.
fn open_transaction(broker: &Broker) {
    let mut client = broker.connect();
    let id = TransactionalId(text("id"));
    let find = FindCoordinatorRequest::default().with_key(text("id")).with_key_type(1);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(600_000);
    let producer = wait::for_some("the producer has an id", || {
        client.call(&find, 3);
        Some(client.call(&init, 2)).filter(|response| response.error_code == 0)
    });
    let topic =
        AddPartitionsToTxnTopic::default().with_name(TopicName(text("t"))).with_partitions(vec![1]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id.clone())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    client.call(&add, 3);
    let batch = batch::transactional((producer.producer_id.0, producer.producer_epoch), 0, &["c"]);
    let produce = produce_request("t", 1, batch.into(), -1).with_transactional_id(Some(id));
    assert_eq!(only(client.call(&produce, PRODUCE)).error_code, 0);
}

#[test]
fn a_skip_gives_up_the_record_at_the_position_and_no_other() {
    let broker = filled(&launch().with(&["--forward", &absent_hub()]));
    let position = || json(&broker, "forward status")["partitions"][1]["position"].clone();
    let skip = |offset: i64| format!("forward skip t --partition 1 --offset {offset}");
    check(&broker, &skip(1), 1, &["is at offset 0 of t-1"]);
    assert_eq!(json(&broker, &format!("{} --dry-run", skip(0)))["given_up_records"], 1);
    assert_eq!(position(), 0);

    check(&broker, &skip(0), 0, &["skipped 1 record of t-1 at offset 0"]);
    check(&broker, &skip(0), 1, &["is at offset 1 of t-1"]);
    check_given_up(&broker, 1, "t-1: the position was moved to offset 1, so the hub will never");
    run(&broker, &skip(1), 0);
    run(&broker, &skip(2), 0);
    check(&broker, &skip(3), 1, &["has no record at offset 3"]);
    assert_eq!(position(), 3);
    assert_eq!(broker.count("forward_skipped_records"), 3);
}

#[test]
fn resets_and_deletions_tell_beforehand_what_they_give_up_and_count_it() {
    let broker = filled(&launch().with(&["--forward", &absent_hub()]));
    let reset = "group reset uringlog-forward --topic t:0 --to-offset 4";
    check(&broker, reset, 0, &["gives up 4 records"]);
    assert_eq!(json(&broker, reset)["partitions"][0]["given_up_records"], 4);
    assert_eq!(broker.count("forward_skipped_records"), 0);
    run(&broker, &format!("{reset} --execute"), 0);
    check_given_up(&broker, 4, "the hub will never get 4 records");

    let trim = "topic trim t --partition 0 --before 6";
    check(&broker, &format!("{trim} --dry-run"), 0, &["gives up 2 records"]);
    assert_eq!(json(&broker, &format!("{trim} --dry-run"))[0]["given_up_records"], 2);
    run(&broker, trim, 0);
    assert_eq!(json(&broker, "group delete uringlog-forward --dry-run")["given_up_records"], 0);

    check(&broker, "topic delete t --dry-run", 0, &["gives up 7 records"]);
    assert_eq!(json(&broker, "topic delete t --dry-run")["given_up_records"], 7);
    run(&broker, "topic delete t", 0);
    check_given_up(&broker, 11, "t-1: the topic was deleted, so the hub will never get 3 records");
}

#[test]
fn a_backlog_that_is_only_held_is_a_problem_and_is_counted_when_it_goes() {
    let base = launch();
    let forwarding = base.clone().with(&["--forward", &absent_hub()]);
    let broker = filled(&forwarding);
    commit(&mut broker.connect(), "uringlog-forward", &[2, 0]);
    let stopped = "stopped: all data is safe on disk; 11 records still wait for the hub";
    assert!(broker.stop().0.output.contains(stopped));

    let broker = base.start();
    check(&broker, "forward status", 0, &["t-0", "has no hub", "--forward"]);
    assert_eq!(problems(&broker, "has no hub").len(), 1);
    check(&broker, "forward drain", 1, &["no forwarder sends 11 held records", "--forward"]);
    assert!(broker.stop().0.output.contains(stopped));

    let narrow = forwarding.set("uringlog.forward.topics=other");
    let broker = narrow.start();
    check(&broker, "forward drain", 1, &["topic t waits", "uringlog.forward.topics"]);
    let delete = "group delete-offsets uringlog-forward --topic t:1";
    check(&broker, &format!("{delete} --dry-run"), 0, &["gives up 3 records"]);
    run(&broker, delete, 0);
    check_given_up(&broker, 3, "t-1: the position was deleted, so the hub will never get 3");
    broker.stop();

    // Without the hold, only the position says that the hub lacks records.
    let broker = narrow.set("uringlog.retention.groups=uringlog-forward:").start();
    assert_eq!(json(&broker, "forward status")["excluded_topics"], json!(["t"]));
    assert_eq!(json(&broker, "group delete uringlog-forward --dry-run")["given_up_records"], 8);
    run(&broker, "group delete uringlog-forward", 0);
    check_given_up(&broker, 8, "t-0: the position was deleted, so the hub will never get 8");
}

#[test]
fn a_server_without_a_forwarder_says_so_and_its_dry_runs_name_no_hub() {
    let broker = filled(&launch());
    for line in ["forward status", "forward drain", "forward skip t --offset 0"] {
        check(&broker, line, 1, &["does not forward"]);
    }
    assert_eq!(run(&broker, "topic delete t --dry-run", 0), "would delete topic t\n");
    assert_eq!(json(&broker, "topic delete t --dry-run"), json!({"topic": "t", "deleted": false}));
}

#[test]
fn the_limits_of_groups_do_not_stop_the_forwarder() {
    let limited = Launch::new("uring")
        .set("offsets.topic.num.partitions=1")
        .set("uringlog.groups.max=1")
        .set("uringlog.group.offsets.max=1")
        .set("offset.metadata.max.bytes=1");
    let broker = filled(&limited);
    commit(&mut broker.connect(), "other", &[0]);
    broker.stop();
    let hub = launch().start();
    hub.connect().create("t", 2, &[]);
    let broker = limited.with(&["--forward", &address(&hub)]).start();
    run(&broker, "forward drain --timeout 1m", 0);
    assert_eq!([0, 1].map(|partition| hub.connect().end("t", partition)), [10, 3]);
}
