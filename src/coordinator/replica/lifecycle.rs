//! A broker's lifecycle towards the controllers: registration, heartbeats, fencing and shutdown.
//!
//! ```text
//! Registering -> Recovering -> Unfencing -> Running -> ShuttingDown -> Ended
//!      ^______________|  a loss was found after a clean stop had been claimed
//! ```
//!
//! A running broker goes through `Reregistering` and `Unfencing` to [leave the
//! ELRs](super::eligibility).
//!
//! One request is in flight at a time. The caller waits at most one interval for the response to a
//! heartbeat, and reports every request's outcome. Times are milliseconds of a monotonic clock.

use crate::format::clean_shutdown::EPOCH_NONE;
use crate::units::Offset;

/// The pause before a registration is tried again. It is short, because a restarted broker repeats
/// its registration until its old session has ended.
const REGISTER_AGAIN_MS: u64 = 200;

/// The interval of heartbeats while the broker waits to be unfenced or to be allowed to stop.
const WAITING_INTERVAL_MS: u64 = 50;

/// The intervals and timeouts of the lifecycle.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u64,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout_ms: u64,
    /// The time limit of a controlled shutdown.
    pub shutdown_timeout_ms: u64,
}

/// The stage of the broker's lifecycle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// The broker has no broker epoch for this incarnation yet.
    Registering,
    /// The broker opens its logs, and asks to stay fenced.
    Recovering,
    /// The broker asks to be unfenced.
    Unfencing,
    /// The broker has been unfenced. If it is fenced later, its next heartbeat undoes that.
    Running,
    /// The broker serves, but sends registrations of a new incarnation in place of heartbeats. The
    /// controller accepts such a registration when the old session has ended.
    Reregistering,
    /// The broker asks to be taken out of the ISRs.
    ShuttingDown,
    /// The broker sends no more requests.
    Ended(End),
}

/// Why the broker sends no more requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The broker was asked to stop, and either the controller has agreed or the broker has nothing
    /// to hand over.
    Stopped,
    /// The broker was asked to stop, and no controller has agreed in time.
    ShutdownTimedOut,
    /// The registration was refused for a reason that waiting does not change.
    Refused,
    /// No registration was accepted in time.
    RegistrationTimedOut,
    /// The broker's registration was removed.
    Unregistered,
    /// Another process has registered with the broker's id.
    Replaced,
}

/// The caller's next action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Send a BrokerRegistration request.
    Register(Registration),
    /// Send a BrokerHeartbeat request.
    Heartbeat(Heartbeat),
    /// Wait until this time, or until the next event.
    WaitUntil(u64),
    /// Send no more requests.
    End(End),
}

/// The fields that vary between registrations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Registration {
    /// A number that changes whenever a new incarnation id is to be sent.
    pub incarnation: u8,
    /// The broker epoch of the last clean stop, or -1. Sending an epoch promises that no confirmed
    /// record was lost.
    pub previous_epoch: i64,
}

/// The outcome of a registration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RegistrationOutcome {
    /// The controller has accepted the registration, and assigned this broker epoch.
    Accepted(i64),
    /// The registration is refused for now: another incarnation's session has not ended, or the
    /// broker lacks a permission.
    Deferred,
    /// The registration is refused for good.
    Refused,
    /// No response has come, so the controller may have accepted the registration.
    Unknown,
}

/// The fields of a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// The epoch of the broker's registration.
    pub broker_epoch: i64,
    /// The offset of the last metadata record that has been applied; -1 before the first.
    pub metadata_offset: i64,
    /// Whether the broker is not ready for replicas.
    pub wants_fence: bool,
    /// Whether the broker is stopping.
    pub wants_shutdown: bool,
}

/// The outcome of a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HeartbeatOutcome {
    /// The controller has accepted the heartbeat.
    Accepted {
        /// Whether the broker is fenced now.
        is_fenced: bool,
        /// Whether the broker may stop.
        should_shut_down: bool,
    },
    /// The controller does not know the broker epoch.
    StaleEpoch,
    /// Another error, or no response within one interval.
    Failed,
}

/// The state machine that decides which request a broker sends next.
#[derive(Clone, Debug)]
pub struct Lifecycle {
    timing: Timing,
    state: State,
    registration: Registration,
    /// The controller's broker epoch for this id, or -1 if that epoch is not known to be this
    /// process's.
    broker_epoch: i64,
    is_recovered: bool,
    wants_fence: bool,
    wants_new_registration: bool,
    /// All shards have applied the metadata before this offset.
    applied_end: Offset,
    /// The end of the newest image of the cluster's metadata.
    image_end: Offset,
    /// The broker epoch that this image has for the node's id.
    image_epoch: Option<i64>,
    is_in_flight: bool,
    /// The time at which the next request is due.
    due_ms: u64,
    /// The time at which registering or shutting down is given up.
    deadline_ms: u64,
}

