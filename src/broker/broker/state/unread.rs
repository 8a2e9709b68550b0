//! Counts the offsets that were deleted before consumer groups had read them, and logs them at a
//! limited rate. The counts begin with the server's start.
//!
//! Every retention pass overtakes an abandoned group again, so the pause between two lines about
//! one group and topic grows. Each line has the sum since the previous one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::coordinator::group::overtaken::{self, Overtaken};
use crate::logger;
use crate::sorting::DynSort;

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
const LOSS_BYTES: usize = 384;
const PARTITION_BYTES: usize = 32;

/// The losses of all groups that this broker coordinates.
#[derive(Default)]
pub struct Unread(Mutex<Losses>);

/// The losses by group and topic.
#[derive(Default)]
struct Losses {
    by_name: BTreeMap<(Arc<str>, Arc<str>), Loss>,
    /// The number of all offsets, including those of forgotten losses.
    total: u64,
    bytes: usize,
}

/// The loss of one group in one topic.
struct Loss {
    by_partition: BTreeMap<i32, u64>,
    first_at: Instant,
    last_at: Instant,
    /// The offsets that no line has counted yet.
    unlogged: u64,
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
    /// The time of the first deletion.
    pub first_at: Instant,
    /// The time of the latest deletion.
    pub last_at: Instant,
}

impl Unread {
    /// Counts offsets that were deleted just now.
    pub fn add(&self, overtaken: Vec<Overtaken>) {
        let now = Instant::now();
        for overtaken in overtaken {
            let lines = self.lock().add(overtaken, now);
            write(&lines);
        }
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
    fn add(&mut self, overtaken: Overtaken, now: Instant) -> Vec<String> {
        let lines = if BYTES_MAX <= self.bytes { self.forget_older_half() } else { Vec::new() };
        let Overtaken { group, topic, partition, offsets, is_repeated } = overtaken;
        let name_bytes = group.len() + topic.len();
        let loss = self.by_name.entry((group, topic)).or_insert_with(|| {
            self.bytes += LOSS_BYTES + name_bytes;
            Loss::new(now)
        });
        *loss.by_partition.entry(partition).or_insert_with(|| {
            self.bytes += PARTITION_BYTES;
            0
        }) += offsets;
        loss.unlogged += offsets;
        loss.last_at = now;
        if !is_repeated {
            loss.pause = loss.pause.min(NEW_LOSS_PAUSE_MAX);
        }
        self.total += offsets;
        lines
    }

    fn forget_older_half(&mut self) -> Vec<String> {
        let mut losses = Vec::from_iter(std::mem::take(&mut self.by_name));
        losses.dyn_sort_by_key(|(_, loss)| loss.last_at);
        let newer = losses.split_off(losses.len().div_ceil(2));
        self.by_name.extend(losses);
        let lines = self.take_unlogged(|_| true);

        self.bytes = 0;
        for ((group, topic), loss) in &newer {
            self.bytes += LOSS_BYTES + group.len() + topic.len();
            self.bytes += PARTITION_BYTES * loss.by_partition.len();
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

    /// Returns a line for each loss that has unlogged offsets and that `select` accepts.
    fn take_unlogged(&mut self, mut select: impl FnMut(&mut Loss) -> bool) -> Vec<String> {
        let mut lines = Vec::new();
        for ((group, topic), loss) in &mut self.by_name {
            if loss.unlogged == 0 || !select(loss) {
                continue;
            }
            let offsets = std::mem::take(&mut loss.unlogged);
            let total: u64 = loss.by_partition.values().sum();
            let sequel = if total == offsets {
                overtaken::REMEDY.to_owned()
            } else {
                format!("That makes {total} since the server's start.")
            };
            lines.push(format!("{} {sequel}", overtaken::sentence(group, topic, offsets)));
        }
        lines
    }
}

impl Loss {
    fn new(now: Instant) -> Loss {
        Loss {
            by_partition: BTreeMap::new(),
            first_at: now,
            last_at: now,
            unlogged: 0,
            logged_at: None,
            pause: Duration::ZERO,
        }
    }
}

impl TopicLoss {
    fn of(((group, topic), loss): (&(Arc<str>, Arc<str>), &Loss)) -> TopicLoss {
        TopicLoss {
            group: group.clone(),
            topic: topic.clone(),
            by_partition: loss.by_partition.clone(),
            first_at: loss.first_at,
            last_at: loss.last_at,
        }
    }

    /// The number of offsets in all partitions.
    pub fn offsets(&self) -> u64 {
        self.by_partition.values().sum()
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
            losses.add(one_offset("g", is_repeated), now);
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
    fn a_loss_is_logged_before_it_is_forgotten() {
        let mut losses = Losses::default();
        let now = Instant::now();
        let mut lines = Vec::new();
        for number in 0..10_000 {
            lines.extend(losses.add(one_offset(&format!("g{number}"), false), now));
        }
        assert!(losses.by_name.len() <= BYTES_MAX / LOSS_BYTES);
        assert_eq!(losses.take_due(now).len(), LINES_MAX);
        lines.extend(losses.take_unlogged(|_| true));
        assert_eq!(lines.len() + LINES_MAX, 10_000);
        assert_eq!(losses.total, 10_000);
    }
}
