//! The topics that forwarded records come from and go to, by which a server notices that records
//! which it has forwarded [come back](crate::wire::circle).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::units::TopicId;

/// The most sources that are noted for one topic, and for all together. Clients choose them.
const SOURCES_MAX: usize = 1024;
const ALL_SOURCES_MAX: usize = 32 * SOURCES_MAX;

/// The routes of this server's forwarded topics.
#[derive(Debug, Default)]
pub struct Circles(Mutex<Routes>);

#[derive(Debug, Default)]
struct Routes {
    /// The other servers' topics that the records of each local topic have passed through.
    sources: BTreeMap<TopicId, BTreeSet<TopicId>>,
    source_count: usize,
    /// The hub's topics that get records. It is `None` until the forwarder has read its positions.
    destinations: Option<BTreeSet<TopicId>>,
}

/// The origin of records that are offered to a server, as far as the server knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Provenance {
    /// They have not been here.
    Elsewhere,
    /// This server has forwarded them to the topic with this id.
    Here(TopicId),
    /// The forwarder has yet to say where it sends.
    Unknown,
}

impl Circles {
    /// Judges records that have passed through these topics.
    pub fn provenance(&self, path: &[TopicId]) -> Provenance {
        let routes = self.lock();
        let Some(destinations) = &routes.destinations else { return Provenance::Unknown };
        let known = path.iter().find(|id| destinations.contains(id));
        known.map_or(Provenance::Elsewhere, |id| Provenance::Here(*id))
    }

    /// Notes that a local topic gets records which have passed through these topics.
    pub fn add_sources(&self, topic: TopicId, path: &[TopicId]) {
        let Routes { sources, source_count, .. } = &mut *self.lock();
        let sources = sources.entry(topic).or_default();
        for id in path {
            if sources.len() < SOURCES_MAX && *source_count < ALL_SOURCES_MAX {
                *source_count += usize::from(sources.insert(*id));
            }
        }
    }

    /// The topics that the records of a local topic have passed through, ending with itself.
    pub fn path(&self, topic: TopicId) -> Vec<TopicId> {
        let routes = self.lock();
        routes.sources.get(&topic).into_iter().flatten().copied().chain([topic]).collect()
    }

    /// The length of [`Circles::path`], which only grows.
    pub fn path_length(&self, topic: TopicId) -> usize {
        1 + self.lock().sources.get(&topic).map_or(0, BTreeSet::len)
    }

    /// Replaces the hub's topics that get records.
    pub fn set_destinations(&self, destinations: BTreeSet<TopicId>) {
        self.lock().destinations = Some(destinations);
    }

    /// Adds a topic of the hub, before it gets records.
    pub fn add_destination(&self, topic: TopicId) {
        self.lock().destinations.get_or_insert_default().insert(topic);
    }

    /// Forgets the sources of a local topic that was deleted.
    pub fn forget(&self, topic: TopicId) {
        let mut routes = self.lock();
        routes.source_count -= routes.sources.remove(&topic).map_or(0, |sources| sources.len());
    }

    fn lock(&self) -> MutexGuard<'_, Routes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
