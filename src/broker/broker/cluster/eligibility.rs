//! Has the node register anew when [`crate::replica::eligibility`] calls for it.

use std::collections::BTreeMap;

use crate::broker::cluster::agent::Agent;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::registration::Registration;
use crate::format::properties::DirectoryId;
use crate::logger;
use crate::replica::assignment::{Health, ReplicaId};
use crate::replica::eligibility::{Effect, Peer, effect};
use crate::units::BrokerId;

/// Logs each decision once.
#[derive(Default)]
pub(super) struct Eligibility {
    /// The names of a blocked partition, and of one that postpones the registration.
    logged: Option<(String, Option<String>)>,
}

impl Eligibility {
    /// Takes a new image, or the same one after a replica has failed or healed.
    pub fn follow(&mut self, agent: &Agent, image: &Image, failed: &BTreeMap<ReplicaId, Health>) {
        let node = agent.registration.broker;
        let own = image.broker(node).filter(|it| it.epoch == agent.membership.broker_epoch());
        // The session has to end before the registration, so being fenced changes no decision.
        if own.is_some_and(|it| it.is_fenced) {
            return;
        }
        let first = |wanted| first_with(wanted, image, node, failed);
        let blocked = own.filter(|_| !failed.is_empty()).and_then(|_| first(Effect::Unblocks));
        let found = blocked.map(|it| (it, first(Effect::Endangers)));
        agent.update(|it| it.lifecycle.want_new_registration(matches!(found, Some((_, None)))));
        match found.as_ref().filter(|_| found != self.logged) {
            None => {}
            Some((blocked, None)) => logger::warn!(
                "the faulty replica of {blocked} keeps its last leader from being elected, so this \
                 broker lets its session end and registers anew; its leaderships move then"
            ),
            Some((blocked, Some(endangered))) => logger::warn!(
                "the faulty replica of {blocked} keeps its last leader from being elected; this \
                 broker registers anew to end that once {endangered} has another replica in sync. \
                 Start that partition's other brokers if they are down"
            ),
        }
        self.logged = found;
    }
}

/// The name of the first partition on which a new registration has this effect.
fn first_with(
    wanted: Effect,
    image: &Image,
    node: BrokerId,
    failed: &BTreeMap<ReplicaId, Health>,
) -> Option<String> {
    image.topics().find_map(|topic| {
        let number = topic.partitions().find(|number| {
            let health = failed.get(&(topic.id, *number)).copied().unwrap_or(Health::Sound);
            topic.registration(*number).is_some_and(|it| {
                effect(it.election(), node, health, |id| peer(image, it, id)) == wanted
            })
        })?;
        Some(format!("{}-{number}", topic.name))
    })
}

fn peer(image: &Image, registration: &Registration, id: BrokerId) -> Peer {
    let is_active = image.broker(id).is_some_and(|it| !it.is_fenced && !it.is_shutting_down);
    match registration.directory_of(id) {
        Some(DirectoryId::LOST) => Peer::Lost,
        Some(_) if is_active => Peer::Online,
        Some(_) | None => Peer::Down,
    }
}
