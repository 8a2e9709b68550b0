//! Experiments on a partition log, with latency histograms, engine against engine.
//!
//! ```text
//! bench-harness host DIR                 io_uring against plain files on that disk
//! bench-harness list                     what there is
//! bench-harness run NAME...|all          run it: raw data, figures, report with pictures
//! bench-harness figures                  make and publish all that the manual quotes
//! bench-harness report DIR...            the report anew, or several runs side by side
//! bench-harness compare DIR_A DIR_B      what differs, and whether it is worse
//! bench-harness pairs A B -- NAME...     two builds in turns, then compared
//! ```
//!
//! [`registry`] says how an experiment is added, [`record`] what a run leaves behind, [`compare`]
//! how two runs are judged.

#[cfg(test)]
#[expect(dead_code, reason = "this program has no use for `runnable`")]
#[path = "../../tests/support/refusal.rs"]
mod refusal;
#[cfg(test)]
#[path = "../../tests/support/skip.rs"]
mod skip;

// Lowest first. Each uses only those before it, and only `registry` uses `experiments`; a test
// reads the order from here.

#[path = "../../tests/support/aged.rs"]
mod aged;

mod sys;

mod failure;

mod clock;

mod measure;

mod pauses;

mod stats;

mod terminal;

mod machine;

mod noise;

mod parameters;

mod record;

mod cell;

mod floor;

mod engines;

mod experiments;

mod registry;

mod report;

mod compare;

mod run;

mod cli;

use std::process::ExitCode;

use clap::Parser;
use uringlog_engine::internals::heap::Allocator;

use terminal::Terminal;

/// These subcommands are passed on to uringlog. The harness starts itself with them, so that the
/// server under test and its backup are of the same build, each in a process of its own.
const URINGLOG_COMMANDS: [&str; 2] = ["serve", "backup"];

/// The server under test is this program too, and has to allocate as `uringlog` does.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    let subcommand = std::env::args_os().nth(1).unwrap_or_default();
    if URINGLOG_COMMANDS.iter().any(|command| subcommand == *command) {
        return as_uringlog();
    }
    match cli::execute(cli::Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            Terminal::new().tell(&format!("bench-harness: {}", run::explained(&failure)));
            ExitCode::FAILURE
        }
    }
}

/// Runs uringlog's command line. The process gets SIGTERM when the thread that started it ends.
fn as_uringlog() -> ExitCode {
    let signal = Some(rustix::process::Signal::TERM);
    if let Err(error) = rustix::process::set_parent_process_death_signal(signal) {
        eprintln!("bench-harness: the server outlives its starter: {error}");
    }
    uringlog::cli::main()
}
