//! As many connections as the server takes, which all stall in the same state.

use std::io::Write;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use uringlog::ring::limits::raise_nofile;

use crate::support::batch::{self, large};
use crate::support::cgroup::Cgroup;
use crate::support::client::{
    Client, FETCH, PRODUCE, acknowledgement, encode, fetch_request, only, produce_request, text,
};
use crate::support::process::{Broker, Launch};
use crate::support::tls::{TlsPort, TlsStream};
use crate::support::wait;

/// A server in 64 MiB with a topic, and a client that has come before all others.
struct Small {
    witness: Client,
    broker: Broker,
    tls: TlsPort,
    _cgroup: Cgroup,
}

impl Small {
    fn start() -> Option<Small> {
        raise_nofile();
        let cgroup = Cgroup::limited(64)?;
        let tls = TlsPort::new();
        let launch = Launch::new("auto").set("uringlog.login.timeout.ms=600000");
        let broker = cgroup.around(tls.add_to(launch)).start();
        let mut witness = broker.connect();
        witness.create("topic", 1, &[]);
        Some(Small { witness, broker, tls, _cgroup: cgroup })
    }

    /// Connects until the server refuses.
    fn all_connections(&self) -> Vec<TlsStream> {
        let all = Vec::from_iter(std::iter::from_fn(|| self.tls.connect().ok()));
        self.await_refusal();
        all
    }

    fn await_refusal(&self) {
        wait::until("it refuses", || self.broker.output().contains("max.connections is reached"));
    }

    /// The cgroup's limit also has to hold the kernel's memory, and the other shares.
    fn check_memory(&self) {
        let kib = self.broker.memory_kib("RssAnon");
        assert!(kib < 40 << 10, "{kib} KiB");
    }
}

#[test]
fn tls_producers_wait_in_the_middle_of_their_requests() {
    let Some(mut small) = Small::start() else { return };
    let mut producers = small.all_connections();
    let request = encode(&produce_request("topic", 0, large(1, 60_000).into(), -1), PRODUCE, 1);
    let (most, last) = request.split_at(request.len() - 1);
    for producer in &mut producers {
        producer.write_all(most).expect("it is sent");
    }
    wait::until("all wait for their senders", || {
        0 < small.broker.count("memory_spills")
            && small.broker.gauge("memory_waiting_requests") == 0
    });
    small.check_memory();
    for producer in &mut producers {
        producer.write_all(last).expect("it is sent");
    }
    for producer in &mut producers {
        let response = acknowledgement(producer).expect("it is open").expect("an answer");
        assert_eq!(only(response).error_code, 0);
    }
    assert_eq!(usize::try_from(small.witness.end("topic", 0)), Ok(producers.len()));
}

#[test]
fn tls_handshakes_wait_in_the_middle_of_a_huge_hello() {
    let Some(mut small) = Small::start() else { return };
    let header = [22, 3, 1, 0x40, 0];
    let mut hello = [&header[..], &[0; 0x4000]].concat().repeat(4);
    hello[5..9].copy_from_slice(&[1, 0, 0xff, 0xf0]);
    hello.truncate(60_000);
    let mut strangers = Vec::new();
    while !small.broker.output().contains("max.connections is reached") {
        let mut stranger = Client::open(small.tls.port);
        // The last ones are refused.
        let _ = stranger.send(&hello);
        strangers.push(stranger);
    }
    small.witness.accepted("topic", 0, batch::of(&["served"]));
    small.check_memory();
}

#[test]
fn tls_consumers_that_do_not_read_hold_little() {
    let Some(mut small) = Small::start() else { return };
    small.witness.accepted("topic", 0, large(1, 1_000_000));
    let mut consumers = small.all_connections();
    let request = encode(&fetch_request("topic", 0, 0, 1 << 20), FETCH, 1);
    let before = small.broker.count("requests");
    for consumer in &mut consumers {
        consumer.write_all(&request).expect("it is sent");
    }
    let count = u64::try_from(consumers.len()).expect("a count");
    wait::until("all are taken", || before + count <= small.broker.count("requests"));
    small.witness.accepted("topic", 0, batch::of(&["served"]));
    small.check_memory();
}

#[test]
fn clients_that_do_not_read_large_responses_are_closed() {
    const GROUP: i8 = 32;
    let Some(mut small) = Small::start() else { return };
    let group = |number: u32| {
        DescribeConfigsResource::default()
            .with_resource_type(GROUP)
            .with_resource_name(text(&number.to_string()))
            .with_configuration_keys(None)
    };
    let request = DescribeConfigsRequest::default().with_resources((0..300).map(group).collect());
    let request = request.with_include_documentation(true);
    let mut deaf = Vec::from_iter((0..300).map(|_| small.broker.connect()));
    deaf.iter_mut().for_each(|client| client.post(&request, 4).expect("it is sent"));
    wait::until("one is closed", || {
        assert!(small.broker.is_alive());
        small.broker.output().contains("does not read a large response")
    });
    assert_eq!(small.witness.call(&request, 4).results.len(), 300);
    small.check_memory();
}
