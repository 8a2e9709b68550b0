//! Background syncs that write their file back in pieces, and wait for each piece.
//!
//! A plain `fdatasync` puts megabytes into the device's queue. The file system's own small requests
//! wait behind them, and some of those hold a lock that the next append needs. Such a sync also
//! computes for milliseconds without a pause, which delays every thread that wants its core.
//!
//! Pieces avoid both problems, but the device is idle between them. So the logs set a
//! [`WritebackPriority`], which decides whether there are pieces and how large they are.
//!
//! A file's *tail* is the range that was written since its last sync.

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::io::Result;

use crate::disk::sparse::trailing_hole;

/// At low append rates, larger pieces hurt produce p99 as much as one `fdatasync` of the file.
const SMALL_PIECE_BYTES: u64 = 256 << 10;
/// At high append rates, the wake-ups of smaller pieces cost throughput.
const MEDIUM_PIECE_BYTES: u64 = 1 << 20;
/// Two pieces of this size keep a device busy.
const LARGE_PIECE_BYTES: u64 = 2 << 20;
/// The lengths of the tails that are written back in pieces. A shorter tail is synced quickly
/// anyway, and with a longer one the writeback lags far behind already.
const PACED_TAIL_BYTES: Range<u64> = (1 << 20)..(512 << 20);
/// Appends come in bursts, so this many appended bytes are ignored when deciding whether the append
/// rate is low, and whether small pieces keep up with it.
const BURST_BYTES_MAX: u64 = 1 << 20;
/// The highest append rate that counts as low, in bytes per microsecond.
const LOW_RATE_BYTES_PER_US: u128 = 256;
/// The longest time for which a sync uses pieces while somebody may be waiting for it. Any sync
/// also stops using pieces when the shard has appended nothing for this long.
const AWAITED_DELAY_MAX: Duration = Duration::from_millis(50);

/// The urgency of a shard's background syncs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WritebackPriority {
    /// Nobody waits for the syncs. One piece of one file is written at a time.
    None,
    /// Producers are about to be slowed. Two large pieces of one file are written at a time.
    Behind,
    /// An acknowledgement may come to wait for a sync. Pieces are used only briefly, and only at
    /// low append rates.
    #[default]
    Awaited,
    /// The syncs run at full speed, without pieces.
    Full,
}

/// Starts the writeback of a range of a file, as `sync_file_range(2)` does. If the last argument is
/// `true`, it also waits for the writeback. For an empty range it fails only if the system call is
/// forbidden.
pub type SyncRange = fn(&OwnedFd, Range<u64>, bool) -> Result<()>;

/// The state that a shard shares with the threads of its background syncs.
#[derive(Debug)]
pub struct Writeback {
    sync_range: SyncRange,
    priority: Mutex<WritebackPriority>,
    /// The number of bytes that the shard has written, to any file.
    appended: AtomicU64,
    /// Syncs that nobody awaits hold this lock, so that they write back one file at a time.
    one_file_at_a_time: Mutex<()>,
}

impl Writeback {
    /// Creates the state with the priority [`WritebackPriority::Awaited`].
    pub fn new(sync_range: SyncRange) -> Writeback {
        Writeback {
            sync_range,
            priority: Mutex::default(),
            appended: AtomicU64::new(0),
            one_file_at_a_time: Mutex::new(()),
        }
    }

    /// Sets the priority. It applies from the next piece on, also to syncs that are in flight.
    pub fn set_writeback_priority(&self, priority: WritebackPriority) {
        *lock(&self.priority) = priority;
    }

