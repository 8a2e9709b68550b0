//! The threads of the shards, from their start to their end.

use std::io;
use std::rc::Rc;
use std::sync::{Arc, Once, mpsc};
use std::thread::JoinHandle;

use tokio::sync::{Barrier, Notify, oneshot};

use crate::broker::background::state_size;
use crate::broker::background::truncations;
use crate::broker::cluster::{fetcher, healing, lagging};
use crate::broker::control::controller::{Controller, ControllerError};
use crate::broker::control::{apply, clock_sync, opener};
use crate::broker::files::capacity;
use crate::broker::files::startup_state::keeps_points;
use crate::broker::holds;
use crate::broker::lowering;
use crate::broker::overtaking;
use crate::broker::service::BrokerService;
use crate::broker::share_state::pruning;
use crate::broker::shares::{cuts, given_up};
use crate::broker::state::commands::{Closed, ControllerCommand, ShardCommand};
use crate::broker::state::peers::{self, Message};
use crate::broker::state::{BrokerShard, Links, Shared};
use crate::broker::tiering;
use crate::broker::{share_groups, transactions};
use crate::config::{MemoryBudget, MemoryUse, ServerConfig};
use crate::disk::faults::FaultHook;
use crate::format::journal::PartitionName;
use crate::internals::EngineInternals;
use crate::internals::{Hooks, ReadPolicy, ShardSetup, StateLimits, start_shard_thread};
use crate::net::{self, Arrivals, NetworkMemory, NetworkOptions};
use crate::server::cores::{self, Claim};
use crate::server::engine_choice::{ChosenEngine, ring_options};
use crate::server::lifecycle::StartError;
use crate::server::{shard_stop, write_cache};
use crate::shard::runtime::RuntimeKind;
use crate::shard::{
    Channel, EngineError, EngineOptions, Inbox, JournalFile, Mailbox, ThreadOptions, runtime,
};
use crate::units::{ByteCount, usize_of};

/// The outer result is that of the thread's runtime, and the inner one that of the shard.
type ShardThread = JoinHandle<io::Result<Result<Closed, EngineError>>>;

/// The shards of a broker.
pub(super) struct Shards {
    pub mailboxes: Vec<Mailbox<ShardCommand>>,
    pub claims: Vec<Claim>,
    controller: Mailbox<ControllerCommand>,
    threads: Vec<ShardThread>,
}

/// The inputs for starting all shards.
pub(super) struct ShardsSetup {
    pub chosen: ChosenEngine,
    /// For each shard, the queue of its new connections.
    pub arrivals: Vec<Arrivals>,
    pub faults: Option<FaultHook>,
}

/// The inputs of one shard's thread.
struct ShardStart {
    shard: usize,
    shared: Arc<Shared>,
    engine: EngineOptions,
    setup: ShardSetup,
    arrivals: Arrivals,
    inbox: Inbox<ShardCommand>,
    controller: Mailbox<ControllerCommand>,
    /// The mailboxes of all shards. They are given only in a cluster, where logs are truncated.
    cluster_shards: Option<Vec<Mailbox<ShardCommand>>>,
    /// Only shard 0 of a standalone server runs the controller.
    controller_start: Option<ControllerStart>,
    /// The shards pass this barrier when none of them has a connection any more.
    all_disconnected: Arc<Barrier>,
}

/// The inputs of a standalone server's controller.
struct ControllerStart {
    commands: Inbox<ControllerCommand>,
    shards: Vec<Mailbox<ShardCommand>>,
    /// Receives a message when the journals are replayed and the directory may be used.
    replayed: oneshot::Receiver<()>,
    /// Gets the outcome of the start, which is `Ok` once all shards serve.
    opened: mpsc::Sender<Result<(), ControllerError>>,
}

