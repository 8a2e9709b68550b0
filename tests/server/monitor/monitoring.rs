//! What the HTTP port says of topics, groups and trouble, and to whom.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Instant;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, OffsetCommitRequest, TopicName,
};
use uringlog::config::{ServerConfig, Sources};
use uringlog::disk::faults::FaultHook;
use uringlog::monitor::{http, lock::Lock};
use uringlog::server::{EngineChoice, Listen, Server, ServerOptions};
use uringlog::units::{Timestamp, u64_of};

use crate::api::commits::coordinated;
use crate::api::transactions::client::Cluster;
use crate::monitor::limits::problems;
use crate::support::client::{Client, PRODUCE, produce_request, text};
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch, directory, http_get};
use crate::support::{batch, wait};

/// The series of a scrape, without the common prefix and with `'` for `"`.
#[derive(Debug)]
struct Scrape(BTreeMap<String, String>);

impl Scrape {
    fn of(broker: &Broker) -> Scrape {
        Scrape::parse(&broker.get("/metrics"))
    }

    fn parse(response: &str) -> Scrape {
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        let mut series = BTreeMap::new();
        for line in response.lines().filter_map(|line| line.strip_prefix("uringlog_")) {
            let (name, value) = line.rsplit_once(' ').expect("a name and a value");
            assert_eq!(series.insert(name.replace('"', "'"), value.to_owned()), None, "{line}");
        }
        Scrape(series)
    }

    fn get(&self, series: &str) -> Option<usize> {
        self.0.get(series).map(|value| value.parse().expect("a whole number"))
    }

    #[track_caller]
    fn check(&self, expected: &[(&str, usize)]) {
        for (series, value) in expected {
            assert_eq!(self.get(series), Some(*value), "{series}");
        }
    }

    fn count(&self, part: &str) -> usize {
        self.0.keys().filter(|series| series.contains(part)).count()
    }
}

pub fn launch() -> Launch {
    Launch::new("uring").shards(2).set("offsets.topic.num.partitions=2")
}

/// Offsets of topic `t`, from partition 0 on.
pub fn commit(client: &mut Client, group: &str, offsets: &[i64]) {
    coordinated(client);
    commit_at_once(client, group, offsets);
}

/// Commits offsets of topic `t` without waiting for the coordinators to load.
pub fn commit_at_once(client: &mut Client, group: &str, offsets: &[i64]) {
    let partitions = (0..).zip(offsets).map(|(index, offset)| {
        let partition = OffsetCommitRequestPartition::default().with_partition_index(index);
        partition.with_committed_offset(*offset)
    });
    let topic = OffsetCommitRequestTopic::default().with_name(TopicName(text("t")));
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(vec![topic.with_partitions(partitions.collect())]);
    assert_eq!(client.call(&request, 8).topics[0].partitions[0].error_code, 0);
}

#[test]
fn traffic_is_counted_for_its_partition_whichever_shard_sends_it() {
    let broker = launch().start();
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    let batches = [batch::of(&["a", "b"]), batch::large(1, 500_000)];
    let bytes: usize = batches.iter().map(Vec::len).sum();
    for (partition, batch) in (0..2).flat_map(|at| batches.iter().map(move |batch| (at, batch))) {
        let offset = client.accepted("t", partition, batch.clone());
        client.fetch("t", partition, offset, 1 << 20);
    }
    wait::until("all is sent", || u64_of(2 * bytes) <= broker.count("bytes_out"));
    let scrape = Scrape::of(&broker);
    scrape.check(&[
        ("partitions{state='serving'}", 2),
        ("topic_received_records_total{topic='t'}", 6),
        ("topic_received_bytes_total{topic='t'}", 2 * bytes),
        ("topic_sent_bytes_total{topic='t'}", 2 * bytes),
        ("partition_sent_bytes_total{topic='t',partition='1'}", bytes),
        ("partition_size_bytes{topic='t',partition='1'}", bytes),
        ("partition_high_watermark{topic='t',partition='0'}", 3),
    ]);
    assert_eq!(scrape.count(concat!("build_info{version='", env!("CARGO_PKG_VERSION"))), 1);
    client.delete("t");
    assert_eq!(Scrape::of(&broker).count("topic='t'"), 0);
}

