//! A broker's registration, heartbeats and stop against a model of the controller.

use uringlog::replica::lifecycle::{
    Action, End, Heartbeat, HeartbeatOutcome, Lifecycle, Registration, RegistrationOutcome, State,
    Timing,
};
use uringlog::units::Offset;

use crate::random::Random;

const BEAT_MS: u64 = 500;
const SESSION_MS: u64 = 3000;
const STEP_MS: u64 = 10;
const TIMING: Timing = Timing {
    heartbeat_interval_ms: BEAT_MS,
    registration_timeout_ms: 20_000,
    shutdown_timeout_ms: 5000,
};

/// What the controller keeps about the one broker.
#[derive(Default)]
struct Controller {
    log_end: i64,
    /// The number of the process and its incarnation, and the broker epoch.
    registered: Option<((u64, u8), i64)>,
    is_unfenced: bool,
    heard_ms: Option<u64>,
    /// Whether it may elect the broker without asking what it has.
    trusts_logs: bool,
    epochs_given: u32,
}

impl Controller {
    fn register(&mut self, process: u64, request: Registration, now: u64) -> RegistrationOutcome {
        let incarnation = (process, request.incarnation);
        match self.registered {
            Some((known, epoch)) if known == incarnation => RegistrationOutcome::Accepted(epoch),
            _ if self.heard_ms.is_some_and(|heard_ms| now < heard_ms + SESSION_MS) => {
                RegistrationOutcome::Deferred
            }
            before => {
                let epoch = self.log_end;
                self.trusts_logs =
                    before.is_some_and(|registration| registration.1 == request.previous_epoch);
                self.registered = Some((incarnation, epoch));
                self.is_unfenced = false;
                self.log_end += 1;
                self.epochs_given += 1;
                RegistrationOutcome::Accepted(epoch)
            }
        }
    }

    fn heartbeat(&mut self, request: Heartbeat, now: u64) -> HeartbeatOutcome {
        if self.epoch() != Some(request.broker_epoch) {
            return HeartbeatOutcome::StaleEpoch;
        }
        self.heard_ms = Some(now);
        let is_caught_up = request.broker_epoch <= request.metadata_offset;
        self.is_unfenced = is_caught_up && !request.wants_fence && !request.wants_shutdown;
        let is_fenced = !self.is_unfenced;
        let should_shut_down = request.wants_shutdown;
        HeartbeatOutcome::Accepted { is_fenced, should_shut_down }
    }

    fn epoch(&self) -> Option<i64> {
        self.registered.map(|registration| registration.1)
    }

    fn end(&self) -> Offset {
        Offset::from_wire(self.log_end).expect("it is not negative")
    }
}

#[derive(Clone, Copy)]
enum Outcome {
    Registration(RegistrationOutcome),
    Heartbeat(HeartbeatOutcome),
}

/// One run of the broker's process.
struct Process {
    number: u64,
    lifecycle: Lifecycle,
    /// The outcome of the request in flight, and when it is known.
    in_flight: Option<(Outcome, u64)>,
    heartbeat_ms: Option<u64>,
    is_recovered: bool,
}

struct World {
    random: Random,
    now: u64,
    controller: Controller,
    /// The epoch in the clean marker, or -1.
    marker: i64,
    /// Whether the logs lack records, and the controller has not been told by an unclean start.
    has_loss: bool,
}

impl World {
    fn step(&mut self, process: &mut Process) {
        self.now += STEP_MS;
        let now = self.now;
        match process.in_flight.take_if(|request| request.1 <= now) {
            Some((Outcome::Registration(outcome), _)) => {
                process.lifecycle.complete_registration(outcome, now)
            }
            Some((Outcome::Heartbeat(outcome), _)) => {
                process.lifecycle.complete_heartbeat(outcome, now)
            }
            None => {}
        }
        if self.random.one_in(5) {
            process.lifecycle.observe(self.controller.end(), self.controller.epoch());
            process.lifecycle.note_applied(self.controller.end());
        }
        if process.lifecycle.state() == State::Recovering && self.random.one_in(60) {
            process.is_recovered = true;
            process.lifecycle.note_recovered(self.has_loss, now);
        }
        let action = process.lifecycle.poll(now);
        self.send(process, action);
        self.check(process);
    }