    /// Records that the shard has written `bytes` bytes, to any file.
    pub fn note_appended(&self, bytes: u64) {
        self.appended.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Writes the file's `tail` back in pieces if that is worthwhile, and then calls `fdatasync`.
    /// The call blocks.
    ///
    /// # Errors
    /// Those of `fdatasync`, and those of a piece. The kernel reports a failed write only once, so
    /// `fdatasync` would not repeat the error of a piece.
    pub fn sync(&self, file: &OwnedFd, tail: Range<u64>) -> Result<()> {
        let tail_bytes = tail.end.saturating_sub(tail.start);
        if PACED_TAIL_BYTES.contains(&tail_bytes) && self.is_sync_range_allowed(file) {
            self.write_back(file, tail)?;
        }
        rustix::fs::fdatasync(file)
    }

    fn is_sync_range_allowed(&self, file: &OwnedFd) -> bool {
        self.start_range(file, 0..0).is_ok()
    }

    /// Starts the writeback of a range, and returns at once.
    fn start_range(&self, file: &OwnedFd, range: Range<u64>) -> Result<()> {
        let waits = false;
        (self.sync_range)(file, range, waits)
    }

    /// Writes a range back, and waits until that is done.
    fn complete_range(&self, file: &OwnedFd, range: Range<u64>) -> Result<()> {
        let waits = true;
        (self.sync_range)(file, range, waits)
    }

    fn write_back(&self, file: &OwnedFd, tail: Range<u64>) -> Result<()> {
        let appended_at_start = self.appended.load(Ordering::Relaxed);
        let start_time = Instant::now();
        let is_unawaited =
            matches!(*lock(&self.priority), WritebackPriority::None | WritebackPriority::Behind);
        let _guard = if is_unawaited { Some(lock(&self.one_file_at_a_time)) } else { None };

        let tail_end = tail.end;
        let mut pieces = Pieces::of(tail);
        let mut in_flight = None;
        loop {
            let priority = *lock(&self.priority);
            let appended = self.appended.load(Ordering::Relaxed) - appended_at_start;
            let conditions = Conditions {
                priority,
                length: data_length(file, tail_end),
                appended,
                elapsed: start_time.elapsed(),
            };
            let Some(piece) = pieces.next(conditions) else { return Ok(()) };

            let previous_piece = in_flight.take();
            if priority == WritebackPriority::Behind {
                // This piece overlaps with the previous one, so the device is never idle.
                self.start_range(file, piece.clone())?;
                in_flight = Some(piece);
            } else {
                self.complete_range(file, piece)?;
            }
            if let Some(previous_piece) = previous_piece {
                self.complete_range(file, previous_piece)?;
            }
        }
    }
}

/// The length of a file's data, which is known to have at least `written` bytes. Returns 0 if the
/// file can't be examined; the sync will report why.
fn data_length(file: &OwnedFd, written: u64) -> u64 {
    if let Some(hole) = trailing_hole(file, written) {
        // The last block before the hole may be the one that is being appended to.
        return hole.saturating_sub(1).max(written);
    }
    let Ok(stat) = rustix::fs::fstat(file) else { return 0 };
    u64::try_from(stat.st_size).unwrap_or(0)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The inputs from which a sync's next piece is chosen.
#[derive(Clone, Copy)]
struct Conditions {
    priority: WritebackPriority,
    /// The current length of the file's data. Pieces follow a growing file, because `fdatasync`
    /// would write all new data at once.
    length: u64,
    /// The number of bytes that the shard has written since the sync began.
    appended: u64,
    /// The time since the sync began.
    elapsed: Duration,
}

/// Divides the writeback of one sync into pieces.
struct Pieces {
    /// The range that the pieces so far cover.
    covered: Range<u64>,
    /// No piece ends after this position. Without the limit, a file that grows as fast as it is
    /// written back would never be synced.
    end_max: u64,
    /// The latest value of [`Conditions::appended`].
    appended: u64,
    /// The value of [`Conditions::elapsed`] when `appended` last changed.
    last_append: Duration,
}

impl Pieces {
    fn of(tail: Range<u64>) -> Pieces {
        let start = tail.start - tail.start % SMALL_PIECE_BYTES;
        // If the file grows, the pieces may go past the tail's end by at most the tail's length.
        let end_max = 2 * tail.end - tail.start;
        Pieces { covered: start..start, end_max, appended: 0, last_append: Duration::ZERO }
    }

    /// Returns the next piece, or `None` if the rest is left to `fdatasync`.
    fn next(&mut self, conditions: Conditions) -> Option<Range<u64>> {
        let Conditions { priority, length, appended, elapsed } = conditions;
        if self.appended != appended {
            self.appended = appended;
            self.last_append = elapsed;
        }
        // If the shard has stopped appending, pieces protect nothing. The shard may even be blocked
        // by this sync.
        if self.last_append + AWAITED_DELAY_MAX <= elapsed {
            return None;
        }

        let sustained_bytes = appended.saturating_sub(BURST_BYTES_MAX);
        let is_rate_low =
            u128::from(sustained_bytes) <= LOW_RATE_BYTES_PER_US * elapsed.as_micros();
        let keeps_up = is_rate_low && sustained_bytes <= self.covered.end - self.covered.start;
        let piece_bytes = match priority {
            WritebackPriority::None if is_rate_low => SMALL_PIECE_BYTES,
            WritebackPriority::None => MEDIUM_PIECE_BYTES,
            WritebackPriority::Behind => LARGE_PIECE_BYTES,
            WritebackPriority::Awaited if keeps_up && elapsed < AWAITED_DELAY_MAX => {
                SMALL_PIECE_BYTES
            }
            WritebackPriority::Awaited | WritebackPriority::Full => return None,
        };

        let piece = self.covered.end..self.covered.end + piece_bytes;
        self.covered.end = piece.end;
        // A partial piece is left out, so that none reaches the page that is being appended to.
        (piece.end <= length.min(self.end_max)).then_some(piece)
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    const KIB: u64 = 1 << 10;
    const LONG: Range<u64> = 0..64 << 10;

    /// Returns the starts of the pieces, in KiB. During each piece the shard appends `kib` KiB to
    /// other files, and `ms` milliseconds pass.
    fn begins(priority: WritebackPriority, tail: Range<u64>, kib: u64, ms: u64) -> Vec<u64> {
        let mut pieces = Pieces::of(tail.start * KIB..tail.end * KIB);
        let history = (0..).map(|count| Conditions {
            priority,
            length: tail.end * KIB,
            appended: count * kib * KIB,
            elapsed: Duration::from_millis(count * ms),
        });
        history.map_while(|conditions| Some(pieces.next(conditions)?.start / KIB)).collect()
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
                .map(|priority| begins(priority, LONG, 0, 10).len()),
            [5, 5]
        );
    }

    #[test]
    fn pieces_follow_a_growing_file_for_the_length_of_its_tail() {
        let mut pieces = Pieces::of(4 << 20..6 << 20);
        let conditions = Conditions {
            priority: WritebackPriority::Behind,
            length: 1 << 30,
            appended: 0,
            elapsed: Duration::ZERO,
        };
        let ranges: Vec<_> = std::iter::from_fn(|| pieces.next(conditions)).collect();
        assert_eq!(ranges, [4 << 20..6 << 20, 6 << 20..8 << 20]);
    }

    #[test]
    fn the_hole_of_a_preallocated_file_is_no_data() {
        let mut file = tempfile::tempfile().expect("a temporary file");
        std::io::Write::write_all(&mut file, &vec![1; 1 << 20]).expect("there is space");
        file.set_len(1 << 30).expect("a hole takes no space");
        let file = OwnedFd::from(file);
        // The page cache may count a whole folio as data.
        assert!(((1 << 20) - 1..2 << 20).contains(&data_length(&file, 1_000)));
        rustix::fs::ftruncate(&file, 1 << 20).expect("it is ours");
        assert_eq!(data_length(&file, 1_000), 1 << 20);
    }

    #[test]
    fn a_failed_piece_fails_the_sync_and_a_forbidden_call_does_not() {
        let file = tempfile::tempfile().expect("a temporary file");
        file.set_len(1 << 20).expect("a hole takes no space");
        let file = OwnedFd::from(file);
        let failing =
            Writeback::new(|_, range, _| if range.is_empty() { Ok(()) } else { Err(Errno::IO) });
        assert_eq!(failing.sync(&file, 0..1 << 20), Err(Errno::IO));
        assert_eq!(failing.sync(&file, 1..1 << 20), Ok(()), "too short for pieces");
        assert_eq!(failing.sync(&file, 0..512 << 20), Ok(()), "too long");
        assert_eq!(Writeback::new(|_, _, _| Err(Errno::PERM)).sync(&file, 0..1 << 20), Ok(()));
    }
}
