//! `uringlog backup` of a server that runs, was stopped or was killed. Each copy is verified, and
//! restored.

mod access;
mod kinds;
mod refusals;
mod restore;
mod settings;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::serving::{PROGRAM, Said, Serving, said};

const FIRST_SEGMENT: &str = "t-0/00000000000000000000.log";
const MANIFEST: &str = "uringlog-backup.json";

/// `data` and `copy`, side by side.
struct Place(tempfile::TempDir);

/// A throttled backup or a server, killed with the test.
struct Running(Child);

impl Place {
    fn new() -> Place {
        Place(tempfile::tempdir().expect("a temporary directory"))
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

    /// `name` may be followed by further options.
    fn serve(&self, name: &str) -> Serving {
        let line = format!(
            "serve --listen 127.0.0.1:0 --dir {name} --set offsets.topic.num.partitions=1 --set \
             uringlog.reserve.bytes=0 --set log.segment.delete.delay.ms=0"
        );
        Serving::spawn(self.command(&line), tempfile::tempdir().expect("a temporary directory"))
    }

    /// A server on `data` whose topic `t` has so many records of 1 kB.
    fn filled(&self, count: usize) -> Serving {
        let server = self.serve("data");
        server.fine("topic create t --partitions 1");
        produce(&server, "t", &lines("a", count));
        server
    }

    /// The summary of a backup that `verify` has nothing to say about.
    fn back_up(&self, options: &str) -> Value {
        let summary = self.say(&format!("backup data copy --json {options}")).fine();
        let verified = self.say("verify copy --deep").fine();
        assert!(verified.contains("0 findings, 0 notes"), "{verified}");
        assert!(!self.path("copy.uringlog-partial").exists());
        serde_json::from_str(&summary).expect("JSON")
    }

    /// Returns when it has its point in time, and copies.
    fn begin_backup(&self, rate: &str) -> Running {
        let mut command = self.command(&format!("backup data copy --quiet --rate {rate}"));
        let running = Running(command.stdout(Stdio::null()).spawn().expect("it is built"));
        let pieces = self.path("copy.uringlog-partial/pieces");
        wait_until("the copy", || 2 <= fs::read_dir(&pieces).map_or(0, Iterator::count));
        running
    }

    /// The records of `t` after a restore of the backup.
    fn restored(&self) -> String {
        self.say("restore copy restored").fine();
        let records = self.serve("restored").fine("consume t");
        self.shell("rm -r restored");
        records
    }

    /// A server on a backup. Earlier releases started there, and their first file made it a data
    /// directory.
    fn serve_as_earlier_release(&self, name: &str) -> Serving {
        self.shell(&format!("cat /proc/sys/kernel/random/boot_id > {name}/boot-id"));
        self.serve(name)
    }

    /// Kills a server, and leaves its directory as a stop in order does.
    fn stop(&self, server: Serving, name: &str) {
        drop(server);
        self.say(&format!("recover {name} --shards 1")).fine();
    }

    /// Makes `copy` a backup by release a3dc8b2. Its server had `log.retention.ms=-1`, and the
    /// two records of `t` have times in 2020.
    fn unpack_released_backup(&self) {
        let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/samples/backup-1");
        let file = fs::File::open(sample.join("a3dc8b2.tar.zst")).expect("it is there");
        let mut archive = tar::Archive::new(zstd::Decoder::new(file).expect("zstd"));
        archive.unpack(self.0.path()).expect("a whole archive");
    }

    fn shell(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(self.0.path());
        said(shell, b"").fine();
    }

    /// Every file below a directory, with its bytes. Sparse indexes count by their length.
    fn tree(&self, name: &str) -> BTreeMap<PathBuf, (u64, Vec<u8>)> {
        let mut found = BTreeMap::new();
        let mut folders = vec![self.path(name)];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).expect("readable") {
                let path = entry.expect("an entry").path();
                match path.metadata().expect("it is there") {
                    metadata if metadata.is_dir() => folders.push(path),
                    metadata if 8 << 20 < metadata.len() => {
                        drop(found.insert(path, (metadata.len(), Vec::new())))
                    }
                    metadata => drop(
                        found.insert(path.clone(), (metadata.len(), fs::read(path).expect("read"))),
                    ),
                }
            }
        }
        found
    }

    /// As the disk would: the file keeps its time.
    fn flip(&self, name: &str, at: u64) {
        let file = fs::File::options().read(true).write(true).open(self.path(name)).expect(name);
        let time = file.metadata().and_then(|metadata| metadata.modified()).expect(name);
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).expect(name);
        file.write_all_at(&[byte[0] ^ 1], at).expect(name);
        file.set_modified(time).expect(name);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill();
        self.0.wait().expect("it ends");
    }
}

