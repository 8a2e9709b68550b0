//! `uringlog cluster found`, `seed`, `leave` and `reassign`, as far as they need no controller that
//! runs. `tests/system/cluster/case_founding.py` has the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use uringlog::cli::cluster_reassign::layout::{Layout, Racks, place};
use uringlog::format::kraft::{MetadataRecord, PartitionRecord};
use uringlog::format::kraft_snapshot::Snapshot;
use uringlog::units::{BrokerId, LeaderEpoch, Timestamp};

use crate::serving::{PROGRAM, Said, Serving, said};

const FILE: &str = "data/cluster-founding.checkpoint";
const METADATA: &str = "data/__cluster_metadata-0";
const BOOTSTRAP: &str = "controller/bootstrap.checkpoint";
const FIRST_SNAPSHOT: &str =
    "controller/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";

/// `data` and `controller`, side by side.
struct Place(tempfile::TempDir);

impl Place {
    /// With a sample that a release has written, of cluster `c` once it is founded.
    fn of_release(sample: &str) -> Place {
        let place = Place(tempfile::tempdir().expect("a temporary directory"));
        let archive = fs::File::open(samples().join(format!("{sample}.tar.zst"))).expect("there");
        let mut archive = tar::Archive::new(zstd::Decoder::new(archive).expect("zstd"));
        archive.set_preserve_ownerships(false);
        archive.unpack(place.0.path()).expect("a whole archive");
        fs::rename(place.path("d"), place.path("data")).expect("its folder");
        place
    }

    fn new() -> Place {
        Place::of_release("ed7cff6/clean")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(line.split_whitespace()).current_dir(self.0.path()).env_remove("RUST_LOG");
        command
    }

    fn say(&self, line: &str) -> Said {
        said(self.command(line), b"")
    }

    fn serve(&self, options: &str) -> Serving {
        let line = format!("serve --listen 127.0.0.1:0 --dir data {options}");
        Serving::spawn(self.command(&line), tempfile::tempdir().expect("a temporary directory"))
    }

    #[track_caller]
    fn refuses(&self, line: &str, reason: &str) {
        let before = files(self.0.path());
        let error = self.say(line).failed();
        assert!(error.contains(reason), "{error}");
        assert!(before == files(self.0.path()), "{line} has changed something");
    }

    /// What `kafka-storage format` leaves: Kafka 4.3 in [`BOOTSTRAP`], 4.4 in [`FIRST_SNAPSHOT`].
    fn format(&self, file: &str, identity: &str, metadata_version: i16) {
        let _ = fs::remove_dir_all(self.path("controller"));
        fs::create_dir_all(self.path("controller/__cluster_metadata-0")).expect("room");
        let text = format!("version=1\n{}\n", identity.replace(' ', "\n"));
        fs::write(self.path("controller/meta.properties"), text).expect("room");
        let levels = [
            ("metadata.version", metadata_version),
            ("group.version", 1),
            ("share.version", 1),
            ("transaction.version", 2),
        ];
        let level =
            |(name, level)| MetadataRecord::FeatureLevel { name: str::to_owned(name), level };
        self.write_records(FIRST_SNAPSHOT, &[]);
        self.write_records(file, &levels.map(level));
    }

    fn records(&self, file: &str) -> Vec<MetadataRecord> {
        let snapshot = Snapshot::decode(&fs::read(self.path(file)).expect("there")).expect("whole");
        snapshot.values.iter().map(|value| MetadataRecord::decode(value).expect("known")).collect()
    }

    fn write_records(&self, file: &str, records: &[MetadataRecord]) {
        let values = records.iter().map(MetadataRecord::encode).collect();
        let bytes = Snapshot { values, ..Snapshot::default() }.encode(LeaderEpoch(0), Timestamp(1));
        fs::write(self.path(file), bytes).expect("room");
    }

    /// Makes `data` a stopped member's, in whose cluster `change` has happened to each partition.
    fn become_member(&self, change: impl Fn(&str, &mut PartitionRecord)) {
        self.say("cluster found data").fine();
        let mut records = self.records(FILE);
        let mut topic = String::new();
        for record in &mut records {
            match record {
                MetadataRecord::Topic { name, .. } => topic = name.to_string(),
                MetadataRecord::Partition(partition) => change(&topic, partition),
                _ => {}
            }
        }
        fs::remove_file(self.path(FILE)).expect("there");
        fs::create_dir(self.path(METADATA)).expect("room");
        let name = format!("{METADATA}/00000000000000000099-0000000001.checkpoint");
        self.write_records(&name, &records);
    }

