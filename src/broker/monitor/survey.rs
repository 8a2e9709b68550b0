//! The whole broker at one moment: the censuses of all shards, joined by topic.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use crate::broker::coordinators::Kind;
use crate::broker::metadata::image::Topic;
use crate::broker::state::Shared;
use crate::coordinator::group::beyond_end::BeyondEnd;
use crate::coordinator::group::progress::Progress;
use crate::monitor::census::{self, Census, Figures, State};
use crate::monitor::host::Host;
use crate::monitor::limits::Usages;
use crate::monitor::remote::Remote;
use crate::monitor::transactions::{Oldest, Unfinished};
use crate::monitor::unserved::Unserved;
use crate::units::{PartitionId, Timestamp};

/// What the shards and the host have said.
pub struct Survey {
    /// When they were asked.
    pub asked: Instant,
    pub started: Timestamp,
    pub shared: Arc<Shared>,
    pub shards: Vec<Shard>,
    pub host: Host,
    /// Each with whether its shard is up.
    pub share_groups: Vec<(Progress, bool)>,
    /// In a cluster; asked after the shards, so that no offset seems beyond an end that has moved.
    pub remote: Arc<Remote>,
    pub usages: Usages,
    pub beyond_end: Vec<BeyondEnd>,
    /// A sentence for each recent shortage of memory.
    pub shortages: Vec<String>,
}

/// What a shard has said.
pub struct Shard {
    pub is_up: bool,
    /// Its last one, if it is not up: a topic's counter that lost a shard's part would look to
    /// Prometheus as if it had been reset.
    pub census: Option<Arc<Census>>,
}

/// A partition in a survey.
#[derive(Clone, Copy)]
pub struct Row<'a> {
    pub topic: &'a Topic,
    pub number: PartitionId,
    /// Unknown, whatever the figures say, when they are old.
    pub state: State,
    pub figures: &'a Figures,
    /// Its oldest open transaction.
    pub transaction: Option<Oldest>,
    /// That transaction's id; none if it hangs, or while its coordinator loads.
    pub transactional_id: Option<&'a str>,
}

/// Each topic by name, with those of its partitions that this broker has, by number.
pub type Topics<'a> = BTreeMap<&'a str, Vec<Row<'a>>>;

impl<'a> Row<'a> {
    fn of(topic: &'a Topic, number: PartitionId, figures: &'a Figures) -> Row<'a> {
        let state = figures.state;
        Row { topic, number, state, figures, transaction: None, transactional_id: None }
    }

    /// Whether it is listed before the others.
    pub fn is_troubled(&self) -> bool {
        self.state.has_failed() || self.figures.replica.as_ref().is_some_and(|it| it.is_troubled())
    }
}

impl Survey {
    /// Each with the number of its shard, and whether it is of now.
    pub fn censuses(&self) -> impl Iterator<Item = (usize, bool, &Census)> {
        let shards = self.shards.iter().enumerate();
        shards.filter_map(|(at, it)| Some((at, it.is_up, it.census.as_deref()?)))
    }

    /// Consumer groups and share groups, each with whether its shard is up.
    pub fn groups(&self) -> impl Iterator<Item = (&Progress, bool)> {
        let of_shards = self
            .censuses()
            .flat_map(|(_, is_up, census)| census.groups.iter().map(move |it| (it, is_up)));
        of_shards.chain(self.share_groups.iter().map(|(it, is_up)| (it, *is_up)))
    }

    /// The one with the newest image.
    pub fn newest(&self) -> Option<&Census> {
        self.censuses().map(|(.., it)| it).max_by_key(|it| it.image.version)
    }

