//! The logs of a store by name, and the changes to them. Only the control thread runs this code.
//!
//! A change is written to the log's config file before its shard applies it, so a crash never
//! undoes a change that a reader has seen.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::control::Control;
use super::cut::complete_cut;
use super::directory::{ConfigFile, Directory};
use super::kept_journals::KeptJournals;
use super::opening::{self, LastRun};
use super::shard::{ShardThread, ThreadSetup};
use super::{Error, Log, LogOptions, Pending, StoreOptions};
use crate::disk::reserve::{self, Need};
use crate::format::clean_shutdown::EPOCH_NONE;
use crate::format::journal::PartitionName;
use crate::format::names::{CLUSTER_METADATA, TopicName};
use crate::format::store_files::{Extras, StoredConfig};
use crate::log::{JournalReplay, SyncPolicy};
use crate::logger;
use crate::shard::EngineError;
use crate::shard::directory::{CloseError, LastStop, Stop};
use crate::shard::journals::{self, Journals};
use crate::sys::cores::Cores;
use crate::units::{ByteCount, Offset, PartitionId, TopicId};

/// Each shard that is not idle asks for a look at the reserve every second.
const RESERVE_PAUSE_MIN: Duration = Duration::from_millis(500);

pub(super) struct Catalog {
    /// Every log of the store. A log that could not be opened has its error in place of an entry.
    logs: BTreeMap<TopicName, Result<Entry, Error>>,
    /// The logs whose opening has lacked space. Asking for such a log tries again.
    awaiting_room: BTreeMap<TopicName, LastRun>,
    /// The deleted logs of which the close may still have to report a dropped call.
    deleted_logs: Vec<Log>,
    shards: Vec<ShardThread>,
    /// The number of logs that were assigned to shards so far. The assignment is round-robin.
    assigned_logs: usize,
    control: Control,
    /// The limit on *unwritten* bytes, which are in a commit journal but not yet in a segment. A
    /// replay after a crash needs disk space for them.
    unwritten_bytes_max: ByteCount,
    reserve_maintained_at: Option<Instant>,
    directory: Directory,
}

struct Entry {
    log: Log,
    config: Arc<ConfigFile>,
    /// Whether the log was found with a config file.
    has_config_file: bool,
    /// Whether this opening has completed a cut of the log.
    was_cut: bool,
}

impl Entry {
    /// Asks the shard to open the log. A completed cut voids what `last_run` knows of its end.
    fn begin_opening(&self, last_run: &mut LastRun) -> Pending<()> {
        if self.was_cut {
            last_run.stop = LastStop::Unknown;
            last_run.journaled_end = None;
        }
        opening::open(&self.log, &self.config, last_run.clone())
    }
}

impl Catalog {
    /// Locks the directory, starts the shards, replays the journals and opens all logs.
    pub fn open(path: &Path, options: &StoreOptions, control: Control) -> Result<Catalog, Error> {
        options.check()?;
        let shard_count = u32::try_from(options.threads).expect("the options are checked");
        let directory = Directory::open(path, shard_count, control.liveness.threads.clone())?;
        let options = &match reserve::disk_bytes(&directory.path) {
            Some(disk_size) => options.fit_disk(disk_size, directory.reserve_bytes),
            None => options.clone(),
        };
        let mut catalog = Catalog {
            logs: BTreeMap::new(),
            awaiting_room: BTreeMap::new(),
            deleted_logs: Vec::new(),
            shards: Vec::new(),
            assigned_logs: 0,
            control,
            unwritten_bytes_max: options.unwritten_bytes_max(),
            reserve_maintained_at: None,
            directory,
        };
        catalog.start_shards(options)?;

        let was_clean = catalog.directory.shared.take_clean_marker().map_err(Error::from_engine)?;
        let journals = catalog.replay(options).map_err(Error::from_engine)?;
        let loan = catalog.directory.shared.reserve.adopt(catalog.directory.found_reserve);
        for (shard, journal) in catalog.shards.iter().zip(journals.files) {
            shard.with_engine(|engine| Ok(engine.core.runner.use_journal(journal)?))?;
        }

        catalog.open_logs(was_clean && journals.were_empty, &journals.replayed)?;
        for name in Vec::from_iter(catalog.awaiting_room.keys().cloned()) {
            catalog.open_again(&name);
        }
        catalog.control.liveness.check()?;
        catalog.settle_logs_without_config()?;
        drop(loan);
        catalog.maintain_reserve();
        for shard in &catalog.shards {
            shard.with_engine(|engine| {
                engine.core.upkeep.begin_syncs(SyncPolicy::DEFAULT, || true);
                Ok(())
            })?;
        }
        Ok(catalog)
    }

