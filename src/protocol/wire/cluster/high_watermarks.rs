//! ListOffsets as a consumer: the high watermarks of many partitions.

use super::list_offsets::{ListedOffset, decode_offset};
use super::{Body, Call, SMALL_RESPONSE_BYTES_MAX, api};
use crate::units::PartitionId;
use crate::wire::error::WireError;
use crate::wire::guard::LIST_ELEMENTS_MAX;
use crate::wire::versions::{ApiRange, api::LIST_OFFSETS};
use crate::wire::write::Writer;

const CONSUMER: i32 = -1;
const READ_UNCOMMITTED: i8 = 0;
const ANY_LEADER_EPOCH: i32 = -1;
const LATEST: i64 = -1;

/// A bound on a partition in the response, and on a topic without its name.
const ENTRY_BYTES_MAX: usize = 32;

/// Asks a leader for the high watermarks of its partitions.
#[derive(Clone, Default, Debug)]
pub struct ListHighWatermarks {
    topics: Vec<(String, Vec<PartitionId>)>,
}

impl ListHighWatermarks {
    /// Adds a partition. The partitions of a topic are to be added in a row.
    pub fn add(&mut self, topic: &str, partition: PartitionId) {
        match self.topics.last_mut() {
            Some((last, partitions)) if last == topic => partitions.push(partition),
            Some(_) | None => self.topics.push((topic.to_owned(), vec![partition])),
        }
    }
}

impl Call for ListHighWatermarks {
    type Response = Vec<(String, Vec<(PartitionId, ListedOffset)>)>;
    const API: ApiRange = api(LIST_OFFSETS, "ListOffsets", 6, 9);

    fn response_bytes_max(&self) -> i32 {
        let sizes = self.topics.iter().map(|it| it.0.len() + ENTRY_BYTES_MAX * (1 + it.1.len()));
        let bytes = i32::try_from(sizes.sum::<usize>()).unwrap_or(i32::MAX);
        bytes.saturating_add(SMALL_RESPONSE_BYTES_MAX)
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.i32(CONSUMER);
        writer.i8(READ_UNCOMMITTED);
        writer.array(Some(self.topics.len()));
        for (name, partitions) in &self.topics {
            writer.text(Some(name));
            writer.array(Some(partitions.len()));
            for partition in partitions {
                writer.partition_id(*partition);
                writer.i32(ANY_LEADER_EPOCH);
                writer.i64(LATEST);
                writer.no_tags();
            }
            writer.no_tags();
        }
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        body.i32("throttle time")?;
        let partition = |body: &mut Body| Ok((body.partition_id()?, decode_offset(body)?));
        let topics = body.list("topics", LIST_ELEMENTS_MAX, |body| {
            Ok((body.name("topic name")?, body.list("partitions", LIST_ELEMENTS_MAX, partition)?))
        })?;
        body.skip_tags("tagged fields")?;
        Ok(topics)
    }
}
