//! Drives the coordinator of one partition: loads its state, passes requests to it, appends its
//! records and runs its timers.
//!
//! The coordinator is a state machine. Each event yields an [`Output`]: records to write,
//! responses, and *effects*, which are actions for the rest of the broker. The driver defers the
//! responses and effects until the high watermark has passed all records written so far.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::broker::coordinators::clock::Clock;
use crate::broker::coordinators::deferred::{
    Deferred, ResponseSender, is_producers_fault, refusal_of,
};
use crate::broker::coordinators::load::{self, LoadError, Loaded};
use crate::broker::coordinators::memory::Charge;
use crate::broker::coordinators::service::Service;
use crate::coordinator::{Coordinator, Entry, Origin, Output, Record, Ticket, Write};
use crate::format::batch::{Codec, RecordBatch};
use crate::format::record::{BatchBuilder, NewRecord};
use crate::internals::PartitionInternals;
use crate::log::AppendOrigin;
use crate::log::{AppendError, Appended, LogState};
use crate::logger;
use crate::replica::coordinators::LeadershipId;
use crate::shard::{HighWatermarkWait, Partition, now, runtime};
use crate::units::{Offset, PartitionId, ProducerEpoch, ProducerId, Sequence, Timestamp};
use crate::wire::error::ErrorCode;

/// The pause between two attempts to load a partition that can't be loaded.
const LOAD_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Requests wait for a coordinator that is being loaded until this time has passed since its driver
/// was created.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(5);

/// The most notifications that are kept for a coordinator while it is being loaded. Further ones
/// are lost, so the offsets of a deleted topic may stay until they expire.
const NOTIFICATIONS_MAX: usize = 1_000;

/// The shortest wait for a timer. It lets the shard serve others even if a coordinator keeps
/// reporting a deadline that has passed.
const TIMER_WAIT_MIN: Duration = Duration::from_millis(1);

type OutputOf<C> = Output<<C as Coordinator>::Response, <C as Coordinator>::Effect>;

