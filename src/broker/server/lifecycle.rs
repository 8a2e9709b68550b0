//! The broker as a whole: starts the shards, keeps the files at the directory's root, stops in
//! order.
//!
//! One thread per shard, one that accepts, and one for the control plane's file work (checkpoints,
//! removal of deleted directories), so that no shard ever waits for a file of the root.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::broker::background::threads::{self, BackgroundTasks};
use crate::broker::backup;
use crate::broker::clients::copies::Copies;
use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::handover;
use crate::broker::cluster::member::{Attachment, Departure, GivesUp, Joining, Member};
use crate::broker::control::controller::ControllerError;
use crate::broker::control::takeover;
use crate::broker::coordinators::CoordinatorMemory;
use crate::broker::declared_topics;
use crate::broker::files::capacity;
use crate::broker::files::directory::DataDirectory;
use crate::broker::files::log_dir::LogDir;
use crate::broker::files::remote_guard;
use crate::broker::files::startup_state::StartupState;
use crate::broker::files::store;
use crate::broker::listeners::Listeners;
use crate::broker::metadata::log_levels::LogLevels;
use crate::broker::metadata::placement::SHARDS_MAX;
use crate::broker::state::commands::{Closed, Opened, ShardCommand};
use crate::broker::state::membership::Membership;
use crate::broker::state::progress::Progress;
use crate::broker::state::{BrokerShard, Shared};
use crate::config::{ConfigError, MemoryUse, ServerConfig};
use crate::disk::faults::FaultHook;
use crate::log::JournalError;
use crate::logger;
pub use crate::monitor::Monitor;
use crate::monitor::unattended;
use crate::net::{Acceptor, Dispatcher};
use crate::ring::SetupFlags;
use crate::ring::probe::probe;
pub use crate::server::error::{StartError, StopError};
use crate::server::in_process::InProcess;
use crate::server::ports::{Listen, Ports};
use crate::server::ready_lines::{durability_line, ready_lines, remote_line};
use crate::server::restored::Recorded;
use crate::server::shards::{Shards, Starting};
use crate::server::{directory_size, memory, write_cache};
use crate::shard::journals::{self, Journals, retire_journals};
use crate::shard::runtime::{self, RuntimeKind};
use crate::shard::{EngineKind, Watchdog, now};
use crate::sorting::DynSort;
use crate::tiered::Tier;
use crate::units::ByteCount;
use crate::wire::topics::NodeEndpoint;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::start::server";

/// While a start is waited for: how often it may be given up, and how often it says where it is.
const ASK_EVERY: Duration = Duration::from_millis(20);
const SAY_EVERY: Duration = Duration::from_secs(2);

/// Which engine is wanted (`--engine`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EngineChoice {
    /// The ring where it works, else plain files.
    Auto,
    /// The ring or nothing.
    Uring,
    /// Plain files.
    PlainFile,
}

/// What a broker starts with.
#[derive(Clone)]
pub struct ServerOptions {
    /// The settings.
    pub config: ServerConfig,
    /// The data directory; made when it isn't there.
    pub directory: PathBuf,
    /// Where its first listener listens; the others are in the settings.
    pub listen: Listen,
    /// Host and port that clients are told, when they differ from `listen`; port 0: the one bound.
    pub advertise: Option<(String, u16)>,
    /// How many shards.
    pub shards: usize,
    /// Which engine.
    pub engine: EngineChoice,
    /// Levels of what this process logs, for clients to change; without, they can't.
    pub log_levels: Option<Arc<LogLevels>>,
    /// Faults for tests; `None` in production.
    pub faults: Option<FaultHook>,
}

/// A running broker.
pub struct Server {
    shared: Arc<Shared>,
    /// Whether the last run has crashed.
    recovers: bool,
    /// `None` in standalone mode.
    member: Option<Member>,
    acceptor: Acceptor,
    dispatcher: Dispatcher,
    addresses: Vec<(usize, SocketAddr)>,
    shards: Shards,
    background_tasks: BackgroundTasks,
    /// `None` in a recovery, which serves nobody.
    backups: Option<backup::Listener>,
    monitor: Monitor,
    lines: Vec<String>,
}

