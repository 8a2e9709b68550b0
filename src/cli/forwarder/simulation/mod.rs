//! Seeded histories of gateways and a hub that behaves as Apache Kafka does.
//!
//! Each gateway runs the real [`Pump`] against the models, on a clock that jumps to the next event.
//! It may be killed at any moment. Commits fail, requests and answers are lost, and requests of
//! dead connections arrive late.

mod log;

mod gateway;

mod hub;

mod network;

mod histories;

use std::cell::{Cell, RefCell, RefMut};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{Instant, sleep};

use self::gateway::{Directory, Server};
use self::hub::{BATCH_BYTES_MAX, Cluster};
use self::network::{ADDRESSES, Connection, Hub};
use super::pump::{Pump, Setup};
use crate::broker::state::forwarding::Forwarding;
use crate::config::{ForwardConfig, Holds, ServerConfig, Sources};
use crate::format::batch::Codec;
use crate::format::record::{BatchBuilder, NewRecord, RecordView};
use crate::units::{ByteCount, Timestamp, TopicId, u64_of, usize_of};

const STEPS: usize = 300;

/// The numbers of other producers' records begin here.
const FOREIGN: u32 = 1 << 30;

/// A xorshift generator, so that a seed means the same history in every build.
#[derive(Clone)]
struct Dice {
    state: Rc<Cell<u64>>,
    has_faults: Rc<Cell<bool>>,
}

/// What a history has, beyond a gateway that writes and a link that fails.
#[derive(Clone, Copy, Debug)]
struct Scene {
    settings: &'static [&'static str],
    gateways: usize,
    partitions: usize,
    hub_partitions: usize,
    may_read: bool,
    /// Whether other producers write to the hub's partitions.
    is_shared: bool,
    has_kills: bool,
    has_late_requests: bool,
    /// Whether some records are such that the hub refuses them.
    has_refused: bool,
}

struct World {
    scene: Scene,
    dice: Dice,
    config: Arc<ForwardConfig>,
    hub: Rc<RefCell<Hub>>,
    gateways: Vec<Gateway>,
    /// The counters of all runs of all gateways.
    counters: Vec<Arc<Forwarding>>,
    next_number: u32,
    skips: usize,
}

struct Gateway {
    server: Server,
    status: Arc<Forwarding>,
    pump: JoinHandle<Infallible>,
}

impl Dice {
    fn below(&self, bound: u64) -> u64 {
        let mut state = self.state.get();
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        self.state.set(state);
        (state >> 11) % bound
    }

    fn index(&self, length: usize) -> usize {
        usize_of(self.below(u64_of(length)))
    }

    fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn is_fault(&self, odds: u64) -> bool {
        self.has_faults.get() && self.one_in(odds)
    }

    fn topic_id(&self) -> TopicId {
        TopicId(u128::from(1 + self.below(u64::MAX)).to_be_bytes())
    }
}

/// Runs `story` in a new world for each seed. The failing one is printed.
fn each_seed(scene: Scene, story: impl AsyncFn(&mut World)) {
    let is_large = std::env::var("TEST_SIZE").is_ok_and(|size| size == "large");
    for seed in 0..if is_large { 80 } else { 4 } {
        println!("seed {seed} of {scene:?}");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().expect("it needs nothing");
        LocalSet::new().block_on(&runtime, async { story(&mut World::new(seed, scene)).await });
    }
}

/// Whether the hub takes this record.
fn is_deliverable(record: &RecordView<'_>) -> bool {
    let bytes = record.value.map_or(0, <[u8]>::len);
    record.key.is_some() && Timestamp::NONE <= record.timestamp && bytes < BATCH_BYTES_MAX
}

impl World {
    fn new(seed: u64, scene: Scene) -> World {
        let state = Rc::new(Cell::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1));
        let dice = Dice { state, has_faults: Rc::new(Cell::new(true)) };
        let mut hub =
            Hub::new(Cluster::new(0, dice.topic_id(), scene.hub_partitions), dice.clone());
        hub.may_read = scene.may_read;

