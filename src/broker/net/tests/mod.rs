//! Drives the passes of two shards on one thread, over sockets whose other ends follow a seeded
//! script. There is no broker, no port and no handshake thread.
//!
//! The script splits frames anywhere, leaves sockets unread until sends are short or refused,
//! resets connections, fills the budget, holds replies back, spills frames, moves connections and
//! stops the shards. Under a budget, one client must get all its responses while the others stall.

mod client;
mod service;

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use self::client::Client;
use self::service::Script;
use super::accept::Arrival;
use super::{ConnectionLimits, Dispatcher, NetworkMemory, NetworkOptions, Serving, serve};
use crate::internals::EngineInternals;
use crate::ring::probe::probe;
use crate::shard::runtime::{self, RuntimeKind};
use crate::shard::{Engine, EngineKind, EngineOptions, Watchdog};
use crate::units::{ByteCount, usize_of};

const SEEDS: u64 = 60;
const CLIENTS: usize = 8;
const STEPS: usize = 600;
/// A run without any progress for this long has lost a wake-up.
const PATIENCE: Duration = Duration::from_secs(5);
const FRAMES_BYTES_MAX: u64 = 30_000;

/// SplitMix64.
struct Random(u64);

struct Run {
    random: Random,
    script: Rc<Script>,
    clients: Vec<Client>,
    shards: Vec<Serving<Script>>,
    watchdogs: [Watchdog; 2],
    has_budget: bool,
}

impl Random {
    fn within(&mut self, range: Range<usize>) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        range.start + usize_of(mixed >> 32) % range.len()
    }

    fn percent(&mut self, percent: usize) -> bool {
        self.within(0..100) < percent
    }
}

