//! The threads of the shards, from their start to their end.

use std::io;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use tokio::sync::{Barrier, Notify, oneshot};

use crate::broker::background::{syncs, truncations};
use crate::broker::cluster::{fetcher, healing, lagging};
use crate::broker::control::controller::{Controller, ControllerError};
use crate::broker::control::{apply, opener};
use crate::broker::files::capacity;
use crate::broker::share_state::pruning;
use crate::broker::shares::{cuts, given_up};
use crate::broker::state::commands::{Closed, ControllerCommand, ShardCommand};
use crate::broker::state::peers::{self, Message};
use crate::broker::state::{BrokerShard, Links, Shared};
use crate::broker::tiering;
use crate::broker::{share_groups, transactions};
use crate::config::{MemoryBudget, MemoryUse, ServerConfig};
use crate::disk::faults::FaultHook;
use crate::internals::EngineInternals;
use crate::internals::StateLimits;
use crate::net::{self, Arrivals, NetworkMemory, NetworkOptions};
use crate::ring::RingOptions;
use crate::server::cores::{self, Claim};
use crate::server::lifecycle::{Chosen, StartError};
use crate::server::{shard_stop, write_cache};
use crate::shard::{
    Channel, Engine, EngineError, EngineOptions, Inbox, JournalFile, Mailbox, ThreadOptions,
    runtime, start_thread,
};
use crate::units::{ByteCount, usize_of};

/// The shards of a broker.
pub(super) struct Shards {
    pub mailboxes: Vec<Mailbox<ShardCommand>>,
    pub claims: Vec<Claim>,
    controller: Mailbox<ControllerCommand>,
    threads: Vec<JoinHandle<io::Result<Result<Closed, EngineError>>>>,
}

/// What the shards start with.
pub(super) struct Starting {
    pub chosen: Chosen,
    pub arrivals: Vec<Arrivals>,
    pub faults: Option<FaultHook>,
}

/// What one shard's thread starts with.
struct ShardStart {
    shard: usize,
    shared: Arc<Shared>,
    engine: EngineOptions,
    arrivals: Arrivals,
    inbox: Inbox<ShardCommand>,
    controller: Mailbox<ControllerCommand>,
    /// All shards in a cluster, where logs are truncated.
    cluster_shards: Option<Vec<Mailbox<ShardCommand>>>,
    /// Shard 0 of a standalone server only.
    control: Option<Control>,
    /// Passed when no shard has a connection any more.
    deserted: Arc<Barrier>,
}

/// What the controller starts with.
struct Control {
    orders: Inbox<ControllerCommand>,
    shards: Vec<Mailbox<ShardCommand>>,
    /// Tells when the directory may be used.
    replayed: oneshot::Receiver<()>,
    /// Told when all shards serve.
    opened: mpsc::Sender<Result<(), ControllerError>>,
}

impl Shards {
    /// Starts them and waits until all serve. They answer what needs no topic while `replay` makes
    /// the directory ready, and a journal for each shard or for none.
    ///
    /// # Errors
    /// The reason; none is left running.
    pub fn start(
        shared: &Arc<Shared>,
        starting: Starting,
        replay: impl FnOnce() -> Result<Vec<JournalFile>, StartError>,
    ) -> Result<Shards, StartError> {
        let (controller, orders) = Mailbox::new();
        let (opened, outcome) = mpsc::channel();
        let (has_replayed, replayed) = oneshot::channel();
        let control = |shards| Some(Control { orders, replayed, shards, opened });
        Shards::spawn(shared, starting, controller, control, |shards| {
            shards.hand_out(replay()?)?;
            has_replayed.send(()).map_err(|()| ControllerError::ShardStopped)?;
            Ok(outcome.recv().unwrap_or(Err(ControllerError::ShardStopped))?)
        })
    }

    /// Starts the shards of a cluster's member. After the replay, `attach` gets their mailboxes and
    /// their commands for the controller, and returns when they have an image.
    ///
    /// # Errors
    /// As [`Shards::start`].
    pub fn start_in_cluster(
        shared: &Arc<Shared>,
        starting: Starting,
        replay: impl FnOnce() -> Result<Vec<JournalFile>, StartError>,
        attach: impl FnOnce(
            Vec<Mailbox<ShardCommand>>,
            Inbox<ControllerCommand>,
        ) -> Result<(), StartError>,
    ) -> Result<Shards, StartError> {
        let (publisher, commands) = Mailbox::new();
        Shards::spawn(
            shared,
            starting,
            publisher,
            |_| None,
            |shards| {
                shards.hand_out(replay()?)?;
                attach(shards.mailboxes.clone(), commands)
            },
        )
    }

