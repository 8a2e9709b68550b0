//! Describes the machine and the options of a run for `machine.json`.

use std::process::Command;

use super::{Options, Where};
use crate::clock;
use crate::failure::Failure;
use crate::machine::{self, Host, Machine};
use crate::record::machine::{FileSystem, MachineRecord};

impl MachineRecord {
    /// Of this machine.
    ///
    /// # Errors
    /// When a file system can't be looked at.
    pub fn here(options: &Options, places: &[Where]) -> Result<MachineRecord, Failure> {
        let host = Host::here();
        let file_systems: Result<Vec<_>, Failure> = places.iter().map(file_system).collect();
        let probed = uringlog::ring::probe::probe();
        Ok(MachineRecord {
            host: first_line(&["uname", "-n"]),
            kernel: host.kernel,
            processor: host.processor,
            cores: host.cores,
            cores_usable: std::thread::available_parallelism().map_or(1, usize::from),
            memory_bytes: host.memory_bytes,
            file_systems: file_systems?,
            io_uring: probed.ring.map_or_else(|why| why.to_string(), |_| "yes".to_owned()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            revision: machine::revision(),
            rustc: first_line(&["rustc", "--version"]),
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

fn file_system(place: &Where) -> Result<FileSystem, Failure> {
    let machine = Machine::of(&place.path, &place.label)?;
    let free = rustix::fs::statvfs(&place.path).map_or(0, |it| it.f_bavail * it.f_frsize);
    Ok(FileSystem {
        label: machine.label,
        kind: machine.file_system,
        device: machine.device,
        free_bytes: free,
    })
}

/// What a program says first, on either channel.
fn first_line(command: &[&str]) -> String {
    let said = Command::new(command[0]).args(&command[1..]).output().ok().and_then(|output| {
        let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
        let text = String::from_utf8_lossy(&text).into_owned();
        output.status.success().then(|| text.lines().next().unwrap_or_default().to_owned())
    });
    said.unwrap_or_else(|| "unknown".to_owned())
}

/// Java's version line, or "none".
pub fn java() -> String {
    match first_line(&["java", "-version"]) {
        unknown if unknown == "unknown" => "none".to_owned(),
        version => version,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_say_their_line_or_nothing() {
        assert_eq!(first_line(&["echo", "one"]), "one");
        assert_eq!(first_line(&["false"]), "unknown");
        assert_eq!(first_line(&["/no/such/program"]), "unknown");
    }
}
