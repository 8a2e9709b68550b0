//! Direct writes and locks: the same on every disk, in one chain on the ring, and late in the
//! simulation.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CapabilitySet, Uid, capabilities, set_capabilities, set_thread_res_uid};
use uringlog::disk::faults::FaultHook;
use uringlog::disk::mmap::{Chunk, ChunkSlice};
use uringlog::disk::plain::PlainDisk;
use uringlog::disk::reopening::Reopening;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::disk::{BLOCK_BYTES, Disk, DiskError, Lane, Step, StepFailure, errors};
use uringlog::ring::{RingDisk, sync_range};
use uringlog::units::{ByteCount, Position};

use crate::disks::{Mounted, disks, file, place, plan, ring_options, root_for, tree, write};
use crate::refusal::lacks_io_uring;

const BLOCK: u64 = BLOCK_BYTES as u64;

fn direct_plain(faults: Option<FaultHook>) -> PlainDisk {
    let mut plain = PlainDisk::new(400, faults);
    plain.work_in_background(sync_range).expect("a descriptor");
    plain.write_directly();
    plain
}

fn all_disks(faults: Option<&FaultHook>) -> Vec<(&'static str, Box<dyn Disk>)> {
    let mut all = disks(|| faults.cloned());
    all.push(("plain, direct", Box::new(direct_plain(faults.cloned()))));
    all
}

/// Threads run several renames and unlinks of a housekeeping plan as one job.
#[test]
fn a_deletion_passes_missing_files_and_stops_at_its_first_failure() {
    for (name, mut disk) in real_disks() {
        let folder = tempfile::tempdir().expect("a folder");
        let directory: Arc<Path> = folder.path().into();
        let at = |name: &str| place(&directory, name);
        for file in ["first", "second", "last"] {
            std::fs::write(directory.join(file), b"x").expect("a file");
        }
        let steps = [
            Step::Rename { from: at("first"), to: at("first.deleted") },
            Step::Remove { place: at("missing") },
            Step::SyncDirectory { directory: directory.clone() },
            Step::Remove { place: at("second") },
            Step::Rename { from: at("missing"), to: at("missing.deleted") },
            Step::Remove { place: at("last") },
        ];
        let mut deletion = plan(steps.into());
        deletion.tag.lane = Lane::Housekeeping;
        let failure = disk.run(deletion).result.expect_err("a file is missing");
        assert_eq!((failure.step, failure.error), (4, DiskError::NotFound), "{name}");
        let left = disk.list(&directory).expect("a listing");
        let left = Vec::from_iter(left.iter().map(|entry| entry.name.as_str()));
        assert_eq!(left, ["first.deleted", "last"], "{name}");
    }
}

fn real_disks() -> impl Iterator<Item = (&'static str, Box<dyn Disk>)> {
    all_disks(None).into_iter().filter(|(name, _)| *name != "simulated")
}

fn rings() -> [RingDisk; 2] {
    [RingDisk::new, RingDisk::with_registered_files]
        .map(|make| make(ring_options(None)).expect("io_uring"))
}

/// A mapping of its own, in which no two neighbouring blocks are alike.
fn blocks(first: u8, count: usize) -> ChunkSlice {
    let mut chunk = Chunk::new(count * BLOCK_BYTES, &Arc::default()).expect("memory");
    for block in 0..count {
        chunk.append(&[first.wrapping_add(block as u8); BLOCK_BYTES]);
    }
    chunk.slice(0..chunk.filled())
}

fn create(root: &Path) -> Step {
    Step::Create { file: file(1), place: place(root, "f") }
}

fn direct(root: &Path, at: u64, parts: &[&ChunkSlice]) -> Step {
    let parts = parts.iter().copied().cloned().collect();
    Step::WriteDirect { file: file(1), place: place(root, "f"), at: Position(at), parts }
}