#[test]
fn lag_is_summed_over_shards_and_never_zero_for_unknown() {
    let broker = launch().start();
    let mut client = broker.connect();
    client.create("t", 3, &[]);
    for partition in 0..2 {
        client.accepted("t", partition, batch::of(&["a"; 10]));
    }
    commit(&mut client, "g", &[3, 9]);
    commit(&mut client, "a\"} 1\n\\", &[99, -1]);
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("never")))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![TopicName(text("t"))]))
        .with_topic_partitions(Some(Vec::new()));
    assert_eq!(client.call(&join, 0).error_code, 0);
    let expected = [
        ("group_lag_records{group='g'}", 8),
        ("group_lag_unknown_partitions{group='g'}", 0),
        ("group_topic_lag_records{group='g',topic='t'}", 8),
        ("group_partition_lag_records{group='g',topic='t',partition='0'}", 7),
        (r"group_lag_records{group='a\'} 1\n\\'}", 0),
        ("group_members{group='never'}", 1),
        ("group_lag_unknown_partitions{group='never'}", 2),
        ("max_group_lag_records", 8),
    ];
    Scrape::of(&broker).check(&expected);
    assert_eq!(Scrape::of(&broker).get("group_lag_records{group='never'}"), None);

    // Before any client has asked for a partition or a group.
    let broker = broker.stop().1.start();
    wait::until("groups are loaded", || broker.gauge("coordinators_loading") == 0);
    Scrape::of(&broker).check(&expected);
    Scrape::of(&broker).check(&[("partitions{state='offline'}", 0)]);
}

#[test]
fn an_open_transaction_ages_by_the_servers_clock_and_across_a_restart() {
    const OLDEST: &str = "oldest_open_transaction_age_seconds";
    let own = |number: i32| format!("partition_{OLDEST}{{topic='t',partition='{number}'}}");
    let stable = "partition_last_stable_offset{topic='t',partition='0'}";
    let cluster = Cluster::new(launch().set("transaction.state.log.num.partitions=2").start());
    cluster.broker.connect().create("t", 2, &[]);
    cluster.broker.connect().accepted("t", 0, batch::of(&["a", "b"]));
    let producer = cluster.init("copier", 600_000);
    let before = Instant::now();
    let of_2001 = batch::transactional_at(Timestamp(1_000_000_000_000), producer, 0, &["c"]);
    assert_eq!(cluster.produce("copier", 12, "t", 0, of_2001), 0);
    let after = Instant::now();

    let cluster = Cluster::new(cluster.broker.stop().1.start());
    assert_eq!((cluster.stable("t", 0), cluster.stable("t", 1)), (2, 0));
    wait::until("it is loaded", || cluster.broker.gauge("open_transactions") == 1);
    // The server counts in whole milliseconds.
    let least = after.elapsed().as_secs_f64() - 0.002;
    let scrape = Scrape::of(&cluster.broker);
    let possible = least..before.elapsed().as_secs_f64() + 0.002;
    for series in [OLDEST, &own(0)] {
        let age: f64 = scrape.0[series].parse().expect("a number");
        assert!(possible.contains(&age), "{series} is {age}, not in {possible:?}");
    }
    let first = "partition_oldest_open_transaction_first_offset{topic='t',partition='0'}";
    scrape.check(&[(stable, 2), (first, 2), (&own(1), 0)]);

    cluster.end("copier", 5, producer, true).expect("it is open");
    wait::until("it is finished", || cluster.broker.gauge("open_transactions") == 0);
    cluster.settled("t", 0);
    Scrape::of(&cluster.broker).check(&[(stable, 4), (&own(0), 0), (OLDEST, 0)]);
}

