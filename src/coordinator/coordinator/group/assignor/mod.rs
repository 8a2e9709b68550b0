//! Who is to have what: the assignors of the consumer protocol. Each takes what the members
//! subscribe to and what they had, and gives every partition of every topic with a subscriber to
//! one of them.

mod mixed;
mod range;
mod uniform;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::coordinator::group::consumer::Partitions;
use crate::units::TopicId;

/// An assignor of Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// As many partitions for everybody, and as few moves as that allows.
    Uniform,
    /// Gives each member a range of each topic, so that partitions of one number come together.
    Range,
}

impl Assignor {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The one with that name.
    pub fn named(name: &str) -> Option<Assignor> {
        [Assignor::Uniform, Assignor::Range].into_iter().find(|it| it.name() == name)
    }
}

/// A member, as assignors see it.
#[derive(Clone, Debug)]
pub struct Subscriber<'a> {
    pub id: &'a str,
    pub instance: Option<&'a str>,
    pub topics: BTreeSet<TopicId>,
    /// What it was to have until now.
    pub has: Option<&'a Partitions>,
}

/// The members of a group, sorted by id.
#[derive(Clone, Debug)]
pub struct Subscribers<'a> {
    pub members: Vec<Subscriber<'a>>,
    /// How many partitions each topic has that somebody subscribes to.
    pub partitions: BTreeMap<TopicId, u32>,
    /// Whether all subscribe to the same.
    pub are_same: bool,
}

/// What each member is to have, in their order.
pub fn assign(assignor: Assignor, subscribers: &Subscribers<'_>) -> Vec<Partitions> {
    let had = possible(subscribers);
    let members = subscribers.members.iter().zip(&had);
    let members = members.map(|(it, has)| Subscriber { has: has.as_ref(), ..it.clone() }).collect();
    let partitions = subscribers.partitions.clone();
    let are_same = subscribers.are_same;
    let subscribers = &Subscribers { members, partitions, are_same };
    match assignor {
        Assignor::Range => range::assign(subscribers),
        Assignor::Uniform if subscribers.are_same => uniform::assign(subscribers),
        Assignor::Uniform => mixed::assign(subscribers),
    }
}

/// What each member had, without partitions that don't exist or that one before it has: in a group
/// that was classic, a client has chosen them.
fn possible(subscribers: &Subscribers<'_>) -> Vec<Option<Partitions>> {
    let mut taken = BTreeSet::new();
    let mut keep = |member: &Subscriber<'_>| {
        let mut has = member.has?.clone();
        has.retain(|topic, numbers| {
            let count = subscribers.partitions.get(topic).filter(|_| member.topics.contains(topic));
            let exists = |number: i32| u32::try_from(number).is_ok_and(|it| Some(&it) < count);
            numbers.retain(|number| exists(*number) && taken.insert((*topic, *number)));
            !numbers.is_empty()
        });
        Some(has)
    };
    subscribers.members.iter().map(&mut keep).collect()
}

/// The numbers of a topic's partitions.
fn numbers(count: u32) -> impl Iterator<Item = i32> {
    (0..count).map(|number| i32::try_from(number).expect("partition numbers fit 31 bits"))
}
