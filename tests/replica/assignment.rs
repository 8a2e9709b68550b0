//! Giving replicas up and taking them back, against a model of the controller.

use uringlog::replica::assignment::{
    Assignments, Directory, Health, Leader, PARTITIONS_PER_REQUEST_MAX, Replica,
};
use uringlog::units::{PartitionId, TopicId};

use crate::random::Random;

pub fn replica(number: u32, leader: Leader, directory: Option<Directory>) -> Replica {
    let id = (TopicId([1; 16]), PartitionId(number));
    Replica {
        id,
        partition_epoch: 0,
        leader,
        directory,
        is_in_isr: false,
        is_in_elr: false,
        has_other_in_isr: true,
        is_next_leader: false,
        health: Health::Sound,
    }
}

pub fn failed(number: u32, leader: Leader, directory: Directory) -> Replica {
    Replica { health: Health::Failed, ..replica(number, leader, Some(directory)) }
}

/// The controller's partitions, and the broker's image of them, which lags.
struct World {
    random: Random,
    now: u64,
    partitions: Vec<Replica>,
    image: Vec<Replica>,
    assignments: Assignments,
}

impl World {
    fn disturb(&mut self) {
        let number = self.random.size_below(self.partitions.len());
        let partition = &mut self.partitions[number];
        match self.random.of(&[Some(Leader::This), Some(Leader::Other), Some(Leader::None), None]) {
            Some(Leader::This) if partition.directory != Some(Directory::Own) => {}
            Some(leader) => {
                partition.leader = leader;
                partition.is_next_leader = leader == Leader::None && self.random.one_in(2);
                partition.partition_epoch += 1;
            }
            None => {
                let all = [Health::Sound, Health::Sound, Health::Failed, Health::Refilling];
                partition.health = self.random.of(&all);
                self.image[number].health = partition.health;
            }
        }
    }

    fn step(&mut self) {
        self.now += 100;
        if self.random.one_in(3) {
            self.image.clone_from(&self.partitions);
        }
        self.assignments.follow(self.image.iter().copied());
        let request = self.assignments.request(self.now);
        assert_eq!(
            request.is_empty(),
            self.assignments.due_ms().is_none_or(|due_ms| self.now < due_ms)
        );
        if request.is_empty() {
            return;
        }
        // A request may fail before or after its effect, and a partition may be refused.
        for (id, directory) in &request {
            let partition = self
                .partitions
                .iter_mut()
                .find(|partition| partition.id == *id)
                .expect("it exists");
            if self.random.one_in(4) {
                continue;
            }
            // As Kafka's controller, it elects by the directory before the assignment.
            if partition.is_next_leader && partition.directory == Some(Directory::Own) {
                partition.leader = Leader::This;
                partition.is_next_leader = false;
            }
            partition.directory = Some(*directory);
            partition.partition_epoch += 1;
            if (*directory, partition.leader) == (Directory::Lost, Leader::This) {
                partition.leader = self.random.of(&[Leader::Other, Leader::None]);
                partition.is_next_leader = partition.leader == Leader::None;
            }
        }
        match self.random.one_in(4) {
            true => self.assignments.back_off(self.now),
            false => self.assignments.complete(&request, self.now),
        }
    }
}

#[test]
fn in_the_end_every_sound_replica_is_back_and_no_other_leads() {
    for seed in 0..100 {
        let partitions = Vec::from_iter((0..6).map(|number| replica(number, Leader::Other, None)));
        let random = Random::new(seed);
        let image = partitions.clone();
        let assignments = Assignments::default();
        let mut world = World { random, now: 0, partitions, image, assignments };
        for _ in 0..100 {
            world.disturb();
            world.step();
        }
        (0..500).for_each(|_| world.step());
        for partition in &world.partitions {
            let is_right = match partition.health {
                Health::Sound => {
                    partition.directory == Some(Directory::Own) && !partition.is_next_leader
                }
                Health::Failed | Health::Refilling => {
                    partition.directory == Some(Directory::Lost) && partition.leader != Leader::This
                }
            };
            assert!(is_right, "seed {seed}: {partition:?}");
        }
        assert_eq!(world.assignments.due_ms(), None, "seed {seed}");
    }
}

#[test]
fn an_offline_replica_stays_in_the_isr_only_while_it_follows() {
    let back = Replica { is_in_isr: true, ..failed(0, Leader::Other, Directory::Lost) };
    assert_eq!(back.wanted(), Some(Directory::Lost));
    let refilling = Replica { health: Health::Refilling, ..back };
    assert_eq!(refilling.wanted(), None);
    assert_eq!(Replica { leader: Leader::None, ..refilling }.wanted(), Some(Directory::Lost));
}

#[test]
fn a_replica_is_cut_only_when_nobody_counts_on_it() {
    let out = failed(0, Leader::Other, Directory::Lost);
    assert!(out.may_be_cut());
    assert!(!Replica { is_in_isr: true, ..out }.may_be_cut());
    assert!(!Replica { leader: Leader::None, ..out }.may_be_cut());
    assert!(!Replica { directory: Some(Directory::Own), ..out }.may_be_cut());
}

#[test]
fn a_replica_that_was_cut_is_no_candidate_until_it_has_its_records_again() {
    let cut = Replica { health: Health::Refilling, ..failed(0, Leader::Other, Directory::Lost) };
    assert_eq!([None, Some(1), Some(0)].map(|lag| cut.is_refilled(lag)), [false, false, true]);
    assert!(!Replica { is_in_isr: true, ..cut }.is_refilled(None));
    assert!(!Replica { is_in_elr: true, ..cut }.is_refilled(Some(0)));
    let leaderless = Replica { leader: Leader::None, ..cut };
    assert!(leaderless.is_refilled(None));
    assert!(!Replica { is_in_elr: true, ..leaderless }.is_refilled(None));
    assert!(!Replica { is_in_isr: true, ..leaderless }.is_refilled(None));
}

#[test]
fn a_full_disk_costs_a_partition_its_leader_only_if_there_is_another() {
    let leader = replica(0, Leader::This, Some(Directory::Own));
    assert!(leader.is_dispensable());
    assert!(!Replica { has_other_in_isr: false, ..leader }.is_dispensable());
    assert!(!Replica { leader: Leader::None, ..leader }.is_dispensable());
}

#[test]
fn requests_have_a_limit_give_up_first_and_settle() {
    let mut assignments = Assignments::default();
    let others = (0..3000).map(|number| replica(number, Leader::Other, None));
    let elected = failed(3000, Leader::This, Directory::Own);
    assignments.follow(others.chain([elected]));
    let first = assignments.request(0);
    assert_eq!(
        (first.len(), first[0]),
        (PARTITIONS_PER_REQUEST_MAX, (elected.id, Directory::Lost))
    );
    assignments.complete(&first, 0);
    assert!(!assignments.is_settled());
    let second = assignments.request(0);
    assert_eq!(first.len() + second.len(), 3001);
    assignments.complete(&second, 0);
    assert!(assignments.is_settled());
    assert_eq!(assignments.due_ms(), Some(2000));
}

#[test]
fn the_pause_after_failures_grows_to_a_limit() {
    let mut assignments = Assignments::default();
    assignments.follow([failed(0, Leader::This, Directory::Own)]);
    let pauses = [(); 7].map(|()| {
        assignments.back_off(0);
        assignments.due_ms().expect("it is still wanted")
    });
    assert_eq!(pauses, [100, 200, 400, 800, 1600, 2000, 2000]);
}