fn lock(number: u32, is_exclusive: bool) -> Step {
    Step::Lock { file: file(number), is_exclusive }
}

#[track_caller]
fn run(disk: &mut dyn Disk, steps: Vec<Step>) {
    assert_eq!(disk.run(plan(steps)).result, Ok(()));
}

fn stored(disk: &mut dyn Disk, root: &Path) -> Vec<u8> {
    tree(disk, root).remove(Path::new("f")).expect("the file")
}

#[test]
fn direct_writes_and_their_remainders_leave_the_same_bytes() {
    let large = blocks(1, 64);
    let small = blocks(100, 1);
    for (name, mut disk) in all_disks(None) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = root_for(name, &directory);
        let head = write(file(1), 0, &[&[9; BLOCK_BYTES]]);
        let remainder = write(file(1), 65 * BLOCK, &[&small[..10]]);
        run(disk.as_mut(), vec![create(&root), head, direct(&root, BLOCK, &[&large]), remainder]);
        // The remainder's block is dirty in the page cache, and is written again.
        let mut again = plan(vec![
            direct(&root, 65 * BLOCK, &[&small, &large]),
            write(file(1), 130 * BLOCK, &[b"end"]),
            Step::Sync { file: file(1) },
        ]);
        again.tag.lane = Lane::WriteOut;
        assert_eq!(disk.run(again).result, Ok(()), "{name}");
        let expected = [&[9; BLOCK_BYTES][..], &large, &small, &large, b"end"].concat();
        assert!(stored(disk.as_mut(), &root) == expected, "{name}");
    }
}

#[test]
fn more_parts_than_one_call_takes_are_all_written() {
    let parts = [blocks(1, 1), blocks(2, 1), blocks(3, 1)];
    let parts = Vec::from_iter(parts.iter().cycle().take(1030));
    let expected: Vec<&[u8]> = parts.iter().map(|part| &part[..]).chain([&b"end"[..]]).collect();
    for (name, mut disk) in all_disks(None) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = root_for(name, &directory);
        let end = write(file(1), 1030 * BLOCK, &[b"end"]);
        run(disk.as_mut(), vec![create(&root), direct(&root, 0, &parts), end]);
        assert!(stored(disk.as_mut(), &root) == expected.concat(), "{name}");
    }
}

#[test]
fn a_short_direct_write_keeps_whole_blocks_and_ends_its_plan() {
    let hook = FaultHook::new();
    let bytes = blocks(1, 3);
    for (name, mut disk) in all_disks(Some(&hook)) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = root_for(name, &directory);
        let steps = || vec![direct(&root, 0, &[&bytes]), write(file(1), 3 * BLOCK, &[b"end"])];
        let failure = |error| Err(StepFailure { step: 0, partial: true, error });
        assert_eq!(disk.run(plan(steps())).result, failure(errors::not_open()), "{name}");
        run(disk.as_mut(), vec![create(&root)]);
        for (short, kept) in [(0, 0), (BLOCK - 1, 0), (2 * BLOCK + 7, 2 * BLOCK_BYTES)] {
            hook.short_write(1, short, libc::ENOSPC);
            assert_eq!(disk.run(plan(steps())).result, failure(DiskError::NoSpace), "{name}");
            assert!(stored(disk.as_mut(), &root) == bytes[..kept], "{name}, {short}");
        }
    }
}

