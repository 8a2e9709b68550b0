//! Starts an engine as one shard of a [`DataDirectory`], for its *host*: the store or the broker.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use crate::format::journal::PartitionName;
use crate::logger;
use crate::shard::damage::RaiseEpoch;
use crate::shard::data_directory::DataDirectory;
use crate::shard::engine::Core;
use crate::shard::partition::PartitionCell;
use crate::shard::truncation::RecordCut;
use crate::shard::{Engine, EngineError, EngineKind, EngineOptions, maintenance, supervision};
use crate::units::Offset;

/// The settings of a shard beyond its [`EngineOptions`].
pub struct ShardSetup {
    /// The directory that the shard shares with the others.
    pub directory: Arc<DataDirectory>,
    /// Whether the shard takes plain files if it gets no ring, although the probe has got one.
    pub may_fall_back: bool,
    /// Whether plain files sync appends on other threads.
    pub has_sync_pool: bool,
    /// Whether the engine is embedded in another program, whose threads would be held up if the
    /// heap were trimmed.
    pub shares_heap: bool,
}

/// The decisions that a host can take over from its engine.
#[derive(Default)]
pub struct Hooks {
    /// Raises the leader epoch after a loss. Without it, only the log's own epoch is raised.
    pub raise_epoch: Option<RaiseEpoch>,
    /// Records a truncation in the host's own files.
    pub record_cut: Option<RecordCut>,
    /// Says whether a partition still exists, so that its durable points are worth writing.
    pub keeps_points: Option<Box<dyn Fn(PartitionName) -> bool>>,
    /// Learns of the offsets that a partition's log start has passed.
    pub note_deletion: Option<NoteDeletion>,
}

type NoteDeletion = Box<dyn Fn(PartitionName, Range<Offset>)>;

/// An engine's relation to a locked directory.
#[derive(Clone, Default)]
pub(super) enum Hosting {
    /// The engine holds no lock: the caller of [`Engine::start`] does, or the engine is closed.
    #[default]
    Detached,
    /// The engine has locked the directory itself, and keeps neither a reserve nor durable points.
    Alone(Arc<DataDirectory>),
    /// The engine is one shard of a host.
    Shard(Rc<ShardSetup>),
}

impl ShardSetup {
    /// Starts the shard's engine on this thread's runtime. The host then calls
    /// [`Core::use_journal`], opens the logs, and calls [`Core::begin_syncs`].
    ///
    /// # Errors
    /// As [`Engine::start`].
    pub fn start(self, options: EngineOptions) -> Result<Engine, EngineError> {
        let start = |options| Engine::start_with(options, self.directory.scheduler.clone());
        let engine = match start(options.clone()) {
            Err(EngineError::Ring(error)) if self.may_fall_back => {
                logger::warn!("{error}. One shard uses plain files instead");
                start(EngineOptions { kind: EngineKind::PlainFile, ..options })?
            }
            started => started?,
        };
        if self.has_sync_pool {
            engine.core.sync_in_pool();
        }
        let limit = self.directory.unwritten_limit();
        supervision::spawn(maintenance::follow_unwritten_limit(engine.core.clone(), limit));
        engine.core.hosting.replace(Hosting::Shard(Rc::new(self)));
        Ok(engine)
    }
}

impl Core {
    /// Installs the host's hooks. They refer to the host's state, which needs the engine first.
    pub fn set_hooks(&self, hooks: Hooks) {
        self.hooks.replace(hooks);
    }

    /// Tells the host of the offsets that a log's start has passed since the last call.
    pub(super) fn report_log_start(&self, cell: &PartitionCell) {
        let log_start = cell.log().cursors().log_start;
        let reported = cell.reported_start.replace(log_start);
        let name = cell.log().name();
        if reported < log_start
            && let Some(name) = name
            && let Some(note_deletion) = &self.hooks.borrow().note_deletion
        {
            note_deletion(name, reported..log_start);
        }
    }

    /// The setup of a host's shard. A bare engine has none, and neither has a closed one.
    pub(super) fn setup(&self) -> Option<Rc<ShardSetup>> {
        match &*self.hosting.borrow() {
            Hosting::Shard(setup) => Some(setup.clone()),
            Hosting::Detached | Hosting::Alone(_) => None,
        }
    }
}
