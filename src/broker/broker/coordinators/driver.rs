//! One partition's coordinator: its state, the requests that wait for it, its timers.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::broker::coordinators::clock::Clock;
use crate::broker::coordinators::held::{Answered, Held, is_producers_fault, refusal_of};
use crate::broker::coordinators::load::{self, LoadError, Loaded};
use crate::broker::coordinators::memory::Charge;
use crate::broker::coordinators::service::Service;
use crate::coordinator::{Coordinator, Entry, Origin, Output, Record, Ticket, Write};
use crate::format::batch::{Codec, RecordBatch};
use crate::format::record::{BatchBuilder, NewRecord};
use crate::log::AppendOrigin;
use crate::log::{AppendError, Appended, LogState};
use crate::logger;
use crate::replica::coordinators::LeadershipId;
use crate::shard::{HighWatermarkWait, Partition, now, runtime};
use crate::units::{Offset, PartitionId, ProducerEpoch, ProducerId, Sequence, Timestamp};
use crate::wire::error::ErrorCode;

/// Time between two tries to load a partition that can't be loaded.
const LOAD_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// So long after its partition was opened, requests wait for a coordinator that is being loaded.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(5);

/// Changes that a coordinator hears of when it has been loaded; further ones are lost to it, which
/// costs offsets of deleted topics until they expire.
const TOLD_MAX: usize = 1_000;

/// Time between two looks at the timers, at least: should a coordinator break its promise about
/// deadlines the shard still serves others.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(1);

type OutputOf<C> = Output<<C as Coordinator>::Response, <C as Coordinator>::Effect>;

enum State<C> {
    /// The log is being read, or will be tried again.
    Loading,
    /// It serves.
    Active(C),
    /// The leadership is over, or the topic is gone.
    Ended,
}

impl<C> State<C> {
    fn active(&mut self) -> Result<&mut C, ErrorCode> {
        match self {
            State::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            State::Active(coordinator) => Ok(coordinator),
            State::Ended => Err(ErrorCode::NotCoordinator),
        }
    }
}

/// One partition's coordinator on its shard.
pub struct Driver<C: Coordinator> {
    name: String,
    id: PartitionId,
    partition: Partition,
    leadership: LeadershipId,
    settings: RefCell<Rc<C::Settings>>,
    service: Rc<Service<C>>,
    state: RefCell<State<C>>,
    /// The memory of the state; `None` unless that is active.
    charge: RefCell<Option<Charge>>,
    /// Requests whose responses have not come out of the state yet.
    waiting: RefCell<HashMap<Ticket, Answered<C>>>,
    /// What it has to hear of as soon as it is loaded.
    told: RefCell<Vec<C::Request>>,
    /// Whether the last load has failed.
    has_failed: Cell<bool>,
    /// How often the state was thrown away.
    reloads: Cell<u64>,
    tickets: Cell<u64>,
    /// Where the last batch that the state knows of is due, and what has become of it.
    last_write: RefCell<Option<(Offset, HighWatermarkWait)>>,
    /// Told when the state or its deadline may have changed.
    changed: Notify,
    /// Told when a load has ended, well or not, and when the driver ends.
    load_ended: Notify,
    opened: Instant,
    clock: Clock,
}

impl<C: Coordinator> Driver<C> {
    /// Makes a driver. [`Driver::run`] then loads its coordinator.
    pub fn new(
        name: String,
        id: PartitionId,
        partition: Partition,
        leadership: LeadershipId,
        settings: Rc<C::Settings>,
        service: Rc<Service<C>>,
    ) -> Driver<C> {
        Driver {
            name,
            id,
            partition,
            leadership,
            settings: RefCell::new(settings),
            service,
            state: RefCell::new(State::Loading),
            charge: RefCell::default(),
            waiting: RefCell::default(),
            told: RefCell::default(),
            has_failed: Cell::new(false),
            reloads: Cell::new(0),
            tickets: Cell::new(0),
            last_write: RefCell::default(),
            changed: Notify::new(),
            load_ended: Notify::new(),
            opened: Instant::now(),
            clock: Clock::new(),
        }
    }

