//! The broker as a whole: starts the shards, keeps the files at the directory's root, stops in
//! order.
//!
//! One thread per shard, one that accepts, and one for the control plane's file work (checkpoints,
//! removal of deleted directories), so that no shard ever waits for a file of the root.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::broker::background::threads::{self, BackgroundTasks};
use crate::broker::backup;
use crate::broker::clients::copies::Copies;
use crate::broker::config::{ConfigFault, ServerConfig};
use crate::broker::control::controller::ControllerError;
use crate::broker::files::directory::{DataDirectory, DirectoryError};
use crate::broker::files::log_dir::LogDir;
use crate::broker::files::startup_state::StartupState;
use crate::broker::files::{capacity, unclean_shutdown};
use crate::broker::metadata::log_levels::LogLevels;
use crate::broker::metadata::placement::SHARDS_MAX;
pub use crate::broker::monitor::Monitor;
use crate::broker::monitor::unattended;
use crate::broker::start::in_process::InProcess;
use crate::broker::start::ports::{Listen, Ports};
use crate::broker::start::shards::{Shards, Starting};
use crate::broker::start::write_cache::{self, WriteThrough};
use crate::broker::state::Shared;
use crate::broker::state::commands::{Closed, Opened};
use crate::broker::state::progress::Progress;
use crate::disk::faults::FaultHook;
use crate::disk::plain::file_system_type;
use crate::log::{Durability, JournalError};
use crate::net::{Acceptor, Dispatcher};
use crate::ring::SetupFlags;
use crate::ring::probe::probe;
use crate::shard::journals::{self, Journals, retire_journals};
use crate::shard::runtime::RuntimeKind;
use crate::shard::{EngineKind, Watchdog, now};
use crate::units::ByteCount;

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

/// Why the broker doesn't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Too many shards, or none.
    #[error("{shards} shards: use 1 to {SHARDS_MAX}")]
    Shards {
        /// How many were asked for.
        shards: usize,
    },
    /// The data directory can't be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A listener's certificates, users or limits can't be had.
    #[error(transparent)]
    Listener(#[from] Box<ConfigFault>),
    /// A port can't be had.
    #[error("cannot listen on {address}: {error}{}", port_remedy(.error))]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the system said.
        error: io::Error,
    },
    /// The thread that accepts can't be had.
    #[error("cannot accept connections: {0}")]
    Accept(io::Error),
    /// `--engine uring`, and the host refuses io_uring.
    #[error("{reason}. --engine auto falls back to plain files")]
    Refused {
        /// What the probe found, and the remedy.
        reason: String,
    },
    /// A shard's thread, runtime or ring.
    #[error("shard {shard}: {reason}")]
    Shard {
        /// Which one.
        shard: usize,
        /// What went wrong.
        reason: String,
    },
    /// A journal of the last run can't be replayed.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The controller can't start.
    #[error(transparent)]
    Controller(#[from] ControllerError),
}

fn port_remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; another process uses the port: stop it, or choose another with --listen"
        }
        io::ErrorKind::PermissionDenied => "; ports below 1024 need a privilege: choose another",
        io::ErrorKind::AddrNotAvailable => "; this host has no such address",
        _ => "",
    }
}

/// Why a stop was not clean: the next start recovers.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// A file at the root can't be written.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// What says that there are journals can't be removed.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// Partitions that could not be closed, or shards that failed.
    #[error("not everything could be closed: {}", .0.join("; "))]
    Unclosed(Vec<String>),
    /// It came during a recovery; nothing is wrong.
    #[error("{0} partitions have not been recovered yet")]
    Unrecovered(usize),
}

