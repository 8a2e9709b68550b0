//! The forwarder's status: its counters and problems, joined with the backlogs of the partitions.
//! `uringlog forward`, `/status`, `/metrics` and the stop all show this one measurement.

pub mod backlog;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use self::backlog::{Backlog, Detail, TopicState};
use crate::broker::state::forwarding::ForwardProblem;
use crate::broker::state::{BrokerShard, Shared};
use crate::config::{FORWARD_GROUP, OMITTED_REMEDY};
use crate::internals::text::is_unprintable;
use crate::shard::now;

/// A longer text of a problem is cut, because the hub chooses a part of it.
const TEXT_CHARACTERS_MAX: usize = 2_000;

const NO_HUB_REMEDY: &str = "start it with --forward HOST:PORT, or end the hold with an empty \
                             uringlog.forward.bootstrap.servers";

/// The forwarder at one moment. The counters are those of
/// [`Forwarding`](crate::broker::state::forwarding::Forwarding). A total is `None` while a part of
/// it is unknown.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ForwardStatus {
    /// The hub's addresses, or `None` if the server only holds records for the forwarder.
    pub hub: Option<String>,
    /// The server's time.
    pub time_ms: i64,
    /// The time of the hub's last acknowledgement.
    pub last_success_ms: Option<i64>,
    /// Whether the forwarder had fulfilled all requests to verify the hub before the positions were
    /// read. A verification that finds a loss moves positions back, so the order matters.
    pub verified: bool,
    /// Records that the hub has acknowledged.
    pub records: u64,
    /// Their bytes, as they were sent.
    pub bytes: u64,
    /// Records that were given up.
    pub skipped_records: u64,
    /// Records that were sent again, because the hub had lost them.
    pub resent_records: u64,
    /// Records that the hub has lost, and that were not sent again.
    pub lost_records: u64,
    /// Records that the hub may have got twice.
    pub possible_repeats: u64,
    /// The offsets that wait in all of `partitions`.
    pub backlog_offsets: Option<u64>,
    /// Their size.
    pub backlog_bytes: Option<u64>,
    /// The largest known age. It is 0 only if all backlogs are known to be empty.
    pub backlog_age_ms: Option<i64>,
    /// The problems with the hub come first. Their texts are short and control no terminal.
    pub problems: Vec<ForwardProblem>,
    /// The partitions that are forwarded or held.
    pub partitions: Vec<Backlog>,
    /// The topics that are neither forwarded nor held, without the internal ones.
    pub excluded_topics: Vec<String>,
    /// The partitions of those excluded topics in which the forwarder has a position.
    pub excluded_partitions: Vec<Backlog>,
}

/// Whether the server forwards, or holds records for its forwarder.
pub fn exists(shared: &Shared) -> bool {
    shared.config.forward.is_some() || shared.config.holds.has_group(FORWARD_GROUP)
}

impl ForwardStatus {
    /// The part of the status that needs no shard. Its backlog is unknown.
    pub fn unmeasured(shared: &Shared) -> ForwardStatus {
        let forwarding = &shared.forwarding;
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let verified = forwarding.is_verified();
        let last_success_ms = forwarding.last_success_ms.load(Ordering::Relaxed);
        let mut problems = forwarding.problems();
        for problem in &mut problems {
            problem.cause = plain(&problem.cause);
            problem.remedy = shared.command_target().complete(&plain(&problem.remedy)).into_owned();
        }
        let (mut problems, of_topics): (Vec<_>, Vec<_>) =
            problems.into_iter().partition(|problem| problem.topic.is_none());
        problems.extend(of_topics);
        ForwardStatus {
            hub: shared.config.forward.as_ref().map(|forward| forward.bootstrap.join(",")),
            time_ms: now().0,
            last_success_ms: (last_success_ms != 0).then_some(last_success_ms),
            verified,
            records: count(&forwarding.records),
            bytes: count(&forwarding.bytes),
            skipped_records: count(&forwarding.skipped_records),
            resent_records: count(&forwarding.resent_records),
            lost_records: count(&forwarding.lost_records),
            possible_repeats: count(&forwarding.possible_repeats),
            problems,
            ..ForwardStatus::default()
        }
    }

