//! A disk that parks files answers as one that holds them all.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use uringlog::disk::faults::FaultHook;
use uringlog::disk::plain::PlainDisk;
use uringlog::disk::reopening::Reopening;
use uringlog::disk::{Disk, DiskError, FileId, Lane, Place, Plan, PlanTag, Step};
use uringlog::ring::{RingDisk, RingOptions, sync_range};
use uringlog::units::Position;

use crate::refusal::lacks_io_uring;

const OWNERS: u32 = 12;
const FILES_MAX: u32 = 6;

fn plan(owner: u32, steps: impl IntoIterator<Item = Step>) -> Plan {
    Plan {
        tag: PlanTag { owner, lane: Lane::Append, number: 77 },
        steps: steps.into_iter().collect(),
    }
}

fn place(directory: &Path, name: impl ToString) -> Place {
    Place { directory: directory.into(), name: name.to_string().into() }
}

fn write(file: FileId, value: u32) -> Step {
    let parts = [value.to_be_bytes().to_vec().into()].into_iter().collect();
    Step::Write { file, at: Position(0), parts }
}

fn read(file: FileId) -> Step {
    Step::Read { file, at: Position(0), bytes: BytesMut::zeroed(4) }
}

fn with_threads(files_max: usize) -> Reopening<PlainDisk> {
    let mut plain = PlainDisk::new(files_max, None);
    plain.work_in_background(sync_range).expect("a descriptor");
    Reopening::new(plain, files_max)
}

/// Random plans of all owners at once; how each ended and what it read.
fn history(disk: &mut dyn Disk, mut state: u64) -> Vec<String> {
    let root = tempfile::tempdir().expect("a temporary directory");
    let mut below = |limit: u32| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as u32 % limit
    };
    let mut outcomes = Vec::new();
    for round in 0..15 {
        for owner in 0..OWNERS {
            let file = |number| FileId { owner, number };
            let name = |number| place(root.path(), format!("{owner}-{number}"));
            let mut steps = vec![Step::Create { file: file(round), place: name(round) }];
            steps.push(write(file(round), below(1 << 30)));
            for _ in 0..4 {
                let one = below(round + 1);
                let other = below(round + 1);
                match below(12) {
                    0 => steps.push(Step::Close { file: file(one) }),
                    1 => steps.push(Step::Sync { file: file(one) }),
                    2..5 => steps.push(write(file(one), below(1 << 30))),
                    // Two files change names, as in a compaction.
                    5..7 if one != other => steps.extend(
                        [(one, 99), (other, one), (99, other)]
                            .map(|(from, to)| Step::Rename { from: name(from), to: name(to) }),
                    ),
                    _ => steps.push(read(file(one))),
                }
            }
            disk.submit(plan(owner, steps));
        }
        disk.enter();
        while let Some(mut finished) = disk.reap(true) {
            finished.plan.steps.retain(|step| matches!(step, Step::Read { .. }));
            outcomes.push(format!("{round} {finished:?}"));
        }
    }
    outcomes.sort();
    outcomes
}

#[test]
fn plans_end_alike_however_few_files_fit() {
    if lacks_io_uring() {
        return;
    }
    for seed in 0..2 {
        let expected = history(&mut PlainDisk::new(1000, None), seed);
        let few = FILES_MAX as usize;
        assert_eq!(history(&mut Reopening::new(PlainDisk::new(few, None), few), seed), expected);
        assert_eq!(history(&mut with_threads(few), seed), expected);
        for make in [RingDisk::new, RingDisk::with_registered_files] {
            let ring = make(RingOptions { files_max: FILES_MAX, ..RingOptions::default() });
            assert_eq!(history(&mut Reopening::new(ring.expect("io_uring"), few), seed), expected);
        }
    }
}

/// Makes files with these numbers, and writes to each.
fn made(disk: &mut dyn Disk, directory: &Path, numbers: std::ops::Range<u32>) -> FileId {
    for number in numbers.clone() {
        let file = FileId { owner: 0, number };
        let steps = [Step::Create { file, place: place(directory, number) }, write(file, number)];
        assert_eq!(disk.run(plan(0, steps)).result, Ok(()));
    }
    FileId { owner: 0, number: numbers.start }
}

#[test]
fn a_parked_file_outlives_its_name_and_follows_its_directory() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let folder = root.path().join("a");
    std::fs::create_dir(&folder).expect("it is ours");
    let mut disk = Reopening::new(PlainDisk::new(8, None), 8);
    made(&mut disk, &folder, 0..20);
    let changes = [
        Step::Remove { place: place(&folder, 0) },
        Step::Rename { from: place(&folder, 2), to: place(&folder, 1) },
        Step::Rename { from: place(root.path(), "a"), to: place(root.path(), "b") },
    ];
    assert_eq!(disk.run(plan(0, changes)).result, Ok(()));
    for number in (0..20).rev() {
        let finished = disk.run(plan(0, [read(FileId { owner: 0, number })]));
        let Step::Read { bytes, .. } = &finished.plan.steps[0] else { panic!("a read") };
        assert_eq!((finished.result, &bytes[..]), (Ok(()), &number.to_be_bytes()[..]));
    }
}

