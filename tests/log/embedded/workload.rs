//! One run of a busy program: many writers, and one thread that changes the logs.

use std::thread;
use std::time::Duration;

use uringlog::Error;

use super::child::{self, Task};
use super::history::NAMES;
use super::random::Random;
use super::subject::Subject;

const WRITERS: u64 = 8;
const IN_FLIGHT_MAX: u64 = 4;
const EVENTS_MAX: u64 = 800;

/// Most runs end with a kill under load. Some are killed while they open or close the store.
pub fn run(task: &Task) {
    let mut random = Random::new((task.seed << 16) + task.run);
    if task.run % 5 == 3 {
        kill_after(Duration::from_micros(random.below(60_000)));
    }
    let subject = &Subject::open(task);
    (0..NAMES.len()).for_each(|log| subject.create(log).expect("the log is created"));
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let random = Random::new(random.next());
            scope.spawn(move || write(subject, writer, random));
        }
        let changes = Random::new(random.next());
        scope.spawn(move || change(subject, changes));
        let events = EVENTS_MAX / 4 + random.below(EVENTS_MAX * 3 / 4);
        child::wait_until("the run's events", || events <= subject.history.written());
        let delay = Duration::from_micros(random.below(10_000));
        kill_after(delay);
        if task.run % 5 == 1 {
            subject.store.close().wait().expect("the store closes");
        }
    });
    child::kill_self();
}

pub fn kill_after(delay: Duration) {
    thread::spawn(move || {
        thread::sleep(delay);
        child::kill_self();
    });
}

fn write(subject: &Subject, writer: u64, mut random: Random) {
    for round in 0.. {
        let first = round * IN_FLIGHT_MAX;
        let sequences = first..=first + random.below(IN_FLIGHT_MAX);
        let log = random.size_below(NAMES.len());
        let appends = sequences.filter_map(|sequence| subject.start_append(log, writer, sequence));
        for append in Vec::from_iter(appends) {
            match subject.finish_append(append) {
                Ok(()) | Err(Error::NotFound(_)) => {}
                Err(Error::Closed) => return,
                Err(error) => panic!("an append to {} fails: {error}", NAMES[log]),
            }
        }
    }
}

/// The first log keeps all its records, and the second is never deleted.
fn change(subject: &Subject, mut random: Random) {
    loop {
        let log = random.size_below(NAMES.len());
        let changed = match (subject.found(log), random.size_below(log + 1)) {
            (None, _) => subject.create(log),
            (Some(_), 0) => subject.configure(log),
            (Some(found), 1) => {
                let start = found.state.start;
                subject.delete_before(log, start + random.below(found.log.end() - start + 1))
            }
            (Some(_), _) => subject.delete(log),
        };
        match changed {
            Ok(()) => {}
            Err(Error::Closed) => return,
            Err(error) => panic!("a change of {} fails: {error}", NAMES[log]),
        }
    }
}
