//! Topics that the configuration file or `KAFKA_CREATE_TOPICS` declares for the start.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use uringlog::config::{ServerConfig, Sources};
use uringlog::server::{EngineChoice, Server, ServerOptions};

use crate::serving::{PROGRAM, Serving, command, said};

fn program(line: &str, list: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(line.split(' ')).arg("--kafka-env").env_clear().env("KAFKA_CREATE_TOPICS", list);
    command
}

fn serve(data: &Path, list: &str) -> Command {
    program(&format!("serve --listen 127.0.0.1:0 --dir {}", data.display()), list)
}

/// Each declared topic as one line.
fn declared(file: &str, list: &str, separator: &str) -> Vec<String> {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("settings");
    fs::write(&path, file).expect("ours");
    let variables = [("KAFKA_CREATE_TOPICS", list), ("KAFKA_CREATE_TOPICS_SEPARATOR", separator)];
    let sources = Sources {
        file: Some(path),
        environment: variables.map(|(name, value)| (name.to_owned(), value.into())).into(),
        reads_kafka_variables: true,
        ..Sources::default()
    };
    let topics = ServerConfig::load(&sources).expect("valid").declared_topics;
    let lines = topics
        .iter()
        .map(|topic| format!("{} {:?} {:?}", topic.name, topic.partitions, topic.configs));
    lines.collect()
}

#[test]
fn every_form_declares_the_same_topics() {
    let expected = [r#"a.b Some(3) {"cleanup.policy": "compact,delete"}"#, "c None {}"];
    let toml = "[topics.\"a.b\"]\npartitions = 3\n\
                config.cleanup.policy = [\"compact\", \"delete\"]\n[topics.c]\n";
    let properties =
        "topics=c\ntopics.a.b.partitions=3\ntopics.a.b.config.cleanup.policy=compact,delete\n";
    for (file, list, separator) in [
        (toml, "", ""),
        (properties, "", ""),
        ("topics.a.b.partitions = 9", "a.b:3:1:compact,delete,c", ""),
        ("", "\" a.b:3:3:compact,delete ,\r\n c, \"", ""),
        ("", "a.b:3:1:compact,delete;c", ";"),
        ("", "a.b:3:1:compact,delete\nc::\n", r"$'\n'"),
        ("", "a.b:3:1 --config cleanup.policy=compact,delete c", ""),
    ] {
        assert_eq!(declared(file, list, separator), expected, "{file}{list}");
    }
}

#[test]
fn a_bad_declaration_fails_the_check_with_its_cause() {
    for (options, list, cause) in [
        ("", "a:0:1", "at least 1"),
        ("", "a:10001:1", "use 1 to 10000"),
        ("", "a:1:1:compacted", "compact, delete"),
        ("", "a:1:1:compact:x", "is not NAME"),
        ("", "a/b", "\"a/b\""),
        ("", "a:1,a:2", "says 1"),
        ("", "a.b,a_b", "collides"),
        ("", "__consumer_offsets", "internal"),
        (" --set uringlog.partitions.max=5", "a:3,b:3", "the limit is 5"),
        (" --set topics.a.replication.factor=3", "", "one replica"),
        (" --set topics.a.retention.ms=1", "", "topics.NAME.config.CONFIG"),
        (" --set topics.a.config.retension.ms=1", "", "did you mean retention.ms"),
        (" --set topics.a.config.remote.storage.enable=true", "", "--remote"),
    ] {
        let told = said(program(&format!("config check{options}"), list), b"");
        assert!(told.code == Some(1) && told.out.contains(cause), "{list}: {}", told.out);
    }
}

#[test]
fn a_start_creates_missing_topics_and_changes_none() {
    let data = tempfile::tempdir().expect("a folder");
    let start = |list| Serving::spawn(serve(data.path(), list), tempfile::tempdir().expect("ours"));
    let first = start("a.b:2:1:compact --config min.insync.replicas=2");
    assert!(first.fine("topic describe a.b").contains("compact"));
    drop(first);
    let second = start("a.b:3:1:delete,c:1:1");
    assert!(second.fine("topic describe a.b").contains("compact"));
    second.fine("topic describe c");
    drop(second);
    assert!(data.path().join("a.b-1").exists() && !data.path().join("a.b-2").exists());
    let mut colliding = serve(data.path(), "a_b");
    colliding.args(["--shards", "1"]);
    let told = said(colliding, b"");
    assert!(told.err.contains("collides") && !told.out.contains("ready:"), "{}", told.err);
}

#[test]
fn health_fails_until_the_declared_topics_are_created() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("settings");
    fs::write(&file, "topics=orders\njournal.enable=false\n").expect("ours");
    let server = Server::begin(ServerOptions {
        config: ServerConfig::load(&Sources { file: Some(file), ..Sources::default() })
            .expect("valid"),
        directory: folder.path().join("data"),
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into(),
        advertise: None,
        shards: 1,
        engine: EngineChoice::Auto,
        log_levels: None,
        faults: None,
    });
    let server = server.expect("it starts");
    let address = server.addresses().next().expect("it listens").to_string();
    let say = |line| said(command(line, &address), b"");

    assert!(!say("topic list").fine().contains("orders"));
    assert!(say("health").failed().contains("declared topics"));
    assert!(server.wait_until_complete(|| false).expect("the topic is created"));
    say("topic delete orders").fine();
    say("health").fine();
    server.stop().expect("it stops");
}
