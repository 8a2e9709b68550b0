//! The floor's journal, and the order in which its partitions are written out.
//!
//! ```text
//! journal record: { partition u32 | batch } | END u32 | CRC u32 | padding to a block
//! ```

use std::collections::VecDeque;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::{io, mem};

use uringlog::disk::{Aligned, BLOCK_BYTES};

use super::Options;
use super::blocks::{Blocks, open_direct};
use super::partition::Partition;
use super::protocol::Batch;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::{u64_of, usize_of};
use crate::sys::{Finished, Op, Ring};

/// The tag of a journal write. A write-out has the number of its partition.
pub const JOURNAL_TAG: u64 = u64::MAX;

const END: u32 = u32::MAX;
const WRITE_OUT_BYTES_MAX: u64 = 512 << 10;
/// More write-outs in flight would delay the journal's writes on the device.
const WRITE_OUTS_MAX: usize = 5;

pub struct Store {
    journal: File,
    journal_bytes: u64,
    journal_at: u64,
    record: Blocks,
    /// The other record's buffer, unless that record is in flight.
    spare_record: Option<Blocks>,
    partitions: Vec<Partition>,
    /// A partition is queued for a write-out when it has so many unwritten bytes.
    write_out_bytes: u64,
    queue: VecDeque<usize>,
    /// One buffer for each write-out that may still begin.
    spare_caches: Vec<Blocks>,
    unsynced_bytes: u64,
}

impl Store {
    pub fn create(options: &Options) -> Result<Store, ExperimentError> {
        let folder = options.dir.as_path();
        let journal_bytes = options.journal_bytes;
        fs::create_dir_all(folder).doing_to("make the folder", folder)?;
        let path = folder.join("journal");
        File::create_new(&path).doing_to("create", &path)?;
        let journal = open_direct(&path, libc::O_DSYNC)?;
        // Overwriting allocated blocks needs no sync of the file system's metadata.
        let mut zeros = Aligned::new(usize_of(journal_bytes));
        journal.write_all_at(zeros.memory_mut(), 0).doing_to("write", &path)?;
        // The partitions that are not queued hold under half the journal, so every wait ends.
        let write_out_bytes = (journal_bytes / 8 * 3 / options.partitions).min(WRITE_OUT_BYTES_MAX);
        let buffer = || Blocks::new(2 * usize_of(write_out_bytes) + BLOCK_BYTES);
        let create = |number: u64| Partition::create(&folder.join(number.to_string()), buffer());
        Ok(Store {
            journal,
            journal_bytes,
            journal_at: 0,
            record: buffer(),
            spare_record: Some(buffer()),
            partitions: (0..options.partitions)
                .map(create)
                .collect::<Result<_, ExperimentError>>()?,
            write_out_bytes,
            queue: VecDeque::new(),
            spare_caches: (0..WRITE_OUTS_MAX).map(|_| buffer()).collect(),
            unsynced_bytes: 0,
        })
    }

    /// Returns the batch's base offset, or `None` if there is no such partition.
    pub fn append(&mut self, number: u32, batch: &Batch<'_>) -> Option<u64> {
        let at = usize_of(u64::from(number));
        let partition = self.partitions.get_mut(at)?;
        let base_offset = partition.append(batch);
        if self.write_out_bytes <= partition.unwritten_bytes && !partition.is_queued {
            partition.is_queued = true;
            self.queue.push_back(at);
        }
        self.record.push(&number.to_be_bytes());
        batch.copy_to(&mut self.record, base_offset);
        self.unsynced_bytes += u64_of(batch.bytes.len());
        Some(base_offset)
    }

    /// The unsynced bytes stand in for the distance to the oldest record that is still needed.
    /// That is close for loads that write to all partitions evenly.
    pub fn can_commit(&self) -> bool {
        let has_space = self.unsynced_bytes <= self.journal_bytes / 2;
        has_space && 0 < self.record.filled && self.spare_record.is_some()
    }