enum State<C> {
    /// The log is being read, or reading it will be tried again.
    Loading,
    /// The coordinator serves requests.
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

/// The last batch that the state reflects.
struct LastWrite {
    /// The batch is committed when the high watermark reaches this offset.
    due: Offset,
    /// Tells whether the batch has been committed or has failed.
    wait: HighWatermarkWait,
}

/// One partition's coordinator on its shard.
pub struct Driver<C: Coordinator> {
    /// The partition's name, for the log.
    name: String,
    id: PartitionId,
    partition: Partition,
    leadership: LeadershipId,
    settings: RefCell<Rc<C::Settings>>,
    service: Rc<Service<C>>,
    state: RefCell<State<C>>,
    /// The memory that is charged for the state. It is `None` unless the state is active.
    charge: RefCell<Option<Charge>>,
    /// The requests for which the coordinator has not produced a response yet.
    waiting: RefCell<HashMap<Ticket, ResponseSender<C>>>,
    /// The requests from [`Driver::tell`] that wait until the coordinator is loaded.
    notifications: RefCell<Vec<C::Request>>,
    /// Whether the last load has failed.
    has_failed: Cell<bool>,
    /// The number of times that the state was thrown away.
    reloads: Cell<u64>,
    /// A ticket is the number that matches a response to its request.
    next_ticket: Cell<u64>,
    last_write: RefCell<Option<LastWrite>>,
    /// Notified when the state or its deadline may have changed.
    changed: Notify,
    /// Notified when a load has succeeded or failed, and when the driver ends.
    load_ended: Notify,
    created_at: Instant,
    clock: Clock,
}

impl<C: Coordinator> Driver<C> {
    /// Creates a driver. [`Driver::run`] then loads its coordinator.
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
            notifications: RefCell::default(),
            has_failed: Cell::new(false),
            reloads: Cell::new(0),
            next_ticket: Cell::new(0),
            last_write: RefCell::default(),
            changed: Notify::new(),
            load_ended: Notify::new(),
            created_at: Instant::now(),
            clock: Clock::new(),
        }
    }

    /// The leadership that the driver belongs to, or `None` if that leadership is over.
    pub fn leadership(&self) -> Option<LeadershipId> {
        let has_resigned = self.service.cluster.is_some()
            && self.partition.leadership() != Some(self.leadership.epoch);
        if has_resigned || self.is_ended() { None } else { Some(self.leadership) }
    }

    /// The number of reloads. Each reload finds out again from the log which effects are left to
    /// carry out.
    pub fn reloads(&self) -> u64 {
        self.reloads.get()
    }

    /// Ends the driver because its leadership is over. Waiting requests fail, and [`Driver::run`]
    /// returns.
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

    /// Applies new settings to the coordinator, at once or when it has been loaded.
    pub fn configure(&self, settings: &Rc<C::Settings>) {
        *self.settings.borrow_mut() = settings.clone();
        if let State::Active(coordinator) = &mut *self.state.borrow_mut() {
            coordinator.configure(settings);
        }
    }

    /// Calls `read` with the coordinator. Returns `None` if the coordinator is not loaded.
    pub fn look<T>(&self, read: impl FnOnce(&C) -> T) -> Option<T> {
        match &*self.state.borrow() {
            State::Active(coordinator) => Some(read(coordinator)),
            State::Loading | State::Ended => None,
        }
    }

    /// Waits a limited time for the first load, because not every client tries again after
    /// COORDINATOR_LOAD_IN_PROGRESS.
    pub async fn await_load(&self) {
        let deadline = self.created_at + LOAD_WAIT_MAX;
        let is_loading = matches!(*self.state.borrow(), State::Loading) && !self.has_failed.get();
        if is_loading && Instant::now() < deadline {
            let _ = timeout_at(deadline, self.load_ended.notified()).await;
        }
    }

    /// Sends a request to the coordinator, and waits for the response.
    ///
    /// # Errors
    /// See [`Store::ask_partition`](super::Store::ask_partition).
    pub async fn ask(self: &Rc<Self>, request: C::Request) -> Result<C::Response, ErrorCode> {
        let (sender, receiver) = oneshot::channel();
        self.submit(request, sender)?;
        receiver.await.unwrap_or(Err(ErrorCode::NotCoordinator))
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
        let now = self.read_clock(coordinator);
        let output = coordinator.handle(self.new_ticket(), request, now);
        assert!(output.writes.is_empty(), "a listing writes nothing");
        let (_, response) =
            output.responses.into_iter().next().expect("a listing is answered at once");
        Ok(response)
    }

    /// Sends a request whose response does not matter. A coordinator that is being loaded gets the
    /// request afterwards.
    pub fn tell(self: &Rc<Self>, request: C::Request) {
        if matches!(*self.state.borrow(), State::Loading) {
            let mut notifications = self.notifications.borrow_mut();
            if notifications.len() < NOTIFICATIONS_MAX {
                notifications.push(request);
            } else {
                logger::warn!("{}: {NOTIFICATIONS_MAX} changes wait already", self.name);
            }
            return;
        }

        let (sender, _) = oneshot::channel();
        if let Err(error) = self.submit(request, sender) {
            logger::warn!("{}: it could not follow a change: {error}", self.name);
        }
    }

    fn submit(
        self: &Rc<Self>,
        request: C::Request,
        sender: ResponseSender<C>,
    ) -> Result<(), ErrorCode> {
        let output = {
            let mut state = self.state.borrow_mut();
            let coordinator = state.active()?;
            if C::may_write(&request) && !self.can_write() {
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
            let ticket = self.new_ticket();
            self.waiting.borrow_mut().insert(ticket, sender);
            self.update_limits(coordinator);
            let now = self.read_clock(coordinator);
            coordinator.handle(ticket, request, now)
        };
        self.carry_out(output);
        Ok(())
    }

    fn new_ticket(&self) -> Ticket {
        let number = self.next_ticket.get();
        self.next_ticket.set(number + 1);
        Ticket(number)
    }

    /// Returns the time. If the wall clock has jumped, this first shifts the coordinator's timers.
    fn read_clock(&self, coordinator: &mut C) -> Timestamp {
        let reading = self.clock.read();
        if let Some(jump_ms) = reading.jump_ms {
            coordinator.shift_timers(jump_ms);
        }
        reading.now
    }

    /// Tells the coordinator the largest batch and the memory that its next event may take.
    fn update_limits(&self, coordinator: &mut C) {
        let config = self.partition.config();
        coordinator.limit_batches(config.batch_bytes_max.min(config.segment_bytes));
        coordinator.limit_growth(self.service.memory.room());
    }

    /// Charges the memory pool with the size of the state after an event.
    fn update_charge(&self) {
        if let State::Active(coordinator) = &mut *self.state.borrow_mut()
            && let Some(charge) = &mut *self.charge.borrow_mut()
        {
            charge.set(coordinator.memory_bytes());
            self.service.memory.warn_if_near();
        }
    }

    fn can_write(&self) -> bool {
        matches!(self.partition.state(), LogState::Serving)
            && self.service.has_enough_replicas(self.leadership.topic, self.id)
    }

    /// Loads the coordinator and runs its timers, until the driver ends.
    pub async fn run(self: Rc<Self>) {
        loop {
            let next = match &mut *self.state.borrow_mut() {
                State::Ended => return,
                State::Loading => NextAction::Load,
                State::Active(coordinator) => {
                    // A jump of the clock moves the deadline.
                    self.read_clock(coordinator);
                    NextAction::RunTimers { deadline: coordinator.deadline() }
                }
            };
            match next {
                NextAction::Load => self.load().await,
                NextAction::RunTimers { deadline } => self.run_timers_at(deadline).await,
            }
        }
    }

    /// Makes one attempt to load the coordinator. After a failure it waits until the next is due.
    async fn load(self: &Rc<Self>) {
        let settings = self.settings.borrow().clone();
        let outcome = tokio::select! {
            biased;
            () = self.ended() => return,
            outcome = load::load::<C>(&self.partition, &settings, &self.service) => outcome,
        };
        if self.leadership().is_none() {
            self.end();
            return;
        }

        self.load_ended.notify_waiters();
        match outcome {
            Ok(loaded) => self.activate(loaded),
            Err(LoadError::TooLarge { bytes }) => self.await_memory(bytes).await,
            Err(error) => {
                // Only the first failure is logged, because a log is offline until the next start.
                if !self.has_failed.get() {
                    self.has_failed.set(true);
                    logger::error!("{}: its coordinator can't be loaded: {error}", self.name);
                }
                tokio::time::sleep(LOAD_AGAIN_AFTER).await;
            }
        }
    }

    /// Begins to serve with a coordinator that has just been loaded.
    fn activate(self: &Rc<Self>, loaded: Loaded<C>) {
        let Loaded { mut coordinator, end, charge } = loaded;
        logger::debug!("{} is loaded", self.name);

        // A new leader's log may end in records that are not committed yet.
        self.last_write.take();
        if self.partition.cursors().high_watermark < end {
            self.note_write(end);
        }

        // The settings may have changed during the load.
        coordinator.configure(&self.settings.borrow());
        self.update_limits(&mut coordinator);
        let output = coordinator.loaded(self.clock.read().now);

        *self.state.borrow_mut() = State::Active(coordinator);
        self.charge.replace(Some(charge));
        self.service.memory.note_loaded();
        self.has_failed.set(false);

        self.carry_out(output);
        for request in self.notifications.take() {
            self.tell(request);
        }
    }

    /// Waits until a state of this size fits, which may happen when other state is deleted.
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

    /// Waits for the deadline, and then runs the timers that have expired. It returns early if the
    /// state changes, because the deadline may be different then.
    async fn run_timers_at(self: &Rc<Self>, deadline: Option<Timestamp>) {
        let Some(deadline) = deadline else {
            self.changed.notified().await;
            return;
        };
        let wait_ms = u64::try_from(deadline.0.saturating_sub(now().0)).unwrap_or(0);
        let wait = Duration::from_millis(wait_ms).max(TIMER_WAIT_MIN);
        let has_changed = tokio::time::timeout(wait, self.changed.notified()).await.is_ok();
        if has_changed {
            return;
        }

        // A timer may write records, so it has to wait until the log takes them.
        if !self.can_write() {
            tokio::time::sleep(LOAD_AGAIN_AFTER).await;
            return;
        }

        let output = match &mut *self.state.borrow_mut() {
            State::Active(coordinator) => {
                self.update_limits(coordinator);
                let now = self.read_clock(coordinator);
                coordinator.expire(now)
            }
            State::Loading | State::Ended => return,
        };
        self.carry_out(output);
    }

    /// Appends the records of an event, and releases its responses and effects once all records so
    /// far are committed.
    fn carry_out(self: &Rc<Self>, output: OutputOf<C>) {
        self.changed.notify_one();
        let Output { writes, responses, effects } = output;
        let record_bytes = writes.iter().map(Write::record_bytes).sum();
        let charge = self.service.memory.unwritten.charge(record_bytes);
        let deferred =
            Deferred { responses: self.take_waiting(responses), effects, _unwritten: charge };

        let outcome = self.write_all(writes);
        self.update_charge();
        if let Err(error) = outcome {
            self.write_failed(&error, deferred);
            return;
        }
        if deferred.is_empty() {
            return;
        }

        let due = self.last_write.borrow().as_ref().map(|write| write.due);
        let Some(due) = due else {
            self.release(deferred);
            return;
        };
        let commit = self.partition.wait_for_high_watermark(due);
        match (commit.outcome(), &self.service.cluster) {
            (Some(outcome), _) => self.complete(outcome, deferred),
            (None, None) => runtime::spawn(self.clone().complete_after_commit(commit, deferred)),
            (None, Some(rules)) => {
                runtime::spawn(self.clone().complete_with_timeout(
                    rules.write_timeout,
                    commit,
                    deferred,
                ));
            }
        }
    }

    /// Appends the writes in their order, up to the first that fails.
    fn write_all(&self, writes: Vec<Write>) -> Result<(), AppendError> {
        // An earlier write may have failed unnoticed, if nothing was waiting for it.
        let earlier = self.last_write.borrow().as_ref().and_then(|write| write.wait.outcome());
        if let Some(Err(error)) = earlier {
            return Err(error);
        }
        for write in writes {
            self.write(write)?;
        }
        Ok(())
    }

    async fn complete_after_commit(
        self: Rc<Self>,
        commit: HighWatermarkWait,
        deferred: Deferred<C>,
    ) {
        let outcome = commit.await;
        self.complete(outcome, deferred);
    }

    /// Like [`Driver::complete_after_commit`], but tells the clients to try again after the
    /// timeout. The records stay in the log, so the state is still right, and the effects are
    /// released whenever the followers have the records.
    async fn complete_with_timeout(
        self: Rc<Self>,
        timeout: Duration,
        mut commit: HighWatermarkWait,
        mut deferred: Deferred<C>,
    ) {
        let deadline = Instant::now() + timeout;
        let mut has_timed_out = false;
        while !deferred.is_empty() {
            tokio::select! {
                biased;
                outcome = &mut commit => {
                    self.complete(outcome, deferred);
                    return;
                }
                () = self.ended() => {
                    deferred.refuse(ErrorCode::NotCoordinator);
                    return;
                }
                () = sleep_until(deadline), if !has_timed_out => {
                    deferred.refuse(ErrorCode::CoordinatorNotAvailable);
                    has_timed_out = true;
                }
            }
        }
    }

    /// Handles the end of a wait for the high watermark.
    fn complete(&self, outcome: Result<(), AppendError>, mut deferred: Deferred<C>) {
        match outcome {
            Ok(()) => self.release(deferred),
            Err(error) => {
                deferred.refuse(refusal_of(&error));
                self.reload(&error);
            }
        }
    }

    /// Sends the responses, and carries out the effects.
    fn release(&self, deferred: Deferred<C>) {
        for (sender, response) in deferred.responses {
            // The caller may have given up.
            drop(sender.send(Ok(response)));
        }

        // If the leadership is over, the next coordinator finds in the log what is left to do.
        if self.leadership().is_some() {
            for effect in deferred.effects {
                (self.service.on_effect)(self.id, effect);
            }
        }
    }

    /// Pairs each response with the sender of its request, which no longer counts as waiting.
    fn take_waiting(
        &self,
        responses: Vec<(Ticket, C::Response)>,
    ) -> Vec<(ResponseSender<C>, C::Response)> {
        let mut waiting = self.waiting.borrow_mut();
        let pairs = responses.into_iter().map(|(ticket, response)| {
            let sender = waiting.remove(&ticket).expect("a ticket is answered once");
            (sender, response)
        });
        pairs.collect()
    }

    fn write(&self, write: Write) -> Result<(), AppendError> {
        self.partition.check_reserve()?;
        let appended = match write {
            Write::Records(records) => {
                let builder = new_builder(ProducerId::NONE, ProducerEpoch(-1), C::SEQUENCE);
                self.partition.append(build_batch(builder, &records))?
            }
            Write::Transactional { producer_id, producer_epoch, records } => {
                let open = self.partition.producer_state(producer_id).filter(|state| state.is_open);
                let Some(epoch) = producer_epoch.or(open.map(|state| state.epoch)) else {
                    return Ok(());
                };
                let builder = new_builder(producer_id, epoch, C::SEQUENCE).transactional();
                let batch = build_batch(builder, &records);
                let appended = self.partition.append_guarded(batch, AppendOrigin::Coordinator)?;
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
        let wait = self.partition.wait_for_high_watermark(due);
        self.last_write.replace(Some(LastWrite { due, wait }));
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

    fn write_failed(&self, error: &AppendError, mut deferred: Deferred<C>) {
        deferred.refuse(refusal_of(error));
        if !is_producers_fault(error) {
            self.reload(error);
        }
    }

    /// Throws the state away after a failed write, because the state then has more than the log.
    fn reload(&self, error: &AppendError) {
        if self.leadership().is_none() {
            self.end();
            return;
        }
        // When many waits fail at once, the first of them has already begun the reload.
        if !matches!(*self.state.borrow(), State::Active(_)) {
            return;
        }

        *self.state.borrow_mut() = State::Loading;
        self.charge.take();
        self.reloads.update(|count| count + 1);

        let why = match self.service.cluster {
            Some(_) => error.replica_message(),
            None => error.to_string(),
        };
        logger::error!("{}: {why}; its coordinator is loaded again", self.name);
        self.refuse_waiting(refusal_of(error));
        self.changed.notify_one();
    }

    fn refuse_waiting(&self, code: ErrorCode) {
        for sender in self.waiting.take().into_values() {
            drop(sender.send(Err(code)));
        }
    }
}

/// The next step of [`Driver::run`], which is chosen while the state is borrowed and taken
/// afterwards.
enum NextAction {
    Load,
    RunTimers { deadline: Option<Timestamp> },
}

fn new_builder(producer_id: ProducerId, epoch: ProducerEpoch, sequence: Sequence) -> BatchBuilder {
    BatchBuilder::new(Codec::None).with_producer(producer_id, epoch, sequence)
}

fn build_batch(mut builder: BatchBuilder, records: &[Record]) -> RecordBatch {
    let timestamp = now();
    for Record { key, value } in records {
        let value = value.as_deref();
        builder.push(&NewRecord { timestamp, key: Some(key), value, headers: &[] });
    }
    builder.build()
}
