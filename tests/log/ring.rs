//! The ring: plans as chains, and their steps as entries.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uringlog::disk::faults::FaultHook;
use uringlog::disk::plain::PlainDisk;
use uringlog::disk::plan::Load;
use uringlog::disk::read_buffers::BufferPool;
use uringlog::disk::{
    Aligned, Disk, DiskError, FileId, Lane, Place, Plan, PlanTag, Step, StepFailure, errors,
};
use uringlog::ring::{DurableWrites, RingDisk, RingOptions};
use uringlog::units::{ByteCount, Position};

use crate::refusal::lacks_io_uring;

const FILE: FileId = FileId { owner: 1, number: 1 };

fn contents(length: usize) -> Vec<u8> {
    let mut state = 1_u32;
    let next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    std::iter::repeat_with(next).take(length).collect()
}

fn plan(steps: Vec<Step>) -> Plan {
    Plan { tag: PlanTag { owner: 1, lane: Lane::Append, number: 0 }, steps: steps.into() }
}

/// A ring with one open file of these bytes.
fn ring(directory: &Path, bytes: &[u8]) -> RingDisk {
    let options =
        RingOptions { entries: 64, cq_entries: 128, files_max: 4, ..RingOptions::default() };
    let mut disk = RingDisk::new(options).expect("io_uring");
    let place = Place { directory: Arc::from(directory), name: "f".into() };
    let parts = [Bytes::copy_from_slice(bytes)].into_iter().collect();
    let finished = disk.run(plan(vec![
        Step::Create { file: FILE, place },
        Step::Write { file: FILE, at: Position(0), parts },
    ]));
    assert_eq!(finished.result, Ok(()));
    disk
}

fn place(directory: &tempfile::TempDir, name: &str) -> Place {
    Place { directory: Arc::from(directory.path()), name: name.into() }
}

fn write(at: u64, parts: &[&'static [u8]]) -> Step {
    let parts = parts.iter().map(|part| Bytes::from_static(part)).collect();
    Step::Write { file: FILE, at: Position(at), parts }
}

fn small_ring(faults: Option<FaultHook>) -> RingDisk {
    let options =
        RingOptions { entries: 8, cq_entries: 16, files_max: 4, faults, ..RingOptions::default() };
    RingDisk::new(options).expect("io_uring")
}

#[test]
fn a_plan_is_one_chain() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    assert!(disk.is_all_in_chains(), "this kernel has FTRUNCATE");
    let finished = disk.run(plan(vec![
        Step::Create { file: FILE, place: place(&directory, "f") },
        Step::Allocate { file: FILE, length: ByteCount(9) },
        write(1, &[b"ab", b"", b"cde"]),
        write(6, &[b"fg"]),
        write(8, &[]),
        Step::Sync { file: FILE },
    ]));
    assert_eq!(finished.result, Ok(()));
    let counters = disk.counters();
    // Where a failed FTRUNCATE doesn't break its link, it ends a chain.
    let chains = if disk.links().truncate { 1 } else { 2 };
    assert_eq!((counters.chains, counters.sqes), (chains, 6));
    assert_eq!((counters.linked_sqes, counters.syncs), (6 - chains, 1));
    let append = vec![write(1, &[b"ab"]), write(3, &[b"cd"]), Step::Sync { file: FILE }];
    assert_eq!(disk.run(plan(append)).result, Ok(()));
    assert_eq!(disk.counters().chains, chains + 1, "an append is one chain");
    assert_eq!(disk.counters().linked_sqes, 6 - chains + 2);
    assert_eq!(disk.run(plan(vec![write(1, &[b"abcde"])])).result, Ok(()));
    let read = Step::Read { file: FILE, at: Position(0), bytes: BytesMut::zeroed(9) };
    let finished = disk.run(plan(vec![read]));
    assert_eq!(finished.result, Ok(()));
    let Step::Read { bytes, .. } = &finished.plan.steps[0] else { panic!("a read") };
    assert_eq!(&bytes[..], b"\0abcdefg\0");
}

#[test]
fn a_plan_longer_than_the_queue_runs_as_several_chains() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    let mut steps = vec![Step::Create { file: FILE, place: place(&directory, "f") }];
    steps.extend((0..100).map(|at| write(at, &[b"xyz"])));
    steps.push(Step::SyncDirectory { directory: Arc::from(directory.path()) });
    steps.push(Step::Close { file: FILE });
    assert_eq!(disk.run(plan(steps)).result, Ok(()));
    assert!(10 < disk.counters().chains);
    assert_eq!((disk.files_open(), disk.in_flight()), (0, 0));
    let written = std::fs::read(directory.path().join("f")).expect("it was written");
    assert_eq!(written.len(), 102);
}