/// The file system is unmounted while its disk lives, so no file may be left in a scratch slot.
#[test]
fn a_direct_write_fills_a_file_system_and_goes_on_when_there_is_room() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let large = blocks(1, 1280);
    let small = blocks(7, 2);
    for kind in ["tmpfs", "ext4"] {
        for (name, mut disk) in real_disks() {
            let mounted = Mounted::new(kind);
            let root = &mounted.root;
            let after = Step::CreateDirectory { place: place(root, "d") };
            let full = |disk: &mut dyn Disk, after| {
                let failure = StepFailure { step: 0, partial: true, error: DiskError::NoSpace };
                let result = disk.run(plan(vec![direct(root, 0, &[&large]), after])).result;
                assert_eq!(result, Err(failure), "{name} on {kind}");
            };
            run(disk.as_mut(), vec![create(root)]);
            full(disk.as_mut(), after);
            assert!(!root.join("d").exists(), "{name} on {kind}");
            let emptied = Step::Truncate { file: file(1), length: ByteCount(0) };
            let sync = || Step::Sync { file: file(1) };
            run(disk.as_mut(), vec![emptied, sync(), direct(root, 0, &[&small]), sync()]);
            assert!(std::fs::read(root.join("f")).expect("the file") == *small, "{name} on {kind}");
            full(disk.as_mut(), sync());
            run(disk.as_mut(), vec![Step::Close { file: file(1) }]);
        }
    }
}

/// Writes twice in ways that `O_DIRECT` refuses: from memory that is not aligned, and by a name
/// that is gone.
fn write_refused(disk: &mut dyn Disk) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let root = directory.path();
    let mut chunk = Chunk::new(2 * BLOCK_BYTES, &Arc::default()).expect("memory");
    chunk.append(&blocks(1, 2));
    let odd = chunk.slice(1..BLOCK_BYTES + 1);
    let even = blocks(5, 1);
    let steps = vec![
        create(root),
        direct(root, 0, &[&odd]),
        Step::Rename { from: place(root, "f"), to: place(root, "g") },
        direct(root, BLOCK, &[&even]),
        write(file(1), 2 * BLOCK, &[b"end"]),
        Step::Sync { file: file(1) },
    ];
    run(disk, steps);
    assert!(std::fs::read(root.join("g")).expect("the file") == [&*odd, &even, b"end"].concat());
}

#[test]
fn a_refused_direct_write_goes_through_the_page_cache_and_is_not_counted() {
    if lacks_io_uring() {
        return;
    }
    for mut ring in rings() {
        write_refused(&mut ring);
        assert_eq!((ring.counters().direct_writes, ring.counters().direct_bytes), (0, 0));
    }
    let mut plain = direct_plain(None);
    write_refused(&mut plain);
    assert_eq!(plain.direct_bytes(), 0);
}

#[test]
fn the_plain_disk_leaves_direct_writes_to_its_pool() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let root = directory.path();
    let bytes = blocks(1, 2);
    let mut plain = direct_plain(None);
    let after = Step::CreateDirectory { place: place(root, "d") };
    plain.submit(plan(vec![create(root), direct(root, 0, &[&bytes]), after]));
    assert!(!root.join("d").exists(), "the plan goes on only when it is reaped");
    assert_eq!(plain.reap(true).map(|finished| finished.result), Some(Ok(())));
    assert_eq!(plain.direct_bytes(), 2 * BLOCK);
}

#[test]
fn a_direct_append_with_its_indexes_and_its_sync_is_one_chain() {
    if lacks_io_uring() {
        return;
    }
    for mut ring in rings() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = directory.path();
        ring.write_inline(8);
        let index = |number, name| Step::Create { file: file(number), place: place(root, name) };
        run(&mut ring, vec![create(root), index(2, "index"), index(3, "timeindex")]);
        let large = blocks(1, 64);
        let small = blocks(1, 63);
        // The first direct write to a file also asks for its inode.
        run(&mut ring, vec![direct(root, 0, &[&small])]);
        for (parts, fixed) in [(&[&large][..], 1), (&[&small], 0), (&[&large, &small], 0)] {
            let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
            let before = ring.counters();
            let steps = vec![
                direct(root, 0, parts),
                write(file(1), bytes, &[b"remainder"]),
                write(file(2), 0, &[b"entry"]),
                write(file(3), 0, &[b"entry"]),
                Step::Sync { file: file(1) },
            ];
            run(&mut ring, steps);
            let after = ring.counters();
            assert_eq!((after.chains - before.chains, after.sqes - before.sqes), (1, 7));
            assert_eq!(after.direct_writes - before.direct_writes, 1);
            assert_eq!(after.direct_bytes - before.direct_bytes, bytes);
            assert_eq!(after.direct_fixed_writes - before.direct_fixed_writes, fixed);
            assert_eq!((after.fixed_writes, after.inline_plans), (0, 0));
        }
    }
}

