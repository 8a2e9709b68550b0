//! What most programs that embed the log want, in one call each.

use std::error::Error;
use std::path::PathBuf;

use super::runtime::{self, RuntimeKind};
use super::{Engine, EngineKind, EngineOptions, Partition, now};
use crate::format::batch::{Codec, RecordBatch};
use crate::format::record::{BatchBuilder, NewRecord};
use crate::log::{AppendError, Appended};
use crate::ring::probe::probe;
use crate::units::Offset;

impl EngineKind {
    /// The fastest engine that runs here: the ring, or plain files where io_uring is refused.
    pub fn fastest() -> EngineKind {
        if probe().ring.is_ok() { EngineKind::Ring } else { EngineKind::PlainFile }
    }
}

impl Engine {
    /// Opens a data directory with the fastest engine that runs here, runs `main` on this thread,
    /// and closes the engine, also when `main` fails.
    ///
    /// # Errors
    /// Those of [`Engine::open_directory`]; that of `main`; else what could not be closed. A thread
    /// inside a tokio runtime is refused: give the engine one of `std::thread::spawn`.
    pub fn run<T>(
        directory: impl Into<PathBuf>,
        main: impl AsyncFnOnce(&Engine) -> Result<T, Box<dyn Error>>,
    ) -> Result<T, Box<dyn Error>> {
        Engine::run_with(EngineOptions::new(directory, EngineKind::fastest()), main)
    }

    /// [`Engine::run`] with options of one's own.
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
        // The edge is for sockets, and there are none; the files have their own ring.
        runtime::run(RuntimeKind::Tokio, async {
            let engine = Engine::open_directory(options)?;
            let outcome = main(&engine).await;
            let unclosed = engine.close().await;
            let value = outcome?;
            let reasons = unclosed.iter().map(|(path, why)| format!("{}: {why}", path.display()));
            match reasons.reduce(|all, one| format!("{all}; {one}")) {
                Some(reasons) => Err(format!("cannot close {reasons}").into()),
                None => Ok(value),
            }
        })?
    }
}

impl Partition {
    /// Appends a batch and waits until it is as safe as the partition's durability promises.
    ///
    /// Calls that follow one another cost a sync each. For throughput make larger batches, or
    /// [`Partition::append`] many and await [`Partition::wait_for_high_watermark`] afterwards.
    ///
    /// # Errors
    /// Those of these two.
    pub async fn append_and_wait(&self, batch: RecordBatch) -> Result<Appended, AppendError> {
        let appended = self.append(batch)?;
        self.wait_for_high_watermark(appended.due).await?;
        Ok(appended)
    }

    /// [`Partition::append_and_wait`] for a single record with the present time; its offset.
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
        Ok(self.append_and_wait(batch.build()).await?.base_offset)
    }
}

#[cfg(test)]
mod tests {
    use super::super::PartitionSpec;
    use super::*;
    use crate::format::names::TopicName;
    use crate::log::Durability;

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
