//! A budget for the page cache, which a container is charged for: the newest records may stay in
//! it, and the kernel is told again and again to drop all others.
//!
//! It goes by the files alone, so it does not matter who has filled the cache: producers, consumers
//! of old records, the cleaner or an earlier server. Dirty pages go at a look after their write.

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
/// A pause is so many times the CPU time of the look before it.
const PAUSE_FACTOR: u32 = 10;
/// An active segment that has grown within this time may have consumers at its end.
const GROWING: Duration = Duration::from_secs(30);
/// Appends may be filling so much of a preallocated segment's hole by the time that it is dropped.
const HOLE_KEPT_BYTES: u64 = 2 << 20;

struct Segment {
    path: PathBuf,
    /// The length of the segment's records. A preallocated file is longer.
    length: u64,
    claim: Claim,
}

/// To the budget, the strongest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Growing,
    ByAge(Reverse<SystemTime>),
    Deleted,
}

/// The thread; ends when the sender of `stopped` goes.
pub fn run(root: &Path, budget: ByteCount, stopped: &Receiver<()>) {
    let goes_on = || stopped.try_recv() != Err(TryRecvError::Disconnected);
    let mut pause = PAUSE_MIN;
    while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let began = thread_cpu();
        let folders = entries(root, |name| PartitionDirectory::parse(name).ok());
        let folders = folders.take_while(|_| goes_on());
        let segments = folders.flat_map(|(_, folder)| segments_in(&folder)).collect();
        for (path, bytes) in beyond(segments, budget).take_while(|_| goes_on()) {
            // It may have been deleted meanwhile; the next look tries again.
            let _ = open(&path).and_then(|file| fadvise(file, 0, Some(bytes), Advice::DontNeed));
        }
        pause = ((thread_cpu() - began) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}

fn open(path: &Path) -> rustix::io::Result<OwnedFd> {
    fs::open_flags(path, OFlags::RDONLY | OFlags::NONBLOCK).map(OwnedFd::from)
}

/// Where the records of a preallocated segment end. Drops the zeros after them, which read-ahead
/// or a backup may have put into the cache.
fn drop_hole(path: &Path) -> Option<u64> {
    let file = open(path).ok()?;
    let hole = trailing_hole(&file, 0)?;
    let _ = fadvise(&file, hole + HOLE_KEPT_BYTES, None, Advice::DontNeed);
    Some(hole)
}

fn thread_cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("it is not negative")
}

/// How much of each file's beginning is beyond the budget. Growing segments share it evenly, and
/// what they leave goes to the newest of the others.
fn beyond(
    mut segments: Vec<Segment>,
    budget: ByteCount,
) -> impl Iterator<Item = (PathBuf, NonZeroU64)> {
    segments.dyn_sort_by_key(|it| (it.claim, it.length));
    let growing = segments.partition_point(|it| it.claim == Claim::Growing);
    let mut left = budget.0;
    segments.into_iter().enumerate().filter_map(move |(number, it)| {
        let kept = it.length.min(left / u64_of(growing.saturating_sub(number).max(1)));
        left -= kept;
        Some((it.path, NonZeroU64::new(it.length - kept)?))
    })
}

fn segments_in(folder: &Path) -> Vec<Segment> {
    let logs = entries(folder, |it| SegmentFile::parse(it).filter(|it| it.kind == FileKind::Log));
    let logs = Vec::from_iter(logs);
    let active = logs.iter().map(|it| it.0).max();
    let segment = |(name, path): (SegmentFile, PathBuf)| {
        let file = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
        let modified = file.modified().ok()?;
        let claim = if name.suffix == Suffix::Deleted {
            Claim::Deleted
        } else if Some(name) == active && modified.elapsed().unwrap_or_default() < GROWING {
            Claim::Growing
        } else {
            Claim::ByAge(Reverse(modified))
        };
        let may_have_hole = Some(name) == active && is_sparse(file.len(), file.blocks());
        let length = may_have_hole.then(|| drop_hole(&path)).flatten().unwrap_or(file.len());
        Some(Segment { path, length, claim })
    };
    logs.into_iter().filter_map(segment).collect()
}

/// Those whose names parse.
fn entries<T>(folder: &Path, parse: fn(&str) -> Option<T>) -> impl Iterator<Item = (T, PathBuf)> {
    let all = fs::read_dir(folder).into_iter().flatten().map_while(Result::ok);
    let names = all.filter_map(|it| it.file_name().into_string().ok());
    names.filter_map(move |name| Some((parse(&name)?, folder.join(name))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(budget: u64) -> String {
        let at = |seconds| Claim::ByAge(Reverse(std::time::UNIX_EPOCH + GROWING * seconds));
        let segments = [
            ("deleted", 10, Claim::Deleted),
            ("old", 50, at(1)),
            ("new", 60, at(2)),
            ("busy", 200, Claim::Growing),
            ("brisk", 100, Claim::Growing),
            ("quiet", 10, Claim::Growing),
        ];
        let segment = |(name, length, claim)| Segment { path: PathBuf::from(name), length, claim };
        let dropped = beyond(segments.map(segment).into(), ByteCount(budget));
        Vec::from_iter(dropped.map(|(path, bytes)| format!("{} {bytes}", path.display()))).join(" ")
    }

    #[test]
    fn growing_segments_share_the_budget_and_the_newest_get_the_rest() {
        assert_eq!(check(90), "brisk 60 busy 160 new 60 old 50 deleted 10");
        assert_eq!(check(375), "old 45 deleted 10");
        assert_eq!(check(430), "");
    }
}
