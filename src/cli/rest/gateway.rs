//! The state that all requests to the REST port share.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use super::browser::Browsers;
use super::budget::Reservation;
use super::error::RestError;
use super::links::Links;
use super::login::Logins;
use super::producers::Producers;
use crate::client::Security;
pub use crate::config::RestLimits as Limits;
use crate::monitor::rest::RestTraffic;
use crate::net::SpillFile;
use crate::server::in_process::InProcess;
use crate::tasks;

/// The most threads that decompress, parse and encode. A host with fewer cores gets one per core.
const COMPUTE_THREADS_MAX: usize = 4;

/// Kafka responses that are still being received have no reservation yet. They may use `1 /
/// RECEIVING_PARTS` of the memory budget on top of the budget.
const RECEIVING_PARTS: usize = 16;

/// The time after the start of a shutdown within which a write may still begin to store records.
const STOP_RECEIVE_MAX: Duration = Duration::from_secs(2);

/// The phase of the server's lifecycle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ServerPhase {
    Starting,
    Serving,
    Stopping,
}

/// The state that axum passes to every route handler. It is cheap to clone.
#[derive(Clone)]
pub struct Gateway {
    /// The limits from the settings `uringlog.rest.*`.
    pub limits: Limits,
    pub(super) shared: Arc<Shared>,
}

/// The part of the [`Gateway`] that its clones share.
pub(super) struct Shared {
    pub broker: InProcess,
    /// The TLS settings for other brokers, without credentials; `None` in standalone mode.
    pub to_brokers: Option<Security>,
    pub browsers: Browsers,
    pub logins: Logins,
    pub links: Links,
    pub producers: Producers,
    pub traffic: Arc<RestTraffic>,
    pub server_phase: watch::Receiver<ServerPhase>,
    /// The time at which the port noticed the shutdown.
    stop_began: OnceLock<Instant>,
    /// The number of requests that have no response yet, and so may need the broker.
    pub in_progress: Arc<AtomicUsize>,
    /// One permit for each thread that may run [`Gateway::compute`].
    compute_permits: Arc<Semaphore>,
    /// One permit for each stream that may run with `follow=true`.
    follower_permits: Arc<Semaphore>,
    /// The bytes of the memory budget that readers have reserved.
    readers_bytes: Arc<AtomicUsize>,
    /// The file for bodies that arrive slowly, or `None` if the server has no memory budget.
    pub spill_file: Option<SpillFile>,
    /// A request holds this from the return of its body to memory until its end.
    pub spill_turn: Arc<tokio::sync::Mutex<()>>,
}

impl Gateway {
    pub(super) fn new(
        broker: InProcess,
        to_brokers: Option<Security>,
        server_phase: watch::Receiver<ServerPhase>,
    ) -> Gateway {
        let config = broker.config().rest.clone();
        let browsers = Browsers {
            hosts: config.hosts.into_iter().chain(broker.host_names()).collect(),
            origins: config.origins,
            scheme: if broker.tls().is_some() { "https" } else { "http" },
        };
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let followers_max = config.limits.followers_max.min(Semaphore::MAX_PERMITS);
        let has_budget = broker.config().memory.bytes.is_some();
        let shared = Shared {
            browsers,
            logins: Logins::new(broker.clone()),
            links: Links::new(config.limits.in_flight_bytes_max / RECEIVING_PARTS),
            producers: Producers::default(),
            traffic: broker.traffic(),
            server_phase,
            stop_began: OnceLock::new(),
            in_progress: Arc::default(),
            compute_permits: Arc::new(Semaphore::new(cores.min(COMPUTE_THREADS_MAX))),
            follower_permits: Arc::new(Semaphore::new(followers_max)),
            readers_bytes: Arc::default(),
            spill_file: has_budget.then(|| SpillFile::new(broker.directory().to_owned())),
            spill_turn: Arc::default(),
            to_brokers,
            broker,
        };
        Gateway { limits: config.limits, shared: Arc::new(shared) }
    }

