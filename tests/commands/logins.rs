//! How the commands log in: with a provider's tokens, and with passwords from files.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64_URL, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;
use uringlog::config::read_client_properties;

use crate::provider::{Provider, response};
use crate::serving::{PROGRAM, Said, Serving, said};

const SETTINGS: &str = "listeners=SASL_PLAINTEXT://127.0.0.1:0
sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-256
sasl.oauthbearer.jwks.endpoint.url=file:jwks
uringlog.first.user=admin
uringlog.first.password.file=password
group.initial.rebalance.delay.ms=0
";
const MODULE: &str = "sasl.jaas.config=M required";

/// A server that wants a login, and the directory of its files.
struct Locked {
    server: Serving,
    folder: PathBuf,
}

impl Locked {
    fn start(password: &str) -> Locked {
        let directory = files(password);
        let folder = directory.path().to_owned();
        let mut serve = Command::new(PROGRAM);
        serve.args(["serve", "--dir", "data", "--config", "settings"]).current_dir(&folder);
        Locked { server: Serving::spawn(serve, directory), folder }
    }

    fn say(&self, line: &str, properties: &str) -> Said {
        let properties = format!("security.protocol=SASL_PLAINTEXT\n{properties}");
        fs::write(self.folder.join("client"), properties).expect("it is ours");
        let mut command = self.server.command(&format!("{line} --command-config client"));
        command.current_dir(&self.folder);
        said(command, b"")
    }
}

fn files(password: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let x = BASE64_URL.encode(key().public_key());
    let jwks = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]}).to_string();
    for (name, text) in [("settings", SETTINGS), ("jwks", &jwks), ("password", password)] {
        fs::write(directory.path().join(name), text).expect("it is ours");
    }
    directory
}

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("32 bytes")
}

