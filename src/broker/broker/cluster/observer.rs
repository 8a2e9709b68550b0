//! Follows the cluster's metadata log, and publishes the images that it describes. An *image* is
//! the state of the metadata at one offset, as in Kafka.
//!
//! [`crate::replica::observer`] decides. Before the node is admitted, [`Observer::observe_once`]
//! fetches without a node id and writes nothing. [`Observer::run`] goes on from that state.

mod applier;
mod error;
mod identity;
mod lineage;
mod link;
mod local_log;
mod store;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

pub use applier::{Applier, Published};
pub use error::ObserverError;
pub(super) use lineage::summary;
use link::{Link, Outcome, ReplicaKey};
pub use local_log::LocalCopy;
use local_log::LocalLog;
use store::Store;

use crate::broker::metadata::image::Image;
use crate::client::{ControllerError, ControllerFault, Controllers};
use crate::config::{MetadataLogConfig, ServerConfig};
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::format::names::CLUSTER_METADATA;
use crate::format::properties::DirectoryId;
use crate::logger;
use crate::replica::lineage::LastBatch;
use crate::replica::observer::{self as pure, Action, Fault, Settings, Trouble};
use crate::tasks;
use crate::units::BrokerId;

/// A failure is logged only after it has lasted this long. A failover of the controllers takes
/// less, and is not worth a warning.
const QUIET_FOR: Duration = Duration::from_secs(5);

/// The maximum number of different warnings until the observer has caught up again.
const WARNINGS_MAX: usize = 8;

/// The cluster's state, on which the checks before the start are based.
#[derive(Clone, Debug)]
pub struct Observed {
    /// The cluster's id, according to the controllers.
    pub cluster_id: String,
    /// The metadata that the data directory has.
    pub local: Option<LocalCopy>,
    /// Whether the controllers' leader has confirmed the last batch of `local`.
    pub last_batch: LastBatch,
    /// The image at the high watermark.
    pub image: Arc<Image>,
    /// The voters. If the controllers don't name them, all controllers that have ever registered.
    pub controller_ids: BTreeSet<BrokerId>,
}

/// This node's copy of the cluster's metadata.
pub struct Observer {
    link: Link,
    /// The state machine that decides what to fetch and what to apply.
    machine: pure::Observer,
    settings: Settings,
    applier: Applier,
    /// The metadata that the data directory had, until it is handed on in [`Observed`].
    local: Option<LocalCopy>,
    node: BrokerId,
    /// The folder `__cluster_metadata-0`.
    directory: PathBuf,
    log_config: MetadataLogConfig,
    /// The writer of the local log. It is `None` until the node may write to its directory.
    store: Option<Store>,
    known_cluster_id: Option<String>,
    /// The voters. This is `None` until the controllers have been asked.
    controller_ids: Option<BTreeSet<BrokerId>>,
    began: Instant,
    caught_up_at: Instant,
    /// The most informative failure since `caught_up_at`.
    failure: Option<ControllerError>,
    /// The addresses whose last response showed a permanent fault.
    unusable: BTreeSet<String>,
    /// The warnings that were logged since `caught_up_at`.
    warnings: BTreeSet<String>,
}

impl Observer {
    /// Creates an observer. `known_cluster_id` is used only if the controllers refuse to say
    /// theirs.
    ///
    /// # Panics
    /// If `config` is that of a standalone broker.
    pub fn new(
        controllers: Arc<Controllers>,
        config: &ServerConfig,
        data_directory: &Path,
        known_cluster_id: Option<String>,
    ) -> Observer {
        let quorum = config.cluster.as_ref().expect("only a cluster is observed").quorum;
        let backoff_ms = quorum.retry_backoff_ms;
        let fetch_timeout_ms = quorum.fetch_timeout_ms;
        let settings = Settings { backoff_ms, fetch_timeout_ms };
        Observer {
            link: Link::new(controllers, quorum),
            machine: pure::Observer::new(settings),
            settings,
            applier: Applier::default(),
            local: None,
            node: config.node_id,
            directory: data_directory.join(format!("{CLUSTER_METADATA}-0")),
            log_config: config.metadata_log,
            store: None,
            known_cluster_id,
            controller_ids: None,
            began: Instant::now(),
            caught_up_at: Instant::now(),
            failure: None,
            unusable: BTreeSet::new(),
            warnings: BTreeSet::new(),
        }
    }