    fn strays_of(&self, prefix: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.path("data")).expect("there").flatten();
        let is_it = |name: &str| name.starts_with(prefix) && name.ends_with("-stray");
        all.filter(|entry| is_it(&entry.file_name().to_string_lossy()))
            .map(|entry| entry.path())
            .collect()
    }
}

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/samples")
}

/// Lock files come and stay.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(folder).expect("there").flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            all.extend(files(&path));
        } else if !path.ends_with(".lock") {
            all.insert(path.clone(), fs::read(path).expect("readable"));
        }
    }
    all
}

fn next_producer_id(records: &[MetadataRecord]) -> i64 {
    let found = records.iter().find_map(|record| match record {
        MetadataRecord::ProducerIds { next, .. } => Some(next.0),
        _ => None,
    });
    found.expect("there is always one")
}

#[test]
fn a_released_directory_comes_back_from_a_founding_with_all_that_it_had() {
    let place = Place::of_release("ed7cff6/killed");
    place.refuses("cluster found data", "run `uringlog recover data` first");
    place.say("recover data").fine();
    let founded = place.say("cluster found data --node-id 7").fine();
    assert!(founded.contains("3 topics with 12 partitions, 2 SCRAM credentials"), "{founded}");
    let mode = place.path(FILE).metadata().expect("there").permissions().mode();
    assert_eq!(mode & 0o077, 0, "it has credentials");
    let first = next_producer_id(&place.records(FILE));
    place.refuses("serve --dir data --listen 127.0.0.1:0 --node-id 7", "uringlog cluster leave");
    place.say("cluster leave data").fine();
    place.refuses("cluster leave data", "has left already");
    place.say("verify data").fine();

    let server = place.serve("--node-id 7");
    let read = server.fine("consume keep --from earliest --json --isolation read-committed");
    let wanted = fs::File::open(samples().join("ed7cff6/killed.want.zst")).expect("there");
    let wanted = String::from_utf8(zstd::decode_all(wanted).expect("zstd")).expect("text");
    assert!(BTreeSet::from_iter(read.lines()) == BTreeSet::from_iter(wanted.lines()));
    assert!(server.fine("group list").contains("readers"));
    assert!(server.fine("user list").contains("ada"));
    assert!(place.say("cluster found data").failed().contains("is held by process"));
    drop(server);
    place.refuses("cluster leave controller", "no data directory");
    place.say("recover data --set node.id=7").fine();
    place.say("cluster found data").fine();
    assert!(first < next_producer_id(&place.records(FILE)));
}

#[test]
fn a_controller_is_seeded_once_in_the_file_that_its_version_reads() {
    let place = Place::new();
    for (file, version) in [(BOOTSTRAP, 30), (FIRST_SNAPSHOT, 33)] {
        place.format(file, "cluster.id=c node.id=100", version);
        let features = place.records(file);
        place.say("cluster found data --cluster-id c --controller controller").fine();
        let seeded = place.records(file);
        let own = place.records(FILE);
        assert_eq!(seeded, [&features, &own[features.len()..own.len() - 1]].concat());
        fs::write(place.path("controller/__cluster_metadata-0/quorum-state"), "").expect("room");
        place.say(&format!("cluster seed {FILE} controller")).fine();
        assert_eq!(place.records(file), seeded);
    }
    place.say("cluster leave data").fine();
    place.refuses("cluster found data --controller controller", "seeded with other metadata");
}

#[test]
fn a_controller_that_does_not_fit_leaves_both_directories_alone() {
    let place = Place::new();
    let line = "cluster found data --cluster-id c --controller controller";
    place.refuses(line, "is not formatted; format an empty directory with");
    for (identity, version, reason) in [
        ("cluster.id=d node.id=100", 30, "belongs to cluster d"),
        ("cluster.id=c node.id=1", 30, "a controller has the node id 1"),
        ("cluster.id=c node.id=100", 29, "it has metadata.version 29"),
        ("cluster.id=c node.id=100", 99, "uringlog knows at most"),
    ] {
        place.format(BOOTSTRAP, identity, version);
        place.refuses(line, reason);
    }
    place.format(BOOTSTRAP, "cluster.id=c node.id=100", 30);
    let before = files(place.0.path());
    assert!(place.say(&format!("{line} --dry-run")).fine().starts_with("dry run"));
    assert!(before == files(place.0.path()));
    place.refuses(&format!("cluster seed {BOOTSTRAP} controller"), "it is another snapshot");
    fs::write(place.path("controller/__cluster_metadata-0/quorum-state"), "").expect("room");
    place.refuses(line, "a node has been started on it");
}

