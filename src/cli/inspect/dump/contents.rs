//! Decodes the keys and values of records: as text, as numbers, or as the records of Kafka's
//! internal topics. The error messages copy those of Kafka's tool.

use super::java;
use super::remote::{self, RemoteFault};
use crate::format::compact::{CompactError, Reader};
use crate::format::schema::{self, Schema, SchemaError, Topic, Value};
use crate::format::varint;

/// The way in which keys and values are decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decoder {
    /// Decodes the key and the value independently.
    Plain {
        /// The decoder for keys.
        key: TextDecoder,
        /// The decoder for values.
        value: TextDecoder,
    },
    /// Decodes records of `__consumer_offsets`.
    Offsets,
    /// Decodes records of `__transaction_state`.
    Transactions,
    /// Decodes records of `__cluster_metadata`.
    ClusterMetadata,
    /// Decodes records of `__remote_log_metadata`.
    RemoteLog,
    /// Decodes records of `__share_group_state`.
    ShareState,
}

/// Those of Kafka's decoder classes whose output is meaningful outside Java.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TextDecoder {
    /// `StringDecoder`: UTF-8.
    #[default]
    Text,
    /// `IntegerDecoder`: 32 bits, big-endian.
    Integer,
    /// `LongDecoder`: 64 bits, big-endian.
    Long,
}

/// The decoded key and value of a record. A part that is `None` is not printed.
pub struct Contents {
    pub key: Option<Decoded>,
    pub value: Option<Decoded>,
}

/// A decoded key or value.
pub enum Decoded {
    Text(String),
    /// The fields of an internal topic's record, which are printed as JSON.
    Record(Value),
}

impl Decoded {
    pub fn write_text(&self, out: &mut String) {
        match self {
            Decoded::Text(text) => out.push_str(text),
            Decoded::Record(value) => value.write_json(out),
        }
    }

    pub fn to_json(&self) -> Value {
        match self {
            Decoded::Text(text) => Value::Text(text.clone()),
            Decoded::Record(value) => value.clone(),
        }
    }
}

/// A fault that ends Kafka's tool in the middle of a line, after the record's metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ContentsFault {
    /// The coordinator's record at this offset has no key.
    #[error(
        "Failed to decode message at offset {0} using the specified decoder (message had a \
         missing key)"
    )]
    MissingKey(i64),
    /// `IntegerDecoder` needs at least 4 bytes, and `LongDecoder` at least 8.
    #[error("the key or value at offset {offset} has {bytes} bytes, too few for a number")]
    NoNumber { offset: i64, bytes: usize },
}

impl Decoder {
    /// Returns the message that is printed in place of a key or value whose length reaches beyond
    /// its record. Returns `None` if this error ends Kafka's tool instead.
    pub fn placeholder_for(self, offset: i64, error: &CompactError) -> Option<Contents> {
        if !matches!(self, Decoder::Offsets | Decoder::Transactions | Decoder::ShareState) {
            return None;
        }
        let CompactError::Length { announced, left } = error else { return None };
        let message = format!(
            "Error at offset {offset}, skipping. newLimit > capacity: ({announced} > {left})"
        );
        Some(Contents { key: Some(Decoded::Text(message)), value: None })
    }

