//! A survey describes the whole broker at one moment. It joins the censuses (the figures that each
//! shard reports) by topic.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use crate::broker::coordinators::Kind;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::state::Shared;
use crate::coordinator::group::beyond_end::BeyondEnd;
use crate::coordinator::group::progress::Progress;
use crate::monitor::census::{self, Census, Figures, PartitionCensus, State};
use crate::monitor::host::Host;
use crate::monitor::limits::Usages;
use crate::monitor::remote::Remote;
use crate::monitor::transactions::{Oldest, Unfinished};
use crate::monitor::unread::Loss;
use crate::monitor::unserved::Unserved;
use crate::units::{PartitionId, Timestamp};

/// The figures that the shards, the host and the other brokers have reported.
pub struct Survey {
    /// The time at which the shards were asked.
    pub asked_at: Instant,
    /// The time at which the server started.
    pub started: Timestamp,
    pub shared: Arc<Shared>,
    pub shards: Vec<Shard>,
    pub host: Host,
    pub share_groups: Vec<ShareGroup>,
    /// The responses of a cluster's other brokers. They are asked after the shards, so that no
    /// committed offset seems to be beyond a log end that has moved in the meantime.
    pub remote: Arc<Remote>,
    pub usages: Usages,
    pub beyond_end: Vec<BeyondEnd>,
    pub unread: Vec<Loss>,
    /// A sentence for each recent shortage of memory.
    pub shortages: Vec<String>,
}

/// A shard in a survey.
pub struct Shard {
    /// Whether the shard has responded to this survey in time.
    pub is_up: bool,
    /// The shard's newest census. An old one is kept while the shard is not up, because a topic's
    /// counter that lost a shard's part would look to Prometheus as if it had been reset.
    pub census: Option<Arc<Census>>,
}

/// A census with the shard that took it.
pub struct ShardCensus<'a> {
    pub shard: usize,
    /// If the shard is not up, the census is left over from an earlier survey.
    pub is_up: bool,
    pub census: &'a Census,
}

/// A share group, joined with the states of its partitions.
pub struct ShareGroup {
    pub progress: Progress,
    /// Whether the shard that coordinates the group has responded to this survey.
    pub is_shard_up: bool,
}

/// A consumer group or share group in a survey.
#[derive(Clone, Copy)]
pub struct SurveyedGroup<'a> {
    pub progress: &'a Progress,
    /// Whether the shard that coordinates the group has responded to this survey.
    pub is_shard_up: bool,
}

/// A partition in a survey.
#[derive(Clone, Copy)]
pub struct Row<'a> {
    pub topic: &'a Topic,
    pub number: PartitionId,
    /// The state is `Unknown` if the figures are from an earlier survey, whatever they say.
    pub state: State,
    pub figures: &'a Figures,
    /// The partition's oldest open transaction.
    pub transaction: Option<Oldest>,
    /// The id of that transaction. It is `None` if the transaction hangs, or while its coordinator
    /// loads.
    pub transactional_id: Option<&'a str>,
}

/// The topics by name. Each has the partitions that this broker holds, in ascending order.
pub type Topics<'a> = BTreeMap<&'a str, Vec<Row<'a>>>;

impl<'a> Row<'a> {
    fn of(topic: &'a Topic, number: PartitionId, figures: &'a Figures) -> Row<'a> {
        let state = figures.state;
        Row { topic, number, state, figures, transaction: None, transactional_id: None }
    }

    /// Whether it is listed before the others.
    /// Whether the partition needs attention, and is therefore listed before the others.
    pub fn is_troubled(&self) -> bool {
        let replica = self.figures.replica.as_ref();
        let is_nearly_full = self.figures.hold.as_ref().is_some_and(|hold| hold.is_near_limit());
        self.state.has_failed()
            || is_nearly_full
            || replica.is_some_and(|replica| replica.is_troubled())
    }
}

impl Survey {
    /// The newest census of each shard that has ever responded.
    pub fn censuses(&self) -> impl Iterator<Item = &Census> {
        self.shards.iter().filter_map(|shard| shard.census.as_deref())
    }