    /// Starts the threads, and stops them again unless `begin` succeeds.
    fn spawn(
        shared: &Arc<Shared>,
        starting: Starting,
        controller: Mailbox<ControllerCommand>,
        control: impl FnOnce(Vec<Mailbox<ShardCommand>>) -> Option<Control>,
        begin: impl FnOnce(&Shards) -> Result<(), StartError>,
    ) -> Result<Shards, StartError> {
        let (mailboxes, inboxes): (Vec<_>, Vec<_>) =
            (0..shared.shards).map(|_| Mailbox::new()).unzip();
        let mut control = control(mailboxes.clone());
        let claims = cores::claim(shared.shards);
        let mut shards = Shards { mailboxes, claims, controller, threads: Vec::new() };
        let Starting { chosen, arrivals, faults } = starting;
        let engine = engine_options(shared, chosen, faults);
        let deserted = Arc::new(Barrier::new(shared.shards));
        let ends = inboxes.into_iter().zip(arrivals).zip(Channel::between(shared.shards));
        let spawned = ends.enumerate().try_for_each(|(shard, ((inbox, arrivals), channel))| {
            let start = ShardStart {
                shard,
                shared: shared.clone(),
                engine: engine.clone(),
                arrivals,
                inbox,
                controller: shards.controller.clone(),
                cluster_shards: shared.cluster.is_some().then(|| shards.mailboxes.clone()),
                control: control.take(),
                deserted: deserted.clone(),
            };
            let core = shards.claims.get(shard).map(|claim| claim.core);
            let options =
                ThreadOptions { name: format!("shard-{shard}"), core, runtime: chosen.runtime };
            let thread = start_thread(options, move || {
                let channel = Rc::new(channel);
                channel.clone().drive(run(start, channel))
            });
            shards
                .threads
                .push(thread.map_err(|it| StartError::Shard { shard, reason: it.to_string() })?);
            Ok(())
        });
        match spawned.and_then(|()| begin(&shards)) {
            Ok(()) => Ok(shards),
            // Where a shard has ended, its own reason says most.
            Err(error) => Err(shards.stop().into_iter().find_map(Result::err).unwrap_or(error)),
        }
    }

    fn hand_out(&self, journals: Vec<JournalFile>) -> Result<(), StartError> {
        let (response, responses) = mpsc::channel();
        for (mailbox, file) in self.mailboxes.iter().zip(journals) {
            let order = ShardCommand::Journal { file, response: response.clone() };
            mailbox.send_blocking(order).map_err(|_| ControllerError::ShardStopped)?;
        }
        drop(response);
        Ok(responses.into_iter().collect::<Result<(), _>>()?)
    }

    /// Waits until the controller has ended the change that it is at. A partition that it had a
    /// closing shard make would count as failed.
    pub fn drain_controller(&self) {
        let (response, answered) = mpsc::channel();
        let _ = self.controller.send_blocking(ControllerCommand::Drain { response });
        let _ = answered.recv();
    }

