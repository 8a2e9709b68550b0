//! One log with its model. The model is saved before each call, for the run after a kill.

use std::fs;
use std::path::PathBuf;

use uringlog::{Codec, Error, Log, Pending, Store};

use super::super::child::{self, Task};
use super::super::random::Random;
use super::Filler;
use super::follower::Follower;
use super::model::{BOUND_BYTES, Entry, Kind, Model};

/// With this limit on each log, the logs alone do not fill the disk.
const LOG_BYTES_MAX: u64 = 2 << 20;
const KEYS: u64 = 5;

pub struct Subject {
    log: Log,
    kind: Kind,
    /// Whether compaction is on now. A compacted kind turns it off at times.
    compacts: bool,
    model: Model,
    follower: Follower,
    file: PathBuf,
    next_id: u64,
}

impl Subject {
    /// Opens the log, which must be as before the last call of the last run, or as after it.
    pub fn open(store: &Store, task: &Task, number: usize, kind: Kind) -> Subject {
        let name = format!("log{number}");
        let log = store.open_or_create(&name, kind.options()).wait().expect("the log opens");
        let file = task.history.join(name);
        let models: Vec<Model> = match fs::read(&file) {
            Ok(saved) => serde_json::from_slice(&saved).expect("it was saved whole"),
            Err(_) => vec![Model::default()],
        };
        let found = read(&log, &Filler(task));
        let verdicts = Vec::from_iter(models.iter().map(|model| model.explain(&found, kind)));
        assert!(verdicts.iter().any(Result::is_ok), "{log:?}, {kind:?}: {verdicts:?}");

        let found = Model { deleted_to: models[0].deleted_to.min(found.start), ..found };
        let compacts = log.options().get_compact();
        let follower = Follower::new(log.clone());
        let next_id = task.run << 32;
        Subject { log, kind, compacts, model: found, follower, file, next_id }
    }

    pub fn call(&mut self, filler: &Filler<'_>, random: &mut Random) {
        let Model { start, end, .. } = self.model;
        let offset = start + random.below(end - start + 1);
        if LOG_BYTES_MAX < self.model.live_bytes(false) {
            return self.delete_before(offset, filler);
        }
        match random.below(20) {
            0 | 1 => self.delete_before(offset, filler),
            2..=4 if self.kind.is_truncatable => {
                self.change(filler, |log| log.truncate(offset), |model| model.truncate(offset));
            }
            5 if self.kind.is_truncatable => {
                let offset = random.below(2 * end + 1);
                let empty =
                    Model { start: offset, deleted_to: offset, end: offset, ..Model::default() };
                self.change(filler, |log| log.restart_at(offset), |model| *model = empty);
            }
            6 => self.configure(random),
            7 => self.check(filler),
            8..=10 => self.append_and_drop(filler, random),
            _ => {
                let entries = self.new_entries(random);
                self.append(&entries);
            }
        }
        if random.one_in(2) {
            self.follower.step();
        }
        if random.one_in(4) {
            self.follower.pause();
        }
    }

    /// With room on the disk, the log takes appends again, and its follower ends with its records.
    pub fn finish(&mut self, filler: &Filler<'_>) {
        if self.kind.is_bounded && !self.compacts {
            self.delete_before(self.model.end, filler);
        }
        child::wait_until("an append", || {
            let entry = self.new_entry(0, 8);
            self.append(&[entry])
        });
        child::wait_until("the follower", || {
            self.follower.step();
            let last = self.model.records.last_key_value();
            self.follower.records.last_key_value() == last || self.log.start() == self.model.end
        });
        self.check(filler);
        // Retention may have deleted the rest meanwhile.
        for (offset, entry) in &self.model.records {
            assert_eq!(self.follower.records.get(offset), Some(entry), "{:?}", self.log);
        }
    }

    /// Awaits all results. Returns whether all records are stored.
    fn append(&mut self, entries: &[Entry]) -> bool {
        self.model.doubtful.extend(entries);
        self.save(&[&self.model]);
        let results = Vec::from_iter(entries.iter().map(|entry| self.log.append(entry.record())));
        let mut burst_bytes = 0;
        let mut has_failed = false;
        for (index, (entry, result)) in entries.iter().zip(results).enumerate() {
            burst_bytes += entry.stored_bytes();
            match result.wait() {
                Ok(offset) => {
                    assert_eq!(offset, self.model.end, "{:?}", self.log);
                    assert!(!has_failed || !self.kind.forbids_holes(), "{:?}", self.log);
                    self.model.append(*entry);
                    self.model.doubtful.extend(&entries[index + 1..]);
                }
                Err(error) if has_failed => self.check_refusal(&error, BOUND_BYTES),
                Err(error) => {
                    self.check_refusal(&error, burst_bytes.min(2 * entry.stored_bytes()));
                    has_failed = true;
                }
            }
        }
        self.save(&[&self.model]);
        !has_failed
    }