impl Server {
    /// Starts a broker and returns when it is ready.
    ///
    /// # Errors
    /// The reason, with what to do about it; nothing is left running.
    pub fn start(options: ServerOptions) -> Result<Server, StartError> {
        let server = Server::begin(options)?;
        if let Err(error) = server.wait_until_complete(|| false) {
            // The cause of the failed start says more than a failure of the stop.
            let _ = server.stop();
            return Err(error);
        }
        Ok(server)
    }

    /// Starts a broker and returns as soon as it serves; recovery goes on meanwhile.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub fn begin(options: ServerOptions) -> Result<Server, StartError> {
        Server::begin_unless(options, &|| false)
    }

    /// Starts a broker like [`Server::begin`]. A node of a cluster lets clients in only when it is
    /// ready, and asks `gives_up` while it waits for the controllers.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub fn begin_unless(
        mut options: ServerOptions,
        gives_up: GivesUp<'_>,
    ) -> Result<Server, StartError> {
        check(&options)?;
        let chosen = choose(options.engine, &mut options.config)?;
        options.config.fit_memory(memory::cgroup_limit(), options.shards);
        let faults = declared_topics::faults(&options.config);
        if !faults.is_empty() {
            return Err(StartError::Declared(ConfigError(faults)));
        }
        directory_size::check(&options.directory, &options.config)?;
        let recorded = Recorded::read(&options.directory);
        recorded.check_access(&options.config)?;
        recorded.keep_retention(&mut options.config);
        let tier = open_tier(&options.config)?;
        capacity::fit(&mut options.config, chosen.kind, options.shards);
        let ports = Ports::listen(&options)?;
        let (member, directory) = take_directory(&options, &ports, gives_up)?;
        recorded.mark_backup(directory.path())?;
        let shards = u32::try_from(options.shards).expect("shards are at most SHARDS_MAX");
        let recovers = !directory.was_clean && directory.metadata_log()?.is_some();
        let wanted = options.config.journal;
        match (recovers, &member, ports.addresses.first()) {
            (true, None, Some((_, address))) => {
                logger::warn!(
                    target: LOGGER,
                    "the last stop was not clean: recovering, and serving on {address}"
                );
            }
            (true, ..) => logger::warn!(target: LOGGER, "the last stop was not clean: recovering"),
            (false, ..) => {}
        }
        let part_bytes = memory::replay_part_bytes(&options.config);
        let replay = |root: &DataDirectory| {
            let journals = journals::start(root.path(), root.id(), shards, wanted, part_bytes)?;
            logger::info!(target: LOGGER, "durability: {}", journals.line);
            Ok(journals)
        };
        let member = member.map(|it| (it, gives_up));
        let server = Server::open(options, chosen, directory, replay, member, ports, tier)?;
        recorded.replace(&server.shared);
        let backups =
            backup::Listener::start(server.shared.log_dir().path(), &server.shards.mailboxes);
        Ok(Server { recovers, backups, ..server })
    }

    /// Waits until all partitions that need it are recovered, and a node of a cluster is unfenced.
    /// Says what was found; `None` when `gives_up` says so before, or after a fault.
    pub fn wait_until_ready(&self, mut gives_up: impl FnMut() -> bool) -> Option<Vec<Opened>> {
        let Some(member) = &self.member else { return self.wait_until_recovered(gives_up) };
        let mut is_over = || gives_up() || member.has_failed();
        let opened = self.wait_until_recovered(&mut is_over)?;
        while !member.wait_until_serving(ASK_EVERY) {
            if is_over() {
                return None;
            }
        }
        Some(opened)
    }

    /// Waits like [`Server::wait_until_ready`], and then until the declared topics exist. Returns
    /// whether they do, which is false when `gives_up` says so before, or after a fault.
    ///
    /// # Errors
    /// A declared topic can't be created. The caller has to stop the server.
    pub fn wait_until_complete(
        &self,
        mut gives_up: impl FnMut() -> bool,
    ) -> Result<bool, StartError> {
        if self.wait_until_ready(&mut gives_up).is_none() {
            return Ok(false);
        }
        if self.shared.config.declared_topics.is_empty() {
            return Ok(true);
        }
        let (response, answered) = mpsc::channel();
        let create = move |broker: &Rc<BrokerShard>| {
            let broker = broker.clone();
            runtime::spawn(
                async move { drop(response.send(declared_topics::create(&broker).await)) },
            );
        };
        let order = ShardCommand::Look(Box::new(create));
        self.shards.mailboxes[0].send_blocking(order).map_err(|_| ControllerError::ShardStopped)?;
        while !gives_up() && !self.member.as_ref().is_some_and(Member::has_failed) {
            match answered.recv_timeout(ASK_EVERY) {
                Ok(Ok(())) => return Ok(true),
                Ok(Err(fault)) => return Err(StartError::Declared(ConfigError(vec![fault]))),
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(ControllerError::ShardStopped.into());
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        Ok(false)
    }

    /// Has `call` called when the node can't stay in its cluster; [`Server::stop`] says why.
    pub fn on_fault(&self, call: impl FnOnce() + Send + 'static) {
        if let Some(member) = &self.member {
            member.on_fault(Box::new(call));
        }
    }

    fn wait_until_recovered(&self, mut gives_up: impl FnMut() -> bool) -> Option<Vec<Opened>> {
        let progress = &self.shared.progress;
        let mut said = Instant::now();
        while !gives_up() {
            if let Some(mut opened) = progress.wait(ASK_EVERY) {
                if self.recovers {
                    let ms = self.shared.started.elapsed().as_millis();
                    let bytes_read: u64 = opened.iter().map(|(_, it)| it.checked.0).sum();
                    logger::warn!(
                        target: LOGGER,
                        partitions = opened.len(), bytes_read, ms, "recovered"
                    );
                }
                let log_dir = self.shared.log_dir();
                log_dir.startup_state().unclean_shutdown.record_boot_id(log_dir.path());
                opened.dyn_sort_by(|(one, _), (other, _)| one.cmp(other));
                return Some(opened);
            }
            if SAY_EVERY <= said.elapsed() {
                let (done, total) = progress.counts();
                logger::warn!(target: LOGGER, "recovering: {done} of {total} partitions");
                said = Instant::now();
            }
        }
        None
    }

    /// Serves a directory to the clients that come to these ports, or to nobody.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub(super) fn open(
        options: ServerOptions,
        chosen: Chosen,
        directory: DataDirectory,
        replay: impl FnOnce(&DataDirectory) -> Result<Journals, JournalError>,
        mut member: Option<(Member, GivesUp<'_>)>,
        Ports { sockets, addresses, endpoints, listeners }: Ports,
        tier: Option<Arc<Tier>>,
    ) -> Result<Server, StartError> {
        let faults = options.faults.clone();
        let cluster = member.as_ref().map(|it| it.0.membership());
        let shared = Arc::new(share(options, directory, endpoints, listeners, cluster, tier));
        let (dispatcher, arrivals) = Dispatcher::new(&shared.watchdogs);
        let limits = shared.listeners.limits.clone();
        // The metadata log may have withdrawn a trust store or shortened sessions, and whoever came
        // in before it is read would stay in. A node of a cluster lets them in when it is unfenced.
        if shared.listeners.have_tls_or_sasl() || member.is_some() {
            limits.hold();
        }
        let acceptor =
            Acceptor::start(sockets, dispatcher.clone(), limits).map_err(StartError::Accept)?;
        let starting = Starting { chosen, arrivals, faults };
        let mut lines = Vec::new();
        let mut unwritten_max = ByteCount(0);
        let replay = || {
            let log_dir = shared.log_dir();
            let journals = replay(&log_dir.root)?;
            log_dir.note_startup_state(StartupState::of(&log_dir.root, &journals)?);
            let cached = write_cache::unwritten_bytes_max(&shared.config, &journals.files);
            lines.push(durability_line(&shared, &journals, cached.as_ref().err()));
            unwritten_max = cached.unwrap_or_default();
            if let (Some(cluster), false) = (&shared.cluster, log_dir.startup_state().was_clean) {
                // The clean marker may have said otherwise.
                cluster.note_loss();
            }
            Ok(journals.files)
        };
        let shards = match &mut member {
            None => Shards::start(&shared, starting, replay)
                .inspect(|_| shared.listeners.limits.release())?,
            Some((member, gives_up)) => {
                let attach = |shards, commands| {
                    let attachment = Attachment { shared: shared.clone(), shards, commands };
                    Ok(member.attach(attachment, *gives_up)?)
                };
                Shards::start_in_cluster(&shared, starting, replay, attach)?
            }
        };
        lines.extend(remote_line(&shared));
        lines.extend(ready_lines(&shared, chosen, &shards, &addresses));
        let mut background_tasks = threads::start(&shared, shards.mailboxes.clone(), unwritten_max);
        let monitor = Monitor::new(shared.clone(), shards.mailboxes.clone());
        unattended::start(&mut background_tasks, monitor.clone());
        Ok(Server {
            shared,
            monitor,
            recovers: false,
            member: member.map(|it| it.0),
            acceptor,
            dispatcher,
            addresses,
            shards,
            background_tasks,
            backups: None,
            lines,
        })
    }

    /// How acknowledgements are made durable; then broker id, address, cores and engine.
    pub fn ready_lines(&self) -> &[String] {
        &self.lines
    }

    /// Where it listens; the first is the one that is announced.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.addresses.iter().map(|it| it.1)
    }

    /// The listener number and address of each socket.
    pub fn listening(&self) -> &[(usize, SocketAddr)] {
        &self.addresses
    }

    /// For whoever scrapes.
    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// For the REST port.
    pub fn in_process(&self) -> InProcess {
        InProcess::new(self.shared.clone(), self.dispatcher.clone(), self.monitor.clone())
    }

    /// Starts the clock of the stop, for a caller that has to stop other ports first. Returns the
    /// time of the first call.
    pub fn begin_stop(&self) -> Instant {
        *self.shared.stop_began.get_or_init(Instant::now)
    }

    /// Stops in order: a node of a cluster hands its leaderships over and leaves the ISRs, the
    /// requests that were taken are answered, every partition is closed, checkpoints and the clean
    /// marker are written.
    ///
    /// # Errors
    /// What could not be closed; the next start then recovers.
    pub fn stop(mut self) -> Result<(), StopError> {
        let storing_ends = self.begin_stop() + self.shared.config.disk_timeout;
        // After a fault the node has begun to leave already.
        if self.member.as_ref().is_some_and(|it| !it.has_failed()) {
            handover::prepare(&self.shards.mailboxes, storing_ends);
        }
        let Some(mut departure) = self.member.take().map(Member::leave) else {
            return self.close(None);
        };
        match departure.fault.take() {
            None => self.close(Some(&departure)),
            // Closing would wait for that shard. The journals have all that was confirmed.
            Some(fault @ ClusterFault::HungShard { .. }) => Err(StopError::Cluster(fault)),
            Some(fault) => {
                if let Err(error) = self.close(Some(&departure)) {
                    logger::error!(target: LOGGER, "the next start recovers: {error}");
                }
                Err(StopError::Cluster(fault))
            }
        }
    }

    fn close(mut self, departure: Option<&Departure>) -> Result<(), StopError> {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        drop(self.acceptor);
        drop(self.backups);
        self.background_tasks.request_stop();
        self.shared.log_dir().reserve.release();
        self.shards.drain_controller();
        let mut all = Closed::default();
        for closed in self.shards.stop() {
            match closed {
                Ok(closed) => {
                    all.reports.extend(closed.reports);
                    all.failed.extend(closed.failed);
                    all.unrecovered += closed.unrecovered;
                    all.has_dropped_batches |= closed.has_dropped_batches;
                }
                Err(reason) => all.failed.push(reason.to_string()),
            }
        }
        all.reports.dyn_sort_by(|one, other| one.key.cmp(&other.key));
        // What it was writing comes before the last word.
        self.background_tasks.stop();
        let root = &self.shared.log_dir().root;
        let _alone = root.checkpointing.lock();
        // The control thread may have been at it.
        self.shared.log_dir().reserve.release();
        if all.has_dropped_batches {
            return Err(StopError::SlowDisk);
        }
        root.write_checkpoints(&all.reports)?;
        if !all.failed.is_empty() {
            return Err(StopError::Unclosed(all.failed));
        }
        if self.shared.tier.is_some() || remote_guard::exists(root.path()) {
            remote_guard::update(root.path())?;
        }
        retire_journals(root.path())?;
        if 0 < all.unrecovered {
            return Err(StopError::Unrecovered(all.unrecovered));
        }
        Ok(departure
            .map_or_else(|| root.mark_clean(), |it| root.mark_clean_at(it.clean_epoch()))?)
    }
}

