//! The life cycle of the broker: starts the shards, maintains the files at the root of the data
//! directory, and stops in order.
//!
//! There is one thread for each shard, and one that accepts connections. Another thread does the
//! control plane's file work (checkpoints, removal of deleted directories), so that no shard ever
//! waits for a file of the root.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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
use crate::broker::files::cuts::CutFile;
use crate::broker::files::directory::{DataDirectory, DirectoryError};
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
use crate::broker::state::unread::Unread;
use crate::broker::state::{BrokerShard, Shared};
use crate::config::commands::CommandTarget;
use crate::config::{ConfigError, MemoryUse, ServerConfig};
use crate::disk::faults::FaultHook;
use crate::format::clean_shutdown;
use crate::internals::backup::is_backup;
use crate::internals::{CloseError, Stop};
use crate::log::JournalError;
use crate::logger;
use crate::monitor::{Monitor, unattended};
use crate::net::{Acceptor, Dispatcher};
use crate::server::engine_choice::{self, ChosenEngine};
pub use crate::server::error::{StartError, StopError};
use crate::server::in_process::InProcess;
use crate::server::ports::{Listen, Ports};
use crate::server::ready_lines::{durability_line, plain_files_line, ready_lines, remote_line};
use crate::server::recorded_settings::RecordedSettings;
use crate::server::shards::{Shards, ShardsSetup};
use crate::server::{directory_size, memory, write_cache};
use crate::shard::journals::{Journals, ReplayLimits};
use crate::shard::runtime;
use crate::shard::{Watchdog, now};
use crate::sorting::DynSort;
use crate::tiered::Tier;
use crate::units::ByteCount;
use crate::wire::topics::NodeEndpoint;

/// The name under which operators filter these lines.
pub(super) const LOGGER: &str = "uringlog::broker::start::server";

/// The interval at which a waiting start checks whether it should give up.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval at which a recovery logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A group coordinator that takes longer to apply its cuts does so at the next start.
const LOWERING_WAIT_MAX: Duration = Duration::from_secs(30);

/// The requested storage engine (`--engine`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EngineChoice {
    /// io_uring where it works, and plain files otherwise.
    Auto,
    /// io_uring. The start fails where that is not available.
    Uring,
    /// Plain files.
    PlainFile,
}

/// The options with which a broker starts.
#[derive(Clone)]
pub struct ServerOptions {
    /// The settings.
    pub config: ServerConfig,
    /// The data directory. It is created if it doesn't exist.
    pub directory: PathBuf,
    /// The address of the first listener. The other listeners are in the settings.
    pub listen: Listen,
    /// The host and port that are advertised to clients, if they differ from `listen`. Port 0
    /// stands for the port that was bound.
    pub advertise: Option<(String, u16)>,
    /// The number of shards.
    pub shards: usize,
    /// The storage engine.
    pub engine: EngineChoice,
    /// The log levels of this process, which clients may then change. With `None`, they can't.
    pub log_levels: Option<Arc<LogLevels>>,
    /// Faults for tests; `None` in production.
    pub faults: Option<FaultHook>,
}

/// A running broker.
pub struct Server {
    shared: Arc<Shared>,
    /// Whether the last run has crashed, so that this start recovers.
    is_recovering: bool,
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
    ready_lines: Vec<String>,
}

/// A cluster's member whose shards are yet to start.
pub(super) struct JoiningMember<'a> {
    member: Member,
    /// Returns true if the start should stop waiting for the controllers.
    gives_up: GivesUp<'a>,
}