    /// The leadership that it belongs to, until that is over.
    pub fn leadership(&self) -> Option<LeadershipId> {
        let has_resigned = self.service.cluster.is_some()
            && self.partition.leadership() != Some(self.leadership.epoch);
        (!has_resigned && !self.is_ended()).then_some(self.leadership)
    }

    /// Changes whenever a load begins that finds out anew what is left to do.
    pub fn reloads(&self) -> u64 {
        self.reloads.get()
    }

    /// The leadership is over: whoever waits is told, and [`Driver::run`] ends.
    pub fn end(&self) {
        *self.state.borrow_mut() = State::Ended;
        self.charge.take();
        self.refuse_waiting(ErrorCode::NotCoordinator);
        self.changed.notify_one();
        self.load_ended.notify_waiters();
    }

    fn is_ended(&self) -> bool {
        matches!(*self.state.borrow(), State::Ended)
    }

    async fn ended(&self) {
        while !self.is_ended() {
            self.load_ended.notified().await;
        }
    }

    /// The coordinator follows a change of its settings, at once or when it is loaded.
    pub fn configure(&self, settings: &Rc<C::Settings>) {
        *self.settings.borrow_mut() = settings.clone();
        if let State::Active(coordinator) = &mut *self.state.borrow_mut() {
            coordinator.configure(settings);
        }
    }

    /// Looks at the state, if it is loaded.
    pub fn look<T>(&self, look: impl FnOnce(&C) -> T) -> Option<T> {
        match &*self.state.borrow() {
            State::Active(coordinator) => Some(look(coordinator)),
            State::Loading | State::Ended => None,
        }
    }

    /// Waits a while for the first load: not every client tries again when it is told of one.
    pub async fn await_load(&self) {
        let until = self.opened + LOAD_WAIT_MAX;
        let is_loading = matches!(*self.state.borrow(), State::Loading) && !self.has_failed.get();
        if is_loading && Instant::now() < until {
            let _ = timeout_at(until, self.load_ended.notified()).await;
        }
    }

    /// Puts a request to the coordinator and waits for its response.
    ///
    /// # Errors
    /// See [`Store::ask_partition`](super::Store::ask_partition).
    pub async fn ask(self: &Rc<Self>, request: C::Request) -> Result<C::Response, ErrorCode> {
        let (response, answered) = oneshot::channel();
        self.submit(request, response)?;
        answered.await.unwrap_or(Err(ErrorCode::NotCoordinator))
    }

    /// Asks the coordinator for a listing, which writes nothing. In a cluster it doesn't wait for
    /// followers, so that a partition with too few of them does not hide the groups or transactions
    /// of the other partitions.
    ///
    /// # Errors
    /// As [`Driver::ask`].
    pub async fn list(self: &Rc<Self>, request: C::Request) -> Result<C::Response, ErrorCode> {
        if self.service.cluster.is_none() {
            return self.ask(request).await;
        }
        let mut state = self.state.borrow_mut();
        let coordinator = state.active()?;
        let now = self.now(coordinator);
        let output = coordinator.handle(self.new_ticket(), request, now);
        assert!(output.writes.is_empty(), "a listing writes nothing");
        Ok(output.responses.into_iter().next().expect("a listing is answered at once").1)
    }

    /// Puts a request whose response doesn't matter to the coordinator, when it is being loaded
    /// afterwards.
    pub fn tell(self: &Rc<Self>, request: C::Request) {
        if matches!(*self.state.borrow(), State::Loading) {
            let mut told = self.told.borrow_mut();
            if told.len() < TOLD_MAX {
                return told.push(request);
            }
            return logger::warn!("{}: {TOLD_MAX} changes wait already", self.name);
        }
        let (response, _) = oneshot::channel();
        if let Err(error) = self.submit(request, response) {
            logger::warn!("{}: it could not follow a change: {error}", self.name);
        }
    }

