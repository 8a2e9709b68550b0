//! Sets up a ring, with as many features as the kernel grants.

use std::time::Duration;

use io_uring::{IoUring, opcode};
use rustix::io::Errno;

use crate::disk::faults::FaultHook;
use crate::ring::affinity::allowed_cores;
use crate::ring::error::{self, Cause, RingError};
use crate::ring::inline::Writes;
use crate::ring::links::Links;
use crate::ring::memlock::{self, Charge};

/// The settings of a ring. All numbers are upper limits.
#[derive(Clone, Debug)]
pub struct RingOptions {
    /// The size of the submission queue, which is also the number of plans in the kernel at a time.
    pub entries: u32,
    /// The size of the completion queue. It must be at least `entries`.
    pub cq_entries: u32,
    /// The number of open files, as far as `RLIMIT_NOFILE` allows.
    pub files_max: u32,
    /// The number of pipes, of 1 MiB each, through which ranges of files are spliced to sockets.
    pub pipes_max: usize,
    /// The number of kernel workers for all work on files: reads, writes, syncs and operations on
    /// paths. Each sync occupies a worker until the device has finished, and idle workers exit. If
    /// there is a journal, a worker is kept free for each of its records in flight. With 0 the
    /// kernel's default applies.
    pub workers_bounded: u32,
    /// The number of kernel workers for all other work, such as that on sockets. With 0 the
    /// kernel's default applies.
    pub workers_unbounded: u32,
    /// The cores that the kernel's workers run on. With `None` they run on the cores of the thread
    /// that creates the ring.
    pub worker_affinity: Option<Vec<usize>>,
    /// The way in which an engine writes appends. With `None`, `Writes::best_in` chooses for the
    /// engine's directory.
    pub writes: Option<Writes>,
    /// The hook through which tests inject faults.
    pub faults: Option<FaultHook>,
}

impl Default for RingOptions {
    fn default() -> RingOptions {
        RingOptions {
            entries: 1024,
            cq_entries: 4096,
            files_max: 4096,
            pipes_max: 16,
            workers_bounded: super::limits::affordable_workers(),
            workers_unbounded: 2,
            worker_affinity: None,
            writes: None,
            faults: None,
        }
    }
}

impl RingOptions {
    /// Reduces the options until the kernel accepts the ring's file table.
    ///
    /// The table has a slot for each file, and a scratch slot for each entry. The slots are not
    /// descriptors, but the kernel still limits their number to `nofile` (`RLIMIT_NOFILE`).
    pub fn fitted(self, nofile: Option<u64>) -> RingOptions {
        const TABLE_MIN: u32 = 16;
        const TABLE_MAX: u32 = 1 << 20;
        let nofile = nofile.and_then(|limit| u32::try_from(limit).ok());
        let slots_max = nofile.unwrap_or(TABLE_MAX).clamp(TABLE_MIN, TABLE_MAX);
        if self.files_max.saturating_add(self.entries) <= slots_max {
            return self;
        }

        let entries = self.entries.min(slots_max / 4);
        let files_max = self.files_max.min(slots_max - entries);
        RingOptions { entries, files_max, ..self }
    }
}

/// The way in which files get into the ring's table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FileMode {
    /// `OPENAT` puts a file straight into its slot, and `FTRUNCATE` sets its length, all inside
    /// chains (Linux 6.9 and newer).
    Direct,
    /// System calls open, truncate and close files between chains, and register them in the table.
    Registered,
}

/// The operations that the engine requires, with their names for the error message.
const OPERATIONS: &[(u8, &str)] = &[
    (opcode::Writev::CODE, "WRITEV"),
    (opcode::Write::CODE, "WRITE"),
    (opcode::Read::CODE, "READ"),
    (opcode::Fsync::CODE, "FSYNC"),
    (opcode::Fadvise::CODE, "FADVISE"),
    (opcode::OpenAt::CODE, "OPENAT"),
    (opcode::Close::CODE, "CLOSE"),
    (opcode::RenameAt::CODE, "RENAMEAT"),
    (opcode::UnlinkAt::CODE, "UNLINKAT"),
    (opcode::MkDirAt::CODE, "MKDIRAT"),
    (opcode::Send::CODE, "SEND"),
    (opcode::PollAdd::CODE, "POLL_ADD"),
    (opcode::Timeout::CODE, "TIMEOUT"),
    (opcode::AsyncCancel::CODE, "ASYNC_CANCEL"),
];

/// The sets of flags for a ring, in order of preference. Each set is tried if the kernel refuses
/// the previous one with `EINVAL`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetupFlags {
    /// `SINGLE_ISSUER | COOP_TASKRUN | SUBMIT_ALL | CLAMP` (Linux 6.0).
    All,
    /// `COOP_TASKRUN | SUBMIT_ALL | CLAMP` (Linux 5.19).
    Cooperative,
    /// `CLAMP` alone.
    Clamp,
}

/// A ring that has just been set up, and the features that it has.
pub(crate) struct NewRing {
    pub(crate) ring: IoUring,
    pub(crate) flags: SetupFlags,
    pub(crate) mode: FileMode,
    pub(crate) links: Links,
    pub(crate) charge: Charge,
}