pub fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < Duration::from_secs(60), "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn lines(mark: &str, count: usize) -> String {
    String::from_iter((0..count).map(|number| format!("{mark}{number:0>998}\n")))
}

fn produce(server: &Serving, topic: &str, lines: &str) {
    server.feed(&format!("produce {topic} --batch-bytes 10000"), lines.as_bytes());
}

fn number(summary: &Value, key: &str) -> u64 {
    summary[key].as_u64().expect(key)
}

#[test]
fn a_running_server_is_restored_with_its_groups_configs_and_users() {
    let place = Place::new();
    let server = place.filled(30);
    server.fine("config set topic/t retention.ms=123456789");
    server.fine("topic create empty --partitions 2");
    server.fine("topic trim t --before 5");
    server.fine("group reset g --topic t --to-offset 20 --execute");
    server.feed("user add ada --password-file /dev/stdin", b"secret\n");
    fs::set_permissions(place.path("data"), fs::Permissions::from_mode(0o750)).expect("ours");
    produce(&server, "t", "last\n");
    let summary = place.back_up("");
    assert_eq!((&summary["source"], number(&summary, "partitions")), (&"running".into(), 5));
    assert_eq!(summary["warnings"], serde_json::json!([]));
    assert_eq!(place.path("copy").metadata().expect("it is there").mode() & 0o777, 0o750);
    place.say("restore copy new").fine();
    assert!(place.say("recover new").fine().starts_with("clean"));

    let restored = place.serve("new");
    assert_eq!(restored.fine("consume t"), format!("{}last\n", &lines("a", 30)[5000..]));
    for question in ["topic list", "config describe topic/t", "user list", "group describe g"] {
        let words = |server: &Serving| server.fine(question).replace(&server.address, "");
        assert_eq!(words(&restored), words(&server));
    }
}

#[test]
fn a_second_run_copies_only_the_new_end_of_a_segment() {
    let place = Place::new();
    let server = place.filled(200);
    let first = place.back_up("");
    let inode = || place.path("copy").join(FIRST_SEGMENT).metadata().expect("a file").ino();
    let before = inode();
    assert_eq!(
        (number(&first, "reused_bytes"), number(&place.back_up(""), "copied_bytes")),
        (0, 0)
    );
    for mark in ["b", "c"] {
        produce(&server, "t", &lines(mark, 3));
        let copied = number(&place.back_up(""), "copied_bytes");
        assert!((3_000..7_000).contains(&copied), "{copied}");
    }
    assert_eq!(inode(), before);
    assert_eq!(place.restored(), lines("a", 200) + &lines("b", 3) + &lines("c", 3));
}

#[test]
fn a_topic_that_was_made_anew_replaces_its_namesake() {
    let place = Place::new();
    let server = place.filled(100);
    server.fine("topic create gone --partitions 1");
    place.back_up("");
    server.fine("topic delete t gone");
    server.fine("topic create t --partitions 1");
    produce(&server, "t", &lines("b", 120));
    place.back_up("");
    assert!(!place.path("copy/gone-0").exists());
    assert_eq!(place.restored(), lines("b", 120));
}

