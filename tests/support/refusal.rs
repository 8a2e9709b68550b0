//! Lets tests run on a host that refuses io_uring, as a container does by default.

use std::sync::LazyLock;

use uringlog::ring::probe::probe;
use uringlog::ring::{Cause, RingError};

use crate::skip::skip;

/// Whether the host forbids or lacks io_uring. Any other failure of the probe may be a fault of the
/// engine, and must not skip its tests.
pub fn is_io_uring_refused() -> bool {
    static IS_REFUSED: LazyLock<bool> = LazyLock::new(|| {
        matches!(
            probe().ring,
            Err(RingError::Refused { cause: Cause::Seccomp | Cause::Sysctl | Cause::Kernel, .. })
        )
    });
    *IS_REFUSED
}

/// Whether io_uring is refused, in which case the calling test is reported as skipped.
pub fn lacks_io_uring() -> bool {
    if is_io_uring_refused() {
        skip("io_uring is refused");
    }
    is_io_uring_refused()
}

/// Returns those of two cases that can run here. Only the first needs io_uring.
pub fn runnable<T>([with, without]: [T; 2]) -> Vec<T> {
    if lacks_io_uring() { vec![without] } else { vec![with, without] }
}