    /// Decodes a record's key and value.
    ///
    /// # Errors
    /// `ContentsFault`. Any other fault becomes a message in the returned contents.
    pub fn read(
        self,
        offset: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<Contents, ContentsFault> {
        match self {
            Decoder::Plain { key: key_decoder, value: value_decoder } => Ok(Contents {
                key: key.map(|bytes| key_decoder.read(offset, bytes)).transpose()?,
                value: value.map(|bytes| value_decoder.read(offset, bytes)).transpose()?,
            }),
            Decoder::Offsets => coordinator_contents(&schema::GROUPS, offset, key, value),
            Decoder::Transactions => {
                coordinator_contents(&schema::TRANSACTIONS, offset, key, value)
            }
            Decoder::ShareState => coordinator_contents(&schema::SHARE_STATE, offset, key, value),
            Decoder::ClusterMetadata => {
                let value = decode_cluster_metadata(value).unwrap_or_else(|fault| {
                    Decoded::Text(format!("Error at {offset}, skipping. {fault}"))
                });
                Ok(Contents { key: None, value: Some(value) })
            }
            Decoder::RemoteLog => {
                let value = decode_remote_log_metadata(value).unwrap_or_else(|fault| {
                    Decoded::Text(format!("Error at offset {offset}, skipping. {fault}"))
                });
                Ok(Contents { key: None, value: Some(value) })
            }
        }
    }
}

impl TextDecoder {
    fn read(self, offset: i64, bytes: &[u8]) -> Result<Decoded, ContentsFault> {
        let mut reader = Reader::new(bytes);
        let number = match self {
            TextDecoder::Text => return Ok(Decoded::Text(java::text(bytes).into_owned())),
            TextDecoder::Integer => reader.i32().map(i64::from),
            TextDecoder::Long => reader.i64(),
        };
        match number {
            Ok(number) => Ok(Decoded::Text(number.to_string())),
            Err(_) => Err(ContentsFault::NoNumber { offset, bytes: bytes.len() }),
        }
    }
}

/// The reason why a coordinator's record can't be decoded. `part` is "key" or "value".
#[derive(Debug, thiserror::Error)]
enum CoordinatorFault {
    #[error("Unknown record type {kind} at offset {offset}, skipping.")]
    UnknownType { kind: i16, offset: i64 },
    #[error("Error at offset {offset}, skipping. Could not read version from {part}'s buffer.")]
    NoVersion { offset: i64, part: &'static str },
    #[error(
        "Error at offset {offset}, skipping. Found an unknown record version {version} for \
         {kind} type"
    )]
    UnknownVersion { offset: i64, version: i16, kind: i16 },
    #[error(
        "Error at offset {offset}, skipping. Could not read record with version {version} from \
         {part}'s buffer due to: {}.",
        java::reason(error)
    )]
    Malformed { offset: i64, version: i16, part: &'static str, error: SchemaError },
}

/// Decodes a record of the group, transaction or share coordinator. If that fails, the reason takes
/// the place of the key.
fn coordinator_contents(
    topic: &Topic,
    offset: i64,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Result<Contents, ContentsFault> {
    let key = key.ok_or(ContentsFault::MissingKey(offset))?;
    match decode_coordinator_record(topic, offset, key, value) {
        Ok(contents) => Ok(contents),
        Err(fault) => Ok(Contents { key: Some(Decoded::Text(fault.to_string())), value: None }),
    }
}

/// The key begins with the record's type, and the value with the record's version.
fn decode_coordinator_record(
    topic: &Topic,
    offset: i64,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Contents, CoordinatorFault> {
    let mut reader = Reader::new(key);
    let kind = reader.i16().map_err(|_| CoordinatorFault::NoVersion { offset, part: "key" })?;
    let (Some(key_schema), Some(value_schema)) = (topic.keys.get(&kind), topic.values.get(&kind))
    else {
        return Err(CoordinatorFault::UnknownType { kind, offset });
    };
    let key_data = key_schema.decode_front(0, &mut reader).map_err(|error| {
        CoordinatorFault::Malformed { offset, version: kind, part: "key", error }
    })?;
    let key_fields = vec![("type", Value::Text(kind.to_string())), ("data", key_data)];
    let key = Some(Decoded::Record(Value::Struct(key_fields)));

    let Some(value) = value else {
        return Ok(Contents { key, value: Some(Decoded::Text("<DELETE>".to_owned())) });
    };
    let mut reader = Reader::new(value);
    let version =
        reader.i16().map_err(|_| CoordinatorFault::NoVersion { offset, part: "value" })?;
    let mut value_data = match value_schema.decode_front(version, &mut reader) {
        Ok(data) => data,
        Err(SchemaError::Version { version, .. }) => {
            return Err(CoordinatorFault::UnknownVersion { offset, version, kind });
        }
        Err(error) => {
            return Err(CoordinatorFault::Malformed { offset, version, part: "value", error });
        }
    };
    if value_schema.name == "GROUP_METADATA" {
        decode_consumer_members(&mut value_data);
    }
    let value_fields = vec![("version", Value::Text(version.to_string())), ("data", value_data)];
    Ok(Contents { key, value: Some(Decoded::Record(Value::Struct(value_fields))) })
}

/// Decodes the subscription and the assignment of each member of a consumer group. The coordinator
/// stores both as opaque bytes.
fn decode_consumer_members(group: &mut Value) {
    if !matches!(group.get("protocolType"), Some(Value::Text(protocol)) if protocol == "consumer") {
        return;
    }
    let Some(Value::List(members)) = group.get_mut("members") else { return };
    for member in members {
        for (schema_number, field_name) in [(0, "subscription"), (1, "assignment")] {
            let Some(field) = member.get_mut(field_name) else { continue };
            let Value::Bytes(bytes) = &*field else { continue };
            // Bytes that do not fit the schema stay as they are.
            if let Some(value) = decode_versioned(&schema::CONSUMER.values[&schema_number], bytes) {
                *field = value;
            }
        }
    }
}

/// Decodes bytes that begin with their version.
fn decode_versioned(schema: &Schema, bytes: &[u8]) -> Option<Value> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().ok()?;
    schema.decode_front(version, &mut reader).ok()
}

/// The reason why a metadata record can't be decoded, in the words of Kafka's
/// `AbstractApiMessageSerde`.
#[derive(Debug, thiserror::Error)]
enum MetadataFault {
    #[error("Error while reading {0}")]
    UnreadableHeaderField(&'static str),
    #[error("Value for {0} was too large.")]
    HeaderFieldTooLarge(&'static str),
    #[error(
        "Could not deserialize metadata record with frame version 0. Note that upgrades from the \
         preview release of KRaft in 2.8 to newer versions are not supported."
    )]
    PreviewFrameVersion,
    #[error(
        "Could not deserialize metadata record due to unknown frame version {0}(only frame \
         version 1 is supported)"
    )]
    UnknownFrameVersion(i16),
    #[error("org.apache.kafka.common.errors.UnsupportedVersionException: Unknown metadata id {0}")]
    UnknownType(i16),
    #[error("Failed to deserialize record with type {0}")]
    Malformed(i16),
    #[error("Found {bytes} byte(s) of garbage after {kind}")]
    TrailingBytes { bytes: usize, kind: i16 },
    /// The message is that of Java's `NullPointerException`.
    #[error(
        "Cannot invoke \"java.nio.ByteBuffer.remaining()\" because the return value of \
         \"org.apache.kafka.common.record.internal.Record.value()\" is null"
    )]
    NoValue,
    #[error(transparent)]
    Remote(#[from] RemoteFault),
}