#[test]
fn more_plans_than_slots_wait_their_turn() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    for _ in 0..50 {
        disk.submit(plan(vec![
            Step::CreateDirectory { place: place(&directory, "d") },
            Step::Remove { place: place(&directory, "absent") },
            Step::SyncDirectory { directory: Arc::from(directory.path()) },
        ]));
    }
    disk.enter();
    let mut count = 0;
    while let Some(finished) = disk.reap(true) {
        assert_eq!(finished.result, Ok(()));
        count += 1;
    }
    assert_eq!((count, disk.counters().waited, disk.in_flight()), (50, 42, 0));
}

#[test]
fn a_failure_ends_the_plan_and_names_its_step() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    let check = |disk: &mut RingDisk, steps, step, error| {
        let failure = StepFailure { step, partial: false, error };
        assert_eq!(disk.run(plan(steps)).result, Err(failure));
    };
    let absent = Step::Open { file: FILE, place: place(&directory, "absent") };
    let make = Step::CreateDirectory { place: place(&directory, "d") };
    check(&mut disk, vec![absent, make], 0, DiskError::NotFound);
    assert!(!directory.path().join("d").exists(), "what is behind a failure never runs");
    let made = Step::CreateDirectory { place: place(&directory, "d") };
    check(&mut disk, vec![made, write(0, &[b"x"])], 1, errors::not_open());
    let inside = Place { directory: Arc::from(Path::new("/nowhere")), name: "d".into() };
    let make = Step::CreateDirectory { place: inside };
    let remove = Step::RemoveDirectory { place: place(&directory, "d") };
    check(&mut disk, vec![make, remove], 0, DiskError::NotFound);
    assert!(directory.path().join("d").exists(), "what is behind a failure never runs");
    assert_eq!(disk.files_open(), 0);
}

#[test]
fn the_file_table_is_bounded_and_its_slots_are_used_again() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    let file = |number| FileId { owner: 1, number };
    let create = |number| Step::Create { file: file(number), place: place(&directory, "f") };
    let finished = disk.run(plan((0..5).map(create).collect()));
    let failure = StepFailure { step: 4, partial: false, error: errors::table_full() };
    assert_eq!(finished.result, Err(failure));
    for number in 5..50 {
        let close = Step::Close { file: file(if number < 9 { number - 5 } else { number - 4 }) };
        assert_eq!(disk.run(plan(vec![close, create(number)])).result, Ok(()));
    }
    assert_eq!(disk.files_open(), 4);
}

#[test]
fn held_syncs_wait_and_their_writes_do_not() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let hook = FaultHook::new();
    let mut disk = small_ring(Some(hook.clone()));
    hook.stall_syncs();
    disk.submit(plan(vec![
        Step::Create { file: FILE, place: place(&directory, "f") },
        write(0, &[b"abc"]),
        Step::Sync { file: FILE },
        Step::Rename { from: place(&directory, "f"), to: place(&directory, "g") },
    ]));
    disk.enter();
    while hook.syncs_waiting() == 0 {
        assert!(disk.reap(false).is_none());
    }
    assert_eq!(std::fs::read(directory.path().join("f")).expect("it is there"), b"abc");
    hook.release_syncs();
    assert_eq!(disk.reap(true).expect("it was let go").result, Ok(()));
    assert_eq!(std::fs::read(directory.path().join("g")).expect("it is there"), b"abc");
    assert_eq!(hook.syncs_waiting(), 0);
}

#[test]
fn dropping_a_disk_waits_for_the_kernel_and_not_for_the_hook() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let hook = FaultHook::new();
    let mut disk = small_ring(Some(hook.clone()));
    hook.stall_syncs();
    disk.submit(plan(vec![
        Step::Create { file: FILE, place: place(&directory, "f") },
        write(0, &[b"abc"]),
        Step::Sync { file: FILE },
    ]));
    disk.enter();
    drop(disk);
    assert_eq!(std::fs::read(directory.path().join("f")).expect("it is there"), b"abc");
    assert_eq!(hook.syncs_waiting(), 0);
}

