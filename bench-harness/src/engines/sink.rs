//! One interface for appending to a topic and reading it back, whether its partitions belong to the
//! library in this process or to a server.

use std::path::PathBuf;

use bytes::Bytes;
use uringlog::client::{
    Acks, Alteration, Client, FetchFrom, FetchLimits, NewTopic, Resource, Target, timestamp,
};
use uringlog::{ByteCount, Engine, LogConfig, Offset, Partition, RecordBatch, Timestamp};

use super::files::{self, Segment};
use super::server::Server;
use super::{library, reach};
use crate::cell::Context;
use crate::failure::ExperimentError;

/// A topic that takes batches.
pub enum Sink {
    /// Partitions of the library.
    Library(Vec<Partition>),
    /// A topic of a server.
    Wire(Remote),
}

/// A topic of a server.
pub struct Remote {
    client: Client,
    topic: String,
    partitions: u32,
    data: PathBuf,
}

impl Sink {
    /// Opens partitions of the engine in the cell's durability mode. `change` adjusts their
    /// settings.
    pub async fn library(
        context: &Context,
        engine: &Engine,
        topic: &str,
        partitions: u32,
        change: impl Fn(&mut LogConfig),
    ) -> Result<Sink, ExperimentError> {
        let mut opened = Vec::new();
        for number in 0..partitions {
            let spec = library::spec(context, topic, number, &change);
            opened.push(engine.open_or_create(spec).await?);
        }
        Ok(Sink::Library(opened))
    }

    /// Creates a topic on the server. The settings have Kafka's names.
    pub async fn wire(
        server: &Server,
        topic: &str,
        partitions: u32,
        settings: &[(&str, u64)],
    ) -> Result<Sink, ExperimentError> {
        let client = server.client().await?;
        let configs = settings.iter().map(|(name, value)| ((*name).to_owned(), value.to_string()));
        let new = NewTopic {
            name: topic.to_owned(),
            partitions: i32::try_from(partitions).expect("partitions are few"),
            replication_factor: 1,
            configs: configs.collect(),
        };
        super::topic::create(&client, new.clone()).await?;
        for partition in 0..new.partitions {
            // A new partition has no leader for a moment. The client retries until it has one.
            client.list_offsets(topic, partition, timestamp::LATEST).await?;
        }
        Sink::attach(server, topic, partitions).await
    }

    /// Connects to a topic that the server already has.
    pub async fn attach(
        server: &Server,
        topic: &str,
        partitions: u32,
    ) -> Result<Sink, ExperimentError> {
        let client = server.client().await?;
        let topic = topic.to_owned();
        let data = server.data.clone();
        Ok(Sink::Wire(Remote { client, topic, partitions, data }))
    }

    /// Returns the number of partitions.
    pub fn partitions(&self) -> u32 {
        match self {
            Sink::Library(partitions) => u32::try_from(partitions.len()).expect("few"),
            Sink::Wire(remote) => remote.partitions,
        }
    }

    /// Returns the library's partitions. The slice is empty for a server's topic.
    pub fn of_library(&self) -> &[Partition] {
        match self {
            Sink::Library(partitions) => partitions,
            Sink::Wire(_) => &[],
        }
    }

    /// Changes a setting of the topic, given by Kafka's name.
    pub async fn set(&self, name: &str, value: u64) -> Result<(), ExperimentError> {
        if let Sink::Wire(Remote { client, topic, .. }) = self {
            let set = Alteration::Set(name.to_owned(), value.to_string());
            client.alter_settings(&Resource::Topic(topic.clone()), &[set], false).await?;
        }
        for partition in self.of_library() {
            let mut config = partition.config();
            reach::configure(&mut config, (name, value));
            partition.reconfigure(config);
        }
        Ok(())
    }

    /// Appends a batch and awaits its acknowledgement.
    pub async fn append(&self, partition: u32, batch: RecordBatch) -> Result<(), ExperimentError> {
        match self {
            Sink::Library(partitions) => {
                let partition = &partitions[index(partition)];
                let appended = partition.append(batch)?;
                partition.wait_for_high_watermark(appended.due).await?;
            }
            Sink::Wire(Remote { client, topic, .. }) => {
                let partition = i32::try_from(partition).expect("partitions are few");
                let target = Target { topic, partition, acks: Acks::All };
                // There is no retry: it could store the batch twice, and would delay the error for
                // a full disk.
                client.try_produce(target, batch.freeze()).await?;
            }
        }
        Ok(())
    }