    /// Follows the log up to its high watermark, and changes nothing on disk. A later call goes on
    /// from there. After it has been cancelled the observer is of no further use.
    ///
    /// # Errors
    /// An error that [is permanent](ObserverError::is_permanent), or after about `limit` the reason
    /// for waiting.
    pub async fn observe_once(&mut self, limit: Duration) -> Result<Observed, ObserverError> {
        let began = Instant::now();
        if self.controller_ids.is_none() {
            self.initialize(limit).await?;
        }
        loop {
            if let Some(Published { image, .. }) = self.step().await? {
                let mut controller_ids = self.controller_ids.clone().unwrap_or_default();
                // Registrations are only the fallback, because a controller stays registered after
                // it has left the quorum.
                if controller_ids.is_empty() {
                    controller_ids.extend(image.controller_ids());
                }
                let cluster_id = self.link.cluster_id.clone();
                let local = self.local.take();
                let last_batch = self.machine.last_batch();
                return Ok(Observed { cluster_id, local, last_batch, image, controller_ids });
            }

            let addresses = self.link.controllers.addresses();
            let are_all_unusable = addresses.iter().all(|address| self.unusable.contains(address));
            if are_all_unusable || limit <= began.elapsed() {
                let error = match self.failure.take() {
                    None => ObserverError::Behind,
                    Some(failure) if are_all_unusable => failure.into(),
                    Some(failure) => failure.among_others().into(),
                };
                return Err(error);
            }
        }
    }

    /// The cluster's id, once the controllers have been asked for it.
    pub fn cluster_id(&self) -> Option<&str> {
        self.controller_ids.as_ref().map(|_| self.link.cluster_id.as_str())
    }

    /// Follows the log under this node's id, keeps it in the data directory, and publishes an image
    /// each time the high watermark has been reached. Returns only with a fault that the node
    /// cannot survive.
    ///
    /// # Panics
    /// Unless [`Observer::observe_once`] has succeeded.
    pub async fn run(
        mut self,
        directory: DirectoryId,
        images: watch::Sender<Option<Published>>,
    ) -> ObserverError {
        assert!(self.controller_ids.is_some(), "the cluster has been observed");
        self.link.replica = Some(ReplicaKey { node: self.node, directory });
        self.store = Some(Store::start(self.directory.clone(), self.log_config));
        self.caught_up_at = Instant::now();
        let mut published_end = None;
        loop {
            match self.step().await {
                Ok(Some(published)) if published_end != Some(published.end) => {
                    published_end = Some(published.end);
                    images.send_replace(Some(published));
                }
                Ok(Some(_)) => {}
                Ok(None) => self.warn_of_lasting_failure(),
                Err(fault) => return fault,
            }
        }
    }

    /// Learns which cluster this is, and reads what an earlier run has left.
    async fn initialize(&mut self, limit: Duration) -> Result<(), ObserverError> {
        // A silent controller may use up a short limit each time, so later attempts get enough
        // time to try all controllers. The first attempt keeps the short limit, so that the reason
        // for waiting is logged soon.
        let controllers = &self.link.controllers;
        let request_count = u32::try_from(controllers.addresses().len() + 1).unwrap_or(u32::MAX);
        let time_for_all = controllers.request_timeout().saturating_mul(request_count);
        let is_first_attempt = self.began.elapsed() < limit;
        let limit = if is_first_attempt { limit } else { limit.max(time_for_all) };
        let known_id = self.known_cluster_id.clone();
        let (cluster_id, voters) = identity::ask(controllers, known_id, limit).await?;
        controllers.note_cluster_id(&cluster_id);

        let directory = self.directory.clone();
        let local_log = tasks::spawn_blocking(move || local_log::read(&directory)).await;
        if let Ok(Some(LocalLog { copy, applier, last })) = local_log {
            self.local = Some(copy);
            if let Some(last) = last {
                self.machine = pure::Observer::resume(self.settings, applier.end(), last);
                self.applier = applier;
            }
        }
        self.link.cluster_id = cluster_id;
        self.controller_ids = Some(voters);
        Ok(())
    }