/// Makes a file of 64 KiB, and opens it for direct writing under the number 2.
fn direct_file(disk: &mut RingDisk, directory: &tempfile::TempDir) -> FileId {
    let direct = FileId { owner: 1, number: 2 };
    let finished = disk.run(plan(vec![
        Step::Create { file: FILE, place: place(directory, "f") },
        write(0, &[&[1; 65_536]]),
        Step::Sync { file: FILE },
        Step::OpenDirect { file: direct, place: place(directory, "f") },
    ]));
    assert_eq!(finished.result, Ok(()), "direct I/O must be possible in {directory:?} (TMPDIR)");
    direct
}

fn filled(byte: u8) -> Box<Aligned> {
    let mut buffer = Box::new(Aligned::new(8192));
    buffer.set_length(8192);
    buffer.memory_mut().fill(byte);
    buffer
}

/// Writes it durably; returns it, and how many durable and how many fixed writes that took.
fn write_durably(
    disk: &mut RingDisk,
    file: FileId,
    buffer: Box<Aligned>,
) -> (Box<Aligned>, (u64, u64)) {
    let before = disk.counters();
    let step = Step::WriteDurable { file, at: Position(4096), buffer };
    let finished = disk.run(plan(vec![step]));
    assert_eq!(finished.result, Ok(()));
    let after = disk.counters();
    assert_eq!(after.syncs, before.syncs, "its sync counts as a part of the write");
    assert_eq!(after.chains, before.chains + 1);
    let step = finished.plan.steps.into_iter().next().expect("one");
    let Step::WriteDurable { buffer, .. } = step else { panic!("a durable write") };
    let durable = after.durable_writes - before.durable_writes;
    (buffer, (durable, after.fixed_writes - before.fixed_writes))
}

#[test]
fn a_durable_write_has_a_linked_sync_where_the_device_needs_a_flush() {
    if lacks_io_uring() {
        return;
    }
    let entries_of = |way: Option<DurableWrites>| {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut disk = small_ring(None);
        way.inspect(|way| disk.write_durably(*way));
        let file = direct_file(&mut disk, &directory);
        let before = disk.counters();
        write_durably(&mut disk, file, filled(2));
        disk.counters().sqes - before.sqes
    };
    assert_eq!(entries_of(Some(DurableWrites::Single)), 1);
    assert_eq!(entries_of(Some(DurableWrites::Linked)), 2);
    assert_eq!(entries_of(None), entries_of(Some(DurableWrites::best_for(&std::env::temp_dir()))));
}

#[test]
fn a_durable_write_registers_its_buffer_once() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    let file = direct_file(&mut disk, &directory);
    let (mut buffer, counts) = write_durably(&mut disk, file, filled(2));
    assert_eq!((buffer.registration(), counts), (Some(0), (1, 1)));
    buffer.memory_mut().fill(3);
    let (buffer, counts) = write_durably(&mut disk, file, buffer);
    assert_eq!((buffer.registration(), counts), (Some(0), (1, 1)));
    let bytes = std::fs::read(directory.path().join("f")).expect("it is there");
    assert_eq!(bytes[4096..12_288], [3; 8192], "what the buffer holds now, not when registered");
    // What takes its place after it is gone, most likely at the same address, is another buffer.
    drop(buffer);
    let (buffer, counts) = write_durably(&mut disk, file, filled(4));
    assert_eq!((buffer.registration(), counts), (Some(1), (1, 1)));
    let bytes = std::fs::read(directory.path().join("f")).expect("it is there");
    assert_eq!(bytes[4096..12_288], [4; 8192]);
}

#[test]
fn a_buffer_of_another_ring_and_one_too_many_are_written_all_the_same() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    let mut other = small_ring(None);
    let file = direct_file(&mut disk, &directory);
    let other_file = direct_file(&mut other, &directory);
    let (foreign, _) = write_durably(&mut other, other_file, filled(5));
    let mut ours: Vec<_> = (0..9).map(|_| write_durably(&mut disk, file, filled(6)).0).collect();
    let numbers: Vec<_> = ours.iter().map(|buffer| buffer.registration()).collect();
    let expected: Vec<_> = (0..8).map(Some).chain([None]).collect();
    assert_eq!(numbers, expected, "a ring has eight places");
    assert_eq!(foreign.registration(), Some(0));
    let (_, counts) = write_durably(&mut disk, file, foreign);
    assert_eq!(counts, (1, 0));
    let bytes = std::fs::read(directory.path().join("f")).expect("it is there");
    assert_eq!(bytes[4096..12_288], [5; 8192]);
    let last = ours.pop().expect("nine");
    assert_eq!(write_durably(&mut disk, file, last).1, (1, 0));
    let eighth = ours.pop().expect("eight");
    assert_eq!(write_durably(&mut disk, file, eighth).1, (1, 1));
}