#[test]
fn a_topic_that_is_deleted_during_the_copy_is_whole() {
    let place = Place::new();
    let server = place.serve("data");
    // More than are copied at a time, so that some wait.
    server.fine("topic create t --partitions 8");
    (0..8).for_each(|partition| {
        produce(&server, &format!("t -p {partition}"), &lines(&partition.to_string(), 20))
    });
    let mut running = place.begin_backup("150kB");
    produce(&server, "t", "later\n");
    server.fine("topic delete t");
    assert!(running.0.wait().expect("it ends").success());
    place.say("restore copy new").fine();
    let restored = place.serve("new");
    for partition in 0..8 {
        assert_eq!(
            restored.fine(&format!("consume t -p {partition}")),
            lines(&partition.to_string(), 20)
        );
    }
}

#[test]
fn a_killed_backup_leaves_the_previous_one_and_holds_nothing_up() {
    let place = Place::new();
    let server = place.filled(100);
    drop(place.begin_backup("10kB"));
    assert!(!place.path("copy").exists());
    place.back_up("");
    let before = place.tree("copy");
    produce(&server, "t", &lines("b", 900));
    let running = place.begin_backup("10kB");
    assert!(place.say("backup data copy").failed().contains("another backup"));
    drop(running);
    assert!(place.tree("copy") == before);
    server.fine("topic create after --partitions 1");
    assert_eq!(place.restored(), lines("a", 100));
    place.back_up("");
    assert_eq!(place.restored(), lines("a", 100) + &lines("b", 900));
}

#[test]
fn a_killed_and_a_stopped_directory_are_not_changed() {
    let place = Place::new();
    let server = place.filled(100);
    server.fine("topic trim t --before 1");
    produce(&server, "t", "last\n");
    drop(server);
    for state in ["killed", "stopped"] {
        let before = place.tree("data");
        let summary = place.back_up("");
        assert_eq!(summary["source"], state);
        assert!(place.tree("data") == before);
        assert_eq!(place.restored(), format!("{}last\n", &lines("a", 100)[1000..]));
        place.say("recover data --shards 1").fine();
    }
}

#[test]
fn damage_in_the_source_is_named_and_replaces_no_backup_unasked() {
    let place = Place::new();
    let server = place.filled(10);
    place.back_up("");
    let before = place.tree("copy");
    produce(&server, "t", &lines("b", 50));
    drop(server);
    place.say("recover data --shards 1").fine();
    place.flip(&format!("data/{FIRST_SEGMENT}"), 30_000);
    let refusal = place.say("backup data copy").failed();
    assert!(refusal.contains(&format!("{FIRST_SEGMENT} is damaged at position")), "{refusal}");
    assert!(place.tree("copy") == before);

    let allowed = place.say("backup data copy --allow-damage");
    assert!(allowed.err.contains("t-0 is repaired in the backup"), "{allowed:?}");
    allowed.fine();
    let restored = place.restored();
    let all = lines("a", 10) + &lines("b", 50);
    assert!((50..60).contains(&restored.lines().count()));
    assert!(restored.lines().all(|line| all.contains(line)));
    assert_eq!(restored.lines().last(), all.lines().last());
}

#[test]
fn damage_in_the_backup_is_copied_again() {
    let place = Place::new();
    let _server = place.filled(100);
    // As retention leaves it before it has renamed its segments.
    fs::write(place.path("data/t-0/leader-epoch-checkpoint"), "0\n1\n0 50\n").expect("ours");
    place.back_up("");
    let epochs = fs::read_to_string(place.path("copy/t-0/leader-epoch-checkpoint"));
    assert_eq!(epochs.expect("it is there"), "0\n1\n0 0\n");
    place.flip(&format!("copy/{FIRST_SEGMENT}"), 30_000);
    assert!(place.back_up("--recheck")["warnings"].to_string().contains("was damaged"));
    let segment = fs::File::options().write(true).open(place.path("copy").join(FIRST_SEGMENT));
    segment.and_then(|file| file.set_len(500)).expect("ours");
    place.back_up("");
    assert_eq!(place.restored(), lines("a", 100));
}