    /// Returns a partition's log start offset, the first offset that can still be read.
    pub async fn start(&self, partition: u32) -> Result<u64, ExperimentError> {
        match self {
            Sink::Library(partitions) => Ok(partitions[index(partition)].cursors().log_start.0),
            Sink::Wire(remote) => remote.list_offset(partition, timestamp::EARLIEST).await,
        }
    }

    /// Returns a partition's log end offset.
    pub async fn end(&self, partition: u32) -> Result<u64, ExperimentError> {
        match self {
            Sink::Library(partitions) => Ok(partitions[index(partition)].cursors().log_end.0),
            Sink::Wire(remote) => remote.list_offset(partition, timestamp::LATEST).await,
        }
    }

    /// Counts the records that were ever appended to all partitions.
    pub async fn appended(&self) -> Result<u64, ExperimentError> {
        let mut records = 0;
        for partition in 0..self.partitions() {
            records += self.end(partition).await?;
        }
        Ok(records)
    }

    /// Reads batches, beginning with the one that holds `offset`. It returns at most `bytes_max`
    /// bytes, but always a whole first batch.
    ///
    /// # Errors
    /// Fails if the offset is out of range.
    pub async fn read(
        &self,
        partition: u32,
        offset: u64,
        bytes_max: u32,
    ) -> Result<Bytes, ExperimentError> {
        match self {
            Sink::Library(partitions) => {
                let bytes_max = ByteCount(u64::from(bytes_max));
                Ok(partitions[index(partition)].read(Offset(offset), bytes_max).await?)
            }
            Sink::Wire(Remote { client, topic, .. }) => {
                let from = FetchFrom {
                    topic: topic.clone(),
                    partition: i32::try_from(partition).expect("partitions are few"),
                    offset: i64::try_from(offset).expect("offsets have 63 bits"),
                    bytes_max: i32::try_from(bytes_max).unwrap_or(i32::MAX),
                };
                let limits = FetchLimits { bytes_max: from.bytes_max, ..FetchLimits::default() };
                Ok(client.fetch(&from, limits).await?.records)
            }
        }
    }

    /// The first offset whose record has this time or a later one, if there is one.
    pub async fn offset_for_timestamp(
        &self,
        partition: u32,
        at: Timestamp,
    ) -> Result<Option<u64>, ExperimentError> {
        match self {
            Sink::Library(partitions) => {
                let found = partitions[index(partition)].offset_for_timestamp(at).await?;
                Ok(found.map(|(_, offset, _)| offset.0))
            }
            Sink::Wire(Remote { client, topic, .. }) => {
                let partition = i32::try_from(partition).expect("partitions are few");
                let response = client.list_offsets(topic, partition, at.0).await?;
                // An offset of -1 means that there is no such record.
                Ok(u64::try_from(response.offset).ok())
            }
        }
    }

    /// A partition's segments, as [`files::settled_segments`] returns them.
    pub async fn settled_segments(&self, partition: u32) -> Result<Vec<Segment>, ExperimentError> {
        files::settled_segments(&self.directory(partition)).await
    }

    /// Returns a partition's directory. The caller must not change its files.
    pub fn directory(&self, partition: u32) -> PathBuf {
        match self {
            Sink::Library(partitions) => partitions[index(partition)].directory().to_owned(),
            Sink::Wire(remote) => remote.data.join(format!("{}-{partition}", remote.topic)),
        }
    }
}

impl Remote {
    /// Returns the offset that ListOffsets gives for a special timestamp, such as `LATEST`.
    async fn list_offset(&self, partition: u32, time: i64) -> Result<u64, ExperimentError> {
        let Remote { client, topic, .. } = self;
        let partition = i32::try_from(partition).expect("partitions are few");
        let offset = client.list_offsets(topic, partition, time).await?.offset;
        u64::try_from(offset)
            .map_err(|_| ExperimentError::Wrong(format!("{topic} has an offset of {offset}")))
    }
}

fn index(partition: u32) -> usize {
    usize::try_from(partition).expect("usize is 64 bits")
}