    pub fn topics(&self) -> Topics<'_> {
        let image = self.newest().map(|it| &it.image);
        let mut by_id = HashMap::new();
        for (image, topic) in
            image.into_iter().flat_map(|it| it.topics().map(move |topic| (it, topic)))
        {
            let row = |number| Row::of(topic, number, &Figures::NONE);
            let rows = Vec::from_iter(census::held(image, topic, self.shared.node).map(row));
            if !rows.is_empty() || !image.is_of_cluster() {
                by_id.insert(topic.id, (topic.name.as_str(), rows));
            }
        }
        let unfinished: HashMap<_, _> =
            self.transactions().map(|it| (it.producer_id, it)).collect();
        for (_, is_up, census) in self.censuses() {
            for (id, number, figures) in &census.partitions {
                let Some((_, rows)) = by_id.get_mut(id) else { continue };
                let Ok(at) = rows.binary_search_by_key(number, |it| it.number) else { continue };
                let row = &mut rows[at];
                row.figures = figures;
                row.state = if is_up { figures.state } else { State::Unknown };
                let Some(oldest) = figures.transaction else { continue };
                let coordinated = unfinished.get(&oldest.producer_id).copied();
                row.transaction = Some(oldest.with(coordinated));
                row.transactional_id = coordinated.map(|it| &*it.id);
            }
        }
        by_id.into_values().collect()
    }

    /// The names of the topics that this broker's groups read.
    pub fn read_names(&self) -> BTreeSet<Arc<str>> {
        self.groups().flat_map(|(it, _)| &it.topics).map(|it| it.topic.clone()).collect()
    }

    /// The topics as groups read them. In a cluster these have all of their partitions, each as its
    /// leader has it: a follower's high watermark may lag.
    pub fn read_topics<'a>(&'a self, held: &'a Topics<'a>) -> Cow<'a, Topics<'a>> {
        let image = self.newest().map(|it| &it.image).filter(|it| it.is_of_cluster());
        let Some(image) = image else { return Cow::Borrowed(held) };
        // That this one exists says that logs may have markers.
        let marked = image.topic(Kind::Transactions.topic_name());
        let mut all = Topics::from_iter(marked.map(|it| (it.name.as_str(), Vec::new())));
        for topic in self.read_names().iter().filter_map(|it| image.topic(it)) {
            let name = topic.name.as_str();
            let row = |number| {
                let own = held.get(name).and_then(|rows| row_of(rows, number));
                match own.filter(|it| it.figures.replica.as_ref().is_some_and(|it| it.knows_end)) {
                    // A transaction without an id here may well have a coordinator elsewhere.
                    Some(own) => {
                        Row { transaction: own.transactional_id.and(own.transaction), ..*own }
                    }
                    None => Row::of(
                        topic,
                        number,
                        self.remote.figures(name, number).unwrap_or(&Figures::NONE),
                    ),
                }
            };
            all.insert(name, topic.partitions().map(row).collect());
        }
        Cow::Owned(all)
    }

    /// The cluster's groups that this broker does not serve.
    pub fn unserved(&self) -> Unserved {
        let Some(newest) = self.newest().filter(|it| it.image.is_of_cluster()) else {
            return Unserved::default();
        };
        let mut all = self.remote.unserved.clone();
        all.add_dead_letters(&newest.image);
        for (.., census) in self.censuses() {
            all.streams.extend(census.unserved.streams.iter().cloned());
        }
        all
    }

    /// Those that coordinators have not finished.
    pub fn transactions(&self) -> impl Iterator<Item = &Unfinished> {
        self.censuses().flat_map(|(.., it)| &it.transactions)
    }

    /// A counter of all shards together.
    pub fn count(&self, name: &str) -> u64 {
        self.censuses().filter_map(|(.., it)| it.stats.count(name)).sum()
    }

    /// One that moves is opened on one shard and closed on another, so only the sum has a meaning.
    pub fn connections(&self) -> u64 {
        self.count("connections_opened").saturating_sub(self.count("connections_closed"))
    }

    pub fn coordinators_loading(&self) -> usize {
        self.censuses().map(|(.., it)| it.coordinators_loading).sum()
    }

    pub fn share_coordinators_loading(&self) -> usize {
        self.censuses().map(|(.., it)| it.shares.coordinators_loading).sum()
    }

    pub fn transaction_coordinators_loading(&self) -> usize {
        self.censuses().map(|(.., it)| it.transaction_coordinators_loading).sum()
    }
}

/// The row of a partition among those of its topic.
pub fn row_of<'a, 'b>(rows: &'a [Row<'b>], number: PartitionId) -> Option<&'a Row<'b>> {
    rows.binary_search_by_key(&number, |it| it.number).ok().map(|at| &rows[at])
}

/// Their size together; `None` while a part is yet to be learnt, or a restart would look like a
/// loss. One that can't be opened never will, and counts as nothing.
pub fn bytes_of<'a>(rows: impl IntoIterator<Item = &'a Row<'a>>) -> Option<u64> {
    rows.into_iter().map(|row| row.figures.bytes.or(row.state.has_failed().then_some(0))).sum()
}
