//! The whole broker at one moment: the censuses of all shards, joined by topic.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use crate::broker::metadata::image::Topic;
use crate::broker::monitor::census::{self, Census, Figures, State};
use crate::broker::monitor::host::Host;
use crate::broker::monitor::limits::Usages;
use crate::broker::monitor::transactions::{Oldest, Unfinished};
use crate::broker::state::Shared;
use crate::coordinator::group::beyond_end::BeyondEnd;
use crate::units::{PartitionId, Timestamp};

/// What the shards and the host have said.
pub struct Survey {
    /// When they were asked.
    pub asked: Instant,
    pub started: Timestamp,
    pub shared: Arc<Shared>,
    pub shards: Vec<Shard>,
    pub host: Host,
    pub usages: Usages,
    pub beyond_end: Vec<BeyondEnd>,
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

impl Row<'_> {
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

    pub fn topics(&self) -> Topics<'_> {
        let image = self.censuses().map(|(.., it)| &it.image).max_by_key(|it| it.version);
        let mut by_id = HashMap::new();
        for (image, topic) in
            image.into_iter().flat_map(|it| it.topics().map(move |topic| (it, topic)))
        {
            let row = |number| Row {
                topic,
                number,
                state: State::Unknown,
                figures: &Figures::NONE,
                transaction: None,
                transactional_id: None,
            };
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