    /// Begins the durable write of all batches since the last commit.
    pub fn commit(&mut self, ring: &mut Ring) -> io::Result<()> {
        let spare = self.spare_record.take().expect("no record is in flight");
        let mut record = mem::replace(&mut self.record, spare);
        record.push(&END.to_be_bytes());
        let crc = crc32c::crc32c(record.bytes());
        record.push(&crc.to_be_bytes());
        record.memory.set_length(record.filled.next_multiple_of(BLOCK_BYTES));
        let length = u64_of(record.memory.length());
        let at = if self.journal_at + length <= self.journal_bytes { self.journal_at } else { 0 };
        self.journal_at = at + length;
        let file = self.journal.as_raw_fd();
        ring.push(JOURNAL_TAG, vec![Op::WriteBlocks { file, buffer: record.memory, at }])
    }

    pub fn complete_commit(&mut self, chain: Finished) -> Result<(), ExperimentError> {
        self.spare_record = Some(Blocks::reclaim(chain)?);
        Ok(())
    }

    /// Queues every partition that has unwritten bytes.
    pub fn queue_all(&mut self) {
        for (at, partition) in self.partitions.iter_mut().enumerate() {
            if 0 < partition.unwritten_bytes && !partition.is_queued {
                partition.is_queued = true;
                self.queue.push_back(at);
            }
        }
    }

    /// Begins write-outs in the order of the queue.
    pub fn write_out(&mut self, ring: &mut Ring) -> io::Result<()> {
        while let Some(&at) = self.queue.front()
            && self.partitions[at].syncing_bytes == 0
            && let Some(spare) = self.spare_caches.pop()
        {
            self.queue.pop_front();
            self.partitions[at].is_queued = false;
            ring.push(u64_of(at), self.partitions[at].write_out(spare))?;
        }
        Ok(())
    }

    pub fn complete_write_out(&mut self, chain: Finished) -> Result<(), ExperimentError> {
        self.unsynced_bytes -= mem::take(&mut self.partitions[usize_of(chain.tag)].syncing_bytes);
        self.spare_caches.push(Blocks::reclaim(chain)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(ring: &mut Ring) -> Finished {
        let mut finished = Vec::new();
        while finished.is_empty() {
            ring.submit_and_wait(1).expect("a completion");
            ring.reap(&mut finished);
        }
        finished.remove(0)
    }

    #[test]
    fn a_commit_waits_for_space_and_the_files_get_every_batch() {
        if crate::refusal::lacks_io_uring() {
            return;
        }
        let folder = tempfile::tempdir().expect("a folder");
        let read = |name: &str| fs::read(folder.path().join(name)).expect("a file");
        let options = Options { dir: folder.path().into(), partitions: 2, journal_bytes: 8192 };
        let mut store = Store::create(&options).expect("its files");
        let mut ring = Ring::new(8).expect("a ring");
        let mut expected = Vec::<u8>::new();
        for (base_offset, length) in [(0_u64, 100), (2, 5000), (4, 7000)] {
            let mut bytes = vec![7_u8; length];
            let batch = Batch { bytes: &bytes, records: 2, max_timestamp: 1 };
            assert_eq!(store.append(2, &batch), None);
            assert_eq!(store.append(1, &batch), Some(base_offset));
            assert_eq!(store.can_commit(), length == 100);
            store.queue_all();
            store.write_out(&mut ring).expect("room");
            store.complete_write_out(wait(&mut ring)).expect("a write-out");
            assert!(store.can_commit());
            store.commit(&mut ring).expect("room");
            store.complete_commit(wait(&mut ring)).expect("a commit");
            bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
            assert!(read("journal")[4..].starts_with(&bytes));
            expected.extend(bytes);
            assert_eq!(read("1.log"), expected);
        }
        assert_eq!(read("1.index"), [5_u32, 5100].map(u32::to_be_bytes).concat());
        assert_eq!((read("0.log").len(), read("journal").len()), (0, 8192));
    }
}
