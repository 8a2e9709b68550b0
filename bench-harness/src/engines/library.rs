//! Opens a cell's engine as a library in this process.

use std::path::PathBuf;

use uringlog::{Engine, EngineOptions, LogConfig, PartitionId, PartitionSpec, TopicName, runtime};

use crate::cell::Context;
use crate::failure::{DoingTo, ExperimentError};

/// Returns the options for the cell's engine, with its data in [`directory`].
///
/// # Errors
/// [`ExperimentError::Skipped`] for an engine that is no library.
pub fn options(context: &Context) -> Result<EngineOptions, ExperimentError> {
    let (kind, _) = of_library(context)?;
    Ok(EngineOptions::new(directory(context), kind))
}

/// Returns the engine's data directory within the cell's folder.
pub fn directory(context: &Context) -> PathBuf {
    context.folder.join("data")
}

fn of_library(
    context: &Context,
) -> Result<(uringlog::EngineKind, uringlog::RuntimeKind), ExperimentError> {
    let engine = context.engine().expect("an experiment on the library has cells for its engines");
    let skipped = || ExperimentError::Skipped(format!("{engine} is no library"));
    engine.of_library().ok_or_else(skipped)
}

/// Opens the engine, runs `work`, and closes the engine. Everything runs on this thread, on the
/// runtime that the engine needs.
///
/// # Errors
/// Fails if the engine cannot be opened, if `work` fails, or if a partition cannot be closed.
pub fn with_engine<T>(
    context: &Context,
    options: EngineOptions,
    work: impl AsyncFnOnce(&Engine) -> Result<T, ExperimentError>,
) -> Result<T, ExperimentError> {
    let (_, runtime) = of_library(context)?;
    let folder = context.folder.clone();
    let outcome = runtime::run(runtime, async {
        let engine = Engine::open_directory(options)?;
        let result = work(&engine).await;
        let close_failures = engine.close().await;
        // An error of the work comes first, because it may be why a partition cannot be closed.
        let value = result?;
        match close_failures.first() {
            None => Ok(value),
            Some((path, why)) => Err(ExperimentError::Wrong(format!(
                "{} could not be closed: {why}",
                path.display()
            ))),
        }
    });
    outcome.doing_to("start an event loop for the engine in", &folder)?
}

/// Describes a partition in the cell's durability mode. `change` adjusts its settings.
///
/// # Panics
/// When `topic` is no valid name.
pub fn spec(
    context: &Context,
    topic: &str,
    partition: u32,
    change: impl FnOnce(&mut LogConfig),
) -> PartitionSpec {
    let topic = TopicName::new(topic).expect("topics of experiments have valid names");
    let mut spec = PartitionSpec::new(topic, context.durability());
    spec.partition = PartitionId(partition);
    change(&mut spec.config);
    spec
}
