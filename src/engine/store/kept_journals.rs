//! Finds out from damaged journals which offsets were given out.
//!
//! A replay that cannot write all entries keeps the journal as `shard-N.journal.damaged-K`. The
//! entries that it has left out were acknowledged, so the logs must not give their offsets again.
//! Such a journal counts until the directory's loss report names it. A crash during an opening
//! therefore forgets nothing.

use std::collections::BTreeMap;
use std::path::Path;

use super::Error;
use crate::disk::{Listed, fs};
use crate::format::journal::{self, BLOCK_BYTES, Entry, PartitionName, Record, Superblock};
use crate::format::stored;
use crate::log::JournalReplay;
use crate::shard::directory::LossReport;
use crate::units::{Offset, usize_of};

/// The kept journals whose losses are not reported yet.
pub(super) struct KeptJournals {
    report: LossReport,
    names: Vec<String>,
    ends: BTreeMap<PartitionName, Offset>,
}

impl KeptJournals {
    /// Reads the journals among the entries of the directory `root`.
    pub fn read(
        root: &Path,
        listing: &[Listed],
        replay: &JournalReplay,
    ) -> Result<KeptJournals, Error> {
        let report = LossReport::load(root);
        let mut names = Vec::new();
        let mut ends = BTreeMap::new();
        for entry in listing.iter().filter(|entry| is_kept_journal(entry)) {
            let name = Some(&entry.name);
            let is_reported = report.losses().any(|loss| loss.kept_in.as_ref() == name);
            // A name is used again if somebody has removed the earlier journal.
            let is_new = replay.journals.iter().any(|journal| journal.kept.as_ref() == name);
            if is_reported && !is_new {
                continue;
            }
            let path = root.join(&entry.name);
            let mut bytes = fs::read(&path).map_err(|error| Error::from_file(&path, &error))?;
            Superblock::correct(&mut bytes);
            let Ok(superblock) = Superblock::newest(&bytes) else { continue };
            for (partition, end) in ends_in(&bytes, superblock) {
                let furthest = ends.entry(partition).or_insert(end);
                *furthest = end.max(*furthest);
            }
            names.push(entry.name.clone());
        }
        Ok(KeptJournals { report, names, ends })
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// The offset after the last batch that the journals have of a log.
    pub fn end_of(&self, name: PartitionName) -> Option<Offset> {
        self.ends.get(&name).copied()
    }

    /// Adds the journals to the loss report, once every log has skipped its lost offsets.
    pub fn report(mut self) {
        self.report.add_journals(self.names);
    }
}

fn is_kept_journal(entry: &Listed) -> bool {
    let Some((original_name, _)) = entry.name.split_once(".damaged-") else { return false };
    entry.is_file && journal::shard_of(original_name).is_some()
}

/// Returns where each partition ended according to the intact records of a journal.
fn ends_in(bytes: &[u8], superblock: Superblock) -> BTreeMap<PartitionName, Offset> {
    let mut records = BTreeMap::new();
    for at in (0..bytes.len()).step_by(BLOCK_BYTES) {
        if let Some(record) = Record::parse(&bytes[at..], superblock.generation) {
            records.insert(record.header.sequence, record);
        }
    }

    let mut ends = BTreeMap::new();
    for entry in records.values().flat_map(Record::entries) {
        match entry {
            Entry::Data(data) => {
                ends.insert(data.name, end_of_batches(data.bytes).unwrap_or(data.first));
            }
            Entry::Abort(abort) => {
                ends.entry(abort.name).and_modify(|end| *end = abort.from.min(*end));
            }
        }
    }
    ends
}

fn end_of_batches(mut batches: &[u8]) -> Option<Offset> {
    let mut end = None;
    while let Ok(header) = stored::header(batches) {
        end = Some(Offset(header.last_offset()?.0 + 1));
        batches = batches.get(usize_of(header.size.0)..).unwrap_or_default();
    }
    end
}
