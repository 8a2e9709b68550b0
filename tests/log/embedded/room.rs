//! The calls that remove records work on a full disk, and free it.

use std::fs;

use uringlog::{Durability, Error, Log, LogOptions, Record, Store};

use super::child::{self, Role, Task};
use super::full_disk::take_free_blocks;
use super::mount::Mount;

#[expect(dead_code, reason = "the test does not run the example's `main`")]
#[path = "../../../examples/outbox.rs"]
mod outbox;

const VALUE_BYTES: u64 = 20_000;

#[test]
fn removals_make_room_on_tmpfs() {
    if crate::mounting::can_mount() {
        run_child(&Mount::tmpfs("size=64m"));
    }
}

#[test]
fn removals_make_room_on_ext4() {
    if crate::mounting::can_mount_images() {
        run_child(&Mount::ext4(80));
    }
}

fn run_child(mount: &Mount) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let directory = mount.path().join("store");
    Task { directory, ..Task::new(Role::MakeRoom, folder.path(), true) }.run(&mount.wrapper());
}

pub fn run(task: &Task) {
    let store = task.open_store();
    let truncatable = LogOptions::new().truncatable(true);
    let queue = create(&store, LogOptions::new());
    fill(&queue);
    queue.delete_before(queue.end() * 99 / 100).wait().expect("the reserve has room");
    assert_eq!(append_when_there_is_room(&queue) + 1, queue.end());

    for durability in [Durability::Device, Durability::PageCache] {
        let log = create(&store, truncatable.clone().durability(durability));
        fill(&log);
        take_free_blocks(task);
        log.restart_at(100_000).wait().expect("the reserve has room");
        assert_eq!(append_when_there_is_room(&log), 100_000);
        fill(&log);
        log.truncate(100_002).wait().expect("the reserve has room");
        assert_eq!(append_when_there_is_room(&log), 100_002);
        free(task);
    }

    cut_a_little(task, &store, &create(&store, truncatable.clone()));
    cut_without_a_reserve(task, &create(&store, truncatable));
    drop(create(&store, LogOptions::new()));
    drop(store);
    keep_a_reserve_in_short_runs(task);
    relay_on_a_full_disk(task);
}

/// Cuts that free nothing must not use the reserve up.
fn cut_a_little(task: &Task, store: &Store, log: &Log) {
    for _ in 0..30 {
        log.append(Record::new("entry")).wait().expect("there is room");
    }
    for end in (10..30).rev() {
        take_free_blocks(task);
        log.truncate(end).wait().expect("the reserve has room");
        assert_eq!(log.last().wait().expect("it is readable").expect("a record").offset, end - 1);
    }
    take_free_blocks(task);
    assert!(matches!(store.create("other", LogOptions::new()).wait(), Err(Error::DiskFull(_))));
    assert!(!task.directory.join("other-0").exists());
    free(task);
    assert_eq!(append_when_there_is_room(log), 10);
}

/// With each further block, a cut gets a step further. It must be refused whole or take effect.
fn cut_without_a_reserve(task: &Task, log: &Log) {
    let reserve = task.directory.join("uringlog-reserve");
    // The store leaves a reserve alone that is no regular file.
    child::wait_until("a folder in the place of the reserve", || {
        let _ = fs::remove_file(&reserve);
        fs::create_dir(&reserve).is_ok()
    });
    for free_blocks in 0..5 {
        let end = append_when_there_is_room(log);
        append_when_there_is_room(log);
        take_free_blocks(task);
        let filler = fs::File::options().write(true).open(task.directory.with_file_name("filler"));
        let filler = filler.expect("it exists");
        let length = filler.metadata().expect("it is open").len();
        filler.set_len(length - free_blocks * 4096).expect("it shrinks");
        filler.sync_all().expect("it is synced");
        drop(filler);

        let expected_end = match log.truncate(end + 1).wait() {
            Ok(()) => end + 1,
            Err(Error::DiskFull(_)) => end + 2,
            Err(error) => panic!("with {free_blocks} free blocks: {error:?}"),
        };
        assert_eq!(log.end(), expected_end);
        free(task);
        assert_eq!(append_when_there_is_room(log), expected_end);
    }
    fs::remove_dir(reserve).expect("it is empty");
}

/// Records take all the space that each opening leaves.
fn keep_a_reserve_in_short_runs(task: &Task) {
    for _ in 0..8 {
        let store = task.open_store();
        fill(&store.log("log").wait().expect("it opens"));
    }
    let store = task.open_store();
    let log = store.log("log").wait().expect("it opens");
    take_free_blocks(task);
    log.delete_before(log.end()).wait().expect("the reserve has room");
    append_when_there_is_room(&log);
}

/// The example delivers every event once, except for a damaged one.
fn relay_on_a_full_disk(task: &Task) {
    free(task);
    let directory = task.directory.with_file_name("outbox");
    let outbox = outbox::Outbox::open(&directory).expect("it opens");
    for _ in 0..50 {
        outbox.events.append(Record::from(vec![7; 1_000])).wait().expect("there is room");
    }
    drop(outbox);
    let segment = directory.join("events-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).expect("it exists");
    let batch_bytes = bytes.len() / 50;
    bytes[25 * batch_bytes + 500] ^= 1;
    fs::write(segment, bytes).expect("it is ours");

    let outbox = outbox::Outbox::open(&directory).expect("it opens");
    let mut received = Vec::new();
    for _ in 0..3 {
        take_free_blocks(task);
        let relayed = outbox.relay(|event| {
            received.push(event.offset);
            Ok(())
        });
        relayed.expect("the relay goes on");
    }
    assert_eq!(received, Vec::from_iter((0..25).chain(26..50)));
    assert_eq!(outbox.events.start(), 50);
}

/// Replaces the only log.
fn create(store: &Store, options: LogOptions) -> Log {
    let deleted = store.delete("log").wait();
    assert!(matches!(deleted, Ok(()) | Err(Error::NotFound(_))), "{deleted:?}");
    store.create("log", options).wait().expect("there is room")
}

/// Appends until the disk is full. The log's size must not count the refused records.
pub fn fill(log: &Log) {
    let record = Record::from(vec![7; VALUE_BYTES as usize]);
    loop {
        let results = [(); 50].map(|()| log.append(record.clone())).map(|result| result.wait());
        if let Some(error) = results.into_iter().find_map(Result::err) {
            assert!(matches!(error, Error::DiskFull(_)), "{error:?}");
            break;
        }
    }
    let records = log.end() - log.start();
    assert!(log.size() <= records * (VALUE_BYTES + 80), "{log:?} has {} bytes", log.size());
}

fn free(task: &Task) {
    fs::remove_file(task.directory.with_file_name("filler")).expect("it exists");
}

pub fn append_when_there_is_room(log: &Log) -> u64 {
    let mut offset = None;
    child::wait_until("room for an append", || {
        match log.append(Record::new("more")).wait() {
            Ok(stored) => offset = Some(stored),
            Err(error) => assert!(matches!(error, Error::DiskFull(_)), "{error:?}"),
        }
        offset.is_some()
    });
    offset.expect("it is stored")
}
