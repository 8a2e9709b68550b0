//! Keeps the partitions' positions in step with the local logs and with the group.

use std::collections::BTreeMap;

use super::{Pump, Source};
use crate::client::{ClientError, Topic, TopicPartition};
use crate::format::names::TopicName;
use crate::forward::Partition;
use crate::forwarder::local::Local;
use crate::forwarder::trouble::Trouble;

/// The records of one commit have to fit a batch of `__consumer_offsets`.
const COMMITTED_AT_ONCE_MAX: usize = 1000;

impl Pump {
    /// Follows the creation and deletion of topics, and the operator's changes of the group.
    pub(super) async fn survey(&mut self, local: &Local) -> Result<(), ClientError> {
        let mut topics = local.topics(None).await?;
        topics.retain(|topic| {
            TopicName::new(&topic.name).is_ok_and(|name| self.config.topics.matches(&name))
        });
        let topics: BTreeMap<&str, &Topic> =
            topics.iter().map(|topic| (topic.name.as_str(), topic)).collect();
        self.hub.retain_topics(|name| topics.contains_key(name));
        self.sources.retain(|at, source| {
            let topic = topics.get(at.topic.as_str());
            topic.is_some_and(|topic| topic.error_code != 0 || topic.id == source.state.topic_id())
        });

        let mut partitions = Vec::new();
        for topic in topics.values() {
            let indexes = topic.partitions.iter().map(|partition| partition.index);
            partitions.extend(indexes.map(|index| TopicPartition::new(&topic.name, index)));
        }
        if partitions.is_empty() {
            return Ok(());
        }
        let committed = local.committed(&partitions).await?;
        for at in partitions {
            let topic = topics[at.topic.as_str()];
            let commit = committed.get(&at);
            let source = self.sources.entry(at).or_insert_with(|| Source {
                state: Partition::new(self.rules, topic.id, commit),
                siblings: 0,
                is_awaiting_producer: false,
                has_backlog: false,
                last_sent_ms: 0,
                due_since_ms: None,
                trouble: None,
            });
            source.siblings = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            source.state.observe(commit);
        }
        Ok(())
    }

    /// Looks for new records. A partition with an error is offline, which the server reports.
    pub(super) async fn poll(&mut self, local: &Local) -> Result<(), ClientError> {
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
    pub(super) async fn check_positions(&mut self, local: &Local) {
        let now_ms = self.now_ms();
        for (at, source) in &mut self.sources {
            if !source.state.needs_check() || now_ms < source.state.retry().due_ms() {
                continue;
            }
            let before = source.state.place();
            match local.bounds(at, before.leader_epoch).await {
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

    /// Commits all positions that have changed. Each is read first, in case an operator has set it.
    pub(super) async fn commit(&mut self, local: &Local) -> Result<(), ClientError> {
        let changed = self.sources.iter().filter(|(_, source)| source.state.commit().is_some());
        let changed: Vec<TopicPartition> = changed.map(|(at, _)| at.clone()).collect();
        for partitions in changed.chunks(COMMITTED_AT_ONCE_MAX) {
            let _exclusion = self.broker.lock_forward_positions().await;
            let committed = local.committed(partitions).await?;
            let mut commits = Vec::new();
            for at in partitions {
                let state = &mut self.source(at).state;
                state.observe(committed.get(at));
                commits.extend(state.commit().map(|commit| (at.clone(), commit)));
            }
            self.has_more |= commits.len() < partitions.len();

            let mut failure = None;
            for (at, result) in local.commit(&commits).await? {
                match result {
                    Ok(()) => self.source(&at).state.committed(),
                    Err(error) => failure = Some(error),
                }
            }
            if let Some(error) = failure {
                // The topic may have been deleted.
                self.next_survey_ms = 0;
                return Err(error);
            }
        }
        Ok(())
    }

    pub(super) fn source(&mut self, at: &TopicPartition) -> &mut Source {
        self.sources.get_mut(at).expect("only a survey removes partitions")
    }
}
