//! Finds the passwords and keys in a backup's metadata. The log keeps a value that was changed or
//! unset until its segment is deleted, so every record counts, and not only the current settings.

use std::collections::BTreeSet;
use std::path::Path;

use super::comparison;
use crate::broker::files::founding;
use crate::broker::files::log_files::{LogFiles, SegmentReader};
use crate::config::is_secret;
use crate::disk::log_file::{LogFile, read_whole};
use crate::format::codec;
use crate::format::kraft::MetadataRecord;
use crate::format::kraft_snapshot::Snapshot;
use crate::format::record::RecordsIter;
use crate::format::root_files::BOOTSTRAP;
use crate::units::ByteCount;

/// No controller writes a batch that expands to more.
const PAYLOAD_BYTES_MAX: ByteCount = ByteCount(64 << 20);

/// The names of the secret settings that have a value in a file of the backup. Damage is reported
/// by the copy, so a file is read here only as far as it is sound.
pub fn names_in(root: &Path) -> BTreeSet<String> {
    let files = LogFiles::list(&root.join(comparison::metadata_name())).unwrap_or_default();
    let mut names = BTreeSet::new();
    let at_root = [BOOTSTRAP, founding::FILE_NAME].map(|name| root.join(name));
    for path in files.snapshots.iter().map(|(_, path)| path).chain(&at_root) {
        if let Ok(Ok(snapshot)) = read_whole(path).map(|bytes| Snapshot::decode(&bytes)) {
            names.extend(snapshot.values.iter().filter_map(|value| secret_name(value)));
        }
    }
    for log in files.segments.iter().filter_map(|(_, path)| LogFile::open(path).ok()) {
        add_of_segment(log, &mut names);
    }
    names
}

fn add_of_segment(log: LogFile, names: &mut BTreeSet<String>) {
    let mut reader = SegmentReader::new(log, ByteCount(u64::MAX));
    while let Ok(Some(batch)) = reader.next_batch() {
        let header = batch.header();
        if !header.is_control()
            && let Ok(codec) = header.codec()
            && let Ok(payload) = codec::decompress(codec, batch.payload(), PAYLOAD_BYTES_MAX)
        {
            let records = RecordsIter::new(header, &payload).map_while(Result::ok);
            names.extend(records.filter_map(|record| secret_name(record.value?)));
        }
    }
}

fn secret_name(record: &[u8]) -> Option<String> {
    match MetadataRecord::decode_in_cluster(record) {
        Ok(MetadataRecord::Config { name, value: Some(value), .. })
            if is_secret(&name) && !value.is_empty() =>
        {
            Some(name)
        }
        _ => None,
    }
}
