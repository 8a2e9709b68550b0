//! Counts the requests and bytes of the block device under a folder, whichever process causes them.
//! Every turn has such a count, so it also carries the [pauses](crate::pauses) of that time.
//!
//! # Figures
//!
//! A file system without a block device of its own, such as tmpfs or btrfs, has none of them.
//!
//! | figure | holds |
//! |---|---|
//! | `device_reads`, `device_writes` | completed requests, after the kernel has merged them |
//! | `device_read_bytes`, `device_written_bytes` | the bytes of these requests |
//! | `device_seconds` | the time in which they were counted |
//! | `client_bytes` | the bytes of batches that the load moved in that time |

use std::fs;
use std::path::{Path, PathBuf};

use crate::pauses::{PauseMeter, Pauses};
use crate::record::{Recorder, unit};

/// The kernel counts sectors of this size on every device.
const SECTOR_BYTES: u64 = 512;

/// A count that has begun.
pub struct Meter {
    folder: PathBuf,
    pauses: PauseMeter,
    before: Option<Counters>,
}

/// The work of a device in one or more periods.
#[derive(Clone, Copy, Default)]
pub struct Traffic {
    pub pauses: Pauses,
    /// This is `None` if the kernel has shown no counters.
    counters: Option<Counters>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Counters {
    reads: u64,
    read_bytes: u64,
    writes: u64,
    written_bytes: u64,
}

impl Meter {
    pub fn start(folder: &Path) -> Meter {
        Meter {
            folder: folder.to_owned(),
            pauses: PauseMeter::start(),
            before: Counters::read(folder),
        }
    }

    pub fn stop(self) -> Traffic {
        let both = Counters::read(&self.folder).zip(self.before);
        let counters = both.map(|(after, before)| after.combine(before, u64::saturating_sub));
        Traffic { pauses: self.pauses.stop(), counters }
    }
}

impl Traffic {
    /// Adds a further period.
    pub fn append(&mut self, later: Traffic) {
        self.pauses.append(later.pauses);
        let Some(counters) = later.counters else { return };
        let earlier = self.counters.unwrap_or_default();
        self.counters = Some(earlier.combine(counters, u64::saturating_add));
    }

    pub fn record(&self, recorder: &mut Recorder, client_bytes: u64) {
        recorder.turn(self.pauses);
        let Some(counters) = self.counters else { return };
        recorder.figure("device_reads", counters.reads, unit::COUNT.told());
        recorder.figure("device_read_bytes", counters.read_bytes, unit::BYTES.told());
        recorder.figure("device_writes", counters.writes, unit::COUNT.told());
        recorder.figure("device_written_bytes", counters.written_bytes, unit::BYTES.told());
        recorder.figure("device_seconds", self.pauses.period.as_secs_f64(), unit::SECONDS.told());
        recorder.figure("client_bytes", client_bytes, unit::BYTES.told());
    }
}

/// Whether the kernel shows reads in flight on the device under a folder.
pub fn is_reading(folder: &Path) -> bool {
    let in_flight = attribute(folder, "inflight").unwrap_or_default();
    in_flight.split_whitespace().next().is_some_and(|reads| reads != "0")
}

impl Counters {
    fn read(folder: &Path) -> Option<Counters> {
        Counters::parse(&attribute(folder, "stat")?)
    }

    /// Parses the format of Linux's `Documentation/block/stat.rst`.
    fn parse(stat: &str) -> Option<Counters> {
        let field = |at: usize| stat.split_whitespace().nth(at)?.parse::<u64>().ok();
        Some(Counters {
            reads: field(0)?,
            read_bytes: field(2)? * SECTOR_BYTES,
            writes: field(4)?,
            written_bytes: field(6)? * SECTOR_BYTES,
        })
    }

    fn combine(self, other: Counters, operation: fn(u64, u64) -> u64) -> Counters {
        Counters {
            reads: operation(self.reads, other.reads),
            read_bytes: operation(self.read_bytes, other.read_bytes),
            writes: operation(self.writes, other.writes),
            written_bytes: operation(self.written_bytes, other.written_bytes),
        }
    }
}

/// Reads a sysfs attribute of the device under a folder.
fn attribute(folder: &Path, name: &str) -> Option<String> {
    let device = rustix::fs::stat(folder).ok()?.st_dev;
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/{name}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_add_up_in_requests_and_bytes() {
        let counters = Counters::parse("   3  90   8  91   5  92   16  93  0  94  95\n");
        let mut sum = Traffic::default();
        sum.append(Traffic { pauses: Pauses::default(), counters });
        sum.append(Traffic { pauses: Pauses::default(), counters });
        let expected = Counters { reads: 6, read_bytes: 8192, writes: 10, written_bytes: 16_384 };
        assert_eq!(sum.counters, Some(expected));
    }

    #[test]
    fn a_file_system_without_a_device_has_no_counters() {
        assert_eq!(Meter::start(Path::new("/proc")).stop().counters, None);
        assert!(!is_reading(Path::new("/proc")));
    }
}