    /// Like [`Survey::censuses`], but tells which shard took each census, and whether it is up.
    pub fn shard_censuses(&self) -> impl Iterator<Item = ShardCensus<'_>> {
        self.shards.iter().enumerate().filter_map(|(number, shard)| {
            let census = shard.census.as_deref()?;
            Some(ShardCensus { shard: number, is_up: shard.is_up, census })
        })
    }

    /// The consumer groups, and then the share groups.
    pub fn groups(&self) -> impl Iterator<Item = SurveyedGroup<'_>> {
        let consumer_groups = self.shard_censuses().flat_map(|shard| {
            let is_shard_up = shard.is_up;
            shard.census.groups.iter().map(move |progress| SurveyedGroup { progress, is_shard_up })
        });
        let share_groups = self.share_groups.iter().map(|group| SurveyedGroup {
            progress: &group.progress,
            is_shard_up: group.is_shard_up,
        });
        consumer_groups.chain(share_groups)
    }

    /// The census with the newest metadata image.
    pub fn newest_census(&self) -> Option<&Census> {
        self.censuses().max_by_key(|census| census.image.version)
    }

    /// The newest metadata image, if this broker is a member of a cluster.
    pub fn cluster_image(&self) -> Option<&Image> {
        let image: &Image = &self.newest_census()?.image;
        image.is_of_cluster().then_some(image)
    }

    /// The partitions that this broker holds, with the figures that the shards have reported.
    pub fn topics(&self) -> Topics<'_> {
        // The newest image decides which rows exist.
        let mut topics_by_id = HashMap::new();
        if let Some(Census { image, .. }) = self.newest_census() {
            for topic in image.topics() {
                let rows: Vec<_> = census::hosted_partitions(image, topic, self.shared.node)
                    .map(|number| Row::of(topic, number, &Figures::NONE))
                    .collect();
                if !rows.is_empty() || !image.is_of_cluster() {
                    topics_by_id.insert(topic.id, (topic.name.as_str(), rows));
                }
            }
        }

        let transactions_by_producer: HashMap<_, _> =
            self.transactions().map(|transaction| (transaction.producer_id, transaction)).collect();
        for ShardCensus { is_up, census, .. } in self.shard_censuses() {
            for PartitionCensus { topic_id, number, figures } in &census.partitions {
                let Some((_, rows)) = topics_by_id.get_mut(topic_id) else { continue };
                let Ok(index) = rows.binary_search_by_key(number, |row| row.number) else {
                    continue;
                };
                let row = &mut rows[index];
                row.figures = figures;
                row.state = if is_up { figures.state } else { State::Unknown };
                if let Some(oldest) = figures.transaction {
                    let at_coordinator = transactions_by_producer.get(&oldest.producer_id).copied();
                    row.transaction = Some(oldest.with_age_from(at_coordinator));
                    row.transactional_id = at_coordinator.map(|transaction| &*transaction.id);
                }
            }
        }
        topics_by_id.into_values().collect()
    }

    /// The names of the topics that this broker's groups read.
    pub fn consumed_topic_names(&self) -> BTreeSet<Arc<str>> {
        let topics = self.groups().flat_map(|group| &group.progress.topics);
        topics.map(|progress| progress.topic.clone()).collect()
    }

    /// The topics as consumers see them; `hosted` is the result of [`Survey::topics`]. In a
    /// cluster, each topic that a group reads has all of its partitions, with the figures of their
    /// leaders, because a follower's high watermark may lag.
    pub fn consumed_topics<'a>(&'a self, hosted: &'a Topics<'a>) -> Cow<'a, Topics<'a>> {
        let Some(image) = self.cluster_image() else { return Cow::Borrowed(hosted) };
        let mut topics = Topics::new();
        // The presence of this topic tells the caller that logs may have transaction markers.
        if let Some(topic) = image.topic(Kind::Transactions.topic_name()) {
            topics.insert(topic.name.as_str(), Vec::new());
        }
        for name in self.consumed_topic_names() {
            let Some(topic) = image.topic(&name) else { continue };
            let rows = topic.partitions().map(|number| self.leader_row(hosted, topic, number));
            topics.insert(topic.name.as_str(), rows.collect());
        }
        Cow::Owned(topics)
    }

    /// A partition of a cluster with the figures of its leader, which may be this broker.
    fn leader_row<'a>(
        &'a self,
        hosted: &Topics<'a>,
        topic: &'a Topic,
        number: PartitionId,
    ) -> Row<'a> {
        let name = topic.name.as_str();
        if let Some(local) = hosted.get(name).and_then(|rows| row_of(rows, number))
            && local.figures.replica.as_ref().is_some_and(|replica| replica.knows_end)
        {
            // A transaction without an id here need not hang: its coordinator may be elsewhere.
            let transaction =
                if local.transactional_id.is_some() { local.transaction } else { None };
            return Row { transaction, ..*local };
        }
        let figures = self.remote.figures(name, number).unwrap_or(&Figures::NONE);
        Row::of(topic, number, figures)
    }

    /// The cluster's groups that this broker does not serve.
    pub fn unserved(&self) -> Unserved {
        let Some(image) = self.cluster_image() else { return Unserved::default() };
        let mut unserved = self.remote.unserved.clone();
        unserved.add_dead_letters(image);
        for census in self.censuses() {
            unserved.streams.extend(census.unserved.streams.iter().cloned());
        }
        unserved
    }

    /// The transactions that this broker's coordinators have not finished.
    pub fn transactions(&self) -> impl Iterator<Item = &Unfinished> {
        self.censuses().flat_map(|census| &census.transactions)
    }

    /// The sum of the named counter over all shards.
    pub fn counter_total(&self, name: &str) -> u64 {
        self.censuses().filter_map(|census| census.stats.count(name)).sum()
    }

    /// The number of open connections. A connection that moves is opened on one shard and closed on
    /// another, so only the sum over all shards has a meaning.
    pub fn connections(&self) -> u64 {
        let opened = self.counter_total("connections_opened");
        let closed = self.counter_total("connections_closed");
        opened.saturating_sub(closed)
    }

    pub fn group_coordinators_loading(&self) -> usize {
        self.censuses().map(|census| census.group_coordinators_loading).sum()
    }

    pub fn share_coordinators_loading(&self) -> usize {
        self.censuses().map(|census| census.shares.coordinators_loading).sum()
    }

    pub fn transaction_coordinators_loading(&self) -> usize {
        self.censuses().map(|census| census.transaction_coordinators_loading).sum()
    }
}

/// Finds a partition among the rows of its topic.
pub fn row_of<'a, 'b>(rows: &'a [Row<'b>], number: PartitionId) -> Option<&'a Row<'b>> {
    let index = rows.binary_search_by_key(&number, |row| row.number).ok()?;
    Some(&rows[index])
}

/// The total size of these partitions. It is `None` while any size is not known yet, since a
/// restart would otherwise look like a loss of data. A partition that can't be opened will never
/// report a size, and counts as empty.
pub fn bytes_of<'a>(rows: impl IntoIterator<Item = &'a Row<'a>>) -> Option<u64> {
    let mut total = 0;
    for row in rows {
        match row.figures.bytes {
            Some(bytes) => total += bytes,
            None if row.state.has_failed() => {}
            None => return None,
        }
    }
    Some(total)
}
