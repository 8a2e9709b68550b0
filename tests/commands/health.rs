//! `uringlog health` on locked ports and lists of addresses, and `cluster health` standalone.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use crate::serving::{PROGRAM, Said, Serving, command, said};

const PROTOCOLS: [(&str, &str); 5] = [
    ("SASL_PLAINTEXT", "none"),
    ("SSL", "none"),
    ("SSL", "required"),
    ("SASL_SSL", "none"),
    ("SASL_SSL", "required"),
];

fn make_certificate(home: &Path) {
    let line = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=elsewhere \
                -keyout key.pem -out cert.pem";
    let mut openssl = Command::new("openssl");
    openssl.args(line.split_whitespace()).current_dir(home);
    said(openssl, b"").fine();
    let both = ["key.pem", "cert.pem"].map(|name| fs::read(home.join(name)).expect("it was made"));
    fs::write(home.join("both.pem"), both.concat()).expect("written");
}

fn configure(home: &Path, protocol: &str, client_auth: &str, address: &str) {
    let text = format!(
        "listeners=OWN://{address}\nlistener.security.protocol.map=OWN:{protocol}\n\
         ssl.keystore.location=both.pem\nssl.truststore.location=cert.pem\n\
         listener.name.own.ssl.client.auth={client_auth}\nsasl.enabled.mechanisms=SCRAM-SHA-512\n\
         uringlog.first.user=admin\nuringlog.first.password=example\n"
    );
    let is_used = |line: &&str| {
        (protocol.contains("SSL") || !line.contains("ssl."))
            && (protocol.contains("SASL") || !(line.contains("sasl.") || line.contains("first.")))
    };
    let lines = Vec::from_iter(text.lines().filter(is_used));
    fs::write(home.join("server.properties"), lines.join("\n")).expect("written");
}

/// With the server's environment, and nothing else.
fn program(home: &Path, line: &str) -> Command {
    let mut program = Command::new(PROGRAM);
    program.args(line.split(' ')).current_dir(home).env_remove("URINGLOG_BOOTSTRAP");
    program.env("URINGLOG_CONFIG", "server.properties").env("URINGLOG_PROFILE", "");
    program
}

fn health(home: &Path, line: &str) -> Said {
    said(program(home, line), b"")
}

#[test]
fn a_locked_port_is_healthy_while_it_is_served() {
    for (protocol, client_auth) in PROTOCOLS {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let home = directory.path().to_owned();
        make_certificate(&home);
        configure(&home, protocol, client_auth, "127.0.0.1:0");
        let server = Serving::spawn(program(&home, "serve"), directory);
        let address = &server.address;
        health(&home, &format!("health -b {address}")).fine();
        said(command("health", address), b"").fine();
        // The settings name the port, on every interface as in a container.
        configure(&home, protocol, client_auth, &address.replace("127.0.0.1", ""));
        assert!(health(&home, "health").fine().contains(address), "{protocol} {client_auth}");
    }
}

#[test]
fn a_locked_port_that_nobody_serves_is_not() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let mute = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = mute.local_addr().expect("it is bound").to_string();
    for (protocol, client_auth) in PROTOCOLS {
        configure(home.path(), protocol, client_auth, &address);
        let error = health(home.path(), "health --timeout 100ms").failed();
        assert!(error.contains(&address) && error.contains("no answer came"), "{error}");
    }
}

#[test]
fn an_address_beats_the_settings() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let server = Serving::start();
    configure(home.path(), "SSL", "none", "127.0.0.1:1");
    let told = health(home.path(), &format!("health --json -b {}", server.address)).fine();
    assert!(told.contains("\"cluster_id\": \""), "{told}");
}

#[test]
fn a_list_is_answered_by_its_first_living_broker() {
    let server = Serving::with_topic("t");
    let mute = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let list = format!("{},{}", mute.local_addr().expect("it is bound"), server.address);
    let told = said(command("health --timeout 1m", &list), b"").fine();
    assert!(told.starts_with(&format!("healthy: {} answered", server.address)), "{told}");
    assert_eq!(
        said(command("cluster health", &list), b"").fine(),
        "healthy: 1 broker, 1 partition\n"
    );
    assert_eq!(server.say("cluster health --safe-to-restart 1").code, Some(3));
    let error = server.say("cluster health --safe-to-restart 7 --wait 1h").failed();
    assert!(error.contains("no broker or controller 7, but [1]"), "{error}");
}

#[test]
fn a_user_who_sees_a_part_of_the_cluster_gets_no_verdict() {
    let class = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let server =
        Serving::with_options(&["--set", class, "--set", "allow.everyone.if.no.acl.found=true"]);
    server.fine("topic create hidden --partitions 1");
    server.fine("acl add --allow-principal User:ada --topic hidden --operation Read");
    let error = server.say("cluster health --wait 1h").failed();
    assert!(error.contains("\"hidden\": TOPIC_AUTHORIZATION_FAILED"), "{error}");
    let advice = error.split_once("with: uringlog ").expect("it has advice").1;
    server.fine(&advice.replace("NAME", "ANONYMOUS"));
    server.fine("cluster health");
    server.fine("acl add --deny-principal User:ANONYMOUS --cluster --operation Describe");
    assert!(server.say("cluster health").failed().contains("CLUSTER_AUTHORIZATION_FAILED"));
}

#[test]
fn a_following_worker_does_not_take_a_locked_port_for_an_outage() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let home = directory.path().to_owned();
    make_certificate(&home);
    configure(&home, "SSL", "required", "127.0.0.1:0");
    let server = Serving::spawn(program(&home, "serve"), directory);
    let tls =
        "security.protocol=SSL\nssl.ca.location=cert.pem\nssl.endpoint.identification.algorithm=";
    for (settings, cause) in [("security.protocol=PLAINTEXT", "TLS"), (tls, "CertificateRequired")]
    {
        fs::write(home.join("client"), settings).expect("written");
        let line = format!("consume t --share g -F --command-config client -b {}", server.address);
        let refusal = said(program(&home, &line), b"").failed();
        assert!(refusal.contains(cause) && !refusal.contains("waiting"), "{refusal}");
    }
}
