//! Background syncs that write their file back in pieces, and wait for each.
//!
//! A whole sync puts megabytes into the device's queue. The file system's own small requests wait
//! behind them, some with a lock that the next append needs. It also computes for milliseconds
//! without a pause, and whoever wants that core waits. Pieces do neither, but they leave the device
//! idle in between, so the logs say how much [`WritebackPriority`] there is.

use std::mem::replace;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::io::Result;

use crate::disk::sparse::trailing_hole;

/// At low append rates, larger pieces hurt produce p99 as much as one `fdatasync` of the file.
const SMALL_BYTES: u64 = 256 << 10;
/// At high append rates, the wake-ups of small pieces cost throughput.
const MEDIUM_BYTES: u64 = 1 << 20;
/// Two of these keep a device busy.
const LARGE_BYTES: u64 = 2 << 20;
/// A shorter tail is over soon enough, and a longer one is far behind already.
const TAIL_BYTES: Range<u64> = 1 << 20..512 << 20;
/// Appends come in bursts; so much may they be ahead of small pieces.
const LEAD_BYTES_MAX: u64 = 1 << 20;
/// Up to here appends are slow.
const APPENDED_BYTES_PER_US_MAX: u128 = 256;
/// How long pieces go on while somebody may be waiting for this very sync.
const BRIEF: Duration = Duration::from_millis(50);

/// How soon a shard needs its background syncs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WritebackPriority {
    /// Nobody waits for them: one piece of one file at a time.
    None,
    /// Producers are about to be slowed: two large pieces of one file at a time.
    Behind,
    /// An acknowledgement may come to wait for one: pieces only briefly, at low append rates.
    #[default]
    Awaited,
    /// No pieces.
    Full,
}

/// Begins to write a range of a file back, and waits for that if told to. An empty range fails only
/// if the call is forbidden.
pub type SyncRange = fn(&OwnedFd, Range<u64>, bool) -> Result<()>;

/// What a shard shares with the threads of its background syncs.
#[derive(Debug)]
pub struct Writeback {
    sync_range: SyncRange,
    priority: Mutex<WritebackPriority>,
    appended: AtomicU64,
    /// Held by the file whose turn it is.
    turn: Mutex<()>,
}

impl Writeback {
    /// Its syncs count as awaited until it is told otherwise.
    pub fn new(sync_range: SyncRange) -> Writeback {
        let (priority, appended, turn) = Default::default();
        Writeback { sync_range, priority, appended, turn }
    }

    /// Holds from the next piece on, also for syncs that are in flight.
    pub fn set_writeback_priority(&self, priority: WritebackPriority) {
        *lock(&self.priority) = priority;
    }

    /// The shard has written so many bytes, to any file.
    pub fn note_appended(&self, bytes: u64) {
        self.appended.fetch_add(bytes, Ordering::Relaxed);
    }

    /// `fdatasync` of a file whose `tail` is new. Blocks.
    ///
    /// # Errors
    /// Also those of a piece: the kernel reports a failed write once, so `fdatasync` would not.
    pub fn sync(&self, file: &OwnedFd, tail: Range<u64>) -> Result<()> {
        let is_worth_it = TAIL_BYTES.contains(&tail.end.saturating_sub(tail.start));
        if is_worth_it && (self.sync_range)(file, 0..0, false).is_ok() {
            self.write_back(file, tail)?;
        }
        rustix::fs::fdatasync(file)
    }

    fn write_back(&self, file: &OwnedFd, tail: Range<u64>) -> Result<()> {
        let before = self.appended.load(Ordering::Relaxed);
        let began = Instant::now();
        let takes_turns =
            matches!(*lock(&self.priority), WritebackPriority::None | WritebackPriority::Behind);
        let _turn = takes_turns.then(|| lock(&self.turn));
        let written = tail.end;
        let mut pieces = Pieces::of(tail);
        let mut in_flight = None;
        loop {
            let priority = *lock(&self.priority);
            let appended = self.appended.load(Ordering::Relaxed) - before;
            let look = Look {
                priority,
                length: length_of(file, written),
                appended,
                passed: began.elapsed(),
            };
            let Some(piece) = pieces.next(look) else { return Ok(()) };
            let overlaps = priority == WritebackPriority::Behind;
            (self.sync_range)(file, piece.clone(), !overlaps)?;
            if let Some(former) = replace(&mut in_flight, overlaps.then_some(piece)) {
                (self.sync_range)(file, former, true)?;
            }
        }
    }
}