impl Shards {
    /// Starts the shards of a standalone server, and waits until all of them serve. `replay` makes
    /// the directory ready, and returns a journal for each shard or for none. While it runs, the
    /// shards already respond to requests that need no topic.
    ///
    /// # Errors
    /// The reason for the failure. No shard is left running.
    pub fn start(
        shared: &Arc<Shared>,
        setup: ShardsSetup,
        replay: impl FnOnce() -> Result<Vec<JournalFile>, StartError>,
    ) -> Result<Shards, StartError> {
        let (controller, commands) = Mailbox::new();
        let (opened, opened_receiver) = mpsc::channel();
        let (replayed_sender, replayed) = oneshot::channel();
        let controller_start =
            |shards| Some(ControllerStart { commands, replayed, shards, opened });
        Shards::spawn(shared, setup, controller, controller_start, |shards| {
            let journals = replay()?;
            shards.distribute_journals(journals)?;
            replayed_sender.send(()).map_err(|()| ControllerError::ShardStopped)?;
            let outcome = opened_receiver.recv().map_err(|_| ControllerError::ShardStopped)?;
            outcome.map_err(StartError::from)
        })
    }

    /// Starts the shards of a cluster's member. After the replay, `attach` gets the shards'
    /// mailboxes and the inbox of their commands for the controller. It returns when the shards
    /// have a metadata image.
    ///
    /// # Errors
    /// As [`Shards::start`].
    pub fn start_in_cluster(
        shared: &Arc<Shared>,
        setup: ShardsSetup,
        replay: impl FnOnce() -> Result<Vec<JournalFile>, StartError>,
        attach: impl FnOnce(
            Vec<Mailbox<ShardCommand>>,
            Inbox<ControllerCommand>,
        ) -> Result<(), StartError>,
    ) -> Result<Shards, StartError> {
        let (publisher, commands) = Mailbox::new();
        let no_controller = |_| None;
        Shards::spawn(shared, setup, publisher, no_controller, |shards| {
            let journals = replay()?;
            shards.distribute_journals(journals)?;
            attach(shards.mailboxes.clone(), commands)
        })
    }

    /// Starts the threads and calls `finish_start`. If either fails, the threads are stopped again.
    /// `controller_start` gets the shards' mailboxes, and returns the inputs of the controller if
    /// shard 0 is to run it.
    fn spawn(
        shared: &Arc<Shared>,
        setup: ShardsSetup,
        controller: Mailbox<ControllerCommand>,
        controller_start: impl FnOnce(Vec<Mailbox<ShardCommand>>) -> Option<ControllerStart>,
        finish_start: impl FnOnce(&Shards) -> Result<(), StartError>,
    ) -> Result<Shards, StartError> {
        let (mailboxes, inboxes): (Vec<_>, Vec<_>) =
            (0..shared.shards).map(|_| Mailbox::new()).unzip();
        let mut controller_start = controller_start(mailboxes.clone());
        let claims = cores::claim(shared.shards);
        let mut shards = Shards { mailboxes, claims, controller, threads: Vec::new() };
        let ShardsSetup { chosen, arrivals, faults } = setup;
        // These defaults affect only a shard that ends up with plain files.
        let mut config = shared.config.clone();
        if chosen.may_fall_back {
            config.fall_back_to_plain_files();
        }
        let engine = engine_options(shared, &config, chosen, faults);
        let all_disconnected = Arc::new(Barrier::new(shared.shards));
        // A ring's last worker never exits. At the limit on threads, that of an early shard would
        // take a later shard's place, so no shard begins before all have their threads.
        let all_spawned = Arc::new(Once::new());

        // For each shard: its commands, its new connections and its channel to the other shards.
        let inputs = inboxes.into_iter().zip(arrivals).zip(Channel::between(shared.shards));
        let spawned = inputs.enumerate().try_for_each(|(shard, ((inbox, arrivals), channel))| {
            let start = ShardStart {
                shard,
                shared: shared.clone(),
                engine: engine.clone(),
                setup: ShardSetup {
                    directory: shared.log_dir().storage.clone(),
                    may_fall_back: chosen.may_fall_back,
                    has_sync_pool: config.has_sync_pool,
                    shares_heap: false,
                },
                arrivals,
                inbox,
                controller: shards.controller.clone(),
                cluster_shards: shared.cluster.is_some().then(|| shards.mailboxes.clone()),
                controller_start: controller_start.take(),
                all_disconnected: all_disconnected.clone(),
            };
            let core = shards.claims.get(shard).map(|claim| claim.core);
            let options =
                ThreadOptions { name: format!("shard-{shard}"), core, runtime: RuntimeKind::Tokio };
            let group = shared.log_dir().storage.threads.clone();
            let all_spawned = all_spawned.clone();
            let thread = start_shard_thread(options, group, move || {
                all_spawned.wait();
                let channel = Rc::new(channel);
                channel.clone().drive(run(start, channel))
            });
            let thread =
                thread.map_err(|error| StartError::Shard { shard, reason: error.to_string() })?;
            shards.threads.push(thread);
            Ok(())
        });
        all_spawned.call_once(|| {});

        let Err(error) = spawned.and_then(|()| finish_start(&shards)) else { return Ok(shards) };
        // If a shard has ended, its own error says the most.
        let shard_error = shards.stop().into_iter().find_map(Result::err);
        Err(shard_error.unwrap_or(error))
    }

