//! ListOffsets as a consumer sends it, to get the high watermarks of many partitions.

use super::list_offsets::{ListedOffset, decode_offset};
use super::{Body, Call, SMALL_RESPONSE_BYTES_MAX, api};
use crate::units::PartitionId;
use crate::wire::error::WireError;
use crate::wire::guard::LIST_ELEMENTS_MAX;
use crate::wire::versions::{ApiRange, api::LIST_OFFSETS};
use crate::wire::write::Writer;

const CONSUMER_REPLICA_ID: i32 = -1;
const READ_UNCOMMITTED: i8 = 0;
const ANY_LEADER_EPOCH: i32 = -1;
const LATEST_TIMESTAMP: i64 = -1;

/// An upper bound on the size of a partition in the response, and of a topic without its name.
const ENTRY_BYTES_MAX: usize = 32;

/// Asks a leader for the high watermarks of its partitions.
#[derive(Clone, Default, Debug)]
pub struct ListHighWatermarks {
    topics: Vec<(String, Vec<PartitionId>)>,
}

impl ListHighWatermarks {
    /// Adds a partition. The partitions of a topic should be added one after another.
    pub fn add(&mut self, topic: &str, partition: PartitionId) {
        match self.topics.last_mut() {
            Some((last_topic, partitions)) if last_topic == topic => partitions.push(partition),
            Some(_) | None => self.topics.push((topic.to_owned(), vec![partition])),
        }
    }
}

impl Call for ListHighWatermarks {
    type Response = Vec<(String, Vec<(PartitionId, ListedOffset)>)>;
    const API: ApiRange = api(LIST_OFFSETS, "ListOffsets", 6, 9);

    fn response_bytes_max(&self) -> i32 {
        let sizes = self
            .topics
            .iter()
            .map(|(name, partitions)| name.len() + ENTRY_BYTES_MAX * (1 + partitions.len()));
        let bytes = i32::try_from(sizes.sum::<usize>()).unwrap_or(i32::MAX);
        bytes.saturating_add(SMALL_RESPONSE_BYTES_MAX)
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.i32(CONSUMER_REPLICA_ID);
        writer.i8(READ_UNCOMMITTED);
        writer.array(Some(self.topics.len()));
        for (name, partitions) in &self.topics {
            writer.text(Some(name));
            writer.array(Some(partitions.len()));
            for partition in partitions {
                writer.partition_id(*partition);
                writer.i32(ANY_LEADER_EPOCH);
                writer.i64(LATEST_TIMESTAMP);
                writer.no_tags();
            }
            writer.no_tags();
        }
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        body.i32("throttle time")?;
        let topics = body.list("topics", LIST_ELEMENTS_MAX, |body| {
            let name = body.name("topic name")?;
            let partitions = body.list("partitions", LIST_ELEMENTS_MAX, |body| {
                let partition = body.partition_id()?;
                let offset = decode_offset(body)?;
                Ok((partition, offset))
            })?;
            Ok((name, partitions))
        })?;
        body.skip_tags("tagged fields")?;
        Ok(topics)
    }
}
