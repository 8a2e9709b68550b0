//! The assignors, with which a group's leader distributes partitions. They do no I/O.
//!
//! `range` (Kafka's `RangeAssignor`) gives every member consecutive partitions of each topic. The
//! first members get one more if the partitions don't divide evenly. `roundrobin`
//! (`RoundRobinAssignor`) deals all partitions to the members in turn. With `cooperative-sticky`
//! (KIP-429) members keep their partitions as far as the balance allows, and a partition that moves
//! is assigned only in the round after its owner has released it.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::TopicPartition;
use crate::sorting::DynSort;

/// A strategy for assigning partitions to members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// Neighbouring partitions of each topic.
    Range,
    /// All partitions are dealt to the members in turn.
    RoundRobin,
    /// As few partitions as possible move, and the others are read without a pause.
    CooperativeSticky,
}

impl Assignor {
    /// Kafka's name of it, as members announce it.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Range => "range",
            Assignor::RoundRobin => "roundrobin",
            Assignor::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Whether members keep their partitions while the group is rebalanced.
    pub fn is_cooperative(self) -> bool {
        self == Assignor::CooperativeSticky
    }
}

/// A member, as the leader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscriber {
    /// The id that the coordinator gave it.
    pub id: String,
    /// The instance id of a static member. Static members sort first, so that they keep their
    /// place.
    pub instance: Option<String>,
    /// The topics that it wants.
    pub topics: Vec<String>,
    /// The partitions that the member owns in [`Subscriber::generation`].
    pub owned: Vec<TopicPartition>,
    /// The generation that `owned` is of; -1 when it doesn't say.
    pub generation: i32,
}

/// The partitions of each member, by member id. Every member has an entry.
pub type Assignment = BTreeMap<String, Vec<TopicPartition>>;

/// Shares out all partitions of the subscribed topics; a topic without a count has none.
pub fn assign(
    assignor: Assignor,
    subscribers: &[Subscriber],
    counts: &BTreeMap<String, i32>,
) -> Assignment {
    let mut subscribers: Vec<&Subscriber> = subscribers.iter().collect();
    // Kafka orders static members first, by instance id, and then the others by member id.
    subscribers.dyn_sort_by_key(|subscriber| {
        (subscriber.instance.is_none(), subscriber.instance.clone(), subscriber.id.clone())
    });
    match assignor {
        Assignor::Range => range(&subscribers, counts),
        Assignor::RoundRobin => round_robin(&subscribers, counts),
        Assignor::CooperativeSticky => cooperative(&subscribers, counts),
    }
}

fn empty_assignment(subscribers: &[&Subscriber]) -> Assignment {
    subscribers.iter().map(|subscriber| (subscriber.id.clone(), Vec::new())).collect()
}

fn give(assignment: &mut Assignment, member: &str, partition: TopicPartition) {
    assignment.get_mut(member).expect("every member has a place").push(partition);
}

/// All partitions of the subscribed topics.
fn subscribed_partitions(
    subscribers: &[&Subscriber],
    counts: &BTreeMap<String, i32>,
) -> Vec<TopicPartition> {
    let topics: BTreeSet<&String> =
        subscribers.iter().flat_map(|subscriber| &subscriber.topics).collect();
    let all = topics.into_iter().flat_map(|topic| {
        let count = counts.get(topic).copied().unwrap_or(0);
        (0..count).map(move |partition| TopicPartition::new(topic, partition))
    });
    all.collect()
}

fn range(subscribers: &[&Subscriber], counts: &BTreeMap<String, i32>) -> Assignment {
    let mut assignment = empty_assignment(subscribers);
    let topics: BTreeSet<&String> =
        subscribers.iter().flat_map(|subscriber| &subscriber.topics).collect();
    for topic in topics {
        let readers: Vec<_> =
            subscribers.iter().filter(|subscriber| subscriber.topics.contains(topic)).collect();
        let count = counts.get(topic).copied().unwrap_or(0);
        let members = i32::try_from(readers.len()).unwrap_or(i32::MAX);
        let each = count / members;
        let remainder = count % members;
        let mut next = 0;
        for (index, reader) in (0..).zip(readers) {
            let share = each + i32::from(index < remainder);
            for partition in next..next + share {
                give(&mut assignment, &reader.id, TopicPartition::new(topic, partition));
            }
            next += share;
        }
    }
    assignment
}

fn round_robin(subscribers: &[&Subscriber], counts: &BTreeMap<String, i32>) -> Assignment {
    let mut assignment = empty_assignment(subscribers);
    let mut turn = 0;
    for partition in subscribed_partitions(subscribers, counts) {
        // The topic has a subscriber, so the search ends.
        while !subscribers[turn % subscribers.len()].topics.contains(&partition.topic) {
            turn += 1;
        }
        give(&mut assignment, &subscribers[turn % subscribers.len()].id, partition);
        turn += 1;
    }
    assignment
}

