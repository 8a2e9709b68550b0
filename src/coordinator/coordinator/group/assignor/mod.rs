//! The assignors of the consumer protocol.
//!
//! An assignor takes the members' subscriptions and their previous partitions. It gives every
//! partition of every subscribed topic to exactly one of that topic's subscribers.

mod mixed;
mod range;
mod uniform;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::coordinator::group::consumer::Partitions;
use crate::units::TopicId;

/// One of Kafka's server-side assignors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// Gives all members about equally many partitions, and moves as few as that allows.
    Uniform,
    /// Gives each member a range of each topic, so that partitions of one number come together.
    Range,
}

impl Assignor {
    /// Kafka's name for the assignor.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The assignor with this name.
    pub fn named(name: &str) -> Option<Assignor> {
        [Assignor::Uniform, Assignor::Range].into_iter().find(|assignor| assignor.name() == name)
    }
}

/// A member, as assignors see it.
#[derive(Clone, Debug)]
pub struct Subscriber<'a> {
    pub id: &'a str,
    /// The instance id of a static member.
    pub instance: Option<&'a str>,
    /// The topics that the member subscribes to.
    pub topics: BTreeSet<TopicId>,
    /// The partitions that the previous assignment gave to the member.
    pub previous: Option<&'a Partitions>,
}

/// A group, as assignors see it.
#[derive(Clone, Debug)]
pub struct Subscribers<'a> {
    /// The members, sorted by id.
    pub members: Vec<Subscriber<'a>>,
    /// The number of partitions of each topic that a member subscribes to.
    pub partition_counts: BTreeMap<TopicId, u32>,
    /// Whether all members have the same subscription.
    pub is_homogeneous: bool,
}

/// Returns the partitions of each member, in the order of the members.
pub fn assign(assignor: Assignor, subscribers: &Subscribers<'_>) -> Vec<Partitions> {
    let valid_previous = valid_previous_partitions(subscribers);
    let mut subscribers = subscribers.clone();
    for (member, previous) in subscribers.members.iter_mut().zip(&valid_previous) {
        member.previous = previous.as_ref();
    }

    match assignor {
        Assignor::Range => range::assign(&subscribers),
        Assignor::Uniform if subscribers.is_homogeneous => uniform::assign(&subscribers),
        Assignor::Uniform => mixed::assign(&subscribers),
    }
}

/// The previous partitions of each member, as far as the member can keep them.
///
/// A partition is left out if the member no longer subscribes to its topic, if it does not exist,
/// or if an earlier member has it too. The last two cases arise in a group that was a classic one,
/// where a client has chosen the assignment.
fn valid_previous_partitions(subscribers: &Subscribers<'_>) -> Vec<Option<Partitions>> {
    let mut owned = BTreeSet::new();
    let mut by_member = Vec::with_capacity(subscribers.members.len());
    for member in &subscribers.members {
        let Some(previous) = member.previous else {
            by_member.push(None);
            continue;
        };

        let mut valid = Partitions::new();
        for (&topic, partitions) in previous {
            if !member.topics.contains(&topic) {
                continue;
            }
            let Some(&count) = subscribers.partition_counts.get(&topic) else { continue };
            for &partition in partitions {
                let exists = u32::try_from(partition).is_ok_and(|number| number < count);
                if !exists {
                    continue;
                }
                let is_first_owner = owned.insert((topic, partition));
                if is_first_owner {
                    valid.entry(topic).or_default().insert(partition);
                }
            }
        }
        by_member.push(Some(valid));
    }
    by_member
}

/// The numbers of the partitions of a topic that has `count` of them.
fn partition_numbers(count: u32) -> impl Iterator<Item = i32> {
    (0..count).map(|number| i32::try_from(number).expect("partition numbers fit 31 bits"))
}
