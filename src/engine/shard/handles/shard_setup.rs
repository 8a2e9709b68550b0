//! Starts an engine as one shard of a [`DataDirectory`], for its *host*: the store or the broker.

use std::sync::Arc;

use super::engine::Engine;
use crate::logger;
use crate::shard::directory::{DataDirectory, EngineError, Hosting};
use crate::shard::options::EngineOptions;
use crate::shard::plans::{EngineKind, follow_unwritten_limit};
use crate::shard::runtime::supervision;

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

impl ShardSetup {
    /// Starts the shard's engine on this thread's runtime. The host then calls
    /// `PlanRunner::use_journal`, opens the logs, and calls `Upkeep::begin_syncs`.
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
            engine.core.runner.sync_in_pool();
        }
        let limit = self.directory.unwritten_limit();
        supervision::spawn(follow_unwritten_limit(engine.core.runner.clone(), limit));
        let ShardSetup { directory, shares_heap, .. } = self;
        engine.core.host.set_hosting(Hosting::Shard { directory, shares_heap });
        Ok(engine)
    }
}
