//! Finds committed offsets beyond the end of their log.
//!
//! New records soon carry a log past such an offset, and then nothing shows that the group skips
//! them. So the offsets that were loaded at the start are compared with the log ends at the start,
//! and a finding stays until the group commits another offset.
//!
//! Other offsets are compared with the high watermark. Shards respond to a survey (a collection of
//! all their figures) at different moments, so a group may seem ahead of a log that it merely keeps
//! up with. Such an offset is a *suspect*, and counts only if the log still ends before it in a
//! second survey.
//!
//! A standalone server lowers the offsets beyond a known cut itself, so those are not reported.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use crate::broker::state::BrokerShard;
use crate::coordinator::group::beyond_end::BeyondEnd;
use crate::coordinator::group::progress::LoadedOffset;
use crate::logger;
use crate::monitor::census::State;
use crate::monitor::exposition::Exposition;
use crate::monitor::survey::{Row, ShareGroup, Survey, SurveyedGroup, Topics, row_of};
use crate::sorting::DynSort;
use crate::units::{Offset, PartitionId, TopicId};

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::beyond_end";

/// One survey logs at most this many findings, and counts the others.
const LOGGED_MAX: usize = 1_000;
/// `/status` names at most this many findings, and counts the others.
const PROBLEMS_MAX: usize = 10;
/// With a longer name, the log could cut the line inside the command.
const LOGGED_NAME_BYTES_MAX: usize = 200;
const SHOWN_NAME_BYTES_MAX: usize = 1_024;

/// Identifies a committed offset.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    group: Arc<str>,
    topic: Arc<str>,
    partition: PartitionId,
}

/// A committed offset in a survey, with the partition that it refers to.
struct Commit<'a> {
    group: &'a Arc<str>,
    topic: &'a Arc<str>,
    row: &'a Row<'a>,
    offset: Offset,
}

/// The offsets that a group coordinator has loaded from its log.
pub struct LoadedOffsets {
    /// The coordinator's partition of `__consumer_offsets`.
    coordinator: PartitionId,
    offsets: Vec<LoadedOffset>,
}

/// The offsets that are beyond their high watermark in one survey.
#[derive(Default)]
pub struct Suspects {
    offsets: BTreeMap<Key, Suspect>,
    /// The suspects' partitions whose end is only known from a checkpoint, which may be wrong.
    pub unopened: Vec<(TopicId, PartitionId)>,
}

struct Suspect {
    /// Tells the topic from a later one of the same name.
    topic_id: TopicId,
    committed: Offset,
    /// Whether the log was open. Otherwise its opening may have found a cut since.
    was_open: bool,
}

/// The state that is kept between surveys. It has at most two entries for each committed offset.
pub struct Tracker {
    loaded_offsets: mpsc::Receiver<LoadedOffsets>,
    /// For each coordinator, the loaded offsets whose partition is not open yet.
    unchecked: BTreeMap<PartitionId, Vec<LoadedOffset>>,
    findings: BTreeMap<Key, BeyondEnd>,
}

/// Sends the offsets that the shard's coordinators have loaded to the [`Tracker`]. Runs on the
/// shard. They are not part of the shard's census, because a late census is thrown away.
pub fn send_loaded_offsets(broker: &BrokerShard, tracker: &mpsc::Sender<LoadedOffsets>) {
    let coordinators = &broker.coordinators.groups;
    for number in coordinators.partitions() {
        let offsets = coordinators.look(number, |coordinator| coordinator.take_loaded());
        if let Some(offsets) = offsets.flatten() {
            // The send fails if the server is stopping.
            let _ = tracker.send(LoadedOffsets { coordinator: number, offsets });
        }
    }
}

impl Commit<'_> {
    fn key(&self) -> Key {
        Key { group: self.group.clone(), topic: self.topic.clone(), partition: self.row.number }
    }
}

