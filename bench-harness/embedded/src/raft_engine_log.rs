//! raft-engine. Each writer has its own Raft group, and all groups share the files.
//!
//! The caller numbers a group's entries, and must write them in order. Writers that shared a group
//! would need a lock around the whole write, and could not share a sync.

use std::path::Path;

use protobuf::well_known_types::BytesValue;
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

use crate::contender::{AnyError, Contender, Purpose};
use crate::load::{Load, Until};
use crate::threads::run_writers;

const FILE_BYTES: u64 = 32 << 20;

pub struct RaftEngineLog {
    engine: Engine,
    load: Load,
}

impl Contender for RaftEngineLog {
    const NAME: &'static str = "raft-engine";

    fn open(directory: &Path, load: Load, _: Purpose) -> Result<Self, AnyError> {
        let config = Config {
            dir: directory.to_str().ok_or("raft-engine needs a path in UTF-8")?.to_owned(),
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize(FILE_BYTES),
            recovery_read_block_size: ReadableSize::mb(1),
            enable_log_recycle: true,
            ..Config::default()
        };
        let engine = Engine::open(config)?;
        Ok(RaftEngineLog { engine, load })
    }

    fn append(&self, until: Until) -> Result<u64, AnyError> {
        let value = self.load.value();
        let append = |writer| append_one(&self.engine, writer as u64 + 1, value.clone());
        run_writers(self.load.writers, until, append)
    }

    fn read_all(&mut self) -> Result<usize, AnyError> {
        let step = self.load.records_per_read();
        let mut bytes = 0;
        let mut entries = Vec::new();
        for group in self.engine.raft_groups() {
            let end = next_index(&self.engine, group);
            for from in (1..end).step_by(step) {
                let to = end.min(from + step as u64);
                self.engine.fetch_entries_to::<Indexed>(group, from, to, None, &mut entries)?;
                bytes += entries.drain(..).map(|entry| entry.value.len()).sum::<usize>();
            }
        }
        Ok(bytes)
    }

    fn close(self) -> Result<(), AnyError> {
        drop(self.engine);
        Ok(())
    }
}

fn next_index(engine: &Engine, group: u64) -> u64 {
    engine.last_index(group).unwrap_or(0) + 1
}

fn append_one(engine: &Engine, group: u64, mut value: Vec<u8>) -> Result<(), AnyError> {
    let index = next_index(engine, group).to_le_bytes();
    value[..index.len()].copy_from_slice(&index);
    let entry = BytesValue { value, ..BytesValue::default() };
    let mut batch = LogBatch::default();
    batch.add_entries::<Indexed>(group, &[entry])?;
    engine.write(&mut batch, true)?;
    Ok(())
}

/// Tells raft-engine that an entry's value begins with its index.
struct Indexed;

impl MessageExt for Indexed {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        u64::from_le_bytes(*entry.value.first_chunk().expect("every value begins with its index"))
    }
}
