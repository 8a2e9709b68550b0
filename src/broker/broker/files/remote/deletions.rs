//! `uringlog-remote-deletions.json`: the tiered partitions of a server, and when their records were
//! deleted. A partition stays in the file after its topic is gone, until its objects are gone too.
//!
//! Times are the milliseconds that servers have run on the directory, so no change of the wall
//! clock shortens the delay. The loss of the file only restarts the delays, and leaves the objects
//! of deleted topics and of logs without a catalog in the bucket.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{FileError, Root};
use crate::format::id;
use crate::format::names::TopicName;
use crate::format::remote::{CATALOG_NAME, RemotePartition};
use crate::format::root_files::REMOTE_DELETIONS;
use crate::internals::fs;
use crate::logger;
use crate::tiered::deletion::Expired;
use crate::tiered::document;
use crate::units::{Offset, PartitionId, TopicId, usize_of};

/// The delay is divided into so many steps, and a partition keeps one log start for each.
const STEPS: u32 = 16;
/// A restart extends a delay by at most this time.
const UNSAVED_MS_MAX: u64 = 60_000;

/// The file, with its changes since the last write.
pub(crate) struct DeletionFile {
    pub partitions: BTreeMap<RemotePartition, History>,
    /// Whether a partition was added or removed, or a deletion cancelled. Other changes can wait.
    pub is_urgent: bool,
    opened: Instant,
    opened_ms: u64,
    saved_ms: u64,
    was_waiting: bool,
}

/// The deletions of one partition's records.
#[derive(Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct History {
    /// The newest log start that is older than the delay.
    start: u64,
    /// The later log starts, oldest first.
    marks: Vec<Mark>,
    /// The time at which the topic was deleted, or gave up its objects.
    ended_ms: Option<u64>,
    #[serde(default)]
    start_source: StartSource,
    /// Whether the topic has begun an upload from this directory.
    #[serde(default)]
    has_uploads: bool,
}

/// The evidence that the records before a partition's log start were deleted on purpose.
#[derive(Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
enum StartSource {
    /// The partition has not been open since it entered the file.
    Unseen,
    /// The log came with this start, which is its first segment's base, and without a catalog. A
    /// restored log that has lost its catalog looks like that, so the earlier objects stay.
    Inherited(u64),
    /// A catalog has recorded the start, or this directory's server has moved it.
    #[default]
    Recorded,
}

/// The start of an open log.
#[derive(Clone, Copy)]
pub(crate) struct LogStart {
    pub offset: Offset,
    /// Whether the loss of a catalog would leave the log in the same state.
    pub is_ambiguous: bool,
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
struct Mark {
    at_ms: u64,
    start: u64,
}

/// The running time, and the delay.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    pub now_ms: u64,
    pub delay_ms: u64,
}

#[derive(Serialize, Deserialize, Default)]
struct Content {
    now_ms: u64,
    partitions: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    topic: String,
    topic_id: String,
    partition: u32,
    history: History,
}

/// The precision with which a delay is kept.
pub(crate) fn step_of(delay: Duration) -> Duration {
    delay / STEPS
}

impl DeletionFile {
    pub fn read(root: Root<'_>) -> Result<DeletionFile, FileError> {
        let found = root.read::<Content>(REMOTE_DELETIONS)?.transpose();
        if let Err(why) = &found {
            logger::warn!(
                "{REMOTE_DELETIONS} {why}, and is written anew; if a tiered topic was deleted \
                 lately, delete its objects by hand"
            );
        }
        let is_urgent = found.is_err();
        let Content { now_ms, partitions } = found.ok().flatten().unwrap_or_default();
        let parse = |entry: Entry| {
            let name = RemotePartition {
                topic: TopicName::new(&entry.topic).ok()?,
                topic_id: TopicId(id::decode(&entry.topic_id).ok()?),
                partition: PartitionId(entry.partition),
            };
            Some((name, entry.history))
        };
        Ok(DeletionFile {
            partitions: partitions.into_iter().filter_map(parse).collect(),
            is_urgent,
            opened: Instant::now(),
            opened_ms: now_ms,
            saved_ms: now_ms,
            was_waiting: false,
        })
    }

    pub fn now_ms(&self) -> u64 {
        self.opened_ms.saturating_add(u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(0))
    }

    pub fn add(&mut self, name: RemotePartition) {
        self.is_urgent |= !self.partitions.contains_key(&name);
        let unseen = History { start_source: StartSource::Unseen, ..History::default() };
        self.partitions.entry(name).or_insert(unseen);
    }

    /// Adds a partition whose topic is about to upload.
    pub fn add_uploading(&mut self, name: &RemotePartition) {
        self.add(name.clone());
        let history = self.partitions.get_mut(name).expect("it was just added");
        self.is_urgent |= !history.has_uploads;
        history.has_uploads = true;
    }

    pub fn has_uploads(&self, name: &RemotePartition) -> bool {
        self.partitions.get(name).is_some_and(|history| history.has_uploads)
    }

    pub fn retain(&mut self, stays: impl Fn(&RemotePartition) -> bool) {
        let count = self.partitions.len();
        self.partitions.retain(|name, _| stays(name));
        self.is_urgent |= self.partitions.len() < count;
    }

    /// Whether records or topics were deleted less than the delay ago.
    pub fn is_delay_running(&self, clock: Clock) -> bool {
        self.partitions.values().any(|history| history.is_waiting(clock))
    }