fn decode_cluster_metadata(value: Option<&[u8]>) -> Result<Decoded, MetadataFault> {
    let record = decode_metadata_record(&schema::METADATA, value.unwrap_or_default())?;
    Ok(Decoded::Record(Value::Struct(vec![
        ("type", Value::Text(schema::METADATA.values[&record.kind].name.to_owned())),
        ("version", Value::Number(record.version.into())),
        ("data", record.data),
    ])))
}

fn decode_remote_log_metadata(value: Option<&[u8]>) -> Result<Decoded, MetadataFault> {
    let value = value.ok_or(MetadataFault::NoValue)?;
    let record = decode_metadata_record(&schema::REMOTE_LOG, value)?;
    Ok(Decoded::Text(remote::text(record.kind, &record.data)?))
}

/// A record of `__cluster_metadata` or `__remote_log_metadata`.
struct MetadataRecord {
    kind: i16,
    version: i16,
    data: Value,
}

/// Decodes a record's value. The value begins with a header of three unsigned varints: the frame
/// version, the record's type and the record's version.
fn decode_metadata_record(
    topic: &Topic,
    mut bytes: &[u8],
) -> Result<MetadataRecord, MetadataFault> {
    match take_header_field(&mut bytes, "frame version")? {
        0 => return Err(MetadataFault::PreviewFrameVersion),
        1 => {}
        other => return Err(MetadataFault::UnknownFrameVersion(other)),
    }
    let kind = take_header_field(&mut bytes, "type")?;
    let version = take_header_field(&mut bytes, "version")?;

    let schema = topic.values.get(&kind).ok_or(MetadataFault::UnknownType(kind))?;
    let mut reader = Reader::new(bytes);
    let data =
        schema.decode_front(version, &mut reader).map_err(|_| MetadataFault::Malformed(kind))?;
    if reader.left() != 0 {
        return Err(MetadataFault::TrailingBytes { bytes: reader.left(), kind });
    }
    Ok(MetadataRecord { kind, version, data })
}