    /// Sends one request and acts on the response. Returns the image if the high watermark has been
    /// reached.
    async fn step(&mut self) -> Result<Option<Published>, ObserverError> {
        if self.now_ms() < self.machine.not_before_ms() {
            sleep_until(self.began + Duration::from_millis(self.machine.not_before_ms())).await;
        }
        let request = self.machine.request(&self.link.controllers.addresses(), self.now_ms());
        let Outcome { response, failure } = self.link.send(&request).await;
        self.record_outcome(&request.address, failure);

        let mut published = None;
        for action in self.machine.answered(request.number, response, self.now_ms()) {
            match action {
                Action::Discard => self.applier = Applier::default(),
                Action::Load(id, snapshot) => self.load_snapshot(id, snapshot).await?,
                Action::Apply(batch) => {
                    self.applier.apply(&batch)?;
                    if let Some(store) = &mut self.store {
                        store.append(&batch);
                    }
                }
                Action::Publish => published = self.publish(),
                Action::Report(trouble) => self.report(&request.address, &trouble),
                Action::Stop(fault) => return Err(fault.into()),
            }
        }
        if let Some(store) = &mut self.store {
            store.flush();
        }
        Ok(published)
    }

    /// Replaces the image by a snapshot, on another thread. Once the node runs, the snapshot must
    /// continue its image.
    async fn load_snapshot(
        &mut self,
        id: SnapshotId,
        snapshot: Snapshot,
    ) -> Result<(), ObserverError> {
        let old_applier = std::mem::take(&mut self.applier);
        let replica = self.link.replica;
        let loading = tasks::spawn_blocking(move || {
            let old_image = old_applier.image().clone();
            let old_end = old_applier.end();
            let new_applier = old_applier.replaced_by(id, snapshot)?;
            if let Some(replica) = replica
                && !lineage::continues(new_applier.image(), &old_image, replica)
            {
                return Err(ObserverError::Log(Fault::Diverged(old_end)));
            }
            Ok(new_applier)
        });
        let loaded = loading.await.map_err(|_| ObserverError::Interrupted)?;
        self.applier = loaded?;
        if let Some(store) = &mut self.store {
            store.invalidate_segment();
        }
        Ok(())
    }

    fn publish(&mut self) -> Option<Published> {
        let published = self.applier.publish()?;
        if let Some(store) = &mut self.store {
            store.snapshot_if_due(&self.applier);
        }
        if !self.warnings.is_empty() {
            self.warnings.clear();
            logger::info!("the metadata is up to date again, at offset {}", published.end);
        }
        self.caught_up_at = Instant::now();
        self.failure = None;
        Some(published)
    }

    /// Records whether the last request to this address has failed.
    fn record_outcome(&mut self, address: &str, failure: Option<ControllerError>) {
        self.unusable.remove(address);
        let Some(failure) = failure else { return };
        if failure.is_permanent() && self.store.is_none() {
            self.unusable.insert(address.to_owned());
        }
        if failure.fault == ControllerFault::Malformed {
            self.warn_once(failure.to_string());
        }
        if self.failure.as_ref().is_none_or(|earlier| earlier.fault <= failure.fault) {
            self.failure = Some(failure);
        }
    }

    fn report(&mut self, address: &str, trouble: &Trouble) {
        let text = format!("the controller at {address}: {trouble}");
        let fault = match trouble {
            Trouble::OldEpoch(_) => ControllerFault::NoneActive,
            Trouble::Batch(..) | Trouble::Snapshot(..) => ControllerFault::Malformed,
        };
        self.record_outcome(address, Some(ControllerError::new(fault, text)));
    }

    fn warn_of_lasting_failure(&mut self) {
        let Some(failure) = &self.failure else { return };
        if QUIET_FOR < self.caught_up_at.elapsed() && self.warnings.is_empty() {
            self.warn_once(format!(
                "no new metadata comes; the node goes on with what it has: {failure}"
            ));
        }
    }

    fn warn_once(&mut self, text: String) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&text) {
            logger::warn!("{text}");
            self.warnings.insert(text);
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}
