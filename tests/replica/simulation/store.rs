//! One replica of a node: a real log on a simulated disk, beside the batches that it should have.

use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use uringlog::disk::Disk;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::format::batch::{BatchHeader, RecordBatch};
use uringlog::log::{
    AppendOrigin, Durability, LogConfig, LogSpec, Logs, OpenOptions, Opening, PartitionLog,
    ReplicaOpening, Truncation,
};
use uringlog::replica::follower::{Append, Key};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, usize_of};

use super::log::{self, Batch, TIME};

const NUMBER: u32 = 1;
const DIRECTORY: &str = "/topic-0";

pub struct Store {
    /// Also those that are not stored yet, and some below the log start.
    pub batches: Vec<Batch>,
    /// How many of them LogMatching has looked at.
    pub checked: usize,
    logs: Logs,
    disk: SimDisk,
    spec: LogSpec,
    /// Log start and high watermark in the checkpoint files.
    checkpoint: (Offset, Offset),
    /// The leader's, to be followed again when the append is stored.
    log_start: Offset,
}

impl Store {
    pub fn create((topic_id, _): Key, durability: Durability, seed: u64) -> Store {
        let config = LogConfig {
            segment_bytes: ByteCount(2_000),
            segment_index_bytes: ByteCount(240),
            index_interval_bytes: ByteCount(300),
            ..LogConfig::defaults(durability)
        };
        let directory = Arc::from(Path::new(DIRECTORY));
        let leader_epoch = LeaderEpoch(i32::MAX);
        let spec =
            LogSpec { number: NUMBER, directory, topic_id, config, leader_epoch, jitter_seed: 0 };
        let mut disk = SimDisk::new(SimOptions { seed, ..SimOptions::default() });
        let (mut log, plan) = PartitionLog::create_replica(spec.clone(), TIME);
        log.complete(disk.run(plan), TIME);
        Store::of(log, disk, spec)
    }

    pub fn log(&self) -> &PartitionLog {
        self.logs.log(NUMBER)
    }

    pub fn log_mut(&mut self) -> &mut PartitionLog {
        self.logs.log_mut(NUMBER)
    }

    /// The file of epochs is written with the next [`Store::settle`].
    pub fn lead(&mut self, epoch: LeaderEpoch) {
        self.log_mut().lead(epoch).expect("truncations take one step here");
        self.log_start = Offset(0);
    }

    /// Stages a producer's batch, if the log takes it.
    pub fn produce(&mut self, id: u32, records: u64) {
        let base = self.log().cursors().next;
        let previous = self.batches.last().map_or(0, |batch| batch.id);
        let epoch = self.log().leadership().unwrap_or(LeaderEpoch::NONE);
        let batch = Batch { base, next: base + records, epoch, id, previous };
        match self.logs.append(NUMBER, batch.unassigned(), AppendOrigin::Unverified, TIME) {
            Ok(_) => self.batches.push(batch),
            Err(error) => assert!(error.is_not_leader(), "{error}"),
        }
    }

    pub fn append(&mut self, append: Append) {
        self.batches.extend(append.batches.iter().map(Batch::decode));
        self.logs.append_replicated(NUMBER, append.batches, TIME).expect("the log takes them");
        self.logs.log_mut(NUMBER).follow_high_watermark(append.high_watermark);
        self.logs.log_mut(NUMBER).follow_log_start(append.log_start);
        self.log_start = append.log_start;
    }

    /// Stores what was appended.
    pub fn settle(&mut self) {
        if self.log().leadership().is_some() {
            self.logs.tick(TIME, 0);
        }
        self.run_plans();
        self.logs.log_mut(NUMBER).follow_log_start(self.log_start);
    }

    pub fn truncate(&mut self, to: Offset) {
        self.cut(Truncation::To(to));
    }

    pub fn restart_at(&mut self, at: Offset) {
        self.cut(Truncation::RestartAt(at));
    }

    /// The periodic work. Until it is done, the file of epochs may be old.
    pub fn checkpoint(&mut self) {
        self.logs.tick(TIME, 0);
        self.run_plans();
        self.note_checkpoint();
    }

