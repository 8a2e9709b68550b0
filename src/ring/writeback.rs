//! Background syncs that write their file back in pieces.
//!
//! A sync of megabytes computes for milliseconds without a pause, and whoever wants that core
//! waits. A piece at a time, the thread sleeps in between. That leaves the device idle too, so it
//! is done only while the shard appends slowly, and slower than the pieces go, and not for long.

use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::io::{Errno, Result};

use crate::ring::setup::errno_of;
use crate::units::usize_of;

/// At 1 MiB the producers' p99 is that of whole syncs.
const PIECE_BYTES: u64 = 256 << 10;
/// A shorter tail is over soon enough, and a longer one is far behind already.
const TAIL_BYTES: Range<u64> = 1 << 20..256 << 20;
/// Appends come in bursts; so much may they be ahead of the pieces.
const LEAD_BYTES_MAX: u64 = 1 << 20;
/// Beside faster appends, the wake-ups of the pieces cost throughput.
const APPENDED_BYTES_PER_US_MAX: u128 = 256;
/// The shard may append nothing because its producers wait for this very sync.
const TIME_MAX: Duration = Duration::from_millis(50);

/// `fdatasync` of a file whose `tail` is new. `appended` counts the bytes that the shard writes.
pub(super) fn sync_in_pieces(file: &OwnedFd, tail: Range<u64>, appended: &AtomicU64) -> Result<()> {
    let (before, began) = (appended.load(Ordering::Relaxed), Instant::now());
    let since = || (appended.load(Ordering::Relaxed) - before, began.elapsed());
    write_back(tail, since, |at, flags| sync_range(file, at, flags))?;
    rustix::fs::fdatasync(file)
}

/// `since` gives the bytes that were appended meanwhile, and the time that has passed.
fn write_back(
    tail: Range<u64>,
    since: impl Fn() -> (u64, Duration),
    mut piece: impl FnMut(u64, libc::c_uint) -> Result<()>,
) -> Result<()> {
    // Without flags the call does nothing, so only a filter of system calls can refuse it.
    if !TAIL_BYTES.contains(&tail.end.saturating_sub(tail.start)) || piece(0, 0).is_err() {
        return Ok(());
    }
    // No piece reaches into the page that is being appended to.
    let [from, to] = [tail.start, tail.end].map(|at| at - at % PIECE_BYTES);
    for at in (from..to).step_by(usize_of(PIECE_BYTES)) {
        let (appended, passed) = since();
        let lead = appended.saturating_sub(LEAD_BYTES_MAX);
        let is_fast = APPENDED_BYTES_PER_US_MAX * passed.as_micros() < lead.into();
        if at - from < lead || is_fast || TIME_MAX <= passed {
            break;
        }
        // The kernel reports a failed write once: `fdatasync` would not know of it any more.
        piece(at, libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER)?;
    }
    Ok(())
}

fn sync_range(file: &OwnedFd, at: u64, flags: libc::c_uint) -> Result<()> {
    let [at, length] = [at, PIECE_BYTES].map(u64::cast_signed);
    // SAFETY: the call takes numbers only, and the borrow keeps the descriptor open.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), at, length, flags) } {
        0 => Ok(()),
        _ => Err(Errno::from_raw_os_error(errno_of(&std::io::Error::last_os_error()))),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const KIB: u64 = 1 << 10;

    /// Where the pieces begin, in KiB, when so many KiB and milliseconds come during each.
    fn begins(tail: Range<u64>, (kib, ms): (u64, u64)) -> Vec<u64> {
        let begins = RefCell::new(Vec::new());
        let since = || {
            let count = crate::units::u64_of(begins.borrow().len());
            (count * kib * KIB, Duration::from_millis(count * ms))
        };
        let outcome = write_back(tail.start * KIB..tail.end * KIB, since, |at, flags| {
            begins.borrow_mut().extend((flags != 0).then_some(at / KIB));
            Ok(())
        });
        assert_eq!(outcome, Ok(()));
        begins.into_inner()
    }

    #[test]
    fn pieces_cover_a_tail_but_for_its_end() {
        assert_eq!(begins(300..1600, (0, 0)), [256, 512, 768, 1024, 1280]);
        assert_eq!(begins(0..1024, (0, 0)), [0, 256, 512, 768]);
    }

    #[test]
    fn short_and_huge_tails_are_synced_at_once() {
        assert_eq!(begins(0..1023, (0, 0)).len(), 0);
        assert_eq!(begins(0..256 << 10, (0, 0)).len(), 0);
    }

    #[test]
    fn pieces_end_when_appends_outrun_them_or_are_fast_or_time_is_up() {
        assert_eq!(begins(0..64 << 10, (0, 0)).len(), 256);
        assert_eq!(begins(0..64 << 10, (128, 0)).len(), 9);
        assert_eq!(begins(0..64 << 10, (256, 1)).len(), 50);
        assert_eq!(begins(0..64 << 10, (512, 4)).len(), 5);
        assert_eq!(begins(0..64 << 10, (2048, 0)).len(), 1);
        assert_eq!(begins(0..64 << 10, (0, 10)).len(), 5);
    }

    #[test]
    fn a_failed_piece_fails_the_sync_and_a_forbidden_call_does_not() {
        let idle = || (0, Duration::ZERO);
        let second_fails = |at, _| if at == PIECE_BYTES { Err(Errno::IO) } else { Ok(()) };
        assert_eq!(write_back(0..1 << 20, idle, second_fails), Err(Errno::IO));
        assert_eq!(write_back(0..1 << 20, idle, |_, _| Err(Errno::PERM)), Ok(()));
    }
}
