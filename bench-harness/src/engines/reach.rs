//! Lets an experiment run the same code against the library and against a server ("the wire").

use uringlog::{ByteCount, Engine, LogConfig};

use super::library;
use super::server::{self, Server};
use super::sink::Sink;
use crate::cell::Context;
use crate::failure::ExperimentError;
use crate::record::Recorder;

/// The value for "unlimited" in those of Kafka's settings that do not allow -1.
pub const NO_LIMIT: u64 = i64::MAX.unsigned_abs();

/// Topic settings by Kafka's names. Only those that [`configure`] knows are allowed.
pub type Settings<'a> = &'a [(&'static str, u64)];

/// The way in which an experiment accesses topics.
pub enum Reach<'a> {
    /// An engine in this process.
    Library(&'a Context, &'a Engine),
    /// A server in another process.
    Wire(&'a Server),
}

impl Reach<'_> {
    /// Creates a topic with these settings.
    ///
    /// # Panics
    /// Panics for a setting that [`configure`] does not know.
    pub async fn topic(
        &self,
        topic: &str,
        partitions: u32,
        settings: Settings<'_>,
    ) -> Result<Sink, ExperimentError> {
        match self {
            Reach::Library(context, engine) => {
                let change = |config: &mut LogConfig| {
                    for setting in settings {
                        configure(config, *setting);
                    }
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

/// Runs `work` on the library and then on a server, as far as the engine supports each and the
/// parameter `through` (`both`, `library` or `wire`) asks for it. The figures carry that parameter
/// with the value `library` or `wire`. Kafka runs only as a server.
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