    /// An orderly stop or a power cut, and the recovery after it.
    pub fn restart(mut self, is_clean: bool) -> Store {
        if is_clean {
            self.checkpoint();
            let plan = self.logs.log_mut(NUMBER).close(TIME);
            assert_eq!(self.disk.run(plan).result, Ok(()));
        }
        let is_durable = is_clean || self.spec.config.durability() == Durability::Device;
        let promised = if is_durable { self.log().stored_end() } else { Offset(0) };
        let mut disk = self.disk.crash();
        let (log_start, high_watermark) = self.checkpoint;
        let opening = Opening {
            clean: is_clean,
            recovery_point: None,
            log_start: Some(log_start),
            leader_epoch_bump: false,
        };
        let replica = Some(ReplicaOpening::new(high_watermark));
        let options = OpenOptions { replica, ..OpenOptions::at(opening, &[]) };
        let opened = PartitionLog::open(&mut disk, self.spec.clone(), options, TIME);
        let (log, _) = opened.expect("it opens");
        assert!(promised <= log.cursors().next, "what was stored is lost");
        let mut store = Store { batches: self.batches, ..Store::of(log, disk, self.spec) };
        store.follow_cut();
        store
    }

    /// The files have the leaders' bytes, and the epoch cache agrees with them.
    pub fn verify(&mut self) {
        self.run_plans();
        let files = self.disk.tree(Path::new(DIRECTORY)).expect("it is there");
        let segments = files
            .iter()
            .filter(|file| file.0.extension().is_some_and(|extension| extension == "log"));
        let mut bytes =
            BytesMut::from(&segments.map(|file| &file.1[..]).collect::<Vec<_>>().concat()[..]);
        let mut found = Vec::new();
        while !bytes.is_empty() {
            let size = BatchHeader::decode(&bytes).expect("a header").size;
            let stored = RecordBatch::decode(bytes.split_to(usize_of(size.0))).expect("a batch");
            found.push(Batch::decode(&stored));
        }
        let start = self.log().cursors().log_start;
        assert_eq!(log::from(&found, start), log::from(&self.batches, start));
        for batch in log::from(&found, start) {
            let last = Offset(batch.next.0 - 1);
            assert_eq!(self.log().epoch_of(last), Some(batch.epoch), "the epoch of {batch:?}");
        }
    }

    fn of(log: PartitionLog, disk: SimDisk, spec: LogSpec) -> Store {
        let mut logs = Logs::new(None);
        logs.insert(log);
        Store {
            batches: Default::default(),
            checked: Default::default(),
            logs,
            disk,
            spec,
            checkpoint: Default::default(),
            log_start: Default::default(),
        }
    }

    fn run_plans(&mut self) {
        while self.logs.wants_end() {
            let mut plans = Vec::new();
            self.logs.end(TIME, &mut plans);
            for plan in plans {
                let finished = self.disk.run(plan);
                assert_eq!(finished.result, Ok(()));
                self.logs.complete(finished, TIME);
            }
        }
    }

    fn cut(&mut self, truncation: Truncation) {
        if !self.log().is_changed_by(truncation) {
            return;
        }
        self.logs.begin_truncation(NUMBER).expect("it serves");
        while !self.logs.prepare_cut(NUMBER, TIME).expect("it serves") {
            self.run_plans();
        }
        let job = self.logs.start_cut(NUMBER, truncation);
        self.logs.replace_truncated(job.run(&mut self.disk, TIME).expect("the disk works"));
        self.logs.log_mut(NUMBER).end_truncation();
        self.follow_cut();
    }

    /// The log has lost its end, or all of its batches.
    fn follow_cut(&mut self) {
        let cursors = self.log().cursors();
        self.batches.retain(|batch| batch.next <= cursors.next && cursors.log_start < cursors.next);
        self.checked = self.checked.min(self.batches.len());
        self.log_start = Offset(0);
        self.note_checkpoint();
        self.verify();
    }

    fn note_checkpoint(&mut self) {
        let cursors = self.log().cursors();
        self.checkpoint = (cursors.log_start, cursors.high_watermark);
    }
}
