//! The memory for reads from the bucket: which blocks and tables are kept, and which download may
//! start. It has no I/O, and takes the time as an argument.
//!
//! A download gets its memory before it starts, in the order of the requests. An entry is then
//! *protected* until its reader has had time to use it, so many readers slow each other down but
//! never replace each other's entries unread. No reader can hold an entry longer than that.
//!
//! A reader needs its tables and a block at once, so readers whose tables fill the cache would wait
//! for each other. They then take turns: the one with *priority* replaces the tables of the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use crate::backoff::Backoff;
use crate::format::remote::SegmentId;
use crate::sorting::DynSort;
use crate::units::Position;

/// How long an entry stays protected while its reader has not used it yet.
const UNREAD_FOR: Duration = Duration::from_secs(2);
/// An entry or a request is dropped so long after its protection has ended.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// The pause before a failed download is repeated. It doubles up to the maximum, because stores
/// charge for each download of a damaged block.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 15_000);
/// The pause between two searches for room, each of which looks at all entries.
const SEARCH_EVERY: Duration = Duration::from_millis(10);
/// An entry counts as at least this large, which bounds their number.
const ENTRY_BYTES_MIN: u64 = 8 << 10;
/// The most downloads that wait for memory. Further readers ask again later.
const QUEUED_MAX: usize = 1024;

/// Names the segment's block at this position or, with `None`, the segment's block table.
pub type Key = (SegmentId, Option<Position>);

/// A cache of values `V`, whose downloads `D` fail with `E`.
pub struct Cache<D, V, E> {
    bytes_max: u64,
    /// The memory of the entries that are loading or ready.
    bytes: u64,
    entries: BTreeMap<Key, Entry<V, E>>,
    queue: VecDeque<Queued<D>>,
    search_not_before: Option<Instant>,
    priority: Option<Priority>,
}

/// A download that waits for its memory.
struct Queued<D> {
    key: Key,
    reader: Reader,
    download: D,
}

/// The state of an entry, as `peek` finds it when a reader reads ahead.
pub enum Peeked<V> {
    /// Nobody has asked for it.
    Absent,
    /// Its download is queued or running, or has failed.
    Requested,
    Ready(V),
}

/// Readers are told apart by the segment whose records they want.
pub type Reader = SegmentId;

/// The reader that goes first, until it has a block or a failure, or stops asking.
struct Priority {
    reader: Reader,
    wanted: BTreeSet<Key>,
    until: Instant,
}

struct Entry<V, E> {
    bytes: u64,
    stage: EntryState<V>,
    /// The last download's failure. Readers get it until a download succeeds.
    failure: Option<E>,
    retry_after: Duration,
    protected_until: Instant,
    /// Whether it was requested before its reader needed it.
    is_ahead: bool,
}

enum EntryState<V> {
    Queued,
    Loading,
    Ready(V),
    Failed(Instant),
}

impl<D, V: Clone, E: Clone> Cache<D, V, E> {
    pub fn new(bytes_max: u64) -> Self {
        Cache {
            bytes_max,
            bytes: 0,
            entries: BTreeMap::new(),
            queue: VecDeque::new(),
            search_not_before: None,
            priority: None,
        }
    }

    /// Returns the value, and protects it. If the value is absent, this queues its download, unless
    /// that is queued or running already.
    pub fn get(
        &mut self,
        reader: Reader,
        (key, bytes): (Key, u64),
        download: impl FnOnce() -> D,
        now: Instant,
    ) -> Result<Option<V>, E> {
        // A reader's turn is over when it gets a block or a failure.
        let is_over = self
            .entries
            .get(&key)
            .is_some_and(|entry| (is_block(key) && entry.is_ready()) || entry.failure.is_some());
        if is_over {
            self.priority.take_if(|priority| priority.reader == reader);
        }
        let mut may_queue = self.queue.len() < QUEUED_MAX;
        if let Some(priority) = &mut self.priority
            && priority.reader == reader
        {
            priority.wanted.insert(key);
            priority.until = now + UNREAD_FOR;
            may_queue = true;
        }
        if !may_queue && !self.entries.contains_key(&key) {
            return Ok(None);
        }
        let entry =
            self.entries.entry(key).or_insert(Entry::new(bytes, EntryState::Failed(now), now));
        entry.protected_until = now + UNREAD_FOR;
        match &entry.stage {
            EntryState::Ready(value) => return Ok(Some(value.clone())),
            EntryState::Failed(retry_at) if *retry_at <= now && may_queue => {
                entry.stage = EntryState::Queued;
                self.queue.push_back(Queued { key, reader, download: download() });
            }
            EntryState::Queued | EntryState::Loading | EntryState::Failed(_) => {}
        }
        entry.failure.clone().map_or(Ok(None), Err)
    }

