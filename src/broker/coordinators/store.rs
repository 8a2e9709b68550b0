//! The coordinators of one kind on one shard, by the partitions of their internal topic.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use crate::broker::coordinators::driver::{Act, Driver};
use crate::broker::metadata::image::Topic;
use crate::coordinator::Coordinator;
use crate::shard::{Partition, runtime};
use crate::units::{PartitionId, TopicId};
use crate::wire::error::ErrorCode;

/// All coordinators of one kind that this shard has.
pub struct Store<C: Coordinator> {
    settings: RefCell<Rc<C::Settings>>,
    act: Act<C>,
    drivers: RefCell<BTreeMap<PartitionId, Rc<Driver<C>>>>,
}

impl<C: Coordinator> Store<C> {
    /// A store without partitions. `act` is handed the effects, once what led to them is durable.
    pub fn new(settings: C::Settings, act: impl Fn(PartitionId, C::Effect) + 'static) -> Store<C> {
        let (settings, act) = (RefCell::new(Rc::new(settings)), Rc::new(act));
        Store { settings, act, drivers: RefCell::default() }
    }

    /// All coordinators, those that are to come included, have these settings from now on.
    pub fn configure(&self, settings: C::Settings) {
        let settings = Rc::new(settings);
        self.drivers.borrow().values().for_each(|driver| driver.configure(&settings));
        *self.settings.borrow_mut() = settings;
    }

    /// Follows the image: begins to load partitions of the internal topic that are new on this
    /// shard, and drops those that are gone.
    pub fn follow(
        &self,
        topic: Option<&Arc<Topic>>,
        open: impl Fn(TopicId, PartitionId) -> Option<Partition>,
    ) {
        let mut drivers = self.drivers.borrow_mut();
        drivers.retain(|_, driver| {
            let stays = topic.is_some_and(|it| it.id == driver.topic_id());
            if !stays {
                driver.end();
            }
            stays
        });
        let Some(topic) = topic else { return };
        for id in topic.partitions() {
            let Some(partition) = open(topic.id, id) else { continue };
            drivers.entry(id).or_insert_with(|| {
                let name = format!("{}-{id}", topic.name);
                let settings = self.settings.borrow().clone();
                let driver =
                    Rc::new(Driver::new((name, id), partition, settings, self.act.clone()));
                runtime::spawn(driver.clone().run());
                driver
            });
        }
    }

    /// Puts a request to the coordinator of a partition of this shard, and waits for its answer.
    ///
    /// # Errors
    /// NOT_COORDINATOR when the shard lacks the partition, COORDINATOR_LOAD_IN_PROGRESS,
    /// COORDINATOR_NOT_AVAILABLE when the records can't be written; for transactional writes what
    /// the log says of the producer.
    pub async fn ask_partition(
        &self,
        id: PartitionId,
        request: C::Request,
    ) -> Result<C::Answer, ErrorCode> {
        let driver = self.drivers.borrow().get(&id).cloned();
        let driver = driver.ok_or(ErrorCode::NotCoordinator)?;
        driver.await_load().await;
        driver.ask(request).await
    }

    /// Puts a request to every coordinator of this shard.
    ///
    /// # Errors
    /// The first error of [`Store::ask_partition`].
    pub async fn ask_each(
        &self,
        request: impl Fn() -> C::Request,
    ) -> Result<Vec<C::Answer>, ErrorCode> {
        let drivers: Vec<_> = self.drivers.borrow().values().cloned().collect();
        let mut answers = Vec::with_capacity(drivers.len());
        for driver in drivers {
            driver.await_load().await;
            answers.push(driver.ask(request()).await?);
        }
        Ok(answers)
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

    /// Tells every partition of this shard something whose answer doesn't matter; one that is being
    /// loaded hears of it afterwards.
    pub fn tell_all(&self, request: impl Fn() -> C::Request) {
        self.drivers.borrow().values().for_each(|driver| driver.tell(request()));
    }
}
