//! Downloads tables and blocks into the cache, and checks them. A reader never blocks: a miss
//! starts a download, which outlives the request, and the reader asks again after [`Progress`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::watch;

use super::Tier;
use super::cache::{Cache, Key, Peeked, Reader};
use super::objects::{Damage, ObjectError, Objects};
use super::status::{Work, count};
use crate::disk::workers::Workers;
use crate::format::remote::{
    Block, BlockTable, Catalog, ObjectKind, RemotePartition, RemoteSegment, Span,
};
use crate::internals::heap::trim_heap;
use crate::internals::shell::shell_command;
use crate::units::{Offset, u64_of, usize_of};

/// The most downloads that a server runs at a time.
const DOWNLOADS_MAX: usize = 16;
/// A small budget allows one download for so many bytes.
const MEMORY_BYTES_PER_DOWNLOAD: u64 = 2 << 20;
/// One request reads ahead by so many blocks.
const RUN_BLOCKS_MAX: usize = 4;
/// The blocks that are read ahead of a sequential reader.
const AHEAD_BLOCKS_MAX: usize = 20;
/// Nothing signals that a cache entry has become replaceable, so a reader that waits for memory
/// asks again at this interval.
const POLL_EVERY: Duration = Duration::from_millis(50);

/// The state of all reads from the bucket.
pub(super) struct Downloads {
    cache: Mutex<Cache<Download, Content, Arc<DownloadFailure>>>,
    workers: Workers,
    finished: watch::Sender<Progress>,
    /// The last damage that each partition's readers have met, and the offset after it.
    damaged: Mutex<BTreeMap<RemotePartition, (Key, Offset)>>,
}

/// A count of finished downloads, which wraps around.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Progress(u16);

/// Why a read has no result now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Miss {
    /// A download is queued or running.
    Pending,
    /// A download has failed, which the status shows. It is repeated while somebody asks.
    Failed,
}

/// A segment to read from.
#[derive(Clone)]
pub struct SegmentInBucket {
    /// The bucket.
    pub tier: Arc<Tier>,
    /// The segment's partition.
    pub partition: RemotePartition,
    /// The segment.
    pub segment: RemoteSegment,
    /// Identifies the reader to the cache: the id of the segment in which the read began.
    pub(super) reader: Reader,
}

/// One request to the store: for consecutive blocks or, if `blocks` is empty, for the block table.
struct Download {
    partition: RemotePartition,
    segment: RemoteSegment,
    blocks: Vec<Block>,
}

#[derive(Clone)]
enum Content {
    Table(Arc<BlockTable>),
    Block(Bytes),
}

struct DownloadFailure {
    error: ObjectError,
    is_reported: AtomicBool,
}

impl Downloads {
    /// A quarter of the memory is left for uploads and for the connections' buffers.
    pub fn new(memory_bytes: u64) -> Downloads {
        let threads = usize_of(memory_bytes / MEMORY_BYTES_PER_DOWNLOAD).clamp(2, DOWNLOADS_MAX);
        Downloads {
            cache: Mutex::new(Cache::new(memory_bytes / 4 * 3)),
            workers: Workers::new("remote-read", threads),
            finished: watch::Sender::default(),
            damaged: Mutex::default(),
        }
    }
}

impl SegmentInBucket {
    /// The segment's table.
    ///
    /// # Errors
    /// [`Miss`].
    pub fn table(&self) -> Result<Arc<BlockTable>, Miss> {
        let Content::Table(table) = self.get(None)? else { unreachable!("the key is a table's") };
        Ok(table)
    }

    /// The bytes of a block. They must not be kept across a wait, or they would not be counted.
    ///
    /// # Errors
    /// [`Miss`].
    pub fn block(&self, block: Block) -> Result<Bytes, Miss> {
        let content = self.get(Some(block))?;
        let Content::Block(bytes) = content else { unreachable!("the key is a block's") };
        Ok(bytes)
    }

    /// Lets other readers have a block's memory after this time.
    pub fn release(&self, block: Block, after: Duration) {
        let key = (self.segment.id, Some(block.at));
        lock(&self.tier.downloads.cache).protect_until(key, Instant::now() + after);
        self.tier.start_downloads();
    }