#[test]
fn only_a_backup_of_the_same_cluster_is_replaced() {
    let place = Place::new();
    let _server = place.filled(1);
    let refusal = |line: &str| place.say(line).failed();
    for destination in ["data", "data/copy", "."] {
        assert!(refusal(&format!("backup data {destination}")).contains("inside the other"));
    }
    fs::create_dir(place.path("notes")).expect("ours");
    fs::write(place.path("notes/todo"), "keep").expect("ours");
    assert!(refusal("backup notes copy").contains("no data directory"));
    assert!(refusal("backup data notes").contains("is not empty and is no backup"));
    assert_eq!(place.tree("notes").len(), 1);

    // A manifest of version 1, which names its cluster.
    let sample =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/samples/backup-1").join(MANIFEST);
    let sample = fs::read_to_string(sample).expect("read");
    let manifest = place.path("notes").join(MANIFEST);
    fs::write(&manifest, &sample).expect("ours");
    assert!(refusal("backup data notes").contains("is a backup of cluster"));
    fs::write(&manifest, sample.replace("\"version\":1", "\"version\":3")).expect("ours");
    assert!(refusal("backup data notes").contains("a newer uringlog"));

    fs::create_dir(place.path("elsewhere")).expect("ours");
    symlink("elsewhere", place.path("copy")).expect("ours");
    place.back_up("");
    fs::write(place.path("copy/server.properties"), "node.id=1").expect("ours");
    place.back_up("");
    assert!(place.path("copy").is_symlink() && place.path("copy/server.properties").exists());
    let _served = place.serve_as_earlier_release("copy");
    assert!(refusal("backup data copy").contains("runs on"));
}

#[test]
fn a_users_files_are_told_from_the_servers_by_more_than_their_look() {
    let place = Place::new();
    let _server = place.filled(1);
    place.back_up("");
    let kept = ["copy/meta.properties.bak", "copy/shard-notes.txt"].map(|name| place.path(name));
    kept.iter().for_each(|path| fs::write(path, "keep").expect("ours"));
    place.say("backup data copy").fine();
    assert!(kept.iter().all(|path| path.exists()));
    fs::create_dir(place.path("copy/certs-2025")).expect("ours");
    fs::write(place.path("copy/certs-2025/ca.pem"), "keep").expect("ours");
    assert!(place.say("backup data copy").failed().contains("certs-2025 is no part"));
    assert!(place.path("copy/certs-2025/ca.pem").exists());
}

#[test]
fn a_restored_directory_is_not_replaced_by_its_own_backup() {
    let place = Place::new();
    drop(place.filled(1));
    place.say("backup data served").fine();
    let server = place.serve_as_earlier_release("served");
    place.say("backup served copy").fine();
    produce(&server, "t", "newer\n");
    drop(server);
    assert!(place.say("backup copy served").failed().contains("comes first"));
    assert_eq!(place.restored(), lines("a", 1));
    place.say("backup served copy").fine();
    assert_eq!(place.restored(), lines("a", 1) + "newer\n");
}

#[test]
fn a_missing_parent_is_named_and_a_lost_summary_is_no_failure() {
    let place = Place::new();
    let _server = place.filled(1);
    let mut backup = place.command("backup data typo/nightly/copy --quiet");
    let output = backup.stdout(fs::File::create("/dev/full").expect("Linux has it")).output();
    let output = output.expect("it is built");
    let warnings = String::from_utf8(output.stderr).expect("text");
    assert!(output.status.success(), "{warnings}");
    assert!(warnings.contains("typo did not exist"), "{warnings}");
    assert!(warnings.contains("cannot write the summary"), "{warnings}");
    place.say("verify typo/nightly/copy").fine();
}
