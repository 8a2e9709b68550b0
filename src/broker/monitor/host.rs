//! What the system says of the data directory and of the process. Asking may block.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::broker::process_memory::Resident;
use crate::units::u64_of;

/// `None` for what the system doesn't tell: a sandbox may lack `/proc`.
#[derive(Clone, Copy, Default)]
pub struct Host {
    pub disk_bytes: Option<u64>,
    /// What an ordinary user may still fill.
    pub disk_free_bytes: Option<u64>,
    /// Without the blocks that are reserved, which are neither used nor free.
    pub disk_used_bytes: Option<u64>,
    pub cpu: Option<Duration>,
    pub resident_bytes: Option<u64>,
    /// The resident memory that no file backs, which the kernel can't reclaim.
    pub anonymous_bytes: Option<u64>,
    pub descriptors: Option<u64>,
    pub descriptors_max: Option<u64>,
}

impl Host {
    pub fn read(directory: &Path) -> Host {
        let disk = crate::internals::fs::statvfs(directory).ok().filter(|it| it.f_blocks != 0);
        let resident = Resident::read();
        Host {
            disk_bytes: disk.as_ref().map(|it| it.f_blocks.saturating_mul(it.f_frsize)),
            disk_free_bytes: disk.as_ref().map(|it| it.f_bavail.saturating_mul(it.f_frsize)),
            disk_used_bytes: disk
                .as_ref()
                .map(|it| it.f_blocks.saturating_sub(it.f_bfree).saturating_mul(it.f_frsize)),
            cpu: clock_gettime(ClockId::ProcessCPUTime).try_into().ok(),
            resident_bytes: resident.map(|resident| resident.bytes),
            anonymous_bytes: resident.map(|resident| resident.anonymous_bytes),
            descriptors: descriptors(),
            descriptors_max: getrlimit(Resource::Nofile).current,
        }
    }

    /// As `df` has it: of what an ordinary user can fill, rounded up.
    pub fn disk_used_percent(&self) -> Option<u64> {
        let used = u128::from(self.disk_used_bytes?);
        let free = u128::from(self.disk_free_bytes?);
        u64::try_from((100 * used).div_ceil((used + free).max(1))).ok()
    }
}

fn descriptors() -> Option<u64> {
    const OPEN: &str = "/proc/self/fd";
    // From Linux 6.2 on the size is the count, which spares listing three files a partition.
    match fs::metadata(OPEN).ok()?.len() {
        0 => Some(u64_of(fs::read_dir(OPEN).ok()?.count())),
        count => Some(count),
    }
}
