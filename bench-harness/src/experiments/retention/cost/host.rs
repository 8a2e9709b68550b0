//! Who keeps the logs of a timed pass: an engine in this process, or a server.

use std::time::Duration;

use uringlog::client::{Alteration, Resource};
use uringlog::{Engine, LogConfig};

use crate::cell::Context;
use crate::engines::reach::NO_LIMIT;
use crate::engines::server::Server;
use crate::engines::sink::Sink;
use crate::failure::Failure;

/// A server comes with the name of the topic whose segments are to go.
pub enum Host<'a> {
    Library(&'a Engine),
    Wire(&'a Server, String),
}

impl Host<'_> {
    /// Logs that roll with every record of a later time, and keep all for now.
    pub async fn old(&self, context: &Context, partitions: u32) -> Result<Sink, Failure> {
        match self {
            Host::Library(engine) => {
                let change = |config: &mut LogConfig| {
                    config.segment_ms = 1;
                    config.retention_ms = None;
                    config.file_delete_delay_ms = 0;
                };
                Sink::library(context, engine, ("old", partitions), change).await
            }
            Host::Wire(server, topic) => {
                let settings =
                    [("segment.ms", 1), ("retention.ms", NO_LIMIT), ("file.delete.delay.ms", 0)];
                Sink::wire(server, (topic, partitions), &settings).await
            }
        }
    }

    /// Waits a few seconds at most until a server is idle: it does not say how far it has synced.
    pub async fn settle(&self) {
        const LOOK: Duration = Duration::from_millis(200);
        const LOOKS_MAX: usize = 25;
        let Host::Wire(server, _) = self else { return };
        for _ in 0..LOOKS_MAX {
            let before = server.cpu();
            tokio::time::sleep(LOOK).await;
            if server.cpu().saturating_sub(before) < LOOK / 5 {
                return;
            }
        }
    }

    /// The log whose appends and fetches are timed.
    pub async fn busy(&self, context: &Context) -> Result<Sink, Failure> {
        match self {
            Host::Library(engine) => {
                Sink::library(context, engine, ("busy", 1), |it| it.retention_ms = None).await
            }
            Host::Wire(server, topic) => Sink::wire(server, (&format!("by-{topic}"), 1), &[]).await,
        }
    }

    /// Gives the logs of [`Host::old`] a retention time.
    pub async fn expire(&self, old: &Sink, retention_ms: u64) -> Result<(), Failure> {
        if let Host::Wire(server, topic) = self {
            let set = Alteration::Set("retention.ms".to_owned(), retention_ms.to_string());
            let topic = Resource::Topic(topic.clone());
            server.client().await?.alter_settings(&topic, &[set], false).await?;
        }
        for partition in old.of_library() {
            let mut config = partition.config();
            config.retention_ms = Some(retention_ms);
            partition.reconfigure(config);
        }
        Ok(())
    }
}
