//! The logs of a store by name, and the changes to them. Only the control thread runs this code.
//!
//! A change is written to the log's config file before its shard applies it, so a crash never takes
//! back what a reader has seen.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::control::Control;
use super::directory::Directory;
use super::opening::{self, History};
use super::shard::{ShardSetup, ShardThread};
use super::{Error, Log, LogOptions, Pending, StoreOptions};
use crate::disk::thread_group::ThreadGroup;
use crate::format::journal::PartitionName;
use crate::format::names::{CLUSTER_METADATA, TopicName};
use crate::format::store::StoredConfig;
use crate::logger;
use crate::shard::recovery_checkpoints::RecoveryCheckpoints;
use crate::shard::{EngineOptions, journals};
use crate::units::{ByteCount, Offset, PartitionId, TopicId, u64_of};

pub(super) struct Catalog {
    /// A log that could not be opened has the reason in place of its entry.
    logs: BTreeMap<TopicName, Result<Entry, Error>>,
    /// This field comes before `directory`, so that a failed opening unlocks last.
    shards: Vec<ShardThread>,
    /// How many logs were given to shards, which take them in turn.
    assigned: usize,
    control: Control,
    checkpoints: Arc<RecoveryCheckpoints>,
    has_journals: bool,
    unwritten_bytes_max: ByteCount,
    /// How many unwritten bytes the reserve covers, as the shards were last told.
    covered: Option<ByteCount>,
    directory: Directory,
}

struct Entry {
    log: Log,
    config: StoredConfig,
    has_config_file: bool,
}

impl Catalog {
    /// Locks the directory, replays its journals, starts the shards and opens all logs.
    pub fn open(
        path: &Path,
        options: &StoreOptions,
        control: Control,
        threads: &ThreadGroup,
    ) -> Result<Catalog, Error> {
        options.check()?;
        let directory = Directory::open(path)?;
        let was_clean = directory.take_clean_marker()?;
        let count = u32::try_from(options.threads).expect("the options are checked");
        let journals = journals::for_shards(&directory.path, count, options.journals())
            .map_err(Error::of_engine)?;
        let engine = options.of_engine(&directory.path);
        let mut catalog = Catalog {
            logs: BTreeMap::new(),
            shards: Vec::new(),
            assigned: 0,
            control,
            checkpoints: Arc::new(RecoveryCheckpoints::load(&directory.path)),
            has_journals: !journals.files.is_empty(),
            unwritten_bytes_max: options.unwritten_bytes_max(),
            covered: None,
            directory,
        };
        for shard in 0..options.threads {
            catalog.shards.push(ShardThread::start(ShardSetup {
                thread: options.of_thread(shard),
                threads: threads.clone(),
                engine: EngineOptions {
                    journal: journals.files.get(shard).cloned(),
                    ..engine.clone()
                },
                checkpoints: catalog.checkpoints.clone(),
                reserve: catalog.directory.reserve.clone(),
            })?);
        }
        let history =
            if was_clean && journals.were_empty { History::Closed } else { History::Crashed };
        catalog.open_logs(history)?;
        catalog.undo_unfinished_creations()?;
        catalog.keep_reserve();
        Ok(catalog)
    }

    fn open_logs(&mut self, history: History) -> Result<(), Error> {
        let mut entries = Vec::new();
        let mut copies = FxHashMap::<TopicId, usize>::default();
        for name in self.directory.find_logs()? {
            let entry = self.read_entry(&name);
            if let Ok(entry) = &entry {
                *copies.entry(entry.config.topic).or_default() += 1;
            }
            entries.push((name, entry));
        }
        let start = |entry: Entry| match copies[&entry.config.topic] {
            1 => Ok((opening::start(&entry.log, &entry.config, history), entry)),
            _ => Err(self.directory.copied_folder(entry.log.topic())),
        };
        let openings = entries.into_iter().map(|(name, entry)| (name, entry.and_then(start)));
        // All openings start before the first is awaited.
        let openings = Vec::from_iter(openings);
        for (name, opening) in openings {
            let entry = opening.and_then(|(opened, entry)| opened.wait().map(|()| entry));
            if let Err(error) = &entry {
                logger::error!("the log {name} cannot be opened: {error}");
            }
            self.logs.insert(name, entry);
        }
        self.checkpoints.retain(|name| copies.contains_key(&name.topic));
        Ok(())
    }

