//! An idle server or store leaves its disk alone.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use uringlog::{LogOptions, Record, Store};

use crate::api::admin::delete_records;
use crate::support::process::Launch;
use crate::support::{batch, wait};

/// The idle time is the tests' input. Every timer fires several times in it.
const IDLE_TIME: Duration = Duration::from_secs(3);

/// The time of the last change of each file and folder. Any write, rename or removal alters one.
type ChangeTimes = BTreeMap<PathBuf, (i64, i64)>;

fn change_times(folder: &Path) -> ChangeTimes {
    let mut times = ChangeTimes::new();
    let Ok(metadata) = fs::metadata(folder) else { return times };
    times.insert(folder.to_owned(), (metadata.ctime(), metadata.ctime_nsec()));
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        times.extend(change_times(&entry.path()));
    }
    times
}

fn changed_by(root: &Path, action: impl FnOnce()) -> Vec<PathBuf> {
    let before = change_times(root);
    action();
    let mut after = change_times(root);
    after.retain(|path, time| before.get(path) != Some(time));
    after.into_keys().collect()
}

/// Waits until the writes that earlier records call for are over, and no other follows.
fn await_no_writes(root: &Path) {
    let changed_while_idle = || changed_by(root, || std::thread::sleep(IDLE_TIME));
    wait::until("no file changes", || {
        changed_while_idle().is_empty() && changed_while_idle().is_empty()
    });
}

#[test]
fn an_idle_server_writes_nothing_and_a_record_rewrites_only_what_it_changes() {
    let mut launch = Launch::new("auto").set("log.initial.task.delay.ms=0");
    for interval in [
        "log.flush.offset.checkpoint.interval.ms",
        "log.flush.start.offset.checkpoint.interval.ms",
        "log.retention.check.interval.ms",
        "log.cleaner.backoff.ms",
        "uringlog.scrub.interval.ms",
    ] {
        launch = launch.set(&format!("{interval}=1000"));
    }
    let root = launch.place();
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("topic", 2, &[]);
    client.accepted("topic", 0, batch::of(&["one", "two"]));
    assert_eq!(delete_records(&mut client, "topic", 1), (0, 1));
    await_no_writes(root);

    let recovery_points = root.join("recovery-point-offset-checkpoint");
    let has_record =
        || fs::read_to_string(&recovery_points).is_ok_and(|text| text.contains("topic 0 3"));
    let changed = changed_by(root, || {
        client.accepted("topic", 0, batch::of(&["three"]));
        wait::until("the checkpoint has the record", has_record);
        fs::remove_file(&recovery_points).expect("it is there");
        wait::until("a lost checkpoint returns", has_record);
    });
    for name in ["log-start-offset-checkpoint", "cleaner-offset-checkpoint"] {
        assert!(root.join(name).exists());
        assert!(!changed.contains(&root.join(name)), "{changed:?}");
    }
}

#[test]
fn an_idle_store_writes_nothing() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(directory.path()).wait().expect("the store opens");
    let log = store.create("events", LogOptions::default()).wait().expect("the log is created");
    for offset in 0..2 {
        assert_eq!(log.append(Record::new("value")).wait(), Ok(offset));
    }
    await_no_writes(directory.path());
    assert!(directory.path().join("durable-points").exists());
}
