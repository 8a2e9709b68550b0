//! A producer that got no responses sends its last five batches again. Each is a duplicate after
//! any kind of stop.

use std::fs;

use uringlog::format::batch::Codec;
use uringlog::format::durable_points;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::units::{ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::support::batch::{large, now};
use crate::support::process::{Broker, Launch};

const TOPIC: &str = "orders";
const IN_FLIGHT: usize = 5;

/// A batch, and the offset at which it was stored.
struct Sent {
    batch: Vec<u8>,
    offset: i64,
}

/// The batches that the producers write before the stop.
#[derive(Clone, Copy)]
struct History {
    timestamp: Timestamp,
    /// Bytes of a batch without a producer after each round of the producers' batches.
    filler_bytes: usize,
}

impl History {
    fn plain() -> History {
        History { timestamp: now(), filler_bytes: 10 }
    }

    /// The last five batches of each producer lie in three segments.
    fn across_rolls() -> History {
        History { filler_bytes: 400_000, ..History::plain() }
    }

    /// Returns the last five batches of each of two producers.
    fn write(self, broker: &Broker) -> Vec<Sent> {
        let mut client = broker.connect();
        client.create(TOPIC, 1, &[("segment.bytes", "1048576"), ("retention.ms", "-1")]);
        let producers = [client.producer_id(), client.producer_id()];
        let mut sent = Vec::new();
        for sequence in 0..7 {
            for (id, epoch) in producers {
                let id = ProducerId(id);
                let epoch = ProducerEpoch(epoch);
                let mut builder =
                    BatchBuilder::new(Codec::None).with_producer(id, epoch, Sequence(sequence));
                builder.push(&NewRecord::value(self.timestamp, b"order"));
                let batch = builder.build().as_bytes().to_vec();
                sent.push(Sent { offset: client.accepted(TOPIC, 0, batch.clone()), batch });
            }
            client.accepted(TOPIC, 0, large(1, self.filler_bytes));
        }
        sent.split_off(sent.len() - producers.len() * IN_FLIGHT)
    }
}

fn check(history: History, restart: impl FnOnce(Broker) -> Broker) {
    let broker = Launch::new("auto").start();
    let sent = history.write(&broker);
    let end = broker.connect().end(TOPIC, 0);
    let broker = restart(broker);
    let mut client = broker.connect();
    for Sent { batch, offset } in sent {
        assert_eq!(client.accepted(TOPIC, 0, batch), offset);
    }
    assert_eq!(client.end(TOPIC, 0), end);
}

fn stop(broker: Broker) -> Launch {
    let (stopped, launch) = broker.stop();
    assert!(stopped.status.success(), "{}", stopped.output);
    launch
}

/// Stops a server that has opened the partition, starts it, and does both again.
fn restart_twice(broker: Broker) -> Broker {
    let broker = stop(broker).start();
    broker.connect().end(TOPIC, 0);
    stop(broker).start()
}

/// Starts the server on what Kafka or a backup would have left.
fn start_without_points(launch: &Launch) -> Broker {
    let file = launch.place().join(durable_points::FILE_NAME);
    if file.exists() {
        fs::remove_file(file).expect("it is ours");
    }
    launch.start()
}

#[test]
fn after_an_orderly_stop() {
    check(History::plain(), |broker| stop(broker).start());
    check(History::across_rolls(), |broker| stop(broker).start());
}

#[test]
fn after_two_orderly_stops() {
    check(History::plain(), restart_twice);
}

#[test]
fn after_an_orderly_stop_and_a_kill() {
    check(History::across_rolls(), |broker| {
        let broker = stop(broker).start();
        broker.connect().end(TOPIC, 0);
        broker.kill().start()
    });
}

#[test]
fn after_an_orderly_stop_without_durable_points() {
    check(History::plain(), |broker| start_without_points(&stop(broker)));
    check(History::across_rolls(), |broker| start_without_points(&stop(broker)));
}

#[test]
fn after_a_kill_that_follows_a_roll() {
    check(History::across_rolls(), |broker| {
        // The stop moves the recovery point into the last segment.
        let broker = stop(broker).start();
        broker.connect().end(TOPIC, 0);
        start_without_points(&broker.kill())
    });
}

/// The second stop's snapshot leaves out producers whose records are older than a day.
#[test]
fn after_two_stops_during_an_import_of_old_records() {
    check(History { timestamp: Timestamp(1_000_000), ..History::plain() }, restart_twice);
}