    /// One request in five is lost, on its way there or back.
    fn send(&mut self, process: &mut Process, action: Action) {
        let now = self.now;
        let is_lost = self.random.one_in(5);
        let arrives = !is_lost || self.random.one_in(2);
        let outcome = match action {
            Action::WaitUntil(_) | Action::End(_) => return,
            Action::Register(request) => {
                let response =
                    arrives.then(|| self.controller.register(process.number, request, now));
                let response = if is_lost { None } else { response };
                Outcome::Registration(response.unwrap_or(RegistrationOutcome::Unknown))
            }
            Action::Heartbeat(request) => {
                process.heartbeat_ms = Some(now);
                let response = arrives.then(|| self.controller.heartbeat(request, now));
                let response = if is_lost { None } else { response };
                Outcome::Heartbeat(response.unwrap_or(HeartbeatOutcome::Failed))
            }
        };
        assert!(process.in_flight.is_none(), "two requests are in flight");
        let delay = if is_lost { BEAT_MS } else { self.random.of(&[0, 20, 300, BEAT_MS]) };
        process.in_flight = Some((outcome, now + delay));
    }

    fn check(&mut self, process: &Process) {
        let is_ours = self
            .controller
            .registered
            .is_some_and(|registration| registration.0.0 == process.number);
        if is_ours && self.controller.is_unfenced {
            assert!(process.is_recovered, "unfenced before the logs are open");
            assert!(!(self.has_loss && self.controller.trusts_logs), "a false clean stop");
            self.has_loss = false;
        }
        if process.lifecycle.state() == State::Running {
            let silence = self.now - process.heartbeat_ms.expect("it was unfenced by one");
            assert!(silence <= BEAT_MS + STEP_MS, "no heartbeat for {silence} ms");
        }
    }

    fn run_until(&mut self, process: &mut Process, is_over: impl Fn(State) -> bool) {
        let deadline = self.now + 60_000;
        while !is_over(process.lifecycle.state()) {
            assert!(self.now < deadline, "stuck in {:?}", process.lifecycle.state());
            self.step(process);
        }
    }

    /// A start, and a stop or a kill at any moment.
    fn live(&mut self, number: u64) {
        let claim = std::mem::replace(&mut self.marker, -1);
        if let (0.., Some(registered)) = (claim, self.controller.epoch()) {
            assert_eq!(claim, registered, "the marker looks like a restored directory's");
        }
        let lifecycle = Lifecycle::new(TIMING, claim, self.now);
        let epochs = self.controller.epochs_given;
        let retractions = u32::from(self.has_loss && 0 <= claim);
        let mut process =
            Process { number, lifecycle, in_flight: None, heartbeat_ms: None, is_recovered: false };
        if self.random.one_in(2) {
            self.run_until(&mut process, |state| state == State::Running);
        }
        for _ in 0..self.random.below(400) {
            self.step(&mut process);
        }
        if self.random.one_in(4) {
            self.has_loss |= self.random.one_in(2);
            return;
        }
        process.lifecycle.stop(self.now);
        self.run_until(&mut process, |state| matches!(state, State::Ended(_)));
        assert!(self.controller.epochs_given <= epochs + 1 + retractions, "a needless new epoch");
        let loses_running = self.random.one_in(5);
        self.marker = process.lifecycle.clean_epoch(loses_running);
        assert!(!loses_running || self.marker == -1, "a clean stop is claimed after a loss");
        self.has_loss |= self.random.one_in(3);
    }
}

