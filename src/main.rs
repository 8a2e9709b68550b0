//! The command line of uringlog.

use std::process::ExitCode;

use uringlog::cli::Version;
use uringlog_engine::internals::heap::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Here and not in the library, which a commit shall not compile again; see `build.rs`.
const VERSION: Version = Version::from_head_log(include_bytes!(env!("GIT_HEAD_LOG")));

fn main() -> ExitCode {
    uringlog::cli::main_of(VERSION)
}