/// A node of a cluster has to be admitted and registered before it may change its directory.
fn take_directory(
    options: &ServerOptions,
    ports: &Ports,
    gives_up: GivesUp<'_>,
) -> Result<(Option<Member>, DataDirectory), StartError> {
    let ServerOptions { config, directory, .. } = options;
    if store::has_marker(directory) {
        return Ok((None, takeover::begin(directory, config)?));
    }
    let Some(cluster) = &config.cluster else {
        let node = config.node_id;
        let cluster_id = config.cluster_id.as_deref();
        return Ok((None, DataDirectory::open(directory, node, cluster_id, now())?));
    };
    let Ports { listeners, endpoints, .. } = ports;
    let joining = Joining { config, cluster, directory, listeners, endpoints };
    let (member, directory) = Member::join(joining, gives_up)?;
    Ok((Some(member), directory))
}

/// Sends no request, so that the server starts while the store is away.
fn open_tier(config: &ServerConfig) -> Result<Option<Arc<Tier>>, StartError> {
    let Some(location) = config.remote() else { return Ok(None) };
    Ok(Some(Tier::new(config.open_bucket(&location)?, config.tier_options())))
}

fn share(
    options: ServerOptions,
    directory: DataDirectory,
    endpoints: Vec<NodeEndpoint>,
    listeners: Listeners,
    cluster: Option<Arc<Membership>>,
    tier: Option<Arc<Tier>>,
) -> Shared {
    Shared {
        endpoints,
        listeners,
        node: options.config.node_id,
        watchdogs: (0..options.shards).map(|_| Watchdog::default()).collect(),
        copies: Copies::new(options.config.memory.portion(MemoryUse::Copies)),
        coordinator_memory: CoordinatorMemory::new(options.config.memory),
        lent_files_max: capacity::lent_files_max(options.shards),
        tier,
        started: Instant::now(),
        meters: Mutex::default(),
        share_sessions: Mutex::default(),
        shards: options.shards,
        cluster_id: directory.identity.cluster_id.clone(),
        log_dirs: [LogDir::new(directory, options.config.reserve_bytes)],
        cluster,
        progress: Progress::default(),
        is_stopping: AtomicBool::new(false),
        stop_began: OnceLock::new(),
        producer_ids: Mutex::default(),
        log_levels: options.log_levels,
        security_warning: OnceLock::new(),
        config: options.config,
    }
}

