//! The command line. Each command is a function that takes its parsed options.
//!
//! This module is not a stable interface.

use std::process::ExitCode;

pub mod args;

pub mod serve;

pub mod recover;

pub mod backup;

pub mod remote;

mod takeover;

pub mod doctor;

pub mod command;

mod command_config;

mod profile;

mod dispatch;

pub mod directory;

mod confirmation;

mod internal_topics;

mod denial;

pub mod output;

pub mod logging;

pub mod manual;

pub mod record_format;

pub mod topic;

pub mod group;

pub mod transaction;

pub mod forward;

pub mod acl;

pub mod offsets;

pub mod config;

pub mod config_check;

pub mod cluster;

pub mod cluster_image;

pub mod cluster_convert;

pub mod cluster_reassign;

pub mod cluster_rebalance;

pub mod cluster_elect;

pub mod cluster_unregister;

pub mod produce;

pub mod consume;

pub mod bench;

pub mod user;

pub mod quota;

pub mod health;

pub mod top;

mod misspelt;

mod suggestion;

mod propagation;

mod version;

use args::{Command, CommandLine};
pub use version::Version;

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    main_of(Version::default())
}

/// Runs the command line for a program that supplies its own version and commit.
pub fn main_of(version: Version) -> ExitCode {
    if let Some(status) = consume::share::supervisor::run_if_asked() {
        return status;
    }
    let line = CommandLine::read(version, std::env::args_os()).unwrap_or_else(|error| error.exit());
    let log_levels = match &line.command {
        Command::Serve(serve) => logging::start(serve.log_level(), serve.log_format),
        // A backup runs a recovery, whose log lines are about temporary files in the work folder.
        // The backup itself reports the important findings.
        Command::Backup(_) if std::env::var_os("RUST_LOG").is_none() => {
            logging::start(Some("off"), logging::LogFormat::Text)
        }
        _ => logging::start(None, logging::LogFormat::Text),
    };
    let status = dispatch::run(line, version, log_levels);
    logging::flush();
    status
}

fn wire_number(partition: crate::units::PartitionId) -> i32 {
    i32::try_from(partition.0).expect("parsed from 31 bits")
}