#[test]
fn past_the_bound_the_largest_keep_their_series_and_totals_stay_whole() {
    let broker = launch().set("uringlog.metrics.series.max=2").start();
    let mut client = broker.connect();
    ["a", "b", "t"].iter().for_each(|topic| client.create(topic, 4, &[]));
    client.accepted("t", 3, batch::of(&["a"; 2_000]));
    for (group, offset) in [("a", 2_000), ("b", 1_999), ("c", 0)] {
        commit(&mut client, group, &[0, 0, 0, offset]);
    }
    let scrape = Scrape::of(&broker);
    scrape.check(&[
        ("partitions{state='serving'}", 14),
        ("series_omitted{kind='partition'}", 12),
        ("series_omitted{kind='group_partition'}", 10),
        ("topic_partitions{topic='t'}", 4),
        ("partition_high_watermark{topic='t',partition='3'}", 2_000),
        ("group_lag_records{group='c'}", 2_000),
    ]);
    for series in
        scrape.0.keys().filter(|series| series.contains("topic=") || series.contains("group="))
    {
        assert_eq!(scrape.count(series.split_inclusive('{').next().expect("a name")), 2);
    }
}

#[test]
fn a_full_disk_shows_as_free_space_and_a_read_only_partition() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("size=12m");
    let broker = Launch::at("uring", &mount.path().join("data")).wrapped(mount.wrapper()).start();
    let mut client = broker.connect();
    client.create("t", 1, &[]);
    assert!(4 << 20 < broker.gauge("disk_free_bytes"));
    fs::write(mount.outside("filler"), vec![1; 12 << 20]).expect_err("it is full");
    assert_ne!(client.produce("t", 0, batch::large(0, 500_000)).error_code, 0);
    Scrape::of(&broker).check(&[
        ("disk_size_bytes", 12 << 20),
        ("disk_free_bytes", 0),
        ("partitions{state='read_only'}", 1),
        ("partition_failed{topic='t',partition='0',state='read_only'}", 1),
    ]);
}

#[test]
fn a_scrape_answers_while_a_shard_hangs_and_shows_a_failed_sync() {
    let directory = directory();
    let faults = FaultHook::new();
    // A background sync would take the fault that is meant for an append.
    let set = vec!["journal.enable=false".to_owned(), "uringlog.sync.interval.ms=0".to_owned()];
    let listen = || Listen::resolve("127.0.0.1", 0).expect("an address");
    crate::panics::forbid();
    let server = Server::start(ServerOptions {
        config: ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid"),
        directory: directory.path().to_owned(),
        listen: listen(),
        advertise: None,
        shards: 2,
        // Its syncs block the thread.
        engine: EngineChoice::PlainFile,
        log_levels: None,
        faults: Some(faults.clone()),
    });
    let server = server.expect("it starts");
    let bound = listen().bind(0).expect("a port");
    let monitor = Arc::new(server.monitor().into());
    let ready = Arc::new(true.into());
    let sources = http::Sources {
        monitor,
        ready,
        joins: false,
        version: String::new(),
        lock: Lock::Loopback,
        tls: None,
    };
    let port = bound[0].0.port();
    let (_serving, stop) = tokio::sync::oneshot::channel();
    std::thread::spawn(|| http::serve(bound, sources, stop));
    let scrape = || Scrape::parse(&http_get(port, "/metrics", ""));
    let connect = || Client::open(server.addresses().next().expect("a port").port());
    let mut client = connect();
    client.create("t", 2, &[]);
    client.accepted("t", 0, batch::of(&["a"]));
    let shards = client.shards("t", 2);
    let [up, other_up] = [0, 1].map(|at: usize| format!("shard_up{{shard='{}'}}", shards[at]));
    wait::until("it is up", || scrape().get(&up) == Some(1));

    faults.delay_syncs(1, wait::ENDLESS);
    client.post(&produce_request("t", 0, batch::of(&["b"]).into(), 0), PRODUCE).expect("sent");
    wait::until("the sync has begun", || 0 < faults.syncs_waiting());
    // On a busy machine the other shard may be late for a scrape, too.
    let hung = wait::for_some("it alone hangs", || {
        Some(scrape())
            .filter(|scrape| (scrape.get(&up), scrape.get(&other_up)) == (Some(0), Some(1)))
    });
    hung.check(&[("partitions{state='unknown'}", 1), ("partitions{state='serving'}", 1)]);
    assert!(Some(1) <= hung.get("topic_received_records_total{topic='t'}"), "no reset");
    wait::until("it is not alive", || http_get(port, "/livez", "").contains(" 503 "));
    faults.end_delays();
    wait::until("it is back", || scrape().get(&up) == Some(1));
    wait::until("it is alive", || http_get(port, "/livez", "").contains(" 200 "));

    faults.fail_sync(1, libc::EIO);
    assert_ne!(connect().produce("t", 1, batch::of(&["c"])).error_code, 0);
    let both_up = |scrape: &Scrape| (scrape.get(&up), scrape.get(&other_up)) == (Some(1), Some(1));
    let failed = wait::for_some("both answer", || Some(scrape()).filter(both_up));
    failed.check(&[("partition_failed{topic='t',partition='1',state='offline'}", 1)]);
    assert!(http_get(port, "/status", "").contains("Offline: t-1 (syncing"));
    let address = server.addresses().next().expect("a port").to_string();
    let top = launch().command(&["top", "-b", &address]).output().expect("it starts");
    assert!(String::from_utf8_lossy(&top.stdout).contains("\nt-0 "), "{top:?}");
    server.stop().expect_err("a partition is offline");
}

