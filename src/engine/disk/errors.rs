//! Classifies errnos for the log, and decides which failed steps are retried. All disks use it.

use rustix::io::Errno;

use crate::disk::plan::{DiskError, Step, StepFailure};
use crate::format::names::{FileKind, SegmentFile, Suffix};

/// The limit on a plan's retries after transient failures.
pub const TRANSIENT_RETRIES_MAX: u32 = 16;

/// `ERESTARTSYS`, `ERESTARTNOINTR`, `ERESTARTNOHAND` and `ERESTART_RESTARTBLOCK`. The kernel uses
/// them for an interrupted call, and some kernels let them escape in a ring's completions.
const RESTART_CODES: [i32; 4] = [512, 513, 514, 516];

/// Replaces the kernel's internal codes for an interruption with `EINTR`.
pub(crate) fn without_restart_code(errno: i32) -> i32 {
    if RESTART_CODES.contains(&errno) { Errno::INTR.raw_os_error() } else { errno }
}

/// Maps an errno to a [`DiskError`]. No other code has such a mapping.
pub fn classify(errno: i32) -> DiskError {
    let errno = without_restart_code(errno);
    match Errno::from_raw_os_error(errno) {
        Errno::NOSPC | Errno::DQUOT => DiskError::NoSpace,
        Errno::AGAIN | Errno::INTR | Errno::NOMEM => DiskError::Transient(errno),
        Errno::NOENT => DiskError::NotFound,
        Errno::ACCESS | Errno::PERM | Errno::ROFS => DiskError::Denied(errno),
        Errno::MFILE | Errno::NFILE => DiskError::TooManyFiles(errno),
        _ => DiskError::Io(errno),
    }
}

/// Classifies an error of `rustix`.
pub(crate) fn of_errno(errno: Errno) -> DiskError {
    classify(errno.raw_os_error())
}

/// Classifies an error of the standard library, if it has an errno or wraps a [`DiskError`].
pub fn of_io(error: &std::io::Error) -> Option<DiskError> {
    if let Some(errno) = error.raw_os_error() {
        return Some(classify(errno));
    }
    error.get_ref()?.downcast_ref().copied()
}

/// Finds the error with which a message ends, in the words of a [`DiskError`] or of the standard
/// library.
pub(crate) fn of_message(message: &str) -> Option<DiskError> {
    let without_number = [Errno::NOSPC, Errno::NOENT, Errno::MFILE, Errno::NFILE].map(of_errno);
    if let Some(error) = without_number.iter().find(|error| message.ends_with(&error.to_string())) {
        return Some(*error);
    }
    let (words, number) = message.strip_suffix(')')?.rsplit_once(' ')?;
    let is_errno = words.ends_with("(errno") || words.ends_with("(os error");
    // An errno has 12 bits.
    let errno = number.parse().ok().filter(|errno| is_errno && (1..4096).contains(errno))?;
    Some(classify(errno))
}

impl DiskError {
    /// The error's number, if the kernel has given one.
    pub(crate) fn errno(self) -> Option<i32> {
        match self {
            DiskError::NoSpace => Some(Errno::NOSPC.raw_os_error()),
            DiskError::NotFound => Some(Errno::NOENT.raw_os_error()),
            DiskError::UnexpectedEnd => None,
            DiskError::Transient(errno)
            | DiskError::Denied(errno)
            | DiskError::TooManyFiles(errno)
            | DiskError::Io(errno) => Some(errno),
        }
    }

    /// Whether space or descriptors have run out. Such a condition can end without a repair.
    pub fn is_shortage(self) -> bool {
        matches!(self, DiskError::NoSpace | DiskError::TooManyFiles(_))
    }

    /// Whether the same operation may succeed later.
    pub(crate) fn is_temporary(self) -> bool {
        self.is_shortage() || matches!(self, DiskError::Transient(_))
    }
}

