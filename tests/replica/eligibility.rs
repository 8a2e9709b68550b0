//! Leaving the eligible leader replicas by a new registration.

use uringlog::replica::assignment::{Election, Health};
use uringlog::replica::eligibility::{Effect, Peer, effect};
use uringlog::replica::lifecycle::{
    Action, HeartbeatOutcome, Lifecycle, Registration, RegistrationOutcome, State, Timing,
};
use uringlog::units::BrokerId;

const OWN: BrokerId = BrokerId(1);
const ONLINE: BrokerId = BrokerId(2);
const DOWN: BrokerId = BrokerId(3);
const LOST: BrokerId = BrokerId(4);

const ANEW: Action = Action::Register(Registration { incarnation: 1, previous_epoch: -1 });

fn check(health: Health, isr: &[BrokerId], elr: &[BrokerId], last: &[BrokerId]) -> Effect {
    let leader = isr.first().copied();
    let election = Election { partition_epoch: 0, leader, isr, elr, last_known_elr: last };
    effect(election, OWN, health, |id| match id {
        DOWN => Peer::Down,
        LOST => Peer::Lost,
        _ => Peer::Online,
    })
}

#[test]
fn a_faulty_replica_makes_way_only_if_that_elects_the_last_leader() {
    for health in [Health::Failed, Health::Refilling] {
        assert_eq!(check(health, &[], &[OWN], &[ONLINE]), Effect::Unblocks);
        assert_eq!(check(health, &[], &[OWN, LOST], &[ONLINE]), Effect::Unblocks);
        assert_eq!(check(health, &[], &[OWN, DOWN], &[ONLINE]), Effect::Harmless);
        assert_eq!(check(health, &[ONLINE], &[OWN], &[]), Effect::Harmless);
        for last in [OWN, DOWN, LOST] {
            assert_eq!(check(health, &[], &[OWN], &[last]), Effect::Harmless);
        }
    }
}

#[test]
fn a_sound_replica_keeps_a_place_that_its_partition_needs() {
    assert_eq!(check(Health::Sound, &[OWN], &[DOWN], &[]), Effect::Endangers);
    assert_eq!(check(Health::Sound, &[], &[OWN], &[ONLINE]), Effect::Endangers);
    assert_eq!(check(Health::Sound, &[OWN], &[], &[]), Effect::Harmless);
    assert_eq!(check(Health::Sound, &[OWN, ONLINE], &[], &[]), Effect::Harmless);
}

fn unfence(lifecycle: &mut Lifecycle, epoch: i64) {
    assert!(
        matches!(lifecycle.poll(0), Action::Heartbeat(request) if request.broker_epoch == epoch)
    );
    let accepted = HeartbeatOutcome::Accepted { is_fenced: false, should_shut_down: false };
    lifecycle.complete_heartbeat(accepted, 0);
    assert_eq!(lifecycle.state(), State::Running);
}

/// A running broker of epoch 8 whose new registration has had this outcome.
fn after(outcome: RegistrationOutcome) -> Lifecycle {
    let timing =
        Timing { heartbeat_interval_ms: 500, registration_timeout_ms: 1, shutdown_timeout_ms: 1 };
    let mut lifecycle = Lifecycle::new(timing, 7, 0);
    lifecycle.poll(0);
    lifecycle.complete_registration(RegistrationOutcome::Accepted(8), 0);
    lifecycle.note_recovered(false, 0);
    unfence(&mut lifecycle, 8);
    lifecycle.want_new_registration(true);
    assert_eq!(lifecycle.poll(0), ANEW);
    lifecycle.complete_registration(outcome, 100);
    lifecycle
}

#[test]
fn a_broker_registers_anew_once() {
    assert_eq!(after(RegistrationOutcome::Deferred).poll(1000), ANEW);
    let mut lifecycle = after(RegistrationOutcome::Accepted(9));
    unfence(&mut lifecycle, 9);
    assert!(matches!(lifecycle.poll(1000), Action::Heartbeat(_)));
}

#[test]
fn the_old_registration_goes_on_only_if_it_certainly_stands() {
    let mut refused = after(RegistrationOutcome::Deferred);
    refused.want_new_registration(false);
    unfence(&mut refused, 8);
    let mut unanswered = after(RegistrationOutcome::Unknown);
    unanswered.want_new_registration(false);
    assert_eq!(unanswered.poll(1000), ANEW);
}
