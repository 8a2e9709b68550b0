//! What the page cache keeps of a server that has a budget for it.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::slice;

use rustix::io::{ReadWriteFlags, preadv2};

use crate::support::process::{Launch, directory};
use crate::support::{ENGINES, batch, wait};

const BUDGET: u64 = 4 << 20;
/// The kernel drops whole folios.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

pub fn cached(files: &[PathBuf]) -> u64 {
    let count = "import ctypes, mmap, sys
total = 0
for file in map(open, sys.argv[1:]):
    view = mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE)
    pages = (ctypes.c_ubyte * (len(view) // mmap.PAGESIZE + 1))()
    start = ctypes.byref(ctypes.c_char.from_buffer(view))
    assert ctypes.CDLL(None).mincore(start, ctypes.c_size_t(len(view)), pages) == 0
    total += sum(it & 1 for it in pages) * mmap.PAGESIZE
print(total)";
    let said = Command::new("python3").args(["-c", count]).args(files).output().expect("python3");
    String::from_utf8_lossy(&said.stdout).trim().parse().expect("a number")
}

/// Pitfall E5: the page cache counts as a container's memory.
#[test]
fn neither_producers_nor_consumers_leave_more_in_the_page_cache_than_the_budget() {
    if rustix::fs::statfs(directory().path()).expect("it exists").f_type == libc::TMPFS_MAGIC {
        return crate::skip::skip("on tmpfs the page cache is the file");
    }
    for (engine, durability) in ENGINES.into_iter().zip(["page-cache", "device"]) {
        let launch = Launch::new(engine).with(&["--durability", durability]);
        let folder = launch.place().join("topic-0");
        let broker = launch.set(&format!("uringlog.cache.bytes.max={BUDGET}")).start();
        let mut client = broker.connect();
        client.create("topic", 1, &[("segment.bytes", "8100000")]);
        let stranger = folder.join("notes.log");
        fs::write(&stranger, vec![1; 1 << 20]).expect("it is ours");
        File::open(&stranger).and_then(|file| file.sync_all()).expect("a sync");
        for seed in 0..48 {
            client.accepted("topic", 0, batch::large(seed, 500_000));
        }
        let logs = [0, 16, 32].map(|base| folder.join(format!("{base:020}.log")));
        let is_within = || cached(&logs) <= BUDGET + FOLIO_BYTES_MAX;
        wait::until("what was written is dropped", is_within);

        let sent = (0..48).map(|seed| batch::records(&batch::large(seed, 500_000)).remove(0).1);
        let stored = batch::consume(&mut client, "topic", 0, 0);
        assert!(stored.into_iter().map(|record| record.1).eq(sent), "{engine}");
        drop(client);
        wait::until("what was read is dropped", is_within);

        // The kernel may reclaim a clean page at any time; a wrong server drops it every time.
        wait::until("the newest records and the stranger stay", || {
            fs::read(&stranger).expect("it is there");
            // Twice, so that one look has seen all files.
            for _ in 0..2 {
                logs.iter().rev().for_each(|log| drop(fs::read(log).expect("it is there")));
                wait::until("what others have read is dropped", is_within);
            }
            BUDGET <= cached(&logs[2..]) && cached(slice::from_ref(&stranger)) == 1 << 20
        });
    }
}

#[test]
fn the_budget_keeps_the_newest_records_of_a_preallocated_segment_and_not_its_zeros() {
    if rustix::fs::statfs(directory().path()).expect("it exists").f_type == libc::TMPFS_MAGIC {
        return crate::skip::skip("on tmpfs the page cache is the file");
    }
    let launch = Launch::new("uring").with(&["--durability", "page-cache"]);
    let logs = [launch.place().join(format!("topic-0/{:020}.log", 0))];
    let broker = launch.set(&format!("uringlog.cache.bytes.max={BUDGET}")).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("segment.bytes", "40000000"), ("preallocate", "true")]);
    for seed in 0..24 {
        client.accepted("topic", 0, batch::large(seed, 500_000));
    }
    let file = File::open(&logs[0]).expect("it is there");
    file.sync_all().expect("a sync");
    assert_eq!(file.metadata().expect("it is open").len(), 40_000_000);
    // The kernel may reclaim a clean page at any time; a wrong server drops it every time.
    wait::until("the newest records stay", || {
        fs::read(&logs[0]).expect("it is there");
        wait::until("the rest is dropped", || cached(&logs) <= BUDGET + 3 * FOLIO_BYTES_MAX);
        let mut byte = [0];
        let mut into = [std::io::IoSliceMut::new(&mut byte)];
        preadv2(&file, &mut into, 11_000_000, ReadWriteFlags::NOWAIT) == Ok(1)
    });
}
