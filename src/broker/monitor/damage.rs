//! Reports damage in `/status` and the metrics: records that are lost, or are not served.

use crate::monitor::exposition::Exposition;
use crate::monitor::listing::and_more;
use crate::monitor::survey::{Row, Survey, Topics};
use crate::units::Timestamp;

/// A loss counts as a problem for a day, as in the supplied alert.
const RECENT_SECONDS: u64 = 24 * 60 * 60;

/// A sentence for each kind of problem.
pub(super) fn problems(survey: &Survey, topics: &Topics<'_>, now: Timestamp) -> Vec<String> {
    [not_served(topics), recent_loss(survey, now)].into_iter().flatten().collect()
}

pub(super) fn write(out: &mut Exposition, topics: &Topics<'_>) {
    let help = "Open partitions with damaged batches that are not served.";
    out.single("uringlog_damaged_partitions", help, Some(damaged(topics).count()));
}

fn damaged<'a>(topics: &'a Topics<'a>) -> impl Iterator<Item = &'a Row<'a>> {
    topics.values().flatten().filter(|row| row.figures.is_damaged)
}

fn not_served(topics: &Topics<'_>) -> Option<String> {
    // A damaged replica heals from its leader.
    let mut damaged = damaged(topics).filter(|row| row.figures.replica.is_none());
    let Row { topic, number, .. } = damaged.next()?;
    let others = and_more(damaged.count());
    Some(format!(
        "Damaged: {}-{number}{others}. Clients skip the offsets in its lost.jsonl, and it is not \
         compacted. Stop the server and run `uringlog repair DIR --in-place`, or restore the \
         segment if a backup has all of it: a shorter file loses records.",
        topic.name
    ))
}

fn recent_loss(survey: &Survey, now: Timestamp) -> Option<String> {
    let last_loss_seconds = survey
        .censuses()
        .flat_map(|census| census.stats.gauges())
        .filter(|(name, ..)| *name == "last_loss_timestamp_seconds")
        .map(|(.., value)| value)
        .max()?;
    let now_seconds = u64::try_from(now.0 / 1_000).ok()?;
    let age_seconds = now_seconds.saturating_sub(last_loss_seconds);
    // The gauge is 0 if nothing was lost.
    if last_loss_seconds == 0 || RECENT_SECONDS <= age_seconds {
        return None;
    }
    Some(format!(
        "Records were found lost or unreadable {} min ago. The log names the partition, and its \
         lost.jsonl the offsets. Check the disk, unless the partition was restored, repaired or \
         cut short.",
        age_seconds / 60
    ))
}
