//! What the log says about deletions at its default level.

use std::net::{Ipv4Addr, TcpListener};

use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use uringlog::units::Timestamp;

use crate::support::batch;
use crate::support::client::{Client, text};
use crate::support::process::{Broker, Launch};
use crate::support::wait;

const EARLIEST: i64 = -2;

fn launch() -> Launch {
    Launch::new("auto").wrapped(["env", "-u", "RUST_LOG"])
}

/// Stops the server, and returns the messages at the level INFO that are about deletions.
fn deletions(broker: Broker) -> Vec<String> {
    let output = broker.stop().0.output;
    let messages = output.lines().filter_map(|line| Some(line.split_once(" INFO ")?.1));
    messages.filter(|message| message.contains("deleted")).map(str::to_owned).collect()
}

pub fn trim(client: &mut Client, topic: &str, offset: i64) {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default()
        .with_name(TopicName(text(topic)))
        .with_partitions(vec![partition]);
    client.call(&DeleteRecordsRequest::default().with_topics(vec![topic]), 2);
}

#[test]
fn each_deletion_by_request_is_logged_with_who_asked() {
    let broker = launch().shards(2).start();
    let mut client = Client::open_from(Ipv4Addr::new(127, 0, 0, 7), broker.port());
    client.create("invoices", 1, &[]);
    client.accepted("invoices", 0, batch::of(&["a", "b", "c"]));
    // Only the first and the last of these delete anything.
    for offset in [2, 2, 1, 9, -1] {
        trim(&mut client, "invoices", offset);
    }
    trim(&mut client, "no\nsuch", 1);
    client.delete("invoices");
    let expected = [
        "deleted the records of invoices-0 from offset 0 to before offset 2",
        "deleted the records of invoices-0 from offset 2 to before offset 3",
        "deleted topic invoices",
    ];
    let who = "Principal = User:ANONYMOUS from host = 127.0.0.7";
    assert_eq!(deletions(broker), expected.map(|what| format!("{who} {what}")));
}

#[test]
fn the_end_of_tiering_is_logged_with_who_asked() {
    let store = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = store.local_addr().expect("it is bound");
    let launch = launch()
        .with(&["--remote", "s3://bucket/prefix"])
        .set(&format!("rsm.config.storage.s3.endpoint.url=http://{address}"))
        .wrapped(["env", "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret"]);
    let broker = launch.start();
    broker.connect().create("tiered", 1, &[("remote.storage.enable", "true")]);
    let bootstrap = format!("127.0.0.1:{}", broker.port());
    let set = |config: &str| {
        let mut command = launch.command(&["config", "set", "topic/tiered", config]);
        command.args(["-b", &bootstrap]).output().expect("it runs").status.success()
    };
    assert!(!set("remote.storage.enable=false"));
    assert!(set("remote.log.delete.on.disable=true"));
    assert!(set("remote.storage.enable=false"));
    drop(store);
    let expected = "Principal = User:ANONYMOUS from host = 127.0.0.1 deleted the remote records by \
                    ending the tiering of topic tiered";
    assert_eq!(deletions(broker), [expected]);
}

#[test]
fn deletions_by_retention_are_all_counted_in_few_lines() {
    const TOPICS: usize = 12;
    const ROUNDS: i64 = 3;
    let eager = launch().set("log.initial.task.delay.ms=0");
    let broker = eager.set("log.retention.check.interval.ms=20").start();
    let mut client = broker.connect();
    let topics = Vec::from_iter((0..TOPICS).map(|number| format!("old{number}")));
    topics.iter().for_each(|topic| client.create(topic, 1, &[]));
    for round in 1..=ROUNDS {
        for topic in &topics {
            client.accepted(topic, 0, batch::at(Timestamp(1), &["old"]));
        }
        for topic in &topics {
            wait::until("retention", || client.list_offset(topic, 0, EARLIEST).1 == round);
        }
    }
    wait::until("a line", || broker.output().contains("with retention.ms=604800000"));
    let lines = deletions(broker);
    let offsets = lines.iter().map(|line| {
        let (_, rest) = line.split_once('(').expect(line);
        rest.split(' ').next().and_then(|count| count.parse::<i64>().ok()).expect(line)
    });
    assert_eq!(offsets.sum::<i64>(), ROUNDS * i64::try_from(TOPICS).expect("few"), "{lines:#?}");
    // Ten topics and the rest are named while the server runs, and again at its stop.
    assert!(lines.len() <= 22, "{lines:#?}");
}
