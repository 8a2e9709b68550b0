//! Counts the offsets that were deleted before consumer groups had read them, and logs them at a
//! limited rate. The counts begin with the server's start.
//!
//! Every retention pass overtakes an abandoned group again, so the pause between two lines about
//! one group and topic grows. Each line has the sum since the previous one.
//!
//! A loss ends with its group, its topic or the group's offsets. Only the metric keeps counting
//! under these names, because a counter must not fall.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::coordinator::group::overtaken::{self, Overtaken, Removal, UNCOUNTED_MAX, Uncounted};
use crate::logger;
use crate::sorting::DynSort;
use crate::units::TopicId;

const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_FACTOR: u32 = 6;
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// The longest pause for a group that has caught up since its previous loss.
const NEW_LOSS_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The most lines that are written at once. The others stay due.
const LINES_MAX: usize = 100;

/// At this size, the older half of the losses is forgotten. Only the total still has them.
const BYTES_MAX: usize = 1 << 20;
/// The memory of a loss without its names, and of each of its partitions.
const LOSS_BYTES: usize = 512;
const PARTITION_BYTES: usize = 32;

/// The losses of all groups that this broker coordinates.
#[derive(Default)]
pub struct Unread(Mutex<Losses>);

/// The names of a group and of a topic.
type Names = (Arc<str>, Arc<str>);

/// The losses by group and topic.
#[derive(Default)]
struct Losses {
    by_name: BTreeMap<Names, Loss>,
    /// The number of all offsets, including those of forgotten losses.
    total: u64,
    bytes: usize,
}

/// The loss of one group in one topic.
struct Loss {
    topic_id: TopicId,
    by_partition: BTreeMap<i32, u64>,
    uncounted: BTreeSet<i32>,
    /// The offsets of this loss, and of the earlier ones under the same names.
    counter: u64,
    first_at: Instant,
    last_at: Instant,
    /// The offsets that no line has counted yet.
    unlogged: u64,
    /// Whether `uncounted` has grown since the last line.
    has_unlogged_partitions: bool,
    logged_at: Option<Instant>,
    /// The time between the last line and the next.
    pause: Duration,
}

/// A copy of the loss of one group in one topic.
pub struct TopicLoss {
    /// The group's name.
    pub group: Arc<str>,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The number of offsets in each partition.
    pub by_partition: BTreeMap<i32, u64>,
    /// The partitions in which offsets were deleted while the group had no commit there.
    pub uncounted: BTreeSet<i32>,
    /// The metric's value, which includes the losses of earlier groups and topics of these names.
    pub counter: u64,
    /// The time of the first deletion.
    pub first_at: Instant,
    /// The time of the latest deletion.
    pub last_at: Instant,
}

impl Unread {
    /// Counts offsets that were deleted just now. `topic_id` looks up a topic that still exists.
    pub fn add(
        &self,
        overtaken: Vec<Overtaken>,
        uncounted: Vec<Uncounted>,
        topic_id: impl Fn(&str) -> Option<TopicId>,
    ) {
        let now = Instant::now();
        for uncounted in uncounted {
            let Some(topic_id) = topic_id(&uncounted.topic) else { continue };
            let lines = self.lock().add_uncounted(uncounted, topic_id, now);
            write(&lines);
        }
        for overtaken in overtaken {
            let Some(topic_id) = topic_id(&overtaken.topic) else { continue };
            let lines = self.lock().add(overtaken, topic_id, now);
            write(&lines);
        }
    }

    /// Ends the losses of a deleted group, or those in the partitions whose offsets are deleted.
    pub fn forget_removed(&self, removal: &Removal) {
        let lines = self.lock().forget_removed(removal);
        write(&lines);
    }

    /// Ends the losses of the groups that `is_gone` accepts.
    pub fn forget_groups(&self, is_gone: impl Fn(&str) -> bool) {
        self.forget(|(group, _), _| is_gone(group));
    }

    /// Ends the losses in these topics.
    pub fn forget_topics(&self, deleted: &BTreeSet<TopicId>) {
        self.forget(|_, loss| deleted.contains(&loss.topic_id));
    }

    fn forget(&self, is_over: impl Fn(&Names, &Loss) -> bool) {
        let mut lines = Vec::new();
        for (names, loss) in &mut self.lock().by_name {
            if is_over(names, loss) {
                lines.extend(loss.end(names));
            }
        }
        write(&lines);
    }

    /// Writes the lines that the rate allows.
    pub fn write_due(&self) {
        let lines = self.lock().take_due(Instant::now());
        write(&lines);
    }

    /// Logs all offsets that no line has counted, when the server stops.
    pub fn write_all(&self) {
        let lines = self.lock().take_unlogged(|_| true);
        write(&lines);
    }

    /// The number of all lost offsets, and the losses that are remembered.
    pub fn all(&self) -> (u64, Vec<TopicLoss>) {
        let losses = self.lock();
        (losses.total, losses.by_name.iter().map(TopicLoss::of).collect())
    }

