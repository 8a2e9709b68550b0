//! Shows the offsets that were deleted before consumer groups had read them.
//!
//! The shards count each loss when it happens. A loss from before the server's start shows only
//! while the group's offset is still before the log start, and no counter has it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::broker::metadata::registration::Role;
use crate::coordinator::group::overtaken::{self, DeletedOffsets, UNCOUNTED_MAX};
use crate::coordinator::group::progress::Progress;
use crate::logger;
use crate::monitor::census::{PartitionCensus, State};
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::listing::{bounded, highest};
use crate::monitor::survey::{Survey, Topics, row_of};
use crate::sorting::DynSort;
use crate::units::{Offset, PartitionId, TopicId};

/// `/status` names at most this many losses, and counts the others.
const NAMED_MAX: usize = 10;
/// A loss is a problem for this long, and also while the group has not moved on.
const PROBLEM_TIME: Duration = Duration::from_secs(86_400);

/// The loss of one group in one topic.
pub struct Loss {
    group: Arc<str>,
    topic: Arc<str>,
    by_partition: BTreeMap<i32, u64>,
    /// The partitions with deletions that the count leaves out, because they had no commit.
    uncounted: BTreeSet<i32>,
    is_problem: bool,
    /// Whether all of the offsets were deleted before the server's start.
    is_earlier: bool,
}

impl Loss {
    fn offsets(&self) -> u64 {
        self.by_partition.values().sum()
    }
}

/// The state that is kept between surveys.
#[derive(Default)]
pub struct Tracker {
    has_logged_earlier: bool,
    /// The log starts of the consumed partitions of which this broker has no replica.
    remote_starts: BTreeMap<(TopicId, PartitionId), Offset>,
}

/// Returns the losses, in the order of the groups' names.
pub fn losses(survey: &Survey, topics: &Topics<'_>) -> Vec<Loss> {
    let mut gaps = gaps(survey, topics);
    let (_, mut counted) = survey.shared.unread.all();
    counted.retain(|loss| !loss.by_partition.is_empty() || !loss.uncounted.is_empty());
    let mut present = BTreeSet::new();
    if !counted.is_empty() {
        present.extend(survey.groups().map(|group| &*group.progress.group));
    }

    let mut losses = Vec::new();
    for loss in counted {
        // A group that retention waits for need not exist.
        let is_holder = survey.shared.config.holds.has_group(&loss.group);
        if !present.contains(&*loss.group) && !is_holder {
            continue;
        }
        let gaps = gaps.remove(&(loss.group.clone(), loss.topic.clone())).unwrap_or_default();
        let is_counted = !loss.by_partition.is_empty();
        let is_problem = !gaps.is_empty() || (is_counted && loss.last_at.elapsed() < PROBLEM_TIME);
        let mut by_partition = loss.by_partition;
        for (partition, gap) in gaps {
            let offsets = by_partition.entry(partition).or_default();
            *offsets = gap.max(*offsets);
        }
        let is_earlier = !is_counted && !by_partition.is_empty();
        losses.push(Loss {
            group: loss.group,
            topic: loss.topic,
            by_partition,
            uncounted: loss.uncounted,
            is_problem,
            is_earlier,
        });
    }
    for ((group, topic), by_partition) in gaps {
        let uncounted = BTreeSet::new();
        losses.push(Loss {
            group,
            topic,
            by_partition,
            uncounted,
            is_problem: true,
            is_earlier: true,
        });
    }
    losses.dyn_sort_by(|left, right| left.group.cmp(&right.group));
    add_uncommitted(&mut losses, survey, topics);
    losses
}

/// Adds the partitions that have lost their start and still have no commit. Those deletions may
/// have come before the server's start. A group that retention waits for is counted there anyway.
fn add_uncommitted(losses: &mut [Loss], survey: &Survey, topics: &Topics<'_>) {
    for group in survey.groups() {
        let Progress { group: name, topics: progresses, .. } = group.progress;
        let range = range_of_group(losses, name);
        for loss in losses[range].iter_mut().filter(|loss| !loss.by_partition.is_empty()) {
            let Some(rows) = topics.get(&*loss.topic) else { continue };
            let progress = progresses.iter().find(|progress| progress.topic == loss.topic);
            let committed = progress.map_or(&[][..], |progress| &progress.committed);
            let uncommitted = rows.iter().filter(|row| {
                let number = row.number.0.cast_signed();
                Some(Offset(0)) < row.figures.log_start
                    && committed.binary_search_by_key(&row.number, |&(id, _)| id).is_err()
                    && !loss.by_partition.contains_key(&number)
            });
            let room = UNCOUNTED_MAX.saturating_sub(loss.uncounted.len());
            loss.uncounted.extend(uncommitted.take(room).map(|row| row.number.0.cast_signed()));
        }
    }
}

/// The place of a group's losses in a list that is sorted by group.
fn range_of_group(losses: &[Loss], group: &str) -> Range<usize> {
    let start = losses.partition_point(|loss| &*loss.group < group);
    start..losses.partition_point(|loss| &*loss.group <= group)
}