        let servers = format!("bootstrap.servers={}", ADDRESSES[0]);
        let settings =
            [&servers, "client.id=site", "max.request.size=600", "compression.type=none"];
        let settings = settings.iter().chain(scene.settings);
        let set = settings.map(|setting| format!("uringlog.forward.{setting}")).collect();
        let config = ServerConfig::load(&Sources { set, ..Sources::default() });
        let mut world = World {
            scene,
            dice,
            config: Arc::new(config.expect("they are valid").forward.expect("they name a hub")),
            hub: Rc::new(RefCell::new(hub)),
            gateways: Vec::new(),
            counters: Vec::new(),
            next_number: 0,
            skips: 0,
        };
        for _ in 0..scene.gateways {
            let gateway = world.start(Directory::new(world.dice.topic_id(), scene.partitions));
            world.gateways.push(gateway);
        }
        world
    }

    fn start(&mut self, directory: Directory) -> Gateway {
        // The clocks of two gateways never agree to the millisecond.
        let began = Instant::now() - Duration::from_millis(self.dice.below(30_000));
        let directory = Rc::new(RefCell::new(directory));
        self.hub().gateways.push(directory.clone());
        let dice = self.dice.clone();
        let server = Server {
            directory,
            dice,
            began,
            commits_max: 2,
            lock: Rc::default(),
            reads: Rc::default(),
        };
        let status = Arc::new(Forwarding::default());
        self.counters.push(status.clone());
        let setup = Setup {
            config: self.config.clone(),
            holds: Holds::default(),
            unpacked_bytes_max: ByteCount(1 << 20),
            status: status.clone(),
            circles: Arc::default(),
        };
        let pump = Pump::<Server, Connection>::new(setup, server.clone(), self.hub.clone());
        Gateway { server, status, pump: tokio::task::spawn_local(pump.run()) }
    }

    /// Kills a gateway, and starts it again after `change` has been made to its directory.
    fn restart(&mut self, index: usize, change: impl FnOnce(&mut Directory)) {
        assert!(!self.gateways[index].pump.is_finished(), "the forwarder has panicked");
        self.gateways[index].pump.abort();
        let mut directory = self.directory(index).clone();
        change(&mut directory);
        self.gateways[index] = self.start(directory);
    }

    fn directory(&self, index: usize) -> RefMut<'_, Directory> {
        self.gateways[index].server.directory.borrow_mut()
    }

    fn hub(&self) -> RefMut<'_, Hub> {
        self.hub.borrow_mut()
    }

    /// Runs a history with `mishap` now and then, and then lets the backlog drain.
    async fn play(&mut self, mut mishap: impl FnMut(&mut World)) {
        for _ in 0..STEPS {
            match self.dice.below(100) {
                0..40 => self.append(),
                40..60 if self.scene.is_shared => self.append_at_hub(),
                60..64 if self.scene.has_kills => {
                    self.restart(self.dice.index(self.gateways.len()), |_| {});
                }
                64 => self.restart_hub(0),
                65 => self.move_leader(),
                66..70 => mishap(self),
                70..80 if self.scene.has_late_requests => self.deliver_late_request(),
                _ => {}
            }
            self.follow_advice().await;
            sleep(Duration::from_millis(self.dice.below(1500))).await;
        }
        self.drain().await;
    }

    /// Ends the faults, and does what `forward drain` does.
    async fn drain(&mut self) {
        self.dice.has_faults.set(false);
        self.hub().breakdown = None;
        for gateway in &self.gateways {
            gateway.status.request_verification();
        }
        let is_drained = |Gateway { server, status, .. }: &Gateway| {
            status.is_verified() && server.directory.borrow().is_drained()
        };
        for _ in 0..3600 {
            sleep(Duration::from_secs(1)).await;
            self.follow_advice().await;
            if self.gateways.iter().all(is_drained) {
                return;
            }
        }
        panic!("the backlog does not drain: {:?}", self.gateways[0].status.problems());
    }

    /// Appends a batch of records, or a marker, to some partition.
    fn append(&mut self) {
        let mut builder = BatchBuilder::new(Codec::None);
        if self.dice.one_in(6) {
            builder = builder.control();
        }
        for _ in 0..=self.dice.below(5) {
            self.next_number += 1;
            let mut value = self.next_number.to_be_bytes().to_vec();
            value.resize(4 + self.dice.index(150), 0);
            let mut key = Some(&b"key"[..]);
            let mut timestamp = Timestamp(self.next_number.into());
            match self.dice.below(60) {
                0 if self.scene.has_refused => key = None,
                1 if self.scene.has_refused => timestamp = Timestamp(-5),
                2 if self.scene.has_refused => value.resize(BATCH_BYTES_MAX, 0),
                _ => {}
            }
            builder.push(&NewRecord { key, ..NewRecord::value(timestamp, &value) });
        }
        let mut directory = self.directory(self.dice.index(self.gateways.len()));
        let partition = self.dice.index(directory.logs.len());
        directory.logs[partition].append(builder.build());
    }

    /// Appends one record to the first partition of a gateway.
    fn append_one(&mut self, gateway: usize) {
        self.next_number += 1;
        let value = self.next_number.to_be_bytes();
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&NewRecord { key: Some(b"key"), ..NewRecord::value(Timestamp(0), &value) });
        self.directory(gateway).logs[0].append(builder.build());
    }

    fn append_at_hub(&mut self) {
        let mut builder = BatchBuilder::new(Codec::None);
        for _ in 0..=self.dice.below(12) {
            self.next_number += 1;
            builder
                .push(&NewRecord::value(Timestamp(0), &(FOREIGN + self.next_number).to_be_bytes()));
        }
        let logs = &mut self.hub().cluster.logs;
        let partition = self.dice.index(logs.len());
        logs[partition].append(builder.build());
    }

    fn restart_hub(&mut self, lost_batches: usize) {
        self.hub().stop();
        self.hub().cluster.restart(lost_batches);
    }

    /// Begins a leader epoch, on either broker. The connections last.
    fn move_leader(&mut self) {
        let hub = &mut *self.hub();
        if hub.stale.is_none() {
            hub.cluster.leader = self.dice.index(ADDRESSES.len());
        }
        hub.cluster.logs.iter_mut().for_each(log::Log::raise_epoch);
    }

    fn deliver_late_request(&mut self) {
        let hub = &mut *self.hub();
        if !hub.late.is_empty() {
            let request = hub.late.swap_remove(self.dice.index(hub.late.len()));
            // Nobody hears the answer.
            let _ = hub.produce(&request);
        }
    }

    /// An operator skips each refused record that the status names, and may do so twice.
    async fn follow_advice(&mut self) {
        if !self.scene.has_refused {
            return;
        }
        for problem in self.gateways[0].status.problems() {
            if let Some((partition, offsets)) = problem.partition.zip(problem.obstacle) {
                self.gateways[0].server.skip(partition, offsets.start).await;
                self.skips += 1;
            }
        }
    }

    /// The records that each partition of each gateway has to deliver, in their order.
    fn wanted(&self) -> Vec<Vec<u32>> {
        let of_log = |log: &log::Log| {
            log.records().filter(is_deliverable).map(|record| log::number(&record)).collect()
        };
        let of_gateway = |index| Vec::from_iter(self.directory(index).logs.iter().map(of_log));
        (0..self.gateways.len()).flat_map(of_gateway).collect()
    }

    /// The gateways' records that the hub has now.
    fn at_hub(&self) -> Vec<u32> {
        let mut numbers = self.hub().cluster.numbers();
        numbers.retain(|number| *number < FOREIGN);
        numbers
    }

    fn count(&self, counter: impl Fn(&Forwarding) -> &AtomicU64) -> usize {
        usize_of(self.counters.iter().map(|status| counter(status).load(Ordering::Relaxed)).sum())
    }
}
