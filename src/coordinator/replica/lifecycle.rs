//! A broker's life in the controllers' eyes: registration, heartbeats, fencing and the stop.
//!
//! ```text
//! Registering -> Recovering -> Unfencing -> Running -> ShuttingDown -> Ended
//!      ^______________|  a loss was found after a clean stop had been claimed
//! ```
//!
//! A running broker goes through `Reregistering` and `Unfencing` to [leave the
//! ELRs](super::eligibility).
//!
//! One request is in flight at a time. The caller gives each heartbeat one interval to be
//! answered, and reports every request's outcome. Times are milliseconds of a monotonic clock.

use crate::format::clean_shutdown::EPOCH_NONE;
use crate::units::Offset;

/// The pause before a registration is tried again. A restart waits here for its old session to
/// end, so it is short.
const REGISTER_AGAIN_MS: u64 = 200;

/// The interval of heartbeats while the start or the stop waits for a response to them.
const WAITING_INTERVAL_MS: u64 = 50;

/// The settings that matter here.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u64,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout_ms: u64,
    /// How long a controlled shutdown may take.
    pub shutdown_timeout_ms: u64,
}

/// Where the broker stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// It has no broker epoch for this incarnation.
    Registering,
    /// It opens its logs, and asks to stay fenced.
    Recovering,
    /// It asks to be unfenced.
    Unfencing,
    /// It has been unfenced. If it is fenced later, its next heartbeat undoes that.
    Running,
    /// It serves, but sends registrations of a new incarnation in place of heartbeats. The
    /// controller accepts one when the session has ended.
    Reregistering,
    /// It asks to be taken out of the ISRs.
    ShuttingDown,
    /// It sends nothing more.
    Ended(End),
}

/// Why nothing more is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// It was asked to stop, and the controller has agreed or has nothing to hand over.
    Stopped,
    /// It was asked to stop, and no controller has agreed in time.
    ShutdownTimedOut,
    /// The registration was refused for a reason that waiting does not change.
    Refused,
    /// No registration was accepted in time.
    RegistrationTimedOut,
    /// Its registration was removed.
    Unregistered,
    /// Another process has registered with its id.
    Replaced,
}

/// What to do now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Send a BrokerRegistration request.
    Register(Registration),
    /// Send a BrokerHeartbeat request.
    Heartbeat(Heartbeat),
    /// Nothing before this time, or before the next event.
    WaitUntil(u64),
    /// Nothing ever again.
    End(End),
}

/// What varies between registrations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Registration {
    /// Changes whenever a new incarnation id is to be sent.
    pub incarnation: u8,
    /// The epoch of a clean stop, which promises that nothing confirmed was lost; else -1.
    pub previous_epoch: i64,
}

/// What came of a registration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RegistrationOutcome {
    /// With this broker epoch.
    Accepted(i64),
    /// Refused for now: another incarnation's session has not ended, or a right is missing.
    Deferred,
    /// Refused for good.
    Refused,
    /// No response: the controller may have accepted it.
    Unknown,
}

/// The fields of a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// The epoch of the broker's registration.
    pub broker_epoch: i64,
    /// The last metadata record that has been applied; -1 before the first.
    pub metadata_offset: i64,
    /// Whether the broker is not ready for replicas.
    pub wants_fence: bool,
    /// Whether it is stopping.
    pub wants_shutdown: bool,
}

/// What came of a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HeartbeatOutcome {
    /// The controller has taken it.
    Accepted {
        /// Whether the broker is fenced now.
        is_fenced: bool,
        /// Whether it may stop.
        should_shut_down: bool,
    },
    /// The controller does not know the broker epoch.
    StaleEpoch,
    /// Another error, or no response within one interval.
    Failed,
}

/// The state machine.
#[derive(Clone, Debug)]
pub struct Lifecycle {
    timing: Timing,
    state: State,
    registration: Registration,
    /// The epoch that the controller has for this id, as far as it is known to be ours.
    broker_epoch: i64,
    is_recovered: bool,
    wants_fence: bool,
    wants_new_registration: bool,
    applied_end: Offset,
    /// The end of the newest image, and the epoch that it has for this id.
    observed: (Offset, Option<i64>),
    is_in_flight: bool,
    due_ms: u64,
    /// When registering or shutting down is given up.
    deadline_ms: u64,
}

