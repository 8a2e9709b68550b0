//! A budget for the page cache, which a container is charged for. The newest records may stay in
//! the cache, and a thread periodically tells the kernel to drop all others.
//!
//! The thread looks only at the files, so it does not matter who has filled the cache: producers,
//! consumers of old records, the cleaner or an earlier server. The kernel cannot drop a dirty page,
//! so such a page goes in a later pass, after it has been written back.

use std::cmp::Reverse;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, SystemTime};

use rustix::fs::{Advice, OFlags, fadvise};
use rustix::time::{ClockId, clock_gettime};

use crate::format::names::{FileKind, PartitionDirectory, SegmentFile, Suffix};
use crate::internals::fs;
use crate::internals::sparse::{is_sparse, trailing_hole};
use crate::sorting::DynSort;
use crate::units::{ByteCount, u64_of};

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The pause after a pass is this multiple of the CPU time that the pass took.
const PAUSE_FACTOR: u32 = 10;
/// An active segment that has grown within this time may have consumers at its end.
const GROWING: Duration = Duration::from_secs(30);
/// The first bytes of a preallocated segment's hole stay in the cache, because appends may be
/// filling them by the time that the hole is dropped.
const HOLE_KEPT_BYTES: u64 = 2 << 20;

struct Segment {
    path: PathBuf,
    /// The length of the segment's records. A preallocated file is longer.
    length: u64,
    priority: Priority,
}

/// The order in which segments get a part of the budget. The least value comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// The segment is active and has grown recently.
    Growing,
    /// The segment was last modified at this time. Newer segments come first.
    ByAge(Reverse<SystemTime>),
    /// The segment awaits its removal.
    Deleted,
}

/// The beginning of a file, which does not fit into the budget.
struct Excess {
    path: PathBuf,
    bytes: NonZeroU64,
}

/// Runs the thread until the sender of `stopped` is dropped.
pub fn run(root: &Path, budget: ByteCount, stopped: &Receiver<()>) {
    let is_stopped = || stopped.try_recv() == Err(TryRecvError::Disconnected);
    let mut pause = PAUSE_MIN;
    while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let cpu_before = thread_cpu_time();

        let mut segments = Vec::new();
        for (_, folder) in parsed_entries(root, |name| PartitionDirectory::parse(name).ok()) {
            if is_stopped() {
                break;
            }
            segments.extend(segments_in(&folder));
        }

        for Excess { path, bytes } in beyond_budget(segments, budget) {
            if is_stopped() {
                break;
            }
            // The file may have been deleted meanwhile. After any failure the next pass retries.
            if let Ok(file) = open(&path) {
                let _ = fadvise(file, 0, Some(bytes), Advice::DontNeed);
            }
        }

        let cpu_used = thread_cpu_time() - cpu_before;
        pause = (cpu_used * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}

fn open(path: &Path) -> rustix::io::Result<OwnedFd> {
    fs::open_flags(path, OFlags::RDONLY | OFlags::NONBLOCK).map(OwnedFd::from)
}

/// Drops the zeros after the records of a preallocated segment, which read-ahead or a backup may
/// have put into the cache. Returns the position at which the records end.
fn drop_hole(path: &Path) -> Option<u64> {
    let file = open(path).ok()?;
    let hole_start = trailing_hole(&file, 0)?;
    let _ = fadvise(&file, hole_start + HOLE_KEPT_BYTES, None, Advice::DontNeed);
    Some(hole_start)
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("it is not negative")
}

/// Returns the parts of the files that do not fit into the budget. The growing segments share the
/// budget evenly, and the newest of the other segments get the rest.
fn beyond_budget(mut segments: Vec<Segment>, budget: ByteCount) -> Vec<Excess> {
    // Short segments come first, so that longer ones get the part of a share that stays unused.
    segments.dyn_sort_by_key(|segment| (segment.priority, segment.length));
    let growing_count = segments.partition_point(|segment| segment.priority == Priority::Growing);

    let mut budget_left = budget.0;
    let mut excesses = Vec::new();
    for (index, segment) in segments.into_iter().enumerate() {
        let growing_left = growing_count.saturating_sub(index);
        let share = budget_left / u64_of(growing_left.max(1));
        let kept_bytes = segment.length.min(share);
        budget_left -= kept_bytes;
        if let Some(bytes) = NonZeroU64::new(segment.length - kept_bytes) {
            excesses.push(Excess { path: segment.path, bytes });
        }
    }
    excesses
}

fn segments_in(folder: &Path) -> Vec<Segment> {
    let parse_log = |name: &str| SegmentFile::parse(name).filter(|file| file.kind == FileKind::Log);
    let logs: Vec<(SegmentFile, PathBuf)> = parsed_entries(folder, parse_log).collect();
    let active = logs.iter().map(|(name, _)| *name).max();

    let mut segments = Vec::new();
    for (name, path) in logs {
        let Ok(metadata) = fs::metadata(&path) else { continue };
        if !metadata.is_file() {
            continue;
        }
        let Ok(modified) = metadata.modified() else { continue };

        let is_active = Some(name) == active;
        let priority = if name.suffix == Suffix::Deleted {
            Priority::Deleted
        } else if is_active && modified.elapsed().unwrap_or_default() < GROWING {
            Priority::Growing
        } else {
            Priority::ByAge(Reverse(modified))
        };

        let mut length = metadata.len();
        let may_have_hole = is_active && is_sparse(length, metadata.blocks());
        if may_have_hole && let Some(records_end) = drop_hole(&path) {
            length = records_end;
        }
        segments.push(Segment { path, length, priority });
    }
    segments
}

/// Lists the entries of a folder whose names `parse` accepts, each with its path. An error ends the
/// list.
fn parsed_entries<T>(
    folder: &Path,
    parse: fn(&str) -> Option<T>,
) -> impl Iterator<Item = (T, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().map_while(Result::ok);
    entries.filter_map(move |entry| {
        let name = entry.file_name().into_string().ok()?;
        let parsed = parse(&name)?;
        Some((parsed, folder.join(name)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(budget: u64) -> String {
        let at = |seconds| Priority::ByAge(Reverse(std::time::UNIX_EPOCH + GROWING * seconds));
        let segments = [
            ("deleted", 10, Priority::Deleted),
            ("old", 50, at(1)),
            ("new", 60, at(2)),
            ("busy", 200, Priority::Growing),
            ("brisk", 100, Priority::Growing),
            ("quiet", 10, Priority::Growing),
        ];
        let segment =
            |(name, length, priority)| Segment { path: PathBuf::from(name), length, priority };
        let excesses = beyond_budget(segments.map(segment).into(), ByteCount(budget));
        let describe = |excess: &Excess| format!("{} {}", excess.path.display(), excess.bytes);
        excesses.iter().map(describe).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn growing_segments_share_the_budget_and_the_newest_get_the_rest() {
        assert_eq!(check(90), "brisk 60 busy 160 new 60 old 50 deleted 10");
        assert_eq!(check(375), "old 45 deleted 10");
        assert_eq!(check(430), "");
    }
}