/// A rename needs both of its files open, so two of them could park each other's for ever. A
/// sync on another thread takes half of the room meanwhile.
#[test]
fn renames_finish_in_room_for_only_one_of_them() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let directory = root.path().to_owned();
    let renaming = std::thread::spawn(move || {
        let mut disk = with_threads(2);
        made(&mut disk, &directory, 0..10);
        // Each file is parked once, so that parking it again needs no sync and no other thread.
        for number in 0..10 {
            assert_eq!(disk.run(plan(0, [read(FileId { owner: 0, number })])).result, Ok(()));
        }
        let mut sync = plan(9, [Step::Sync { file: FileId { owner: 0, number: 9 } }]);
        sync.tag.lane = Lane::Housekeeping;
        disk.submit(sync);
        for number in 0..4 {
            let from = place(&directory, 2 * number);
            let to = place(&directory, 2 * number + 1);
            disk.submit(plan(number, [Step::Rename { from, to }]));
        }
        disk.enter();
        [(); 5].map(|()| disk.reap(true).expect("it was submitted").result)
    });
    let deadline = Instant::now() + Duration::from_secs(60);
    while !renaming.is_finished() {
        assert!(Instant::now() < deadline, "the renames never end");
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(renaming.join().expect("it does not panic"), [Ok(()); 5]);
}

/// A stalled response keeps the files of deleted and truncated segments open.
#[test]
fn files_without_a_name_take_a_quarter_of_the_room_and_the_oldest_go_first() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let file = |number| FileId { owner: 0, number };
    let mut disk = Reopening::new(PlainDisk::new(8, None), 8);
    for number in 0..20 {
        made(&mut disk, root.path(), number..number + 1);
        if number == 0 {
            assert!(disk.acquire(file(0)));
        }
        if number % 2 == 0 {
            let remove = Step::Remove { place: place(root.path(), number) };
            assert_eq!(disk.run(plan(0, [remove])).result, Ok(()));
        } else {
            assert!(disk.forget_name(file(number)));
        }
    }
    made(&mut disk, root.path(), 20..40);

    let mut is_readable = |number: &u32| disk.run(plan(0, [read(file(*number))])).result.is_ok();
    let readable: Vec<u32> = (0..40).filter(&mut is_readable).collect();
    assert_eq!(readable, Vec::from_iter([0].into_iter().chain(19..40)));

    disk.release(file(0));
    let closes = (0..40).map(|number| Step::Close { file: file(number) });
    assert_eq!(disk.run(plan(0, closes)).result, Ok(()));
    assert_eq!(disk.below().files_open(), 0);
}

#[test]
fn a_sync_that_failed_at_the_parking_fails_its_owners() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let faults = FaultHook::new();
    let mut disk = Reopening::new(PlainDisk::new(4, Some(faults.clone())), 4);
    let held = made(&mut disk, root.path(), 0..1);
    assert!(disk.acquire(held));
    faults.fail_sync(1, 5);
    let parked = made(&mut disk, root.path(), 1..20);
    let mut sync =
        |file| disk.run(plan(0, [Step::Sync { file }])).result.map_err(|failure| failure.error);
    assert_eq!((sync(held), sync(parked)), (Ok(()), Err(DiskError::Io(5))));
}

/// The step behind one that another thread has taken waits for the next reap.
#[test]
fn plain_files_wait_inline_neither_for_a_parking_nor_for_a_chores_rename() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let name = |name: &str| place(root.path(), name);
    let mut disk = with_threads(4);
    made(&mut disk, root.path(), 0..4);
    let file = FileId { owner: 0, number: 4 };
    disk.submit(plan(0, [Step::Create { file, place: name("new") }]));
    assert_eq!(disk.below().files_open(), 4, "none is synced and closed yet");
    assert_eq!(disk.reap(true).map(|finished| finished.result), Some(Ok(())));

    let rename = Step::Rename { from: name("new"), to: name("renamed") };
    let mut chore = plan(0, [rename, Step::CreateDirectory { place: name("behind") }]);
    chore.tag.lane = Lane::Housekeeping;
    disk.submit(chore);
    assert!(!root.path().join("behind").exists());
    assert_eq!(disk.reap(true).map(|finished| finished.result), Some(Ok(())));
    assert!(["renamed", "behind"].iter().all(|name| root.path().join(name).exists()));
}
