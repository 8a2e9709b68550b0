//! One run of a program that appends and removes records, with a thread for each log.

use std::time::Duration;
use std::{mem, thread};

use uringlog::{Error, Pending};

use super::judge::{self, Event, Recovered};
use super::model::{Call, Kind};
use super::records::RecordId;
use crate::embedded::child::{self, Task};
use crate::embedded::history::History;
use crate::embedded::random::Random;
use crate::embedded::workload::kill_after;

const IN_FLIGHT_MAX: u64 = 6;
const EVENTS_MIN: u64 = 320;
/// A log that is only appended to would outrun the others, so its thread ends after so many bursts.
const APPEND_BURSTS: u64 = 8;

struct Caller<'a> {
    /// The model includes the calls in flight.
    subject: Recovered,
    /// The index into `KINDS`.
    index: usize,
    history: &'a History,
    random: Random,
    next_id: u64,
}

enum InFlight {
    Append { result: Pending<u64>, offset: u64 },
    Removal(Pending<()>),
}

/// Most runs end with a kill under load. Some are killed while they open or close the store, and
/// some after the close, which compacts.
pub fn run(task: &Task) {
    let mut random = Random::new((task.seed << 16) + task.run);
    if task.run % 5 == 3 {
        kill_after(Duration::from_micros(random.below(60_000)));
    }
    let history = &History::open(&task.history);
    let store = task.open_store();
    thread::scope(|scope| {
        for (index, subject) in judge::recover(&store, task).into_iter().enumerate() {
            history.note(index, Event::Recovered(subject.candidate));
            let random = Random::new(random.next());
            let caller = Caller { subject, index, history, random, next_id: task.run << 16 };
            scope.spawn(move || caller.run());
        }
        let events = EVENTS_MIN + random.below(EVENTS_MIN / 4);
        child::wait_until("the run's events", || events <= history.written());
        if task.run % 5 != 1 {
            kill_after(Duration::from_micros(random.below(10_000)));
        }
        if matches!(task.run % 5, 1 | 4) {
            store.close().wait().expect("the store closes");
        }
    });
    child::kill_self();
}

impl Caller<'_> {
    fn run(mut self) {
        let only_appends = matches!(self.subject.kind, Kind::SizeLimit | Kind::Compacted);
        let bursts = if only_appends { APPEND_BURSTS } else { u64::MAX };
        match (0..bursts).try_for_each(|_| self.burst()) {
            Ok(()) | Err(Error::Closed) => {}
            Err(error) => panic!("a call of {:?} fails: {error}", self.subject.log),
        }
    }

    fn burst(&mut self) -> Result<(), Error> {
        let count = 1 + self.random.below(IN_FLIGHT_MAX);
        let mut in_flight = Vec::new();
        for _ in 0..count {
            let call = self.choose_call();
            if matches!(call, Call::DeleteBefore(_)) {
                // Appends go on beside a deletion, so a crash may keep either without the other.
                self.finish_calls(mem::take(&mut in_flight))?;
                in_flight.push(self.start_call(call));
                break;
            }
            in_flight.push(self.start_call(call));
        }
        self.finish_calls(in_flight)?;
        if matches!(self.subject.kind, Kind::SizeLimit | Kind::AgeLimit) && self.random.one_in(3) {
            // This call deletes nothing itself, but applies retention without waiting for a timer.
            self.subject.log.delete_before(0).wait()?;
        }
        Ok(())
    }

    fn finish_calls(&self, calls: Vec<InFlight>) -> Result<(), Error> {
        for call in calls {
            match call {
                InFlight::Append { result, offset } => {
                    assert_eq!(result.wait()?, offset, "{:?} is out of order", self.subject.log);
                }
                InFlight::Removal(result) => result.wait()?,
            }
            self.history.note(self.index, Event::Returned);
        }
        Ok(())
    }

    fn start_call(&mut self, call: Call) -> InFlight {
        let Recovered { log, kind, model, .. } = &mut self.subject;
        let offset = model.end;
        model.apply(*kind, &call);
        self.history.note(self.index, Event::Called(call.clone()));
        match call {
            Call::Append { ids, is_recent } => {
                let record = if is_recent { RecordId::recent_record } else { RecordId::old_record };
                InFlight::Append { result: log.append_batch(ids.into_iter().map(record)), offset }
            }
            Call::Truncate(offset) => InFlight::Removal(log.truncate(offset)),
            Call::RestartAt(offset) => InFlight::Removal(log.restart_at(offset)),
            Call::DeleteBefore(offset) => InFlight::Removal(log.delete_before(offset)),
        }
    }

    fn choose_call(&mut self) -> Call {
        let Recovered { kind, model, .. } = &self.subject;
        let random = &mut self.random;
        let within = model.start + random.below(model.end - model.start + 1);
        match (kind, random.below(32)) {
            (Kind::ShortSegments, 0..3) | (Kind::LongSegments, 0..6) => {
                Call::Truncate(random.of(&model.boundaries()))
            }
            (Kind::ShortSegments | Kind::LongSegments, 6) => Call::DeleteBefore(within),
            (Kind::ShortSegments | Kind::LongSegments | Kind::AgeLimit, 7..9) => {
                let offsets = if random.one_in(2) {
                    [0, model.start.saturating_sub(3), model.start, within]
                } else {
                    // A segment cannot span the last distance.
                    [0, 1, 100, 1 << 33].map(|distance| model.end + distance)
                };
                Call::RestartAt(random.of(&offsets))
            }
            _ => {
                let first = self.next_id;
                self.next_id += random.of(&[1, 1, 2, 5]);
                let is_recent = *kind == Kind::AgeLimit && random.one_in(12);
                Call::Append { ids: (first..self.next_id).map(RecordId).collect(), is_recent }
            }
        }
    }
}