/// Its buffer comes back, registered as before, however the write ends.
#[test]
fn a_large_durable_write_stays_in_the_ring() {
    if lacks_io_uring() {
        return;
    }
    const LARGE: usize = 32 << 10;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let hook = FaultHook::new();
    let mut disk = small_ring(Some(hook.clone()));
    disk.write_inline(4);
    let file = direct_file(&mut disk, &directory);
    let mut kept = Some(Box::new(Aligned::new(LARGE)));
    let mut byte = 1;
    let mut write = |disk: &mut RingDisk, at: u64, length: usize| {
        let mut buffer = kept.take().expect("it came back");
        let before = disk.counters();
        byte += 1;
        buffer.memory_mut().fill(byte);
        buffer.set_length(length);
        let finished = disk.run(plan(vec![Step::WriteDurable { file, at: Position(at), buffer }]));
        let step = finished.plan.steps.into_iter().next().expect("one");
        let Step::WriteDurable { buffer, .. } = step else { panic!("a durable write") };
        assert_eq!((buffer.length(), buffer.registration()), (length, Some(0)));
        kept = Some(buffer);
        let stored = std::fs::read(directory.path().join("f")).expect("it is there");
        let written = stored[4096..].iter().take_while(|stored_byte| **stored_byte == byte).count();
        let after = disk.counters();
        let fixed = after.fixed_writes - before.fixed_writes;
        assert_eq!(after.durable_writes - before.durable_writes, fixed);
        (finished.result.is_ok(), written, fixed)
    };
    assert_eq!(write(&mut disk, 4096, LARGE), (true, LARGE, 1));
    assert_eq!(write(&mut disk, 1 << 63, LARGE), (false, 0, 1), "the kernel refuses");
    hook.fail_sync(1, libc::EIO);
    assert_eq!(write(&mut disk, 4096, LARGE), (false, 0, 0));
    hook.short_write(1, 8192, libc::EIO);
    assert_eq!(write(&mut disk, 4096, LARGE), (false, 8192, 1));
    assert_eq!(write(&mut disk, 4096, LARGE), (true, LARGE, 1));
}

#[test]
fn chains_leave_a_kernel_worker_to_each_record_of_the_journal() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = RingOptions { workers_bounded: 8, ..RingOptions::default() };
    let mut disk = RingDisk::new(options).expect("io_uring");
    let file = direct_file(&mut disk, &directory);
    let before = disk.counters();
    for (owner, lane) in (2..).zip([Lane::WriteOut, Lane::Append].repeat(10)) {
        let tag = PlanTag { owner, lane, number: 0 };
        disk.submit(Plan { tag, ..plan(vec![Step::Sync { file: FILE }]) });
    }
    for at in [0, 8192, 16_384, 24_576].map(Position) {
        disk.submit(plan(vec![Step::WriteDurable { file, at, buffer: filled(2) }]));
    }
    disk.enter();
    let after = disk.counters();
    assert_eq!((after.syncs - before.syncs, after.durable_writes - before.durable_writes), (4, 4));
    let outcomes =
        Vec::from_iter(std::iter::from_fn(|| disk.reap(true).map(|finished| finished.result)));
    assert_eq!(outcomes, [Ok(()); 24]);
}

#[test]
fn a_durable_write_ends_its_chain() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    disk.write_durably(DurableWrites::Linked);
    let file = direct_file(&mut disk, &directory);
    let before = disk.counters();
    let finished = disk.run(plan(vec![
        write(0, &[b"head"]),
        Step::WriteDurable { file, at: Position(4096), buffer: filled(2) },
        write(4, &[b"tail"]),
        Step::Close { file },
    ]));
    assert_eq!(finished.result, Ok(()));
    let after = disk.counters();
    assert_eq!((after.chains - before.chains, after.linked_sqes - before.linked_sqes), (2, 3));
    assert_eq!(after.durable_writes - before.durable_writes, 1);
}

