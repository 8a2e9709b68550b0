//! The server on file systems that only it sees: an overlay, and a small one.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::support::process::{Launch, directory};
use crate::support::{batch, wait};

/// Runs the server after the shell command `mount`, in which `$0` is the data directory.
fn mounted(launch: Launch, mount: &str) -> Option<Launch> {
    let script = format!("{mount} && exec \"$@\"");
    let place = launch.place().display().to_string();
    let wrapper = ["unshare", "--mount", "sh", "-c", &script, &place];
    let trial = Command::new(wrapper[0]).args(&wrapper[1..]).arg("true").status();
    if !trial.is_ok_and(|status| status.success()) {
        crate::skip::skip(&format!("this host does not allow `{mount}`"));
        return None;
    }
    Some(launch.wrapped(wrapper))
}

#[test]
fn the_names_of_folders_in_a_lower_layer_can_be_used_again() {
    let broker = Launch::new("auto").start();
    let mut client = broker.connect();
    client.create("deleted", 2, &[]);
    client.accepted("deleted", 0, batch::of(&["old"]));
    let launch = broker.stop().1;
    // This folder has records, and a topic id that the server does not know.
    let segment = "00000000000000000000.log";
    let stray = launch.place().join("stray-0");
    fs::create_dir(&stray).expect("it is ours");
    fs::copy(launch.place().join("deleted-0").join(segment), stray.join(segment)).expect("a copy");
    let topic_id = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAZA";
    fs::write(stray.join("partition.metadata"), topic_id).expect("it is ours");
    let records = fs::read(stray.join(segment)).expect("the segment");

    let upper = directory();
    let upper = upper.path().display();
    let mount = format!(
        "mount -t tmpfs none {upper} && mkdir {upper}/u {upper}/w && mount -t overlay none \
         -o lowerdir=$0,upperdir={upper}/u,workdir={upper}/w,redirect_dir=off $0"
    );
    let place = launch.place().display().to_string();
    let Some(launch) = mounted(launch, &mount) else { return };
    let broker = launch.start();
    let mut client = broker.connect();
    assert_eq!(client.end("deleted", 0), 1);
    client.delete("deleted");
    for topic in ["deleted", "stray"] {
        client.create(topic, 2, &[]);
        assert_eq!(client.accepted(topic, 0, batch::of(&["new"])), 0);
    }

    let entries = fs::read_dir(format!("/proc/{}/root{place}", broker.pid())).expect("its view");
    let mut strays = Vec::from_iter(entries.map(|entry| entry.expect("an entry").path()));
    strays.retain(|path| path.to_string_lossy().ends_with("-stray"));
    let [stray] = &strays[..] else { panic!("{strays:?}") };
    assert_eq!(fs::read(stray.join(segment)).expect("the segment"), records);
}

#[test]
fn the_predicted_deletion_allows_for_the_early_rolls_of_a_small_disk() {
    let launch = Launch::new("auto").shards(1);
    let Some(launch) = mounted(launch, "mount -t tmpfs -o size=300m none $0") else { return };
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("alarms", 1, &[("retention.bytes", "5000000")]);
    let first = batch::of(&["first"]);
    client.accepted("alarms", 0, first.clone());
    let predicted = wait::for_some("the prediction", || {
        let response = broker.get("/status?match=alarms");
        let (_, rest) = response.split_once("\"after_bytes\":")?;
        serde_json::Deserializer::from_str(rest).into_iter::<Value>().next()?.ok()?.as_u64()
    });
    // The first segment rolls at a quarter of the limit, and then the later ones have to reach it.
    assert_eq!(predicted, 6_250_000 - u64::try_from(first.len()).expect("small"));

    broker.await_written();
    let folder = launch.place().join("alarms-0");
    let mut explain = Command::new("nsenter");
    explain.arg(format!("--mount=/proc/{}/ns/mnt", broker.pid()));
    explain.args([env!("CARGO_BIN_EXE_uringlog"), "explain"]).arg(folder);
    let said = String::from_utf8(explain.output().expect("it runs").stdout).expect("text");
    assert!(said.contains("short of space, so the limit is 1,250,000"), "{said}");
    assert!(said.contains("is deleted after 6,249,9"), "{said}");
}
