//! Renders the response to a successful write, with the records' partitions and offsets.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;

use super::invalid::{LISTED_BYTES_MAX, Listed, Tally};
use super::send::Stored;
use super::v3::{self, FieldSummary, Summary};
use crate::format::names::TopicName;
use crate::ingest::expiry::KEPT;
use crate::query::time::utc;

/// The most entries in a response to Fluent Bit, which keeps the body below 3,000 bytes. Fluent Bit
/// resends its records if a response exceeds 4,096 bytes, headers included.
const SHORT_ENTRIES_MAX: usize = 32;
/// The most entries in a response to Fluent Bit that also lists the causes of invalid records.
const SHORT_ENTRIES_WITH_CAUSES_MAX: usize = 6;
/// An upper bound for the fields about invalid records, with the longest topic name.
const TALLY_BYTES_MAX: usize = 384 + LISTED_BYTES_MAX;
/// The v2 entry of an invalid record. In Confluent's API, code 1 means that a retry cannot help.
const V2_INVALID: &str =
    r#"{"partition":null,"offset":null,"error_code":1,"error":"invalid record"}"#;
/// An upper bound for an entry of a plain or v2 response, which has 85 bytes at most.
const ENTRY_BYTES_MAX: usize = 88;
/// An upper bound for an entry of a v3 response, without the cluster id and the topic name.
const V3_ENTRY_BYTES_MAX: usize = 320;
/// An upper bound for the JSON around the entries, with the longest topic name.
const FRAME_BYTES_MAX: usize = 320 + EXPIRED.len() + KEPT.len() + V2_AS_JSON.len();

/// The warning for records that are stored although retention may delete them, because they are
/// few or the request insists.
pub const EXPIRED: &str = "some records are older than the topic's retention.ms and may be deleted \
                           within minutes; to keep them, set retention.ms=-1 on the topic";

/// The warning for a body in Confluent's v2 form that was sent as plain JSON.
pub const V2_AS_JSON: &str = "the whole body was stored as one record; to store each element of \
                              records, send Content-Type application/vnd.kafka.json.v2+json, or \
                              add ?format=json to silence this warning";

/// The format of the response, with the data that it needs about each record. In the lists, `None`
/// stands for an invalid record.
pub enum Form {
    /// An entry for each partition. For CSV, the text says how the body was read.
    Plain(Option<String>),
    /// An entry for each record. The list has each record's partition.
    V2(Vec<Option<i32>>),
    /// An object for each record.
    V3(Vec<Option<Summary>>),
}

/// All data of a write's response except the offsets.
pub struct WriteSummary {
    pub form: Form,
    pub topic: String,
    pub cluster_id: String,
    /// Whether the number of entries is limited, because the client is Fluent Bit.
    pub is_short: bool,
    /// A warning, which in v3 goes with the first stored record. It needs no JSON escapes.
    pub warning: Option<&'static str>,
    /// The invalid records, if the request tolerates them.
    pub invalid: Option<Tally>,
    pub dead_letter_topic: Option<TopicName>,
}

