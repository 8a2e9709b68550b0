//! Reports the indexes, snapshots and checkpoints that were found to disagree with their log.

use crate::internals::PartitionInternals;
use crate::log::Mismatch;
use crate::monitor::exposition::Exposition;
use crate::monitor::survey::Survey;
use crate::shard::Partition;
use crate::sorting::DynSort;

/// `/status` names at most this many partitions, and counts the others.
const PROBLEMS_MAX: usize = 5;

/// The mismatches that one log has found since it was opened.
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
    let mut logs: Vec<_> = of_all_logs(survey).collect();
    logs.dyn_sort_by_key(|mismatches| &mismatches.folder);

    let mut sentences = Vec::new();
    for Mismatches { folder, newest, count } in logs.iter().take(PROBLEMS_MAX) {
        let others = if *count == 1 { String::new() } else { format!(" (and {} more)", count - 1) };
        sentences.push(format!(
            "A file failed its check for {folder}: {} {}{others}. Check the disk and any \
             restore, and run `uringlog verify DIR`.",
            newest.file, newest.finding
        ));
    }
    let omitted = logs.len().saturating_sub(PROBLEMS_MAX);
    if omitted != 0 {
        sentences
            .push(format!("Further partitions with such files: {omitted}. The log names them."));
    }
    sentences
}

pub fn write(out: &mut Exposition, survey: &Survey) {
    let help = "Indexes, snapshots and checkpoints found since the start to disagree with a log.";
    let count: usize = of_all_logs(survey).map(|mismatches| mismatches.count).sum();
    out.single("uringlog_file_mismatches", help, Some(count));
}

fn of_all_logs(survey: &Survey) -> impl Iterator<Item = &Mismatches> {
    survey.censuses().flat_map(|census| &census.mismatches)
}