impl Lifecycle {
    /// `clean_epoch` is what the last clean stop has left, or -1.
    pub fn new(timing: Timing, clean_epoch: i64, now_ms: u64) -> Lifecycle {
        Lifecycle {
            timing,
            state: State::Registering,
            registration: Registration { incarnation: 0, previous_epoch: clean_epoch },
            broker_epoch: clean_epoch,
            is_recovered: false,
            wants_fence: false,
            wants_new_registration: false,
            applied_end: Offset(0),
            observed: (Offset(0), None),
            is_in_flight: false,
            due_ms: now_ms,
            deadline_ms: now_ms.saturating_add(timing.registration_timeout_ms),
        }
    }

    /// Where the broker stands.
    pub fn state(&self) -> State {
        self.state
    }

    /// The epoch for the marker of a stop that has closed every log. `has_loss` says whether a
    /// replica has lost records or has failed since the recovery.
    pub fn clean_epoch(&self, has_loss: bool) -> i64 {
        if has_loss { EPOCH_NONE } else { self.broker_epoch }
    }

    /// What to do now. A request that it returns counts as sent.
    pub fn poll(&mut self, now_ms: u64) -> Action {
        if let State::Ended(end) = self.state {
            return Action::End(end);
        }
        if self.is_in_flight {
            return Action::WaitUntil(u64::MAX);
        }
        self.follow_wish_to_register();
        if now_ms < self.due_ms {
            return Action::WaitUntil(self.due_ms);
        }
        self.is_in_flight = true;
        if matches!(self.state, State::Registering | State::Reregistering) {
            return Action::Register(self.registration);
        }
        // From the sending on, so that a slow response does not stretch the interval.
        self.due_ms = now_ms.saturating_add(self.interval_ms());
        Action::Heartbeat(Heartbeat {
            broker_epoch: self.broker_epoch,
            metadata_offset: self.applied_end.to_wire() - 1,
            wants_fence: self.state == State::Recovering || self.wants_fence,
            wants_shutdown: self.state == State::ShuttingDown,
        })
    }

    /// The registration in flight is over.
    pub fn complete_registration(&mut self, outcome: RegistrationOutcome, now_ms: u64) {
        self.is_in_flight = false;
        match outcome {
            RegistrationOutcome::Accepted(epoch) => self.broker_epoch = epoch,
            // Beside a newer registration the old epoch would look like a restored directory's.
            RegistrationOutcome::Unknown => self.broker_epoch = EPOCH_NONE,
            RegistrationOutcome::Deferred | RegistrationOutcome::Refused => {}
        }
        if !matches!(self.state, State::Registering | State::Reregistering) {
            return;
        }
        self.wants_new_registration &= !matches!(outcome, RegistrationOutcome::Accepted(_));
        match outcome {
            RegistrationOutcome::Accepted(_) if self.is_recovered => self.enter(State::Unfencing),
            RegistrationOutcome::Accepted(_) => self.enter(State::Recovering),
            RegistrationOutcome::Refused => self.enter(State::Ended(End::Refused)),
            _ if self.deadline_ms <= now_ms => self.enter(State::Ended(End::RegistrationTimedOut)),
            // With the same incarnation, so that one that was accepted unheard keeps its epoch.
            RegistrationOutcome::Deferred | RegistrationOutcome::Unknown => {
                self.due_ms = now_ms + REGISTER_AGAIN_MS;
            }
        }
    }

    /// The heartbeat in flight is over.
    pub fn complete_heartbeat(&mut self, outcome: HeartbeatOutcome, now_ms: u64) {
        use HeartbeatOutcome::{Accepted, StaleEpoch};
        self.is_in_flight = false;
        match (self.state, outcome) {
            (State::Registering | State::Ended(_), _) => {}
            (State::ShuttingDown, Accepted { should_shut_down: true, .. } | StaleEpoch) => {
                self.enter(State::Ended(End::Stopped));
            }
            (State::ShuttingDown, _) if self.deadline_ms <= now_ms => {
                self.enter(State::Ended(End::ShutdownTimedOut));
            }
            (State::Unfencing, Accepted { is_fenced: false, .. }) => self.state = State::Running,
            (_, StaleEpoch) => {
                self.state = self.lost_registration().map_or(self.state, State::Ended)
            }
            _ => {}
        }
    }

