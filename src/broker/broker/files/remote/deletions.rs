//! `uringlog-remote-deletions.json`: the tiered partitions of a server, and when their records were
//! deleted. A partition stays in the file after its topic is gone, until its objects are gone too.
//!
//! An object is removed from the bucket only a *delay* after its records were deleted. Times are
//! the milliseconds that servers have run on the directory, so no change of the wall clock shortens
//! the delay. The loss of the file only restarts the delays, and leaves in the bucket the objects
//! of deleted topics and of logs without a catalog.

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

/// The delay is divided into this many steps, and a partition keeps one log start for each.
const STEPS: u32 = 16;
/// A restart extends a delay by at most this time.
const UNSAVED_MS_MAX: u64 = 60_000;

/// The file, with its changes since the last write.
pub(crate) struct DeletionFile {
    pub partitions: BTreeMap<RemotePartition, History>,
    /// Whether a partition was added or removed, or a deletion cancelled. Other changes can wait.
    pub is_urgent: bool,
    /// The moment at which the file was read.
    opened_at: Instant,
    /// The running time at that moment.
    opened_ms: u64,
    /// The running time at the last write.
    saved_ms: u64,
    /// Whether a delay was running at the last write.
    was_delay_running: bool,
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

/// A log start, and the running time at which it was first noted.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
struct Mark {
    at_ms: u64,
    start: u64,
}

/// The current running time, and the length of the delay.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    pub now_ms: u64,
    pub delay_ms: u64,
}

/// The file's content, as it is stored.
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

impl Entry {
    fn new(name: &RemotePartition, history: &History) -> Entry {
        Entry {
            topic: name.topic.to_string(),
            topic_id: name.topic_id.to_string(),
            partition: name.partition.0,
            history: history.clone(),
        }
    }

    /// The entry's partition, or `None` if its topic's name or id is invalid.
    fn name(&self) -> Option<RemotePartition> {
        Some(RemotePartition {
            topic: TopicName::new(&self.topic).ok()?,
            topic_id: TopicId(id::decode(&self.topic_id).ok()?),
            partition: PartitionId(self.partition),
        })
    }
}

impl DeletionFile {
    /// Reads the file. A missing or undecodable file counts as empty.
    pub fn read(root: Root<'_>) -> Result<DeletionFile, FileError> {
        let stored = root.read::<Content>(REMOTE_DELETIONS)?;
        let needs_rewrite = matches!(stored, Some(Err(_)));
        let content = match stored {
            Some(Ok(content)) => content,
            Some(Err(unreadable)) => {
                logger::warn!(
                    "{REMOTE_DELETIONS} {unreadable}, and is written anew; if a tiered topic was \
                     deleted lately, delete its objects by hand"
                );
                Content::default()
            }
            None => Content::default(),
        };

        let mut partitions = BTreeMap::new();
        for entry in content.partitions {
            if let Some(name) = entry.name() {
                partitions.insert(name, entry.history);
            }
        }
        Ok(DeletionFile {
            partitions,
            is_urgent: needs_rewrite,
            opened_at: Instant::now(),
            opened_ms: content.now_ms,
            saved_ms: content.now_ms,
            was_delay_running: false,
        })
    }

    /// The running time: the milliseconds that servers have run on the directory.
    pub fn now_ms(&self) -> u64 {
        let elapsed_ms = u64::try_from(self.opened_at.elapsed().as_millis()).unwrap_or(0);
        self.opened_ms.saturating_add(elapsed_ms)
    }

    /// Adds a partition, unless the file has it already.
    pub fn add(&mut self, name: RemotePartition) {
        if self.partitions.contains_key(&name) {
            return;
        }
        let history = History { start_source: StartSource::Unseen, ..History::default() };
        self.partitions.insert(name, history);
        self.is_urgent = true;
    }

    /// Adds a partition whose topic is about to upload.
    pub fn add_uploading(&mut self, name: &RemotePartition) {
        self.add(name.clone());
        let history = self.partitions.get_mut(name).expect("it was just added");
        if !history.has_uploads {
            history.has_uploads = true;
            self.is_urgent = true;
        }
    }

    pub fn has_uploads(&self, name: &RemotePartition) -> bool {
        self.partitions.get(name).is_some_and(|history| history.has_uploads)
    }

