//! Describes the machine and the options of a run for `machine.json`.

use std::process::Command;

use super::{Options, Where};
use crate::failure::ExperimentError;
use crate::machine::{self, FileSystem};
use crate::record::machine::MachineRecord;
use crate::{clock, measure};

impl MachineRecord {
    /// Describes this machine and the run's options.
    pub fn here(options: &Options, places: &[Where]) -> Result<MachineRecord, ExperimentError> {
        let file_systems = places.iter().map(|place| FileSystem::of(&place.path, &place.label));
        let probed = uringlog::ring::probe::probe();
        Ok(MachineRecord {
            host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            kernel: machine::kernel(),
            processor: machine::processor(),
            cores: measure::cores(),
            cores_usable: std::thread::available_parallelism().map_or(1, usize::from),
            memory_bytes: machine::memory_bytes(),
            file_systems: file_systems.collect::<Result<_, _>>()?,
            io_uring: probed.ring.map_or_else(|why| why.to_string(), |_| "yes".to_owned()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            revision: machine::revision(),
            rustc: first_line("rustc", "--version").unwrap_or_else(|| "unknown".to_owned()),
            build: if cfg!(debug_assertions) { "debug" } else { "release" }.to_owned(),
            java: if options.wants_kafka() { java() } else { "not asked".to_owned() },
            date: clock::now(),
            command: machine::command(),
            scale: options.scale().name().to_owned(),
            rounds: options.rounds(),
            seed: options.seed,
            load_before: machine::load(),
        })
    }
}

/// Returns the first line of a program's standard output, or of its standard error if the output is
/// empty. Returns `None` if the program fails.
fn first_line(program: &str, argument: &str) -> Option<String> {
    let output = Command::new(program).arg(argument).output().ok()?;
    let text = if output.stdout.is_empty() { &output.stderr } else { &output.stdout };
    let line = String::from_utf8_lossy(text).lines().next().unwrap_or_default().to_owned();
    output.status.success().then_some(line)
}

/// Java's version line, or "none".
pub fn java() -> String {
    first_line("java", "-version").unwrap_or_else(|| "none".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_say_their_line_or_nothing() {
        assert_eq!(first_line("echo", "one").as_deref(), Some("one"));
        assert_eq!(first_line("false", "one"), None);
        assert_eq!(first_line("/no/such/program", "one"), None);
    }
}