/// Capabilities belong to a thread, so the limit binds no other test's ring. Locked memory is
/// counted by real user id, so the thread takes an id that no other test's server has.
#[test]
fn a_low_memlock_limit_is_met_once_and_a_dropped_chunk_makes_room() {
    if lacks_io_uring() {
        return;
    }
    let limited = std::thread::spawn(|| {
        let user = Uid::from_raw(40_000 + std::process::id() % 20_000);
        set_thread_res_uid(user, Uid::ROOT, Uid::ROOT).expect("this test needs root");
        let mut sets = capabilities(None).expect("a thread has capabilities");
        assert!(sets.effective.contains(CapabilitySet::IPC_LOCK), "this test needs root");
        sets.effective.remove(CapabilitySet::IPC_LOCK);
        set_capabilities(None, sets).expect("a thread may drop one");
        let limit = Rlimit { current: Some(1536 << 10), ..getrlimit(Resource::Memlock) };
        setrlimit(Resource::Memlock, limit).expect("a lower limit");

        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = directory.path();
        let mut disk = Reopening::new(RingDisk::new(ring_options(None)).expect("io_uring"), 8);
        run(&mut disk, vec![create(root)]);
        let is_fixed = |disk: &mut Reopening<RingDisk>, bytes: &ChunkSlice| {
            let before = disk.below().counters().direct_fixed_writes;
            run(disk, vec![direct(root, 0, &[bytes])]);
            assert!(std::fs::read(root.join("f")).expect("the file").starts_with(bytes));
            before < disk.below().counters().direct_fixed_writes
        };
        let first = blocks(1, 256);
        let second = blocks(2, 256);
        let small = blocks(3, 64);
        assert!(is_fixed(&mut disk, &first));
        assert!(!is_fixed(&mut disk, &second), "the limit refuses it");
        disk.unregister_dropped();
        assert!(!is_fixed(&mut disk, &small), "it would fit, but the kernel is not asked again");
        assert!(is_fixed(&mut disk, &first));
        drop(first);
        disk.unregister_dropped();
        assert!(is_fixed(&mut disk, &second));
        assert!(is_fixed(&mut disk, &small));
    });
    limited.join().expect("the thread's assertions hold");
}

#[test]
fn a_lock_lasts_until_its_file_is_closed() {
    let parking = Reopening::new(PlainDisk::new(2, None), 2);
    for (name, mut disk) in real_disks().chain([("parking", Box::new(parking) as Box<dyn Disk>)]) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = directory.path();
        let failure = StepFailure { step: 0, partial: false, error: errors::not_open() };
        assert_eq!(disk.run(plan(vec![lock(1, false)])).result, Err(failure), "{name}");
        let granted = || {
            [FlockOperation::NonBlockingLockShared, FlockOperation::NonBlockingLockExclusive].map(
                |operation| flock(File::open(root.join("f")).expect("the file"), operation).is_ok(),
            )
        };
        run(disk.as_mut(), vec![create(root), lock(1, true)]);
        assert_eq!(granted(), [false, false], "{name}");
        run(disk.as_mut(), vec![lock(1, false)]);
        for number in 2..8 {
            let other = Step::Create { file: file(number), place: place(root, "other") };
            run(disk.as_mut(), vec![other]);
        }
        assert_eq!(granted(), [true, false], "{name}");
        // It would wait for ever if the close had left the first lock.
        let again = Step::Open { file: file(9), place: place(root, "f") };
        run(disk.as_mut(), vec![Step::Close { file: file(1) }, again, lock(9, true)]);
    }
}