#[test]
fn an_interrupted_founding_keeps_the_node_out_until_a_second_run() {
    let place = Place::new();
    let identity = fs::read(place.path("data/meta.properties")).expect("there");
    place.say("cluster found data --node-id 7").fine();
    let file = fs::read(place.path(FILE)).expect("there");
    let aside = place.strays_of("__cluster");
    fs::rename(&aside[0], place.path(METADATA)).expect("there");
    fs::write(place.path("data/meta.properties"), identity).expect("room");
    place.refuses("cluster leave data", "its founding was interrupted");
    place.refuses("cluster found data --node-id 8", "as node 7");
    // It is refused before any controller is asked, and the port is this test's.
    let port = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let own = port.local_addr().expect("bound");
    let join = format!("serve --dir data --listen 127.0.0.1:0 --node-id 1 --join {own}");
    place.refuses(&join, &format!("`uringlog cluster found {}`", place.path("data").display()));
    assert!(place.say("cluster found data").fine().contains("is broker 7"));
    assert_eq!(fs::read(place.path(FILE)).expect("there"), file);
    assert!(!place.path(METADATA).exists());
    let identity = fs::read_to_string(place.path("data/meta.properties")).expect("there");
    assert!(identity.contains("node.id=7"), "{identity}");
}

#[test]
fn only_logs_without_holes_are_founded_on() {
    let place = Place::new();
    fs::rename(place.path("data/keep-1"), place.path("away")).expect("there");
    place.refuses("cluster found data", "keep-1 has no folder with its topic's id");
    fs::rename(place.path("away"), place.path("data/keep-1")).expect("there");

    let is_log = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    let first = files(&place.path("data/keep-0")).into_keys().find(is_log).expect("a segment");
    let segment = fs::File::options().write(true).open(first).expect("there");
    segment.write_all_at(&[0xa5; 40], 70).expect("room");
    assert_eq!(place.say("cluster found data --cluster-id a;b").code, Some(2));
    place.refuses("cluster found data", "keep-0 is damaged");
    assert_eq!(place.say("repair data --in-place").code, Some(1), "records are lost");
    place.say("recover data").fine();
    let error = place.say("cluster found data").failed();
    let remedy = error
        .split('`')
        .nth(1)
        .and_then(|command| command.strip_prefix("uringlog "))
        .expect(&error);
    place.serve("").fine(remedy);
    place.say("recover data").fine();
    place.say("cluster found data").fine();
    assert!(!place.path("data/keep-0/lost.jsonl").exists(), "a member would try to heal that");
}

#[test]
fn leaving_puts_a_topic_aside_that_is_only_partly_here() {
    let place = Place::new();
    place.become_member(|topic, partition| {
        if topic == "keep" && partition.partition.0 == 2 {
            partition.replicas = vec![BrokerId(2)];
        }
    });
    let kept = Vec::from_iter(files(&place.path("data/keep-0")).into_values());
    let left = place.say("cluster leave data").fine();
    assert!(left.contains("left out: keep (3 of 4 partitions are here)"), "{left}");
    assert!(kept == Vec::from_iter(files(&place.strays_of("keep-0")[0]).into_values()));
    let image = place.say("cluster image data --json").fine();
    let image: Value = serde_json::from_str(&image).expect("JSON");
    assert_eq!(image["topics"].as_array().map(Vec::len), Some(2));
}