    fn start_shards(&mut self, options: &StoreOptions) -> Result<(), Error> {
        let engine = options.engine_options(&self.directory.path)?;
        for number in 0..options.threads {
            let shard = ShardThread::start(ThreadSetup {
                thread: options.thread_options(number),
                control: self.control.clone(),
                engine: engine.clone(),
                may_fall_back: options.kind.is_none(),
                // This thread has the cores of the one that opened the store, and is never pinned.
                polling_cores: options.polls.then(Cores::of_current_thread),
                directory: self.directory.shared.clone(),
            })?;
            self.shards.push(shard);
        }
        Ok(())
    }

    fn replay(&self, options: &StoreOptions) -> Result<Journals, EngineError> {
        let directory = &self.directory.shared;
        let id = journals::directory_id(directory.path())?;
        let journals = directory.replay(id, options.journal_options(), options.replay_limits())?;
        Ok(journals.refuse_conflicts()?)
    }

    /// Opens every log in the directory. A log that fails is recorded with its error.
    fn open_logs(&mut self, was_clean: bool, replay: &JournalReplay) -> Result<(), Error> {
        let points = self.directory.shared.durable_points().clone();
        let listing = self.directory.list()?;
        let kept_journals = KeptJournals::read(&self.directory.path, &listing, replay)?;
        let stop = if was_clean {
            LastStop::Clean
        } else if kept_journals.is_empty() {
            LastStop::Unknown
        } else {
            LastStop::LostWrites
        };

        let mut entries = Vec::new();
        let mut folders_by_id = FxHashMap::<TopicId, usize>::default();
        for name in self.directory.find_logs(&listing) {
            let entry = self.read_entry(&name);
            if let Ok(entry) = &entry {
                *folders_by_id.entry(entry.log.id()).or_default() += 1;
            }
            entries.push((name, entry));
        }

        // All openings start before the first is awaited, so that they run in parallel.
        let mut openings = Vec::new();
        for (name, entry) in entries {
            let mut last_run = LastRun { stop, points: points.clone(), journaled_end: None };
            let opening = entry.and_then(|entry| {
                if folders_by_id[&entry.log.id()] > 1 {
                    return Err(self.directory.copied_folder_error(entry.log.topic()));
                }
                last_run.journaled_end = kept_journals.end_of(partition_of(&entry.log));
                Ok((entry.begin_opening(&mut last_run), entry))
            });
            openings.push((name, opening, last_run));
        }

        for (name, opening, last_run) in openings {
            let entry = opening.and_then(|(pending, entry)| {
                pending.wait_for_shard()?;
                Ok(entry)
            });
            if let Err(error) = &entry {
                logger::error!("the log {name} cannot be opened: {error}");
            }
            if matches!(entry, Err(Error::DiskFull(_))) {
                self.awaiting_room.insert(name.clone(), last_run);
            }
            self.logs.insert(name, entry);
        }
        if self.logs.values().all(Result::is_ok) {
            kept_journals.report();
            // The id of a log with an unreadable config is unknown, so its points must stay.
            points.retain(|name| {
                let exists = folders_by_id.contains_key(&name.topic);
                // After a crash, the points may be those of a deleted log.
                if !exists && was_clean {
                    logger::warn!("the folder of the log with the id {} is missing", name.topic);
                }
                exists
            });
        }
        Ok(())
    }

    /// Opens a log whose last opening has lacked space, with space from the reserve. Its records
    /// can be deleted only while it is open.
    fn open_again(&mut self, name: &TopicName) {
        let Some(mut last_run) = self.awaiting_room.remove(name) else { return };
        let mut loan = self.directory.shared.reserve.loan(Need::Freeing, "the opening of a log");
        let entry = loop {
            let entry = self.read_entry(name).and_then(|entry| {
                entry.begin_opening(&mut last_run).wait_for_shard()?;
                Ok(entry)
            });
            if !matches!(entry, Err(Error::DiskFull(_))) {
                break entry;
            }
            if !loan.extend() {
                self.awaiting_room.insert(name.clone(), last_run);
                break entry;
            }
        };
        if entry.is_ok() {
            logger::warn!("the log {name} is open now");
        }
        self.logs.insert(name.clone(), entry);
    }

    /// Deletes the logs whose creation was interrupted before its last step, which writes the
    /// config file. A log that has records is kept even without that file.
    ///
    /// In a new store, such an empty log is somebody else's. It gets a config file,
    /// so that the next opening does not take it for unfinished.
    fn settle_logs_without_config(&mut self) -> Result<(), Error> {
        let mut empty_logs = Vec::new();
        for entry in self.logs.values() {
            if let Ok(entry) = entry
                && !entry.has_config_file
                && entry.log.end() == 0
            {
                empty_logs.push(entry.log.clone());
            }
        }
        for log in &empty_logs {
            if self.directory.is_new {
                self.directory.write_config(log.topic(), &self.config_of(log)?.get())?;
            } else {
                self.delete(log.name())?;
            }
        }
        Ok(())
    }

