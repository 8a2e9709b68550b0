//! What the commands say before a costly step, and after a common mistake.

use std::fs;
use std::process::Command;

use crate::serving::{PROGRAM, Serving, said};
use crate::terminal::typed_at;

const OFFSETS: &str = "__consumer_offsets";

#[test]
fn deleting_an_internal_topic_is_explained_and_a_terminal_is_asked() {
    let server = Serving::with_options(&["--set", "offsets.topic.num.partitions=1"]);
    server.fine("topic create t --partitions 1");
    let commit = || server.fine("group reset g --topic t --to-earliest --execute");
    let topics = || server.fine("topic list --internal");
    commit();
    for line in [format!("delete t {OFFSETS}"), format!("trim {OFFSETS} --before latest")] {
        let declined = typed_at(&server, &format!("topic {line}"), b"\n");
        assert!(declined.out.contains("committed offsets"), "{declined:?}");
        assert!(declined.out.contains("nothing was changed"), "{declined:?}");
        assert_eq!(declined.code, Some(1));
    }
    assert_eq!(topics().lines().count(), 3);
    let delete = format!("topic delete {OFFSETS}");
    assert!(!typed_at(&server, &format!("{delete} --dry-run"), b"").fine().contains("Go on?"));
    assert!(typed_at(&server, &delete, b"y\n").fine().contains("deleted topic"));
    commit();
    assert!(!typed_at(&server, &format!("{delete} --yes"), b"").fine().contains("Go on?"));
    commit();
    let scripted = server.say(&delete);
    assert!(scripted.err.contains("committed offsets"), "{scripted:?}");
    scripted.fine();
    assert!(!topics().contains(OFFSETS));
    assert_eq!(typed_at(&server, "topic delete t", b"").fine(), "deleted topic t\n");
}

#[test]
fn a_trim_beyond_one_partitions_end_names_the_range_and_trims_none() {
    let server = Serving::start();
    server.fine("topic create t --partitions 2");
    server.feed("produce t --partition 0", b"a\nb\nc\n");
    server.feed("produce t --partition 1", b"d\n");
    let refusal = server.say("topic trim t --before 2").failed();
    assert!(refusal.contains("partition 1 has 0 to 1"), "{refusal}");
    assert_eq!(server.fine("consume t --partition 0"), "a\nb\nc\n");
}

#[test]
fn a_setting_that_is_fixed_names_the_one_that_is_not() {
    let server = Serving::start();
    let refusal = server.say("config set brokers log.retention.hours=2").failed();
    let advice = refusal.split_once(": uringlog ").expect("it names a command").1;
    assert_eq!(advice, "config set brokers log.retention.ms=7200000\n");
    server.fine(advice);
    assert!(server.say("config set broker/1 num.partitions=2").failed().contains("restart"));
}

#[test]
fn a_denial_names_the_acl_and_not_the_denied_login() {
    let class = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let server = Serving::with_options(&["--set", class]);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let login = folder.path().join("ada.properties");
    fs::write(&login, "client.id=ada\n").expect("ours");
    let address = &server.address;
    for (line, acl) in [
        ("produce t", "--producer --topic t"),
        ("consume t", "--operation Read --topic t"),
        ("topic describe t", "--operation OPERATION --topic t"),
    ] {
        let line = format!("{line} -b {address} --command-config {}", login.display());
        let refusal = server.say(&line).failed();
        let command = format!("acl add --allow-principal User:NAME {acl} -b {address}\n");
        assert!(refusal.ends_with(&command), "{refusal}");
    }
}

#[test]
fn an_offline_partition_hides_no_other() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let run = |line: &str| {
        let mut command = Command::new(PROGRAM);
        command.args(line.split_whitespace()).current_dir(folder.path());
        command
    };
    let serve = || {
        let command = run("serve --listen 127.0.0.1:0 --dir data");
        Serving::spawn(command, tempfile::tempdir().expect("a temporary directory"))
    };
    let server = serve();
    server.fine("topic create t --partitions 2");
    server.feed("produce t --partition 0", b"a\n");
    server.feed("produce t --partition 1", b"b\n");
    drop(server);
    said(run("recover data --shards 1"), b"").fine();
    for time in ["1970-01-02", "86400000", "@86400000"] {
        let text = said(run(&format!("explain data/t-1 --timestamp {time}")), b"").fine();
        assert!(text.contains("86400000"), "{text}");
    }
    let segment = folder.path().join("data/t-0/00000000000000000000.log");
    fs::rename(&segment, segment.with_extension("log.gz")).expect("ours");
    let server = serve();
    let table = server.fine("topic describe t");
    let ends = Vec::from_iter(table.lines().filter_map(|row| row.split_whitespace().last()));
    assert_eq!(ends[1..], ["STATE", "offline", "-"], "{table}");
    let partitions = &server.json("topic describe t")[0]["partitions"];
    assert_eq!(partitions[0]["error"], "KAFKA_STORAGE_ERROR");
    assert_eq!(partitions[1]["high_watermark"], 1);
    let offsets = server.say("offsets t");
    assert_eq!((offsets.code, offsets.out.lines().count()), (Some(1), 2), "{offsets:?}");
}

#[test]
fn the_short_from_is_explained() {
    let say = |line: &str| said(crate::serving::command(line, "127.0.0.1:0"), b"");
    for line in ["consume t -f %s", "consume t -f"] {
        let refusal = say(line).err;
        assert!(refusal.contains("--format") && refusal.contains("--follow"), "{refusal}");
    }
}

#[test]
fn doctor_fails_where_no_server_could_create_its_directory() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("file");
    fs::write(&file, "").expect("ours");
    let link = folder.path().join("link");
    std::os::unix::fs::symlink("unmounted", &link).expect("ours");
    for directory in [file.join("data"), link] {
        let mut doctor = Command::new(PROGRAM);
        doctor.args(["doctor", "--dir"]).arg(directory);
        let report = said(doctor, b"");
        assert!(report.out.contains("cannot store data"), "{report:?}");
        assert_eq!(report.code, Some(1));
    }
}