/// The length of a file's data, which has at least `written` bytes. Returns 0 if the file can't be
/// examined; the sync will report why.
fn length_of(file: &OwnedFd, written: u64) -> u64 {
    if let Some(hole) = trailing_hole(file, written) {
        // The last block before it may be the one that is being appended to.
        return hole.saturating_sub(1).max(written);
    }
    rustix::fs::fstat(file).ok().and_then(|it| u64::try_from(it.st_size).ok()).unwrap_or(0)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How things stand before a piece; `appended` and `passed` count from the sync's beginning.
#[derive(Clone, Copy)]
struct Look {
    priority: WritebackPriority,
    /// The current length of the file's data. `fdatasync` would write all new data at once.
    length: u64,
    appended: u64,
    passed: Duration,
}

/// One sync's way through its file.
struct Pieces {
    done: Range<u64>,
    /// A file that grows as fast as it is written back is followed no further.
    end_max: u64,
    /// What the shard has appended, and when that last changed.
    appended: (u64, Duration),
}

impl Pieces {
    fn of(tail: Range<u64>) -> Pieces {
        let at = tail.start - tail.start % SMALL_BYTES;
        let end_max = 2 * tail.end - tail.start;
        Pieces { done: at..at, end_max, appended: (0, Duration::ZERO) }
    }

    fn next(&mut self, look: Look) -> Option<Range<u64>> {
        if self.appended.0 != look.appended {
            self.appended = (look.appended, look.passed);
        }
        // A silent shard has no appends to spare, and may be blocked by this sync.
        if self.appended.1 + BRIEF <= look.passed {
            return None;
        }
        let lead = look.appended.saturating_sub(LEAD_BYTES_MAX);
        let is_slow = u128::from(lead) <= APPENDED_BYTES_PER_US_MAX * look.passed.as_micros();
        let keeps_up = is_slow && lead <= self.done.end - self.done.start;
        let bytes = match look.priority {
            WritebackPriority::None if is_slow => SMALL_BYTES,
            WritebackPriority::None => MEDIUM_BYTES,
            WritebackPriority::Behind => LARGE_BYTES,
            WritebackPriority::Awaited if keeps_up && look.passed < BRIEF => SMALL_BYTES,
            WritebackPriority::Awaited | WritebackPriority::Full => return None,
        };
        // A rest is left to `fdatasync`: no piece reaches into the page that is being appended to.
        let piece = self.done.end..self.done.end + bytes;
        self.done.end = piece.end;
        (piece.end <= look.length.min(self.end_max)).then_some(piece)
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    const KIB: u64 = 1 << 10;
    const LONG: Range<u64> = 0..64 << 10;

    /// Where the pieces begin, in KiB, when the shard appends so many KiB to other files during
    /// each, and so many milliseconds pass.
    fn begins(priority: WritebackPriority, tail: Range<u64>, kib: u64, ms: u64) -> Vec<u64> {
        let mut pieces = Pieces::of(tail.start * KIB..tail.end * KIB);
        let looks = (0..).map(|count| Look {
            priority,
            length: tail.end * KIB,
            appended: count * kib * KIB,
            passed: Duration::from_millis(count * ms),
        });
        looks.map_while(|look| Some(pieces.next(look)?.start / KIB)).collect()
    }

    #[test]
    fn pieces_cover_a_tail_but_for_its_end() {
        assert_eq!(
            begins(WritebackPriority::Awaited, 300..1600, 0, 0),
            [256, 512, 768, 1024, 1280]
        );
        assert_eq!(begins(WritebackPriority::Awaited, 0..1024, 0, 0), [0, 256, 512, 768]);
        assert_eq!(begins(WritebackPriority::Full, LONG, 0, 0).len(), 0);
    }

    #[test]
    fn awaited_pieces_end_when_appends_outrun_them_or_are_fast_or_time_is_up() {
        let loads = [(0, 0), (128, 0), (256, 1), (512, 4), (2048, 0), (0, 10)];
        assert_eq!(
            loads.map(|(kib, ms)| begins(WritebackPriority::Awaited, LONG, kib, ms).len()),
            [256, 9, 50, 5, 1, 5]
        );
    }

    #[test]
    fn other_pieces_grow_with_the_load_and_end_only_beside_a_silent_shard() {
        assert_eq!(begins(WritebackPriority::None, LONG, 2048, 10).len(), 256);
        assert_eq!(begins(WritebackPriority::None, 0..4096, 2048, 1), [0, 256, 1280, 2304]);
        assert_eq!(begins(WritebackPriority::Behind, LONG, 2048, 10).len(), 32);
        assert_eq!(
            [WritebackPriority::None, WritebackPriority::Behind]
                .map(|it| begins(it, LONG, 0, 10).len()),
            [5, 5]
        );
    }

    #[test]
    fn pieces_follow_a_growing_file_for_the_length_of_its_tail() {
        let mut pieces = Pieces::of(4 << 20..6 << 20);
        let look = Look {
            priority: WritebackPriority::Behind,
            length: 1 << 30,
            appended: 0,
            passed: Duration::ZERO,
        };
        let all = Vec::from_iter(std::iter::from_fn(|| pieces.next(look)));
        assert_eq!(all, [4 << 20..6 << 20, 6 << 20..8 << 20]);
    }

    #[test]
    fn the_hole_of_a_preallocated_file_is_no_data() {
        let mut file = tempfile::tempfile().expect("a temporary file");
        std::io::Write::write_all(&mut file, &vec![1; 1 << 20]).expect("there is space");
        file.set_len(1 << 30).expect("a hole takes no space");
        let file = OwnedFd::from(file);
        // The page cache may count a whole folio as data.
        assert!(((1 << 20) - 1..2 << 20).contains(&length_of(&file, 1_000)));
        rustix::fs::ftruncate(&file, 1 << 20).expect("it is ours");
        assert_eq!(length_of(&file, 1_000), 1 << 20);
    }

    #[test]
    fn a_failed_piece_fails_the_sync_and_a_forbidden_call_does_not() {
        let file = tempfile::tempfile().expect("a temporary file");
        file.set_len(1 << 20).expect("a hole takes no space");
        let file = OwnedFd::from(file);
        let failing =
            Writeback::new(|_, it, _| if it.is_empty() { Ok(()) } else { Err(Errno::IO) });
        assert_eq!(failing.sync(&file, 0..1 << 20), Err(Errno::IO));
        assert_eq!(failing.sync(&file, 1..1 << 20), Ok(()), "too short for pieces");
        assert_eq!(failing.sync(&file, 0..512 << 20), Ok(()), "too long");
        assert_eq!(Writeback::new(|_, _, _| Err(Errno::PERM)).sync(&file, 0..1 << 20), Ok(()));
    }
}