#[test]
fn a_token_locks_all_but_the_health_checks() {
    let home = directory();
    let file = home.path().join("token");
    let by_file = launch().with(&["--http-token-file", file.to_str().expect("text")]);
    assert!(by_file.refusal().contains("token: No such file"));
    fs::write(&file, "\u{feff}s3cret\r\n").expect("written");
    for launch in [by_file, launch().wrapped(["env", "URINGLOG_HTTP_TOKEN=s3cret"])] {
        let broker = launch.with(&["-vvv"]).start();
        let status = |path, headers| http_get(broker.http, path, headers)[9..12].to_owned();
        let offers = ["", "Authorization: Bearer s3cre\r\n", "Authorization: Bearer s3cret\r\n"];
        for path in ["/", "/metrics", "/status"] {
            assert_eq!(offers.map(|offer| status(path, offer)), ["401", "401", "200"]);
        }
        assert_eq!([status("/livez", ""), status("/readyz", "")], ["200", "200"]);
        assert!(!broker.stop().0.output.contains("s3cre"));
    }
}

#[test]
fn without_a_token_other_hosts_scrape_totals_and_no_names() {
    for is_public in [false, true] {
        let broker = launch().set(&format!("uringlog.metrics.public={is_public}")).start();
        broker.connect().create("payroll", 1, &[]);
        let get = |path| http_get(broker.http, path, "X-Forwarded-For: 192.0.2.1\r\n");
        let scrape = Scrape::parse(&get("/metrics"));
        assert_eq!((scrape.get("topics"), scrape.count("batches_total")), (Some(1), 2));
        assert_eq!(get("/metrics").contains("payroll"), is_public);
        assert_eq!(get("/status").contains("payroll"), is_public);
    }
}

#[test]
fn idle_connections_neither_pile_up_nor_keep_a_probe_out() {
    let broker = launch().start();
    let before = broker.descriptors();
    let connect = |_| TcpStream::connect(("127.0.0.1", broker.http)).expect("it listens");
    let _idle = Vec::from_iter((0..200).map(connect));
    broker.get("/livez");
    wait::until("the oldest are closed", || broker.descriptors() < before + 140);
}

#[test]
fn files_that_failed_their_check_are_named_and_counted() {
    let broker = launch().start();
    broker.connect().create("t", 2, &[]);
    broker.connect().accepted("t", 1, batch::of(&["a"]));
    assert_eq!(broker.gauge("file_mismatches"), 0);
    let launch = broker.stop().1;
    let path = launch.place().join("t-1/partition.metadata");
    let mut bytes = fs::read(&path).expect("it is there");
    bytes[30] = if bytes[30] == b'B' { b'C' } else { b'B' };
    fs::write(path, bytes).expect("it is ours");
    let broker = launch.start();
    assert_eq!(broker.connect().end("t", 1), 1);
    assert_eq!(broker.gauge("file_mismatches"), 1);
    assert_eq!(problems(&broker, "t-1: partition.metadata had a wrong byte").len(), 1);
}
