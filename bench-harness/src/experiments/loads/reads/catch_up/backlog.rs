//! A consumer that reads from the device for a fixed time, however fast the device is.

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::{Instant, SystemTime};

use crate::cell::Context;
use crate::engines::files;
use crate::engines::server::{Server, block_on};
use crate::experiments::loads::reads::Load;
use crate::experiments::loads::reads::consumers::{Consumed, Consumer};
use crate::experiments::loads::reads::turn::wait_until;
use crate::experiments::loads::steady::Entrant;
use crate::experiments::page_cache;
use crate::failure::ExperimentError;
use crate::measure::f64_of;

/// The stored records of one partition.
pub struct Backlog<'a> {
    load: &'a Load,
    server: &'a Server,
    topic: String,
    partition: i32,
    folder: PathBuf,
}

/// The batches that one consumer got in a turn.
pub struct Received {
    /// All bytes, including those of the lead-in.
    pub bytes: u64,
    /// The rate after the lead-in.
    pub bytes_per_second: f64,
}

impl<'a> Backlog<'a> {
    /// Syncs the partition's files, and drops them from the page cache.
    pub fn cold(
        entrant: &Entrant<'a>,
        load: &'a Load,
        partition: i32,
    ) -> Result<Backlog<'a>, ExperimentError> {
        let topic = entrant.topic(&load.producers);
        let folder = entrant.server.data.join(format!("{topic}-{partition}"));
        page_cache::drop_folder(&folder)?;
        Ok(Backlog { load, server: entrant.server, topic, partition, folder })
    }

    /// Consumes for the lead-in and the counted time of the load's plan.
    pub fn consume(&self, context: &Context) -> Result<Received, ExperimentError> {
        block_on(async {
            let mut consumer =
                Consumer::open(self.server, &self.topic, self.load, self.partition).await?;
            let consumed = RefCell::new(Consumed::new(SystemTime::now()));
            let received = tokio::select! {
                failed = self.read_forever(&mut consumer, &consumed) => match failed? {},
                received = self.measure(context, &consumed) => received?,
            };
            consumer.close().await?;
            Ok(received)
        })
    }

    async fn read_forever(
        &self,
        consumer: &mut Consumer,
        consumed: &RefCell<Consumed>,
    ) -> Result<Infallible, ExperimentError> {
        loop {
            consumer.consume(consumed).await?;
            // The files are clean, and a sync would put a flush before the producer's writes.
            for (name, _) in files::listing(&self.folder)? {
                page_cache::drop_file(&self.folder.join(name))?;
            }
            consumer.rewind(self.partition);
        }
    }

    async fn measure(
        &self,
        context: &Context,
        consumed: &RefCell<Consumed>,
    ) -> Result<Received, ExperimentError> {
        let plan = &self.load.producers;
        let bytes = || consumed.borrow().bytes;
        let opened = Instant::now();
        wait_until(context, || plan.warm_up <= opened.elapsed()).await?;

        let lead_in_bytes = bytes();
        let started = Instant::now();
        wait_until(context, || plan.counted <= started.elapsed()).await?;
        // A short turn on a slow disk may have had no response yet, and a rate of 0 has no ratio.
        wait_until(context, || lead_in_bytes < bytes()).await?;
        let bytes_per_second = f64_of(bytes() - lead_in_bytes) / started.elapsed().as_secs_f64();
        Ok(Received { bytes: bytes(), bytes_per_second })
    }
}
