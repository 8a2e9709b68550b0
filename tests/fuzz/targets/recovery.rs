//! Journal replay and recovery of one partition on a simulated disk. A log that opens has to serve
//! reads, appends, compaction and retention, and to open again with what was appended.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::disk::{Disk, FileId, Lane, Place, Plan, PlanTag, Step};
use uringlog::format::journal::{
    self, AbortEntry, BLOCK_BYTES, Data, Generation, PartitionName, RecordBuilder, RecordHeader,
    Superblock,
};
use uringlog::format::names::SegmentFile;
use uringlog::format::properties::DirectoryId;
use uringlog::format::{durable_points, journal_count};
use uringlog::log::cleanup::compaction::{OffsetMap, RoundOptions};
use uringlog::log::producers::Marker;
use uringlog::log::reads::index_page::{IndexKey, PageSearch};
use uringlog::log::{
    CleanupPolicy, Located, LogSpec, LogState, OpenOptions, Opening, PartitionLog, TimestampSearch,
};
use uringlog::units::{Position, ProducerEpoch, ProducerId, Sequence};
use uringlog::{
    AppendOrigin, BatchBuilder, ByteCount, Codec, Durability, LeaderEpoch, LogConfig, Offset,
    PartitionId, Timestamp, TopicId,
};

use super::damage::{self, Tree};
use super::dice::Dice;
use super::records::{self, CODECS, THEN};
use super::runner::Target;
use crate::counting;

pub const GENERATION: Generation = Generation { number: 2, nonce: 5 };
const NAME: PartitionName = PartitionName { topic: TopicId([7; 16]), partition: PartitionId(0) };
const DIRECTORY: DirectoryId = DirectoryId([9; 16]);
const FOLDER: &str = "t-0";

struct Running {
    log: PartitionLog,
    disk: SimDisk,
    now: Timestamp,
}

#[test]
fn partitions() {
    let _alone = counting::alone();
    Target { name: "partitions", slice: 600, long: 40_000, heap: 4 << 20 }.run(|case| {
        let (spec, valid) = history(&mut case.dice);
        for _ in 0..20 {
            let mut tree = valid.clone();
            let told = damage::tree(&mut case.dice, &mut tree);
            case.execute(&told, |dice| {
                let has_points = tree.contains_key(Path::new(durable_points::FILE_NAME));
                recover(dice, &spec, &tree)
                    .map(|running| running.go_on(dice, &spec, has_points))
                    .is_some()
            });
        }
    });
}

/// What a log leaves that was stopped once and then went on for a while, or not.
pub fn history(dice: &mut Dice) -> (LogSpec, Tree) {
    let spec = spec(dice);
    let mut old = Tree::new();
    if dice.one_in(4) {
        let messages =
            (0..6).flat_map(|at| records::message(u8::from(2 < at), Codec::None, at, b"v"));
        old.insert(format!("{FOLDER}/{:020}.log", 0).into(), messages.collect());
    }
    let mut running = Running::open(disk_with(&old), &spec, false);
    running.append(dice, 24);
    running.close();
    let mut points = durable_points::HEAD.to_vec();
    durable_points::put(
        &mut points,
        NAME,
        running.log.closing_checkpoint().and_then(|closing| closing.1).as_deref(),
    );
    if dice.one_in(2) {
        running = Running::open(running.disk, &spec, true);
        running.append(dice, 5);
    }
    let files = running.disk.tree(&spec.directory).expect("it is there").into_iter();
    let mut tree = Tree::from_iter(files.map(|file| (Path::new(FOLDER).join(file.0), file.1)));
    if dice.one_in(2) {
        tree.insert(durable_points::FILE_NAME.into(), points);
    }
    if dice.one_in(3) {
        tree.insert(journal::file_name(0).into(), journal_of(dice, &tree));
        tree.insert(journal_count::FILE_NAME.into(), journal_count::print(1).into());
    }
    (spec, tree)
}

fn spec(dice: &mut Dice) -> LogSpec {
    let config = LogConfig {
        segment_bytes: ByteCount(dice.pick(&[800, 1_500, 10_000])),
        index_interval_bytes: ByteCount(dice.pick(&[0, 200])),
        segment_index_bytes: ByteCount(240),
        cleanup_policy: CleanupPolicy { delete: true, compact: dice.one_in(2) },
        timestamp_after_max_ms: i64::MAX as u64,
        compaction_lag_max_ms: dice.pick(&[1_000, i64::MAX as u64]),
        preallocate: dice.one_in(8),
        decompressed_bytes_max: ByteCount(64 << 10),
        ..LogConfig::defaults(dice.pick(&[Durability::Device, Durability::PageCache]))
    };
    let directory = Path::new("/").join(FOLDER).into();
    let leader_epoch = LeaderEpoch(3);
    LogSpec { number: 1, directory, topic_id: NAME.topic, config, leader_epoch, jitter_seed: 1 }
}