impl WriteSummary {
    pub fn content_type(&self) -> &'static str {
        match self.form {
            Form::Plain(_) | Form::V3(_) => "application/json",
            Form::V2(_) => "application/vnd.kafka.v2+json",
        }
    }

    /// An upper bound for the size of the response to a write of `batches` batches.
    pub fn bytes_max(&self, batches: usize) -> usize {
        let entries_bytes = match &self.form {
            Form::V3(records) => {
                let names_bytes = self.topic.len() + self.cluster_id.len();
                records.len() * (V3_ENTRY_BYTES_MAX + names_bytes)
            }
            _ if self.is_short => SHORT_ENTRIES_MAX * ENTRY_BYTES_MAX,
            Form::Plain(_) => batches * ENTRY_BYTES_MAX,
            Form::V2(records) => records.len() * ENTRY_BYTES_MAX,
        };
        let tally_bytes = if self.invalid.is_some() { TALLY_BYTES_MAX } else { 0 };
        FRAME_BYTES_MAX + self.read_as_field().len() + tally_bytes + entries_bytes
    }

    /// Renders the response body. A topic name needs no JSON escapes.
    pub fn render(&self, stored: &[Stored]) -> String {
        let mut out = String::with_capacity(self.bytes_max(stored.len()));
        let entries_max = self.entries_max();
        let total_records = count_records(stored);
        let mut offsets = Offsets::new(stored);
        let written = match &self.form {
            Form::Plain(_) => self.write_plain(&mut out, total_records, &offsets, entries_max),
            Form::V2(partitions) if partitions.len() <= entries_max => {
                let entries = partitions
                    .iter()
                    .map(|partition| partition.map(|partition| offsets.take(partition)));
                self.write_v2(&mut out, total_records, entries)
            }
            // There are too many records to list, so each partition gets one entry.
            Form::V2(_) => {
                let first_batches = offsets.by_partition.values().map(|batches| Some(batches[0]));
                self.write_v2(&mut out, total_records, first_batches.take(entries_max))
            }
            Form::V3(records) => self.write_v3(&mut out, records, offsets),
        };
        written.expect("a string takes any text");
        out
    }

    /// The most entries in a plain or v2 response.
    fn entries_max(&self) -> usize {
        if !self.is_short {
            usize::MAX
        } else if self.causes().is_empty() {
            SHORT_ENTRIES_MAX
        } else {
            SHORT_ENTRIES_WITH_CAUSES_MAX
        }
    }

    fn write_plain(
        &self,
        out: &mut String,
        total_records: i64,
        offsets: &Offsets,
        entries_max: usize,
    ) -> std::fmt::Result {
        write!(out, r#"{{"topic":"{}","records":{total_records},"offsets":["#, self.topic)?;
        let partitions = offsets.by_partition.iter().take(entries_max);
        for (index, (partition, batches)) in partitions.enumerate() {
            if 0 < index {
                out.push(',');
            }
            let offset = batches[0].base_offset;
            let records = count_records(batches);
            write!(out, r#"{{"partition":{partition},"offset":{offset},"records":{records}}}"#)?;
        }
        write!(out, "]{}", self.read_as_field())?;

        self.write_tally(out)?;
        write_warning(out, self.warning)?;
        writeln!(out, "}}")
    }

    fn write_v2(
        &self,
        out: &mut String,
        records: i64,
        entries: impl Iterator<Item = Option<Stored>>,
    ) -> std::fmt::Result {
        out.push_str(r#"{"offsets":["#);
        for (index, entry) in entries.enumerate() {
            if 0 < index {
                out.push(',');
            }
            let Some(Stored { partition, base_offset, .. }) = entry else {
                out.push_str(V2_INVALID);
                continue;
            };
            write!(out, r#"{{"partition":{partition},"offset":{base_offset},"#)?;
            out.push_str(r#""error_code":null,"error":null}"#);
        }
        out.push_str(r#"],"key_schema_id":null,"value_schema_id":null"#);
        if self.invalid.is_some() {
            write!(out, r#","records":{records}"#)?;
        }
        self.write_tally(out)?;
        write_warning(out, self.warning)?;
        out.write_char('}')
    }

    /// The field `read_as`, or nothing if the body is not CSV.
    fn read_as_field(&self) -> String {
        let Form::Plain(Some(reading)) = &self.form else { return String::new() };
        format!(r#","read_as":{}"#, serde_json::Value::from(reading.as_str()))
    }

    fn causes(&self) -> &[Listed] {
        self.invalid.as_ref().map(|tally| tally.listed.as_slice()).unwrap_or_default()
    }

    /// Appends the fields about invalid records, if the request tolerates such records.
    fn write_tally(&self, out: &mut String) -> std::fmt::Result {
        let Some(tally) = &self.invalid else { return Ok(()) };
        write!(out, r#","invalid":{}"#, tally.count)?;
        if let Some(topic) = &self.dead_letter_topic {
            write!(out, r#","dead_letter_topic":"{topic}""#)?;
        }
        let errors = serde_json::to_string(&tally.listed).expect("it is plain data");
        write!(out, r#","errors":{errors}"#)
    }

    fn write_v3(
        &self,
        out: &mut String,
        records: &[Option<Summary>],
        mut offsets: Offsets,
    ) -> std::fmt::Result {
        let cluster = serde_json::Value::from(self.cluster_id.as_str()).to_string();
        let mut causes =
            self.causes().iter().map(|entry| format!("line {}: {}", entry.line, entry.cause));
        let mut warning = self.warning;
        for record in records {
            let Some(record) = record else {
                let message = causes.next().unwrap_or_else(|| "invalid record".to_owned());
                let error = serde_json::json!({ "error_code": 400, "message": message });
                write!(out, "{error}\r\n")?;
                continue;
            };
            let Stored { partition, base_offset, log_append_time, .. } =
                offsets.take(record.partition);
            let time = utc(if log_append_time < 0 { record.timestamp.0 } else { log_append_time });
            write!(out, r#"{{"error_code":200,"cluster_id":{cluster},"#)?;
            write!(out, r#""topic_name":"{}","partition_id":{partition},"#, self.topic)?;
            write!(out, r#""offset":{base_offset},"timestamp":"{time}""#)?;
            write_v3_field(out, "key", record.key)?;
            write_v3_field(out, "value", record.value)?;
            write_warning(out, warning.take())?;
            out.push_str("}\r\n");
        }
        Ok(())
    }
}

fn write_warning(out: &mut String, warning: Option<&str>) -> std::fmt::Result {
    let Some(warning) = warning else { return Ok(()) };
    write!(out, r#","warning":"{warning}""#)
}

fn write_v3_field(out: &mut String, name: &str, field: Option<FieldSummary>) -> std::fmt::Result {
    let Some(FieldSummary { encoding, size }) = field else { return Ok(()) };
    write!(out, r#","{name}":{{"type":"{}","size":{size}}}"#, v3::type_name(encoding))
}

fn count_records<'a>(batches: impl IntoIterator<Item = &'a Stored>) -> i64 {
    batches.into_iter().map(|batch| i64::from(batch.records)).sum()
}

/// The stored batches of each partition. Other producers' batches may lie between them in the log.
struct Offsets {
    by_partition: BTreeMap<i32, VecDeque<Stored>>,
}

impl Offsets {
    fn new(stored: &[Stored]) -> Offsets {
        let mut by_partition: BTreeMap<i32, VecDeque<Stored>> = BTreeMap::new();
        for batch in stored {
            by_partition.entry(batch.partition).or_default().push_back(*batch);
        }
        Offsets { by_partition }
    }

    /// Consumes the partition's next record. Returns the rest of its batch from that record on, so
    /// `base_offset` is the record's offset.
    fn take(&mut self, partition: i32) -> Stored {
        let batches = self.by_partition.get_mut(&partition).expect("every record is in a batch");
        let first_batch = &mut batches[0];
        let rest_of_batch = *first_batch;
        first_batch.base_offset += 1;
        first_batch.records -= 1;
        if first_batch.records == 0 {
            batches.pop_front();
        }
        rest_of_batch
    }
}