impl Lifecycle {
    /// Starts in [`State::Registering`]. `clean_epoch` is the broker epoch that the last clean stop
    /// has stored, or -1.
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
            image_end: Offset(0),
            image_epoch: None,
            is_in_flight: false,
            due_ms: now_ms,
            deadline_ms: now_ms.saturating_add(timing.registration_timeout_ms),
        }
    }

    /// The current stage.
    pub fn state(&self) -> State {
        self.state
    }

    /// Returns the epoch for the marker file of a stop that has closed every log. `has_loss` says
    /// whether a replica has lost records or has failed since the recovery.
    pub fn clean_epoch(&self, has_loss: bool) -> i64 {
        if has_loss { EPOCH_NONE } else { self.broker_epoch }
    }

    /// Returns the next action. A request that is returned counts as sent.
    pub fn poll(&mut self, now_ms: u64) -> Action {
        if let State::Ended(end) = self.state {
            return Action::End(end);
        }
        if self.is_in_flight {
            return Action::WaitUntil(u64::MAX);
        }
        self.begin_or_cancel_reregistration();
        if now_ms < self.due_ms {
            return Action::WaitUntil(self.due_ms);
        }

        self.is_in_flight = true;
        if matches!(self.state, State::Registering | State::Reregistering) {
            return Action::Register(self.registration);
        }
        // The interval counts from the sending, so that a slow response does not stretch it.
        self.due_ms = now_ms.saturating_add(self.interval_ms());
        Action::Heartbeat(Heartbeat {
            broker_epoch: self.broker_epoch,
            metadata_offset: self.applied_end.to_wire() - 1,
            wants_fence: self.state == State::Recovering || self.wants_fence,
            wants_shutdown: self.state == State::ShuttingDown,
        })
    }

    /// Takes the outcome of the registration in flight.
    pub fn complete_registration(&mut self, outcome: RegistrationOutcome, now_ms: u64) {
        self.is_in_flight = false;
        match outcome {
            RegistrationOutcome::Accepted(epoch) => self.broker_epoch = epoch,
            // If the controller has accepted this registration, a marker with the old epoch would
            // make the directory look like a restored copy.
            RegistrationOutcome::Unknown => self.broker_epoch = EPOCH_NONE,
            RegistrationOutcome::Deferred | RegistrationOutcome::Refused => {}
        }
        if !matches!(self.state, State::Registering | State::Reregistering) {
            return;
        }

        if matches!(outcome, RegistrationOutcome::Accepted(_)) {
            self.wants_new_registration = false;
        }
        match outcome {
            RegistrationOutcome::Accepted(_) if self.is_recovered => self.enter(State::Unfencing),
            RegistrationOutcome::Accepted(_) => self.enter(State::Recovering),
            RegistrationOutcome::Refused => self.enter(State::Ended(End::Refused)),
            _ if self.deadline_ms <= now_ms => self.enter(State::Ended(End::RegistrationTimedOut)),
            // The retry has the same incarnation, so a registration whose response was lost keeps
            // its epoch.
            RegistrationOutcome::Deferred | RegistrationOutcome::Unknown => {
                self.due_ms = now_ms + REGISTER_AGAIN_MS;
            }
        }
    }

    /// Takes the outcome of the heartbeat in flight.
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
                if let Some(end) = self.lost_registration() {
                    self.state = State::Ended(end);
                }
            }
            _ => {}
        }
    }

    /// Notes that the newest image ends at `end`, and has this broker epoch for the node's id.
    pub fn observe(&mut self, end: Offset, broker_epoch: Option<i64>) {
        self.image_end = end;
        self.image_epoch = broker_epoch;
    }

    /// Notes that all shards have applied the metadata before `end`.
    pub fn note_applied(&mut self, end: Offset) {
        self.applied_end = end;
    }

    /// Notes that all logs are open. `has_loss` says whether a log lacks records that it may have
    /// confirmed. The claim of a clean stop is then retracted.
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

    /// Sets whether heartbeats ask for the broker to be fenced, as they do while its disk hangs.
    pub fn want_fence(&mut self, is_wanted: bool) {
        if is_wanted {
            self.wants_new_registration = false;
        }
        if self.wants_fence != is_wanted {
            self.wants_fence = is_wanted;
            self.due_ms = 0;
        }
    }

    /// Sets whether a running broker is to register anew, without the claim of a clean stop. An
    /// accepted registration clears this flag.
    pub fn want_new_registration(&mut self, is_wanted: bool) {
        self.wants_new_registration = is_wanted;
    }

    /// Begins the shutdown. A broker that has never asked to be unfenced has nothing to hand over,
    /// and ends at once.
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

    fn begin_or_cancel_reregistration(&mut self) {
        let should_reregister = self.wants_new_registration && !self.wants_fence;
        match self.state {
            State::Running if should_reregister => {
                let incarnation = self.registration.incarnation.wrapping_add(1);
                self.registration = Registration { incarnation, previous_epoch: EPOCH_NONE };
                // A running broker does not give up, however long the controllers are away.
                self.deadline_ms = u64::MAX;
                self.enter(State::Reregistering);
            }
            // After an unanswered registration the old epoch may be void, so there is no way back.
            State::Reregistering if !should_reregister && self.broker_epoch != EPOCH_NONE => {
                self.enter(State::Running);
            }
            _ => {}
        }
    }

    /// Changes the state, and makes the next request due at once so that the controller learns of
    /// it.
    fn enter(&mut self, state: State) {
        self.state = state;
        self.due_ms = 0;
    }

    fn interval_ms(&self) -> u64 {
        let configured_ms = self.timing.heartbeat_interval_ms;
        let is_waiting = matches!(self.state, State::Unfencing | State::ShuttingDown);
        if is_waiting { configured_ms.min(WAITING_INTERVAL_MS) } else { configured_ms }
    }

    /// Returns why the broker has lost its registration, if the image confirms a stale epoch.
    ///
    /// The response alone is no proof, because a controller that is no longer active may not know
    /// a new registration.
    fn lost_registration(&self) -> Option<End> {
        // A broker epoch is the offset of the batch that holds the registration.
        let image_has_reached_registration = self.broker_epoch < self.image_end.to_wire();
        if !image_has_reached_registration {
            return None;
        }
        match self.image_epoch {
            None => Some(End::Unregistered),
            Some(epoch) if epoch != self.broker_epoch => Some(End::Replaced),
            Some(_) => None,
        }
    }
}
