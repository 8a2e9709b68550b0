//! Makes the node register anew when [`crate::replica::eligibility`] calls for it: a faulty replica
//! here can keep the controller from electing its partition's last leader.

use std::collections::BTreeMap;

use crate::broker::cluster::agent::Agent;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::registration::Registration;
use crate::format::properties::DirectoryId;
use crate::logger;
use crate::replica::assignment::{Health, ReplicaId};
use crate::replica::eligibility::{Effect, Peer, effect};
use crate::units::BrokerId;

/// Decides on a new registration, and logs each decision once.
#[derive(Default)]
pub(super) struct Eligibility {
    logged: Option<Blockage>,
}

/// A reason to register anew.
#[derive(PartialEq, Eq)]
struct Blockage {
    /// The name of a partition whose election a new registration would unblock.
    blocked: String,
    /// The name of a partition that a new registration would endanger, so that it has to wait.
    endangered: Option<String>,
}

impl Eligibility {
    /// Decides again whether to register anew. Call this with a new image, or with the same image
    /// after a replica has failed or healed.
    pub fn follow(&mut self, agent: &Agent, image: &Image, failed: &BTreeMap<ReplicaId, Health>) {
        let node = agent.registration.broker;
        let registration =
            image.broker(node).filter(|broker| broker.epoch == agent.membership.broker_epoch());
        // The session has to end before the new registration, so the node is fenced in between.
        // Being fenced must not change the decision.
        if registration.is_some_and(|broker| broker.is_fenced) {
            return;
        }

        let mut blockage = None;
        if registration.is_some()
            && !failed.is_empty()
            && let Some(blocked) = first_with(Effect::Unblocks, image, node, failed)
        {
            let endangered = first_with(Effect::Endangers, image, node, failed);
            blockage = Some(Blockage { blocked, endangered });
        }
        let should_register = matches!(blockage, Some(Blockage { endangered: None, .. }));
        agent.update(|state| state.lifecycle.want_new_registration(should_register));

        if blockage != self.logged
            && let Some(blockage) = &blockage
        {
            log_blockage(blockage);
        }
        self.logged = blockage;
    }
}

/// The name of the first partition on which a new registration has this effect.
fn first_with(
    wanted_effect: Effect,
    image: &Image,
    node: BrokerId,
    failed: &BTreeMap<ReplicaId, Health>,
) -> Option<String> {
    for topic in image.topics() {
        for number in topic.partitions() {
            let Some(registration) = topic.registration(number) else { continue };
            let health = failed.get(&(topic.id, number)).copied().unwrap_or(Health::Sound);
            let peer_of = |id| peer(image, registration, id);
            if effect(registration.election(), node, health, peer_of) == wanted_effect {
                return Some(format!("{}-{number}", topic.name));
            }
        }
    }
    None
}

fn log_blockage(Blockage { blocked, endangered }: &Blockage) {
    match endangered {
        None => logger::warn!(
            "the faulty replica of {blocked} keeps its last leader from being elected, so this \
             broker lets its session end and registers anew; its leaderships move then"
        ),
        Some(endangered) => logger::warn!(
            "the faulty replica of {blocked} keeps its last leader from being elected; this \
             broker registers anew to end that once {endangered} has another replica in sync. \
             Start that partition's other brokers if they are down"
        ),
    }
}

/// The state of another broker's replica of a partition.
fn peer(image: &Image, registration: &Registration, id: BrokerId) -> Peer {
    let is_active =
        image.broker(id).is_some_and(|broker| !broker.is_fenced && !broker.is_shutting_down);
    match registration.directory_of(id) {
        Some(DirectoryId::LOST) => Peer::Lost,
        Some(_) if is_active => Peer::Online,
        Some(_) | None => Peer::Down,
    }
}