#[test]
fn leaving_refuses_what_would_lose_records_or_offsets() {
    let place = Place::new();
    place.become_member(|topic, partition| match (topic, partition.partition.0) {
        ("keep", 3) => partition.replicas.push(BrokerId(2)),
        ("__consumer_offsets", 1) => partition.replicas = vec![BrokerId(2)],
        _ => {}
    });
    place.refuses("cluster found data", "it is a broker of cluster");
    place.refuses("cluster leave data", "may have newer records of keep (partition 3)");
    place.refuses("cluster leave data", "all groups would lose their committed offsets");
    fs::rename(place.path("data/.kafka_cleanshutdown"), place.path("marker")).expect("there");
    place.refuses("cluster leave data --accept-loss", "the last stop was not in order");
    fs::rename(place.path("marker"), place.path("data/.kafka_cleanshutdown")).expect("there");
    assert!(place.say("cluster leave data --accept-loss").fine().contains("accepted: other"));
    assert_eq!(place.strays_of("__consumer_offsets").len(), 4);

    // As after a crash between the two renames.
    fs::rename(place.path(METADATA), place.path(&format!("{METADATA}.tmp"))).expect("there");
    fs::write(place.path("data/cluster-member"), "").expect("room");
    assert!(place.say("cluster leave data").fine().contains("2 topics with 8 partitions"));
    assert!(place.serve("").fine("topic list").contains("keep"));
}

#[test]
fn a_reassignment_that_cannot_be_is_refused() {
    let server = Serving::with_topic("t");
    for (options, reason) in [
        ("--replicas 3", "t-0 is to have 3 replicas, and 1 broker can take them"),
        ("--to 1,2", "there is no broker 2"),
        ("--without 1", "and 0 brokers can take them"),
        ("--min-isr 2", "fewer replicas than --min-isr"),
        ("--topic u", "there is no topic u"),
    ] {
        let error = server.say(&format!("cluster reassign {options}")).failed();
        assert!(error.contains(reason), "{error}");
    }
    assert!(server.fine("cluster reassign").contains("broker 1 holds 1 and leads 1"));
}

/// The targets of twelve partitions of one topic, which a second run must leave alone.
fn placed(
    current: impl Fn(i32) -> Vec<i32>,
    factor: usize,
    racks: &[(i32, &str)],
) -> Vec<Vec<i32>> {
    let rack = |name: &str| Some(name.to_owned()).filter(|rack| !rack.is_empty());
    let racks = Racks::from_iter(racks.iter().map(|(id, name)| (*id, rack(name))));
    let run = |all: Vec<Vec<i32>>| {
        let mut layouts = Vec::from_iter((0..).zip(all).map(|(index, current)| {
            let topic = "t".to_owned();
            let in_sync = current.clone();
            Layout { topic, index, current, in_sync, factor, target: Vec::new() }
        }));
        place(&mut layouts, &racks);
        Vec::from_iter(layouts.into_iter().map(|layout| layout.target))
    };
    let targets = run((0..12).map(current).collect());
    assert_eq!(run(targets.clone()), targets);
    assert!(
        targets.iter().all(|replicas| BTreeSet::from_iter(replicas).len() == factor),
        "{targets:?}"
    );
    targets
}

#[test]
fn replicas_and_leaders_are_spread_evenly_with_few_moves() {
    let held =
        |all: &[Vec<i32>], id: i32| all.iter().filter(|replicas| replicas.contains(&id)).count();
    let led = |all: &[Vec<i32>], id: i32| all.iter().filter(|replicas| replicas[0] == id).count();
    let grown = placed(|_| vec![1], 3, &[(1, ""), (2, ""), (3, "")]);
    assert_eq!([1, 2, 3].map(|broker| led(&grown, broker)), [4; 3]);

    let pairs = |index: i32| vec![1 + index % 3, 1 + (index + 1) % 3];
    let replaced = placed(pairs, 2, &[(1, ""), (3, ""), (4, "")]);
    assert_eq!([1, 2, 3, 4].map(|broker| held(&replaced, broker)), [8, 0, 8, 8]);
    let stays = |(index, replicas): (i32, &Vec<i32>)| {
        pairs(index).iter().all(|id| *id == 2 || replicas.contains(id))
    };
    assert!((0..).zip(&replaced).all(stays), "{replaced:?}");

    let widened = placed(|_| vec![1, 2, 3], 3, &[(1, ""), (2, ""), (3, ""), (4, "")]);
    assert_eq!([1, 2, 3, 4].map(|broker| held(&widened, broker)), [9; 4]);

    let racked = placed(|_| vec![1, 2], 2, &[(1, "a"), (2, "a"), (3, "b")]);
    assert_eq!([1, 2, 3].map(|broker| held(&racked, broker)), [6, 6, 12]);
}