    /// Drops the results. A handle that is made after them must learn from its flush whether all
    /// are stored, and then each of two older handles.
    fn append_and_drop(&mut self, filler: &Filler<'_>, random: &mut Random) {
        let entries = self.new_entries(random);
        self.model.doubtful.extend(&entries);
        self.save(&[&self.model]);
        let handles = [self.log.clone(), self.log.clone()];
        for entry in &entries {
            drop(handles[1].append(entry.record()));
        }
        // A flush whose result is dropped reports nothing, and a read gives failures some time.
        drop(self.log.flush());
        let _ = self.log.last().wait();
        let later = self.log.clone();
        let results = [&later, &handles[0], &handles[1]].map(|handle| handle.flush().wait());

        let are_stored = self.log.end() == self.model.end + entries.len() as u64;
        let burst_bytes = entries.iter().map(|entry| entry.stored_bytes()).sum();
        for result in results {
            match result {
                Ok(()) => assert!(are_stored, "the flush of {:?} vouches for too much", self.log),
                Err(error) => self.check_refusal(&error, burst_bytes),
            }
        }
        if are_stored {
            entries.into_iter().for_each(|entry| self.model.append(entry));
        }
        self.check(filler);
    }

    /// A log may be `Full` only if its live records and the new bytes nearly fill the bound.
    fn check_refusal(&self, error: &Error, new_bytes: u64) {
        let needed_bytes = self.model.live_bytes(self.compacts) + new_bytes;
        let is_right = match error {
            Error::Full { .. } => self.kind.is_bounded && BOUND_BYTES * 9 / 10 < needed_bytes,
            other => matches!(other, Error::DiskFull(_)),
        };
        assert!(is_right, "{:?}, {:?}, needs {needed_bytes} bytes: {error:?}", self.log, self.kind);
    }

    fn delete_before(&mut self, offset: u64, filler: &Filler<'_>) {
        self.change(filler, |log| log.delete_before(offset), |model| model.delete_before(offset));
    }

    /// Makes a call that removes records. If it is refused, it must change nothing.
    fn change(
        &mut self,
        filler: &Filler<'_>,
        call: impl FnOnce(&Log) -> Pending<()>,
        effect: impl FnOnce(&mut Model),
    ) {
        let mut changed = self.model.clone();
        effect(&mut changed);
        self.save(&[&self.model, &changed]);
        match call(&self.log).wait() {
            Ok(()) => self.model = changed,
            // `check` finds out whether retention explains `Overtaken`.
            Err(Error::DiskFull(_) | Error::Overtaken { .. }) => {}
            Err(error) => panic!("{:?}, {:?}: {error:?}", self.log, self.kind),
        }
        self.check(filler);
    }

    fn configure(&mut self, random: &mut Random) {
        let compacts = self.kind.is_compacted && !random.one_in(4);
        let codec = random.of(&[Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd]);
        let mut options = self.kind.options().compact(compacts).compression(codec);
        if random.one_in(2) {
            options = options.segment_bytes(1 << 20);
        }
        match self.log.configure(options).wait() {
            Ok(()) => self.compacts = compacts,
            Err(error) => assert!(matches!(error, Error::DiskFull(_)), "{error:?}"),
        }
    }

    fn check(&mut self, filler: &Filler<'_>) {
        let found = read(&self.log, filler);
        if let Err(fault) = self.model.explain(&found, self.kind) {
            panic!("{:?}, {:?}: {fault}", self.log, self.kind);
        }
        // A record that a full disk has refused may still turn up after a kill.
        let doubtful = std::mem::take(&mut self.model.doubtful);
        self.model = Model { doubtful, deleted_to: self.model.deleted_to, ..found };
        self.save(&[&self.model]);
    }

    fn new_entries(&mut self, random: &mut Random) -> Vec<Entry> {
        let count = 1 + random.below(12);
        let new_entry = |_| {
            let key = u8::try_from(random.below(KEYS)).expect("it is small");
            self.new_entry(key, random.of(&[8, 300, 20_000, 30_000]))
        };
        (0..count).map(new_entry).collect()
    }

    fn new_entry(&mut self, key: u8, bytes: usize) -> Entry {
        self.next_id += 1;
        Entry { id: self.next_id, key, bytes }
    }

    fn save(&self, models: &[&Model]) {
        let temporary = self.file.with_extension("tmp");
        fs::write(&temporary, serde_json::to_vec(models).expect("plain data")).expect("it is ours");
        fs::rename(temporary, &self.file).expect("it is ours");
    }
}

fn read(log: &Log, filler: &Filler<'_>) -> Model {
    loop {
        let entries = log.range(..).blocking().map(|record| {
            let record = record?;
            Ok((record.offset, Entry::of(&record)))
        });
        match entries.collect() {
            Ok(records) => {
                let mut found = Model { end: log.end(), records, ..Model::default() };
                found.delete_before(log.start());
                return found;
            }
            Err(Error::Overtaken { .. }) => {}
            // The filler has taken the space that the reserve gave to a cut.
            Err(Error::DiskFull(_)) => filler.free(),
            Err(error) => panic!("{log:?} cannot be read: {error:?}"),
        }
    }
}
