//! A disk that hangs, one that is only slow, and the replicas that a broker gives up.

use uringlog::replica::assignment::{Directory, Leader, Replica, withdraw};
use uringlog::replica::hung_disk::{CHECK_EVERY_MS, Detector, Sample};

use crate::assignment::replica;

/// The first and the last time in two minutes at which the disk counts as hung. `response_ms` gives
/// the time at which a probe ends from the time at which it begins.
fn check(sample: fn(u64) -> Sample, response_ms: fn(u64) -> u64) -> Option<(u64, u64)> {
    let mut detector = Detector::new(9000);
    let mut probe_end_ms = 0;
    let mut hung = Vec::new();
    for ms in (1..=480).map(|check| check * CHECK_EVERY_MS) {
        if detector.check(Sample { is_probing: ms < probe_end_ms, ..sample(ms) }) {
            assert!(probe_end_ms <= ms, "one probe runs at a time");
            probe_end_ms = response_ms(ms);
        }
        hung.extend(detector.is_hung().then_some(ms));
    }
    hung.first().copied().zip(hung.last().copied())
}

fn delayed(delay_ms: u64) -> Sample {
    Sample { delay_ms, ..Sample::default() }
}

#[test]
fn a_disk_hangs_after_a_session_without_an_answer_and_until_it_answers() {
    assert_eq!(check(delayed, |ms| ms.max(20_000)), Some((10_000, 21_500)));
    let busy = |_| Sample { is_device_busy: true, ..Sample::default() };
    assert_eq!(check(busy, |_| u64::MAX), Some((10_000, 120_000)));
}

#[test]
fn one_write_hangs_although_the_disk_answers_others() {
    let sample = |ms| Sample { awaited_ms: ms, completions: ms, ..delayed(ms) };
    assert_eq!(check(sample, |ms| ms), Some((30_000, 120_000)));
}

#[test]
fn a_slow_busy_or_idle_disk_does_not_hang() {
    assert_eq!(check(delayed, |ms| ms + 8000), None);
    assert_eq!(check(|ms| Sample { completions: ms / 8000, ..delayed(ms) }, |_| u64::MAX), None);
    assert_eq!(check(|_| delayed(0), |_| panic!("an idle disk is not probed")), None);
}

#[test]
fn a_broker_is_fenced_unless_it_has_a_last_in_sync_replica() {
    let own = |leader| replica(0, leader, Some(Directory::Own));
    let mut shared = [own(Leader::This), replica(1, Leader::None, Some(Directory::Lost))];
    assert!(withdraw(&mut shared));
    assert_eq!(shared.map(|replica| replica.wanted()), [None, None]);

    let last = Replica { has_other_in_isr: false, ..own(Leader::This) };
    let mut mixed = [own(Leader::This), own(Leader::Other), last];
    assert!(!withdraw(&mut mixed));
    assert_eq!(
        mixed.map(|replica| replica.wanted()),
        [Some(Directory::Lost), Some(Directory::Lost), None]
    );
}