    /// Gives each shard its journal, and waits until the shards have confirmed that.
    fn distribute_journals(&self, journals: Vec<JournalFile>) -> Result<(), StartError> {
        let (response, responses) = mpsc::channel();
        for (mailbox, file) in self.mailboxes.iter().zip(journals) {
            let command = ShardCommand::Journal { file, response: response.clone() };
            mailbox.send_blocking(command).map_err(|_| ControllerError::ShardStopped)?;
        }
        drop(response);
        for outcome in responses {
            outcome?;
        }
        Ok(())
    }

    /// Waits until the controller has finished its current change. Otherwise the controller might
    /// have a closing shard create a partition, which would count as failed.
    pub fn drain_controller(&self) {
        let (response, receiver) = mpsc::channel();
        let _ = self.controller.send_blocking(ControllerCommand::Drain { response });
        let _ = receiver.recv();
    }

    /// Tells all shards to stop, and then waits for each.
    pub fn stop(self) -> Vec<Result<Closed, StartError>> {
        for mailbox in &self.mailboxes {
            // If a shard has stopped already, its thread's result says so.
            let _ = mailbox.send_blocking(ShardCommand::Stop);
        }
        self.threads.into_iter().enumerate().map(|(shard, thread)| join(shard, thread)).collect()
    }
}

/// Waits for a shard's thread, and turns each kind of failure into a [`StartError::Shard`].
fn join(shard: usize, thread: ShardThread) -> Result<Closed, StartError> {
    let failure = |reason: String| StartError::Shard { shard, reason };
    let runtime_result = thread.join().expect("the thread contains its panics");
    let engine_result = runtime_result.map_err(|error| failure(error.to_string()))?;
    engine_result.map_err(|error| match error {
        EngineError::Ring(error) => {
            failure(format!("{error}; --engine plain-file does without a ring"))
        }
        error => failure(error.to_string()),
    })
}

/// Runs a shard from its start to its end, on the shard's thread.
async fn run(start: ShardStart, channel: Rc<Channel<Message>>) -> Result<Closed, EngineError> {
    let engine = start.setup.start(start.engine)?;
    if let Some(limits) = state_limits(&start.shared.config.memory) {
        engine.limit_state(limits);
    }
    engine.set_read_policy(read_policy(&start.shared.config));
    let options = network_options(&start.shared.config);
    let links = Links {
        controller: start.controller,
        channel,
        on_effect: transactions::on_effect,
        on_task: share_groups::on_effect,
    };
    let broker = BrokerShard::new(start.shard, start.shared, engine.clone(), links);
    engine.core().host.set_hooks(hooks(&broker, start.cluster_shards));

    if broker.shared.cluster.is_some() {
        runtime::spawn(fetcher::run(broker.clone()));
        runtime::spawn(lagging::run(broker.clone()));
        runtime::spawn(healing::run(broker.clone()));
    }
    let stop = Rc::new(Notify::new());
    runtime::spawn(clock_sync::run(broker.clone()));
    runtime::spawn(apply::run(broker.clone(), start.inbox, stop.clone()));
    runtime::spawn(opener::run(broker.clone()));
    runtime::spawn(begin_syncs(broker.clone()));
    runtime::spawn(state_size::run(broker.clone()));
    runtime::spawn(holds::run(broker.clone()));
    runtime::spawn(pruning::run(broker.clone()));
    runtime::spawn(given_up::write_lines(broker.clone()));
    runtime::spawn(given_up::search_deleted(broker.clone()));
    runtime::spawn(cuts::check_after_start(broker.clone()));
    runtime::spawn(lowering::run(broker.clone()));
    runtime::spawn(tiering::run(broker.clone()));
    let service = BrokerService::new(broker.clone());
    runtime::spawn(service.clone().serve_shards());
    runtime::spawn(peers::watch(broker.clone()));
    if let Some(controller) = start.controller_start {
        runtime::spawn(controller.run(broker.clone()));
    }

    let serving =
        net::serve(&engine, broker.shared.log_dir().path(), start.arrivals, service, options);
    stop.notified().await;
    Ok(shard_stop::run(&broker, serving, &start.all_disconnected).await)
}