    /// A creation ends with the config file. A log with records stays, whatever it lacks.
    fn undo_unfinished_creations(&mut self) -> Result<(), Error> {
        let is_unfinished = |entry: &&Entry| !entry.has_config_file && entry.log.end() == 0;
        let unfinished = self.logs.values().flatten().filter(is_unfinished);
        let logs = Vec::from_iter(unfinished.map(|entry| entry.log.clone()));
        logs.iter().try_for_each(|log| self.delete(log.name()))
    }

    fn read_entry(&mut self, name: &TopicName) -> Result<Entry, Error> {
        let Some(config) = self.directory.read_config(name)? else {
            let topic = self.directory.read_topic_id(name)?.unwrap_or_else(TopicId::random);
            let options = LogOptions::new();
            // Nothing says whether the log was compacted, so a gap proves no damage.
            let config = StoredConfig { was_compacted: true, ..first_config(topic, &options) };
            return Ok(self.new_entry(name, config, options));
        };
        let options = LogOptions::from_topic_configs(&config.configs);
        let options = options.ok_or_else(|| self.directory.unusable_config(name))?;
        Ok(Entry { has_config_file: true, ..self.new_entry(name, config, options) })
    }

    fn new_entry(&mut self, name: &TopicName, config: StoredConfig, options: LogOptions) -> Entry {
        let queue = self.shards[self.assigned % self.shards.len()].queue.clone();
        self.assigned += 1;
        let log = Log::new(name.clone(), config.topic, options, queue, self.control.clone());
        Entry { log, config, has_config_file: false }
    }

    pub fn names(&self) -> Vec<String> {
        self.logs.keys().map(TopicName::to_string).collect()
    }

    pub fn log(&self, name: &str) -> Result<Log, Error> {
        Ok(self.entry(&parse_name(name)?)?.log.clone())
    }

    pub fn create(&mut self, name: &str, options: LogOptions) -> Result<Log, Error> {
        let name = parse_name(name)?;
        options.check()?;
        if self.logs.contains_key(&name) {
            return Err(Error::AlreadyExists(name.to_string()));
        }
        if self.directory.is_foreign(&name) {
            let folder = self.directory.folder(&name);
            return Err(Error::Io(format!("{} has other files; move it away", folder.display())));
        }
        // A server could not take both logs over.
        if let Some(existing) = self.logs.keys().find(|it| it.collides_with(&name)) {
            let name = name.to_string();
            let existing = existing.to_string();
            return Err(Error::NameCollision { name, existing });
        }
        let entry = self.new_entry(&name, first_config(TopicId::random(), &options), options);
        let log = entry.log.clone();
        let config = entry.config.clone();
        opening::start(&log, &config, History::New).wait()?;
        self.logs.insert(name.clone(), Ok(entry));
        if let Err(error) = self.store_config(&log, config) {
            // The first error is the one that explains the failure.
            let _ = self.delete(name.as_str());
            return Err(error);
        }
        Ok(log)
    }

    pub fn open_or_create(&mut self, name: &str, options: LogOptions) -> Result<Log, Error> {
        options.check()?;
        match self.log(name) {
            Err(Error::NotFound(_)) => self.create(name, options),
            found => found,
        }
    }

    pub fn configure(&mut self, log: &Log, options: LogOptions) -> Result<(), Error> {
        options.check()?;
        let mut config = self.config_of(log)?;
        config.was_compacted |= options.is_compacted;
        config.configs = options.to_topic_configs();
        self.store_config(log, config)?;
        log.set_options(options.clone());
        log.call(async move |open| {
            open.configure(options);
            Ok(())
        })
        .wait()
    }

