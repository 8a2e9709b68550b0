//! A segment's `.rsm-manifest`. It is the JSON that Aiven's tiered storage plugin writes when
//! compression and encryption are off, and uringlog adds no keys to it.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{IndexPart, RemotePartition, RemoteSegment, SegmentId};
use crate::format::checkpoint::EpochStart;
use crate::format::id;
use crate::format::names::TopicName;
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

/// The maximum size of a manifest.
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
    /// The CRC-32C of the segment's fields and epochs. It is the last part of the segment's id.
    pub fn checksum(&self) -> [u8; 4] {
        let mut bytes = self.partition.prefix().into_bytes();
        bytes.extend(self.segment.id.log);
        bytes.extend(self.segment.id.indexes);
        self.segment.encode_fields(&mut bytes);
        for entry in &self.epochs {
            bytes.extend(entry.epoch.0.to_be_bytes());
            bytes.extend(entry.start.0.to_be_bytes());
        }
        crc32c::crc32c(&bytes).to_be_bytes()
    }

    /// Returns the object's content.
    pub fn encode(&self) -> Vec<u8> {
        self.to_json().to_string().into_bytes()
    }

    /// Decodes the object. Returns `None` if it is damaged, or another program has written it.
    pub fn decode(bytes: &[u8]) -> Option<Manifest> {
        let json: Value = serde_json::from_slice(bytes).ok()?;
        let manifest = from_json(&json)?;
        if !manifest.segment.is_valid() || manifest.checksum() != manifest.segment.id.manifest {
            return None;
        }
        // Encoding the manifest again checks the keys that `from_json` does not read.
        (manifest.to_json() == json).then_some(manifest)
    }

    fn to_json(&self) -> Value {
        let Manifest { partition, segment, .. } = self;

        let mut indexes = Map::new();
        for (part, key) in IndexPart::ALL.into_iter().zip(PART_KEYS) {
            let range = segment.range_of(part);
            let is_absent = part == IndexPart::Transactions && range.is_empty();
            let location = if is_absent {
                Value::Null
            } else {
                json!({"position": range.start, "size": range.end - range.start})
            };
            indexes.insert(key.to_owned(), location);
        }

        let mut epochs = Map::new();
        for EpochStart { epoch, start } in &self.epochs {
            epochs.insert(epoch.0.to_string(), json!(start.0));
        }

        let last_chunk_bytes = match segment.size.0 {
            0 => 0,
            size => (size - 1) % CHUNK_BYTES + 1,
        };
        let name = json!({"topic": partition.topic.as_str(), "partition": partition.partition.0});
        json!({
            "version": "1",
            "chunkIndex": {
                "type": "fixed",
                "originalChunkSize": CHUNK_BYTES,
                "originalFileSize": segment.size.0,
                "transformedChunkSize": CHUNK_BYTES,
                "finalTransformedChunkSize": last_chunk_bytes,
            },
            "segmentIndexes": indexes,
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
                "segmentLeaderEpochs": epochs,
            },
        })
    }
}

/// Extracts a manifest's fields, without checking that they are consistent.
fn from_json(json: &Value) -> Option<Manifest> {
    let offset_of = |value: &Value| Offset::from_wire(value.as_i64()?);
    let id_of = |value: &Value| id::decode(value.as_str()?).ok();
    let index_size = |key: &str| u32::try_from(json["segmentIndexes"][key]["size"].as_u64()?).ok();
    let metadata = &json["remoteLogSegmentMetadata"];

    let topic_id_partition = &metadata["remoteLogSegmentId"]["topicIdPartition"];
    let name = &topic_id_partition["topicPartition"];
    let partition = RemotePartition {
        topic: TopicName::new(name["topic"].as_str()?).ok()?,
        topic_id: TopicId(id_of(&topic_id_partition["topicId"])?),
        partition: PartitionId(name["partition"].as_u64()?.try_into().ok()?),
    };

    let last_offset = offset_of(&metadata["endOffset"])?;
    let segment = RemoteSegment {
        id: SegmentId::from_bytes(id_of(&metadata["remoteLogSegmentId"]["id"])?),
        base: offset_of(&metadata["startOffset"])?,
        end: last_offset + 1,
        size: ByteCount(json["chunkIndex"]["originalFileSize"].as_u64()?),
        max_timestamp: Timestamp(metadata["maxTimestampMs"].as_i64()?),
        index_bytes: PART_KEYS.map(|key| index_size(key).unwrap_or(0)),
    };

    // The keys in the JSON are strings, so the epochs must be sorted again as numbers.
    let mut starts_by_epoch = BTreeMap::new();
    for (epoch, start) in metadata["segmentLeaderEpochs"].as_object()? {
        starts_by_epoch.insert(LeaderEpoch(epoch.parse().ok()?), offset_of(start)?);
    }
    let epochs = starts_by_epoch.into_iter().map(|(epoch, start)| EpochStart { epoch, start });

    Some(Manifest {
        partition,
        segment,
        epochs: epochs.collect(),
        broker: BrokerId(metadata["brokerId"].as_i64()?.try_into().ok()?),
        uploaded: Timestamp(metadata["eventTimestampMs"].as_i64()?),
    })
}
