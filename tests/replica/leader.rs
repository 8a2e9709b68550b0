//! One leadership, event by event. Broker 1 leads, and the broker epoch of broker N is 10 N.

mod clients;
mod fetches;
mod isr;
mod queue;
mod watermark;

use std::collections::BTreeMap;

use uringlog::log::replication::epochs::LeaderEpochs;
use uringlog::replica::follower::{Ends, Key};
use uringlog::replica::leader::{
    Change, Committed, Facts, FetchDecision, FollowerFetch, IsrMoves, Leadership, LogView, Outcome,
    Peer, Settings,
};
use uringlog::units::{BrokerId, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

const KEY: Key = (TopicId([7; 16]), PartitionId(0));
const LAG_MS: i64 = 1000;
const SETTINGS: Settings = Settings { broker: BrokerId(1), lag_ms_max: LAG_MS };

/// The epoch of the election, and the log's end at that time.
const EPOCH: i32 = 5;
const START: u64 = 100;

/// A leadership with its image and its log.
struct Scene {
    leadership: Leadership,
    image: Image,
    ends: Ends,
    epochs: LeaderEpochs,
    now: Timestamp,
}

#[derive(Clone)]
struct Image {
    key: Key,
    leader_epoch: i32,
    partition_epoch: i32,
    replicas: Vec<BrokerId>,
    isr: Vec<BrokerId>,
    min_isr: usize,
    peers: BTreeMap<BrokerId, Peer>,
}

fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

/// The members of a change, with their broker epochs.
fn members(change: &Change) -> Vec<(i32, i64)> {
    change.isr(10).map(|(id, epoch)| (id.0, epoch)).collect()
}

/// What the controller answers when it makes a change.
fn made(change: &Change) -> Committed {
    Committed {
        leader: BrokerId(1),
        leader_epoch: change.leader_epoch,
        partition_epoch: change.partition_epoch + 1,
        isr: change.isr(10).map(|id| id.0).collect(),
    }
}

impl Image {
    fn with_facts<T>(&self, take: impl FnOnce(&Facts<'_>) -> T) -> T {
        take(&Facts {
            key: self.key,
            leader_epoch: LeaderEpoch(self.leader_epoch),
            partition_epoch: self.partition_epoch,
            replicas: &self.replicas,
            isr: &self.isr,
            min_isr: self.min_isr,
            peer: &|id| self.peers.get(&id).copied(),
        })
    }

    fn peer(&mut self, id: i32) -> &mut Peer {
        self.peers.get_mut(&BrokerId(id)).expect("it is registered")
    }

    fn set_isr(&mut self, isr: &[i32]) {
        self.isr = ids(isr);
        self.partition_epoch += 1;
    }
}

impl Scene {
    /// Three replicas. The log begins at 10, has epoch 1 up to 50 and epoch 3 up to [`START`], and
    /// its high watermark is 80.
    fn new(isr: &[i32], min_isr: usize) -> Scene {
        Scene::of(KEY, isr, min_isr)
    }

    fn of(key: Key, isr: &[i32], min_isr: usize) -> Scene {
        let peer = |id: BrokerId| {
            let broker_epoch = 10 * i64::from(id.0);
            Peer { broker_epoch, is_fenced: false, is_shutting_down: false, is_offline: false }
        };
        let image = Image {
            key,
            leader_epoch: EPOCH,
            partition_epoch: 7,
            replicas: ids(&[1, 2, 3]),
            isr: ids(isr),
            min_isr,
            peers: ids(&[1, 2, 3, 4]).into_iter().map(|id| (id, peer(id))).collect(),
        };
        let mut epochs = LeaderEpochs::default();
        for (epoch, start) in [(1, 10), (3, 50), (EPOCH, START)] {
            epochs.assign(LeaderEpoch(epoch), Offset(start));
        }
        let next = Offset(START);
        let now = Timestamp(50_000);
        let ends = Ends {
            log_start: Offset(10),
            high_watermark: Offset(80),
            stored_end: next,
            next,
            last_epoch: LeaderEpoch(EPOCH),
        };
        let leadership = image.with_facts(|facts| Leadership::new(SETTINGS, facts, next, now));
        let mut scene = Scene { leadership, image, ends, epochs, now };
        scene.advance();
        scene
    }

    fn publish(&mut self, change: impl FnOnce(&mut Image)) -> IsrMoves {
        change(&mut self.image);
        self.epochs.assign(LeaderEpoch(self.image.leader_epoch), self.ends.next);
        let next = self.ends.next;
        let now = self.now;
        let moves = self.image.with_facts(|facts| self.leadership.update(facts, next, now));
        self.advance();
        moves
    }

    fn store_up_to(&mut self, end: u64) {
        self.ends.stored_end = Offset(end);
        self.ends.next = Offset(end);
        self.advance();
    }

    /// The fetch of a follower whose log is a prefix of the leader's.
    fn request(&self, broker: i32, offset: u64) -> FollowerFetch {
        let last_epoch =
            [(START, EPOCH), (50, 3), (10, 1)].into_iter().find(|entry| entry.0 < offset);
        FollowerFetch {
            broker: BrokerId(broker),
            broker_epoch: self.image.peers[&BrokerId(broker)].broker_epoch,
            leader_epoch: LeaderEpoch(self.image.leader_epoch),
            offset: Offset(offset),
            last_epoch: LeaderEpoch(last_epoch.map_or(-1, |entry| entry.1)),
            log_start: Some(Offset(10)),
        }
    }

    fn send(&mut self, fetch: FollowerFetch) -> Result<FetchDecision, i16> {
        let end_of_last_epoch = self.epochs.end_offset_for(fetch.last_epoch, self.ends.next);
        let log = LogView { ends: self.ends, local_start: self.ends.log_start, end_of_last_epoch };
        let decision = self.leadership.note_fetch(&fetch, &log, self.now);
        self.advance();
        decision
    }

    fn fetch(&mut self, broker: i32, offset: u64) {
        assert_eq!(self.send(self.request(broker, offset)), Ok(FetchDecision::Read));
    }

    fn tick_after(&mut self, ms: i64) {
        self.now.0 += ms;
        self.leadership.tick(self.ends.stored_end, self.now);
        self.advance();
    }

    fn change(&mut self) -> Change {
        self.leadership.pop_change().expect("it has a change")
    }

    fn respond(&mut self, change: &Change, result: Result<Committed, i16>) -> IsrMoves {
        let moves = self.leadership.settle(&Outcome { change: change.clone(), result }, self.now);
        self.advance();
        moves
    }

    fn high_watermark(&self) -> u64 {
        self.ends.high_watermark.0
    }

    /// The ISR and the maximal ISR.
    fn isrs(&self) -> (Vec<i32>, Vec<i32>) {
        let maximal = self.leadership.maximal_isr().map(|id| id.0).collect();
        (self.leadership.isr().map(|id| id.0).collect(), maximal)
    }

    /// What the log does with the limit.
    fn advance(&mut self) {
        let limit = self.leadership.limit(self.now).unwrap_or(Offset::MAX);
        self.ends.high_watermark = self.ends.high_watermark.max(limit.min(self.ends.stored_end));
    }
}

#[test]
fn a_follower_before_the_local_start_hears_of_a_divergence_before_the_bucket() {
    let scene = Scene::of(KEY, &[1, 2], 1);
    let check = |fetch: FollowerFetch| {
        let end_of_last_epoch = scene.epochs.end_offset_for(fetch.last_epoch, scene.ends.next);
        let log = LogView { ends: scene.ends, local_start: Offset(70), end_of_last_epoch };
        scene.leadership.check_fetch(&fetch, &log)
    };
    let outcomes = [9, 10, 69, 70].map(|offset| check(scene.request(3, offset)));
    assert_eq!(outcomes, [Err(1), Err(109), Err(109), Ok(FetchDecision::Read)]);
    let diverged = FollowerFetch { last_epoch: LeaderEpoch(2), ..scene.request(3, 60) };
    assert!(matches!(check(diverged), Ok(FetchDecision::Diverging(_))));
}