/// The write is in the kernel when its ring goes: the ring waits for it.
#[test]
fn a_ring_is_dropped_with_a_registered_write_under_way() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    let file = direct_file(&mut disk, &directory);
    let buffer = filled(2);
    disk.submit(plan(vec![Step::WriteDurable { file, at: Position(4096), buffer }]));
    disk.enter();
    drop(disk);
    let bytes = std::fs::read(directory.path().join("f")).expect("it is there");
    assert_eq!(bytes[4096..12_288], [2; 8192]);
}

#[test]
fn a_direct_file_that_can_not_be_opened_takes_no_place() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = small_ring(None);
    for number in 1..20 {
        let file = FileId { owner: 1, number };
        let open = Step::OpenDirect { file, place: place(&directory, "absent") };
        let failure = StepFailure { step: 0, partial: false, error: DiskError::NotFound };
        assert_eq!(disk.run(plan(vec![open])).result, Err(failure));
    }
    assert_eq!(disk.files_open(), 0);
}

#[test]
fn a_file_that_was_written_inline_leaves_no_descriptor_behind() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().canonicalize().expect("it is there").join("f");
    let descriptors = || {
        let all = std::fs::read_dir("/proc/self/fd").expect("procfs").flatten();
        all.filter(|entry| entry.path().read_link().is_ok_and(|target| target == path)).count()
    };
    let mut disk = ring(directory.path(), b"a");
    disk.write_inline(4);
    let parts = [Bytes::from_static(b"b")].into_iter().collect();
    disk.submit(plan(vec![Step::Write { file: FILE, at: Position(1), parts }]));
    assert_eq!(descriptors(), 1);
    disk.submit(plan(vec![Step::Close { file: FILE }]));
    assert_eq!(
        [(); 2].map(|()| disk.reap(true).map(|finished| finished.result)),
        [Some(Ok(())); 2]
    );
    assert_eq!((disk.counters().inline_plans, descriptors()), (1, 0));
    assert_eq!(std::fs::read(&path).expect("the file"), b"ab");
}

/// Also when there are more such plans than slots, and whichever step fails.
#[test]
fn an_append_with_a_sync_is_a_chain_however_large() {
    if lacks_io_uring() {
        return;
    }
    const LARGE: usize = 256 << 10;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let hook = FaultHook::new();
    let options = RingOptions { entries: 8, faults: Some(hook.clone()), ..RingOptions::default() };
    let mut disk = RingDisk::new(options).expect("io_uring");
    disk.write_inline(64);
    let mut files = 0;
    let mut append = |count: u32, length: usize| {
        let numbers = files..files + count;
        files += count;
        let file = |owner| FileId { owner, number: 1 };
        for owner in numbers.clone() {
            let name = owner.to_string().into();
            let place = Place { directory: directory.path().into(), name };
            let created = disk.run(plan(vec![Step::Create { file: file(owner), place }]));
            assert_eq!(created.result, Ok(()));
        }
        let before = disk.counters();
        for file in numbers.map(file) {
            let parts = [contents(length).into()].into_iter().collect();
            let write = Step::Write { file, at: Position(0), parts };
            disk.submit(plan(vec![write, Step::Sync { file }]));
        }
        disk.enter();
        let outcomes = Vec::from_iter(std::iter::from_fn(|| disk.reap(true)));
        assert_eq!(outcomes.len(), usize::try_from(count).expect("small"));
        let failed = outcomes
            .into_iter()
            .find_map(|finished| finished.result.err().map(|failure| failure.step));
        let after = disk.counters();
        let inline = after.inline_plans - before.inline_plans;
        (failed, inline, after.offloaded_syncs - before.offloaded_syncs, after.syncs - before.syncs)
    };
    assert_eq!(append(1, LARGE), (None, 0, 0, 1));
    assert_eq!(append(1, 1), (None, 0, 0, 1));
    assert_eq!(append(12, LARGE), (None, 0, 0, 12));
    for name in 2..14 {
        let stored = std::fs::read(directory.path().join(name.to_string())).expect("the file");
        assert!(stored == contents(LARGE), "{name}");
    }
    hook.fail_write(1, libc::EIO);
    assert_eq!(append(1, LARGE), (Some(0), 0, 0, 0));
    hook.fail_sync(1, libc::EIO);
    assert_eq!(append(1, LARGE), (Some(1), 0, 0, 0));
}

