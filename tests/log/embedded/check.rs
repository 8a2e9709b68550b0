//! Holds the logs of a store against what was promised.

use std::collections::BTreeMap;

use uringlog::{Durability, Error, Log, LogOptions, Store};

use super::appends::{AppendId, Key};
use super::history::{Promises, State};

/// A log as it was found.
#[derive(Clone)]
pub struct RecoveredLog {
    pub log: Log,
    pub state: State,
}

/// The version is kept in a limit that no log reaches.
pub fn options_of(version: u64, durability: Durability) -> LogOptions {
    let options = LogOptions::new().segment_bytes(1 << 20).durability(durability);
    options.retention_bytes((1 << 50) + version)
}

/// Panics if a promise is broken. Returns `None` if the log is absent, as it may be.
pub fn log(
    store: &Store,
    name: &str,
    promises: &Promises,
    mode: Durability,
) -> Option<RecoveredLog> {
    let states = &promises.states;
    let log = match store.log(name).wait() {
        Ok(log) => log,
        Err(Error::NotFound(_)) => {
            assert!(states.contains(&None), "{name} is gone, and may only be one of {states:?}");
            return None;
        }
        Err(error) => panic!("{name} cannot be opened: {error}"),
    };
    let options = log.options();
    let fits =
        |state: &&State| state.start == log.start() && options == options_of(state.version, mode);
    let Some(&state) = states.iter().flatten().rfind(fits) else {
        panic!("{log:?} with {options:?} is none of {states:?}");
    };
    let found = RecoveredLog { log, state };
    compare(&found, &read_appends(&found), promises);
    Some(found)
}

/// Reads the whole log, and returns the first offset of each append.
fn read_appends(RecoveredLog { log, state }: &RecoveredLog) -> BTreeMap<AppendId, u64> {
    let mut offsets = BTreeMap::new();
    let mut sequences = BTreeMap::new();
    let mut due: Option<Key> = None;
    let mut offset = log.start();
    while offset < log.end() {
        let records = log.read(offset, 500).wait();
        let records = records.unwrap_or_else(|error| panic!("{log:?} at {offset}: {error}"));
        assert!(!records.is_empty(), "{log:?} has nothing at {offset}");
        for record in records {
            assert_eq!(record.offset, offset, "{log:?} has a gap");
            let key = Key::of(&record);
            let append = key.append;
            assert_eq!(append.incarnation, state.incarnation, "{log:?} has a deleted log's record");
            if let Some(due) = due {
                assert_eq!(key, due, "{log:?} has a part of an append before {offset}");
            } else {
                let may_begin = key.number == 0 || offset == log.start();
                assert!(may_begin, "{log:?} has a part of an append at {offset}");
                let previous = sequences.insert(append.writer, append.sequence);
                assert!(previous < Some(append.sequence), "{log:?} is out of order at {offset}");
                offsets.insert(append, offset - key.number);
            }
            let number = key.number + 1;
            due = (number < append.count()).then_some(Key { append, number });
            offset += 1;
        }
    }
    assert_eq!(due, None, "{log:?} ends with a part of an append");
    offsets
}

fn compare(
    RecoveredLog { log, state }: &RecoveredLog,
    offsets: &BTreeMap<AppendId, u64>,
    promises: &Promises,
) {
    for (append, offset) in &promises.offsets {
        if append.incarnation == state.incarnation && state.start < offset + append.count() {
            let stored = offsets.get(append);
            assert_eq!(stored, Some(offset), "{log:?} has lost an acknowledged append: {append:?}");
        }
    }
    for append in &promises.refused {
        assert_eq!(offsets.get(append), None, "{log:?} has a refused append: {append:?}");
    }
}