fn cooperative(subscribers: &[&Subscriber], counts: &BTreeMap<String, i32>) -> Assignment {
    let owners = owners(subscribers, counts);
    let mut assignment = empty_assignment(subscribers);
    let all = subscribed_partitions(subscribers, counts);
    for (partition, owner) in &owners {
        give(&mut assignment, owner, partition.clone());
    }
    for partition in all.iter().filter(|partition| !owners.contains_key(partition)) {
        let readers =
            subscribers.iter().filter(|subscriber| subscriber.topics.contains(&partition.topic));
        let least = readers.min_by_key(|subscriber| assignment[&subscriber.id].len());
        let least = least.expect("somebody wants it");
        give(&mut assignment, &least.id, partition.clone());
    }
    even_out(subscribers, &mut assignment);
    // A partition that moves stays unassigned until its owner has released it.
    for (member, partitions) in &mut assignment {
        partitions.retain(|partition| owners.get(partition).is_none_or(|owner| owner == member));
        partitions.dyn_sort();
    }
    assignment
}

/// The current owner of each partition, among the members that still subscribe to its topic. If
/// several members claim a partition, the newest generation wins. After a tie it has no owner.
fn owners(
    subscribers: &[&Subscriber],
    counts: &BTreeMap<String, i32>,
) -> BTreeMap<TopicPartition, String> {
    let mut claims: BTreeMap<&TopicPartition, Vec<&Subscriber>> = BTreeMap::new();
    for subscriber in subscribers {
        for partition in &subscriber.owned {
            let count = counts.get(&partition.topic).copied().unwrap_or(0);
            if subscriber.topics.contains(&partition.topic) && partition.partition < count {
                claims.entry(partition).or_default().push(subscriber);
            }
        }
    }
    let newest = |claims: Vec<&Subscriber>| {
        let generation = claims.iter().map(|subscriber| subscriber.generation).max()?;
        let mut newest =
            claims.into_iter().filter(|subscriber| subscriber.generation == generation);
        let first = newest.next()?;
        newest.next().is_none().then(|| first.id.clone())
    };
    let owners = claims.into_iter();
    owners.filter_map(|(partition, claims)| Some((partition.clone(), newest(claims)?))).collect()
}

/// Moves partitions from the most loaded to the least loaded members, until no move improves the
/// balance. Each move lowers the sum of the squared loads, so the loop ends.
fn even_out(subscribers: &[&Subscriber], assignment: &mut Assignment) {
    while let Some(Move { from, index, to }) = next_move(subscribers, assignment) {
        let moved = assignment.get_mut(&from).expect("a member").remove(index);
        give(assignment, &to, moved);
    }
}

/// The move of a partition between two members, which are named by their ids.
struct Move {
    from: String,
    /// The partition's index in the list of the member `from`.
    index: usize,
    to: String,
}

