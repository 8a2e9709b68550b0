//! Reads the files of `__transaction_state` for a partition that has lost markers. It blocks, and
//! needs no coordinator: that may not be loaded yet, and `repair` has none.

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

/// A longer batch counts as damage.
const BATCH_BYTES_MAX: ByteCount = ByteCount(128 << 20);

/// Answers questions about the partition in `folder` from the data directory `root`.
pub fn of(root: &Path, folder: &Path) -> impl Fn(&[Question]) -> Vec<Decision> + use<> {
    let root = root.to_owned();
    let partition =
        named(folder).map(|it| TopicPartition { topic: it.topic, partition: it.partition });
    move |questions| {
        let mut decisions = vec![Decision::Unknown; questions.len()];
        let Some(partition) = &partition else { return decisions };
        let is_ours =
            |it: PartitionDirectory| it.topic.as_str() == TOPIC && it.state == DirectoryState::Live;
        // Which partition has a producer depends on its transactional id, which is not known here.
        for folder in entries(&root).into_iter().filter(|it| named(it).is_some_and(is_ours)) {
            let mut inquiries =
                Vec::from_iter(questions.iter().map(|it| Inquiry::new(*it, partition)));
            read_folder(&folder, &mut inquiries);
            for (known, inquiry) in decisions.iter_mut().zip(inquiries) {
                if *known == Decision::Unknown {
                    *known = inquiry.decision();
                }
            }
        }
        decisions
    }
}

/// Answers questions about the partition in `folder`, whose parent is the data directory.
pub fn beside(folder: &Path) -> impl Fn(&[Question]) -> Vec<Decision> + use<> {
    of(folder.parent().unwrap_or(folder), folder)
}

fn named(folder: &Path) -> Option<PartitionDirectory> {
    PartitionDirectory::parse(folder.file_name()?.to_str()?).ok()
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let listed = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = listed.map(|it| folder.join(it.file_name())).collect();
    paths.dyn_sort();
    paths
}

fn read_folder(folder: &Path, inquiries: &mut [Inquiry<'_>]) {
    let is_log = |path: &PathBuf| {
        let file = path.file_name().and_then(|it| SegmentFile::parse(it.to_str()?));
        file.is_some_and(|it| (it.kind, it.suffix) == (FileKind::Log, Suffix::None))
    };
    let mut next = Offset(0);
    for path in entries(folder).into_iter().filter(is_log) {
        if read_segment(&path, &mut next, inquiries).is_err() {
            inquiries.iter_mut().for_each(Inquiry::note_gap);
        }
    }
}

/// Reads up to a torn or preallocated end. Fails at damage that hides where the next batch begins.
fn read_segment(path: &Path, next: &mut Offset, inquiries: &mut [Inquiry<'_>]) -> io::Result<()> {
    let mut file = BufReader::new(fs::open(path)?);
    let mut head = [0; HEADER_BYTES];
    loop {
        match file.read_exact(&mut head) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Ok(()) if head == [0; HEADER_BYTES] => return Ok(()),
            read => read?,
        }
        let header = BatchHeader::decode(&head).ok().filter(|it| it.size <= BATCH_BYTES_MAX);
        let header = header.ok_or(io::ErrorKind::InvalidData)?;
        let mut bytes = BytesMut::from(&head[..]);
        bytes.resize(usize_of(header.size.0), 0);
        file.read_exact(&mut bytes[HEADER_BYTES..])?;
        if header.base() != Some(*next) {
            inquiries.iter_mut().for_each(Inquiry::note_gap);
        }
        *next = header.last_offset().map_or(*next, |last| last + 1);
        if take_batch(bytes, inquiries).is_none() {
            inquiries.iter_mut().for_each(Inquiry::note_gap);
        }
    }
}

/// `None` if records of it are damaged or compacted away.
fn take_batch(bytes: BytesMut, inquiries: &mut [Inquiry<'_>]) -> Option<()> {
    let batch = RecordBatch::decode(bytes).ok()?;
    let header = batch.header();
    let payload = codec::decompress(header.codec().ok()?, batch.payload(), BATCH_BYTES_MAX).ok()?;
    for record in RecordsIter::new(header, &payload) {
        let record = record.ok()?;
        if let Some(transaction) = Record::decode(record.key, record.value).ok()?.transaction {
            inquiries.iter_mut().for_each(|it| it.take(&transaction));
        }
    }
    (header.record_count.checked_sub(1) == Some(header.last_offset_delta)).then_some(())
}