    /// Looks for a value that will be needed soon.
    pub fn peek(&mut self, key: Key, now: Instant) -> Peeked<V> {
        let Some(entry) = self.entries.get_mut(&key) else { return Peeked::Absent };
        if self.queue.is_empty() {
            entry.protected_until = now + UNREAD_FOR;
        }
        match &entry.stage {
            EntryState::Ready(value) => Peeked::Ready(value.clone()),
            EntryState::Queued | EntryState::Loading | EntryState::Failed(_) => Peeked::Requested,
        }
    }

    /// Whether an entry was read ahead, which shows that its reader is a sequential one.
    pub fn is_ahead(&self, key: Key) -> bool {
        self.entries.get(&key).is_some_and(|entry| entry.is_ahead)
    }

    /// Sets the end of an entry's protection.
    pub fn protect_until(&mut self, key: Key, until: Instant) {
        self.entries.entry(key).and_modify(|entry| entry.protected_until = until);
    }

    /// The oldest queued download, if it has its memory now.
    pub fn next_download(&mut self, now: Instant) -> Option<D> {
        self.priority.take_if(|priority| priority.until <= now);
        let urgent = self.priority.as_ref().and_then(|priority| {
            self.queue.iter().position(|queued| priority.wanted.contains(&queued.key))
        });
        let at = urgent.unwrap_or(0);
        let &Queued { key, reader, .. } = self.queue.get(at)?;
        let bytes = self.entries[&key].bytes;
        if self.bytes_max < self.bytes + bytes {
            if Some(now) < self.search_not_before {
                return None;
            }
            if !self.make_room(bytes, now) && !self.admit_anyway(reader, (key, bytes), now) {
                self.search_not_before = Some(now + SEARCH_EVERY);
                return None;
            }
        }
        self.bytes += bytes;
        self.entries.entry(key).and_modify(|entry| entry.stage = EntryState::Loading);
        self.queue.remove(at).map(|queued| queued.download)
    }

    /// Reserves memory for new entries that nobody waits for yet, and returns whether their
    /// download may start. A third of the cache stays free for the readers that do wait.
    pub fn begin_ahead(&mut self, wanted: &[(Key, u64)], now: Instant) -> bool {
        let bytes: u64 = wanted.iter().map(|(_, bytes)| ENTRY_BYTES_MIN.max(*bytes)).sum();
        let kept = self.entries.values().filter(|entry| !entry.is_replaceable(now));
        let kept_bytes: u64 = kept.map(Entry::memory_bytes).sum();
        let leaves_a_third = kept_bytes + bytes <= self.bytes_max / 3 * 2;
        if !self.queue.is_empty() || !leaves_a_third || !self.make_room(bytes, now) {
            return false;
        }
        self.bytes += bytes;
        for (key, bytes) in wanted {
            let entry = Entry { is_ahead: true, ..Entry::new(*bytes, EntryState::Loading, now) };
            assert!(self.entries.insert(*key, entry).is_none());
        }
        true
    }

    /// Takes the outcome of a download.
    pub fn finish(&mut self, key: Key, outcome: Result<V, E>, now: Instant) {
        let entry = self.entries.get_mut(&key).expect("a loading entry stays");
        match outcome {
            Ok(value) => {
                entry.stage = EntryState::Ready(value);
                entry.failure = None;
            }
            Err(error) => {
                self.bytes -= entry.bytes;
                entry.retry_after = BACKOFF.after(entry.retry_after);
                entry.stage = EntryState::Failed(now + entry.retry_after);
                entry.failure = Some(error);
            }
        }
        entry.protected_until = now + UNREAD_FOR;
    }