    /// Whether partitions may be led by other brokers.
    pub(super) fn is_in_cluster(&self) -> bool {
        self.shared.to_brokers.is_some()
    }

    /// Whether tiered storage is configured.
    pub(super) fn has_bucket(&self) -> bool {
        self.shared.broker.config().remote().is_some()
    }

    /// Returns an empty reservation of memory for a write request.
    pub(super) fn reserve_for_writing(&self) -> Reservation {
        Reservation::empty(self.shared.traffic.clone(), None, self.limits.in_flight_bytes_max)
    }

    /// Reserves memory for a read request.
    ///
    /// # Errors
    /// As [`Reservation::grow`].
    pub fn reserve(&self, bytes: usize) -> Result<Reservation, RestError> {
        let traffic = self.shared.traffic.clone();
        let readers = self.shared.readers_bytes.clone();
        let mut reservation =
            Reservation::empty(traffic, Some(readers), self.limits.in_flight_bytes_max);
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// The bytes that all requests have reserved.
    pub(super) fn in_flight_bytes(&self) -> usize {
        self.shared.traffic.in_flight_bytes.load(Ordering::Relaxed)
    }

    /// Whether more than half of the memory budget is reserved.
    pub(super) fn is_short_of_memory(&self) -> bool {
        self.limits.in_flight_bytes_max / 2 < self.in_flight_bytes()
    }

    /// Whether readers hold more of the reserved memory than writers do.
    pub(super) fn do_readers_have_most(&self) -> bool {
        self.in_flight_bytes() / 2 < self.shared.readers_bytes.load(Ordering::Relaxed)
    }

    /// Takes one of the permits that limit the number of streams with `follow=true`.
    pub(super) fn admit_follower(&self) -> Result<OwnedSemaphorePermit, RestError> {
        self.shared.follower_permits.clone().try_acquire_owned().map_err(|_| {
            let limit = self.limits.followers_max;
            let text = format!("{limit} streams follow already (uringlog.rest.followers.max)");
            RestError::unavailable(text)
        })
    }

    /// Returns a future that is ready once the shutdown has begun.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut server_phase = self.shared.server_phase.clone();
        async move {
            // The wait fails if the `RestPort` was dropped, which counts as a shutdown too.
            let _ = server_phase.wait_for(|phase| *phase == ServerPhase::Stopping).await;
        }
    }

    /// The time from which the shutdown's timeouts count. The first call sets it, so call this only
    /// after [`Gateway::stopping`].
    pub(super) fn stop_began(&self) -> Instant {
        *self.shared.stop_began.get_or_init(Instant::now)
    }

    /// Runs a part of a write that stores nothing. During shutdown this part gets a deadline, which
    /// leaves time to store the records and send the response.
    pub(super) async fn before_storing<T>(
        &self,
        work: impl Future<Output = Result<T, RestError>>,
    ) -> Result<T, RestError> {
        let too_late = async {
            self.stopping().await;
            tokio::time::sleep_until(self.stop_began() + STOP_RECEIVE_MAX).await;
        };
        tokio::select! {
            biased;
            outcome = work => outcome,
            () = too_late => {
                Err(RestError::unavailable("the server is stopping; nothing was stored"))
            }
        }
    }

    /// Runs CPU-heavy work on another thread, so that it doesn't block the port's connections.
    pub async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = self.shared.compute_permits.clone().acquire_owned().await;
        let work_with_permit = move || {
            let _permit = permit;
            work()
        };
        let outcome = tasks::spawn_blocking(work_with_permit).await;
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Counts records that the broker has acknowledged, for the metrics.
    pub fn count_written(&self, records: u64) {
        self.shared.traffic.records_written.fetch_add(records, Ordering::Relaxed);
    }

    /// Counts records that were written to a response, for the metrics.
    pub fn count_read(&self, records: u64) {
        self.shared.traffic.records_read.fetch_add(records, Ordering::Relaxed);
    }
}