    /// Orders all to stop, then waits for each.
    pub fn stop(self) -> Vec<Result<Closed, StartError>> {
        for mailbox in &self.mailboxes {
            // One that has stopped already says so by its result.
            let _ = mailbox.send_blocking(ShardCommand::Stop);
        }
        let ends = self.threads.into_iter().enumerate().map(|(shard, thread)| {
            let reason = match thread.join() {
                Ok(Ok(Ok(closed))) => return Ok(closed),
                Ok(Ok(Err(EngineError::Ring(error)))) => {
                    format!("{error}; --engine plain-file does without a ring")
                }
                Ok(Ok(Err(error))) => error.to_string(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the thread panicked".to_owned(),
            };
            Err(StartError::Shard { shard, reason })
        });
        ends.collect()
    }
}

/// A shard from its start to its end, on its thread.
async fn run(start: ShardStart, channel: Rc<Channel<Message>>) -> Result<Closed, EngineError> {
    let engine = Engine::start(start.engine)?;
    engine.core().background.reserve.get_or_init(|| start.shared.log_dir().reserve.clone());
    if start.shared.config.has_sync_pool {
        engine.core().sync_in_pool();
    }
    if let Some(limits) = state_limits(&start.shared.config.memory) {
        engine.limit_state(limits);
    }
    let options = network_options(&start.shared.config);
    let links = Links {
        controller: start.controller,
        channel,
        on_effect: transactions::on_effect,
        on_task: share_groups::on_effect,
    };
    let broker = BrokerShard::new(start.shard, start.shared, engine.clone(), links);
    if let Some(shards) = start.cluster_shards {
        truncations::record(&broker, shards);
        runtime::spawn(fetcher::run(broker.clone()));
        runtime::spawn(lagging::run(broker.clone()));
        runtime::spawn(healing::run(broker.clone()));
    }
    let stop = Rc::new(Notify::new());
    runtime::spawn(apply::run(broker.clone(), start.inbox, stop.clone()));
    runtime::spawn(opener::run(broker.clone()));
    runtime::spawn(syncs::run(broker.clone()));
    runtime::spawn(pruning::run(broker.clone()));
    runtime::spawn(given_up::write_lines(broker.clone()));
    runtime::spawn(given_up::search_deleted(broker.clone()));
    runtime::spawn(cuts::check_after_start(broker.clone()));
    runtime::spawn(tiering::run(broker.clone()));
    runtime::spawn(peers::serve_calls(broker.clone()));
    runtime::spawn(peers::watch(broker.clone()));
    if let Some(control) = start.control {
        runtime::spawn(control.run(broker.clone()));
    }
    let serving = net::serve(&engine, start.arrivals, broker.clone(), options);
    stop.notified().await;
    Ok(shard_stop::run(&broker, serving, &start.deserted).await)
}

impl Control {
    async fn run(self, broker: Rc<BrokerShard>) {
        // A failure of either channel is a start given up; the order to stop follows.
        let Ok(()) = self.replayed.await else { return };
        match Controller::start(broker, self.shards, self.orders).await {
            Ok(controller) => {
                let _ = self.opened.send(Ok(()));
                controller.run().await;
            }
            Err(error) => drop(self.opened.send(Err(error))),
        }
    }
}

fn engine_options(shared: &Shared, chosen: Chosen, faults: Option<FaultHook>) -> EngineOptions {
    let config = &shared.config;
    let defaults = EngineOptions::new(shared.log_dir().path().to_owned(), chosen.kind);
    let index_portion = config.memory.portion(MemoryUse::SealedIndexes).unwrap_or(u64::MAX);
    EngineOptions {
        sealed_index_bytes_max: defaults.sealed_index_bytes_max.min(ByteCount(index_portion)),
        retention_check_ms: config.retention_check_ms,
        first_retention_ms: config.first_task_delay_ms,
        sealed_files_max: capacity::sealed_files_max(config),
        files_max: capacity::descriptors_max(config, shared.shards),
        splice_bytes_min: config.splice_bytes_min,
        ring: RingOptions {
            entries: config.ring_entries,
            cq_entries: CQ_ENTRIES_PER_ENTRY * config.ring_entries,
            files_max: config.ring_files_max,
            pipes_max: usize_of(u64::from(config.pipes_max)),
            workers_bounded: config.workers_bounded_max,
            workers_unbounded: config.workers_unbounded_max,
            writes: config.ring_writes,
            ..RingOptions::default()
        },
        cleaner: config.cleaner.share(shared.shards),
        write_behind: write_cache::of_shard(config, shared.shards),
        faults,
        ..defaults
    }
}

fn state_limits(memory: &MemoryBudget) -> Option<StateLimits> {
    Some(StateLimits {
        active_index_bytes_max: ByteCount(memory.portion(MemoryUse::ActiveIndexes)?),
        producers_max: usize_of(memory.portion(MemoryUse::Producers)?),
        segments_max: usize_of(memory.portion(MemoryUse::Segments)?),
    })
}

fn network_memory(memory: &MemoryBudget) -> Option<NetworkMemory> {
    let portion = |user| memory.portion(user).map(ByteCount);
    Some(NetworkMemory {
        responses: portion(MemoryUse::Responses)?,
        unread: portion(MemoryUse::UnreadResponses)?,
        tls_records: portion(MemoryUse::TlsRecords)?,
        logins: portion(MemoryUse::Logins)?,
        splices: portion(MemoryUse::Splices)?,
        sockets: portion(MemoryUse::Sockets)?,
    })
}

/// Completions that the storage ring holds for each entry that it takes.
const CQ_ENTRIES_PER_ENTRY: u32 = 4;

fn network_options(config: &ServerConfig) -> NetworkOptions {
    NetworkOptions {
        frame_bytes_max: config.request_bytes_max,
        frames_bytes_max: config.frames_bytes_max,
        memory: network_memory(&config.memory),
        follows: config.connections_follow,
        pipeline_max: usize_of(u64::from(config.pipeline_max)),
        idle_ms: config.connection_idle_ms_max.unwrap_or(u64::MAX),
    }
}