    /// Starts the downloads after `block` and before `end`, as far as there is spare memory.
    pub fn read_ahead(&self, catalog: &Catalog, block: Block, end: Offset) {
        let mut cache = lock(&self.tier.downloads.cache);
        let now = Instant::now();
        let is_sequential = cache.is_ahead((self.segment.id, Some(block.at)));
        let mut blocks_left = if is_sequential { AHEAD_BLOCKS_MAX } else { 2 };
        let mut wanted = Vec::new();
        for Span { segment, .. } in catalog.spans_from(block.end) {
            if end <= segment.base || blocks_left == 0 {
                break;
            }
            let download = |blocks| Download { partition: self.partition.clone(), segment, blocks };
            let cached = cache.peek((segment.id, None), now);
            let Peeked::Ready(Content::Table(table)) = cached else {
                if matches!(cached, Peeked::Absent) {
                    wanted.push(download(Vec::new()));
                }
                let estimated_blocks = usize_of(segment.size.0 >> 20).max(1);
                blocks_left = blocks_left.saturating_sub(estimated_blocks);
                continue;
            };
            // The window ends with a whole run, so that it moves by one request at a time.
            let first = table.blocks.partition_point(|other| other.end <= block.end);
            let last =
                (first + blocks_left).next_multiple_of(RUN_BLOCKS_MAX).min(table.blocks.len());
            blocks_left = blocks_left.saturating_sub((last - first).max(1));
            let mut missing = table.blocks[first..last].to_vec();
            missing.retain(|other| {
                matches!(cache.peek((segment.id, Some(other.at)), now), Peeked::Absent)
            });
            for adjacent in missing.chunk_by(|one, next| one.at + one.size == next.at) {
                wanted.extend(adjacent.chunks(self.run_blocks()).map(|run| download(run.to_vec())));
            }
        }
        let admitted = wanted.iter().take_while(|next| cache.begin_ahead(&next.entries(), now));
        let admitted = admitted.count();
        drop(cache);
        for download in wanted.into_iter().take(admitted) {
            self.tier.start(download);
        }
    }

    /// The most blocks in one read-ahead request: one for each 8 MiB of the budget.
    fn run_blocks(&self) -> usize {
        usize_of(self.tier.options.memory_bytes >> 23).clamp(1, RUN_BLOCKS_MAX)
    }

    fn get(&self, block: Option<Block>) -> Result<Content, Miss> {
        let segment = self.segment;
        let (key, bytes) = entry_of(&segment, block);
        let download = || Download {
            partition: self.partition.clone(),
            segment,
            blocks: Vec::from_iter(block),
        };
        let mut cache = lock(&self.tier.downloads.cache);
        let found = cache.get(self.reader, (key, bytes), download, Instant::now());
        drop(cache);
        self.tier.start_downloads();
        let failure = match found {
            Ok(found) => return found.ok_or(Miss::Pending),
            Err(failure) => failure,
        };
        // Only a reader reports it, since an object that was read ahead may have expired meanwhile.
        if !failure.is_reported.swap(true, Ordering::Relaxed) {
            self.report(key, block.map_or(segment.end, |block| block.end), &failure.error);
        }
        Err(Miss::Failed)
    }

    fn report(&self, key: Key, end: Offset, error: &ObjectError) {
        let status = &self.tier.status;
        let partition = Some(&self.partition);
        match error {
            ObjectError::Store(error) => status.fail(Work::Read, partition, &error.to_string()),
            ObjectError::Damaged(..) => {
                lock(&self.tier.downloads.damaged).insert(self.partition.clone(), (key, end));
                let remedy = if key.1.is_some() {
                    log_remedy(&self.partition, end)
                } else {
                    table_remedy(&self.partition)
                };
                let message = format!("{error}, so readers cannot get to offset {end}; {remedy}");
                status.fail(Work::Integrity, partition, &message);
            }
        }
    }
}

/// The advice for a damaged object with the records before `end`.
fn log_remedy(RemotePartition { topic, partition, .. }: &RemotePartition, end: Offset) -> String {
    let options = format!(" --partition {partition} --before {end}");
    format!(
        "check --remote and the endpoint, or put the object back. To give up its records instead, \
         stop the server and run `uringlog remote repair DIR --topic={topic} --accept-loss`; if \
         that finds no fault, add --recheck. If they are the partition's oldest records, `{}` \
         gives them up without a stop",
        shell_command("topic trim", topic.as_str(), &options)
    )
}

/// The advice for a damaged object that can be rebuilt from the records.
fn table_remedy(RemotePartition { topic, .. }: &RemotePartition) -> String {
    format!(
        "check --remote and the endpoint, or put the object back. Otherwise stop the server and \
         run `uringlog remote repair DIR --topic={topic}`, which rebuilds the object; if that \
         finds no fault, add --recheck"
    )
}

impl Tier {
    /// Returns the count of finished downloads. Take it before a read, and pass it to
    /// `progress_after` if the read misses.
    pub fn progress(&self) -> Progress {
        *self.downloads.finished.borrow()
    }

    /// Waits until a read that has missed after `seen` is worth repeating.
    pub async fn progress_after(&self, seen: Progress) {
        let mut finished = self.downloads.finished.subscribe();
        drop(
            tokio::time::timeout(POLL_EVERY, finished.wait_for(|progress| *progress != seen)).await,
        );
    }

    /// Repeats a read until its downloads are there. Returns `None` if one has failed.
    pub async fn wait_for<T>(&self, read: impl Fn() -> Result<T, Miss>) -> Option<T> {
        loop {
            let seen = self.progress();
            match read() {
                Ok(found) => return Some(found),
                Err(Miss::Failed) => return None,
                Err(Miss::Pending) => self.progress_after(seen).await,
            }
        }
    }

