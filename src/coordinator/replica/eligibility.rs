//! Decides when a broker registers anew to take a faulty replica out of the eligible leader
//! replicas (ELR).
//!
//! The controller elects a partition's last leader after a crash only if the ELR is empty. A
//! faulty replica stays in the ELR until it has caught up, for which it needs a leader. The only
//! other way out is a registration that claims no clean stop, and that takes all replicas of the
//! broker out of their ISRs and ELRs.

use super::assignment::{Election, Health};
use crate::units::BrokerId;

/// The effect of such a registration on one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// This broker's replica stops blocking the election of the last leader.
    Unblocks,
    /// This broker's replica may be the most complete one, and would no longer be elected.
    Endangers,
    /// At most, the partition has an election, and the replica rejoins the ISR.
    Harmless,
}

/// The state of another broker's replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Peer {
    /// The controller may elect it.
    Online,
    /// Its broker is fenced or shutting down.
    Down,
    /// It is assigned to the directory LOST.
    Lost,
}

/// Returns the effect of a new registration on a partition whose replica on `broker` has this
/// health.
pub fn effect(
    election: Election<'_>,
    broker: BrokerId,
    health: Health,
    peer: impl Fn(BrokerId) -> Peer,
) -> Effect {
    let Election { leader, isr, elr, last_known_elr, .. } = election;
    // The partition has no leader, and waits for a member of the ELR such as this replica.
    let is_awaited = leader.is_none() && isr.is_empty() && elr.contains(&broker);

    if health == Health::Sound {
        // If this replica left the ISR, the controller would prefer the ELR, whose members may be
        // down for good.
        let would_yield_to_elr = isr == [broker] && !elr.is_empty();
        return if is_awaited || would_yield_to_elr { Effect::Endangers } else { Effect::Harmless };
    }

    let is_last_leader_back = match *last_known_elr {
        [last_leader] => last_leader != broker && peer(last_leader) == Peer::Online,
        _ => false,
    };
    let are_others_lost = elr.iter().all(|member| *member == broker || peer(*member) == Peer::Lost);
    if is_awaited && is_last_leader_back && are_others_lost {
        Effect::Unblocks
    } else {
        Effect::Harmless
    }
}
