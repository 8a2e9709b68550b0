//! Finds out how transactions have ended, for a partition that has lost their markers.
//!
//! This module reads the files of `__transaction_state` directly, and blocks while it does. It
//! needs no transaction coordinator, which may not be loaded yet, and which `repair` does not have.

use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::BytesMut;

use crate::disk::fs;
use crate::format::batch::{BatchHeader, HEADER_BYTES, RecordBatch};
use crate::format::codec;
use crate::format::names::{
    DirectoryState, FileKind, PartitionDirectory, SegmentFile, Suffix, TopicPartition,
};
use crate::format::record::RecordsIter;
use crate::format::transaction_records::Record;
use crate::log::recovery::{Decision, Inquiry, Question};
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, usize_of};

const TOPIC: &str = "__transaction_state";

/// The size limit of a batch. A longer batch counts as damage.
const BATCH_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// Returns a function that looks up transactions of the partition in `folder`, and gives one
/// decision for each question. It reads the coordinators' logs in the data directory `root`.
pub fn of(root: &Path, folder: &Path) -> impl Fn(&[Question]) -> Vec<Decision> + use<> {
    let root = root.to_owned();
    let partition = parse_folder_name(folder)
        .map(|name| TopicPartition { topic: name.topic, partition: name.partition });
    move |questions| match &partition {
        Some(partition) => find_decisions(&root, partition, questions),
        None => vec![Decision::Unknown; questions.len()],
    }
}

/// Like [`of`], with the parent of `folder` as the data directory.
pub fn beside(folder: &Path) -> impl Fn(&[Question]) -> Vec<Decision> + use<> {
    of(folder.parent().unwrap_or(folder), folder)
}

/// Reads every partition of `__transaction_state`. The transactional id decides which of them has a
/// producer's transactions, and that id is not known here.
fn find_decisions(
    root: &Path,
    partition: &TopicPartition,
    questions: &[Question],
) -> Vec<Decision> {
    let mut decisions = vec![Decision::Unknown; questions.len()];
    for folder in sorted_entries(root) {
        if !is_transaction_state(&folder) {
            continue;
        }
        let mut inquiries: Vec<_> =
            questions.iter().map(|&question| Inquiry::new(question, partition)).collect();
        read_folder(&folder, &mut inquiries);

        for (decision, inquiry) in decisions.iter_mut().zip(inquiries) {
            if *decision == Decision::Unknown {
                *decision = inquiry.decision();
            }
        }
    }
    decisions
}

fn parse_folder_name(folder: &Path) -> Option<PartitionDirectory> {
    let name = folder.file_name()?.to_str()?;
    PartitionDirectory::parse(name).ok()
}

/// Whether the folder holds a live partition of `__transaction_state`.
fn is_transaction_state(folder: &Path) -> bool {
    let Some(name) = parse_folder_name(folder) else { return false };
    name.topic.as_str() == TOPIC && name.state == DirectoryState::Live
}

/// Whether the path is that of a segment's `.log` file, without a further suffix.
fn is_log_file(path: &Path) -> bool {
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else { return false };
    let Some(file) = SegmentFile::parse(name) else { return false };
    file.kind == FileKind::Log && file.suffix == Suffix::None
}

/// The paths of a folder's entries. Entries that can't be read are left out.
fn sorted_entries(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    let mut paths: Vec<PathBuf> =
        entries.flatten().map(|entry| folder.join(entry.file_name())).collect();
    paths.dyn_sort();
    paths
}

/// Passes all transaction records of one coordinator's log to the inquiries, oldest first.
fn read_folder(folder: &Path, inquiries: &mut [Inquiry<'_>]) {
    let mut next_offset = Offset(0);
    for path in sorted_entries(folder) {
        if !is_log_file(&path) {
            continue;
        }
        if read_segment(&path, &mut next_offset, inquiries).is_err() {
            note_gap(inquiries);
        }
    }
}

/// Reads a segment up to its end, which may be preallocated or a torn header. Fails at damage that
/// hides where the next batch begins. `next_offset` is the base offset expected of the next batch.
fn read_segment(
    path: &Path,
    next_offset: &mut Offset,
    inquiries: &mut [Inquiry<'_>],
) -> io::Result<()> {
    let mut file = BufReader::new(fs::open(path)?);
    let mut header_bytes = [0; HEADER_BYTES];
    loop {
        match file.read_exact(&mut header_bytes) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        }
        let is_preallocated = header_bytes == [0; HEADER_BYTES];
        if is_preallocated {
            return Ok(());
        }
        let header = match BatchHeader::decode(&header_bytes) {
            Ok(header) if header.size <= BATCH_BYTES_MAX => header,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };

        let mut batch_bytes = BytesMut::from(&header_bytes[..]);
        batch_bytes.resize(usize_of(header.size.0), 0);
        file.read_exact(&mut batch_bytes[HEADER_BYTES..])?;

        if header.base() != Some(*next_offset) {
            note_gap(inquiries);
        }
        if let Some(last_offset) = header.last_offset() {
            *next_offset = last_offset + 1;
        }
        if read_batch(batch_bytes, inquiries).is_none() {
            note_gap(inquiries);
        }
    }
}

/// Passes a batch's transaction records to the inquiries. Returns `None` if some of the records are
/// damaged or were removed by compaction.
fn read_batch(bytes: BytesMut, inquiries: &mut [Inquiry<'_>]) -> Option<()> {
    let batch = RecordBatch::decode(bytes).ok()?;
    let header = batch.header();
    let compression = header.codec().ok()?;
    let payload = codec::decompress(compression, batch.payload(), BATCH_BYTES_MAX).ok()?;

    for record in RecordsIter::new(header, &payload) {
        let record = record.ok()?;
        let decoded = Record::decode(record.key, record.value).ok()?;
        if let Some(transaction) = decoded.transaction {
            for inquiry in inquiries.iter_mut() {
                inquiry.take(&transaction);
            }
        }
    }

    let has_every_offset = header.record_count.checked_sub(1) == Some(header.last_offset_delta);
    has_every_offset.then_some(())
}

/// Tells the inquiries that records are missing at this point of the log.
fn note_gap(inquiries: &mut [Inquiry<'_>]) {
    for inquiry in inquiries {
        inquiry.note_gap();
    }
}