fn token() -> String {
    let parts = [r#"{"alg":"EdDSA"}"#, r#"{"sub":"ada","iat":1,"exp":9000000000}"#];
    let signed = parts.map(|part| BASE64_URL.encode(part)).join(".");
    format!("{signed}.{}", BASE64_URL.encode(key().sign(signed.as_bytes())))
}

fn grant(field: &str) -> Vec<u8> {
    response("200 OK", json!({field: token(), "refresh_token": "kept"}).to_string())
}

fn bearer(provider: &Provider, more: &str) -> String {
    format!(
        "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={}\n\
         sasl.oauthbearer.client.id=m e\nsasl.oauthbearer.client.secret=a+b/c=\n{more}",
        provider.url
    )
}

#[test]
fn a_token_is_asked_for_as_kafka_asks() {
    let locked = Locked::start("a");
    for (encodes, login, scope) in
        [("TRUE", "m+e:a%2Bb%2Fc%3D", "a+b%253A"), ("false", "m e:a+b/c=", "a+b%3A")]
    {
        let busy = [response("503 Busy", ""), Vec::new(), grant("id_token")];
        let provider = Provider::start(busy.into());
        let more =
            format!("sasl.oauthbearer.header.urlencode={encodes}\nsasl.oauthbearer.scope=a b%3A");
        locked.say("topic list", &bearer(&provider, &more)).fine();
        let [_, _, last] = &provider.requests()[..] else { panic!("not three requests") };
        assert!(last.contains(&format!("Basic {}\r\n", BASE64_STANDARD.encode(login))), "{last}");
        assert!(last.ends_with(&format!("grant_type=client_credentials&scope={scope}")), "{last}");
    }
}

#[test]
fn a_providers_refusal_is_shown_without_secrets() {
    let locked = Locked::start("a");
    let refusal = r#"{"error": "invalid_client", "error_description": "a+b/c= is wrong"}"#;
    for (status, body, words) in [
        ("401 No", refusal, r#"HTTP status 401, "invalid_client", "(hidden) is wrong""#),
        ("200 OK", refusal, "invalid_client"),
        ("200 OK", r#"{"refresh_token":"kept"}"#, "access_token or id_token"),
        ("200 OK", "access_token=a&refresh_token=kept", "access_token or id_token"),
    ] {
        let provider = Provider::start(vec![response(status, body)]);
        let said = locked.say("topic list", &bearer(&provider, "")).failed();
        assert!(said.contains(words) && !said.contains("kept"), "{said}");
        assert!(!said.contains("password"), "{said}");
        assert_eq!(provider.requests().len(), 1);
    }
    let provider = Provider::start(vec![response("503 Busy", "")]);
    let brief = bearer(&provider, "sasl.login.retry.backoff.max.ms=1");
    assert!(locked.say("topic list", &brief).failed().contains("HTTP status 503"));
}

#[test]
fn the_connections_of_a_command_share_one_token() {
    let locked = Locked::start("a");
    for line in [
        "topic create t",
        "bench produce t --duration 50ms --rate 100",
        "consume t --group g",
        "group describe g",
        "top --once",
    ] {
        let provider = Provider::start(vec![grant("access_token")]);
        locked.say(line, &bearer(&provider, "")).fine();
        assert_eq!(provider.requests().len(), 1, "{line}");
    }
}

#[test]
fn extensions_reach_the_broker() {
    let locked = Locked::start("a");
    let provider = Provider::start(vec![grant("access_token")]);
    let relay = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let line = format!("health -b {}", relay.local_addr().expect("it is bound"));
    let mut broker = TcpStream::connect(&locked.server.address).expect("it listens");
    let heard = std::thread::spawn(move || {
        let (mut client, _) = relay.accept().expect("a client");
        let [mut from, mut to] =
            [&broker, &client].map(|socket| socket.try_clone().expect("a socket"));
        std::thread::spawn(move || io::copy(&mut from, &mut to));
        let mut heard = Vec::new();
        let mut piece = [0; 1024];
        while let Ok(count @ 1..) = client.read(&mut piece) {
            heard.extend_from_slice(&piece[..count]);
            broker.write_all(&piece[..count]).expect("it reads");
        }
        String::from_utf8_lossy(&heard).into_owned()
    });
    let both = format!("sasl.oauthbearer.extensions=a=1, b=2\\,3\n{MODULE} extension_c=\"4\";");
    locked.say(&line, &bearer(&provider, &both)).fine();
    let expected = format!("n,,\x01auth=Bearer {}\x01a=1\x01b=2,3\x01c=4\x01\x01", token());
    assert!(heard.join().expect("no panic").contains(&expected));
    for bad in ["auth=x", "a", "a1=b", "a=é"] {
        let properties = bearer(&provider, &format!("sasl.oauthbearer.extensions={bad}"));
        assert!(locked.say("topic list", &properties).failed().contains("an extension needs"));
    }
}

#[test]
fn passwords_are_read_as_their_files_mean_them() {
    let locked = Locked::start("a7\\Kq\\u\\\r\n \t\r\n");
    let kcat = "sasl.password=a7\\Kq\\u\\\nsasl.username=admin\nsasl.mechanism=SCRAM-SHA-256";
    for (password, warns) in [("b \n", true), ("b\n  ", false)] {
        fs::write(locked.folder.join("new"), password).expect("it is ours");
        let said = locked.say("user add ada --password-file new", kcat);
        assert_eq!((said.code, said.err.contains("with a blank")), (Some(0), warns), "{said:?}");
    }
    for (beside, expected) in [("ssl.ca.location=a", r"a\\b"), ("ssl.truststore.type=PEM", r"a\b")]
    {
        let path = locked.folder.join("client");
        fs::write(&path, format!("ssl.key.password=a\\\\b\n{beside}")).expect("it is ours");
        assert_eq!(read_client_properties(&path).expect("valid")["ssl.key.password"], expected);
    }
}

#[test]
fn a_check_warns_of_a_missing_issuer_and_of_a_blank_in_the_password() {
    for (password, issuer, warns) in [("a \n", "", true), ("a\n", "i", false)] {
        let directory = files(password);
        let mut check = Command::new(PROGRAM);
        check.args(["config", "check", "settings", "--set"]).current_dir(directory.path());
        check.arg(format!("sasl.oauthbearer.expected.issuer={issuer}"));
        let out = said(check, b"").fine();
        let told =
            ["expected.issuer is not set", "with a blank"].map(|phrase| out.contains(phrase));
        assert_eq!(told, [warns; 2], "{out}");
    }
}

#[test]
fn an_https_provider_needs_no_authorities_of_the_system() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.arg("-rm").env_remove("SSL_CERT_FILE");
        command
    };
    if !unshare().arg("true").output().is_ok_and(|output| output.status.success()) {
        return crate::skip::skip("there are no user namespaces");
    }
    let script = r#"for it in /etc/ssl /etc/pki; do [ ! -d $it ] || mount -t tmpfs none $it; done
        exec "$0" config check settings --set "$1""#;
    let url = "sasl.oauthbearer.jwks.endpoint.url=https://localhost:1";
    let directory = files("a");
    let mut check = unshare();
    check.args(["sh", "-ec", script, PROGRAM, url]).current_dir(directory.path());
    said(check, b"").fine();
}