    pub fn delete_before(&mut self, log: &Log, offset: u64) -> Result<(), Error> {
        let config = self.config_of(log)?;
        let end = log.end();
        if end < offset {
            return Err(Error::BeyondEnd { offset, end });
        }
        if config.log_start.0 < offset {
            self.store_config(log, StoredConfig { log_start: Offset(offset), ..config })?;
        }
        log.call(async move |open| open.delete_before(Offset(offset))).wait()
    }

    pub fn delete(&mut self, name: &str) -> Result<(), Error> {
        let name = parse_name(name)?;
        let found = self.logs.remove(&name).ok_or_else(|| Error::NotFound(name.to_string()))?;
        // A log that is not open, or whose shard could not rename it, has only its folder left.
        let retired = found.and_then(|entry| self.retire(entry.log));
        let deleted = retired.or_else(|_| self.directory.delete_folder(&name));
        deleted.inspect_err(|error| _ = self.logs.insert(name, Err(error.clone())))
    }

    fn retire(&self, log: Log) -> Result<(), Error> {
        let queue = log.queue().clone();
        let topic = log.id();
        let place = self.directory.deleted_place(log.topic());
        let folder = place.name.clone();
        queue.call(move |shard| async move { shard.retire(&log, place).await }).wait()?;
        self.directory.remove_deleted(&folder);
        self.checkpoints.add(vec![(PartitionName { topic, partition: PartitionId(0) }, None)]);
        Ok(())
    }

    /// Keeps the reserve filled, and the write caches within what it covers.
    pub fn keep_reserve(&mut self) {
        self.directory.reserve.look();
        let covered = self.directory.reserve.hold(self.unwritten_bytes_max).unwrap_or_default();
        if self.covered.replace(covered) == Some(covered) {
            return;
        }
        let share = ByteCount(covered.0 / u64_of(self.shards.len()));
        for shard in &self.shards {
            let limited: Pending<()> = shard.queue.call(move |shard| async move {
                shard.engine.limit_unwritten(share);
                Ok(())
            });
            // A shard that has ended needs no limit.
            let _ = limited.wait();
        }
    }

    /// Closes all logs, waits for all threads, and then frees the directory.
    pub fn close(self, threads: &ThreadGroup) -> Result<(), Error> {
        self.directory.reserve.release();
        self.shards.iter().for_each(|shard| shard.queue.close());
        let closed = Vec::from_iter(self.shards.into_iter().map(ShardThread::join));
        threads.join();
        closed.into_iter().collect::<Result<(), Error>>()?;
        if self.has_journals {
            self.directory.retire_journals()?;
        }
        // A log that was not opened may still need its recovery.
        if self.logs.values().all(Result::is_ok) { self.directory.mark_clean() } else { Ok(()) }
    }

    fn entry(&self, name: &TopicName) -> Result<&Entry, Error> {
        let found = self.logs.get(name).ok_or_else(|| Error::NotFound(name.to_string()))?;
        found.as_ref().map_err(Error::clone)
    }

    /// Fails for the handle of a deleted log, even if another log has taken the name.
    fn config_of(&self, log: &Log) -> Result<StoredConfig, Error> {
        let config = &self.entry(log.topic())?.config;
        if config.topic == log.id() { Ok(config.clone()) } else { Err(log.not_found()) }
    }

    fn store_config(&mut self, log: &Log, config: StoredConfig) -> Result<(), Error> {
        self.directory.write_config(log.topic(), &config)?;
        let entry = Entry { log: log.clone(), config, has_config_file: true };
        self.logs.insert(log.topic().clone(), Ok(entry));
        Ok(())
    }
}

fn first_config(topic: TopicId, options: &LogOptions) -> StoredConfig {
    let was_compacted = options.is_compacted;
    let configs = options.to_topic_configs();
    StoredConfig { topic, log_start: Offset(0), was_compacted, configs }
}

/// A server that takes the store over would misread a log with the name of an internal topic.
fn parse_name(name: &str) -> Result<TopicName, Error> {
    let parsed = TopicName::new(name).ok();
    let allowed = parsed.filter(|it| !it.is_internal() && name != CLUSTER_METADATA);
    allowed.ok_or_else(|| Error::InvalidName(name.to_owned()))
}