    /// An image ends at `end`, and has this broker epoch for the node's id.
    pub fn observe(&mut self, end: Offset, broker_epoch: Option<i64>) {
        self.observed = (end, broker_epoch);
    }

    /// All shards have applied the metadata before `end`.
    pub fn note_applied(&mut self, end: Offset) {
        self.applied_end = end;
    }

    /// All logs are open. `has_loss` says whether one lacks records that it may have confirmed.
    pub fn note_recovered(&mut self, has_loss: bool, now_ms: u64) {
        self.is_recovered = true;
        let must_retract = has_loss && self.registration.previous_epoch != EPOCH_NONE;
        match self.state {
            // Only a new incarnation makes the controller take the replicas out of the ELRs.
            State::Recovering if must_retract => {
                self.registration = Registration { incarnation: 1, previous_epoch: EPOCH_NONE };
                self.broker_epoch = EPOCH_NONE;
                self.deadline_ms = now_ms.saturating_add(self.timing.registration_timeout_ms);
                self.enter(State::Registering);
            }
            State::Recovering => self.enter(State::Unfencing),
            _ if must_retract => self.broker_epoch = EPOCH_NONE,
            _ => {}
        }
    }

    /// Whether heartbeats ask for the broker to be fenced, as they do while its disk hangs.
    pub fn want_fence(&mut self, is_wanted: bool) {
        self.wants_new_registration &= !is_wanted;
        if std::mem::replace(&mut self.wants_fence, is_wanted) != is_wanted {
            self.due_ms = 0;
        }
    }

    /// Whether a running broker is to register anew, without the claim of a clean stop. An
    /// accepted registration ends the wish.
    pub fn want_new_registration(&mut self, is_wanted: bool) {
        self.wants_new_registration = is_wanted;
    }

    /// The broker is to stop. One that has never asked to be unfenced has nothing to hand over.
    pub fn stop(&mut self, now_ms: u64) {
        match self.state {
            State::Registering if self.is_in_flight => {
                self.enter(State::Ended(End::Stopped));
                self.complete_registration(RegistrationOutcome::Unknown, now_ms);
            }
            State::Registering | State::Recovering => self.enter(State::Ended(End::Stopped)),
            State::Unfencing | State::Running | State::Reregistering => {
                self.deadline_ms = now_ms.saturating_add(self.timing.shutdown_timeout_ms);
                self.enter(State::ShuttingDown);
            }
            State::ShuttingDown | State::Ended(_) => {}
        }
    }

    fn follow_wish_to_register(&mut self) {
        match (self.state, self.wants_new_registration && !self.wants_fence) {
            (State::Running, true) => {
                let incarnation = self.registration.incarnation.wrapping_add(1);
                self.registration = Registration { incarnation, previous_epoch: EPOCH_NONE };
                // A running broker outlasts any absence of the controllers.
                self.deadline_ms = u64::MAX;
                self.enter(State::Reregistering);
            }
            // After an unanswered registration the old epoch may be void, so there is no way back.
            (State::Reregistering, false) if self.broker_epoch != EPOCH_NONE => {
                self.enter(State::Running);
            }
            _ => {}
        }
    }

    /// The controller hears of a change of intent at once.
    fn enter(&mut self, state: State) {
        self.state = state;
        self.due_ms = 0;
    }

    fn interval_ms(&self) -> u64 {
        let usual = self.timing.heartbeat_interval_ms;
        let is_waiting = matches!(self.state, State::Unfencing | State::ShuttingDown);
        if is_waiting { usual.min(WAITING_INTERVAL_MS) } else { usual }
    }

    /// A controller that is no longer active may not know a new registration, so the image has to
    /// agree. A broker epoch is the offset of the batch that holds the registration.
    fn lost_registration(&self) -> Option<End> {
        let (end, epoch) = self.observed;
        match epoch {
            _ if end.to_wire() <= self.broker_epoch => None,
            None => Some(End::Unregistered),
            Some(epoch) => (epoch != self.broker_epoch).then_some(End::Replaced),
        }
    }
}
