//! Holds the logs of a store against the calls in the history.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use uringlog::{Error, Log, Store};

use super::model::{Call, Content, KINDS, Kind, Model};
use super::records::RecordId;
use crate::embedded::child::Task;
use crate::embedded::history;

/// The workload never reaches this id.
const PROBE: RecordId = RecordId(1 << 40);

#[derive(Serialize, Deserialize)]
pub enum Event {
    Called(Call),
    /// The oldest call in flight has returned.
    Returned,
    /// A run goes on from the candidate with this index.
    Recovered(usize),
}

/// A log, and the candidate that it has matched.
pub struct Recovered {
    pub log: Log,
    pub kind: Kind,
    pub model: Model,
    pub candidate: usize,
}

/// The states in which a crash may leave a log.
struct Candidates {
    kind: Kind,
    /// The first model was promised. The last ones are the results of the calls in flight.
    models: Vec<Model>,
    in_flight: VecDeque<Call>,
}

/// Checks the store, appends to each log, and checks the next opening too. A removal that the
/// recovery has left unfinished could otherwise take later records.
pub fn run(task: &Task) {
    let store = task.open_store();
    let mut logs = recover(&store, task);
    for Recovered { log, kind, model, .. } in &mut logs {
        let offset = log.append(PROBE.recent_record()).wait().expect("appends go on");
        assert_eq!(offset, model.end, "{log:?} does not go on at its end");
        model.apply(*kind, &Call::Append { ids: vec![PROBE], is_recent: true });
    }
    store.close().wait().expect("the store closes");

    let store = task.open_store();
    for Recovered { log, kind, model, .. } in logs {
        let log = store.log(log.name()).wait().expect("the log opens again");
        assert_eq!(model.difference(kind, &read(&log)), None, "{log:?} at the second opening");
    }
    store.close().wait().expect("the store closes");
}

/// Returns the logs in the order of `KINDS`, and panics if a promise is broken.
pub fn recover(store: &Store, task: &Task) -> [Recovered; KINDS.len()] {
    let mut all = KINDS.map(Candidates::new);
    for line in history::read(&task.history, task.moment_ns.unwrap_or(i64::MAX)) {
        all[line.log].apply(line.event);
    }
    all.map(|candidates| candidates.check(store))
}

impl Candidates {
    fn new(kind: Kind) -> Candidates {
        Candidates { kind, models: vec![Model::default()], in_flight: VecDeque::new() }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Called(call) => {
                let mut next = self.models.last().expect("one model always stays").clone();
                next.apply(self.kind, &call);
                if self.kind == Kind::SizeLimit {
                    // An append counts for the size of a log before it is durable.
                    for model in &mut self.models {
                        model.expired_end = next.expired_end.min(model.end).max(model.expired_end);
                    }
                }
                self.models.push(next);
                self.in_flight.push_back(call);
            }
            Event::Returned => {
                self.models.drain(..self.models.len() - self.in_flight.len());
                self.in_flight.pop_front();
            }
            // What a run finds after a kill is promised only when one of its calls returns.
            Event::Recovered(candidate) => {
                self.models.push(self.models[candidate].clone());
                self.in_flight.clear();
            }
        }
    }

    /// An absent log counts as an empty one.
    fn check(&self, store: &Store) -> Recovered {
        let kind = self.kind;
        let log = store.open_or_create(format!("{kind:?}"), kind.options()).wait();
        let log = log.unwrap_or_else(|error| panic!("{kind:?} cannot be opened: {error}"));
        let content = read(&log);
        let mut differences = Vec::new();
        for (candidate, model) in self.models.iter().enumerate() {
            let Some(difference) = model.difference(kind, &content) else {
                self.print_coverage(model, &content);
                return Recovered { log, kind, model: model.clone(), candidate };
            };
            differences.push((model.start..model.end, difference));
        }
        panic!("{log:?} is none of {differences:?}, with {:?} in flight", self.in_flight);
    }

    /// `tests/system/power_cuts/store.py` counts these lines.
    fn print_coverage(&self, model: &Model, content: &Content) {
        let cover = |case| println!("covered: {case}");
        let before = &self.models[self.models.len() - self.in_flight.len() - 1];
        match self.in_flight.front() {
            Some(Call::Truncate(_)) => cover("truncating"),
            Some(&Call::RestartAt(offset)) if offset < before.end => cover("restarting downwards"),
            Some(Call::RestartAt(_)) => cover("restarting upwards"),
            Some(Call::Append { .. } | Call::DeleteBefore(_)) | None => {}
        }
        if model.start < content.start {
            cover("after retention");
        }
        if content.records.len() < (content.start..content.end).count() {
            cover("after compaction");
        }
    }
}

/// Retention may overtake the reader. Any other error, such as `Damaged`, is a broken promise.
fn read(log: &Log) -> Content {
    let mut content = Content { start: log.start(), end: log.end(), records: BTreeMap::new() };
    let mut offset = content.start;
    loop {
        match log.read(offset, 500).wait() {
            Ok(records) if records.is_empty() => return content,
            Ok(records) => {
                for record in records {
                    assert!(offset <= record.offset, "{log:?} is out of order at {offset}");
                    content.records.insert(record.offset, RecordId::of(&record));
                    offset = record.offset + 1;
                }
            }
            Err(Error::Overtaken { start, .. }) => {
                content.start = start;
                offset = start;
            }
            Err(error) => panic!("{log:?} at {offset}: {error}"),
        }
    }
}
