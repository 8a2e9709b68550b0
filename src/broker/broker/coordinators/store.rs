//! The coordinators of one kind on one shard, by the partitions of their internal topic.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use crate::broker::coordinators::driver::Driver;
use crate::broker::coordinators::service::Service;
use crate::broker::metadata::image::Topic;
use crate::coordinator::Coordinator;
use crate::replica::coordinators::{Decision, LeadershipId, PartitionRole, decide};
use crate::shard::{Partition, runtime};
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;

/// All coordinators of one kind that this shard has.
pub struct Store<C: Coordinator> {
    settings: RefCell<Rc<C::Settings>>,
    service: Rc<Service<C>>,
    drivers: RefCell<BTreeMap<PartitionId, Rc<Driver<C>>>>,
}

impl<C: Coordinator> Store<C> {
    pub(super) fn new(settings: C::Settings, service: Service<C>) -> Store<C> {
        let settings = RefCell::new(Rc::new(settings));
        let service = Rc::new(service);
        Store { settings, service, drivers: RefCell::default() }
    }

    /// Applies new settings to all present and future coordinators.
    pub fn configure(&self, settings: C::Settings) {
        let settings = Rc::new(settings);
        for driver in self.drivers.borrow().values() {
            driver.configure(&settings);
        }
        *self.settings.borrow_mut() = settings;
    }

    /// Loads and unloads coordinators. `role_and_log` returns this broker's role for a partition of
    /// the internal topic, and the log if that is open on this shard.
    pub(super) fn follow(
        &self,
        topic: Option<&Arc<Topic>>,
        role_and_log: impl Fn(PartitionId) -> (PartitionRole, Option<Partition>),
    ) {
        let mut drivers = self.drivers.borrow_mut();
        let mut ids: BTreeSet<_> = drivers.keys().copied().collect();
        if let Some(topic) = topic {
            ids.extend(topic.partitions());
        }

        for id in ids {
            let (role, log) = role_and_log(id);
            let current = drivers.get(&id).and_then(|driver| driver.leadership());
            let decision = decide(current, role);

            // A driver that has noticed the end of its leadership is removed in any case.
            let is_kept = decision == Decision::Keep && current.is_some();
            if !is_kept && let Some(driver) = drivers.remove(&id) {
                driver.end();
            }

            if let Decision::Load(leadership) = decision
                && let Some(topic) = topic
                && let Some(log) = log
            {
                let name = format!("{}-{id}", topic.name);
                let settings = self.settings.borrow().clone();
                let service = self.service.clone();
                let driver = Rc::new(Driver::new(name, id, log, leadership, settings, service));
                runtime::spawn(driver.clone().run());
                drivers.insert(id, driver);
            }
        }
    }

    /// The leadership in which this shard coordinates a partition, if it does.
    pub fn leadership(&self, id: PartitionId) -> Option<LeadershipId> {
        self.drivers.borrow().get(&id)?.leadership()
    }

    /// The number of times that a partition's coordinator was loaded again in its current
    /// leadership, after a write had failed.
    pub fn reloads(&self, id: PartitionId) -> Option<u64> {
        self.drivers.borrow().get(&id).map(|driver| driver.reloads())
    }

    /// Waits a limited time if the coordinator of a partition is being loaded.
    pub async fn await_load(&self, id: PartitionId) {
        let driver = self.drivers.borrow().get(&id).cloned();
        if let Some(driver) = driver {
            driver.await_load().await;
        }
    }

    /// Sends a request to the coordinator of a partition of this shard, and waits for the response.
    ///
    /// # Errors
    /// - NOT_COORDINATOR if the shard does not lead the partition.
    /// - COORDINATOR_LOAD_IN_PROGRESS while the coordinator is not loaded.
    /// - COORDINATOR_NOT_AVAILABLE if the records can't be written, or replicated in time.
    /// - For a transactional write, the error with which the log refuses the producer.
    pub async fn ask_partition(
        &self,
        id: PartitionId,
        request: C::Request,
    ) -> Result<C::Response, ErrorCode> {
        let driver = self.drivers.borrow().get(&id).cloned();
        let driver = driver.ok_or(ErrorCode::NotCoordinator)?;
        driver.await_load().await;
        driver.ask(request).await
    }

    /// Asks every coordinator of this shard for a listing.
    ///
    /// # Errors
    /// The first error of [`Store::ask_partition`].
    pub async fn list_each(
        &self,
        request: impl Fn() -> C::Request,
    ) -> Result<Vec<C::Response>, ErrorCode> {
        let drivers: Vec<_> = self.drivers.borrow().values().cloned().collect();
        let mut responses = Vec::with_capacity(drivers.len());
        for driver in drivers {
            driver.await_load().await;
            match driver.list(request()).await {
                Ok(response) => responses.push(response),
                // The partition has moved meanwhile, so another broker lists it.
                Err(ErrorCode::NotCoordinator) => {}
                Err(code) => return Err(code),
            }
        }
        Ok(responses)
    }

    /// The partitions for which this shard has a coordinator.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.drivers.borrow().keys().copied().collect()
    }

    /// The number of coordinators that are not loaded.
    pub fn loading(&self) -> usize {
        let is_loaded = |driver: &Driver<C>| driver.look(|_| ()).is_some();
        self.drivers.borrow().values().filter(|driver| !is_loaded(driver)).count()
    }

    /// Calls `read` with a partition's coordinator, whose state may be ahead of its log. Returns
    /// `None` if the coordinator is not loaded.
    pub fn look<T>(&self, id: PartitionId, read: impl FnOnce(&C) -> T) -> Option<T> {
        self.drivers.borrow().get(&id)?.look(read)
    }

    /// Sends a request whose response does not matter to every coordinator of this shard. A
    /// coordinator that is being loaded gets the request afterwards.
    pub fn tell_all(&self, request: impl Fn() -> C::Request) {
        for driver in self.drivers.borrow().values() {
            driver.tell(request());
        }
    }
}
