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

    /// All coordinators, those that are to come included, have these settings from now on.
    pub fn configure(&self, settings: C::Settings) {
        let settings = Rc::new(settings);
        self.drivers.borrow().values().for_each(|driver| driver.configure(&settings));
        *self.settings.borrow_mut() = settings;
    }

    /// Loads and unloads coordinators. `role` says what this broker is for a partition of the
    /// internal topic, and gives the log if that is open on this shard.
    pub(super) fn follow(
        &self,
        topic: Option<&Arc<Topic>>,
        role: impl Fn(PartitionId) -> (PartitionRole, Option<Partition>),
    ) {
        let mut drivers = self.drivers.borrow_mut();
        let mut ids = BTreeSet::from_iter(drivers.keys().copied());
        ids.extend(topic.into_iter().flat_map(|it| it.partitions()));
        for id in ids {
            let (role, log) = role(id);
            let driver = drivers.get(&id);
            let current = driver.and_then(|it| it.leadership());
            let decision = decide(current, role);
            // One that has seen for itself that its leadership is over goes in any case.
            if (decision != Decision::Keep || current.is_none())
                && let Some(driver) = drivers.remove(&id)
            {
                driver.end();
            }
            if let (Decision::Load(leadership), Some(topic), Some(log)) = (decision, topic, log) {
                let name = format!("{}-{id}", topic.name);
                let settings = self.settings.borrow();
                let settings = settings.clone();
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

    /// How often it was loaded again in that leadership, after a write had failed.
    pub fn reloads(&self, id: PartitionId) -> Option<u64> {
        self.drivers.borrow().get(&id).map(|it| it.reloads())
    }

    /// Waits a while if the coordinator of a partition is being loaded.
    pub async fn await_load(&self, id: PartitionId) {
        let driver = self.drivers.borrow().get(&id).cloned();
        if let Some(driver) = driver {
            driver.await_load().await;
        }
    }

    /// Puts a request to the coordinator of a partition of this shard, and waits for its response.
    ///
    /// # Errors
    /// NOT_COORDINATOR when the shard doesn't lead the partition, COORDINATOR_LOAD_IN_PROGRESS,
    /// COORDINATOR_NOT_AVAILABLE when the records can't be written or replicated in time; for
    /// transactional writes what the log says of the producer.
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
                // It has moved meanwhile, and is another broker's to list.
                Err(ErrorCode::NotCoordinator) => {}
                response => responses.push(response?),
            }
        }
        Ok(responses)
    }

    /// The partitions that this shard has.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.drivers.borrow().keys().copied().collect()
    }

    /// How many of them are not loaded.
    pub fn loading(&self) -> usize {
        self.drivers.borrow().values().filter(|it| it.look(|_| ()).is_none()).count()
    }

    /// Looks at the state of one, which may be ahead of its log; `None` unless it is loaded.
    pub fn look<T>(&self, id: PartitionId, look: impl FnOnce(&C) -> T) -> Option<T> {
        self.drivers.borrow().get(&id)?.look(look)
    }

    /// Tells every partition of this shard something whose response doesn't matter; one that is
    /// being loaded hears of it afterwards.
    pub fn tell_all(&self, request: impl Fn() -> C::Request) {
        self.drivers.borrow().values().for_each(|driver| driver.tell(request()));
    }
}
