//! Keeps the partitions' positions in step with the local logs and with the group.

use std::collections::BTreeMap;

use super::{Pump, Source};
use crate::client::{ClientError, Topic, TopicPartition};
use crate::config::{Exclusion, FORWARD_GROUP};
use crate::format::names::TopicName;
use crate::forward::Partition;
use crate::forwarder::reading;
use crate::forwarder::sides::{Channel, Local};
use crate::forwarder::trouble::Trouble;
use crate::wire::error::ErrorCode;

impl<L: Local, C: Channel> Pump<L, C> {
    /// Follows the creation and deletion of topics, and the operator's changes of the group.
    pub(super) async fn survey(&mut self, local: &L) -> Result<(), ClientError> {
        let all_topics = local.topics(None).await?;
        let mut topics: BTreeMap<&str, &Topic> = BTreeMap::new();
        for topic in &all_topics {
            let Ok(name) = TopicName::new(&topic.name) else { continue };
            if self.setup.config.topics.matches(&name) {
                topics.insert(&topic.name, topic);
            } else if let Some(exclusion) = self.setup.config.topics.exclusion(&name)
                && !self.setup.holds.groups_of(&name).contains(&FORWARD_GROUP.into())
            {
                self.name_excluded(local, topic, exclusion).await?;
            }
        }
        let is_kept = |name: &str, id| {
            topics.get(name).is_some_and(|topic| topic.error_code != 0 || topic.id == id)
        };
        self.hub.retain_topics(is_kept);
        let gone =
            self.sources.extract_if(.., |at, source| !is_kept(&at.topic, source.state.topic_id()));
        gone.for_each(|(_, source)| self.setup.circles.forget(source.state.topic_id()));

        let partitions: Vec<TopicPartition> =
            topics.values().copied().flat_map(partitions).collect();
        let committed = if partitions.is_empty() {
            BTreeMap::new()
        } else {
            local.committed(&partitions).await?
        };
        for at in partitions {
            let topic = topics[at.topic.as_str()];
            let commit = committed.get(&at);
            let source = self.sources.entry(at).or_insert_with(|| {
                let state = Partition::new(self.rules, topic.id, commit);
                self.setup.circles.add_sources(topic.id, state.circle().as_slice());
                Source::new(state)
            });
            source.siblings = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            source.state.observe(commit);
        }
        let destinations = self.sources.values().filter_map(|source| source.state.hub_topic_id());
        self.setup.circles.set_destinations(destinations.collect());
        Ok(())
    }

    /// Looks for new records. A partition with an error is offline, which the server reports.
    pub(super) async fn poll(&mut self, local: &L) -> Result<(), ClientError> {
        let partitions: Vec<TopicPartition> = self.sources.keys().cloned().collect();
        if partitions.is_empty() {
            return Ok(());
        }
        let found = local.last_stable(&partitions).await?;
        let now_ms = self.now_ms();
        for (at, last_stable) in found {
            if let Some(source) = self.sources.get_mut(&at)
                && let Ok(last_stable) = last_stable
            {
                source.state.note_last_stable(last_stable.offset, now_ms);
            }
        }
        Ok(())
    }

    /// Compares the positions that are new, or were out of range, with their logs.
    pub(super) async fn check_positions(&mut self, local: &L) {
        let now_ms = self.now_ms();
        for (at, source) in &mut self.sources {
            if !source.state.needs_check() || now_ms < source.state.retry().due_ms() {
                continue;
            }
            let before = source.state.place();
            match reading::bounds(local.logs(), at, source.state.epoch_to_check()).await {
                Ok(bounds) => {
                    source.state.check(bounds);
                    source.trouble = None;
                }
                Err(error) => source.fail(Trouble::local(&error), now_ms),
            }
            let offset = source.state.place().offset;
            if offset < before.offset {
                let text = format!(
                    "the log does not have the records before the position {}, so forwarding goes \
                     back to offset {offset}",
                    before.offset
                );
                self.report.warn(at, &text);
            }
        }
    }

    /// Commits all positions that have changed, in as few requests as fit.
    pub(super) async fn commit(&mut self, local: &L) -> Result<(), ClientError> {
        let changed = self.sources.iter().filter(|(_, source)| source.state.needs_commit());
        let changed: Vec<TopicPartition> = changed.map(|(at, _)| at.clone()).collect();
        let mut rest = changed.as_slice();
        while !rest.is_empty() {
            let (partitions, later) = rest.split_at(self.committed_at_once.min(rest.len()));
            match self.commit_together(local, partitions).await {
                Ok(()) => rest = later,
                // A commit is one batch, and this is the error for one that is too large.
                Err(error)
                    if error.code() == Some(ErrorCode::UnknownServerError)
                        && 1 < partitions.len() =>
                {
                    self.committed_at_once = partitions.len() / 2;
                }
                Err(error) => {
                    // The topic may have been deleted.
                    self.next_survey_ms = 0;
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Each position is read first, in case an operator has set it.
    async fn commit_together(
        &mut self,
        local: &L,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let _exclusion = local.lock_group().await;
        let committed = local.committed(partitions).await?;
        let mut commits = Vec::new();
        for at in partitions {
            let state = &mut self.source(at).state;
            state.observe(committed.get(at));
            commits.extend(state.commit().map(|commit| (at.clone(), commit)));
        }
        self.has_more |= commits.len() < partitions.len();

        let mut outcome = Ok(());
        for (at, result) in local.commit(&commits).await? {
            match result {
                Ok(()) => self.source(&at).state.committed(),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Names a topic that stays behind, once in each run.
    async fn name_excluded(
        &mut self,
        local: &L,
        topic: &Topic,
        exclusion: Exclusion,
    ) -> Result<(), ClientError> {
        if topic.partitions.is_empty() || self.excluded.contains(&topic.id) {
            return Ok(());
        }
        let committed = local.committed(&Vec::from_iter(partitions(topic))).await?;
        self.report.excluded(&topic.name, exclusion, !committed.is_empty());
        self.excluded.insert(topic.id);
        Ok(())
    }
}

fn partitions(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|partition| TopicPartition::new(&topic.name, partition.index))
}