    /// Drops the entries that nobody has wanted lately, and returns whether the last one has gone.
    pub fn drop_idle(&mut self, now: Instant) -> bool {
        let had_entries = !self.entries.is_empty();
        self.entries.retain(|_, entry| {
            matches!(entry.stage, EntryState::Loading) || now < entry.protected_until + IDLE_MAX
        });
        self.queue.retain(|queued| self.entries.contains_key(&queued.key));
        self.bytes = self.entries.values().map(Entry::memory_bytes).sum();
        had_entries && self.entries.is_empty()
    }

    /// Returns whether a download may start although no unprotected entry is left to replace. The
    /// cache exceeds its limit only if waiting cannot help, because one reader needs more than half
    /// of the cache.
    fn admit_anyway(&mut self, reader: Reader, (key, bytes): (Key, u64), now: Instant) -> bool {
        let is_table = |key: Key, entry: &Entry<V, E>| !is_block(key) && entry.is_ready();
        let tables = self.entries.iter().filter(|(key, entry)| is_table(**key, entry));
        let mut table_bytes: u64 = tables.map(|(_, entry)| entry.bytes).sum();
        if self.bytes_max / 2 < table_bytes {
            let wanted = BTreeSet::from([(reader, None), key]);
            let until = now + UNREAD_FOR;
            let priority = self.priority.get_or_insert(Priority { reader, wanted, until });
            if !priority.wanted.contains(&key) {
                return false;
            }
            self.entries.retain(|key, entry| {
                let is_short = self.bytes_max < self.bytes + bytes;
                let goes = is_short && is_table(*key, entry) && !priority.wanted.contains(key);
                if goes {
                    self.bytes -= entry.bytes;
                    table_bytes -= entry.bytes;
                }
                !goes
            });
        }
        self.bytes + bytes <= self.bytes_max || self.bytes == table_bytes
    }

    /// Drops unprotected entries, the oldest first, and returns whether so many more bytes fit.
    fn make_room(&mut self, bytes: u64, now: Instant) -> bool {
        if self.bytes + bytes <= self.bytes_max {
            return true;
        }
        let replaceable = self.entries.iter().filter(|(_, entry)| entry.is_replaceable(now));
        let mut victims =
            Vec::from_iter(replaceable.map(|(key, entry)| (entry.protected_until, *key)));
        victims.dyn_sort();
        // Some spare room saves the next small entries a search.
        let limit = self.bytes_max - self.bytes_max / 32;
        for (_, key) in victims {
            if self.bytes + bytes <= limit {
                break;
            }
            self.bytes -= self.entries.remove(&key).map_or(0, |entry| entry.bytes);
        }
        self.bytes + bytes <= self.bytes_max
    }
}

impl<V, E> Entry<V, E> {
    fn new(bytes: u64, stage: EntryState<V>, now: Instant) -> Self {
        let bytes = bytes.max(ENTRY_BYTES_MIN);
        Entry {
            bytes,
            stage,
            failure: None,
            retry_after: Duration::ZERO,
            protected_until: now,
            is_ahead: false,
        }
    }

    fn memory_bytes(&self) -> u64 {
        match self.stage {
            EntryState::Loading | EntryState::Ready(_) => self.bytes,
            EntryState::Queued | EntryState::Failed(_) => 0,
        }
    }

    fn is_replaceable(&self, now: Instant) -> bool {
        self.is_ready() && self.protected_until <= now
    }

    fn is_ready(&self) -> bool {
        matches!(self.stage, EntryState::Ready(_))
    }
}