impl Server {
    /// Starts a broker and returns when it is ready.
    ///
    /// # Errors
    /// The reason for the failure, with its remedy. Nothing is left running.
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
    /// ready. While it waits for the controllers it calls `gives_up`, and aborts if that returns
    /// true.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub fn begin_unless(
        mut options: ServerOptions,
        gives_up: GivesUp<'_>,
    ) -> Result<Server, StartError> {
        check_shard_count(&options)?;
        if is_backup(&options.directory) {
            return Err(StartError::Backup(options.directory));
        }
        let chosen = engine_choice::choose(&mut options)?;
        options.config.fit_memory(memory::cgroup_limit(), options.shards);
        fit_disk(&mut options);
        let faults = declared_topics::faults(&options.config);
        if !faults.is_empty() {
            return Err(StartError::Declared(ConfigError(faults)));
        }
        directory_size::check(&options.directory, &options.config)?;

        let recorded = RecordedSettings::read(&options.directory);
        recorded.check_access(&options.config)?;
        recorded.keep_retention(&mut options.config);

        let tier = open_tier(&options.config)?;
        capacity::fit(&mut options.config, chosen.kind, options.shards);
        let ports = Ports::listen(&options)?;
        CommandTarget::new(&options.config, &options.directory, &ports.endpoints).use_in_log();
        let (member, directory) = take_directory(&options, &ports, gives_up)?;
        recorded.mark_backup(directory.path())?;

        let is_recovering = !directory.was_clean && directory.metadata_log()?.is_some();
        if is_recovering {
            if member.is_none()
                && let Some((_, address)) = ports.addresses.first()
            {
                logger::warn!(
                    target: LOGGER,
                    "the last stop was not clean: recovering, and serving on {address}"
                );
            } else {
                logger::warn!(target: LOGGER, "the last stop was not clean: recovering");
            }
        }

        let journal_config = options.config.journal;
        let part_bytes_max = memory::replay_part_bytes(&options.config);
        let limits = ReplayLimits { part_bytes_max, ..ReplayLimits::default() };
        let replay = |log_dir: &LogDir| {
            let journals = log_dir.storage.replay(log_dir.id(), journal_config, limits)?;
            logger::info!(target: LOGGER, "durability: {}", journals.line);
            Ok(journals)
        };
        let joining = member.map(|member| JoiningMember { member, gives_up });
        let server = Server::open(options, chosen, directory, replay, joining, ports, tier)?;

        recorded.replace(&server.shared);
        let backups =
            backup::Listener::start(server.shared.log_dir().path(), &server.shards.mailboxes);
        Ok(Server { is_recovering, backups, ..server })
    }

    /// Waits until all partitions that need it are recovered, and a node of a cluster is unfenced.
    /// Returns a report on each partition that was opened. Returns `None` if `gives_up` returns
    /// true first, or after a fault in the cluster.
    pub fn wait_until_ready(&self, mut gives_up: impl FnMut() -> bool) -> Option<Vec<Opened>> {
        let Some(member) = &self.member else { return self.wait_until_recovered(gives_up) };
        let mut should_abort = || gives_up() || member.has_failed();
        let opened = self.wait_until_recovered(&mut should_abort)?;
        while !member.wait_until_serving(POLL_INTERVAL) {
            if should_abort() {
                return None;
            }
        }
        Some(opened)
    }

    /// Waits like [`Server::wait_until_ready`], and then until the declared topics exist. Returns
    /// false if `gives_up` returns true first, or after a fault in the cluster.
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

        let (response, receiver) = mpsc::channel();
        let create_topics = move |broker: &Rc<BrokerShard>| {
            let broker = broker.clone();
            runtime::spawn(async move {
                let outcome = declared_topics::create(&broker).await;
                let _ = response.send(outcome);
            });
        };
        let command = ShardCommand::Look(Box::new(create_topics));
        self.shards.mailboxes[0]
            .send_blocking(command)
            .map_err(|_| ControllerError::ShardStopped)?;

        while !gives_up() && !self.member.as_ref().is_some_and(Member::has_failed) {
            match receiver.recv_timeout(POLL_INTERVAL) {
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

    /// Waits a limited time until the groups have gone back to the cuts that the start has found.
    pub(super) fn await_lowering(&self) {
        let deadline = Instant::now() + LOWERING_WAIT_MAX;
        while self.shared.cuts.has_work() {
            if deadline <= Instant::now() {
                logger::warn!(
                    target: LOGGER,
                    "some groups have yet to go back to where their logs were cut. The next start \
                     of uringlog lowers their offsets, but Kafka would not"
                );
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Registers `call`, which runs when the node can't stay in its cluster. [`Server::stop`] then
    /// returns the reason.
    pub fn on_fault(&self, call: impl FnOnce() + Send + 'static) {
        if let Some(member) = &self.member {
            member.on_fault(Box::new(call));
        }
    }

    fn wait_until_recovered(&self, mut gives_up: impl FnMut() -> bool) -> Option<Vec<Opened>> {
        let progress = &self.shared.progress;
        let mut last_logged_at = Instant::now();
        while !gives_up() {
            if let Some(mut opened) = progress.wait(POLL_INTERVAL) {
                if self.is_recovering {
                    let ms = self.shared.started.elapsed().as_millis();
                    let bytes_read: u64 = opened.iter().map(|(_, report)| report.checked.0).sum();
                    logger::warn!(
                        target: LOGGER,
                        partitions = opened.len(), bytes_read, ms, "recovered"
                    );
                }
                let log_dir = self.shared.log_dir();
                log_dir.startup_state().unclean_shutdown.record_boot_id(log_dir.path());
                opened.dyn_sort_by(|(left_key, _), (right_key, _)| left_key.cmp(right_key));
                return Some(opened);
            }
            if PROGRESS_INTERVAL <= last_logged_at.elapsed() {
                let (done, total) = progress.counts();
                let work = if self.is_recovering { "recovering" } else { "opening" };
                logger::warn!(target: LOGGER, "{work}: {done} of {total} partitions");
                last_logged_at = Instant::now();
            }
        }
        None
    }

    /// Starts the threads that serve a directory. Clients connect through the given ports, of which
    /// a recovery has none. `replay` replays the journals once the shards run.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub(super) fn open(
        options: ServerOptions,
        chosen: ChosenEngine,
        directory: DataDirectory,
        replay: impl FnOnce(&LogDir) -> Result<Journals, JournalError>,
        mut joining: Option<JoiningMember<'_>>,
        Ports { sockets, addresses, endpoints, listeners }: Ports,
        tier: Option<Arc<Tier>>,
    ) -> Result<Server, StartError> {
        let faults = options.faults.clone();
        let cluster = joining.as_ref().map(|joining| joining.member.membership());
        let shared =
            Arc::new(shared_state(options, directory, endpoints, listeners, cluster, tier));
        let (dispatcher, arrivals) = Dispatcher::new(&shared.watchdogs);
        let limits = shared.listeners.limits.clone();
        // Connections are held back until the metadata log is read. That log may have withdrawn a
        // trust store or shortened sessions, and a client that came in earlier would stay in. A
        // node of a cluster lets clients in when it is unfenced.
        if shared.listeners.have_tls_or_sasl() || joining.is_some() {
            limits.suspend();
        }
        let acceptor = Acceptor::start(sockets, dispatcher.clone(), limits, chosen.accept_runtime)
            .map_err(StartError::Accept)?;
        let background_tasks =
            BackgroundTasks::prepare(&shared.config).map_err(StartError::Thread)?;

        let setup = ShardsSetup { chosen, arrivals, faults };
        let mut lines = Vec::new();
        let mut unwritten_max = ByteCount(0);
        let mut start_loan = None;
        let replay = || {
            let log_dir = shared.log_dir();
            let journals = replay(log_dir)?;
            start_loan = Some(log_dir.reserve.adopt(log_dir.root.found_reserve));
            let points = log_dir.storage.durable_points().clone();
            let mode = shared.config.durability();
            log_dir.note_startup_state(StartupState::of(&log_dir.root, &journals, points, mode)?);
            let cache_check = write_cache::unwritten_bytes_max(&shared.config, &journals.files);
            lines.push(durability_line(&shared, &journals, cache_check.as_ref().err()));
            unwritten_max = cache_check.unwrap_or_default();
            if let Some(cluster) = &shared.cluster
                && !log_dir.startup_state().was_clean
            {
                // Records may be lost, even if the clean marker said otherwise when the member
                // joined.
                cluster.note_loss();
            }
            Ok(journals.files)
        };
        let shards = match &mut joining {
            None => {
                let shards = Shards::start(&shared, setup, replay)?;
                shared.listeners.limits.resume();
                shards
            }
            Some(JoiningMember { member, gives_up }) => {
                let attach = |shards, commands| {
                    let attachment = Attachment { shared: shared.clone(), shards, commands };
                    Ok(member.attach(attachment, *gives_up)?)
                };
                Shards::start_in_cluster(&shared, setup, replay, attach)?
            }
        };
        drop(start_loan);

        lines.extend(remote_line(&shared));
        lines.extend(ready_lines(&shared, chosen, &shards, &addresses));
        lines.extend(plain_files_line(&shared, chosen));
        threads::start(&background_tasks, &shared, shards.mailboxes.clone(), unwritten_max);
        let monitor = Monitor::new(shared.clone(), shards.mailboxes.clone());
        unattended::start(&background_tasks, monitor.clone());
        Ok(Server {
            shared,
            monitor,
            is_recovering: false,
            member: joining.map(|joining| joining.member),
            acceptor,
            dispatcher,
            addresses,
            shards,
            background_tasks,
            backups: None,
            ready_lines: lines,
        })
    }

    /// The lines to print when the server is ready. The first says how acknowledged records are
    /// made durable. Later ones give the broker's id, address, cores and engine.
    pub fn ready_lines(&self) -> &[String] {
        &self.ready_lines
    }

    /// The addresses that the server listens on. The first is the one that is announced.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.addresses.iter().map(|&(_, address)| address)
    }

    /// The listener number and address of each socket.
    pub fn listening(&self) -> &[(usize, SocketAddr)] {
        &self.addresses
    }

    /// See [`CommandTarget::login_advice`].
    pub fn login_advice(&self) -> Option<String> {
        self.shared.command_target().login_advice()
    }

    /// Returns the source of the metrics and the status page.
    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Returns the REST port's access to the broker.
    pub fn in_process(&self) -> InProcess {
        InProcess::new(self.shared.clone(), self.dispatcher.clone(), self.monitor.clone())
    }

    /// Starts the clock of the stop, for a caller that has to stop other ports first. Returns the
    /// time of the first call.
    pub fn begin_stop(&self) -> Instant {
        *self.shared.stop_began.get_or_init(Instant::now)
    }

    /// Stops in order. A node of a cluster first hands its leaderships over and leaves the ISRs.
    /// Then the requests that were taken get their responses, every partition is closed, and the
    /// checkpoints and the clean marker are written.
    ///
    /// # Errors
    /// Something could not be closed. The next start then recovers.
    pub fn stop(mut self) -> Result<(), StopError> {
        let storing_deadline = self.begin_stop() + self.shared.config.disk_timeout;
        // After a fault the node has begun to leave already.
        if self.member.as_ref().is_some_and(|member| !member.has_failed()) {
            handover::prepare(&self.shards.mailboxes, storing_deadline);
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
        let storage = &self.shared.log_dir().storage;
        let _loan = storage.begin_stop();
        self.shards.drain_controller();
        let closed = stop_shards(self.shards);
        self.shared.unread.write_all();

        // The background threads finish their writes before the final checkpoints are written.
        self.background_tasks.stop();
        let root = &self.shared.log_dir().root;
        let _checkpoint_guard = root.checkpointing.lock();
        // The shards may have used up the room of the first loan.
        let _second_loan = storage.begin_stop();
        // A shard that has ended in a panic reports no offsets, which the checkpoints would lose.
        storage.check_poison().map_err(|poisoned| stop_error(root, poisoned.into()))?;
        if closed.has_dropped_batches {
            return Err(StopError::SlowDisk);
        }
        root.write_checkpoints(&closed.reports)?;
        if !closed.failed.is_empty() {
            return Err(StopError::Unclosed(closed.failed));
        }
        if self.shared.tier.is_some() || remote_guard::exists(root.path()) {
            remote_guard::update(root.path())?;
        }
        let close = |stop| storage.close(stop).map_err(|error| stop_error(root, error));
        if 0 < closed.unrecovered {
            close(Stop::Unrecovered)?;
            return Err(StopError::Unrecovered(closed.unrecovered));
        }
        let broker_epoch = departure.map_or(root.broker_epoch, Departure::clean_epoch);
        close(Stop::Clean { broker_epoch })
    }
}

fn stop_error(root: &DataDirectory, error: CloseError) -> StopError {
    match error {
        CloseError::Poisoned(poisoned) => StopError::Unclosed(vec![poisoned.to_string()]),
        CloseError::Journal(error) => error.into(),
        CloseError::Marker(error) => {
            let path = root.path().join(clean_shutdown::FILE_NAME);
            DirectoryError::File { path, error }.into()
        }
    }
}

/// Stops the shards and merges their results.
fn stop_shards(shards: Shards) -> Closed {
    let mut merged = Closed::default();
    for result in shards.stop() {
        match result {
            Ok(closed) => {
                merged.reports.extend(closed.reports);
                merged.failed.extend(closed.failed);
                merged.unrecovered += closed.unrecovered;
                merged.has_dropped_batches |= closed.has_dropped_batches;
            }
            Err(error) => merged.failed.push(error.to_string()),
        }
    }
    merged.reports.dyn_sort_by(|left, right| left.key.cmp(&right.key));
    merged
}

/// Fits the journals and the reserve to the file system on which the directory is, or will be.
fn fit_disk(options: &mut ServerOptions) {
    let directory = std::path::absolute(&options.directory).unwrap_or_default();
    let existing = directory.ancestors().find(|path| path.exists());
    let Some(disk_bytes) = existing.and_then(crate::disk::reserve::disk_bytes) else { return };
    options.config.fit_disk(disk_bytes, options.shards);
    if let Some(advice) = options.config.journal_advice() {
        logger::warn!(target: LOGGER, "{advice}");
    }
}

/// Opens the data directory. A node of a cluster joins the cluster first, because it has to be
/// admitted and registered before it may change its directory.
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

/// Prepares tiered storage. It sends no request, so that the server starts even while the object
/// store is unreachable.
fn open_tier(config: &ServerConfig) -> Result<Option<Arc<Tier>>, StartError> {
    let Some(location) = config.remote() else { return Ok(None) };
    Ok(Some(Tier::new(config.open_bucket(&location)?, config.tier_options())))
}

fn shared_state(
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
        forwarding: Arc::default(),
        forward_positions: Arc::default(),
        circles: Arc::default(),
        share_sessions: Mutex::default(),
        shards: options.shards,
        cluster_id: directory.identity.cluster_id.clone(),
        cuts: CutFile::load(directory.path()),
        log_dirs: [LogDir::new(directory, options.shards, options.config.reserve_bytes)],
        cluster,
        progress: Progress::default(),
        unopened: AtomicU64::new(0),
        is_stopping: AtomicBool::new(false),
        stop_began: OnceLock::new(),
        producer_ids: Mutex::default(),
        log_levels: options.log_levels,
        unread: Unread::default(),
        config: options.config,
    }
}

pub(super) fn check_shard_count(options: &ServerOptions) -> Result<(), StartError> {
    let shards = options.shards;
    if (1..=SHARDS_MAX).contains(&shards) {
        return Ok(());
    }
    Err(StartError::Shards { shards })
}