    /// Builds the entry of an existing log from its config file, or from defaults if it has none.
    fn read_entry(&mut self, name: &TopicName) -> Result<Entry, Error> {
        let Some(mut config) = self.directory.read_config(name)? else {
            let topic = self.directory.read_topic_id(name)?.unwrap_or_else(TopicId::random);
            let options = LogOptions::new();
            // The log may have been compacted, so a gap in its offsets must not count as damage.
            let config = StoredConfig { was_compacted: true, ..initial_config(topic, &options) };
            return Ok(self.new_entry(name, config, options));
        };
        let Some(options) = LogOptions::as_given(&config) else {
            return Err(self.directory.unusable_config_error(name));
        };
        let was_cut = config.extras.cut.is_some();
        let points = self.directory.shared.durable_points();
        complete_cut(&self.directory.folder_path(name), &mut config, points)
            .map_err(Error::from_engine)?;
        let entry = self.new_entry(name, config, options);
        Ok(Entry { has_config_file: true, was_cut, ..entry })
    }

    /// Creates the handle of a log, and assigns the log to the next shard.
    fn new_entry(&mut self, name: &TopicName, config: StoredConfig, options: LogOptions) -> Entry {
        let shard = &self.shards[self.assigned_logs % self.shards.len()];
        let queue = shard.queue.clone();
        self.assigned_logs += 1;
        let log = Log::new(name.clone(), config.topic, options, queue, self.control.clone());
        let config = ConfigFile::new(&self.directory, name, config);
        Entry { log, config, has_config_file: false, was_cut: false }
    }

    pub fn names(&self) -> Vec<String> {
        self.logs.keys().map(TopicName::to_string).collect()
    }

    pub fn log(&mut self, name: &str) -> Result<Log, Error> {
        let name = parse_name(name)?;
        self.open_again(&name);
        let entry = self.entry(&name)?;
        Ok(entry.log.clone())
    }

    pub fn create(&mut self, name: &str, options: LogOptions) -> Result<Log, Error> {
        let name = parse_name(name)?;
        options.check()?;
        if self.logs.contains_key(&name) {
            return Err(Error::AlreadyExists(name.to_string()));
        }
        if self.directory.is_foreign(&name) {
            let folder = self.directory.folder_path(&name);
            return Err(Error::Io(format!("{} has other files; move it away", folder.display())));
        }
        // A server that takes the store over could not have both logs as topics.
        if let Some(existing) = self.logs.keys().find(|other| other.collides_with(&name)) {
            let name = name.to_string();
            let existing = existing.to_string();
            return Err(Error::NameCollision { name, existing });
        }

        let config = initial_config(TopicId::random(), &options);
        let entry = self.new_entry(&name, config.clone(), options);
        let log = entry.log.clone();
        if let Err(error) = opening::create(&log, &entry.config).wait_for_shard() {
            // Another error may say that the folder has records, which must stay.
            if matches!(error, Error::DiskFull(_)) {
                self.directory.remove_unfinished(&name);
            }
            return Err(error);
        }
        self.logs.insert(name.clone(), Ok(entry));
        if let Err(error) = self.directory.write_config(&name, &config) {
            // The caller needs the original error, even if this cleanup fails too.
            let _ = self.delete(name.as_str());
            return Err(error);
        }
        Ok(log)
    }

    pub fn open_or_create(&mut self, name: &str, options: LogOptions) -> Result<Log, Error> {
        options.check()?;
        match self.log(name) {
            Err(Error::NotFound(_)) => self.create(name, options),
            result => result,
        }
    }

    pub fn configure(&mut self, log: &Log, options: LogOptions) -> Result<(), Error> {
        options.check()?;
        let config = self.config_of(log)?;
        if options.is_truncatable != log.options().is_truncatable {
            return Err(Error::InvalidOption(
                "truncatable is fixed at the creation; start from Log::options".to_owned(),
            ));
        }
        config.update(|config| options.store_in(config))?;
        log.set_options(options);
        let options = config.options();
        let pending = log.call(async move |open_log| {
            open_log.configure(options);
            Ok(())
        });
        pending.wait_for_shard()
    }

