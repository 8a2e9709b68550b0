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

/// The limit for decompressing a batch. No controller writes a larger one.
const PAYLOAD_BYTES_MAX: ByteCount = ByteCount(64 << 20);

/// The names of the secret settings that have a value in a file of the backup. A file is read only
/// up to its first damage, which the copy has reported already.
pub fn names_in(root: &Path) -> BTreeSet<String> {
    let files = LogFiles::list(&root.join(comparison::metadata_folder_name())).unwrap_or_default();
    let mut names = BTreeSet::new();

    let root_snapshots = [BOOTSTRAP, founding::FILE_NAME].map(|name| root.join(name));
    let log_snapshots = files.snapshots.iter().map(|(_, path)| path);
    for path in log_snapshots.chain(&root_snapshots) {
        let Ok(bytes) = read_whole(path) else { continue };
        let Ok(snapshot) = Snapshot::decode(&bytes) else { continue };
        names.extend(snapshot.values.iter().filter_map(|value| secret_name(value)));
    }

    for (_, path) in &files.segments {
        if let Ok(segment) = LogFile::open(path) {
            add_names_in_segment(segment, &mut names);
        }
    }
    names
}

fn add_names_in_segment(segment: LogFile, names: &mut BTreeSet<String>) {
    let mut reader = SegmentReader::new(segment, ByteCount(u64::MAX));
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

/// The name of the secret setting that a metadata record gives a value, if the record does so.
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
