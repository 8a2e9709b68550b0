//! Indexes, snapshots and checkpoints that logs have found to disagree with them.

use crate::internals::PartitionInternals;
use crate::log::Mismatch;
use crate::monitor::exposition::Exposition;
use crate::monitor::survey::Survey;
use crate::shard::Partition;
use crate::sorting::DynSort;

/// Partitions that `/status` names; the others are counted.
const PROBLEMS_MAX: usize = 5;

/// What one log has found since it was opened.
pub struct Mismatches {
    folder: String,
    newest: Mismatch,
    count: usize,
}

impl Mismatches {
    pub fn of(partition: &Partition) -> Option<Mismatches> {
        let log = partition.cell().log();
        let newest = log.mismatches().last()?.clone();
        let count = log.mismatches().len();
        let folder = partition.directory().file_name().unwrap_or_default();
        Some(Mismatches { folder: folder.to_string_lossy().into_owned(), newest, count })
    }
}

pub fn problems(survey: &Survey) -> Vec<String> {
    let mut all = Vec::from_iter(all(survey));
    all.dyn_sort_by_key(|it| &it.folder);
    let named = all.iter().take(PROBLEMS_MAX).map(|Mismatches { folder, newest, count }| {
        let others = if *count == 1 { String::new() } else { format!(" (and {} more)", count - 1) };
        format!(
            "A file failed its check for {folder}: {} {}{others}. Check the disk and any \
             restore, and run `uringlog verify`.",
            newest.file, newest.finding
        )
    });
    let more = all.len().saturating_sub(PROBLEMS_MAX);
    let rest = || format!("Further partitions with such files: {more}. The log names them.");
    named.chain((more != 0).then(rest)).collect()
}

pub fn write(out: &mut Exposition, survey: &Survey) {
    let help = "Indexes, snapshots and checkpoints found since the start to disagree with a log.";
    let count: usize = all(survey).map(|it| it.count).sum();
    out.single("uringlog_file_mismatches", help, Some(count));
}

fn all(survey: &Survey) -> impl Iterator<Item = &Mismatches> {
    survey.censuses().flat_map(|(.., it)| &it.mismatches)
}
