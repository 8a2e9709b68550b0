//! The open connections of a user who is deleted, or whose password changes.

use base64::prelude::{BASE64_STANDARD, Engine};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, FetchRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use uringlog::security::protocol::Mechanism;
use uringlog::security::scram::{self, Scram};

use crate::support::client::{Client, fetch_request, text};
use crate::support::process::{Broker, Launch, directory, free_ports};
use crate::support::rest::{self, Http};
use crate::support::{batch, wait};

const FETCH_VERSION: i16 = 12;
const LOGIN_FAILED: i16 = 58;
const PASSWORD: &str = "first";

/// A server of two shards with the users `admin` and `ada`, and the empty topic `t`.
struct Locked {
    broker: Broker,
    rest_port: u16,
    admin: Client,
}

/// A SCRAM login that lacks only its last message.
struct Challenged {
    client: Client,
    proof: String,
}

impl Locked {
    fn start() -> Locked {
        let home = directory();
        let file = home.path().join("server.properties");
        let port = free_ports(2);
        let settings = format!(
            "listeners=SASL_PLAINTEXT://127.0.0.1:{port}\n\
             sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN\n\
             listener.name.sasl_plaintext.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required user_ada=static;\n\
             connection.failed.authentication.delay.ms=0\n\
             uringlog.first.user=admin\nuringlog.first.password={PASSWORD}\n"
        );
        std::fs::write(&file, settings).expect("it is ours");
        let options = ["--config", file.to_str().expect("text"), "--rest", "127.0.0.1:0"];
        let broker = Launch::new("auto").shards(2).with(&options).spawn(port);
        wait::until("the server is ready", || broker.output().contains("ready: "));
        let rest_port = rest::port_of(&broker);
        let mut admin = log_in(port, "admin", Scram::Sha256);
        admin.create("t", 1, &[]);
        for scram in Scram::ALL {
            set_password(&mut admin, scram, PASSWORD);
        }
        Locked { broker, rest_port, admin }
    }

    /// Sends a request as `user`, and returns its connection.
    fn request(&self, user: &str, line: &str, headers: &[(&str, &str)], body: &[u8]) -> Http {
        let login = format!("Basic {}", BASE64_STANDARD.encode(user));
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let common = [("Authorization", login.as_str()), ("Content-Type", "text/plain")];
        let mut http = Http::open(self.rest_port);
        http.request(method, path, &[headers, &common].concat(), body);
        http
    }
}

impl Challenged {
    fn begin(port: u16, user: &str, scram: Scram) -> Challenged {
        let mut client = handshake(port, Mechanism::Scram(scram).name());
        let first = scram::client_first(user, "nonce");
        let challenge = client.call(&token(&first), 1).auth_bytes;
        let challenge = str::from_utf8(&challenge).expect("text");
        let (proof, _) = scram::client_final(scram, PASSWORD, &first, challenge).expect("sound");
        Challenged { client, proof }
    }

    fn finish(&mut self) -> i16 {
        self.client.call(&token(&self.proof), 1).error_code
    }
}

fn handshake(port: u16, mechanism: &str) -> Client {
    let mut client = Client::open(port);
    let request = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
    assert_eq!(client.call(&request, 1).error_code, 0);
    client
}

fn token(token: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(token.to_owned().into())
}

fn log_in(port: u16, user: &str, scram: Scram) -> Client {
    let mut challenged = Challenged::begin(port, user, scram);
    assert_eq!(challenged.finish(), 0);
    challenged.client
}

fn set_password(client: &mut Client, scram: Scram, password: &str) {
    let change = ScramCredentialUpsertion::default()
        .with_name(text("ada"))
        .with_mechanism(scram.code())
        .with_iterations(4096)
        .with_salt("salt".into())
        .with_salted_password(scram.salted(password, b"salt", 4096).into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![change]);
    assert_eq!(client.call(&request, 0).results[0].error_code, 0);
}

fn delete(client: &mut Client, scram: Scram) {
    let change =
        ScramCredentialDeletion::default().with_name(text("ada")).with_mechanism(scram.code());
    let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![change]);
    assert_eq!(client.call(&request, 0).results[0].error_code, 0);
}

#[track_caller]
fn assert_closed(client: &mut Client) {
    let error = client.receive().expect_err("nothing is sent");
    assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
}

