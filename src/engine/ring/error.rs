//! The errors of setting up a ring, each with the remedy that the operator needs.

use rustix::io::Errno;

/// A ring was refused, or the kernel lacks something that the engine needs.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RingError {
    /// `io_uring_setup` failed.
    #[error("io_uring is refused (errno {errno}, {cause}): {remedy}")]
    Refused {
        /// The kernel's error number.
        errno: i32,
        /// The most likely cause.
        cause: Cause,
        /// The steps that the operator can take.
        remedy: String,
    },
    /// The kernel lacks an operation that the engine needs.
    #[error("this kernel's io_uring lacks {operation}: run Linux 5.19 or newer")]
    Missing {
        /// The operation's name.
        operation: &'static str,
    },
    /// A table or setting of the ring was refused.
    #[error("io_uring refuses {what} (errno {errno}): {remedy}")]
    Register {
        /// The table or setting that was requested.
        what: &'static str,
        /// The kernel's error number.
        errno: i32,
        /// The steps that the operator can take.
        remedy: String,
    },
    /// A self-test had an unexpected result.
    #[error("io_uring fails the self-test \"{test}\": {found}")]
    SelfTest {
        /// The test's name.
        test: &'static str,
        /// A description of the unexpected result.
        found: String,
    },
}

/// The reason why a ring was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A seccomp filter, such as those that container runtimes install.
    Seccomp,
    /// The sysctl `kernel.io_uring_disabled`.
    Sysctl,
    /// A kernel without io_uring, or one that is too old.
    Kernel,
    /// The memory limit of the cgroup, or `RLIMIT_MEMLOCK` on kernels that charge rings to it.
    Memlock,
    /// `RLIMIT_NOFILE`, or the system's table of open files.
    Files,
    /// None of these.
    Unknown,
}

impl std::fmt::Display for Cause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Cause::Seccomp => "seccomp",
            Cause::Sysctl => "sysctl",
            Cause::Kernel => "kernel",
            Cause::Memlock => "memory",
            Cause::Files => "nofile",
            Cause::Unknown => "unknown cause",
        })
    }
}

/// Infers from its errno why `io_uring_setup` was refused.
///
/// `disabled_sysctl` is the value of `/proc/sys/kernel/io_uring_disabled`. It is `None` if that
/// file does not exist, as before Linux 6.6.
pub(crate) fn diagnose(errno: i32, disabled_sysctl: Option<u32>) -> RingError {
    let (cause, remedy) = match (Errno::from_raw_os_error(errno), disabled_sysctl) {
        (Errno::PERM, Some(1 | 2)) => (Cause::Sysctl, SYSCTL_REMEDY),
        (Errno::PERM | Errno::ACCESS, _) => (Cause::Seccomp, SECCOMP_REMEDY),
        // A kernel that has the sysctl also has io_uring, so this errno comes from a filter.
        (Errno::NOSYS, Some(_)) => (Cause::Seccomp, SECCOMP_REMEDY),
        (Errno::NOSYS, None) => (Cause::Kernel, KERNEL_REMEDY),
        (Errno::INVAL, _) => (Cause::Kernel, KERNEL_REMEDY),
        (Errno::NOMEM, _) => (Cause::Memlock, MEMORY_REMEDY),
        (Errno::MFILE | Errno::NFILE, _) => (Cause::Files, FILES_REMEDY),
        _ => (Cause::Unknown, "run with --engine plain-file"),
    };
    RingError::Refused { errno, cause, remedy: remedy.to_owned() }
}

/// Returns the remedy for a refused `io_uring_register` or `io_uring_enter`, on a ring whose setup
/// has succeeded.
pub(crate) fn remedy(errno: i32) -> &'static str {
    match Errno::from_raw_os_error(errno) {
        Errno::PERM | Errno::ACCESS | Errno::NOSYS => SECCOMP_REMEDY,
        Errno::NOMEM => MEMORY_REMEDY,
        Errno::MFILE | Errno::NFILE => FILES_REMEDY,
        _ => KERNEL_REMEDY,
    }
}

const SYSCTL_REMEDY: &str =
    "kernel.io_uring_disabled forbids it; run: sysctl -w kernel.io_uring_disabled=0";
const SECCOMP_REMEDY: &str = "a seccomp filter forbids it; allow io_uring_setup, \
     io_uring_enter and io_uring_register in the profile (docker: --security-opt seccomp=FILE, \
     or seccomp=unconfined)";
const KERNEL_REMEDY: &str =
    "the kernel is too old or built without CONFIG_IO_URING; run Linux 5.19 or newer";
const MEMORY_REMEDY: &str = "memory is short; raise the limit of the process's cgroup, or that of \
     locked memory (ulimit -l, systemd: LimitMEMLOCK=), or ask for fewer entries";
const FILES_REMEDY: &str =
    "out of file descriptors; raise the limit (ulimit -n, systemd: LimitNOFILE=)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_refusal_has_the_remedy_of_its_errno() {
        assert!(remedy(libc::EINVAL).contains("Linux 5.19"));
        assert!(remedy(libc::EPERM).contains("seccomp"));
        assert!(remedy(libc::EMFILE).contains("ulimit -n"));
    }

    #[test]
    fn the_cause_follows_from_errno_and_sysctl() {
        let check = |errno: Errno, disabled, expected| {
            match diagnose(errno.raw_os_error(), disabled) {
                RingError::Refused { cause, .. } => assert_eq!(cause, expected),
                other => panic!("{other:?}"),
            };
        };
        check(Errno::PERM, Some(2), Cause::Sysctl);
        check(Errno::PERM, Some(1), Cause::Sysctl);
        check(Errno::PERM, Some(0), Cause::Seccomp);
        check(Errno::PERM, None, Cause::Seccomp);
        check(Errno::NOSYS, None, Cause::Kernel);
        check(Errno::NOSYS, Some(0), Cause::Seccomp);
        check(Errno::NOMEM, Some(0), Cause::Memlock);
        check(Errno::MFILE, Some(0), Cause::Files);
        check(Errno::IO, Some(0), Cause::Unknown);
    }
}