    pub fn delete(&mut self, name: &str) -> Result<(), Error> {
        let name = parse_name(name)?;
        let Some(entry) = self.logs.remove(&name) else {
            return Err(Error::NotFound(name.to_string()));
        };
        let last_run = self.awaiting_room.remove(&name);
        self.deleted_logs.retain(Log::may_fail_close);
        self.deleted_logs.extend(entry.iter().map(|entry| entry.log.clone()));
        let shard_result = entry.and_then(|entry| self.delete_open_log(entry.log));
        if shard_result.is_ok() {
            return Ok(());
        }
        self.control.liveness.check()?;

        // The log was not open, or its shard could not rename it. Only its folder is left.
        if let Err(error) = self.directory.delete_folder(&name) {
            if let Some(last_run) = last_run {
                self.awaiting_room.insert(name.clone(), last_run);
            }
            let advice = "its deletion has failed; delete it again, or open the store again";
            let lasting_error = Error::Io(format!("the log {name} is closed: {advice}"));
            self.logs.insert(name, Err(lasting_error));
            return Err(error);
        }
        Ok(())
    }

    /// Has the shard close a log and rename its folder, and then removes the files.
    fn delete_open_log(&self, log: Log) -> Result<(), Error> {
        let queue = log.queue().clone();
        let partition = partition_of(&log);
        let deleted_place = self.directory.deleted_place(log.topic());
        let deleted_name = deleted_place.name.clone();
        queue
            .call(move |shard| async move { shard.retire(&log, deleted_place).await })
            .wait_for_shard()?;

        self.directory.remove_deleted(&deleted_name);
        // `None` voids the log's durable points.
        self.directory.shared.durable_points().add(vec![(partition, None)]);
        Ok(())
    }

    /// Checks whether the disk is full, and refills the reserve of disk space.
    pub fn maintain_reserve(&mut self) {
        if self.reserve_maintained_at.is_some_and(|time| time.elapsed() < RESERVE_PAUSE_MIN) {
            return;
        }
        self.reserve_maintained_at = Some(Instant::now());
        self.directory.shared.reserve.look();
        self.directory.shared.maintain_reserve(self.unwritten_bytes_max);
    }

    /// Closes all logs, waits for all threads, and then unlocks the directory.
    pub fn close(mut self) -> Result<(), Error> {
        let _loan = self.directory.shared.begin_stop();
        for shard in &self.shards {
            shard.queue.close();
        }

        // Every thread must have ended before the first error is returned.
        let shard_results: Vec<_> = self.shards.drain(..).map(ShardThread::join).collect();
        self.control.liveness.threads.join();
        self.control.liveness.check()?;
        for result in shard_results {
            result?;
        }

        // A log that could not be opened may still need its recovery.
        let are_all_open = self.logs.values().all(Result::is_ok);
        let stop =
            if are_all_open { Stop::Clean { broker_epoch: EPOCH_NONE } } else { Stop::Unrecovered };
        self.directory.shared.close(stop).map_err(|error| match error {
            CloseError::Poisoned(_) => Error::Poisoned,
            CloseError::Journal(error) => Error::from_engine(error.into()),
            CloseError::Marker(error) => Error::from_file(&self.directory.path, &error),
        })?;

        let logs = self.logs.values().flatten().map(|entry| &entry.log);
        logs.chain(&self.deleted_logs).try_for_each(|log| log.ledger().unseen.check_reported())
    }

    fn entry(&self, name: &TopicName) -> Result<&Entry, Error> {
        match self.logs.get(name) {
            Some(Ok(entry)) => Ok(entry),
            Some(Err(error)) => Err(error.clone()),
            None => Err(Error::NotFound(name.to_string())),
        }
    }

    /// Returns a log's config. It fails for the handle of a deleted log, even if another log has
    /// taken the name.
    fn config_of(&self, log: &Log) -> Result<&ConfigFile, Error> {
        let entry = self.entry(log.topic())?;
        if entry.log.id() == log.id() { Ok(&entry.config) } else { Err(log.not_found()) }
    }
}

impl Drop for Catalog {
    /// Keeps the directory locked until all threads have ended, also after a failed opening.
    fn drop(&mut self) {
        self.shards.clear();
        self.control.liveness.threads.join();
    }
}

fn partition_of(log: &Log) -> PartitionName {
    PartitionName { topic: log.id(), partition: PartitionId(0) }
}

fn initial_config(topic: TopicId, options: &LogOptions) -> StoredConfig {
    let mut config = StoredConfig {
        topic,
        log_start: Offset(0),
        was_compacted: false,
        configs: BTreeMap::new(),
        extras: Extras::default(),
    };
    options.store_in(&mut config);
    config
}

/// Validates the name of a log. The names of Kafka's internal topics are refused, because a server
/// that takes the store over would misread such a log.
fn parse_name(name: &str) -> Result<TopicName, Error> {
    match TopicName::new(name) {
        Ok(topic) if !topic.is_internal() && name != CLUSTER_METADATA => Ok(topic),
        _ => Err(Error::InvalidName(name.to_owned())),
    }
}
