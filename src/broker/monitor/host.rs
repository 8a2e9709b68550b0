//! The system's figures for the data directory and the process. Reading them may block.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::broker::process_memory::Resident;
use crate::units::u64_of;

/// A field is `None` if the system doesn't report it: a sandbox may lack `/proc`.
#[derive(Clone, Copy, Default)]
pub struct Host {
    pub disk_bytes: Option<u64>,
    /// The space that an ordinary user may still fill.
    pub disk_free_bytes: Option<u64>,
    /// The used space. Reserved blocks count as neither used nor free.
    pub disk_used_bytes: Option<u64>,
    pub cpu: Option<Duration>,
    pub resident_bytes: Option<u64>,
    /// See [`Resident::unreclaimable_bytes`].
    pub unreclaimable_bytes: Option<u64>,
    pub descriptors: Option<u64>,
    pub descriptors_max: Option<u64>,
}

impl Host {
    pub fn read(directory: &Path) -> Host {
        let statvfs = crate::internals::fs::statvfs(directory).ok();
        let disk = statvfs.as_ref().filter(|disk| disk.f_blocks != 0);
        let resident = Resident::read();
        Host {
            disk_bytes: disk.map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)),
            disk_free_bytes: disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
            disk_used_bytes: disk.map(|disk| {
                let used_blocks = disk.f_blocks.saturating_sub(disk.f_bfree);
                used_blocks.saturating_mul(disk.f_frsize)
            }),
            cpu: clock_gettime(ClockId::ProcessCPUTime).try_into().ok(),
            resident_bytes: resident.map(|resident| resident.bytes),
            unreclaimable_bytes: resident.map(|resident| resident.unreclaimable_bytes()),
            descriptors: descriptors(),
            descriptors_max: getrlimit(Resource::Nofile).current,
        }
    }

    /// The used part of the space that an ordinary user can fill, rounded up as `df` does.
    pub fn disk_used_percent(&self) -> Option<u64> {
        let used = u128::from(self.disk_used_bytes?);
        let free = u128::from(self.disk_free_bytes?);
        u64::try_from((100 * used).div_ceil((used + free).max(1))).ok()
    }
}

fn descriptors() -> Option<u64> {
    const FD_DIRECTORY: &str = "/proc/self/fd";
    // From Linux 6.2 on, the directory's size is the number of descriptors. That saves listing
    // three entries for each partition.
    match fs::metadata(FD_DIRECTORY).ok()?.len() {
        0 => Some(u64_of(fs::read_dir(FD_DIRECTORY).ok()?.count())),
        count => Some(count),
    }
}
