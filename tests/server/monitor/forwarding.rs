//! What the status page, `top` and the metrics say of the forwarder while its hub is away.

use std::net::TcpListener;

use serde_json::Value;
use uringlog::config::{ServerConfig, Sources};
use uringlog::disk::faults::FaultHook;
use uringlog::server::{EngineChoice, Listen, Server, ServerOptions};
use uringlog::units::Timestamp;

use crate::monitor::group_offsets::said;
use crate::monitor::limits::problems;
use crate::monitor::monitoring::{commit, launch};
use crate::support::client::{Client, PRODUCE, produce_request};
use crate::support::process::{Broker, directory};
use crate::support::{batch, wait};

const HOUR_MS: i64 = 3_600_000;

fn status(broker: &Broker) -> Value {
    let response = broker.get("/status?group=uringlog-forward");
    serde_json::from_str(response.split_once("\r\n\r\n").expect("a body").1).expect("it is JSON")
}

/// Checks that partition 0 of `t` has a backlog of these bytes, which is two hours old.
fn check_backlog(broker: &Broker, bytes: usize) {
    let status = wait::for_some("the backlog is known", || {
        Some(status(broker)).filter(|status| status["forward"]["backlog_bytes"] == bytes)
    });
    let rows = status["forward"]["partitions"].as_array().expect("a list");
    let [waiting, empty] = &rows[..] else { panic!("{rows:?}") };
    assert_eq!([&waiting["partition"], &waiting["backlog_offsets"]], [0, 3]);
    assert_eq!(waiting["backlog_age_ms"].as_i64().map(|ms| ms / HOUR_MS), Some(2));
    assert_eq!([&empty["backlog_bytes"], &empty["backlog_age_ms"]], [0, 0]);
    assert!(status["group"]["cause"].is_null(), "{}", status["group"]);

    let metrics = broker.get("/metrics");
    let age =
        metrics.lines().find_map(|line| line.strip_prefix("uringlog_forward_backlog_age_seconds "));
    let age: f64 = age.expect("it is known").parse().expect("a number");
    assert!((7_200.0..10_800.0).contains(&age), "{age}");
}

#[test]
fn the_backlog_has_a_size_and_an_age_also_after_a_restart() {
    let hub = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = hub.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || hub.incoming().for_each(drop));
    let launch = launch().with(&["--forward", &address]).set("uringlog.forward.topics=t");
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("t", 2, &[("segment.ms", "3600000")]);
    client.create("local", 1, &[]);
    client.accepted("local", 0, batch::of(&["stays"]));
    let aged = |hours: i64, values| batch::at(Timestamp(batch::now().0 - hours * HOUR_MS), values);
    let batches = [aged(3, &["sent"][..]), aged(2, &["a", "b"]), aged(0, &["c"])];
    for batch in &batches {
        client.accepted("t", 0, batch.clone());
    }
    wait::until("the position is moved", || {
        commit(&mut client, "uringlog-forward", &[1, 0]);
        status(&broker)["forward"]["partitions"][0]["backlog_offsets"] == 3
    });
    let bytes = batches[1].len() + batches[2].len();
    check_backlog(&broker, bytes);

    wait::until("the hub is missed", || 0 < broker.gauge("forward_problems"));
    assert!(problems(&broker, "Forwarding waits").concat().contains(&address));
    let forward = &status(&broker)["forward"];
    assert!(forward["hub"] == address.as_str() && forward["last_success_ms"].is_null());
    assert_eq!(broker.count("forward_records"), 0);
    assert_eq!(problems(&broker, "lags"), [""; 0]);
    assert!(!said(&broker, "uringlog group describe uringlog-forward").contains("likely cause"));
    let top = said(&broker, &format!("uringlog top --once --http 127.0.0.1:{}", broker.http));
    let summary = format!("forwarding to {address}: no success since the start, backlog {bytes} B");
    assert!(top.contains(&summary) && top.contains("FORWARDED"), "{top}");
    assert!(broker.get("/readyz").ends_with("ready\n"));

    let (_, launch) = broker.stop();
    check_backlog(&launch.start(), bytes);
}

#[test]
fn a_server_without_a_forwarder_shows_none() {
    let broker = launch().start();
    assert!(status(&broker).get("forward").is_none());
    assert!(!broker.get("/metrics").contains("uringlog_forward_"));
}

#[test]
fn a_shard_that_hangs_hides_only_its_own_backlogs() {
    crate::panics::forbid();
    let directory = directory();
    let faults = FaultHook::new();
    // A background sync would take the delay that is meant for the append.
    let set = ["forward=127.0.0.1:1", "journal.enable=false", "uringlog.sync.interval.ms=0"];
    let sources = Sources { set: set.map(str::to_owned).to_vec(), ..Sources::default() };
    let options = ServerOptions {
        config: ServerConfig::load(&sources).expect("valid settings"),
        directory: directory.path().to_owned(),
        listen: Listen::resolve("127.0.0.1", 0).expect("an address"),
        advertise: None,
        shards: 2,
        // The syncs of this engine block the thread.
        engine: EngineChoice::PlainFile,
        log_levels: None,
        faults: Some(faults.clone()),
    };
    let server = Server::start(options).expect("the broker starts");
    let mut client = Client::open(server.addresses().next().expect("a port").port());
    client.create("t", 2, &[]);
    client.accepted("t", 0, batch::of(&["a", "b"]));
    faults.delay_syncs(1, wait::ENDLESS);
    let hanging = produce_request("t", 1, batch::of(&["hangs"]).into(), -1);
    client.post(&hanging, PRODUCE).expect("it is sent");
    wait::until("the sync has begun", || 0 < faults.syncs_waiting());

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime");
    let status = wait::for_some("the other shard measures", || {
        let status = runtime.block_on(server.monitor().forward_status());
        status.filter(|status| !status.partitions.is_empty())
    });
    let offsets = Vec::from_iter(status.partitions.iter().map(|row| row.backlog_offsets));
    assert_eq!((offsets, status.backlog_offsets), (vec![Some(2), None], None));
    faults.end_delays();
    drop(client);
    server.stop().expect("it stops cleanly");
}