/// Describes the errno of a [`DiskError::Io`], which is not always a failure of the device.
pub(super) fn words(errno: i32) -> String {
    if errno == Errno::IO.raw_os_error() {
        return "input/output error".to_owned();
    }
    let text = std::io::Error::from_raw_os_error(errno).to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

/// `EBADF`, which every disk reports for a step on a file that isn't open.
pub fn not_open() -> DiskError {
    DiskError::Io(Errno::BADF.raw_os_error())
}

/// `EMFILE`, which every disk reports when its file table is full.
pub fn table_full() -> DiskError {
    DiskError::TooManyFiles(Errno::MFILE.raw_os_error())
}

/// `EIO`, for failures that the kernel gave no number for.
pub fn input_output() -> DiskError {
    DiskError::Io(Errno::IO.raw_os_error())
}

/// Whether the step counts as done despite `errno`, because its goal is already met: the directory
/// to create exists, or the entry to delete is gone.
pub fn is_harmless(step: &Step, errno: i32) -> bool {
    let errno = Errno::from_raw_os_error(errno);
    match step {
        Step::CreateDirectory { .. } => errno == Errno::EXIST,
        Step::Remove { .. } | Step::RemoveDirectory { .. } => errno == Errno::NOENT,
        _ => errno == Errno::NOENT && deletes_side_file(step),
    }
}

/// Whether the step renames a *side file*, which is an index or a snapshot, to `.deleted`. Somebody
/// may have removed such a file already, and no record is lost by that.
pub fn deletes_side_file(step: &Step) -> bool {
    let Step::Rename { to, .. } = step else { return false };
    SegmentFile::parse(&to.name)
        .is_some_and(|file| file.suffix == Suffix::Deleted && file.kind != FileKind::Log)
}

/// Whether a failed step is retried. `done` is the number of bytes that the step has transferred,
/// and `retries` the number of earlier retries.
///
/// Only a transient failure of a step that had no effect is retried. A sync never is, because its
/// failure leaves the page cache in an unknown state. Nor is a durable write, whose error may be
/// that of its sync.
pub fn is_retried(step: &Step, done: u64, error: DiskError, retries: u32) -> bool {
    matches!(error, DiskError::Transient(_))
        && done == 0
        && !includes_sync(step)
        && retries < TRANSIENT_RETRIES_MAX
}

/// Whether the step is a sync after whose failure nobody knows which data is durable.
///
/// Two failures of a sync are harmless:
/// - A sync that found no descriptor for its file or directory has not begun.
/// - A directory's sync that found no space has dropped nothing. Unlike a file's pages, the
///   directory's entries are not marked as clean.
pub fn is_failed_sync(step: &Step, error: DiskError) -> bool {
    match step {
        Step::Sync { .. } => !matches!(error, DiskError::TooManyFiles(_)),
        Step::SyncDirectory { .. } => !error.is_shortage(),
        _ => false,
    }
}

fn includes_sync(step: &Step) -> bool {
    matches!(step, Step::Sync { .. } | Step::SyncDirectory { .. } | Step::WriteDurable { .. })
}

/// Describes the failure of step number `index` of a plan. The step has transferred `done` bytes.
pub fn failure(index: usize, step: &Step, done: u64, error: DiskError) -> StepFailure {
    let partial = match step {
        Step::Write { .. } => done != 0,
        // The device gets the sectors in any order, so some may be written even if `done` is 0.
        Step::WriteDirect { .. } => true,
        // A sync may have brought some pages to the device before it failed.
        _ => includes_sync(step),
    };
    StepFailure { step: index, partial, error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::plan::FileId;

    #[test]
    fn errnos_fall_into_the_kinds_that_the_log_tells_apart() {
        assert_eq!(classify(libc::ENOSPC), DiskError::NoSpace);
        assert_eq!(classify(libc::EDQUOT), DiskError::NoSpace);
        assert_eq!(classify(libc::EAGAIN), DiskError::Transient(libc::EAGAIN));
        assert_eq!(classify(libc::ENOENT), DiskError::NotFound);
        assert_eq!(classify(libc::EROFS), DiskError::Denied(libc::EROFS));
        assert_eq!(classify(libc::EMFILE), DiskError::TooManyFiles(libc::EMFILE));
        assert_eq!(classify(libc::EIO), DiskError::Io(libc::EIO));
        assert_eq!(classify(libc::EFBIG), DiskError::Io(libc::EFBIG));
    }

    #[test]
    fn a_sync_is_never_tried_again() {
        let file = FileId { owner: 0, number: 0 };
        let again = DiskError::Transient(libc::EINTR);
        assert!(!is_retried(&Step::Sync { file }, 0, again, 0));
        assert!(is_retried(&Step::Close { file }, 0, again, 0));
        assert!(!is_retried(&Step::Close { file }, 0, again, TRANSIENT_RETRIES_MAX));
        assert!(!is_retried(&Step::Close { file }, 1, again, 0));
        assert!(!is_retried(&Step::Close { file }, 0, DiskError::NoSpace, 0));
    }
}