/// A journal with the first batches of the last segment.
fn journal_of(dice: &mut Dice, tree: &Tree) -> Vec<u8> {
    let (path, log) = tree.iter().rfind(|file| damage::kind(file.0) == "log").expect("a segment");
    let segment = SegmentFile::parse(&place(path).name).expect("its name").base;
    let generation = GENERATION;
    let mut file = vec![0; 4 * BLOCK_BYTES];
    let length = ByteCount(file.len() as u64);
    let superblock = Superblock {
        is_serial: false,
        generation,
        directory: DIRECTORY,
        length,
        shard: 0,
        shards: 1,
    };
    file[..BLOCK_BYTES].copy_from_slice(&superblock.encode());
    let mut at = Position(0);
    let blocks = file.chunks_mut(BLOCK_BYTES).skip(2);
    for ((sequence, block), (header, bytes)) in (0..).zip(blocks).zip(records::split(log)) {
        let mut record = RecordBuilder::default();
        let first = header.base().expect("stored");
        let data = Data { name: NAME, epoch: header.leader_epoch, first, segment, at, bytes };
        record.data(block, data, [bytes].into_iter());
        if dice.one_in(4) {
            record.abort(block, AbortEntry { name: NAME, from: first });
        }
        record.finish(block, RecordHeader { generation, sequence, tail: 0, overlap: 0 });
        at += header.size;
    }
    file
}

fn place(path: &Path) -> Place {
    let path = PathBuf::from("/").join(path);
    let name = path.file_name().expect("a name").to_string_lossy().into();
    Place { directory: path.parent().expect("below the root").into(), name }
}

fn disk_with(tree: &Tree) -> SimDisk {
    let mut disk = SimDisk::new(SimOptions::default());
    let file = FileId { owner: 9, number: 0 };
    disk.set_now(THEN);
    let files = tree.iter().flat_map(|(path, bytes)| {
        let parts = [Bytes::copy_from_slice(bytes)].into();
        let write = Step::Write { file, at: Position(0), parts };
        [Step::Create { file, place: place(path) }, write, Step::Close { file }]
    });
    let folder = Step::CreateDirectory { place: place(Path::new(FOLDER)) };
    let tag = PlanTag { owner: file.owner, lane: Lane::Append, number: 0 };
    let steps = std::iter::once(folder).chain(files).collect();
    assert_eq!(disk.run(Plan { tag, steps }).result, Ok(()));
    disk
}

fn recover(dice: &mut Dice, spec: &LogSpec, tree: &Tree) -> Option<Running> {
    let mut disk = disk_with(tree);
    let root = Arc::from(Path::new("/"));
    uringlog::log::manager::journal::replay(&mut disk, 8, &root, DIRECTORY, 1, 6).ok()?;
    let frames = tree
        .get(Path::new(durable_points::FILE_NAME))
        .and_then(|bytes| durable_points::frames(bytes));
    let points = Vec::from_iter(frames.into_iter().flatten().filter_map(|frame| frame.1));
    let [recovery_point, log_start] = [6, 20].map(|rarity| match dice.below(rarity) {
        0 => Offset::from_wire(dice.edge(8)),
        1..=3 => Some(Offset(dice.below(70) as u64)),
        _ => None,
    });
    let how = Opening { clean: dice.one_in(2), recovery_point, log_start, leader_epoch_bump: true };
    let (log, _) =
        PartitionLog::open(&mut disk, spec.clone(), OpenOptions::at(how, &points), THEN).ok()?;
    Some(Running { log, disk, now: THEN })
}

impl Running {
    fn open(mut disk: SimDisk, spec: &LogSpec, clean: bool) -> Running {
        let how =
            Opening { clean, recovery_point: None, log_start: None, leader_epoch_bump: false };
        let (log, _) = PartitionLog::open(&mut disk, spec.clone(), OpenOptions::new(how), THEN)
            .expect("it opens");
        Running { log, disk, now: THEN }
    }

    fn go_on(mut self, dice: &mut Dice, spec: &LogSpec, has_points: bool) {
        self.read(dice);
        self.append(dice, 4);
        self.now.0 += dice.pick(&[10_000, 1 << 30]);
        if let Some(cleanable) =
            self.log.cleanable(self.now).filter(|cleanable| 0 < cleanable.dirty.0)
        {
            let map = OffsetMap::new(ByteCount(dice.pick(&[96, 2_400])), 900, (1, 2));
            let options =
                RoundOptions { map, slice_bytes: ByteCount(1_000), bytes_per_second: None };
            self.log.begin_cleaning(&cleanable, options, self.now);
            self.settle();
        }
        self.log.retain(self.now);
        self.log.expire_producers(self.now);
        self.settle();
        self.read(dice);
        assert_eq!(self.log.state(), LogState::Serving, "the disk has not failed");
        self.close();
        // What a point has left unread may be forged with a right checksum: only the next point
        // leaves it unread again.
        let point = self.log.closing_checkpoint().and_then(|closing| closing.1);
        let point = if has_points { point } else { None };
        let how = Opening {
            clean: true,
            recovery_point: None,
            log_start: None,
            leader_epoch_bump: false,
        };
        let again = PartitionLog::open(
            &mut self.disk,
            spec.clone(),
            OpenOptions::at(how, point.as_slice()),
            THEN,
        );
        let end = self.log.cursors().log_end;
        let end_again = again.expect("it opens").0.cursors();
        // The empty segment behind the very last offset is not kept.
        assert!(end_again.log_end == end || end == Offset::MAX, "{end_again:?}, not {end}");
    }

