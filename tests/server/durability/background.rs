//! Who waits for a slow device, and who does not.

use kafka_protocol::messages::ProduceRequest;
use uringlog::config::{ServerConfig, Sources};
use uringlog::disk::faults::FaultHook;
use uringlog::server::{EngineChoice, Listen, Server, ServerOptions};

use crate::support::client::{Client, PRODUCE, only, produce_request};
use crate::support::process::{Launch, directory};
use crate::support::{ENGINES, batch, wait};

#[test]
fn producers_that_outrun_the_syncs_are_slowed_and_lose_nothing() {
    const BATCHES: i64 = 40;
    for engine in ENGINES {
        let launch = Launch::new(engine).with(&["--durability", "page-cache"]);
        let launch = launch.set("uringlog.unsynced.bytes.max=1");
        let broker = launch.set("uringlog.sync.interval.ms=86400000").start();
        let mut client = broker.connect();
        client.create("topic", 1, &[]);
        for offset in 0..BATCHES {
            let value = format!("{offset:060000}").repeat(3);
            assert_eq!(client.accepted("topic", 0, batch::of(&[value])), offset);
        }
        assert!(0 < broker.count("plans_held"), "{engine}");
        // Without the limit it would be all 7 MB.
        assert!(broker.gauge("recovery_tail_bytes") < 2_000_000, "{engine}");
        let broker = broker.kill().start();
        let stored = batch::consume(&mut broker.connect(), "topic", 0, 0);
        assert!(stored.iter().map(|record| record.0).eq(0..BATCHES), "{engine}");
    }
}

#[test]
fn with_a_pool_a_shard_of_plain_files_answers_during_a_sync() {
    for journal in [true, false] {
        let place = directory();
        let faults = FaultHook::new();
        let set = ["uringlog.plain.syncs=pool", "uringlog.sync.interval.ms=0"].map(str::to_owned);
        let set = [set.as_slice(), &[format!("journal.enable={journal}")]].concat();
        crate::panics::forbid();
        let server = Server::start(ServerOptions {
            config: ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid"),
            directory: place.path().to_owned(),
            listen: Listen::resolve("127.0.0.1", 0).expect("an address"),
            advertise: None,
            shards: 1,
            engine: EngineChoice::PlainFile,
            log_levels: None,
            faults: Some(faults.clone()),
        });
        let server = server.expect("it starts");
        let port = server.addresses().next().expect("it listens").port();
        let mut client = Client::open(port);
        client.create("topic", 1, &[]);
        client.accepted("topic", 0, batch::of(&["first"]));

        faults.delay_syncs(1, wait::ENDLESS);
        let request = produce_request("topic", 0, batch::of(&["second"]).into(), -1);
        client.post(&request, PRODUCE).expect("it is sent");
        wait::until("the sync has begun", || 0 < faults.syncs_waiting());
        assert_eq!(Client::open(port).list_offset("topic", 0, -1).1, 1, "it is not durable yet");
        faults.end_delays();
        let response = only(client.collect::<ProduceRequest>(PRODUCE).expect("an answer"));
        assert_eq!((response.error_code, response.base_offset), (0, 1));
        server.stop().expect("a clean stop");
    }
}