    /// Removes the partitions for which `stays` returns false.
    pub fn retain(&mut self, stays: impl Fn(&RemotePartition) -> bool) {
        let count_before = self.partitions.len();
        self.partitions.retain(|name, _| stays(name));
        if self.partitions.len() < count_before {
            self.is_urgent = true;
        }
    }

    /// Whether records or topics were deleted less than the delay ago.
    pub fn is_delay_running(&self, clock: Clock) -> bool {
        self.partitions.values().any(|history| history.is_delay_running(clock))
    }

    /// Writes the file after an urgent change, and now and then while a delay is running.
    pub fn save(&mut self, root: Root<'_>, clock: Clock) -> Result<(), FileError> {
        let is_delay_running = self.is_delay_running(clock);
        let save_interval_ms = clock.step_ms().min(UNSAVED_MS_MAX);
        let is_outdated = save_interval_ms <= clock.now_ms - self.saved_ms;
        let has_changed = self.is_urgent || is_delay_running != self.was_delay_running;
        let is_due = has_changed || (is_delay_running && is_outdated);
        if !is_due {
            return Ok(());
        }

        let entries = self.partitions.iter().map(|(name, history)| Entry::new(name, history));
        let content = Content { now_ms: clock.now_ms, partitions: entries.collect() };
        root.write(REMOTE_DELETIONS, &document::encode(&content))?;
        self.is_urgent = false;
        self.saved_ms = clock.now_ms;
        self.was_delay_running = is_delay_running;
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
        let old_source = self.start_source;
        let inherited = StartSource::Inherited(start.offset.0);
        let stays_inherited = old_source == inherited;
        let becomes_inherited = old_source == StartSource::Unseen && start.is_ambiguous;
        let is_inherited = stays_inherited || becomes_inherited;
        self.start_source = if is_inherited { inherited } else { StartSource::Recorded };
        self.start_source != old_source
    }

    pub fn is_start_inherited(&self) -> bool {
        matches!(self.start_source, StartSource::Inherited(_))
    }

    /// Notes the current log start. After an unclean election it may be lower than before.
    pub fn note_start(&mut self, Offset(start): Offset, clock: Clock) {
        self.start = self.start.min(start);
        self.marks.retain(|mark| mark.start <= start);
        let newest_start = self.marks.last().map_or(self.start, |mark| mark.start);
        if newest_start < start {
            // The new mark replaces the last one if both fall into one step, or the list is full.
            let step_ms = clock.step_ms();
            let is_in_this_step = |at_ms: u64| at_ms / step_ms == clock.now_ms / step_ms;
            let is_full = usize_of(u64::from(STEPS)) < self.marks.len();
            self.marks.pop_if(|mark| is_full || is_in_this_step(mark.at_ms));
            self.marks.push(Mark { at_ms: clock.now_ms, start });
        }

        let expired_count = self.marks.partition_point(|mark| clock.has_passed(mark.at_ms));
        if let Some(newest_expired) = self.marks[..expired_count].last() {
            self.start = newest_expired.start;
        }
        self.marks.drain(..expired_count);
    }

    /// Notes whether all objects are given up. Returns whether that has cancelled a deletion.
    pub fn note_end(&mut self, has_ended: bool, clock: Clock) -> bool {
        if has_ended {
            self.ended_ms.get_or_insert(clock.now_ms);
            return false;
        }
        let had_ended = self.ended_ms.is_some();
        self.ended_ms = None;
        had_ended
    }

    /// The segments whose delay has passed.
    pub fn expired(&self, clock: Clock) -> Expired {
        let end = Offset(self.start);
        let is_all = self.ended_ms.is_some_and(|ended_ms| clock.has_passed(ended_ms));
        Expired { end, incomplete_before: end, is_all }
    }

    fn is_delay_running(&self, clock: Clock) -> bool {
        let last_mark_ms = self.marks.last().map(|mark| mark.at_ms);
        let last_deletion_ms = last_mark_ms.max(self.ended_ms);
        last_deletion_ms.is_some_and(|at_ms| !clock.has_passed(at_ms))
    }
}

impl Clock {
    /// Whether a delay that began at `since_ms` is over.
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
