//! Directories that earlier releases have left, stopped or killed, open whole.

use std::fs::File;
use std::path::Path;

use crate::support::process::Launch;

/// What `consume` prints, sorted, beside what the release itself printed.
fn check(release: &str, name: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/samples").join(release);
    let unpacked = |extension: &str| {
        let file = File::open(folder.join(format!("{name}.{extension}.zst"))).expect("a sample");
        zstd::decode_all(file).expect("zstd")
    };
    let kept = Launch::new("auto");
    tar::Archive::new(&unpacked("tar")[..]).unpack(kept.place()).expect("a whole archive");
    // The samples grow older than any retention.
    let launch = kept
        .clone()
        .in_directory(&kept.place().join("d"))
        .set("log.initial.task.delay.ms=86400000");
    let broker = launch.start();
    let address = format!("127.0.0.1:{}", broker.port());
    let consume =
        ["consume", "keep", "--from", "earliest", "--json", "--isolation", "read-committed"];
    let output = launch.command(&consume).env("URINGLOG_BOOTSTRAP", address).output();
    let sorted = |bytes: Vec<u8>| {
        let text = String::from_utf8(bytes).expect("JSON");
        let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
        lines.sort();
        lines
    };
    let found = sorted(output.expect("it runs").stdout);
    let wanted = sorted(unpacked("want"));
    assert!(1_000 < wanted.len() && found == wanted, "{release} {name}: {} lines", found.len());
    assert_eq!(broker.count("losses"), 0, "{release} {name}");
    assert!(broker.stop().0.status.success(), "{release} {name}");
}

#[test]
fn directories_of_earlier_releases_open_whole() {
    for release in ["94c2d84", "ed7cff6", "a3dc8b2"] {
        check(release, "clean");
        check(release, "killed");
    }
}
