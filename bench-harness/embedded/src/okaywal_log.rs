//! okaywal. It has only one log, which all writers share.
//!
//! It keeps nothing of the timed appends: each checkpoint discards the records and recycles
//! the file.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use okaywal::{Configuration, Entry, EntryId, LogManager, SegmentReader, WriteAheadLog};

use crate::contender::{AnyError, Contender, Purpose};
use crate::load::{Load, Until};
use crate::threads::run_writers;

/// A file is filled with zeros in advance, so that a sync need not write its metadata.
const PREALLOCATE_BYTES: u32 = 16 << 20;
/// A checkpoint recycles the file before the appends outgrow its zeros.
const CHECKPOINT_BYTES: u64 = 12 << 20;
/// The buffer holds the largest record.
const BUFFER_BYTES: usize = 1 << 20;

pub struct OkaywalLog {
    wal: WriteAheadLog,
    configuration: Configuration,
    load: Load,
}

impl Contender for OkaywalLog {
    const NAME: &'static str = "okaywal";

    fn open(directory: &Path, load: Load, purpose: Purpose) -> Result<Self, AnyError> {
        let common = Configuration::default_for(directory).buffer_bytes(BUFFER_BYTES);
        let configuration = match purpose {
            Purpose::Append => {
                common.preallocate_bytes(PREALLOCATE_BYTES).checkpoint_after_bytes(CHECKPOINT_BYTES)
            }
            // A checkpoint would discard records, and more preallocation would slow the reopening.
            Purpose::Keep => common.checkpoint_after_bytes(u64::MAX),
        };
        let wal = configuration.clone().open(Recovery::default())?;
        Ok(OkaywalLog { wal, configuration, load })
    }

    fn append(&self, until: Until) -> Result<u64, AnyError> {
        let value = self.load.value();
        run_writers(self.load.writers, until, |_| append_one(&self.wal, &value))
    }

    fn prepare_read(&self) -> Result<(), AnyError> {
        Ok(self.wal.clone().shutdown()?)
    }

    /// okaywal hands out its records in order only while it opens.
    fn read_all(&mut self) -> Result<usize, AnyError> {
        let bytes = Arc::new(AtomicUsize::new(0));
        self.wal = self.configuration.clone().open(Recovery { bytes: bytes.clone() })?;
        Ok(bytes.load(Ordering::Relaxed))
    }

    fn close(self) -> Result<(), AnyError> {
        Ok(self.wal.shutdown()?)
    }
}

fn append_one(wal: &WriteAheadLog, value: &[u8]) -> Result<(), AnyError> {
    let mut entry = wal.begin_entry()?;
    entry.write_chunk(value)?;
    entry.commit()?;
    Ok(())
}

/// Reads every record that an opening finds. Skipping is not an option: okaywal 0.3.1 then seeks
/// past the chunk's checksum twice, and takes the first entry for the end of the log.
#[derive(Debug, Default)]
struct Recovery {
    bytes: Arc<AtomicUsize>,
}

impl LogManager for Recovery {
    fn recover(&mut self, entry: &mut Entry<'_>) -> io::Result<()> {
        let chunks = entry.read_all_chunks()?.unwrap_or_default();
        self.bytes.fetch_add(chunks.iter().map(Vec::len).sum(), Ordering::Relaxed);
        Ok(())
    }

    fn checkpoint_to(
        &mut self,
        _: EntryId,
        _: &mut SegmentReader,
        _: &WriteAheadLog,
    ) -> io::Result<()> {
        Ok(())
    }
}