fn is_block((_, position): Key) -> bool {
    position.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    type Numbers = Cache<u64, u64, &'static str>;

    fn key(number: u64) -> Key {
        (SegmentId::default(), Some(Position(number)))
    }

    #[test]
    fn a_hundred_readers_get_their_blocks_in_order_within_the_limit() {
        let mut cache = Numbers::new(4 * MIB);
        let mut now = Instant::now();
        let mut waiting = Vec::from_iter(0..100);
        let mut downloads = Vec::new();
        for _ in 0..1000 {
            waiting.retain(|&number| {
                cache.get(Reader::default(), (key(number), MIB), || number, now) != Ok(Some(number))
            });
            while let Some(number) = cache.next_download(now) {
                cache.finish(key(number), Ok(number), now);
                downloads.push(number);
                assert!(cache.bytes <= 4 * MIB);
            }
            now += Duration::from_millis(100);
        }
        assert_eq!((waiting, downloads), (Vec::new(), Vec::from_iter(0..100)));
        assert!(cache.drop_idle(now + 2 * IDLE_MAX));
        assert_eq!(cache.bytes, 0);
    }

    #[test]
    fn readers_whose_tables_exceed_the_cache_take_turns_within_the_limit() {
        let id = |number: u8| SegmentId { log: [number; 8], ..SegmentId::default() };
        for (tables, peak) in [(1, 8), (3, 8), (9, 10)] {
            let mut cache = Cache::<Key, (), ()>::new(8 * MIB);
            let mut now = Instant::now();
            let mut waiting = Vec::from_iter(0..100);
            for _ in 0..50_000 {
                waiting.retain(|&number| {
                    let tables = (number..number + tables).map(|number| (id(number), None));
                    let mut keys = tables.chain([(id(number), Some(Position(0)))]);
                    keys.any(|key| cache.get(id(number), (key, MIB), || key, now) == Ok(None))
                });
                while let Some(key) = cache.next_download(now) {
                    cache.finish(key, Ok(()), now);
                    assert!(cache.bytes <= peak * MIB, "{tables} tables for each reader");
                }
                now += Duration::from_millis(100);
            }
            assert_eq!(waiting.len(), 0, "{tables} tables for each reader");
        }
    }

    #[test]
    fn a_block_above_the_limit_loads_alone() {
        let mut cache = Numbers::new(4 * MIB);
        let now = Instant::now();
        (0..2).for_each(|number| {
            assert_eq!(
                cache.get(Reader::default(), (key(number), 9 * MIB), || number, now),
                Ok(None)
            )
        });
        assert_eq!([cache.next_download(now), cache.next_download(now)], [Some(0), None]);
        cache.finish(key(0), Ok(0), now);
        assert_eq!(cache.next_download(now + UNREAD_FOR), Some(1));
        assert_eq!(cache.bytes, 9 * MIB);
    }

    #[test]
    fn a_failure_is_repeated_after_a_pause_and_shown_until_a_success() {
        let mut cache = Numbers::new(4 * MIB);
        let now = Instant::now();
        assert!(cache.begin_ahead(&[(key(0), MIB)], now));
        cache.finish(key(0), Err("away"), now);
        for (now, download) in [(now, None), (now + BACKOFF.first, Some(0))] {
            assert_eq!(cache.get(Reader::default(), (key(0), MIB), || 0, now), Err("away"));
            assert_eq!(cache.next_download(now), download);
        }
        cache.finish(key(0), Err("away"), now);
        for (pauses, download) in [(1, None), (2, Some(0))] {
            assert_eq!(
                cache.get(Reader::default(), (key(0), MIB), || 0, now + pauses * BACKOFF.first),
                Err("away")
            );
            assert_eq!(cache.next_download(now), download);
        }
        cache.finish(key(0), Ok(7), now);
        assert_eq!(cache.get(Reader::default(), (key(0), MIB), || 0, now), Ok(Some(7)));
    }

    #[test]
    fn read_ahead_leaves_room_for_waiting_readers() {
        let mut cache = Numbers::new(6 * MIB);
        let now = Instant::now();
        assert_eq!(
            (0..6).filter(|number| cache.begin_ahead(&[(key(*number), MIB)], now)).count(),
            4
        );
    }
}