impl Suspects {
    pub fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Returns the log's end if a commit of the second survey confirms a suspect: the log is open,
    /// and ends before the committed offsets of both surveys.
    fn confirmed_end(&self, survey: &Survey, key: &Key, commit: &Commit<'_>) -> Option<Offset> {
        let suspect = self.offsets.get(key)?;
        let row = commit.row;
        let may_be_lowered = !suspect.was_open && was_cut(survey, row);
        if suspect.topic_id != row.topic.id || !is_open(row) || may_be_lowered {
            return None;
        }
        let end = row.figures.high_watermark?;
        (end < commit.offset.min(suspect.committed)).then_some(end)
    }
}

impl Tracker {
    pub fn new(loaded_offsets: mpsc::Receiver<LoadedOffsets>) -> Tracker {
        Tracker { loaded_offsets, unchecked: BTreeMap::new(), findings: BTreeMap::new() }
    }

    /// Returns the offsets that are beyond their high watermark, and are not yet findings.
    pub fn suspects(&self, survey: &Survey) -> Suspects {
        let mut suspects = Suspects::default();
        let hosted = survey.topics();
        for_each_commit(survey, &survey.consumed_topics(&hosted), |commit| {
            let row = commit.row;
            let has_current_end = is_open(row) || row.state == State::Unopened;
            let is_beyond_end = row.figures.high_watermark.is_some_and(|end| end < commit.offset);
            if !has_current_end || !is_beyond_end {
                return;
            }
            if survey.shared.cuts.has_work() && was_cut(survey, row) {
                return;
            }
            let key = commit.key();
            let known = self.findings.get(&key);
            if known.is_some_and(|known| known.committed == commit.offset.to_wire()) {
                return;
            }
            let suspect = Suspect {
                topic_id: row.topic.id,
                committed: commit.offset,
                was_open: is_open(row),
            };
            suspects.offsets.insert(key, suspect);
            if !is_open(row) {
                suspects.unopened.push((row.topic.id, row.number));
            }
        });
        suspects.unopened.dyn_sort();
        suspects.unopened.dedup();
        suspects
    }

    /// Logs the new findings, and returns all findings. `survey` must have begun after the
    /// suspects were determined.
    pub fn update(
        &mut self,
        survey: &Survey,
        topics: &Topics<'_>,
        suspects: &Suspects,
    ) -> Vec<BeyondEnd> {
        let mut new_findings = self.check_loaded(survey, topics);
        if !self.findings.is_empty() || !suspects.is_empty() {
            new_findings.extend(self.check_current(survey, topics, suspects));
        }

        for finding in new_findings.iter().take(LOGGED_MAX) {
            logger::warn!(target: LOGGER, "{}", finding.sentence(LOGGED_NAME_BYTES_MAX));
        }
        let omitted = new_findings.len().saturating_sub(LOGGED_MAX);
        if omitted != 0 {
            logger::warn!(target: LOGGER, "{}", omitted_sentence(omitted));
        }
        self.findings.values().cloned().collect()
    }

    /// Compares the loaded offsets with the ends that their logs had when they were opened. Returns
    /// the new findings.
    fn check_loaded(&mut self, survey: &Survey, topics: &Topics<'_>) -> Vec<BeyondEnd> {
        let mut new_findings = Vec::new();
        if survey.censuses().next().is_none() {
            return new_findings;
        }
        for LoadedOffsets { coordinator, offsets } in self.loaded_offsets.try_iter() {
            self.unchecked.insert(coordinator, offsets);
        }

        for (coordinator, offsets) in std::mem::take(&mut self.unchecked) {
            for loaded in offsets {
                // A coordinator that is loaded again after a failed write has newer offsets too.
                if survey.started <= loaded.committed_at {
                    continue;
                }
                let Some(rows) = topics.get(&*loaded.topic) else { continue };
                let Some(row) = row_of(rows, loaded.partition) else { continue };
                let Some(end) = row.figures.opened_end else {
                    if !is_open(row) {
                        self.unchecked.entry(coordinator).or_default().push(loaded);
                    }
                    continue;
                };
                if was_cut(survey, row) {
                    continue;
                }

                let key =
                    Key { group: loaded.group, topic: loaded.topic, partition: loaded.partition };
                let is_known = |known: &BeyondEnd| known.end <= end.to_wire();
                if end < loaded.offset && !self.findings.get(&key).is_some_and(is_known) {
                    let finding = new_finding(&key, loaded.offset, end);
                    new_findings.push(finding.clone());
                    self.findings.insert(key, finding);
                }
            }
        }
        new_findings
    }

