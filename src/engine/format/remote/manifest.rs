//! A segment's `.rsm-manifest`: the JSON that Aiven's plugin writes without compression and
//! encryption, with no key added.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{IndexPart, RemotePartition, RemoteSegment, SegmentId};
use crate::format::checkpoint::EpochStart;
use crate::format::id;
use crate::format::names::TopicName;
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

/// A longer object is no manifest.
pub const MANIFEST_BYTES_MAX: u64 = 2 << 20;

/// The size of the ranges in which the plugin would read the `.log`.
const CHUNK_BYTES: u64 = 4 << 20;
/// The keys of [`IndexPart::ALL`].
const PART_KEYS: [&str; 5] =
    ["offset", "timestamp", "producerSnapshot", "leaderEpoch", "transaction"];

/// The description of one segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest {
    /// The segment's partition.
    pub partition: RemotePartition,
    /// The segment.
    pub segment: RemoteSegment,
    /// The leader epochs within the segment. The first begins at its base, or at a later log start.
    pub epochs: Vec<EpochStart>,
    /// The broker that has uploaded the segment.
    pub broker: BrokerId,
    /// The time of the upload.
    pub uploaded: Timestamp,
}

impl Manifest {
    /// The CRC-32C of the segment's fields and epochs, which ends the segment's id.
    pub fn checksum(&self) -> [u8; 4] {
        let mut bytes = self.partition.prefix().into_bytes();
        bytes.extend(self.segment.id.log.iter().chain(&self.segment.id.indexes));
        self.segment.encode_fields(&mut bytes);
        for entry in &self.epochs {
            bytes.extend(entry.epoch.0.to_be_bytes());
            bytes.extend(entry.start.0.to_be_bytes());
        }
        crc32c::crc32c(&bytes).to_be_bytes()
    }

    /// The object's content.
    pub fn encode(&self) -> Vec<u8> {
        self.to_json().to_string().into_bytes()
    }

    /// Returns `None` if the object is damaged, or another program has written it.
    pub fn decode(bytes: &[u8]) -> Option<Manifest> {
        let json: Value = serde_json::from_slice(bytes).ok()?;
        let manifest = read(&json).filter(|it| it.segment.is_valid())?;
        let is_sound = manifest.checksum() == manifest.segment.id.manifest;
        (is_sound && manifest.to_json() == json).then_some(manifest)
    }

    fn to_json(&self) -> Value {
        let Manifest { partition, segment, .. } = self;
        let parts = IndexPart::ALL.into_iter().zip(PART_KEYS).map(|(part, key)| {
            let range = segment.range_of(part);
            let place = json!({"position": range.start, "size": range.end - range.start});
            let is_absent = part == IndexPart::Transactions && range.is_empty();
            (key.to_owned(), if is_absent { Value::Null } else { place })
        });
        let epochs = self.epochs.iter().map(|it| (it.epoch.0.to_string(), json!(it.start.0)));
        let last_chunk = segment.size.0.checked_sub(1).map_or(0, |it| it % CHUNK_BYTES + 1);
        let name = json!({"topic": partition.topic.as_str(), "partition": partition.partition.0});
        json!({
            "version": "1",
            "chunkIndex": {
                "type": "fixed",
                "originalChunkSize": CHUNK_BYTES,
                "originalFileSize": segment.size.0,
                "transformedChunkSize": CHUNK_BYTES,
                "finalTransformedChunkSize": last_chunk,
            },
            "segmentIndexes": Map::from_iter(parts),
            "compression": false,
            "remoteLogSegmentMetadata": {
                "remoteLogSegmentId": {
                    "topicIdPartition": {
                        "topicId": partition.topic_id.to_string(),
                        "topicPartition": name,
                    },
                    "id": segment.id.to_string(),
                },
                "startOffset": segment.base.0,
                "endOffset": segment.end.0 - 1,
                "maxTimestampMs": segment.max_timestamp.0,
                "brokerId": self.broker.0,
                "eventTimestampMs": self.uploaded.0,
                "segmentLeaderEpochs": Map::from_iter(epochs),
            },
        })
    }
}

fn read(json: &Value) -> Option<Manifest> {
    let offset = |value: &Value| Offset::from_wire(value.as_i64()?);
    let id = |value: &Value| id::decode(value.as_str()?).ok();
    let metadata = &json["remoteLogSegmentMetadata"];
    let of_topic = &metadata["remoteLogSegmentId"]["topicIdPartition"];
    let name = &of_topic["topicPartition"];
    let size = |key: &str| u32::try_from(json["segmentIndexes"][key]["size"].as_u64()?).ok();
    let mut epochs = BTreeMap::new();
    for (epoch, start) in metadata["segmentLeaderEpochs"].as_object()? {
        epochs.insert(LeaderEpoch(epoch.parse().ok()?), offset(start)?);
    }
    Some(Manifest {
        partition: RemotePartition {
            topic: TopicName::new(name["topic"].as_str()?).ok()?,
            topic_id: TopicId(id(&of_topic["topicId"])?),
            partition: PartitionId(name["partition"].as_u64()?.try_into().ok()?),
        },
        segment: RemoteSegment {
            id: SegmentId::from_bytes(id(&metadata["remoteLogSegmentId"]["id"])?),
            base: offset(&metadata["startOffset"])?,
            end: Offset(offset(&metadata["endOffset"])?.0 + 1),
            size: ByteCount(json["chunkIndex"]["originalFileSize"].as_u64()?),
            max_timestamp: Timestamp(metadata["maxTimestampMs"].as_i64()?),
            index_bytes: PART_KEYS.map(|key| size(key).unwrap_or(0)),
        },
        epochs: epochs.into_iter().map(|(epoch, start)| EpochStart { epoch, start }).collect(),
        broker: BrokerId(metadata["brokerId"].as_i64()?.try_into().ok()?),
        uploaded: Timestamp(metadata["eventTimestampMs"].as_i64()?),
    })
}