/// Finds a partition that can move to a subscriber of its topic with at least two partitions fewer.
fn next_move(subscribers: &[&Subscriber], assignment: &Assignment) -> Option<Move> {
    let load = |subscriber: &Subscriber| assignment[&subscriber.id].len();
    let mut by_load: Vec<&&Subscriber> = subscribers.iter().collect();
    by_load.dyn_sort_by_key(|subscriber| load(subscriber));
    for from in by_load.iter().rev() {
        for to in by_load.iter().take_while(|to| load(to) + 1 < load(from)) {
            let place = assignment[&from.id]
                .iter()
                .rposition(|partition| to.topics.contains(&partition.topic));
            if let Some(index) = place {
                return Some(Move { from: from.id.clone(), index, to: to.id.clone() });
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, topics: &[&str], owned: &[(&str, i32)]) -> Subscriber {
        Subscriber {
            id: id.to_owned(),
            instance: None,
            topics: topics.iter().map(|&topic| topic.to_owned()).collect(),
            owned: owned.iter().map(|(topic, at)| TopicPartition::new(topic, *at)).collect(),
            generation: 1,
        }
    }

    fn counts(counts: &[(&str, i32)]) -> BTreeMap<String, i32> {
        counts.iter().map(|(topic, count)| ((*topic).to_owned(), *count)).collect()
    }

    /// `a: t0 t1; b: t2`
    fn shown(assignment: &Assignment) -> String {
        let member = |(id, partitions): (&String, &Vec<TopicPartition>)| {
            let partitions: Vec<_> =
                partitions.iter().map(|at| format!(" {}{}", at.topic, at.partition)).collect();
            format!("{id}:{}", partitions.concat())
        };
        assignment.iter().map(member).collect::<Vec<_>>().join("; ")
    }

    fn check(assignor: Assignor, members: &[Subscriber], topics: &[(&str, i32)], expected: &str) {
        assert_eq!(shown(&assign(assignor, members, &counts(topics))), expected);
    }

    #[test]
    fn ranges_are_those_of_kafkas_documentation() {
        let two = [member("a", &["t", "u"], &[]), member("b", &["t", "u"], &[])];
        check(Assignor::Range, &two, &[("t", 3), ("u", 3)], "a: t0 t1 u0 u1; b: t2 u2");
        let apart = [member("a", &["t"], &[]), member("b", &["u"], &[])];
        check(Assignor::Range, &apart, &[("t", 2), ("u", 1)], "a: t0 t1; b: u0");
        check(Assignor::Range, &apart, &[("t", 1)], "a: t0; b:");
    }

    #[test]
    fn members_with_a_name_come_first() {
        let named = Subscriber { instance: Some("z".to_owned()), ..member("b", &["t"], &[]) };
        let members = [member("a", &["t"], &[]), named];
        check(Assignor::Range, &members, &[("t", 3)], "a: t2; b: t0 t1");
    }

    #[test]
    fn round_robin_deals_to_those_who_want_it() {
        let two = [member("a", &["t", "u"], &[]), member("b", &["t", "u"], &[])];
        check(Assignor::RoundRobin, &two, &[("t", 3), ("u", 3)], "a: t0 t2 u1; b: t1 u0 u2");
        let three =
            [member("a", &["t"], &[]), member("b", &["t", "u"], &[]), member("c", &["t"], &[])];
        check(Assignor::RoundRobin, &three, &[("t", 2), ("u", 2)], "a: t0; b: t1 u0 u1; c:");
    }

    #[test]
    fn a_newcomer_gets_nothing_before_the_owner_lets_go() {
        let owned = [("t", 0), ("t", 1), ("t", 2), ("t", 3)];
        let both = [member("a", &["t"], &owned), member("b", &["t"], &[])];
        check(Assignor::CooperativeSticky, &both, &[("t", 4)], "a: t0 t1; b:");
        let both = [member("a", &["t"], &owned[..2]), member("b", &["t"], &[])];
        check(Assignor::CooperativeSticky, &both, &[("t", 4)], "a: t0 t1; b: t2 t3");
    }

    #[test]
    fn nobody_moves_without_need() {
        let held = [member("a", &["t"], &[("t", 3), ("t", 1)]), member("b", &["t"], &[("t", 0)])];
        check(Assignor::CooperativeSticky, &held, &[("t", 4)], "a: t1 t3; b: t0 t2");
        // The third has left; what it had goes where there is least.
        let left = [member("a", &["t"], &[("t", 0)]), member("b", &["t"], &[("t", 1), ("t", 4)])];
        check(Assignor::CooperativeSticky, &left, &[("t", 5)], "a: t0 t2 t3; b: t1 t4");
    }

    #[test]
    fn of_two_claims_the_newer_one_counts() {
        let old = Subscriber { generation: 0, ..member("a", &["t"], &[("t", 0), ("t", 1)]) };
        let members = [old, member("b", &["t"], &[("t", 0)])];
        check(Assignor::CooperativeSticky, &members, &[("t", 2)], "a: t1; b: t0");
        let same = [member("a", &["t"], &[("t", 0)]), member("b", &["t"], &[("t", 0)])];
        check(Assignor::CooperativeSticky, &same, &[("t", 2)], "a: t0; b: t1");
    }

    #[test]
    fn unequal_wishes_are_evened_out_too() {
        let owned = [("t", 0), ("t", 1), ("t", 2)];
        let members = [member("a", &["t"], &owned), member("b", &["t", "u"], &[("u", 0)])];
        check(Assignor::CooperativeSticky, &members, &[("t", 3), ("u", 1)], "a: t0 t1; b: u0");
        // Partitions that are gone are nobody's.
        check(Assignor::CooperativeSticky, &members, &[("t", 1), ("u", 1)], "a: t0; b: u0");
    }

    #[test]
    fn every_partition_goes_to_exactly_one_who_wants_it() {
        for members in 1..6_i32 {
            for count in 0..9 {
                let each = |index: i32| member(&format!("m{index}"), &["t"], &[]);
                let subscribers: Vec<_> = (0..members).map(each).collect();
                for assignor in [Assignor::Range, Assignor::RoundRobin, Assignor::CooperativeSticky]
                {
                    let given = assign(assignor, &subscribers, &counts(&[("t", count)]));
                    let mut all: Vec<_> = given.values().flatten().collect();
                    all.sort();
                    all.dedup();
                    assert_eq!(all.len(), given.values().map(Vec::len).sum::<usize>());
                    assert_eq!(i32::try_from(all.len()), Ok(count), "{assignor:?}");
                    let sizes: Vec<_> = given.values().map(Vec::len).collect();
                    let min = sizes.iter().min().expect("a member");
                    let max = sizes.iter().max().expect("a member");
                    assert!(max - min <= 1, "{assignor:?}: {sizes:?}");
                }
            }
        }
    }
}