fn hooks(broker: &Rc<BrokerShard>, cluster_shards: Option<Vec<Mailbox<ShardCommand>>>) -> Hooks {
    let weak = Rc::downgrade(broker);
    let exists =
        move |name| weak.upgrade().is_some_and(|broker| keeps_points(&broker.image(), name));
    let weak = Rc::downgrade(broker);
    let note_deletion = move |name: PartitionName, offsets| {
        if let Some(broker) = weak.upgrade() {
            overtaking::note_deletion(&broker, name.topic, name.partition, offsets);
        }
    };
    Hooks {
        raise_epoch: cluster_shards.is_none().then(|| opener::epoch_hook(broker)),
        record_cut: cluster_shards.map(|shards| truncations::hook(broker, shards)),
        keeps_points: Some(Box::new(exists)),
        note_deletion: Some(Box::new(note_deletion)),
    }
}

/// Lets the engine's background syncs begin once the shard serves.
async fn begin_syncs(broker: Rc<BrokerShard>) {
    let Some(policy) = broker.shared.config.sync else { return };
    broker.served().await;
    let shared = broker.shared.clone();
    broker.engine.core().upkeep.begin_syncs(policy, move || {
        let (opened_count, partition_count) = shared.progress.counts();
        opened_count == partition_count
    });
}

impl ControllerStart {
    async fn run(self, broker: Rc<BrokerShard>) {
        // If either channel fails, the start was given up, and the command to stop follows.
        let Ok(()) = self.replayed.await else { return };
        match Controller::start(broker, self.shards, self.commands).await {
            Ok(controller) => {
                let _ = self.opened.send(Ok(()));
                controller.run().await;
            }
            Err(error) => {
                let _ = self.opened.send(Err(error));
            }
        }
    }
}

fn engine_options(
    shared: &Shared,
    config: &ServerConfig,
    chosen: ChosenEngine,
    faults: Option<FaultHook>,
) -> EngineOptions {
    let defaults = EngineOptions::new(shared.log_dir().path().to_owned(), chosen.kind);
    let index_portion = config.memory.portion(MemoryUse::SealedIndexes).unwrap_or(u64::MAX);
    EngineOptions {
        sealed_index_bytes_max: defaults.sealed_index_bytes_max.min(ByteCount(index_portion)),
        retention_check_ms: config.retention_check_ms,
        first_retention_ms: config.first_task_delay_ms,
        sealed_files_max: capacity::sealed_files_max(config),
        files_max: capacity::descriptors_max(config, shared.shards),
        splice_bytes_min: config.splice_bytes_min,
        ring: ring_options(config),
        cleaner: config.cleaner.share(shared.shards),
        write_behind: write_cache::of_shard(config, shared.shards),
        faults,
        ..defaults
    }
}

fn read_policy(config: &ServerConfig) -> ReadPolicy {
    let defaults = ReadPolicy::default();
    let limit = |user, own_max: ByteCount| {
        config.memory.portion(user).map_or(own_max, |portion| own_max.min(ByteCount(portion)))
    };
    ReadPolicy {
        first_pass: config.first_pass,
        buffer_bytes_max: limit(MemoryUse::ReadBuffers, defaults.buffer_bytes_max),
        page_cache_bytes_max: limit(MemoryUse::LoadedPages, defaults.page_cache_bytes_max),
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