    /// Adds the suspects that `survey` confirms, and drops the findings that no longer hold.
    /// Returns the new findings.
    fn check_current(
        &mut self,
        survey: &Survey,
        topics: &Topics<'_>,
        suspects: &Suspects,
    ) -> Vec<BeyondEnd> {
        let mut old_findings = std::mem::take(&mut self.findings);
        let mut new_findings = Vec::new();
        for_each_commit(survey, topics, |commit| {
            let key = commit.key();
            let committed = commit.offset.to_wire();
            let old_finding = old_findings.remove(&key);
            let finding = match (old_finding, suspects.confirmed_end(survey, &key, &commit)) {
                (Some(old), _) if old.committed == committed => old,
                (Some(old), Some(_)) => BeyondEnd { committed, ..old },
                (None, Some(end)) => {
                    let finding = new_finding(&key, commit.offset, end);
                    new_findings.push(finding.clone());
                    finding
                }
                (_, None) => return,
            };
            self.findings.insert(key, finding);
        });

        // A finding stays while the share coordinator has not reported the partition's state.
        for ShareGroup { progress, .. } in &survey.share_groups {
            for topic in &progress.topics {
                for &partition in &topic.unanswered {
                    let key = Key {
                        group: progress.group.clone(),
                        topic: topic.topic.clone(),
                        partition,
                    };
                    if let Some(finding) = old_findings.remove(&key) {
                        self.findings.insert(key, finding);
                    }
                }
            }
        }

        // The offsets of the remaining findings were deleted, unless this survey lacks groups.
        let may_lack_groups = survey.group_coordinators_loading() != 0
            || survey.shards.iter().any(|shard| !shard.is_up);
        if may_lack_groups {
            self.findings.append(&mut old_findings);
        }
        new_findings
    }
}

/// Returns the sentences for `/status`.
pub fn problems(findings: &[BeyondEnd]) -> Vec<String> {
    let named = findings.iter().take(PROBLEMS_MAX);
    let mut sentences: Vec<_> =
        named.map(|finding| finding.sentence(SHOWN_NAME_BYTES_MAX)).collect();
    let omitted = findings.len().saturating_sub(PROBLEMS_MAX);
    if omitted != 0 {
        sentences.push(omitted_sentence(omitted));
    }
    sentences
}

pub fn write(out: &mut Exposition, findings: &[BeyondEnd]) {
    let help = "Committed offsets that were found beyond their log's end: groups skip records.";
    out.single("uringlog_committed_offsets_beyond_end", help, Some(findings.len()));
}

fn omitted_sentence(count: usize) -> String {
    format!("Further offsets beyond their log's end: {count}. See `uringlog group describe`.")
}

/// Visits each committed offset of the groups whose shard is up.
fn for_each_commit(survey: &Survey, topics: &Topics<'_>, mut visit: impl FnMut(Commit<'_>)) {
    for SurveyedGroup { progress, .. } in survey.groups().filter(|group| group.is_shard_up) {
        for topic in &progress.topics {
            let Some(rows) = topics.get(&*topic.topic) else { continue };
            for &(number, offset) in &topic.committed {
                if let Some(row) = row_of(rows, number) {
                    visit(Commit { group: &progress.group, topic: &topic.topic, row, offset });
                }
            }
        }
    }
}

fn is_open(row: &Row<'_>) -> bool {
    matches!(row.state, State::Serving | State::ReadOnly)
}

fn was_cut(survey: &Survey, row: &Row<'_>) -> bool {
    survey.shared.cuts.was_cut(row.topic.id, row.number)
}

fn new_finding(key: &Key, committed: Offset, end: Offset) -> BeyondEnd {
    BeyondEnd {
        group: key.group.clone(),
        topic: key.topic.clone(),
        partition: i32::try_from(key.partition.0).expect("a client has named it"),
        committed: committed.to_wire(),
        end: end.to_wire(),
    }
}
