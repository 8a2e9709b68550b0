//! Shortcuts for the most common needs of a program that embeds the engine.

use std::error::Error;
use std::path::PathBuf;

use super::engine::Engine;
use super::partition::Partition;
use crate::format::batch::{Codec, RecordBatch};
use crate::format::record::{BatchBuilder, NewRecord};
use crate::log::{AppendError, Appended};
use crate::shard::options::EngineOptions;
use crate::shard::plans::EngineKind;
use crate::shard::runtime::{self, RuntimeKind, now};
use crate::units::Offset;

impl Engine {
    /// Opens a data directory with the fastest engine that runs here, runs `main` on this thread,
    /// and closes the engine, also when `main` fails.
    ///
    /// # Errors
    /// The errors of [`Engine::open_directory`], and the error of `main`. If `main` succeeds, an
    /// error names the partitions that could not be closed. A call from inside a tokio runtime is
    /// refused: give the engine a thread from `std::thread::spawn`.
    pub fn run<T>(
        directory: impl Into<PathBuf>,
        main: impl AsyncFnOnce(&Engine) -> Result<T, Box<dyn Error>>,
    ) -> Result<T, Box<dyn Error>> {
        Engine::run_with(EngineOptions::new(directory, EngineKind::fastest()), main)
    }

    /// Like [`Engine::run`], with the given options.
    ///
    /// # Errors
    /// As [`Engine::run`].
    pub fn run_with<T>(
        options: EngineOptions,
        main: impl AsyncFnOnce(&Engine) -> Result<T, Box<dyn Error>>,
    ) -> Result<T, Box<dyn Error>> {
        if tokio::runtime::Handle::try_current().is_ok() {
            return Err(
                "an engine has a runtime of its own: in tokio use Store, which has its own \
                        threads, or call this in std::thread::spawn and handle the error there"
                    .into(),
            );
        }
        // The kind of runtime matters only for sockets, and there are none. The files have a ring
        // of their own.
        runtime::run(RuntimeKind::Tokio, async {
            let engine = Engine::open_directory(options)?;
            let outcome = main(&engine).await;
            let close_failures = engine.close().await;

            let value = outcome?;
            if close_failures.is_empty() {
                return Ok(value);
            }
            let reasons: Vec<String> = close_failures
                .iter()
                .map(|(path, reason)| format!("{}: {reason}", path.display()))
                .collect();
            Err(format!("cannot close {}", reasons.join("; ")).into())
        })?
    }
}

impl Partition {
    /// Appends a batch and waits until it is as safe as the partition's durability promises.
    ///
    /// Consecutive calls cost one sync each. For throughput, make larger batches, or call
    /// [`Partition::append`] many times and then await [`Partition::wait_for_high_watermark`].
    ///
    /// # Errors
    /// The errors of [`Partition::append`] and [`Partition::wait_for_high_watermark`].
    pub async fn append_and_wait(&self, batch: RecordBatch) -> Result<Appended, AppendError> {
        let appended = self.append(batch)?;
        self.wait_for_high_watermark(appended.due).await?;
        Ok(appended)
    }

    /// Like [`Partition::append_and_wait`], for a single record with the current time as its
    /// timestamp. Returns the record's offset.
    ///
    /// # Errors
    /// As [`Partition::append_and_wait`].
    pub async fn append_record(
        &self,
        key: Option<&[u8]>,
        value: &[u8],
    ) -> Result<Offset, AppendError> {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(&NewRecord { key, ..NewRecord::value(now(), value) });
        let appended = self.append_and_wait(batch.build()).await?;
        Ok(appended.base_offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::names::TopicName;
    use crate::log::Durability;
    use crate::shard::handles::engine::PartitionSpec;

    #[test]
    fn a_record_is_durable_on_return_and_a_failure_closes_the_engine() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for round in 0..2 {
            let mut kept = None;
            let outcome: Result<(), _> = Engine::run(directory.path(), async |engine| {
                let spec = PartitionSpec::new(TopicName::new("t")?, Durability::Device);
                let partition = engine.open_or_create(spec).await?;
                assert_eq!(partition.append_record(Some(b"k"), b"v").await?, Offset(round));
                assert_eq!(partition.cursors().durable_end, Offset(round + 1));
                let nested = Engine::run(directory.path(), async |_| Ok(())).expect_err("refused");
                assert!(nested.to_string().contains("std::thread::spawn"));
                kept = Some(engine.clone());
                Err("the caller's own".into())
            });
            assert_eq!(outcome.expect_err("passed on").to_string(), "the caller's own");
            assert!(kept.expect("it ran").core.is_stopped());
        }
    }
}