#[test]
fn a_deletion_closes_the_connections_of_that_credential_and_no_others() {
    let Locked { broker, mut admin, .. } = Locked::start();
    let port = broker.port();
    let as_ada = |port| log_in(port, "ada", Scram::Sha256);
    let mut idle = [0, 1].map(|shard| broker.connect_on(shard, as_ada));
    let mut parked = log_in(port, "ada", Scram::Sha256);
    let mut challenged = Challenged::begin(port, "ada", Scram::Sha256);
    let mut by_other_mechanism = log_in(port, "ada", Scram::Sha512);
    let mut namesake = handshake(port, "PLAIN");
    assert_eq!(namesake.call(&token("\0ada\0static"), 1).error_code, 0);

    set_password(&mut admin, Scram::Sha256, "second");
    let fetch = |offset| fetch_request("t", 0, offset, 1 << 20).with_min_bytes(1);
    parked.post(&fetch(0).with_max_wait_ms(600_000), FETCH_VERSION).expect("it is open");
    idle[0].accepted("t", 0, batch::of(&["before"]));
    assert_eq!(idle[1].end("t", 0), 1);
    parked.collect::<FetchRequest>(FETCH_VERSION).expect("a new password closes nothing");
    parked.post(&fetch(1).with_max_wait_ms(600_000), FETCH_VERSION).expect("it is open");

    delete(&mut admin, Scram::Sha256);
    set_password(&mut admin, Scram::Sha256, PASSWORD);
    admin.accepted("t", 0, batch::of(&["after"]));
    idle.iter_mut().for_each(assert_closed);
    assert!(parked.receive().is_err(), "the fetch has got a response");
    assert_eq!(challenged.finish(), LOGIN_FAILED);
    let mut new = log_in(port, "ada", Scram::Sha256);
    for client in [&mut by_other_mechanism, &mut namesake, &mut new] {
        assert_eq!(client.end("t", 0), 2);
    }
    wait::until("the log", || broker.output().contains("connections of deleted \"User:ada\""));

    // A user who deletes the credential of this very connection still gets the response.
    delete(&mut by_other_mechanism, Scram::Sha512);
    assert_closed(&mut by_other_mechanism);
    assert_eq!(new.end("t", 0), 2);
}

#[test]
fn the_command_deletes_both_credentials_of_its_own_user() {
    let Locked { broker, .. } = Locked::start();
    let home = directory();
    let run = |user: &str, command: &[&str]| {
        let file = home.path().join(user);
        let login = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.username={user}\nsasl.password={PASSWORD}"
        );
        std::fs::write(&file, login).expect("it is ours");
        let mut command = Launch::new("auto").command(command);
        command.arg(format!("--bootstrap=127.0.0.1:{}", broker.port()));
        let output = command.arg("--command-config").arg(file).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    assert!(run("ada", &["user", "delete", "ada"]).contains("SCRAM-SHA-256 and SCRAM-SHA-512"));
    assert!(!run("admin", &["user", "list"]).contains("ada"));
}

#[test]
fn the_rest_port_serves_on_after_a_new_password_and_closes_after_a_deletion() {
    let mut locked = Locked::start();
    let ada = format!("ada:{PASSWORD}");
    let mut stream = locked.request(&ada, "GET /topics/t/records?follow=true&format=raw", &[], b"");
    assert_eq!(stream.head().status, 200);
    let mut idle = locked.request(&ada, "GET /topics", &[], b"");
    let mut namesake = locked.request("ada:static", "GET /topics", &[], b"");
    assert_eq!([idle.response().status, namesake.response().status], [200; 2]);
    let announced = [("Content-Length", "4"), ("Expect", "100-continue")];
    let [mut early, mut late, mut stalled] = [(); 3].map(|()| {
        let mut upload = locked.request(&ada, "POST /topics/t", &announced, b"");
        assert_eq!(upload.head().status, 100);
        upload
    });

    for scram in Scram::ALL {
        set_password(&mut locked.admin, scram, "second");
    }
    assert_eq!(locked.request(&ada, "GET /topics", &[], b"").response().status, 401);
    early.send(b"kept");
    assert_eq!(early.response().status, 200);
    assert_eq!(stream.chunk().expect("the stream goes on"), b"kept\n");

    for scram in Scram::ALL {
        delete(&mut locked.admin, scram);
        set_password(&mut locked.admin, scram, PASSWORD);
    }
    late.send(b"lost");
    // On a slow machine the connection is closed before the 401.
    assert!(!late.rest().starts_with(b"HTTP/1.1 200"));
    assert_eq!(locked.admin.accepted("t", 0, batch::of(&["after"])), 1);
    for http in [&mut stream, &mut idle, &mut early, &mut stalled] {
        assert_eq!(http.rest(), b"");
    }
    assert_eq!(namesake.call("GET", "/topics", &[], b"").status, 401, "it is still open");
    assert_eq!(locked.request(&ada, "GET /topics", &[], b"").response().status, 200);
}
