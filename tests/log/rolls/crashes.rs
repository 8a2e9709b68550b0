//! A kill and a power cut at every step of a roll and of the plans that follow it.
//!
//! If `ROLL_CRASHES_KEEP` names a folder, each distinct state is written there, and `scripts/test
//! take-back --rolls` starts Kafka on them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::format::batch::RecordBatch;
use uringlog::format::names::FileKind;
use uringlog::log::Opening;
use uringlog::units::Offset;

use super::{IDEMPOTENT_PRODUCER, INDEXES, Roll, Tree, assert_complete, files, name, second_base};
use crate::support::{KILLED, START, Store, batch, idempotent};

/// Each seed keeps other parts of what was not synced.
const POWER_CUTS_PER_STEP: u64 = 6;

#[derive(Clone, Copy, Debug)]
enum End {
    Kill,
    PowerCut { seed: u64 },
}

/// A disk after a crash, and what the log had promised by then.
struct Crashed {
    disk: SimDisk,
    second_base: Offset,
    promised_end: Offset,
    recovery_point: Offset,
}

/// What a broker finds and has to serve.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct State {
    files: Tree,
    recovery_point: Offset,
    promised_end: Offset,
}

/// Crashes during the step with this number, or right after the last one. Returns `None` for
/// later numbers.
fn crash(roll: Roll, step: u64, end: End) -> Option<Crashed> {
    let seed = match end {
        End::Kill => step,
        End::PowerCut { seed } => step * POWER_CUTS_PER_STEP + seed,
    };
    let mut store = roll.staged(SimOptions { seed, ..SimOptions::default() });
    let first_step = store.disk.steps_run();
    store.disk.crash_after_steps(step);
    while let Some(finished) = store.step() {
        if store.disk.is_crashed() {
            break;
        }
        assert_eq!(finished.result, Ok(()));
        store.log.complete(finished, START);
    }
    if store.disk.steps_run() < first_step + step {
        return None;
    }
    let cursors = store.log.cursors();
    let second_base = second_base(&store);
    let (disk, promised_end) = match end {
        End::Kill => (store.disk.reopen(), cursors.high_watermark),
        End::PowerCut { .. } => (store.disk.crash(), cursors.durable_end),
    };
    Some(Crashed { disk, second_base, promised_end, recovery_point: cursors.recovery_point })
}

/// Kafka does not recover a segment if the recovery point has reached the next one.
fn check_for_kafka(crashed: &Crashed, quiet: &Tree, context: &str) {
    let found = files(&crashed.disk);
    let has_rolled = found.contains_key(&name(crashed.second_base, FileKind::Log));
    if has_rolled && crashed.second_base <= crashed.recovery_point {
        assert_complete(&found, quiet, &INDEXES, context);
        assert_complete(&found, quiet, &[FileKind::Log], context);
    }
}

/// A power cut in the page-cache mode may tear a segment and take a later one's `.index`. Kafka
/// rebuilds a missing index before it repairs anything, and fails when it reads the torn segment.
fn may_stop_kafka(roll: Roll, end: End, files: &Tree) -> bool {
    let mut logs = files.keys().filter(|path| path.extension().is_some_and(|kind| kind == "log"));
    let lacks_index = logs.any(|log| !files.contains_key(&log.with_extension("index")));
    roll.is_page_cache() && matches!(end, End::PowerCut { .. }) && lacks_index
}

fn check_recovery(roll: Roll, crashed: Crashed, sent: &[RecordBatch], quiet: &Tree, context: &str) {
    let how = Opening { recovery_point: Some(crashed.recovery_point), ..KILLED };
    let (mut store, _) = Store::open(crashed.disk, roll.spec(), how).expect(context);
    assert!(crashed.promised_end <= store.log.cursors().log_end, "{context}");
    if crashed.promised_end == Offset(0) {
        return;
    }
    let found = store.batches_from(Offset(0));
    assert!(found.len() <= sent.len(), "{context}");
    for (found, sent) in found.iter().zip(sent) {
        assert_eq!(found.as_bytes(), sent.as_bytes(), "{context}");
    }
    assert_eq!(store.log.aborted(Offset(0), Offset(3)).count(), 1, "{context}");
    if crashed.second_base < crashed.promised_end {
        assert_complete(&files(&store.disk), quiet, &INDEXES, context);
        assert_complete(&files(&store.disk), quiet, &[FileKind::Log], context);
    }
    assert!(store.append(idempotent(IDEMPOTENT_PRODUCER, 0, 1)).duplicate, "{context}");
    let base = store.append(batch(1, 10, START)).base_offset;
    store.settle();
    assert_eq!(store.read_from(base), [(base.0, base.0)], "{context}");
}

/// Writes the states into numbered folders, each beside a file with its two offsets.
fn keep(states: &BTreeSet<State>, folder: &Path) {
    for (number, state) in states.iter().enumerate() {
        let partition = folder.join(number.to_string());
        fs::create_dir_all(&partition).expect("a new folder");
        for (name, bytes) in &state.files {
            fs::write(partition.join(name), bytes).expect("a writable folder");
        }
        let offsets = format!("{} {}\n", state.recovery_point, state.promised_end);
        fs::write(partition.with_extension("offsets"), offsets).expect("a writable folder");
    }
}

#[test]
fn a_crash_at_any_step_of_a_roll_loses_nothing() {
    let mut states = BTreeSet::new();
    for roll in Roll::ALL {
        let mut undisturbed = roll.staged(SimOptions::default());
        undisturbed.settle();
        let sent = undisturbed.batches_from(Offset(0));
        let quiet = files(&undisturbed.disk);
        let power_cuts = (0..POWER_CUTS_PER_STEP).map(|seed| End::PowerCut { seed });
        for end in power_cuts.chain([End::Kill]) {
            let mut step = 0;
            while let Some(crashed) = crash(roll, step, end) {
                let context = format!("{roll:?}, {end:?} at step {step}");
                let Crashed { recovery_point, promised_end, .. } = crashed;
                let state = State { files: files(&crashed.disk), recovery_point, promised_end };
                if !may_stop_kafka(roll, end, &state.files) {
                    states.insert(state);
                }
                check_for_kafka(&crashed, &quiet, &context);
                check_recovery(roll, crashed, &sent, &quiet, &context);
                step += 1;
            }
            assert!(20 < step, "{roll:?} has only {step} steps");
        }
    }
    if let Some(folder) = std::env::var_os("ROLL_CRASHES_KEEP") {
        keep(&states, Path::new(&folder));
    }
}
