//! The lines of a dump. Each [`Item`] is one line, and has a form in Kafka's text and one in JSON.

use std::borrow::Cow;
use std::fmt::Write;
use std::path::Path;

use super::contents::{Contents, Decoded};
use super::decimal;
use crate::format::aborted::AbortedTransaction;
use crate::format::batch::{BatchHeader, Codec};
use crate::format::producer_snapshot::ProducerEntry;
use crate::format::schema::Value;
use crate::inspect::object::{long, number, object, or_null, text};
use crate::units::Offset;

/// One line of the dump.
pub enum Item<'a> {
    /// The dump of a file begins.
    File(&'a Path),
    /// The base offset in the name of a `.log` file.
    LogStart(i64),
    /// The dump of `bootstrap.checkpoint` begins.
    Bootstrap,
    /// The two numbers in the name of a KRaft snapshot.
    SnapshotEnd {
        /// The snapshot covers the records before this offset.
        offset: i64,
        /// The leader epoch of the snapshot's last record.
        epoch: i32,
    },
    /// A batch of format 2.
    Batch(&'a BatchItem),
    /// A batch of format 0 or 1, which may be a single record.
    OldBatch(&'a OldBatchItem),
    /// A record of any format.
    Record(&'a RecordItem<'a>),
    /// The number of bytes after the last batch, and the name of their file.
    Trailing { bytes: u64, name: Cow<'a, str> },
    /// An entry of an offset index.
    OffsetEntry { offset: i64, position: i64 },
    /// An entry of a time index.
    TimeEntry { timestamp: i64, offset: i64 },
    /// An index without entries.
    EmptyIndex(&'a Path),
    /// An index that a starting broker would not rebuild.
    SaneIndex(&'a Path),
    /// An entry of a producer snapshot.
    Producer(&'a ProducerEntry),
    /// An entry of a transaction index.
    Aborted(&'a AbortedTransaction),
}

/// A batch of format 2.
pub struct BatchItem {
    pub header: BatchHeader,
    pub magic: i8,
    pub at: u64,
    pub codec: Codec,
    /// Whether the batch matches its CRC.
    pub is_valid: bool,
}

impl BatchItem {
    pub fn last_offset(&self) -> i64 {
        self.header.base_offset.wrapping_add(self.header.last_offset_delta.into())
    }

    /// Returns Kafka's name for the type of the batch's timestamps.
    pub fn time_label(&self) -> &'static str {
        if self.header.is_log_append_time() { "LogAppendTime" } else { "CreateTime" }
    }

    pub fn delete_horizon(&self) -> Option<i64> {
        self.header.has_delete_horizon().then_some(self.header.base_timestamp.0)
    }
}

/// A batch of format 0 or 1.
pub struct OldBatchItem {
    pub last_offset: i64,
    pub at: u64,
    pub size: u64,
    pub magic: i8,
    pub time_label: &'static str,
    pub timestamp: i64,
    pub codec: Codec,
    pub crc: u32,
    pub is_valid: bool,
}

/// A record of any format.
pub struct RecordItem<'a> {
    pub offset: i64,
    pub time_label: &'static str,
    pub timestamp: i64,
    /// The key's size, or -1 for a null key. A damaged record of an old format may claim any size.
    pub key_bytes: i64,
    pub value_bytes: i64,
    pub format: FormatFields<'a>,
    /// Whether the line has only the contents, without the fields above.
    pub skips_metadata: bool,
    pub contents: Option<Contents>,
}

/// The fields of a record that depend on its message format.
pub enum FormatFields<'a> {
    /// The fields of format 2.
    New { sequence: i32, header_keys: Vec<Cow<'a, str>>, control: Option<Control> },
    /// The fields of formats 0 and 1.
    Old { is_valid: bool, crc: u32 },
}

/// A decoded control record.
pub enum Control {
    /// The marker that ends a transaction.
    Marker { is_commit: bool, coordinator_epoch: i32 },
    /// A control record of KRaft. Kafka's tool prints `label` before the data. One of the labels
    /// ends in a colon.
    Kraft { label: &'static str, data: Value },
    /// A control record of an unknown type.
    Unknown(i16),
}

/// Java's text for an `OptionalLong` without a number.
const EMPTY_OPTIONAL_LONG: &str = "OptionalLong.empty";

fn optional_long(number: Option<i64>) -> String {
    match number {
        Some(number) => format!("OptionalLong[{number}]"),
        None => EMPTY_OPTIONAL_LONG.to_owned(),
    }
}

fn bool_text(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

impl Item<'_> {
    /// Appends the line as Kafka's tool prints it, without the line feed.
    pub fn write_text(&self, out: &mut String) {
        let result = match self {
            Item::File(path) => write!(out, "Dumping {}", path.display()),
            Item::LogStart(offset) => write!(out, "Log starting offset: {offset}"),
            Item::Bootstrap => write!(out, "KRaft bootstrap snapshot"),
            Item::SnapshotEnd { offset, epoch } => {
                write!(out, "Snapshot end offset: {offset}, epoch: {epoch}")
            }
            Item::Batch(batch) => batch.write_text(out),
            Item::OldBatch(batch) => batch.write_text(out),
            Item::Record(record) => record.write_text(out),
            Item::Trailing { bytes, name } => {
                write!(out, "Found {bytes} invalid bytes at the end of {name}")
            }
            Item::OffsetEntry { offset, position } => {
                write!(out, "offset: {offset} position: {position}")
            }
            Item::TimeEntry { timestamp, offset } => {
                write!(out, "timestamp: {timestamp} offset: {offset}")
            }
            Item::EmptyIndex(path) => write!(out, "{} is empty.", path.display()),
            Item::SaneIndex(path) => write!(out, "{} passed sanity check.", path.display()),
            Item::Producer(entry) => write_producer(entry, out),
            Item::Aborted(entry) => write!(
                out,
                "version: {} producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}",
                entry.version,
                entry.producer_id,
                entry.first_offset,
                entry.last_offset,
                entry.last_stable_offset,
            ),
        };
        result.expect("a string takes everything");
    }

    /// Returns the line as a JSON object, whose field `kind` names the variant.
    pub fn to_json(&self) -> Value {
        match self {
            Item::File(path) => object("file", vec![("file", text(path.display()))]),
            Item::LogStart(offset) => object("log", vec![("startOffset", Value::Number(*offset))]),
            Item::Bootstrap => object("bootstrapSnapshot", vec![]),
            Item::SnapshotEnd { offset, epoch } => object(
                "snapshot",
                vec![("endOffset", Value::Number(*offset)), ("epoch", number(*epoch))],
            ),
            Item::Batch(batch) => batch.to_json(),
            Item::OldBatch(batch) => batch.to_json(),
            Item::Record(record) => record.to_json(),
            Item::Trailing { bytes, name } => object(
                "invalidBytes",
                vec![("bytes", long(*bytes)), ("file", Value::Text(name.to_string()))],
            ),
            Item::OffsetEntry { offset, position } => object(
                "offsetEntry",
                vec![("offset", Value::Number(*offset)), ("position", Value::Number(*position))],
            ),
            Item::TimeEntry { timestamp, offset } => object(
                "timeEntry",
                vec![("timestamp", Value::Number(*timestamp)), ("offset", Value::Number(*offset))],
            ),
            Item::EmptyIndex(path) => object("emptyIndex", vec![("file", text(path.display()))]),
            Item::SaneIndex(path) => object("saneIndex", vec![("file", text(path.display()))]),
            Item::Producer(entry) => producer_json(entry),
            Item::Aborted(entry) => object(
                "abortedTransaction",
                vec![
                    ("version", number(entry.version)),
                    ("producerId", Value::Number(entry.producer_id.0)),
                    ("firstOffset", Value::Number(entry.first_offset)),
                    ("lastOffset", Value::Number(entry.last_offset)),
                    ("lastStableOffset", Value::Number(entry.last_stable_offset)),
                ],
            ),
        }
    }
}

impl BatchItem {
    /// Appends the part of the line that Kafka's tool prints before it reads the codec.
    ///
    /// A log can have millions of these lines, so they are built without `write!`.
    pub fn write_front(&self, out: &mut String) {
        let header = &self.header;
        decimal::put(out, "baseOffset: ", header.base_offset);
        decimal::put(out, " lastOffset: ", self.last_offset());
        decimal::put(out, " count: ", header.record_count);
        decimal::put(out, " baseSequence: ", header.base_sequence.0);
        decimal::put(out, " lastSequence: ", header.last_sequence().0);
        decimal::put(out, " producerId: ", header.producer_id.0);
        decimal::put(out, " producerEpoch: ", header.producer_epoch.0);
        decimal::put(out, " partitionLeaderEpoch: ", header.leader_epoch.0);
        out.push_str(" isTransactional: ");
        out.push_str(bool_text(header.is_transactional()));
        out.push_str(" isControl: ");
        out.push_str(bool_text(header.is_control()));
        out.push_str(" deleteHorizonMs: ");
        match self.delete_horizon() {
            None => out.push_str(EMPTY_OPTIONAL_LONG),
            Some(horizon) => {
                decimal::put(out, "OptionalLong[", horizon);
                out.push(']');
            }
        }
    }

    fn write_text(&self, out: &mut String) -> std::fmt::Result {
        let header = &self.header;
        self.write_front(out);
        decimal::put(out, " position: ", self.at);
        out.push(' ');
        out.push_str(self.time_label());
        decimal::put(out, ": ", header.max_timestamp.0);
        decimal::put(out, " size: ", header.size.0);
        decimal::put(out, " magic: ", self.magic);
        out.push_str(" compresscodec: ");
        out.push_str(self.codec.name());
        decimal::put(out, " crc: ", header.crc);
        out.push_str(" isvalid: ");
        out.push_str(bool_text(self.is_valid));
        Ok(())
    }

    fn to_json(&self) -> Value {
        let header = &self.header;
        object(
            "batch",
            vec![
                ("baseOffset", Value::Number(header.base_offset)),
                ("lastOffset", Value::Number(self.last_offset())),
                ("count", number(header.record_count)),
                ("baseSequence", number(header.base_sequence.0)),
                ("lastSequence", number(header.last_sequence().0)),
                ("producerId", Value::Number(header.producer_id.0)),
                ("producerEpoch", number(header.producer_epoch.0)),
                ("partitionLeaderEpoch", number(header.leader_epoch.0)),
                ("isTransactional", Value::Bool(header.is_transactional())),
                ("isControl", Value::Bool(header.is_control())),
                ("deleteHorizonMs", or_null(self.delete_horizon())),
                ("position", long(self.at)),
                ("timestampType", text(self.time_label())),
                ("maxTimestamp", Value::Number(header.max_timestamp.0)),
                ("size", long(header.size.0)),
                ("magic", number(self.magic)),
                ("codec", text(self.codec.name())),
                ("crc", number(header.crc)),
                ("isValid", Value::Bool(self.is_valid)),
            ],
        )
    }
}

impl OldBatchItem {
    /// Appends the part of the line that Kafka's tool prints before it reads the record itself.
    pub fn write_front(last_offset: i64, out: &mut String) {
        decimal::put(out, "offset: ", last_offset);
    }

    fn write_text(&self, out: &mut String) -> std::fmt::Result {
        write!(
            out,
            "offset: {} position: {} {}: {} size: {} magic: {} compresscodec: {} crc: {} \
             isvalid: {}",
            self.last_offset,
            self.at,
            self.time_label,
            self.timestamp,
            self.size,
            self.magic,
            self.codec.name(),
            self.crc,
            self.is_valid,
        )
    }

    fn to_json(&self) -> Value {
        object(
            "oldBatch",
            vec![
                ("lastOffset", Value::Number(self.last_offset)),
                ("position", long(self.at)),
                ("timestampType", text(self.time_label)),
                ("maxTimestamp", Value::Number(self.timestamp)),
                ("size", long(self.size)),
                ("magic", number(self.magic)),
                ("codec", text(self.codec.name())),
                ("crc", number(self.crc)),
                ("isValid", Value::Bool(self.is_valid)),
            ],
        )
    }
}

impl RecordItem<'_> {
    fn write_text(&self, out: &mut String) -> std::fmt::Result {
        if !self.skips_metadata {
            write!(
                out,
                "| offset: {} {}: {} keySize: {} valueSize: {}",
                self.offset, self.time_label, self.timestamp, self.key_bytes, self.value_bytes,
            )?;
            self.format.write_text(out)?;
        }
        let Some(contents) = &self.contents else { return Ok(()) };
        let mut separator = if self.skips_metadata { "| " } else { " " };
        if let Some(key) = &contents.key {
            out.write_str(separator)?;
            out.write_str("key: ")?;
            key.write_text(out);
            separator = " ";
        }
        if let Some(value) = &contents.value {
            out.write_str(separator)?;
            out.write_str("payload: ")?;
            value.write_text(out);
        }
        Ok(())
    }

    fn to_json(&self) -> Value {
        let mut fields = Vec::new();
        if !self.skips_metadata {
            fields.extend([
                ("offset", Value::Number(self.offset)),
                ("timestampType", text(self.time_label)),
                ("timestamp", Value::Number(self.timestamp)),
                ("keySize", Value::Number(self.key_bytes)),
                ("valueSize", Value::Number(self.value_bytes)),
            ]);
            self.format.add_json(&mut fields);
        }
        if let Some(contents) = &self.contents {
            let key = contents.key.as_ref().map_or(Value::Null, Decoded::to_json);
            let payload = contents.value.as_ref().map_or(Value::Null, Decoded::to_json);
            fields.push(("key", key));
            fields.push(("payload", payload));
        }
        object("record", fields)
    }
}

impl FormatFields<'_> {
    fn write_text(&self, out: &mut String) -> std::fmt::Result {
        match self {
            FormatFields::New { sequence, header_keys, control } => {
                let keys = header_keys.join(",");
                write!(out, " sequence: {sequence} headerKeys: [{keys}]")?;
                match control {
                    None => Ok(()),
                    Some(Control::Marker { is_commit, coordinator_epoch }) => {
                        let marker = if *is_commit { "COMMIT" } else { "ABORT" };
                        write!(out, " endTxnMarker: {marker} coordinatorEpoch: {coordinator_epoch}")
                    }
                    Some(Control::Kraft { label, data }) => {
                        write!(out, " {label} {}", data.to_json())
                    }
                    Some(Control::Unknown(kind)) => {
                        write!(out, " controlType: UNKNOWN({kind})")
                    }
                }
            }
            FormatFields::Old { is_valid, crc } => write!(out, " isValid: {is_valid} crc: {crc}"),
        }
    }

    fn add_json(&self, fields: &mut Vec<(&'static str, Value)>) {
        match self {
            FormatFields::New { sequence, header_keys, control } => {
                fields.push(("sequence", number(*sequence)));
                let keys = header_keys.iter().map(text).collect();
                fields.push(("headerKeys", Value::List(keys)));
                match control {
                    None => {}
                    Some(Control::Marker { is_commit, coordinator_epoch }) => {
                        fields.push(("marker", text(if *is_commit { "COMMIT" } else { "ABORT" })));
                        fields.push(("coordinatorEpoch", number(*coordinator_epoch)));
                    }
                    Some(Control::Kraft { label, data }) => {
                        fields.push(("control", text(label.trim_end_matches(':'))));
                        fields.push(("data", data.clone()));
                    }
                    Some(Control::Unknown(kind)) => fields.push(("controlType", number(*kind))),
                }
            }
            FormatFields::Old { is_valid, crc } => {
                fields.push(("isValid", Value::Bool(*is_valid)));
                fields.push(("crc", number(*crc)));
            }
        }
    }
}

fn write_producer(entry: &ProducerEntry, out: &mut String) -> std::fmt::Result {
    write!(
        out,
        "producerId: {} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {} \
         lastTimestamp: {}",
        entry.producer_id,
        entry.epoch,
        entry.coordinator_epoch,
        optional_long(entry.transaction.map(Offset::to_wire)),
        entry.timestamp,
    )?;
    let Some(batch) = &entry.batch else { return Ok(()) };
    write!(
        out,
        " firstSequence: {} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
        batch.first_sequence(),
        batch.last_sequence,
        batch.last_offset,
        batch.offset_delta,
        batch.timestamp,
    )
}

fn producer_json(entry: &ProducerEntry) -> Value {
    let mut fields = vec![
        ("producerId", Value::Number(entry.producer_id.0)),
        ("producerEpoch", number(entry.epoch.0)),
        ("coordinatorEpoch", number(entry.coordinator_epoch)),
        ("currentTxnFirstOffset", or_null(entry.transaction.map(Offset::to_wire))),
        ("lastTimestamp", Value::Number(entry.timestamp.0)),
    ];
    if let Some(batch) = &entry.batch {
        fields.extend([
            ("firstSequence", number(batch.first_sequence().0)),
            ("lastSequence", number(batch.last_sequence.0)),
            ("lastOffset", Value::Number(batch.last_offset.to_wire())),
            ("offsetDelta", number(batch.offset_delta)),
            ("timestamp", Value::Number(batch.timestamp.0)),
        ]);
    }
    object("producer", fields)
}

/// Returns the size of a key or value, or -1 for null.
pub fn length(bytes: Option<&[u8]>) -> i64 {
    let Some(bytes) = bytes else { return -1 };
    i64::try_from(bytes.len()).expect("a record's sizes have 31 bits")
}