    /// Writes the file after an urgent change, and now and then while a delay is running.
    pub fn save(&mut self, root: Root<'_>, clock: Clock) -> Result<(), FileError> {
        let is_waiting = self.is_delay_running(clock);
        let is_old = clock.step_ms().min(UNSAVED_MS_MAX) <= clock.now_ms - self.saved_ms;
        let has_changed = self.is_urgent || is_waiting != self.was_waiting;
        let is_due = has_changed || (is_waiting && is_old);
        if !is_due {
            return Ok(());
        }
        let entry = |(name, history): (&RemotePartition, &History)| Entry {
            topic: name.topic.to_string(),
            topic_id: name.topic_id.to_string(),
            partition: name.partition.0,
            history: history.clone(),
        };
        let partitions = self.partitions.iter().map(entry).collect();
        let content = Content { now_ms: clock.now_ms, partitions };
        root.write(REMOTE_DELETIONS, &document::encode(&content))?;
        self.is_urgent = false;
        self.saved_ms = clock.now_ms;
        self.was_waiting = is_waiting;
        Ok(())
    }
}

/// Whether the log start may be the result of a lost catalog, according to a stopped directory.
pub fn is_start_inherited(root: &Path, name: &RemotePartition, start: Offset) -> bool {
    let Ok(file) = DeletionFile::read(Root { path: root, reserve: None }) else { return false };
    match file.partitions.get(name).map(|history| history.start_source) {
        Some(StartSource::Inherited(inherited)) => inherited == start.0,
        Some(StartSource::Recorded) => false,
        Some(StartSource::Unseen) | None => {
            !fs::exists(root.join(name.to_string()).join(CATALOG_NAME))
        }
    }
}

impl History {
    /// Notes where the log start comes from, and returns whether that has changed. A later move of
    /// the start deletes all earlier records, whether the log has listed them or not.
    pub fn note_source(&mut self, start: LogStart) -> bool {
        let before = self.start_source;
        let inherited = StartSource::Inherited(start.offset.0);
        let is_inherited =
            before == inherited || (before == StartSource::Unseen && start.is_ambiguous);
        self.start_source = if is_inherited { inherited } else { StartSource::Recorded };
        self.start_source != before
    }

    pub fn is_start_inherited(&self) -> bool {
        matches!(self.start_source, StartSource::Inherited(_))
    }

    /// Notes the current log start. After an unclean election it may be lower than before.
    pub fn note_start(&mut self, Offset(start): Offset, clock: Clock) {
        self.start = self.start.min(start);
        self.marks.retain(|mark| mark.start <= start);
        let newest = self.marks.last().map_or(self.start, |mark| mark.start);
        if newest < start {
            let step = clock.step_ms();
            let is_full = usize_of(u64::from(STEPS)) < self.marks.len();
            self.marks.pop_if(|mark| is_full || mark.at_ms / step == clock.now_ms / step);
            self.marks.push(Mark { at_ms: clock.now_ms, start });
        }
        let due = self.marks.partition_point(|mark| clock.has_passed(mark.at_ms));
        if let Some(mark) = self.marks.drain(..due).next_back() {
            self.start = mark.start;
        }
    }

    /// Notes whether all objects are given up. Returns whether that has cancelled a deletion.
    pub fn note_end(&mut self, has_ended: bool, clock: Clock) -> bool {
        let before = self.ended_ms;
        self.ended_ms = has_ended.then(|| before.unwrap_or(clock.now_ms));
        before.is_some() && !has_ended
    }

    /// The segments whose delay has passed.
    pub fn expired(&self, clock: Clock) -> Expired {
        let end = Offset(self.start);
        let is_all = self.ended_ms.is_some_and(|ended_ms| clock.has_passed(ended_ms));
        Expired { end, incomplete_before: end, is_all }
    }

    fn is_waiting(&self, clock: Clock) -> bool {
        let newest = self.marks.last().map(|mark| mark.at_ms).max(self.ended_ms);
        newest.is_some_and(|at_ms| !clock.has_passed(at_ms))
    }
}

impl Clock {
    fn has_passed(self, since_ms: u64) -> bool {
        self.delay_ms <= self.now_ms.saturating_sub(since_ms)
    }

    fn step_ms(self) -> u64 {
        self.delay_ms.div_ceil(u64::from(STEPS)).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moving_start_expires_after_the_delay_and_keeps_few_marks() {
        for delay_ms in [0, 1, 17, 1600] {
            let mut history = History::default();
            for now_ms in 0..5000 {
                let clock = Clock { now_ms, delay_ms };
                history.note_start(Offset(now_ms), clock);
                let end = history.expired(clock).end.0;
                let due = now_ms.saturating_sub(delay_ms);
                assert!(end <= due && due <= end + 2 * clock.step_ms(), "{end} at {now_ms}");
                assert!(history.marks.len() <= usize_of(u64::from(STEPS)) + 1);
            }
        }
    }

    #[test]
    fn a_start_is_inherited_only_at_first_sight_and_until_it_moves() {
        let at = |offset, is_ambiguous| LogStart { offset: Offset(offset), is_ambiguous };
        let mut history = History { start_source: StartSource::Unseen, ..History::default() };
        assert!(history.note_source(at(8, true)));
        assert!(!history.note_source(at(8, false)));
        assert!(history.is_start_inherited());
        assert!(history.note_source(at(12, true)));
        assert!(!history.is_start_inherited());
    }

    #[test]
    fn records_that_are_needed_again_do_not_expire() {
        let mut history = History::default();
        let at = |now_ms| Clock { now_ms, delay_ms: 100 };
        history.note_start(Offset(8), at(0));
        history.note_end(true, at(0));
        history.note_end(true, at(50));
        assert_eq!(history.expired(at(99)), Expired::default());
        assert!(history.expired(at(100)).is_all);
        history.note_start(Offset(8), at(100));
        assert_eq!(history.expired(at(100)).end, Offset(8));
        history.note_start(Offset(0), at(100));
        assert!(history.note_end(false, at(100)));
        assert_eq!(history.expired(at(500)), Expired::default());
    }
}