    /// The remembered losses of a group.
    pub fn of_group(&self, group: &str) -> Vec<TopicLoss> {
        let losses = self.lock();
        let from_group = losses.by_name.range((Arc::from(group), Arc::from(""))..);
        from_group.take_while(|((name, _), _)| &**name == group).map(TopicLoss::of).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Losses> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Losses {
    /// Counts offsets. Returns the last lines about the losses that are forgotten to make room.
    fn add(&mut self, overtaken: Overtaken, topic_id: TopicId, now: Instant) -> Vec<String> {
        let Overtaken { group, topic, partition, offsets, is_repeated } = overtaken;
        let names = (group, topic);
        let lines = self.prepare(&names, topic_id, now);
        let loss = self.by_name.get_mut(&names).expect("it is prepared");
        *loss.by_partition.entry(partition).or_insert_with(|| {
            self.bytes += PARTITION_BYTES;
            0
        }) += offsets;
        if loss.counter == 0 {
            loss.first_at = now;
        }
        loss.counter += offsets;
        loss.unlogged += offsets;
        loss.last_at = now;
        if !is_repeated {
            loss.pause = loss.pause.min(NEW_LOSS_PAUSE_MAX);
        }
        self.total += offsets;
        lines
    }

    /// Like [`Losses::add`], for deletions that cannot be counted.
    fn add_uncounted(&mut self, found: Uncounted, topic_id: TopicId, now: Instant) -> Vec<String> {
        let names = (found.group, found.topic);
        let lines = self.prepare(&names, topic_id, now);
        let loss = self.by_name.get_mut(&names).expect("it is prepared");
        for partition in found.partitions {
            if loss.uncounted.len() < UNCOUNTED_MAX && loss.uncounted.insert(partition) {
                self.bytes += PARTITION_BYTES;
                loss.has_unlogged_partitions = true;
            }
        }
        lines
    }

    /// Makes sure that there is a loss under these names, and room for it to grow.
    fn prepare(&mut self, names: &Names, topic_id: TopicId, now: Instant) -> Vec<String> {
        let lines = if BYTES_MAX <= self.bytes { self.forget_older_half() } else { Vec::new() };
        let loss = self.by_name.entry(names.clone()).or_insert_with(|| {
            let (group, topic) = names;
            self.bytes += LOSS_BYTES + group.len() + topic.len();
            Loss::new(topic_id, now)
        });
        loss.topic_id = topic_id;
        lines
    }

    fn forget_removed(&mut self, removal: &Removal) -> Vec<String> {
        let mut lines = Vec::new();
        match removal {
            Removal::Group(group) => {
                let from_group = self.by_name.range_mut((group.clone(), Arc::from(""))..);
                for (names, loss) in from_group.take_while(|((name, _), _)| name == group) {
                    lines.extend(loss.end(names));
                }
            }
            Removal::Offsets(group, partitions) => {
                for (topic, number) in partitions {
                    let names = (group.clone(), topic.clone());
                    let Some(loss) = self.by_name.get_mut(&names) else { continue };
                    lines.extend(loss.take_line(&names));
                    loss.by_partition.remove(number);
                    loss.uncounted.remove(number);
                    if loss.by_partition.is_empty() {
                        lines.extend(loss.end(&names));
                    }
                }
            }
        }
        lines
    }

    /// Losses that have ended, or have no count, are forgotten first.
    fn forget_older_half(&mut self) -> Vec<String> {
        let mut losses = Vec::from_iter(std::mem::take(&mut self.by_name));
        losses.dyn_sort_by_key(|(_, loss)| (loss.offsets() != 0, loss.counter != 0, loss.last_at));
        let newer = losses.split_off(losses.len().div_ceil(2));
        self.by_name.extend(losses);
        let lines = self.take_unlogged(|_| true);

        self.bytes = 0;
        for ((group, topic), loss) in &newer {
            self.bytes += LOSS_BYTES + group.len() + topic.len();
            self.bytes += PARTITION_BYTES * (loss.by_partition.len() + loss.uncounted.len());
        }
        self.by_name = newer.into_iter().collect();
        lines
    }

    fn take_due(&mut self, now: Instant) -> Vec<String> {
        let mut lines_left = LINES_MAX;
        self.take_unlogged(|loss| {
            let is_due = 0 < lines_left && loss.logged_at.is_none_or(|at| at + loss.pause <= now);
            if is_due {
                lines_left -= 1;
                loss.logged_at = Some(now);
                loss.pause = (loss.pause * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            }
            is_due
        })
    }

    /// Returns a line for each loss that has something to log and that `select` accepts.
    fn take_unlogged(&mut self, mut select: impl FnMut(&mut Loss) -> bool) -> Vec<String> {
        let mut lines = Vec::new();
        for (names, loss) in &mut self.by_name {
            if loss.has_news() && select(loss) {
                lines.extend(loss.take_line(names));
            }
        }
        lines
    }
}

impl Loss {
    fn new(topic_id: TopicId, now: Instant) -> Loss {
        Loss {
            topic_id,
            by_partition: BTreeMap::new(),
            uncounted: BTreeSet::new(),
            counter: 0,
            first_at: now,
            last_at: now,
            unlogged: 0,
            has_unlogged_partitions: false,
            logged_at: None,
            pause: Duration::ZERO,
        }
    }

    fn offsets(&self) -> u64 {
        self.by_partition.values().sum()
    }

    /// Uncounted partitions alone get no line, because a healthy consumer that has started at the
    /// end of an idle partition has no commit there.
    fn has_news(&self) -> bool {
        self.unlogged != 0 || (self.has_unlogged_partitions && !self.by_partition.is_empty())
    }

    /// Returns the line about the deletions since the last one, if there is anything to log.
    fn take_line(&mut self, (group, topic): &Names) -> Option<String> {
        if !self.has_news() {
            return None;
        }
        self.has_unlogged_partitions = false;
        let offsets = std::mem::take(&mut self.unlogged);
        let total = self.offsets();
        let sequel = if total == offsets {
            overtaken::REMEDY.to_owned()
        } else {
            let bound = if self.uncounted.is_empty() { "" } else { "at least " };
            format!("That makes {bound}{total} since the server's start.")
        };
        Some(format!("{} {sequel}", overtaken::sentence(group, topic, offsets, &self.uncounted)))
    }

    /// Clears all but the metric's counter, and returns the last line.
    fn end(&mut self, names: &Names) -> Option<String> {
        let line = self.take_line(names);
        let Loss { topic_id, counter, first_at, last_at, .. } = *self;
        *self = Loss { counter, first_at, ..Loss::new(topic_id, last_at) };
        line
    }
}

impl TopicLoss {
    fn of(((group, topic), loss): (&Names, &Loss)) -> TopicLoss {
        TopicLoss {
            group: group.clone(),
            topic: topic.clone(),
            by_partition: loss.by_partition.clone(),
            uncounted: loss.uncounted.clone(),
            counter: loss.counter,
            first_at: loss.first_at,
            last_at: loss.last_at,
        }
    }
}

fn write(lines: &[String]) {
    for line in lines {
        logger::warn!("{line}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_offset(group: &str, is_repeated: bool) -> Overtaken {
        Overtaken { group: group.into(), topic: "t".into(), partition: 0, offsets: 1, is_repeated }
    }

    fn logged_offsets(lines: &[String]) -> u64 {
        let count = |line: &String| line.split(' ').nth(4)?.parse::<u64>().ok();
        lines.iter().map(|line| count(line).expect("a line has a count")).sum()
    }

    /// Loses an offset each second for two hours, and returns the number of lines.
    fn line_count(is_repeated: bool) -> usize {
        let mut losses = Losses::default();
        let start = Instant::now();
        let mut lines = Vec::new();
        for second in 0..7_200 {
            let now = start + Duration::from_secs(second);
            losses.add(one_offset("g", is_repeated), TopicId::ZERO, now);
            lines.extend(losses.take_due(now));
        }
        lines.extend(losses.take_unlogged(|_| true));
        assert_eq!(logged_offsets(&lines), 7_200);
        lines.len()
    }

    #[test]
    fn lines_are_few_and_add_up() {
        assert_eq!(line_count(true), 7);
        assert_eq!(line_count(false), 122);
    }

    #[test]
    fn a_later_deletion_without_a_commit_corrects_an_exact_line() {
        let mut losses = Losses::default();
        let now = Instant::now();
        let mut lines_after = |partition, offsets: Option<Overtaken>| {
            let found = Uncounted { group: "g".into(), topic: "t".into(), partitions: partition };
            losses.add_uncounted(found, TopicId::ZERO, now);
            if let Some(overtaken) = offsets {
                losses.add(overtaken, TopicId::ZERO, now);
            }
            losses.take_unlogged(|_| true).concat()
        };
        assert!(lines_after(vec![], Some(one_offset("g", false))).contains("has lost 1 unread"));
        let line = lines_after(vec![2], None);
        assert!(line.contains("in t-2, where") && line.contains("makes at least 1 "), "{line}");
        assert_eq!(lines_after(vec![2], None), "");
    }

    #[test]
    fn a_loss_is_logged_before_it_is_forgotten() {
        let mut losses = Losses::default();
        let now = Instant::now();
        let mut lines = Vec::new();
        for number in 0..10_000 {
            lines.extend(losses.add(one_offset(&format!("g{number}"), false), TopicId::ZERO, now));
        }
        assert!(losses.by_name.len() <= BYTES_MAX / LOSS_BYTES);
        assert_eq!(losses.take_due(now).len(), LINES_MAX);
        lines.extend(losses.take_unlogged(|_| true));
        assert_eq!(lines.len() + LINES_MAX, 10_000);
        assert_eq!(losses.total, 10_000);
    }
}