    /// Frees idle memory, and ends the problems that no reader can meet any more. `is_deleted` says
    /// whether a partition's records before an offset are known to be deleted.
    pub fn tidy_reads(&self, is_deleted: impl Fn(&RemotePartition, Offset) -> bool) {
        let has_emptied = lock(&self.downloads.cache).drop_idle(Instant::now());
        if has_emptied {
            trim_heap();
            for problem in self.status.problems() {
                self.status.clear(Work::Read, problem.partition.as_ref());
            }
        }
        self.clear_damage(|partition, _, end| is_deleted(partition, end));
    }

    fn clear_damage(&self, is_over: impl Fn(&RemotePartition, Key, Offset) -> bool) {
        lock(&self.downloads.damaged).retain(|partition, (key, end)| {
            let is_over = is_over(partition, *key, *end);
            if is_over {
                self.status.clear(Work::Integrity, Some(partition));
            }
            !is_over
        });
    }

    fn start_downloads(self: &Arc<Tier>) {
        let next = || lock(&self.downloads.cache).next_download(Instant::now());
        while let Some(download) = next() {
            self.start(download);
        }
    }

    fn start(self: &Arc<Tier>, download: Download) {
        let tier = self.clone();
        self.downloads.workers.run(move || {
            for ((key, _), outcome) in download.entries().into_iter().zip(download.run(&tier)) {
                tier.clear_damage(|_, damaged, _| outcome.is_ok() && damaged == key);
                let outcome = outcome.map_err(|error| {
                    Arc::new(DownloadFailure { error, is_reported: false.into() })
                });
                lock(&tier.downloads.cache).finish(key, outcome, Instant::now());
            }
            tier.downloads.finished.send_modify(|progress| progress.0 = progress.0.wrapping_add(1));
            tier.start_downloads();
        });
    }
}

impl Download {
    fn entries(&self) -> Vec<(Key, u64)> {
        let blocks = self.blocks.iter().copied().map(Some);
        let table = self.blocks.is_empty().then_some(None);
        blocks.chain(table).map(|block| entry_of(&self.segment, block)).collect()
    }

    /// Returns an outcome for each entry, so that a damaged block does not hide its neighbours. A
    /// response may be corrupted on its way, so an entry is damaged only if two responses say so.
    fn run(&self, tier: &Tier) -> Vec<Result<Content, ObjectError>> {
        let first = self.attempt(tier);
        let mut errors = first.iter().filter_map(|outcome| outcome.as_ref().err());
        if !errors.any(ObjectError::may_be_transient) {
            return first;
        }
        let second = self.attempt(tier);
        first.into_iter().zip(second).map(|(first, second)| first.or(second)).collect()
    }

    fn attempt(&self, tier: &Tier) -> Vec<Result<Content, ObjectError>> {
        let (kind, range) = match self.blocks.first().zip(self.blocks.last()) {
            Some((first, last)) => (ObjectKind::Log, first.at.0..(last.at + last.size).0),
            None => (ObjectKind::Indexes, self.segment.table_range()),
        };
        let key = self.partition.key(&self.segment, kind);
        let objects = Objects { bucket: &tier.bucket, partition: &self.partition };
        let response = tier.bucket.get_range(&key, range.clone()).map(|body| body.map(Bytes::from));
        if let Ok(bytes) = &response {
            count(
                &tier.status.downloaded_bytes,
                bytes.as_ref().map_or(0, |body| u64_of(body.len())),
            );
            tier.status.clear(Work::Read, Some(&self.partition));
        }
        let part = |part: Range<u64>, check: &dyn Fn(Bytes) -> Option<Content>| {
            let part = usize_of(part.start - range.start)..usize_of(part.end - range.start);
            let checked = match response.clone()? {
                None => Err(Damage::Missing),
                Some(bytes) if bytes.len() < part.end => Err(Damage::Short),
                Some(bytes) => check(bytes.slice(part)).ok_or(Damage::Changed),
            };
            checked.map_err(|damage| objects.damaged(&key, damage))
        };
        if self.blocks.is_empty() {
            let decode = |bytes: Bytes| BlockTable::decode(&self.segment, &bytes).map(Arc::new);
            return vec![part(range.clone(), &|bytes| decode(bytes).map(Content::Table))];
        }
        // A slice would keep the memory of the whole run.
        let is_alone = self.blocks.len() == 1;
        let own = |bytes: Bytes| if is_alone { bytes } else { Bytes::copy_from_slice(&bytes) };
        let block = |block: &Block| {
            let check = |bytes: Bytes| {
                let is_intact = crc32c::crc32c(&bytes) == block.crc;
                is_intact.then(|| Content::Block(own(bytes)))
            };
            part(block.at.0..(block.at + block.size).0, &check)
        };
        self.blocks.iter().map(block).collect()
    }
}

/// The key and the size of a block, or of the table.
fn entry_of(segment: &RemoteSegment, block: Option<Block>) -> (Key, u64) {
    if let Some(block) = block {
        return ((segment.id, Some(block.at)), block.size.0);
    }
    let table = segment.table_range();
    ((segment.id, None), table.end - table.start)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
