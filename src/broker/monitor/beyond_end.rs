//! Finds committed offsets beyond the end of their log.
//!
//! New records soon carry a log past such an offset, and then nothing shows that the group skips
//! them. So the offsets that a start has loaded are compared with the ends that it has found, and a
//! finding stays until the group commits another offset.
//!
//! Other offsets are compared with the high watermark. Shards answer a survey at different moments,
//! so a group may seem ahead of a log that it merely keeps up with. Such an offset is a *suspect*,
//! and counts only if a second survey still has the log ending before it.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use crate::broker::state::BrokerShard;
use crate::coordinator::group::beyond_end::BeyondEnd;
use crate::coordinator::group::progress::LoadedOffset;
use crate::logger;
use crate::monitor::census::State;
use crate::monitor::exposition::Exposition;
use crate::monitor::survey::{Row, Survey, Topics, row_of};
use crate::sorting::DynSort;
use crate::units::{Offset, PartitionId, TopicId};

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::beyond_end";

/// Findings that one survey logs, and that `/status` names; the others are counted.
const LOGGED_MAX: usize = 1_000;
const PROBLEMS_MAX: usize = 10;
/// With a longer name, the log could cut the line inside the command.
const LOGGED_NAME_BYTES_MAX: usize = 200;
const SHOWN_NAME_BYTES_MAX: usize = 1_024;

/// Group, topic and partition.
type Key = (Arc<str>, Arc<str>, PartitionId);

/// The offsets that the coordinator of this partition has loaded.
pub type Loaded = (PartitionId, Vec<LoadedOffset>);

/// Offsets that one survey has beyond their high watermark.
#[derive(Default)]
pub struct Suspects {
    offsets: BTreeMap<Key, (TopicId, Offset)>,
    /// Their partitions whose end is only known from a checkpoint, which may be wrong.
    pub unopened: Vec<(TopicId, PartitionId)>,
}

/// What is remembered between surveys: at most two entries for each committed offset.
pub struct Tracker {
    arrivals: mpsc::Receiver<Loaded>,
    /// By coordinator: loaded offsets whose partition is not open yet.
    waiting: BTreeMap<PartitionId, Vec<LoadedOffset>>,
    found: BTreeMap<Key, BeyondEnd>,
}

/// Runs on the shard. Not part of its census, which is thrown away when it comes late.
pub fn hand_over(broker: &BrokerShard, tracker: &mpsc::Sender<Loaded>) {
    let store = &broker.coordinators.groups;
    for number in store.partitions() {
        if let Some(offsets) = store.look(number, |it| it.take_loaded()).flatten() {
            // The server may be stopping.
            let _ = tracker.send((number, offsets));
        }
    }
}

impl Suspects {
    pub fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }
}

impl Tracker {
    pub fn new(arrivals: mpsc::Receiver<Loaded>) -> Tracker {
        Tracker { arrivals, waiting: BTreeMap::new(), found: BTreeMap::new() }
    }

    /// Those that are not known yet.
    pub fn suspects(&self, survey: &Survey) -> Suspects {
        let mut suspects = Suspects::default();
        let held = survey.topics();
        visit(survey, &survey.read_topics(&held), |(group, topic), row, committed| {
            let is_fresh = is_open(row) || row.state == State::Unopened;
            if !is_fresh || row.figures.high_watermark.is_none_or(|end| committed <= end) {
                return;
            }
            let key = (group.clone(), topic.clone(), row.number);
            if self.found.get(&key).is_none_or(|it| it.committed != committed.to_wire()) {
                suspects.offsets.insert(key, (row.topic.id, committed));
                suspects.unopened.extend((!is_open(row)).then_some((row.topic.id, row.number)));
            }
        });
        suspects.unopened.dyn_sort();
        suspects.unopened.dedup();
        suspects
    }

    /// All that are known, by a survey that was begun after the suspects were named. Logs the new.
    pub fn follow(
        &mut self,
        survey: &Survey,
        topics: &Topics<'_>,
        suspects: &Suspects,
    ) -> Vec<BeyondEnd> {
        let mut news = self.check_loaded(survey, topics);
        if !self.found.is_empty() || !suspects.is_empty() {
            news.extend(self.check_current(survey, topics, suspects));
        }
        for one in news.iter().take(LOGGED_MAX) {
            logger::warn!(target: LOGGER, "{}", one.sentence(LOGGED_NAME_BYTES_MAX));
        }
        if let Some(more @ 1..) = news.len().checked_sub(LOGGED_MAX) {
            logger::warn!(target: LOGGER, "{}", rest(more));
        }
        self.found.values().cloned().collect()
    }

