//! The coordinators of one kind on one shard, by the partitions of their internal topic.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::broker::broker_shard::BrokerShard;
use crate::broker::coordinators::driver::{Act, Driver};
use crate::broker::coordinators::find;
use crate::broker::coordinators::internal_topic::{self, Kind};
use crate::coordinator::Coordinator;
use crate::shard::runtime;
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;

/// What a client hears of a coordinator whose shard is unresponsive.
pub const UNRESPONSIVE: ErrorCode = ErrorCode::CoordinatorNotAvailable;

/// Where each shard has its store of one kind.
type Of<C> = fn(&BrokerShard) -> &Store<C>;

/// All coordinators of one kind that this shard has.
pub struct Store<C: Coordinator> {
    kind: Kind,
    of: Of<C>,
    settings: RefCell<Rc<C::Settings>>,
    act: Act<C>,
    drivers: RefCell<BTreeMap<PartitionId, Rc<Driver<C>>>>,
}

impl<C: Coordinator> Store<C> {
    /// A store without partitions. `act` is handed the effects, once what led to them is durable.
    pub fn new(
        (kind, of): (Kind, Of<C>),
        settings: C::Settings,
        act: impl Fn(PartitionId, C::Effect) + 'static,
    ) -> Store<C> {
        let (settings, act) = (RefCell::new(Rc::new(settings)), Rc::new(act));
        Store { kind, of, settings, act, drivers: RefCell::default() }
    }

    /// All coordinators, those that are to come included, have these settings from now on.
    pub fn configure(&self, settings: C::Settings) {
        let settings = Rc::new(settings);
        self.drivers.borrow().values().for_each(|driver| driver.configure(&settings));
        *self.settings.borrow_mut() = settings;
    }

    /// Follows the image: begins to load partitions of the internal topic that are new on this
    /// shard, and drops those that are gone.
    pub fn follow(&self, broker: &BrokerShard) {
        let topic = internal_topic::get(broker, self.kind);
        let mut drivers = self.drivers.borrow_mut();
        drivers.retain(|_, driver| {
            let stays = topic.as_ref().is_some_and(|it| it.id == driver.topic_id());
            if !stays {
                driver.end();
            }
            stays
        });
        let Some(topic) = topic else { return };
        for id in topic.partitions() {
            let Some(partition) = broker.open_partition(topic.id, id) else { continue };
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

    /// Puts a request to the coordinator of a key, on whichever shard, and waits for its answer.
    ///
    /// # Errors
    /// NOT_COORDINATOR while there is no internal topic (FindCoordinator makes it),
    /// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE when the records can't be written;
    /// for transactional writes what the log says of the producer.
    pub async fn ask(
        &self,
        broker: &BrokerShard,
        key: &str,
        request: C::Request,
    ) -> Result<C::Answer, ErrorCode> {
        let (location, of) = (find::location_of(broker, self.kind, key)?, self.of);
        let call = move |broker: Rc<BrokerShard>| async move {
            broker.open_all([location]).await;
            of(&broker).ask_partition(location.partition, request).await
        };
        broker.peers.ask(location.shard, call).await.unwrap_or(Err(UNRESPONSIVE))
    }

    /// The same for a partition of this shard.
    ///
    /// # Errors
    /// As [`Store::ask`].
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

    /// Puts a request to every partition, on all shards.
    ///
    /// # Errors
    /// The first error: COORDINATOR_LOAD_IN_PROGRESS when one isn't loaded.
    pub async fn ask_all(
        &self,
        broker: &BrokerShard,
        request: impl Fn() -> C::Request + Clone + Send + 'static,
    ) -> Result<Vec<C::Answer>, ErrorCode> {
        let ask = |shard| {
            let (of, request) = (self.of, request.clone());
            broker.peers.ask(shard, move |broker| async move {
                of(&broker).ask_own(&broker, request).await
            })
        };
        let mut answers = Vec::new();
        for asked in Vec::from_iter((0..broker.shared.shards).map(ask)) {
            answers.extend(asked.await.unwrap_or(Err(UNRESPONSIVE))?);
        }
        Ok(answers)
    }

    async fn ask_own(
        &self,
        broker: &BrokerShard,
        request: impl Fn() -> C::Request,
    ) -> Result<Vec<C::Answer>, ErrorCode> {
        let topic = internal_topic::get(broker, self.kind);
        if let Some(topic) = &topic {
            // Those of other shards are not pending here.
            broker.open_all(topic.partitions().map(|it| broker.location_of(topic.id, it))).await;
        }
        if topic.is_some_and(|topic| topic.partitions().any(|it| broker.is_pending(topic.id, it))) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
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
