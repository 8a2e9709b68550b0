//! One way to a topic for work that is the same by the library and through the wire.

use uringlog::{ByteCount, Engine, LogConfig};

use super::library;
use super::server::{self, Server};
use super::sink::Sink;
use crate::cell::Context;
use crate::failure::ExperimentError;
use crate::record::Recorder;

/// Any setting without a limit, as Kafka writes it where -1 isn't allowed.
pub const NO_LIMIT: u64 = i64::MAX.unsigned_abs();

/// Settings of a topic by Kafka's names, of those that [`Reach::topic`] knows.
pub type Settings<'a> = &'a [(&'static str, u64)];

/// How topics are reached.
pub enum Reach<'a> {
    /// An engine in this process.
    Library(&'a Context, &'a Engine),
    /// A server of its own.
    Wire(&'a Server),
}

impl Reach<'_> {
    /// A new topic with settings.
    ///
    /// # Panics
    /// For a setting that the table below doesn't have.
    pub async fn topic(
        &self,
        topic: &str,
        partitions: u32,
        settings: Settings<'_>,
    ) -> Result<Sink, ExperimentError> {
        match self {
            Reach::Library(context, engine) => {
                let change = |config: &mut LogConfig| {
                    settings.iter().for_each(|setting| configure(config, *setting));
                };
                Sink::library(context, engine, topic, partitions, change).await
            }
            Reach::Wire(server) => Sink::wire(server, topic, partitions, settings).await,
        }
    }

    /// Whether costs and series are to be measured this way: see [`shown_way`].
    pub fn is_measured(&self, context: &Context) -> bool {
        matches!(self, Reach::Library(..)) == (shown_way(context) == "library")
    }
}

/// The one way that pictures show. It is the same for all engines, so that a call of the library
/// never stands beside a request to Kafka.
pub fn shown_way(context: &Context) -> &'static str {
    if context.parameters.choice("through") == "library" { "library" } else { "wire" }
}

/// Changes one of the library's settings, given by Kafka's name.
pub(super) fn configure(config: &mut LogConfig, (name, value): (&str, u64)) {
    match name {
        "segment.bytes" => config.segment_bytes = ByteCount(value),
        "segment.ms" => config.segment_ms = value,
        "segment.jitter.ms" => config.segment_jitter_ms = value,
        "segment.index.bytes" => config.segment_index_bytes = ByteCount(value),
        "index.interval.bytes" => config.index_interval_bytes = ByteCount(value),
        "max.message.bytes" => config.batch_bytes_max = ByteCount(value),
        "retention.ms" => config.retention_ms = (value != NO_LIMIT).then_some(value),
        "retention.bytes" => config.retention_bytes = Some(ByteCount(value)),
        "file.delete.delay.ms" => config.file_delete_delay_ms = value,
        other => panic!("{other} is not in the table of settings"),
    }
}

/// Has work done by the library and then through the wire, as far as the engine is both and the
/// parameter `through` (`both`, `library`, `wire`) asks for it; figures carry that parameter with
/// `library` or `wire`. Kafka is reached by the wire only.
pub fn by_each(
    context: &Context,
    recorder: &mut Recorder,
    mut work: impl AsyncFnMut(&Reach<'_>, &mut Recorder) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    let is_library = context.engine().is_some_and(|engine| engine.of_library().is_some());
    let through = context.parameters.choice("through");
    if is_library && through != "wire" {
        recorder.vary("through", "library");
        library::with_engine(context, library::options(context)?, async |engine| {
            work(&Reach::Library(context, engine), recorder).await
        })?;
    }
    if !is_library || through != "library" {
        recorder.vary("through", "wire");
        let server = Server::start_writing_through(context, "server", &[])?;
        server::block_on(work(&Reach::Wire(&server), recorder))?;
        server.stop()?;
    }
    Ok(())
}