/// The engine that runs, and the runtime of the network side.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chosen {
    pub kind: EngineKind,
    pub runtime: RuntimeKind,
}

pub(super) fn check(options: &ServerOptions) -> Result<(), StartError> {
    let shards = options.shards;
    if (1..=SHARDS_MAX).contains(&shards) {
        return Ok(());
    }
    Err(StartError::Shards { shards })
}

/// Chooses the engine and the runtime, and fits the defaults to a fallback.
pub(super) fn choose(
    choice: EngineChoice,
    config: &mut ServerConfig,
) -> Result<Chosen, StartError> {
    let found = probe().ring;
    let runtime = match &found {
        // The edge's ring asks for all flags, and has no way back on Linux 5.19.
        Ok(features) if features.socket_reads_wait && features.flags == SetupFlags::All => {
            RuntimeKind::Uring
        }
        Ok(_) | Err(_) => RuntimeKind::Tokio,
    };
    match (choice, found) {
        (EngineChoice::Auto | EngineChoice::Uring, Ok(_)) => {
            Ok(Chosen { kind: EngineKind::Ring, runtime })
        }
        (EngineChoice::PlainFile, _) => Ok(Chosen { kind: EngineKind::PlainFile, runtime }),
        (EngineChoice::Uring, Err(error)) => Err(StartError::Refused { reason: error.to_string() }),
        (EngineChoice::Auto, Err(error)) => {
            config.fall_back_to_plain_files();
            let form = config.plain_files_summary();
            logger::warn!(target: LOGGER, "{error}. Serving with plain files instead ({form})");
            Ok(Chosen { kind: EngineKind::PlainFile, runtime })
        }
    }
}
