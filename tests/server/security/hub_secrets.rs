//! The login at the hub: its secret stays in the configuration file, and a fault stops the start.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use crate::support::process::{Launch, directory};
use crate::support::{batch, files};

const SECRET: &str = "hunter2";

/// A server that forwards to `hub`, with these further settings of the forwarder in `file`.
fn launch(hub: &TcpListener, file: &Path, settings: &[&str]) -> Launch {
    let lines: Vec<_> = settings.iter().map(|pair| format!("uringlog.forward.{pair}\n")).collect();
    fs::write(file, lines.concat()).expect("it is written");
    let hub = hub.local_addr().expect("it is bound").to_string();
    Launch::new("uring").with(&["--forward", &hub, "--config", file.to_str().expect("UTF-8")])
}

/// All that a command prints.
fn output(launch: &Launch, arguments: &[&str]) -> String {
    let output = launch.command(arguments).output().expect("it runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn the_password_is_in_no_log_page_response_or_file() {
    let hub = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let scratch = directory();
    let file = scratch.path().join("server.properties");
    let jaas = format!("sasl.jaas.config=M required username=\"edge\" password=\"{SECRET}\";");
    let settings = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", &jaas];
    let launch = launch(&hub, &file, &settings).with(&["-vv"]);
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    client.accepted("topic", 0, batch::of(&["a"]));

    let server = format!("--bootstrap=127.0.0.1:{}", broker.port());
    let described =
        output(&launch, &["config", "describe", "broker/1", "--all", "--json", &server]);
    assert!(described.contains("uringlog.forward.sasl.jaas.config"), "{described}");
    let change = "uringlog.forward.sasl.mechanism=SCRAM-SHA-256";
    let refusal = output(&launch, &["config", "set", "broker/1", change, &server]);
    assert!(refusal.contains("uringlog.forward.sasl.mechanism"), "{refusal}");
    assert!(refusal.contains("Cannot update"), "{refusal}");
    let path = file.to_str().expect("UTF-8");
    let checked = output(&launch, &["config", "check", path]);
    assert!(checked.contains("(hidden)"), "{checked}");
    let mut texts = vec![described, checked, broker.get("/"), broker.get("/metrics")];
    texts.push(broker.stop().0.output);

    let backup = scratch.path().join("backup");
    let [from, to] = [launch.place(), &backup].map(|path| path.to_str().expect("UTF-8"));
    texts.push(output(&launch, &["backup", from, to]));
    for root in [launch.place(), &backup] {
        let contents = files::contents(root);
        assert!(!contents.is_empty());
        for (name, bytes) in contents {
            assert!(!String::from_utf8_lossy(&bytes).contains(SECRET), "{name}");
        }
    }
    for text in texts {
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[test]
fn an_unreadable_key_store_stops_the_start() {
    let hub = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let scratch = directory();
    let file = scratch.path().join("server.properties");
    let launch = launch(&hub, &file, &["security.protocol=SSL", "ssl.keystore.location=/absent"]);
    let cause = "server.properties:2: uringlog.forward.ssl.keystore.location: ";
    let refusal = launch.refusal();
    assert!(refusal.contains(cause), "{refusal}");
    let path = file.to_str().expect("UTF-8");
    let setting = format!("forward={}", hub.local_addr().expect("it is bound"));
    let checked = output(&launch, &["config", "check", path, "--set", &setting]);
    assert!(checked.contains("a server would not start"), "{checked}");
}