/// Takes one varint of the header as Kafka does. Java reads the varint as a signed `int`, refuses a
/// number that is too large for a `short`, and keeps only the low 16 bits of a negative one.
fn take_header_field(bytes: &mut &[u8], name: &'static str) -> Result<i16, MetadataFault> {
    let unsigned =
        varint::take_u32(bytes).map_err(|_| MetadataFault::UnreadableHeaderField(name))?;
    let signed = unsigned.cast_signed();
    if i32::from(i16::MAX) < signed {
        return Err(MetadataFault::HeaderFieldTooLarge(name));
    }
    let [.., high, low] = signed.to_be_bytes();
    Ok(i16::from_be_bytes([high, low]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(decoder: Decoder, key: &[u8], value: &[u8]) -> String {
        let contents = decoder.read(7, Some(key), Some(value)).expect("shown");
        let mut text = String::new();
        contents.key.or(contents.value).expect("one of them").write_text(&mut text);
        text
    }

    #[test]
    fn what_is_no_record_is_told_in_the_words_of_kafka() {
        let of_key = |key: &[u8]| shown(Decoder::Offsets, key, b"");
        let prefix = "Error at offset 7, skipping. Could not read";
        assert_eq!(of_key(b"k"), format!("{prefix} version from key's buffer."));
        let head = format!("{prefix} record with version 1 from key's buffer due to: ");
        assert_eq!(of_key(&[0, 1, 0]), format!("{head}null."));
        assert_eq!(
            of_key(&[0, 1, 0, 9, b'g']),
            format!("{head}Error reading byte array of 9 byte(s): only 1 byte(s) available.")
        );
        assert_eq!(
            of_key(&[0, 1, 0xff, 0xff]),
            format!("{head}non-nullable field group was serialized as null.")
        );
        assert_eq!(of_key(&[0x7f, 0]), "Unknown record type 32512 at offset 7, skipping.");
        let key = [0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 0];
        assert_eq!(
            shown(Decoder::Offsets, &key, &[0, 99]),
            "Error at offset 7, skipping. Found an unknown record version 99 for 1 type"
        );
    }

    #[test]
    fn text_that_is_no_utf_8_is_replaced_in_records_too() {
        let key = [0, 1, 0, 2, b'g', 0xff, 0, 1, b't', 0, 0, 0, 3];
        let expected =
            "{\"type\":\"1\",\"data\":{\"group\":\"g\u{fffd}\",\"topic\":\"t\",\"partition\":3}}";
        let value = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(shown(Decoder::Offsets, &key, &value), expected);
    }

    #[test]
    fn remote_log_metadata_is_shown_as_kafka_shows_it() {
        let id = [0; 16];
        let record = [&[1, 2, 0, 2, b't'][..], &id, &[0, 0, 0, 7, 0, 0, 0, 1], &[0; 8], &[2, 0]];
        let mut record = record.concat();
        let expected = "RemotePartitionDeleteMetadata{topicPartition=AAAAAAAAAAAAAAAAAAAAAA:t-7, \
                        state=DELETE_PARTITION_FINISHED, eventTimestampMs=0, brokerId=1}";
        // The partition's own tagged fields come after its number.
        record.insert(25, 0);
        assert_eq!(shown(Decoder::RemoteLog, b"", &record), expected);
        let at = record.len() - 2;
        record[at] = 9;
        assert_eq!(shown(Decoder::RemoteLog, b"", &record), "Error at offset 7, skipping. null");
    }

    #[test]
    fn what_is_no_metadata_is_told_in_the_words_of_kafka() {
        for (value, expected) in [
            (&b""[..], "Error while reading frame version"),
            (
                b"o",
                "Could not deserialize metadata record due to unknown frame version 111(only \
                    frame version 1 is supported)",
            ),
            (&[1, 0xff, 0xff, 0x7f], "Value for type was too large."),
            (
                &[1, 99, 0],
                "org.apache.kafka.common.errors.UnsupportedVersionException: Unknown \
                           metadata id 99",
            ),
            (&[1, 2, 0, 9], "Failed to deserialize record with type 2"),
        ] {
            let text = shown(Decoder::ClusterMetadata, b"", value);
            assert_eq!(text, format!("Error at 7, skipping. {expected}"));
        }
    }
}
