//! What the tests of the real binary share: a server process, raw connections, batches, file
//! systems that misbehave. Everything waits for a condition, with a limit; nothing sleeps for luck.

pub mod batch;
pub mod cgroup;
pub mod client;
pub mod faulty_disk;
pub mod files;
pub mod load;
pub mod mount;
pub mod process;
pub mod rest;
pub mod tls;
pub mod wait;

use process::Launch;

use crate::size::sized;

/// The engines, as `--engine` takes them.
pub const ENGINES: [&str; 2] = ["uring", "plain-file"];

/// Returns all variants of a test at the large size, and one at the small size. The caller's line
/// chooses it, so that the tests share the variants out and a commit always runs the same ones.
#[track_caller]
pub fn sampled<T, const N: usize>(variants: [T; N]) -> impl Iterator<Item = T> {
    let line = usize::try_from(std::panic::Location::caller().line()).expect("a file is short");
    variants.into_iter().skip(sized((line + 1) % N, 0)).take(sized(1, N))
}

/// The ways to serve: both engines, and a host that refuses io_uring, where the network side is
/// another one, too.
pub fn hosts() -> [(&'static str, Launch); 3] {
    let without = Launch::without_io_uring("auto");
    [
        ("uring", Launch::new("uring")),
        ("plain-file", Launch::new("plain-file")),
        ("refused", without),
    ]
}
