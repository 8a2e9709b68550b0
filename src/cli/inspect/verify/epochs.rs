//! Compares the leader epochs that batches carry with each other, and with those in
//! `leader-epoch-checkpoint`.

use std::path::Path;

use super::finding::{FileDamage, Finding};
use super::index;
use crate::broker::files::member;
use crate::format::checkpoint::{self, EpochStart};
use crate::inspect::places::root_of;

/// The epoch of batches that were written before Kafka had leader epochs.
pub const NONE: i32 = -1;

/// The leader epochs of a segment's batches, in the order of the file.
#[derive(Debug, Default)]
pub struct EpochRuns(Vec<Run>);

/// Consecutive batches that have the same epoch.
#[derive(Clone, Copy, Debug)]
struct Run {
    epoch: i32,
    /// The base offset of the first batch.
    base: i64,
    /// The last offset of the last batch. Compaction may have left a gap after it.
    last: i64,
}

impl EpochRuns {
    /// Records the next batch, which has the offsets from `base` to `last`.
    pub fn add_batch(&mut self, epoch: i32, base: i64, last: i64) {
        match self.0.last_mut() {
            Some(run) if run.epoch == epoch => run.last = last,
            _ => self.0.push(Run { epoch, base, last }),
        }
    }
}

/// Reads the entries of a `leader-epoch-checkpoint`. If they can't be relied on, this function adds
/// a finding and returns none.
pub fn read_checkpoint(path: &Path, findings: &mut Vec<Finding>) -> Vec<EpochStart> {
    let bytes = match index::read_file(path) {
        Ok(bytes) => bytes.unwrap_or_default(),
        Err(finding) => {
            findings.push(finding);
            return Vec::new();
        }
    };
    let entries = match checkpoint::parse_epochs(&bytes) {
        Ok(entries) => entries,
        Err(error) => {
            findings.push(Finding::damage(path, None, error));
            return Vec::new();
        }
    };

    let is_rising = entries
        .is_sorted_by(|earlier, later| earlier.epoch < later.epoch && earlier.start < later.start);
    if !is_rising {
        let what = "epochs and their first offsets must rise from line to line";
        findings.push(Finding::damage(path, None, what));
        return Vec::new();
    }
    entries
}

/// Returns a note if the partition is a replica in which the epoch falls from one batch to the
/// next.
///
/// A replica copies such batches from its leader, so fetching them again would change nothing. No
/// checkpoint can agree with all of the batches, and the broker itself compares the checkpoint with
/// the batches whenever it opens the replica.
pub fn fall_in_replica<'a>(
    folder: &Path,
    segments: impl Iterator<Item = &'a EpochRuns>,
) -> Option<Finding> {
    let fall = first_fall(segments)?;
    if !member::is_member(&root_of(folder)) {
        return None;
    }
    let what = format!(
        "the leader epoch falls to {} at offset {}, which changes no record",
        fall.epoch, fall.base
    );
    Some(Finding::note(folder, what))
}

/// Finds the first run whose epoch is below that of the run before it.
fn first_fall<'a>(segments: impl Iterator<Item = &'a EpochRuns>) -> Option<&'a Run> {
    let mut previous_epoch = NONE;
    for run in segments.flat_map(|EpochRuns(runs)| runs) {
        if run.epoch == NONE {
            continue;
        }
        if run.epoch < previous_epoch {
            return Some(run);
        }
        previous_epoch = run.epoch;
    }
    None
}

/// Checks the epochs of one segment. They must not fall from batch to batch, and each batch must
/// carry the epoch that the checkpoint has for its offsets.
///
/// `highest_epoch` is the highest epoch in the earlier segments, and is updated for the next one.
pub fn check(
    log: &Path,
    runs: &EpochRuns,
    checkpoint: &[EpochStart],
    highest_epoch: &mut i32,
) -> Vec<Finding> {
    let mut damage = FileDamage::new(log);
    for &Run { epoch, base, last } in &runs.0 {
        if epoch < NONE {
            damage.add(None, format!("the batch with offset {base} carries leader epoch {epoch}"));
            continue;
        }
        if epoch == NONE {
            continue;
        }

        if epoch < *highest_epoch {
            let what = format!(
                "the batch with offset {base} carries leader epoch {epoch}, and one before it \
                 {highest_epoch}"
            );
            damage.add(None, what);
        }
        *highest_epoch = epoch.max(*highest_epoch);

        for offset in [base, last] {
            // Kafka forgets the epochs that ended before the log start, so the checkpoint need not
            // cover every offset.
            if let Some(expected) = epoch_at(checkpoint, offset)
                && expected != epoch
            {
                let what = format!(
                    "the batch with offset {offset} carries leader epoch {epoch}, \
                     leader-epoch-checkpoint says {expected}"
                );
                damage.add(None, what);
                break;
            }
        }
    }
    damage.into_findings()
}

fn epoch_at(checkpoint: &[EpochStart], offset: i64) -> Option<i32> {
    let entry = checkpoint.iter().rfind(|entry| entry.start.to_wire() <= offset)?;
    Some(entry.epoch.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_findings(epochs: &[i32]) -> usize {
        let mut runs = EpochRuns::default();
        for (epoch, base) in epochs.iter().zip((0..).step_by(10)) {
            runs.add_batch(*epoch, base, base + 9);
        }
        let mut highest_epoch = NONE;
        check(Path::new("0.log"), &runs, &[], &mut highest_epoch).len()
    }

    #[test]
    fn epochs_never_fall_where_the_file_says_nothing_either() {
        assert_eq!(count_findings(&[-1, -1, 0, 0, 3, 7]), 0);
        assert_eq!(count_findings(&[0, 1 << 27, 0, 0]), 1);
        assert_eq!(count_findings(&[0, 0, i32::MIN, 0]), 1);
    }
}