    fn check_loaded(&mut self, survey: &Survey, topics: &Topics<'_>) -> Vec<BeyondEnd> {
        let mut news = Vec::new();
        if survey.censuses().next().is_none() {
            return news;
        }
        self.waiting.extend(self.arrivals.try_iter());
        let mut waits = |it: &LoadedOffset| {
            let row = topics.get(&*it.topic).and_then(|rows| row_of(rows, it.partition));
            // A coordinator that is loaded again after a failed write has newer offsets too.
            let Some(row) = row.filter(|_| it.committed_at < survey.started) else { return false };
            let Some(end) = row.figures.opened_end else { return !is_open(row) };
            let key = (it.group.clone(), it.topic.clone(), it.partition);
            let is_known = |known: &BeyondEnd| known.end <= end.to_wire();
            if end < it.offset && !self.found.get(&key).is_some_and(is_known) {
                news.push(finding(&key, it.offset, end));
                self.found.insert(key.clone(), finding(&key, it.offset, end));
            }
            false
        };
        self.waiting.retain(|_, offsets| {
            offsets.retain(&mut waits);
            !offsets.is_empty()
        });
        news
    }

    fn check_current(
        &mut self,
        survey: &Survey,
        topics: &Topics<'_>,
        suspects: &Suspects,
    ) -> Vec<BeyondEnd> {
        let mut before = std::mem::take(&mut self.found);
        let mut news = Vec::new();
        visit(survey, topics, |(group, topic), row, committed| {
            let key = (group.clone(), topic.clone(), row.number);
            let known = before.remove(&key);
            let suspect = suspects.offsets.get(&key).filter(|it| it.0 == row.topic.id);
            let is_confirmed = |end: &Offset| suspect.is_some_and(|it| *end < committed.min(it.1));
            let end = row.figures.high_watermark.filter(|it| is_open(row) && is_confirmed(it));
            let found = match (known, end) {
                (Some(known), _) if known.committed == committed.to_wire() => known,
                (Some(known), Some(_)) => BeyondEnd { committed: committed.to_wire(), ..known },
                (None, Some(end)) => {
                    news.push(finding(&key, committed, end));
                    finding(&key, committed, end)
                }
                (_, None) => return,
            };
            self.found.insert(key, found);
        });
        for (group, _) in &survey.share_groups {
            for topic in &group.topics {
                let keys = topic
                    .unanswered
                    .iter()
                    .map(|it| (group.group.clone(), topic.topic.clone(), *it));
                self.found.extend(keys.filter_map(|it| before.remove_entry(&it)));
            }
        }
        // The others are deleted, unless this survey lacks groups.
        if survey.coordinators_loading() != 0 || survey.shards.iter().any(|it| !it.is_up) {
            self.found.append(&mut before);
        }
        news
    }
}

/// For `/status`.
pub fn problems(found: &[BeyondEnd]) -> impl Iterator<Item = String> {
    let more = found.len().saturating_sub(PROBLEMS_MAX);
    let named = found.iter().take(PROBLEMS_MAX).map(|it| it.sentence(SHOWN_NAME_BYTES_MAX));
    named.chain((more != 0).then(|| rest(more)))
}

pub fn write(out: &mut Exposition, found: &[BeyondEnd]) {
    let help = "Committed offsets that were found beyond their log's end: groups skip records.";
    out.single("uringlog_committed_offsets_beyond_end", help, Some(found.len()));
}

fn rest(count: usize) -> String {
    format!("Further offsets beyond their log's end: {count}. See `uringlog group describe`.")
}

/// Each committed offset of a shard that is up, with its group, topic and partition.
fn visit(
    survey: &Survey,
    topics: &Topics<'_>,
    mut visit: impl FnMut((&Arc<str>, &Arc<str>), &Row<'_>, Offset),
) {
    for (group, _) in survey.groups().filter(|(_, is_up)| *is_up) {
        for topic in &group.topics {
            let Some(rows) = topics.get(&*topic.topic) else { continue };
            for &(number, committed) in &topic.committed {
                if let Some(row) = row_of(rows, number) {
                    visit((&group.group, &topic.topic), row, committed);
                }
            }
        }
    }
}

fn is_open(row: &Row<'_>) -> bool {
    matches!(row.state, State::Serving | State::ReadOnly)
}

fn finding((group, topic, number): &Key, committed: Offset, end: Offset) -> BeyondEnd {
    BeyondEnd {
        group: group.clone(),
        topic: topic.clone(),
        partition: i32::try_from(number.0).expect("a client has named it"),
        committed: committed.to_wire(),
        end: end.to_wire(),
    }
}
