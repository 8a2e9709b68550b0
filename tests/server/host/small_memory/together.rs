//! Several kinds of state that each stay within their own limit, but do not fit together.

use std::time::Duration;

use kafka_protocol::messages::{ApiVersionsRequest, FindCoordinatorRequest};
use uringlog::units::Timestamp;

use super::coordinators::WITH_METADATA;
use super::grow_until_refused;
use crate::host::freeing::set_config;
use crate::support::cgroup::Cgroup;
use crate::support::client::{Client, PRODUCE, produce_request, text};
use crate::support::process::{Broker, Launch};
use crate::support::{batch, wait};

const KAFKA_STORAGE_ERROR: i16 = 56;
const UNSYNCED: (&str, &str) = ("flush.messages", "1000000");

/// Sends a batch to so many partitions, and returns the highest error code.
fn send(client: &mut Client, topic: &str, partitions: i32, batch: Vec<u8>) -> i16 {
    let mut request = produce_request(topic, 0, batch.into(), -1);
    let data = &mut request.topic_data[0].partition_data;
    *data = (0..partitions).map(|index| data[0].clone().with_index(index)).collect();
    let response = client.call(&request, PRODUCE).responses.remove(0);
    let codes = response.partition_responses.iter().map(|partition| partition.error_code);
    codes.max().expect("it has partitions")
}

fn is_served(client: &mut Client) -> bool {
    client.try_call(&ApiVersionsRequest::default(), 0).is_ok()
}

fn try_connect(broker: &Broker) -> Option<Client> {
    let mut client = Client::try_open(broker.port()).ok()?;
    is_served(&mut client).then_some(client)
}

#[test]
fn growth_is_refused_while_clients_and_an_operator_go_on() {
    let Some(cgroup) = Cgroup::limited(48) else { return };
    let broker = cgroup.around(Launch::new("auto").set("offsets.topic.num.partitions=1")).start();
    let mut client = broker.connect();
    client.create("topic", 100, &[UNSYNCED]);
    client.create("wide", 600, &[UNSYNCED]);
    client.create("rolling", 50, &[UNSYNCED, ("segment.ms", "1")]);
    assert_eq!(send(&mut client, "wide", 600, batch::of(&["value"])), 0);
    let sequenced = |id, sequence| batch::sequenced((id, 0), sequence, &["value".to_owned()]);
    assert_eq!(send(&mut client, "topic", 100, sequenced(0, 0)), 0);
    client.call(&FindCoordinatorRequest::default().with_key(text("group")), 0);
    wait::until("groups are served", || WITH_METADATA.commit(&mut client, 0) == 0);
    grow_until_refused(|number| WITH_METADATA.commit(&mut client, number));

    for id in 1..240 {
        send(&mut client, "topic", 100, sequenced(id, 0));
    }
    let mut connections: Vec<Client> = (0..760).map_while(|_| try_connect(&broker)).collect();
    // On a busy machine these attempts are no flood, so the last ones replace each other.
    connections.retain_mut(is_served);
    assert!(connections.len() < 760, "connections stop below their own limit");
    let mut time = batch::now().0 - 1_000_000;
    let (rolls, code) = grow_until_refused(|_| {
        time += 2;
        send(&mut client, "rolling", 50, batch::at(Timestamp(time), &["value"]))
    });
    assert_eq!(code, KAFKA_STORAGE_ERROR);
    assert!(rolls < 400, "segments stop below their own limit");

    assert_eq!(send(&mut client, "topic", 100, sequenced(0, 1)), 0);
    assert_eq!(WITH_METADATA.commit(&mut client, 0), 0);
    // Slow clients get in, but only in place of each other.
    let attempt = || {
        // The server takes more than a hundred attempts a second for a flood.
        std::thread::sleep(Duration::from_millis(12));
        try_connect(&broker)
    };
    let connect = || wait::for_some("a connection", attempt);
    let mut slow: Vec<Client> = (0..70).map(|_| connect()).collect();
    assert!(slow[0].receive().is_err());
    let mut operator = connect();
    set_config(&mut operator, "rolling", "retention.ms", "1000");
    operator.delete("wide");
    drop((connections, slow));
    operator.delete("topic");
    operator.delete("rolling");
    wait::until("there is room again", || operator.try_create("new", 1, &[]) == 0);
}
