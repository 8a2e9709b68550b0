//! When a broker registers anew to take a faulty replica out of the eligible leader replicas.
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
    /// The replica here stops blocking the election of the last leader.
    Unblocks,
    /// The replica here may be the most complete one, and would not be elected.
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

/// The effect on a partition whose replica on `broker` has this health.
pub fn effect(
    election: Election<'_>,
    broker: BrokerId,
    health: Health,
    peer: impl Fn(BrokerId) -> Peer,
) -> Effect {
    let Election { leader, isr, elr, last_known_elr, .. } = election;
    let is_awaited = leader.is_none() && isr.is_empty() && elr.contains(&broker);
    if health == Health::Sound {
        // The controller would prefer the ELR, whose members may be down for good.
        let would_yield = isr == [broker] && !elr.is_empty();
        return if is_awaited || would_yield { Effect::Endangers } else { Effect::Harmless };
    }
    let is_last_leader_back =
        matches!(*last_known_elr, [last] if last != broker && peer(last) == Peer::Online);
    let are_all_lost = elr.iter().all(|it| *it == broker || peer(*it) == Peer::Lost);
    if is_awaited && is_last_leader_back && are_all_lost {
        Effect::Unblocks
    } else {
        Effect::Harmless
    }
}
