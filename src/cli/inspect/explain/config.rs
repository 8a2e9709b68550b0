//! Reads a topic's configs from the metadata log beside a partition's folder. In a *store*, which
//! is a directory that a program uses through the library, each log has a config file instead.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::broker::files::store;
use crate::disk::log_file::{LogFile, LogFileError};
use crate::format::compact::Reader;
use crate::format::kraft_snapshot::Snapshot;
use crate::format::names::{CLUSTER_METADATA, PartitionDirectory};
use crate::format::record::RecordsIter;
use crate::format::schema::{METADATA, Value};
use crate::format::varint;
use crate::inspect::dump;
use crate::sorting::DynSort;

// The types of the metadata records that matter here.
const TOPIC_RECORD: u32 = 2;
const CONFIG_RECORD: u32 = 4;
const REMOVE_TOPIC_RECORD: u32 = 9;

/// The `resourceType` in a record with a topic's config.
const TOPIC_RESOURCE: i64 = 2;

/// Returns the configs of the topic to which a partition's folder belongs. Returns `None` if there
/// is no metadata beside the folder, or if the metadata can't be read.
pub fn of_topic(folder: &Path) -> Option<BTreeMap<String, String>> {
    let folder = std::path::absolute(folder).ok()?;
    let root = folder.parent()?;
    let topic = PartitionDirectory::parse(folder.file_name()?.to_str()?).ok()?.topic;
    if store::is_store(root) {
        let log_config = store::config_in(&folder).ok()?;
        return Some(store::topic_configs(log_config.as_ref()));
    }

    let metadata_log = root.join(format!("{CLUSTER_METADATA}-0"));
    let mut replay = ConfigReplay { topic: topic.as_str().to_owned(), ..ConfigReplay::default() };
    for file in files_to_replay(&metadata_log)? {
        replay.apply_file(&file).ok()?;
    }
    Some(replay.configs)
}

/// Lists the newest undamaged snapshot, followed by all segments. Only the segments after the
/// snapshot are needed, but replaying the older ones does no harm.
fn files_to_replay(metadata_log: &Path) -> Option<Vec<PathBuf>> {
    let entries = fs::read_dir(metadata_log).ok()?;
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.dyn_sort();

    let snapshot = paths.iter().rfind(|path| is_sound_snapshot(path)).cloned();
    let segments = paths.into_iter().filter(|path| has_extension(path, "log"));
    Some(snapshot.into_iter().chain(segments).collect())
}

fn is_sound_snapshot(path: &Path) -> bool {
    has_extension(path, "checkpoint")
        && fs::read(path).is_ok_and(|bytes| Snapshot::decode(&bytes).is_ok())
}

fn has_extension(path: &Path, expected: &str) -> bool {
    path.extension().is_some_and(|extension| extension == expected)
}

/// Follows the configs of one topic through the metadata records.
#[derive(Default)]
struct ConfigReplay {
    topic: String,
    /// The id of the topic that has the name now.
    topic_id: Option<Value>,
    configs: BTreeMap<String, String>,
}

impl ConfigReplay {
    fn apply_file(&mut self, file: &Path) -> Result<(), LogFileError> {
        let mut log = LogFile::open(file)?;
        let mut at = 0;
        while let Some(frame) = log.batch(at, log.length())? {
            at = frame.end();
            let (header, has_valid_crc) = log.header(frame)?;
            if !has_valid_crc || header.is_control() {
                continue;
            }
            let Ok(codec) = header.codec() else { continue };

            let payload = dump::payload(&mut log, frame, codec)?;
            for record in RecordsIter::new(&header, &payload).map_while(Result::ok) {
                if let Some((kind, fields)) = decode_record(record.value.unwrap_or_default()) {
                    self.apply_record(kind, &fields);
                }
            }
        }
        Ok(())
    }

    fn apply_record(&mut self, kind: u32, fields: &Value) {
        match kind {
            TOPIC_RECORD if self.is_topic_name(fields.get("name")) => {
                self.topic_id = fields.get("topicId").cloned();
            }
            REMOVE_TOPIC_RECORD if self.is_topic_id(fields.get("topicId")) => self.configs.clear(),
            CONFIG_RECORD => self.apply_config(fields),
            _ => {}
        }
    }

    fn apply_config(&mut self, fields: &Value) {
        let is_topic_config = fields.get("resourceType") == Some(&Value::Number(TOPIC_RESOURCE));
        if !is_topic_config || !self.is_topic_name(fields.get("resourceName")) {
            return;
        }
        let Some(Value::Text(name)) = fields.get("name") else { return };
        if let Some(Value::Text(value)) = fields.get("value") {
            self.configs.insert(name.clone(), value.clone());
        } else {
            self.configs.remove(name);
        }
    }

    fn is_topic_name(&self, field: Option<&Value>) -> bool {
        matches!(field, Some(Value::Text(name)) if *name == self.topic)
    }

    fn is_topic_id(&self, field: Option<&Value>) -> bool {
        self.topic_id.is_some() && self.topic_id.as_ref() == field
    }
}

/// Returns the type and the fields of a metadata record. Returns `None` if the record is malformed,
/// or has a type that does not affect configs.
fn decode_record(mut bytes: &[u8]) -> Option<(u32, Value)> {
    let frame_version = varint::take_u32(&mut bytes).ok()?;
    if frame_version != 1 {
        return None;
    }
    let kind = varint::take_u32(&mut bytes).ok()?;
    let version = varint::take_u32(&mut bytes).ok()?;
    if ![CONFIG_RECORD, TOPIC_RECORD, REMOVE_TOPIC_RECORD].contains(&kind) {
        return None;
    }

    let version = i16::try_from(version).ok()?;
    let schema = METADATA.values.get(&i16::try_from(kind).ok()?)?;
    let fields = schema.decode_front(version, &mut Reader::new(bytes)).ok()?;
    Some((kind, fields))
}
