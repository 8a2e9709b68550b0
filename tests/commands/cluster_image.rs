//! `uringlog cluster image` on logs that Apache Kafka's controllers wrote. The text files beside
//! them have what Kafka's tools said of the same cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::serving::{Said, command, said};

const FOLDER: &str = "__cluster_metadata-0";
const SEGMENT: &str = "00000000000000000000.log";

fn sample(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/samples/metadata-{version}"))
}

fn run(path: &Path, options: &str) -> Said {
    let mut command = command(&format!("cluster image {options}"), "");
    command.arg(path);
    said(command, b"")
}

fn image(path: &Path) -> Value {
    serde_json::from_str(&run(path, "--json").fine()).expect("JSON")
}

/// A copy of the sample's metadata log, and the path of the snapshot in the middle of it.
fn copy(version: &str) -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a folder");
    let mut snapshots = Vec::new();
    for entry in fs::read_dir(sample(version).join("data").join(FOLDER)).expect("it is there") {
        let from = entry.expect("listed").path();
        let to = folder.path().join(from.file_name().expect("a name"));
        fs::write(&to, fs::read(&from).expect("read")).expect("written");
        snapshots.extend(
            to.extension().is_some_and(|extension| extension == "checkpoint").then(|| to.clone()),
        );
    }
    (folder, snapshots.into_iter().max().expect("it has snapshots"))
}

/// Compares with the lines of `kafka-topics --describe`, and counts the partitions.
fn compare_topics(image: &Value, described: &str) -> usize {
    let topics = image["topics"].as_array().expect("a list");
    let mut partitions = 0;
    for line in described.lines() {
        let fields =
            BTreeMap::from_iter(line.split('\t').filter_map(|field| field.split_once(": ")));
        let topic = topics.iter().find(|topic| topic["name"] == fields["Topic"]).expect(line);
        let Some(number) = fields.get("Partition") else {
            assert_eq!(topic["id"], fields["TopicId"]);
            continue;
        };
        let found = &topic["partitions"][number.parse::<usize>().expect(line)];
        assert_eq!(found["leader"], json!(fields["Leader"].parse::<i32>().ok()), "{line}");
        for (key, name) in [
            ("replicas", "Replicas"),
            ("isr", "Isr"),
            ("elr", "Elr"),
            ("last_known_elr", "LastKnownElr"),
            ("adding", "Adding Replicas"),
            ("removing", "Removing Replicas"),
        ] {
            let ids = fields.get(name).into_iter().flat_map(|list| list.split(','));
            let ids: Value = ids.filter_map(|id| id.parse::<i32>().ok()).collect();
            assert_eq!(found[key], ids, "{key} of {line}");
        }
        partitions += 1;
    }
    partitions
}

#[test]
fn it_says_what_kafkas_tools_say() {
    for (version, level) in [("4.3.1", 30), ("4.4.0", 33)] {
        let text = |name: &str| fs::read_to_string(sample(version).join(name)).expect("text");
        let image = image(&sample(version).join("data"));
        let topics = image["topics"].as_array().expect("a list").iter();
        let count: usize =
            topics.filter_map(|topic| topic["partitions"].as_array()).map(Vec::len).sum();
        assert_eq!(compare_topics(&image, &text("topics.txt")), count);
        for line in text("features.txt").lines() {
            let words = Vec::from_iter(line.split_whitespace());
            assert_eq!(image["features"][words[1]], words[7].parse().unwrap_or(level), "{line}");
        }
        for (at, line) in text("brokers.txt").lines().skip(1).enumerate() {
            let words = Vec::from_iter(line.split_whitespace());
            let broker = &image["brokers"][at];
            assert_eq!(broker["id"].to_string(), words[0]);
            assert_eq!(broker["listeners"]["PLAINTEXT"], words[1..3].join(":"));
            assert_eq!(broker["rack"], words[3]);
            assert_eq!(broker["fenced"], words[4] == "fenced");
        }
    }
}

#[test]
fn the_table_has_a_row_for_each_partition() {
    let text = run(&sample("4.4.0").join("data"), "").fine();
    let row = text.lines().find(|line| line.starts_with("offline")).expect(&text);
    let words = Vec::from_iter(row.split_whitespace());
    assert_eq!((&words[1..3], &words[5..8]), (&["0", "none"][..], &["2", "-", "2"][..]), "{text}");
}

#[test]
fn log_and_snapshot_agree_by_whichever_path() {
    for version in ["4.3.1", "4.4.0"] {
        let whole = image(&sample(version).join("data"));
        let (folder, snapshot) = copy(version);
        assert_eq!(image(folder.path()), whole);
        assert_eq!(image(&folder.path().join(SEGMENT)), whole);
        let earlier = image(&snapshot);
        assert!(earlier["end_offset"].as_u64() < whole["end_offset"].as_u64());
        assert_eq!(earlier["features"], whole["features"]);
        fs::write(&snapshot, b"damaged").expect("written");
        let told = run(folder.path(), "--json");
        assert!(told.err.contains("passed over"), "{}", told.err);
        assert_eq!(serde_json::from_str::<Value>(&told.fine()).expect("JSON"), whole);
        assert!(run(&snapshot, "").failed().contains(".checkpoint"));
    }
}

#[test]
fn a_torn_end_is_named_and_damage_refused() {
    let (folder, snapshot) = copy("4.3.1");
    let path = folder.path().join(SEGMENT);
    let whole = image(folder.path());
    let mut bytes = fs::read(&path).expect("read");
    fs::write(&path, [&bytes[..], &[0; 500]].concat()).expect("written");
    assert_eq!(image(folder.path()), whole);
    fs::write(&path, &bytes[..bytes.len() - 3]).expect("written");
    assert!(run(folder.path(), "").err.contains("cut short"));
    assert!(image(folder.path())["end_offset"].as_u64() < whole["end_offset"].as_u64());
    *bytes.last_mut().expect("it has batches") ^= 1;
    fs::write(&path, &bytes).expect("written");
    assert!(run(folder.path(), "").failed().contains("position"));
    fs::remove_file(snapshot).expect("removed");
    fs::rename(path, folder.path().join("00000000000000000009.log")).expect("renamed");
    assert!(run(folder.path(), "").failed().contains("no sound snapshot"));
    assert!(run(&sample("4.3.1"), "").failed().contains("no metadata log is here"));
    assert!(run(&folder.path().join("absent"), "").failed().contains("cannot read"));
}
