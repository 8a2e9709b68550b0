//! Giving replicas up and taking them back, against a model of the controller.

use uringlog::replica::assignment::{
    Assignments, Directory, Leader, PARTITIONS_PER_REQUEST_MAX, Replica,
};
use uringlog::units::{PartitionId, TopicId};

use crate::random::Random;

fn replica(number: u32, leader: Leader, directory: Option<Directory>) -> Replica {
    let id = (TopicId([1; 16]), PartitionId(number));
    Replica { id, partition_epoch: 0, leader, directory, is_failed: false }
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
                partition.partition_epoch += 1;
            }
            None => {
                partition.is_failed ^= true;
                self.image[number].is_failed ^= true;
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
        assert_eq!(request.is_empty(), self.assignments.due_ms().is_none_or(|it| self.now < it));
        if request.is_empty() {
            return;
        }
        // A request may fail before or after its effect, and a partition may be refused.
        for (id, directory) in &request {
            let partition = self.partitions.iter_mut().find(|it| it.id == *id).expect("it exists");
            if self.random.one_in(4) {
                continue;
            }
            partition.directory = Some(*directory);
            partition.partition_epoch += 1;
            if (*directory, partition.leader) == (Directory::Lost, Leader::This) {
                partition.leader = self.random.of(&[Leader::Other, Leader::None]);
            }
        }
        match self.random.one_in(4) {
            true => self.assignments.back_off(self.now),
            false => self.assignments.complete(&request, self.now),
        }
    }
}

#[test]
fn in_the_end_the_broker_leads_nothing_and_has_every_sound_replica_back() {
    for seed in 0..100 {
        let partitions = Vec::from_iter((0..6).map(|it| replica(it, Leader::Other, None)));
        let (random, image, assignments) =
            (Random::new(seed), partitions.clone(), Assignments::default());
        let mut world = World { random, now: 0, partitions, image, assignments };
        for _ in 0..100 {
            world.disturb();
            world.step();
        }
        (0..500).for_each(|_| world.step());
        for partition in &world.partitions {
            assert_ne!(partition.leader, Leader::This, "seed {seed}");
            let wanted = if partition.is_failed { Directory::Lost } else { Directory::Own };
            let is_free = partition.leader == Leader::None && !partition.is_failed;
            assert!(is_free || partition.directory == Some(wanted), "seed {seed}: {partition:?}");
        }
        assert_eq!(world.assignments.due_ms(), None, "seed {seed}");
    }
}

#[test]
fn a_replica_that_nobody_leads_stays_given_up() {
    assert_eq!(replica(0, Leader::None, Some(Directory::Lost)).wanted(), None);
    assert_eq!(replica(0, Leader::None, None).wanted(), Some(Directory::Own));
}

#[test]
fn requests_have_a_limit_give_up_first_and_settle() {
    let mut assignments = Assignments::default();
    let others = (0..3000).map(|it| replica(it, Leader::Other, None));
    let elected = replica(3000, Leader::This, Some(Directory::Own));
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
    assignments.follow([replica(0, Leader::This, Some(Directory::Own))]);
    let pauses = [(); 7].map(|()| {
        assignments.back_off(0);
        assignments.due_ms().expect("it is still wanted")
    });
    assert_eq!(pauses, [100, 200, 400, 800, 1600, 2000, 2000]);
}