impl Run {
    fn start(engine: &Engine, directory: &Path, seed: u64) -> Run {
        let mut random = Random(seed);
        let small = ByteCount(FRAMES_BYTES_MAX);
        let memory = NetworkMemory {
            logins: small,
            tls_records: small,
            responses: small,
            unread: small,
            splices: small,
            sockets: ByteCount(u64::MAX),
        };
        let options = NetworkOptions {
            frames_bytes_max: small,
            memory: random.percent(50).then_some(memory),
            pipeline_max: random.within(1..40),
            ..NetworkOptions::default()
        };
        let watchdogs = <[Watchdog; 2]>::default();
        let (dispatcher, arrivals) = Dispatcher::new(&watchdogs);
        let script = Rc::new(Script::new(CLIENTS));
        let start_shard = |arrivals| serve(engine, directory, arrivals, script.clone(), options);
        let shards = arrivals.into_iter().map(start_shard).collect();

        let limits = ConnectionLimits::default();
        let peer = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            let (ours, theirs) = UnixStream::pair().expect("a pair");
            // The kernel raises this to its minimum, which a few responses fill.
            rustix::net::sockopt::set_socket_send_buffer_size(&ours, 1).expect("an option");
            let permit = limits.admit(0, peer.ip(), Instant::now()).expect("no limit");
            let mut arrival =
                Arrival::new(OwnedFd::from(ours).into(), peer, Default::default(), permit);
            let mut client = Client::new(number, theirs, &mut random);
            if random.percent(50) {
                arrival.tls = Some(client.shake_hands());
            }
            dispatcher.dispatch(0, arrival);
            clients.push(client);
        }
        Run { random, script, clients, shards, watchdogs, has_budget: options.memory.is_some() }
    }

    /// Takes a random step of one client, or ends one slow reply.
    async fn step(&mut self) {
        let client = &mut self.clients[self.random.within(0..CLIENTS)];
        let bytes_max = 1 << self.random.within(0..17);
        match self.random.within(0..400) {
            0 => client.reset(),
            1..9 if self.has_budget => {
                let shard = &self.shards[self.random.within(0..2)].0;
                shard.budget.set_spilling(self.random.percent(50));
            }
            1..200 => drop(client.write(bytes_max)),
            200..300 => drop(client.read(bytes_max)),
            _ => self.script.release_one(self.random.within(0..1_000)),
        }
        if self.random.percent(30) {
            self.let_shards_run().await;
        }
    }

    async fn let_shards_run(&self) {
        self.watchdogs.iter().for_each(Watchdog::beat);
        tokio::task::yield_now().await;
        // With a budget, the frames that have a permit may exceed it: a small and a usual one.
        let frames_bytes_max = FRAMES_BYTES_MAX + 4 * client::FRAME_BYTES_MAX;
        for shard in &self.shards {
            let used = shard.0.budget.used();
            assert!(!self.has_budget || used.0 <= frames_bytes_max, "{used:?}");
        }
    }

    /// Lets one client write at full speed until it has all its responses. The others only read.
    async fn serve_one_beside_stalled(&mut self) {
        self.shards.iter().for_each(|shard| shard.0.budget.set_spilling(false));
        let Some(fast) = self.clients.iter().position(Client::is_open) else { return };
        let mut last_progress = Instant::now();
        while !self.clients[fast].is_answered() {
            let mut has_progressed = self.script.release_all();
            has_progressed |= self.clients[fast].write(usize::MAX);
            for client in &mut self.clients {
                has_progressed |= client.read(1 << 16);
            }
            if has_progressed {
                last_progress = Instant::now();
            }
            assert!(last_progress.elapsed() < PATIENCE, "stalled senders hold up client {fast}");
            self.let_shards_run().await;
        }
    }

    /// Waits until the workers have freed the extents of all spilled frames.
    fn await_empty_spill_files(&self) {
        let began = Instant::now();
        for spill in self.shards.iter().filter_map(|shard| shard.0.spill.as_ref()) {
            while !spill.file.is_unused() {
                assert!(began.elapsed() < PATIENCE, "an extent is left in the file");
                std::thread::yield_now();
            }
        }
    }

    /// Lets all clients write and read at full speed until the shards have no connection left.
    async fn finish(&mut self) {
        let mut last_progress = Instant::now();
        while self.shards.iter().any(|shard| !shard.0.connections.borrow().is_empty())
            || self.clients.iter().any(Client::is_open)
        {
            let mut has_progressed = self.script.release_all();
            for client in &mut self.clients {
                has_progressed |= client.write(usize::MAX);
                has_progressed |= client.read(1 << 16);
            }
            if has_progressed {
                last_progress = Instant::now();
            }
            assert!(last_progress.elapsed() < PATIENCE, "a connection is left without a wake-up");
            self.let_shards_run().await;
        }
        // The work of early responses outlasts their connections.
        while self.script.release_all() {
            self.let_shards_run().await;
        }
        self.let_shards_run().await;
    }

    fn check(&self, has_stopped: bool) {
        for (number, client) in self.clients.iter().enumerate() {
            client.check_answered(self.script.started(number), has_stopped);
        }
        for shard in &self.shards {
            let server = &shard.0;
            assert_eq!(server.budget.used(), ByteCount(0));
            assert_eq!(server.budget.waiting(), 0);
            assert!(server.kept_bytes.is_unused());
            assert!(server.response_memory.as_ref().is_none_or(|memory| memory.is_unused()));
            assert!(server.tls_memory.as_ref().is_none_or(|memory| memory.is_unused()));
        }
    }
}

async fn run_seed(engine: &Engine, directory: &Path, seed: u64) {
    let mut run = Run::start(engine, directory, seed);
    for _ in 0..STEPS {
        run.step().await;
    }
    if run.has_budget && seed.is_multiple_of(2) {
        run.serve_one_beside_stalled().await;
    }
    let stops = seed.is_multiple_of(3);
    let mut stopping = Vec::new();
    if stops {
        for shard in &run.shards {
            let stop = Serving(shard.0.clone()).stop(Duration::from_secs(60));
            stopping.push(tokio::task::spawn_local(stop));
        }
    }
    run.finish().await;
    run.check(stops);
    run.await_empty_spill_files();
    for stop in stopping {
        stop.await.expect("the stop ends");
    }
}

#[test]
fn scripted_connections_keep_their_order_and_return_all_memory() {
    let mut kinds = vec![EngineKind::PlainFile];
    kinds.extend(probe().ring.is_ok().then_some(EngineKind::Ring));
    for kind in kinds {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async {
            let engine =
                Engine::start(EngineOptions::new(directory.path(), kind)).expect("it starts");
            for seed in 0..SEEDS {
                println!("{kind:?}, seed {seed}");
                run_seed(&engine, directory.path(), seed).await;
            }
            let stats = &engine.core().stats;
            assert!(0 < stats.connections_moved.get());
            assert!(0 < stats.memory_spills.get());
            assert_eq!(0 < stats.ring_sends.get(), kind == EngineKind::Ring);
            assert_eq!(stats.connections_opened.get(), stats.connections_closed.get());
        });
        run.expect("a runtime");
    }
}
