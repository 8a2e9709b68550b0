//! The records that the forwarder has yet to pass on: those from its group's committed offsets to
//! the ends of the logs. Their size and age need a read, so only a request for them measures them.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::broker::state::BrokerShard;
use crate::broker::state::commands::ShardCommand;
use crate::config::{FORWARD_GROUP, ForwardConfig};
use crate::format::names::TopicName;
use crate::monitor::Monitor;
use crate::monitor::survey::Survey;
use crate::shard::{Remainder, now, runtime};
use crate::units::{Offset, PartitionId, TopicId};

/// After this time, the backlogs that are not measured yet stay unknown.
const MEASURING_TIME_MAX: Duration = Duration::from_secs(2);

/// The backlog of a forwarded partition. A figure is `None` while it is unknown.
pub struct Backlog {
    pub topic: TopicName,
    pub partition: PartitionId,
    pub offsets: Option<u64>,
    pub bytes: Option<u64>,
    /// The age of the first record that waits, by its timestamp. It is 0 if none waits.
    pub age_ms: Option<i64>,
}

/// A partition whose backlog is not empty.
struct Wanted {
    /// The partition's place in the list of backlogs.
    index: usize,
    topic: TopicId,
    partition: PartitionId,
    position: Offset,
}

/// Returns the backlogs of all forwarded partitions.
pub async fn measure(monitor: &Monitor, survey: &Survey, config: &ForwardConfig) -> Vec<Backlog> {
    let (mut backlogs, wanted) = count_offsets(survey, config);
    if wanted.is_empty() {
        return backlogs;
    }

    let wanted: Arc<[Wanted]> = wanted.into();
    let deadline = Instant::now() + MEASURING_TIME_MAX;
    let (sender, mut receiver) = mpsc::unbounded_channel();
    for (mailbox, _) in monitor.shards.iter().zip(&survey.shards).filter(|(_, shard)| shard.is_up) {
        let wanted = wanted.clone();
        let sender = sender.clone();
        mailbox.offer(ShardCommand::Look(Box::new(move |broker: &Rc<BrokerShard>| {
            runtime::spawn(measure_on_shard(broker.clone(), wanted, sender));
        })));
    }
    drop(sender);

    while let Ok(Some((index, remainder))) = timeout_at(deadline, receiver.recv()).await {
        let backlog = &mut backlogs[index];
        backlog.bytes = Some(remainder.bytes);
        backlog.age_ms = Some(now().0.saturating_sub(remainder.since.0).max(0));
    }
    backlogs
}

/// Returns the backlogs as far as the survey knows them, and those that have to be measured.
fn count_offsets(survey: &Survey, config: &ForwardConfig) -> (Vec<Backlog>, Vec<Wanted>) {
    let group = survey.groups().find(|group| &*group.progress.group == FORWARD_GROUP);
    let are_positions_known = group.is_some() || survey.group_coordinators_loading() == 0;
    let mut positions = HashMap::new();
    for topic in group.iter().flat_map(|group| &group.progress.topics) {
        for &(partition, offset) in &topic.committed {
            positions.insert((&*topic.topic, partition), offset);
        }
    }

    let mut backlogs = Vec::new();
    let mut wanted = Vec::new();
    for (name, rows) in survey.topics() {
        if !rows.first().is_some_and(|row| config.topics.matches(&row.topic.name)) {
            continue;
        }
        for row in rows {
            let partition = row.number;
            let committed = positions.get(&(name, partition)).copied();
            let position = committed.max(row.figures.log_start).unwrap_or(Offset(0));
            let end = if are_positions_known { row.figures.high_watermark } else { None };
            let offsets = end.map(|end| end.0.saturating_sub(position.0));
            if let Some(1..) = offsets {
                let index = backlogs.len();
                wanted.push(Wanted { index, topic: row.topic.id, partition, position });
            }
            let is_empty = offsets == Some(0);
            backlogs.push(Backlog {
                topic: row.topic.name.clone(),
                partition,
                offsets,
                bytes: is_empty.then_some(0),
                age_ms: is_empty.then_some(0),
            });
        }
    }
    (backlogs, wanted)
}

/// Measures the backlogs of this shard's partitions, until nobody waits for them.
async fn measure_on_shard(
    broker: Rc<BrokerShard>,
    wanted: Arc<[Wanted]>,
    results: mpsc::UnboundedSender<(usize, Remainder)>,
) {
    for &Wanted { index, topic, partition, position } in &*wanted {
        let location = broker.location_of(topic, partition);
        if location.shard != broker.shard || results.is_closed() {
            continue;
        }
        broker.open_all([location]).await;
        let Some(log) = broker.open_partition(topic, partition) else { continue };
        // Retention may have passed the position since the survey.
        let cursors = log.cursors();
        let position = position.max(cursors.log_start);
        let remainder = if position < cursors.high_watermark {
            log.remainder(position).await
        } else {
            Some(Remainder { bytes: 0, since: now() })
        };
        if let Some(remainder) = remainder {
            let _ = results.send((index, remainder));
        }
    }
}
