//! The rule for a *lone* caller, who begins each append or read as soon as the last one has
//! returned.
//!
//! On a fast device, waking idle cores takes such a caller nearly as long as the device does. So
//! the caller and its shard poll where they would sleep. They do so in *spells*, each of which
//! begins with a look at the cores while the caller sleeps.

/// A caller is lone after this many calls that were prompt and quick. It can save up as many again,
/// so that a single disturbance does not end the polling.
const STREAK_MIN: u32 = 64;
const STREAK_MAX: u32 = 2 * STREAK_MIN;
/// A call is *prompt* if it follows the last result within this time, which includes a wake-up.
const PROMPT_US: u64 = 100;
/// A call is *quick* if its result comes within this time. For a slower one, the wake-ups matter
/// too little.
const QUICK_US: u64 = 350;
/// A call that is not quick undoes this many of the streak.
const SLOW_PENALTY: u32 = 4;
/// No poll lasts longer. A longer wait means a pause of the caller, or that a poller lost its core.
pub(super) const POLL_US_MAX: u64 = 1_000;

const SPELL_US: u64 = 20_000;
/// The time until the next attempt doubles with each spell that is refused or broken off.
const REST_US_MIN: u64 = 500;
const REST_US_MAX: u64 = 1_000_000;

/// The state of the rule in one shard. All times are in microseconds.
#[derive(Default)]
pub(super) struct Polling {
    phase: Phase,
    streak: u32,
    /// Quick reads can make a streak, and must not let the shard poll for a slow device.
    was_write_quick: bool,
    spell_end_us: Option<u64>,
    rest_us: u64,
    rest_end_us: u64,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    /// Several calls are unfinished, or none has been made.
    #[default]
    Crowded,
    /// The shard has one unfinished call.
    Answering { since_us: u64, is_write: bool },
    /// Every call has its result.
    Idle { since_us: u64 },
}

impl Polling {
    /// Notes that the shard has received a write or a read.
    pub fn note_call(&mut self, is_write: bool, now_us: u64) {
        let Phase::Idle { since_us } = self.phase else {
            self.phase = Phase::Crowded;
            self.streak = 0;
            self.spell_end_us = None;
            return;
        };
        self.phase = Phase::Answering { since_us: now_us, is_write };
        let gap_us = now_us.saturating_sub(since_us);
        if POLL_US_MAX < gap_us {
            self.streak = 0;
        } else if PROMPT_US < gap_us {
            self.streak /= 2;
        }
        self.check_spell(gap_us, now_us);
    }

    /// Notes that every call has its result. Returns whether a spell is due, in which case
    /// [`Polling::note_cores`] follows.
    pub fn note_idle(&mut self, now_us: u64) -> bool {
        let phase = std::mem::replace(&mut self.phase, Phase::Idle { since_us: now_us });
        let Phase::Answering { since_us, is_write } = phase else { return false };
        let latency_us = now_us - since_us;
        let is_quick = latency_us <= QUICK_US;
        if is_write {
            self.was_write_quick = is_quick;
        }
        self.streak = if is_quick {
            STREAK_MAX.min(self.streak + 1)
        } else {
            self.streak.saturating_sub(SLOW_PENALTY)
        };

        // At the end of a spell the caller is awake, and would count as a thread that needs a core.
        let was_asleep = self.spell_end_us.is_none();
        self.check_spell(latency_us, now_us);
        was_asleep && STREAK_MIN <= self.streak && self.rest_end_us <= now_us
    }

    /// Notes the outcome of a look at the cores, and the time at which that has ended.
    pub fn note_cores(&mut self, has_spare: bool, now_us: u64) {
        self.phase = Phase::Idle { since_us: now_us };
        if has_spare {
            self.spell_end_us = Some(now_us + SPELL_US);
        } else {
            self.rest(now_us);
        }
    }

    /// Whether the shard and a blocked caller poll at this time.
    pub fn is_on(&self, now_us: u64) -> bool {
        self.spell_end_us.is_some()
            && match self.phase {
                Phase::Crowded => false,
                Phase::Answering { since_us, is_write } => {
                    (self.was_write_quick || !is_write) && now_us < since_us + POLL_US_MAX
                }
                Phase::Idle { since_us } => now_us < since_us + PROMPT_US,
            }
    }