    /// Plain batches, those of an idempotent and of two transactional producers, and markers.
    fn append(&mut self, dice: &mut Dice, count: usize) {
        for _ in 0..count {
            let producer_id = ProducerId(dice.pick(&[-1, 0, 1, 2]));
            let last = self.log.producers().last_sequence(producer_id);
            let (epoch, last) = last.unwrap_or((ProducerEpoch(0), Sequence(-1)));
            let codec = if dice.one_in(8) { dice.pick(&CODECS[..3]) } else { Codec::None };
            let sequence = last.plus(u32::from(!dice.one_in(10)));
            let builder = BatchBuilder::new(codec).with_producer(producer_id, epoch, sequence);
            // A refusal is as good as an offset.
            let _ = if 0 < producer_id.0 && dice.one_in(3) {
                let commits = dice.one_in(2);
                let marker = Marker {
                    producer_id,
                    epoch,
                    raises_epoch: false,
                    coordinator_epoch: 0,
                    commits,
                };
                self.log.append_marker(&marker, self.now)
            } else {
                let builder = if 0 < producer_id.0 { builder.transactional() } else { builder };
                self.log.append(records::filled(dice, builder), AppendOrigin::Verified, self.now)
            };
            self.settle();
        }
    }

    fn read(&mut self, dice: &mut Dice) {
        let cursors = self.log.cursors();
        self.log.aborted(cursors.log_start, self.log.last_stable()).count();
        self.log.end_offset_for_epoch(LeaderEpoch(dice.below(5) as i32));
        for base in Vec::from_iter(self.log.segments().map(|segment| segment.base)) {
            let offset = base + dice.below(12) as u64;
            while let Ok(Located::Load(plan)) = self.log.locate(offset) {
                self.carry_out(plan);
            }
            if let Ok(Located::Slice(slice)) = self.log.locate(offset) {
                assert!(slice.at <= slice.end, "{slice:?}");
                let end = self.log.align_end(&slice, slice.at, slice.at + ByteCount(300));
                self.log.offset_bound(slice.segment, slice.file, end);
                for key in
                    [IndexKey::Offset(offset), IndexKey::Position(end), IndexKey::Timestamp(THEN)]
                {
                    self.search_index(slice.segment, slice.file, key);
                }
            }
        }
        let time = Timestamp(THEN.0 + dice.below(5_000) as i64);
        for search in [self.log.timestamp_search(time), self.log.max_timestamp_search()] {
            match search {
                Ok(TimestampSearch::Load(plan)) => self.carry_out(plan),
                Ok(TimestampSearch::Scan(scan)) => assert!(scan.from <= scan.to, "{scan:?}"),
                _ => {}
            }
        }
    }

    /// Whatever an index file holds, a search ends, and a page that it finds covers its key.
    fn search_index(&mut self, segment: Offset, log: FileId, key: IndexKey) {
        let Some(index) = self.log.index_file(segment, log, key) else { return };
        let name = SegmentFile::new(segment, index.id.kind).to_string().into();
        let place = Place { directory: self.log.directory().clone(), name };
        let file = FileId { owner: u32::MAX, number: 0 };
        let tag = PlanTag { owner: file.owner, lane: Lane::Read, number: 0 };
        let mut run = |step| self.disk.run(Plan { tag, steps: [step].into_iter().collect() });
        assert_eq!(run(Step::Open { file, place }).result, Ok(()));
        let page = PageSearch::new(index, key).run(|at, buffer| {
            let finished = run(Step::Read { file, at, bytes: BytesMut::zeroed(buffer.len()) });
            finished.result.map_err(|failure| failure.error)?;
            if let Step::Read { bytes, .. } = &finished.plan.steps[0] {
                buffer.copy_from_slice(bytes);
            }
            Ok(())
        });
        run(Step::Close { file });
        assert!(page.ok().is_none_or(|page| page.compare(key).is_eq()));
    }

    fn settle(&mut self) {
        while let Some(plan) = self.log.plan(self.now).or_else(|| self.log.housekeeping(self.now)) {
            self.carry_out(plan);
        }
    }

    fn close(&mut self) {
        let plan = self.log.close(self.now);
        self.carry_out(plan);
    }

    fn carry_out(&mut self, plan: Plan) {
        assert_eq!(self.log.complete(self.disk.run(plan), self.now).load_failed, None);
    }
}
