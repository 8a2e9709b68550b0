//! What a program has asked of its store and what it was promised, in a file that outlives it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::appends::AppendId;

pub const NAMES: [&str; 4] = ["first", "second", "third", "fourth"];

/// All that a log has beside its records. A log that does not exist has no state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct State {
    pub incarnation: u64,
    /// The log's options follow from this number.
    pub version: u64,
    pub start: u64,
}

#[derive(Serialize, Deserialize)]
pub enum Event {
    /// The program is about to change the log to this state.
    Asked(Option<State>),
    /// The last change has returned.
    Changed,
    Acknowledged {
        append: AppendId,
        offset: u64,
    },
    /// The append has failed with `DiskFull`.
    Refused(AppendId),
    /// The program is killed while the log is full, so refused appends may be left in its files.
    KilledWhileFull,
}

#[derive(Serialize, Deserialize)]
pub struct Line<E> {
    /// The recorder of the power cuts reads the same monotonic clock.
    time_ns: i64,
    /// The index into the workload's list of logs, such as `NAMES`.
    pub log: usize,
    pub event: E,
}

pub struct History {
    file: Mutex<File>,
    written: AtomicU64,
}

/// What must hold for one name.
pub struct Promises {
    /// The last state that was promised, and those that were asked for since.
    pub states: Vec<Option<State>>,
    pub offsets: BTreeMap<AppendId, u64>,
    pub refused: Vec<AppendId>,
}

impl History {
    pub fn open(path: &Path) -> History {
        let file = File::options().create(true).append(true).open(path).expect("a history");
        let length = whole_lines(path).len().try_into().expect("a length");
        file.set_len(length).expect("the history is writable");
        History { file: Mutex::new(file), written: AtomicU64::new(0) }
    }

    pub fn note(&self, log: usize, event: impl Serialize) {
        let mut file = self.file.lock().expect("a panic ends the process");
        let now = clock_gettime(ClockId::Monotonic);
        let line = Line { time_ns: now.tv_sec * 1_000_000_000 + now.tv_nsec, log, event };
        let text = serde_json::to_string(&line).expect("plain data") + "\n";
        file.write_all(text.as_bytes()).expect("the history is writable");
        self.written.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of events since the opening.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }
}

impl Promises {
    /// Returns what was promised before a moment, in the order of `NAMES`.
    pub fn read(path: &Path, moment_ns: i64) -> [Promises; NAMES.len()] {
        let mut all = NAMES.map(|_| Promises {
            states: vec![None],
            offsets: BTreeMap::new(),
            refused: Vec::new(),
        });
        for line in read(path, moment_ns) {
            all[line.log].apply(line.event);
        }
        all
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Asked(state) => self.states.push(state),
            Event::Changed => self.states = self.states.split_off(self.states.len() - 1),
            Event::Refused(append) => self.refused.push(append),
            Event::KilledWhileFull => self.refused.clear(),
            Event::Acknowledged { append, offset } => {
                self.offsets.insert(append, offset);
                // An acknowledgement also promises that the log exists.
                let is_of_log = |state: &Option<State>| {
                    state.is_some_and(|state| state.incarnation == append.incarnation)
                };
                let first = self.states.iter().position(is_of_log).unwrap_or(0);
                self.states.drain(..first);
            }
        }
    }
}

/// Returns the lines that were noted before a moment.
pub fn read<E: DeserializeOwned>(path: &Path, moment_ns: i64) -> Vec<Line<E>> {
    let parse = |text| serde_json::from_str::<Line<E>>(text).expect("a whole line");
    let text = whole_lines(path);
    text.lines().map(parse).filter(|line| line.time_ns < moment_ns).collect()
}

/// A kill can leave a part of the last line.
fn whole_lines(path: &Path) -> String {
    let mut text = fs::read_to_string(path).expect("the history is readable");
    text.truncate(text.rfind('\n').map_or(0, |at| at + 1));
    text
}