#[test]
fn appends_are_written_before_the_housekeeping_behind_them_begins() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = ring(directory.path(), b"");
    disk.write_inline(4);
    let mut sync = plan(vec![Step::Sync { file: FILE }]);
    sync.tag.lane = Lane::Housekeeping;
    disk.submit(plan(vec![write(0, &[b"ab"])]));
    assert_eq!(disk.counters().inline_plans, 0);
    disk.submit(sync);
    assert_eq!((disk.counters().inline_plans, disk.counters().syncs), (1, 0));
    assert_eq!(
        [(); 2].map(|()| disk.reap(true).map(|finished| finished.result)),
        [Some(Ok(())); 2]
    );
}

/// The ring's descriptor must wake its owner, whichever thread has synced.
#[test]
fn a_long_background_sync_leaves_the_ring_and_its_plan_goes_on() {
    if lacks_io_uring() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = ring(directory.path(), b"");
    disk.write_inline(4);
    let mut at = 0;
    let mut offloaded_syncs = |disk: &mut RingDisk, length: u64, lane| {
        let parts =
            [contents(usize::try_from(length).expect("small")).into()].into_iter().collect();
        let written = disk.run(plan(vec![Step::Write { file: FILE, at: Position(at), parts }]));
        assert_eq!(written.result, Ok(()));
        at += length;
        let absent = Place { directory: directory.path().into(), name: "absent".into() };
        let open = Step::Open { file: FileId { owner: 1, number: 2 }, place: absent };
        let mut sync = plan(vec![Step::Sync { file: FILE }, open]);
        let before = disk.counters();
        sync.tag.lane = lane;
        disk.submit(sync);
        disk.enter();
        let finished = loop {
            let descriptor = disk.descriptor();
            let wait = Timespec { tv_sec: 60, tv_nsec: 0 };
            let woken = poll(&mut [PollFd::new(&descriptor, PollFlags::IN)], Some(&wait));
            assert_ne!(woken, Ok(0), "nothing woke the ring");
            if let Some(finished) = disk.reap(false) {
                break finished;
            }
        };
        assert_eq!(
            finished.result.map_err(|failure| (failure.step, failure.error)),
            Err((1, DiskError::NotFound))
        );
        assert_eq!(disk.counters().syncs - before.syncs, 1);
        disk.counters().offloaded_syncs - before.offloaded_syncs
    };
    assert_eq!(offloaded_syncs(&mut disk, 1 << 20, Lane::Housekeeping), 1);
    assert_eq!(offloaded_syncs(&mut disk, 1 << 10, Lane::Housekeeping), 0);
    assert_eq!(offloaded_syncs(&mut disk, 31 << 10, Lane::Housekeeping), 1, "32 KiB by now");
    assert_eq!(offloaded_syncs(&mut disk, 1 << 20, Lane::Append), 0);
    assert_eq!(offloaded_syncs(&mut disk, 1 << 20, Lane::WriteOut), 0);
    assert_eq!(offloaded_syncs(&mut disk, 1 << 10, Lane::Housekeeping), 0, "the rest is synced");
}

#[test]
fn a_load_reads_directly_unless_that_is_refused_and_fails_past_the_end() {
    if lacks_io_uring() {
        return;
    }
    let stored = contents(300_000);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let disks: [Box<dyn Disk>; 2] = [Box::new(small_ring(None)), Box::new(PlainDisk::new(4, None))];
    for mut disk in disks {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let parts = [Bytes::copy_from_slice(&stored)].into_iter().collect();
        let written = disk.run(plan(vec![
            Step::Create { file: FILE, place: place(&directory, "f") },
            Step::Write { file: FILE, at: Position(0), parts },
        ]));
        assert_eq!(written.result, Ok(()));

        let pool = BufferPool::new(ByteCount(0));
        for name in [None, Some("f"), Some("renamed")] {
            for (end, is_stored) in [(8_192, true), (300_000, true), (300_001, false)] {
                let length = end - 4_096;
                let buffers = runtime.block_on(pool.take(length));
                let direct = name.map(|name| place(&directory, name));
                let load = Load { at: Position(4_096), length, direct, buffers };
                let finished = disk.run(plan(vec![Step::Load { file: FILE, load: load.into() }]));
                let Step::Load { load, .. } = &finished.plan.steps[0] else { panic!("a load") };
                let loaded = Vec::from_iter(load.buffers.parts(0..length)).concat();
                let error = finished.result.err().map(|failure| failure.error);
                assert_eq!(error, (!is_stored).then_some(DiskError::UnexpectedEnd), "{name:?}");
                assert!(!is_stored || loaded == stored[4_096..end], "{name:?} {end}");
            }
        }
    }
}