#[test]
fn a_file_that_was_written_directly_is_synced_before_it_is_parked() {
    let root = Path::new("/");
    let bytes = blocks(1, 1);
    let mut disk = Reopening::new(SimDisk::new(SimOptions::default()), 1);
    let other = |number| Step::Create { file: file(number), place: place(root, "other") };
    for step in [create(root), other(2), direct(root, 0, &[&bytes]), other(3)] {
        run(&mut disk, vec![step]);
    }
    assert_eq!(disk.below().durable_bytes(Path::new("/f")), Some(bytes.to_vec()));
}

/// A disk whose process was killed while it wrote ones to `f` and held a lock on `fence`.
fn killed(seed: u64) -> SimDisk {
    let root = Path::new("/");
    let mut disk = SimDisk::new(SimOptions { seed, ..SimOptions::default() });
    let fence = Step::Create { file: file(2), place: place(root, "fence") };
    let names = Step::SyncDirectory { directory: root.into() };
    run(&mut disk, vec![create(root), fence, names, lock(2, false)]);
    disk.submit(plan(vec![direct(root, 0, &[&blocks(1, 1)])]));
    disk.reopen()
}

/// The first bytes that `f` ends up with, over many seeds, when the next process locks a file
/// and then writes a 2.
fn survivors(next: fn(SimDisk) -> SimDisk, locked: &str, is_exclusive: bool) -> Vec<u8> {
    let root = Path::new("/");
    let first_bytes = (0..32).map(|seed| {
        let mut disk = next(killed(seed));
        let fence = Step::Open { file: file(2), place: place(root, locked) };
        let own = write(file(1), 0, &[&[2]]);
        run(&mut disk, vec![fence, lock(2, is_exclusive), create(root), own]);
        run(&mut disk, Vec::from_iter((0..1024).map(|_| Step::Sync { file: file(2) })));
        stored(&mut disk, root)[0]
    });
    Vec::from_iter(BTreeSet::from_iter(first_bytes))
}

#[test]
fn a_killed_process_writes_late_unless_the_next_one_waits_for_its_lock() {
    assert_eq!(survivors(|disk| disk, "fence", true), [2]);
    assert_eq!(survivors(|disk| disk, "fence", false), [1, 2]);
    assert_eq!(survivors(|disk| disk, "f", true), [1, 2]);
    assert_eq!(survivors(SimDisk::reopen, "f", true), [1, 2], "it outlasts a second kill");
    assert_eq!(survivors(SimDisk::crash, "f", true), [2], "a power cut drops it");
}

#[test]
fn a_power_cut_leaves_any_sectors_of_a_direct_write_until_it_is_synced() {
    let root = Path::new("/");
    let bytes = blocks(1, 1);
    let outcomes = |is_synced: bool| {
        BTreeSet::from_iter((0..64).map(|seed| {
            let mut disk = SimDisk::new(SimOptions { seed, ..SimOptions::default() });
            let names = Step::SyncDirectory { directory: root.into() };
            let mut steps = vec![create(root), names, direct(root, 0, &[&bytes])];
            steps.extend(is_synced.then_some(Step::Sync { file: file(1) }));
            run(&mut disk, steps);
            let left = stored(&mut disk.crash(), root);
            [0, 512].map(|at| left.get(at) == Some(&1))
        }))
    };
    assert_eq!(outcomes(false).len(), 4);
    assert_eq!(outcomes(true), BTreeSet::from([[true, true]]));
}

#[test]
#[should_panic(expected = "starts inside a block")]
fn the_simulation_refuses_a_direct_write_between_blocks() {
    let root = Path::new("/");
    let mut disk = SimDisk::new(SimOptions::default());
    run(&mut disk, vec![create(root), direct(root, 512, &[&blocks(1, 1)])]);
}