/// Creates a ring with the longest queues for which there is memory, and reduces `options` to them.
pub(crate) fn create_fitting_ring(options: &mut RingOptions) -> Result<NewRing, RingError> {
    // The kernel frees the memory of a closed ring, such as the probe's, only some time later.
    const PAUSE: Duration = Duration::from_millis(20);
    const PAUSES_MAX: u32 = 10;

    *options = options.clone().within(memlock::room_for_rings());
    let mut pauses = 0;
    loop {
        let result = create_ring(options);
        if !matches!(result, Err(RingError::Refused { cause: Cause::Memlock, .. })) {
            return result;
        }
        match options.halved() {
            Some(halved) => *options = halved,
            None if pauses < PAUSES_MAX => {
                pauses += 1;
                std::thread::sleep(PAUSE);
            }
            None => return result,
        }
    }
}

/// Creates a ring with its file table, configures its workers, and tests its features.
pub(crate) fn create_ring(options: &RingOptions) -> Result<NewRing, RingError> {
    assert!(options.entries <= options.cq_entries, "completions of a full queue must fit");
    assert!(0 < options.files_max, "a disk without files is of no use");
    let (mut ring, flags) = setup_with_best_flags(options.entries, options.cq_entries)?;

    let probe = probe_operations(&ring)?;
    for (code, operation) in OPERATIONS {
        if !probe.is_supported(*code) {
            return Err(RingError::Missing { operation });
        }
    }

    ring.submitter()
        .register_files_sparse(options.files_max + options.entries)
        .map_err(|error| register_error("a table of files", &error))?;
    configure_workers(&ring, options)?;

    let has_truncate = probe.is_supported(opcode::Ftruncate::CODE);
    let links = Links::find(&mut ring, has_truncate)?;
    // With `IORING_FEAT_LINKED_FILE`, an entry can use a file that its own chain has opened.
    let can_open_in_chains = has_truncate && ring.params().is_feature_linked_file();
    let mode = if can_open_in_chains { FileMode::Direct } else { FileMode::Registered };
    let charge = Charge::for_ring(options.locked_bytes());
    Ok(NewRing { ring, flags, mode, links, charge })
}

/// Calls `io_uring_setup` with the best set of flags that the kernel knows.
fn setup_with_best_flags(
    entries: u32,
    cq_entries: u32,
) -> Result<(IoUring, SetupFlags), RingError> {
    let mut last_errno = Errno::INVAL.raw_os_error();
    for flags in [SetupFlags::All, SetupFlags::Cooperative, SetupFlags::Clamp] {
        let mut builder = IoUring::builder();
        builder.setup_clamp().setup_cqsize(cq_entries).dontfork();
        if flags != SetupFlags::Clamp {
            builder.setup_coop_taskrun().setup_submit_all();
        }
        if flags == SetupFlags::All {
            builder.setup_single_issuer();
        }
        match builder.build(entries) {
            Ok(ring) => return Ok((ring, flags)),
            Err(error) => last_errno = errno_of(&error),
        }
        if Errno::from_raw_os_error(last_errno) != Errno::INVAL {
            break;
        }
    }
    Err(error::diagnose(last_errno, crate::ring::limits::io_uring_disabled()))
}

/// Asks the kernel which operations it knows.
fn probe_operations(ring: &IoUring) -> Result<io_uring::Probe, RingError> {
    let mut probe = io_uring::Probe::new();
    ring.submitter()
        .register_probe(&mut probe)
        .map_err(|error| register_error("a probe of its operations", &error))?;
    Ok(probe)
}

fn configure_workers(ring: &IoUring, options: &RingOptions) -> Result<(), RingError> {
    let mut workers = [options.workers_bounded, options.workers_unbounded];
    ring.submitter()
        .register_iowq_max_workers(&mut workers)
        .map_err(|error| register_error("limits of its workers", &error))?;
    let Some(cores) = &options.worker_affinity else {
        // Before Linux 6.2, workers don't inherit the thread's cores. If this call is refused, the
        // ring is only slower.
        let _ = ring.submitter().register_iowq_aff(&cpu_set(&allowed_cores()));
        return Ok(());
    };
    let set = cpu_set(cores);
    ring.submitter().register_iowq_aff(&set).map_err(|error| {
        let remedy = format!("cores {cores:?} must exist and be allowed for this process");
        RingError::Register { what: "the workers' cores", errno: errno_of(&error), remedy }
    })
}

fn cpu_set(cores: &[usize]) -> libc::cpu_set_t {
    const WORD_BITS: usize = 64;
    const WORDS: usize = size_of::<libc::cpu_set_t>() / size_of::<u64>();
    const CORES_MAX: usize = WORD_BITS * WORDS;
    let mut words = [0_u64; WORDS];
    for core in cores {
        assert!(*core < CORES_MAX, "cores come from the process's own set");
        words[core / WORD_BITS] |= 1 << (core % WORD_BITS);
    }
    // SAFETY: both types are plain words of the same size, and every bit pattern of either is
    // valid; the value is owned here and copied.
    unsafe { std::mem::transmute::<[u64; 16], libc::cpu_set_t>(words) }
}

fn register_error(what: &'static str, error: &std::io::Error) -> RingError {
    let errno = errno_of(error);
    RingError::Register { what, errno, remedy: error::remedy(errno).to_owned() }
}

/// Returns the error's errno, or `EIO` if it has none.
pub(crate) fn errno_of(error: &std::io::Error) -> i32 {
    error.raw_os_error().unwrap_or(Errno::IO.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_fits_the_process_and_the_kernel() {
        let check = |files_max, nofile| {
            let fitted = RingOptions { files_max, ..RingOptions::default() }.fitted(nofile);
            (fitted.files_max, fitted.entries)
        };
        assert_eq!(check(4096, Some(5120)), (4096, 1024));
        assert_eq!(check(4096, Some(1024)), (768, 256));
        assert_eq!(check(1 << 20, None), ((1 << 20) - 1024, 1024));
    }
}