    /// Takes the whole status, within [`backlog::MEASURING_TIME_MAX`].
    pub async fn measure(broker: &BrokerShard) -> ForwardStatus {
        let mut status = ForwardStatus::unmeasured(&broker.shared);
        if !broker.is_serving() {
            // The topics are not known yet.
            return status;
        }
        let backlogs = backlog::measure(broker, |_| true, Detail::Sizes).await;
        (status.excluded_partitions, status.partitions) =
            backlogs.into_iter().partition(|backlog| backlog.state == TopicState::Excluded);
        for topic in broker.image().topics().filter(|topic| !topic.name.is_internal()) {
            if TopicState::of(&broker.shared.config, &topic.name) == TopicState::Excluded {
                status.excluded_topics.push(topic.name.to_string());
            }
        }
        status.add_totals();
        status.add_problems_of_holds();
        status.assign_problems();
        status
    }

    /// The offsets that are known to wait. Further ones may wait if `backlog_offsets` is `None`.
    pub fn known_offsets(&self) -> u64 {
        self.partitions.iter().filter_map(|backlog| backlog.backlog_offsets).sum()
    }

    /// The partitions whose records wait although their topic is not forwarded.
    pub fn stranded(&self) -> impl Iterator<Item = &Backlog> {
        let held = self.partitions.iter().filter(|backlog| backlog.state == TopicState::Held);
        held.filter(|backlog| matches!(backlog.backlog_offsets, Some(1..)))
    }

    fn add_totals(&mut self) {
        self.backlog_offsets = self.partitions.iter().map(|backlog| backlog.backlog_offsets).sum();
        self.backlog_bytes = self.partitions.iter().map(|backlog| backlog.backlog_bytes).sum();
        let ages = self.partitions.iter().filter_map(|backlog| backlog.backlog_age_ms);
        let oldest = ages.max().unwrap_or(0);
        self.backlog_age_ms = (0 < oldest || self.backlog_bytes.is_some()).then_some(oldest);
    }

    fn add_problems_of_holds(&mut self) {
        let mut topics: Vec<_> = self.stranded().map(|held| Some(held.topic.clone())).collect();
        let (cause, remedy) = if self.hub.is_some() {
            ("the topic is held for the forwarder, but is not forwarded", OMITTED_REMEDY)
        } else {
            // One problem stands for all topics.
            topics.fill(None);
            ("the server holds records for the forwarder, but has no hub", NO_HUB_REMEDY)
        };
        topics.dedup();
        self.problems.extend(topics.into_iter().map(|topic| ForwardProblem {
            topic,
            partition: None,
            cause: cause.to_owned(),
            remedy: remedy.to_owned(),
            obstacle: None,
        }));
    }

    fn assign_problems(&mut self) {
        let mut problems = HashMap::new();
        for problem in &self.problems {
            problems.insert((problem.topic.as_deref(), problem.partition), problem);
        }
        for backlog in &mut self.partitions {
            let find = |partition| problems.get(&(Some(&*backlog.topic), partition)).copied();
            backlog.problem = find(Some(backlog.partition)).or(find(None)).cloned();
        }
    }
}

/// Shortens a text, and escapes the characters that control a terminal or the text's direction.
fn plain(text: &str) -> String {
    let mut plain = String::new();
    for character in text.chars().take(TEXT_CHARACTERS_MAX) {
        if is_unprintable(character) {
            plain.extend(character.escape_default());
        } else {
            plain.push(character);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_hub_are_short_and_control_no_terminal() {
        assert_eq!(plain("<b>出\n\u{1b}[2J\u{202e}"), r"<b>出\n\u{1b}[2J\u{202e}");
        assert_eq!(plain(&"出".repeat(9_000)).chars().count(), TEXT_CHARACTERS_MAX);
    }
}