#[test]
fn histories_of_starts_stops_kills_and_losses_keep_the_controllers_rules() {
    for seed in 0..100 {
        let random = Random::new(seed);
        let controller = Controller::default();
        let mut world = World { random, now: 0, controller, marker: -1, has_loss: false };
        (0..10).for_each(|number| world.live(number));
    }
}

const UNFENCED: HeartbeatOutcome =
    HeartbeatOutcome::Accepted { is_fenced: false, should_shut_down: false };

fn heartbeat(lifecycle: &mut Lifecycle, now: u64) -> Heartbeat {
    match lifecycle.poll(now) {
        Action::Heartbeat(request) => request,
        other => panic!("no heartbeat at {now}: {other:?}"),
    }
}

/// Unfenced at time 0 with broker epoch 40, after a clean stop at epoch 7.
fn running() -> Lifecycle {
    let mut lifecycle = Lifecycle::new(TIMING, 7, 0);
    let first = Registration { incarnation: 0, previous_epoch: 7 };
    assert_eq!(lifecycle.poll(0), Action::Register(first));
    lifecycle.complete_registration(RegistrationOutcome::Accepted(40), 0);
    lifecycle.note_applied(Offset(41));
    lifecycle.note_recovered(false, 0);
    let wanted = Heartbeat {
        broker_epoch: 40,
        metadata_offset: 40,
        wants_fence: false,
        wants_shutdown: false,
    };
    assert_eq!(heartbeat(&mut lifecycle, 0), wanted);
    lifecycle.complete_heartbeat(UNFENCED, 0);
    assert_eq!(lifecycle.state(), State::Running);
    lifecycle
}

#[test]
fn a_stop_is_told_as_soon_as_the_heartbeat_in_flight_is_over() {
    let mut lifecycle = running();
    heartbeat(&mut lifecycle, 1000);
    lifecycle.stop(1001);
    assert_eq!(lifecycle.poll(1001), Action::WaitUntil(u64::MAX));
    lifecycle.complete_heartbeat(UNFENCED, 1002);
    assert!(heartbeat(&mut lifecycle, 1002).wants_shutdown);
}

#[test]
fn a_stop_without_controllers_ends_at_its_limit_and_is_clean() {
    let mut lifecycle = running();
    lifecycle.stop(1000);
    for now in (1000..6000).step_by(500) {
        assert!(heartbeat(&mut lifecycle, now).wants_shutdown);
        lifecycle.complete_heartbeat(HeartbeatOutcome::Failed, now + BEAT_MS);
    }
    assert_eq!(lifecycle.poll(6000), Action::End(End::ShutdownTimedOut));
    assert_eq!(lifecycle.clean_epoch(false), 40);
}

#[test]
fn a_stale_epoch_ends_the_broker_only_when_the_image_agrees() {
    let check = |end, epoch, wanted| {
        let mut lifecycle = running();
        lifecycle.observe(Offset(end), epoch);
        heartbeat(&mut lifecycle, 1000);
        lifecycle.complete_heartbeat(HeartbeatOutcome::StaleEpoch, 1000);
        assert_eq!(lifecycle.state(), wanted, "{end} {epoch:?}");
    };
    check(40, None, State::Running);
    check(40, Some(7), State::Running);
    check(50, Some(40), State::Running);
    check(50, None, State::Ended(End::Unregistered));
    check(50, Some(45), State::Ended(End::Replaced));
}

#[test]
fn a_registration_that_fails_leaves_the_claim_of_the_last_stop() {
    let check = |outcome, now, end| {
        let mut lifecycle = Lifecycle::new(TIMING, 7, 0);
        lifecycle.poll(0);
        lifecycle.complete_registration(outcome, now);
        assert_eq!((lifecycle.poll(now), lifecycle.clean_epoch(false)), (Action::End(end), 7));
    };
    check(RegistrationOutcome::Refused, 1, End::Refused);
    check(RegistrationOutcome::Deferred, 20_000, End::RegistrationTimedOut);
}