    fn submit(
        self: &Rc<Self>,
        request: C::Request,
        response: Answered<C>,
    ) -> Result<(), ErrorCode> {
        let output = {
            let mut state = self.state.borrow_mut();
            let coordinator = state.active()?;
            if C::may_write(&request) && !self.is_serving() {
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
            let ticket = self.new_ticket();
            self.waiting.borrow_mut().insert(ticket, response);
            self.limit(coordinator);
            let now = self.now(coordinator);
            coordinator.handle(ticket, request, now)
        };
        self.carry_out(output);
        Ok(())
    }

    fn new_ticket(&self) -> Ticket {
        Ticket(self.tickets.replace(self.tickets.get() + 1))
    }

    /// The time; if the clock was set, the coordinator's timers follow first.
    fn now(&self, coordinator: &mut C) -> Timestamp {
        let (now, jump_ms) = self.clock.read();
        if let Some(jump_ms) = jump_ms {
            coordinator.shift_timers(jump_ms);
        }
        now
    }

    /// Tells the coordinator the largest batch and the memory that its next event may take.
    fn limit(&self, coordinator: &mut C) {
        let config = self.partition.config();
        coordinator.limit_batches(config.batch_bytes_max.min(config.segment_bytes));
        coordinator.limit_growth(self.service.memory.room());
    }

    /// Charges the pool with what the state takes after an event.
    fn recharge(&self) {
        if let State::Active(coordinator) = &mut *self.state.borrow_mut()
            && let Some(charge) = &mut *self.charge.borrow_mut()
        {
            charge.set(coordinator.memory_bytes());
            self.service.memory.warn_if_near();
        }
    }

    fn is_serving(&self) -> bool {
        matches!(self.partition.state(), LogState::Serving)
            && self.service.has_enough_replicas(self.leadership.topic, self.id)
    }

    /// Loads the partition and keeps its timers, until it is ended.
    pub async fn run(self: Rc<Self>) {
        loop {
            let deadline = match &mut *self.state.borrow_mut() {
                State::Ended => return,
                State::Loading => Wait::Load,
                State::Active(coordinator) => {
                    self.now(coordinator);
                    Wait::Until(coordinator.deadline())
                }
            };
            match deadline {
                Wait::Load => self.load().await,
                Wait::Until(deadline) => self.wait_until(deadline).await,
            }
        }
    }

    async fn load(self: &Rc<Self>) {
        let settings = self.settings.borrow().clone();
        let loaded = tokio::select! {
            biased;
            () = self.ended() => return,
            loaded = load::load::<C>(&self.partition, &settings, &self.service) => loaded,
        };
        if self.leadership().is_none() {
            return self.end();
        }
        self.load_ended.notify_waiters();
        match loaded {
            Ok(Loaded { mut coordinator, end, charge }) => {
                logger::debug!("{} is loaded", self.name);
                // A new leader's log may end in records that are not committed yet.
                self.last_write.take();
                if self.partition.cursors().high_watermark < end {
                    self.note_write(end);
                }
                // They may have changed meanwhile.
                coordinator.configure(&self.settings.borrow());
                self.limit(&mut coordinator);
                let output = coordinator.loaded(self.clock.read().0);
                *self.state.borrow_mut() = State::Active(coordinator);
                self.charge.replace(Some(charge));
                self.service.memory.note_loaded();
                self.has_failed.set(false);
                self.carry_out(output);
                let told = std::mem::take(&mut *self.told.borrow_mut());
                told.into_iter().for_each(|request| self.tell(request));
            }
            Err(LoadError::TooLarge { bytes }) => self.await_memory(bytes).await,
            Err(error) => {
                // Said once: an offline log stays so until the next start.
                if !self.has_failed.replace(true) {
                    logger::error!("{}: its coordinator can't be loaded: {error}", self.name);
                }
                tokio::time::sleep(LOAD_AGAIN_AFTER).await;
            }
        }
    }

    /// Waits until a state of this size fits, which it may when other state has been deleted.
    async fn await_memory(&self, bytes: usize) {
        self.has_failed.set(true);
        let memory = &self.service.memory;
        let _unloaded = memory.unloaded.charge(bytes);
        loop {
            tokio::time::sleep(LOAD_AGAIN_AFTER).await;
            if self.is_ended() || memory.may_load(bytes) {
                return;
            }
            memory.advise();
        }
    }

    async fn wait_until(self: &Rc<Self>, deadline: Option<Timestamp>) {
        let Some(deadline) = deadline else { return self.changed.notified().await };
        let left = u64::try_from(deadline.0.saturating_sub(now().0)).unwrap_or(0);
        let left = Duration::from_millis(left).max(LOOK_AGAIN_AFTER);
        if tokio::time::timeout(left, self.changed.notified()).await.is_ok() {
            return;
        }
        // What would be written waits, as the requests do.
        if !self.is_serving() {
            return tokio::time::sleep(LOAD_AGAIN_AFTER).await;
        }
        let output = match &mut *self.state.borrow_mut() {
            State::Active(coordinator) => {
                self.limit(coordinator);
                let now = self.now(coordinator);
                coordinator.expire(now)
            }
            _ => return,
        };
        self.carry_out(output);
    }

    fn carry_out(self: &Rc<Self>, output: OutputOf<C>) {
        self.changed.notify_one();
        let Output { writes, responses, effects } = output;
        let unwritten = writes.iter().map(Write::record_bytes).sum();
        let _unwritten = self.service.memory.unwritten.charge(unwritten);
        let held = Held { responses: self.take_waiting(responses), effects, _unwritten };
        // Nobody may have been waiting for a write that has failed.
        let earlier = self.last_write.borrow().as_ref().and_then(|(_, it)| it.outcome());
        let written = earlier
            .unwrap_or(Ok(()))
            .and_then(|()| writes.into_iter().try_for_each(|write| self.write(write)));
        self.recharge();
        if let Err(error) = written {
            return self.write_failed(&error, held);
        }
        if held.responses.is_empty() && held.effects.is_empty() {
            return;
        }
        let due = self.last_write.borrow().as_ref().map(|(due, _)| *due);
        let Some(due) = due else { return self.release(held) };
        let reached = self.partition.wait_for_high_watermark(due);
        match (reached.outcome(), &self.service.cluster) {
            (Some(outcome), _) => self.over(outcome, held),
            (None, None) => runtime::spawn(self.clone().hold(reached, held)),
            (None, Some(rules)) => {
                runtime::spawn(self.clone().hold_for(rules.write_timeout, reached, held));
            }
        }
    }

    async fn hold(self: Rc<Self>, reached: HighWatermarkWait, held: Held<C>) {
        let outcome = reached.await;
        self.over(outcome, held);
    }

    /// After `limit` the clients are told to try again. The records stay, so the state is right,
    /// and the effects are due whenever the followers have them.
    async fn hold_for(
        self: Rc<Self>,
        limit: Duration,
        mut reached: HighWatermarkWait,
        mut held: Held<C>,
    ) {
        let mut deadline = Some(Instant::now() + limit);
        while !held.responses.is_empty() || !held.effects.is_empty() {
            tokio::select! {
                biased;
                outcome = &mut reached => return self.over(outcome, held),
                () = self.ended() => return held.refuse(ErrorCode::NotCoordinator),
                () = sleep_until(deadline.unwrap_or(self.opened)), if deadline.is_some() => {
                    held.refuse(ErrorCode::CoordinatorNotAvailable);
                    deadline = None;
                }
            }
        }
    }

    fn over(&self, outcome: Result<(), AppendError>, mut held: Held<C>) {
        match outcome {
            Ok(()) => self.release(held),
            Err(error) => {
                held.refuse(refusal_of(&error));
                self.reload(&error);
            }
        }
    }

    fn release(&self, held: Held<C>) {
        for (answered, response) in held.responses {
            // Whoever asked may be gone.
            drop(answered.send(Ok(response)));
        }
        // The next coordinator finds in the log what is left to do.
        if self.leadership().is_some() {
            held.effects.into_iter().for_each(|effect| (self.service.act)(self.id, effect));
        }
    }

    fn take_waiting(
        &self,
        responses: Vec<(Ticket, C::Response)>,
    ) -> Vec<(Answered<C>, C::Response)> {
        let mut waiting = self.waiting.borrow_mut();
        let taken = responses.into_iter().map(|(ticket, response)| {
            (waiting.remove(&ticket).expect("a ticket is answered once"), response)
        });
        taken.collect()
    }

    fn write(&self, write: Write) -> Result<(), AppendError> {
        let appended = match write {
            Write::Records(records) => {
                let builder = builder(ProducerId::NONE, ProducerEpoch(-1), C::SEQUENCE);
                self.partition.append(batch(builder, &records))?
            }
            Write::Transactional { producer_id, producer_epoch, records } => {
                let builder = builder(producer_id, producer_epoch, C::SEQUENCE).transactional();
                let appended = self
                    .partition
                    .append_guarded(batch(builder, &records), AppendOrigin::Coordinator)?;
                self.replay(&records, Origin::Transaction(producer_id), appended);
                appended
            }
            Write::Marker(marker) => {
                let appended = self.partition.append_marker(&marker)?;
                if let State::Active(coordinator) = &mut *self.state.borrow_mut() {
                    coordinator.replay_marker(marker.producer_id, marker.commits);
                }
                appended
            }
        };
        self.note_write(appended.due);
        Ok(())
    }

    fn note_write(&self, due: Offset) {
        self.last_write.replace(Some((due, self.partition.wait_for_high_watermark(due))));
    }

    /// Applies appended records to the coordinator's state.
    fn replay(&self, records: &[Record], origin: Origin, appended: Appended) {
        let State::Active(coordinator) = &mut *self.state.borrow_mut() else { return };
        for (offset, record) in (appended.base_offset.to_wire()..).zip(records) {
            let key = record.key.as_slice();
            let value = record.value.as_deref();
            let replayed = coordinator.replay(Entry { key, value, origin, offset });
            replayed.expect("a coordinator reads what it has written");
        }
    }

    fn write_failed(&self, error: &AppendError, mut held: Held<C>) {
        held.refuse(refusal_of(error));
        if !is_producers_fault(error) {
            self.reload(error);
        }
    }

    /// Throws the state away: it says more than the log does.
    fn reload(&self, error: &AppendError) {
        if self.leadership().is_none() {
            return self.end();
        }
        {
            let mut state = self.state.borrow_mut();
            // Of many answers that fail at once the first has done it.
            if !matches!(*state, State::Active(_)) {
                return;
            }
            *state = State::Loading;
            self.charge.take();
            self.reloads.update(|it| it + 1);
        }
        let why = match self.service.cluster {
            Some(_) => error.replica_message(),
            None => error.to_string(),
        };
        logger::error!("{}: {why}; its coordinator is loaded again", self.name);
        self.refuse_waiting(refusal_of(error));
        self.changed.notify_one();
    }

    fn refuse_waiting(&self, code: ErrorCode) {
        let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
        waiting.into_values().for_each(|answered| drop(answered.send(Err(code))));
    }
}

enum Wait {
    Load,
    Until(Option<Timestamp>),
}

fn builder(producer_id: ProducerId, epoch: ProducerEpoch, sequence: Sequence) -> BatchBuilder {
    BatchBuilder::new(Codec::None).with_producer(producer_id, epoch, sequence)
}

fn batch(mut builder: BatchBuilder, records: &[Record]) -> RecordBatch {
    let timestamp = now();
    for Record { key, value } in records {
        let value = value.as_deref();
        builder.push(&NewRecord { timestamp, key: Some(key), value, headers: &[] });
    }
    builder.build()
}
