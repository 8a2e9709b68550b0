//! A server that has ended leaves its port to the next one.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use uringlog::config::{ServerConfig, Sources};
use uringlog::server::{EngineChoice, Server, ServerOptions};

use crate::support::client::Client;
use crate::support::process::{Launch, directory, free_ports};
use crate::support::wait;

/// The test binds the port itself, because a server would hide a delay by its retries.
#[test]
fn the_port_of_a_killed_server_is_free_at_once() {
    let launch = Launch::new("uring");
    let port = free_ports(2);
    for round in 0..20 {
        let broker = launch.spawn(port);
        wait::until("the server is ready", || broker.output().contains("ready: "));
        let mut client = broker.connect();
        client.try_metadata(None).expect("the server answers");
        broker.kill();
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        assert!(bound.is_ok(), "round {round}: {bound:?}");
    }
}

#[test]
fn a_stopped_server_leaves_its_port_to_the_next_one_in_the_same_process() {
    let directory = directory();
    let port = free_ports(1);
    let sources = Sources { set: vec!["journal.bytes=4194304".to_owned()], ..Sources::default() };
    for _ in 0..5 {
        let options = ServerOptions {
            config: ServerConfig::load(&sources).expect("valid settings"),
            directory: directory.path().to_owned(),
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into(),
            engine: EngineChoice::Auto,
            advertise: None,
            shards: 1,
            log_levels: None,
            faults: None,
        };
        let server = Server::start(options).expect("the port is free");
        Client::open(port).try_metadata(None).expect("the server answers");
        server.stop().expect("a clean stop");
    }
}