    /// Ends the spell after a wait of this length, if it has failed or is over.
    fn check_spell(&mut self, wait_us: u64, now_us: u64) {
        let Some(end_us) = self.spell_end_us else { return };
        if POLL_US_MAX < wait_us || self.streak < STREAK_MIN {
            self.spell_end_us = None;
            self.rest(now_us);
        } else if end_us <= now_us && matches!(self.phase, Phase::Idle { .. }) {
            self.spell_end_us = None;
            self.rest_us = 0;
        }
    }

    fn rest(&mut self, now_us: u64) {
        self.rest_us = (2 * self.rest_us).clamp(REST_US_MIN, REST_US_MAX);
        self.rest_end_us = now_us + self.rest_us;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A caller and its surroundings. Times are in microseconds.
    #[derive(Clone, Copy)]
    struct Case {
        latency_us: u64,
        /// The caller pauses for `pause_us` after this many calls.
        burst: u64,
        pause_us: u64,
        callers: u64,
        has_spare_cores: bool,
        /// The time that a call loses by polling, because another thread takes the core.
        lost_us: u64,
    }

    const TIGHT: Case = Case {
        latency_us: 150,
        burst: 1,
        pause_us: 0,
        callers: 1,
        has_spare_cores: true,
        lost_us: 0,
    };
    const CALLS: u64 = 100_000;

    /// Returns the number of calls that were polled for, and that of the looks at the cores.
    fn check(polling: &mut Polling, now_us: &mut u64, case: Case) -> (u64, u64) {
        let mut polled = 0;
        let mut looks = 0;
        for call in 1..=CALLS {
            (0..case.callers).for_each(|_| polling.note_call(true, *now_us));
            if polling.is_on(*now_us) {
                polled += 1;
                *now_us += case.lost_us;
            }
            *now_us += case.latency_us;
            if polling.note_idle(*now_us) {
                looks += 1;
                polling.note_cores(case.has_spare_cores, *now_us);
            }
            *now_us += if call % case.burst == 0 { 20 + case.pause_us } else { 20 };
        }
        (polled, looks)
    }

    fn polled(case: Case) -> u64 {
        check(&mut Polling::default(), &mut 0, case).0
    }

    #[test]
    fn a_tight_loop_polls_and_stops_with_its_caller() {
        let mut polling = Polling::default();
        let mut now_us = 0;
        assert!(98_000 < check(&mut polling, &mut now_us, TIGHT).0);
        assert!(polling.is_on(now_us));
        assert!(!polling.is_on(now_us + PROMPT_US));
        polling.note_call(true, now_us);
        assert!(!polling.is_on(now_us + POLL_US_MAX), "the device hangs");
    }

    #[test]
    fn pauses_slow_devices_and_several_callers_never_poll() {
        for (burst, pause_us) in [(1, 100), (1, 5_000), (20, 200), (60, 1_000)] {
            assert_eq!(polled(Case { burst, pause_us, ..TIGHT }), 0, "{burst}, {pause_us}");
        }
        assert_eq!(polled(Case { latency_us: 400, ..TIGHT }), 0);
        assert_eq!(polled(Case { callers: 2, ..TIGHT }), 0);
    }

    #[test]
    fn quick_reads_bring_no_polling_for_a_slow_device() {
        let mut polling = Polling::default();
        let mut now_us = 0;
        let mut polled_reads = 0;
        for call in 0..1_000 {
            let is_write = call % 10 == 0;
            polling.note_call(is_write, now_us);
            assert!(!(is_write && polling.is_on(now_us)));
            polled_reads += u32::from(polling.is_on(now_us));
            now_us += if is_write { 500 } else { 10 };
            if polling.note_idle(now_us) {
                polling.note_cores(true, now_us);
            }
        }
        assert!(500 < polled_reads, "{polled_reads}");
    }

    #[test]
    fn cores_that_become_busy_end_the_polling_within_a_spell_and_are_rarely_looked_at() {
        let busy = Case { has_spare_cores: false, ..TIGHT };
        assert_eq!(polled(busy), 0);

        let mut polling = Polling::default();
        let mut now_us = 0;
        check(&mut polling, &mut now_us, TIGHT);
        let (polled, looks) = check(&mut polling, &mut now_us, busy);
        assert!(polled <= SPELL_US / TIGHT.latency_us, "{polled}");
        assert!(looks < 40, "{looks}");
        assert!(90_000 < check(&mut polling, &mut now_us, TIGHT).0, "they are idle again");
    }

    #[test]
    fn a_poller_that_loses_its_core_tries_again_less_and_less_often() {
        assert!(polled(Case { lost_us: 3_000, ..TIGHT }) < 40);
    }
}