/// A running broker.
pub struct Server {
    shared: Arc<Shared>,
    /// Whether the last run has crashed.
    recovers: bool,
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
        Server::begin(options).inspect(|server| drop(server.wait_until_ready(|| false)))
    }

    /// Starts a broker and returns as soon as it serves; recovery goes on meanwhile.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub fn begin(mut options: ServerOptions) -> Result<Server, StartError> {
        check(&options)?;
        let chosen = choose(options.engine)?;
        let ports = Ports::listen(&options)?;
        capacity::fit(&mut options.config, chosen.kind, options.shards);
        let (node, cluster_id) = (options.config.node_id, options.config.cluster_id.as_deref());
        let directory = DataDirectory::open(&options.directory, node, cluster_id, now())?;
        let shards = u32::try_from(options.shards).expect("shards are at most SHARDS_MAX");
        let recovers = !directory.was_clean && directory.metadata_log()?.is_some();
        let wanted = options.config.journal;
        if let (true, Some((_, address))) = (recovers, ports.addresses.first()) {
            tracing::warn!("the last stop was not clean: recovering, and serving on {address}");
        }
        let replay = |root: &DataDirectory| {
            let journals = journals::start(root.path(), (root.id(), shards), wanted)?;
            tracing::info!("durability: {}", journals.line);
            Ok(journals)
        };
        let server = Server::open(options, chosen, (directory, replay), ports)?;
        let backups =
            backup::Listener::start(server.shared.log_dir().path(), &server.shards.mailboxes);
        Ok(Server { recovers, backups, ..server })
    }

    /// Waits until all partitions that need it are recovered, and says what was found; `None` when
    /// `gives_up` says so before.
    pub fn wait_until_ready(&self, mut gives_up: impl FnMut() -> bool) -> Option<Vec<Opened>> {
        let (progress, mut said) = (&self.shared.progress, Instant::now());
        while !gives_up() {
            if let Some(mut opened) = progress.wait(ASK_EVERY) {
                if self.recovers {
                    let ms = self.shared.started.elapsed().as_millis();
                    let bytes_read: u64 = opened.iter().map(|(_, it)| it.checked.0).sum();
                    tracing::warn!(partitions = opened.len(), bytes_read, ms, "recovered");
                }
                unclean_shutdown::record_boot_id(self.shared.log_dir().path());
                opened.sort_by(|(one, _), (other, _)| one.cmp(other));
                return Some(opened);
            }
            if SAY_EVERY <= said.elapsed() {
                let (done, total) = progress.counts();
                tracing::warn!("recovering: {done} of {total} partitions");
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
        (directory, replay): (
            DataDirectory,
            impl FnOnce(&DataDirectory) -> Result<Journals, JournalError>,
        ),
        Ports { sockets, addresses, endpoints, listeners }: Ports,
    ) -> Result<Server, StartError> {
        let shared = Arc::new(Shared {
            endpoints,
            listeners,
            node: options.config.node_id,
            watchdogs: (0..options.shards).map(|_| Watchdog::default()).collect(),
            copies: Copies::default(),
            lent_files_max: capacity::lent_files_max(options.shards),
            started: Instant::now(),
            meters: Mutex::default(),
            shards: options.shards,
            cluster_id: directory.identity.cluster_id.clone(),
            log_dirs: [LogDir::new(directory, options.config.reserve_bytes)],
            cluster: None,
            progress: Progress::default(),
            is_stopping: AtomicBool::new(false),
            producer_ids: Mutex::default(),
            log_levels: options.log_levels,
            config: options.config,
        });
        let (dispatcher, arrivals) = Dispatcher::new(&shared.watchdogs);
        let limits = shared.listeners.limits.clone();
        // The metadata log may have withdrawn a trust store or shortened sessions, and whoever came
        // in before it is read would stay in.
        if shared.listeners.have_locks() {
            limits.hold();
        }
        let acceptor =
            Acceptor::start(sockets, dispatcher.clone(), limits).map_err(StartError::Accept)?;
        let starting = Starting { chosen, arrivals, faults: options.faults };
        let (mut lines, mut unwritten_max) = (Vec::new(), ByteCount(0));
        let shards = Shards::start(&shared, starting, || {
            let log_dir = shared.log_dir();
            let journals = replay(&log_dir.root)?;
            log_dir.note_startup_state(StartupState::of(&log_dir.root, &journals)?);
            let cached = write_cache::unwritten_bytes_max(&shared.config, &journals.files);
            lines.push(durability_line(&shared, &journals, cached.as_ref().err()));
            unwritten_max = cached.unwrap_or_default();
            Ok(journals.files)
        })?;
        shared.listeners.limits.release();
        lines.extend(ready_lines(&shared, chosen, &shards, &addresses));
        let mut background_tasks = threads::start(&shared, shards.mailboxes.clone(), unwritten_max);
        let monitor = Monitor::new(shared.clone(), shards.mailboxes.clone());
        unattended::start(&mut background_tasks, monitor.clone());
        Ok(Server {
            shared,
            monitor,
            recovers: false,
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

    /// The same, each behind the number of its listener.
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

    /// Stops in order: answers that are due leave, every partition is closed, checkpoints and the
    /// clean marker are written.
    ///
    /// # Errors
    /// What could not be closed; the next start then recovers.
    pub fn stop(mut self) -> Result<(), StopError> {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        drop(self.acceptor);
        drop(self.backups);
        self.background_tasks.request_stop();
        self.shared.log_dir().reserve.release();
        let mut all = Closed::default();
        for closed in self.shards.stop() {
            match closed {
                Ok(closed) => {
                    all.reports.extend(closed.reports);
                    all.failed.extend(closed.failed);
                    all.unrecovered += closed.unrecovered;
                }
                Err(reason) => all.failed.push(reason.to_string()),
            }
        }
        all.reports.sort_by(|one, other| one.key.cmp(&other.key));
        // What it was writing comes before the last word.
        self.background_tasks.stop();
        let root = &self.shared.log_dir().root;
        let _alone = root.checkpointing.lock();
        // The control thread may have been at it.
        self.shared.log_dir().reserve.release();
        root.write_checkpoints(&all.reports)?;
        if !all.failed.is_empty() {
            return Err(StopError::Unclosed(all.failed));
        }
        retire_journals(root.path())?;
        if 0 < all.unrecovered {
            return Err(StopError::Unrecovered(all.unrecovered));
        }
        Ok(root.mark_clean()?)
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

pub(super) fn choose(choice: EngineChoice) -> Result<Chosen, StartError> {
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
            tracing::warn!("{error}. Serving with plain files instead");
            Ok(Chosen { kind: EngineKind::PlainFile, runtime })
        }
    }
}

fn durability_line(
    shared: &Shared,
    journals: &Journals,
    fallback: Option<&WriteThrough>,
) -> String {
    /// tmpfs and ramfs.
    const IN_MEMORY: [Option<u32>; 2] = [Some(0x0102_1994), Some(0x8584_58f6)];
    let promise = match shared.config.durability() {
        _ if IN_MEMORY.contains(&file_system_type(shared.log_dir().path())) => {
            "on a file system in memory; a restart of the host loses all of them"
        }
        Durability::Device => "on disk, and survive a power cut",
        Durability::PageCache => "in the page cache; a power cut can lose the newest",
    };
    // A missing journal costs speed, and its reason may be a full disk.
    let how = match fallback {
        None => String::new(),
        Some(WriteThrough::NoJournal) => format!("; {}", journals.line),
        Some(why) => format!("; no direct writes: {why}"),
    };
    format!("durability: acknowledged records are {promise}{how}")
}

/// Scripts wait for the first of these, and take the address from it.
fn ready_lines(
    shared: &Shared,
    chosen: Chosen,
    shards: &Shards,
    at: &[(usize, SocketAddr)],
) -> Vec<String> {
    let cores: Vec<_> = shards.claims.iter().map(|claim| claim.core.to_string()).collect();
    let cores = match (shared.shards, cores.len(), cores.join(" ")) {
        (1, 0, _) => "any core".to_owned(),
        (1, _, core) => format!("core {core}"),
        (all, 0, _) => format!("{all} shards on any core"),
        (all, pinned, cores) if pinned == all => format!("{all} shards on cores {cores}"),
        (all, pinned, cores) => format!("{all} shards ({pinned} pinned: {cores})"),
    };
    let (id, engine) = (shared.node, chosen.kind.name());
    let line = |(number, &(_, address))| match number {
        0 => format!("ready: broker {id} on {address}, {cores}, engine {engine}"),
        _ => format!("ready: the same broker at {address}"),
    };
    at.iter().enumerate().map(line).collect()
}