/// A number of offsets for each partition, by group and topic.
type Gaps = BTreeMap<(Arc<str>, Arc<str>), BTreeMap<i32, u64>>;

/// The distances from committed offsets to log starts that are after them.
fn gaps(survey: &Survey, topics: &Topics<'_>) -> Gaps {
    let mut gaps = Gaps::new();
    for group in survey.groups().filter(|group| !group.progress.is_share) {
        for topic in &group.progress.topics {
            let Some(rows) = topics.get(&*topic.topic) else { continue };
            for &(number, committed) in &topic.committed {
                if let Some(start) = row_of(rows, number).and_then(|row| row.figures.log_start)
                    && committed < start
                {
                    let names = (group.progress.group.clone(), topic.topic.clone());
                    let gap = start.0 - committed.0;
                    gaps.entry(names).or_default().insert(number.0.cast_signed(), gap);
                }
            }
        }
    }
    gaps
}

impl Tracker {
    /// After a crash, which may have kept losses out of the log, logs those from before the start
    /// in one line, as soon as all of them are known.
    pub fn log_earlier(&mut self, survey: &Survey, losses: &[Loss]) {
        if self.has_logged_earlier || survey.shared.log_dir().startup_state().was_clean {
            return;
        }
        let is_settled = |partition: &PartitionCensus| partition.figures.state != State::Unopened;
        let is_complete = survey.groups().next().is_some()
            && survey.shards.iter().all(|shard| shard.is_up)
            && survey.censuses().flat_map(|census| &census.partitions).all(is_settled)
            && survey.group_coordinators_loading() == 0;
        if !is_complete {
            return;
        }
        self.has_logged_earlier = true;
        let sentences = sentences(losses.iter().filter(|loss| loss.is_earlier), "");
        if !sentences.is_empty() {
            logger::warn!("before this start: {}", sentences.join(" "));
        }
    }

    /// Returns the deletions since the last survey in partitions that only other brokers have. No
    /// shard has seen those.
    pub fn remote_deletions(&mut self, survey: &Survey, topics: &Topics<'_>) -> DeletedOffsets {
        let mut deleted = DeletedOffsets::new();
        let Some(image) = survey.cluster_image() else { return deleted };
        let earlier_starts = std::mem::take(&mut self.remote_starts);
        for row in topics.values().flatten() {
            if image.role(row.topic, row.number, survey.shared.node) != Role::None {
                continue;
            }
            let id = (row.topic.id, row.number);
            let earlier = earlier_starts.get(&id).copied();
            let Some(start) = row.figures.log_start.max(earlier) else { continue };
            self.remote_starts.insert(id, start);
            if let Some(earlier) = earlier
                && earlier < start
            {
                let partition = (row.topic.name.as_str().into(), row.number.0.cast_signed());
                deleted.insert(partition, earlier..start);
            }
        }
        deleted
    }
}

/// Returns the sentences for `/status`.
pub fn problems(losses: &[Loss]) -> Vec<String> {
    sentences(losses.iter().filter(|loss| loss.is_problem), overtaken::REMEDY)
}

/// Adds the offsets that a group has lost to its JSON.
pub fn add_to_group(json: &mut Value, losses: &[Loss], group: &str) {
    let losses = &losses[range_of_group(losses, group)];
    json["unread_offsets_deleted"] = losses.iter().map(Loss::offsets).sum::<u64>().into();
    let uncounted = losses.iter().flat_map(|loss| {
        loss.uncounted.iter().map(|number| json!({"topic": &*loss.topic, "partition": number}))
    });
    json["unread_uncounted_partitions"] = uncounted.take(UNCOUNTED_MAX).collect();
}

/// Describes the largest losses, and counts the others.
fn sentences<'a>(losses: impl Iterator<Item = &'a Loss>, remedy: &str) -> Vec<String> {
    let (named, omitted) = highest(losses, NAMED_MAX, |loss| (!loss.is_earlier, loss.offsets()));
    let mut sentences = Vec::new();
    for loss in named {
        let text = overtaken::sentence(&loss.group, &loss.topic, loss.offsets(), &loss.uncounted);
        sentences.push(format!("{text} {remedy}").trim_end().to_owned());
    }
    if omitted != 0 {
        sentences.push(format!(
            "Further losses of unread offsets: {omitted}. See `uringlog group describe`."
        ));
    }
    sentences
}

/// Writes the counter. The earliest losses have series of their own, so none displaces another.
/// The series without labels has the rest, which makes the sum complete.
pub fn write(out: &mut Exposition, survey: &Survey, series_max: usize) {
    let (mut rest, mut losses) = survey.shared.unread.all();
    losses.retain(|loss| loss.counter != 0);
    losses.dyn_sort_by_key(|loss| loss.first_at);
    let mut series = Vec::new();
    for loss in losses.iter().take(series_max) {
        let labels = Labels::of("group", bounded(&loss.group)).and("topic", &loss.topic);
        series.push((labels, loss.counter));
        rest -= loss.counter;
    }
    series.push((Labels::default(), rest));
    let help = "Offsets that retention or a trim has deleted before a consumer group read them.";
    out.family("uringlog_unread_offsets_deleted_total", help, &series, |offsets| Some(*offsets));
}
