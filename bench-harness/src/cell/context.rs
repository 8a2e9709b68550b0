//! The information that an experiment gets about the cell that it runs.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use uringlog::Durability;

use super::{Appendix, EngineName, Mode};
use crate::failure::{Doing, ExperimentError};
use crate::measure::proc_field;
use crate::parameters::{Parameters, Scale};
use crate::record::output::file_name;
use crate::terminal::{Task, Terminal};

/// A flag that Ctrl-C, SIGTERM and a hang-up set. A second signal ends the program at once.
#[derive(Clone, Debug, Default)]
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Installs the signal handlers.
    pub fn listen() -> Result<Interrupt, ExperimentError> {
        let interrupt = Interrupt::default();
        // A closed terminal may send SIGHUP twice, so a second one does not end the program.
        if !is_ignored(libc::SIGHUP) {
            signal_hook::flag::register(libc::SIGHUP, interrupt.0.clone())
                .doing("listen to signals")?;
        }
        for signal in [libc::SIGINT, libc::SIGTERM] {
            // The shutdown handler must run first, so that the first signal finds the flag unset.
            signal_hook::flag::register_conditional_shutdown(signal, 130, interrupt.0.clone())
                .doing("listen to signals")?;
            signal_hook::flag::register(signal, interrupt.0.clone()).doing("listen to signals")?;
        }
        Ok(interrupt)
    }

    /// Whether a signal has arrived.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Whether the process was started with this signal ignored, as `nohup` does with SIGHUP.
fn is_ignored(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = proc_field(&status, "SigIgn").unwrap_or_default();
    let ignored_signals = u64::from_str_radix(field, 16).unwrap_or_default();
    ignored_signals & (1 << (signal - 1)) != 0
}

/// Descriptions of the unexpected exits of a cell's servers. Such an exit is the real cause when a
/// request reports a lost connection.
#[derive(Clone, Debug, Default)]
pub struct Endings(Arc<Mutex<Vec<String>>>);

impl Endings {
    /// Records the description of a server's exit.
    pub fn add(&self, description: String) {
        self.0.lock().expect("nobody panics with it").push(description);
    }

    /// Adds the first unexpected exit to `failure` as its cause, unless `failure` mentions it
    /// already.
    pub fn explain(&self, failure: ExperimentError) -> ExperimentError {
        let endings = self.0.lock().expect("nobody panics with it");
        let message = failure.to_string();
        match endings.first() {
            Some(cause) if !message.contains(cause.as_str()) => {
                ExperimentError::Wrong(format!("{cause} ({message})"))
            }
            _ => failure,
        }
    }
}

/// A cell, and the means to carry it out.
#[derive(Clone)]
pub struct Context {
    /// The experiment's parameters with their values.
    pub parameters: Parameters,
    /// The size of the run.
    pub scale: Scale,
    /// All engines of the run, for an experiment that compares them within one cell.
    pub engines: Vec<EngineName>,
    /// The number of the round, counted from 0.
    pub round: u32,
    /// The rounds that an experiment with only one cell gives to the report's appendix.
    pub appendix: Appendix,
    /// Whether the cell's round is among those of the appendix.
    pub is_round_of_appendix: bool,
    /// The seed of all random choices.
    pub seed: u64,
    /// Label of the file system under test.
    pub file_system: String,
    /// An empty folder on that file system, which is removed when the cell is over.
    pub folder: PathBuf,
    /// The folder for the servers' logs, which would be lost on a full disk under test.
    pub logs: PathBuf,
    /// Collects the unexpected exits of servers.
    pub endings: Endings,
    // The runner sets these; experiments use the methods.
    pub(crate) engine: Option<EngineName>,
    pub(crate) mode: Option<Mode>,
    pub(crate) terminal: Terminal,
    pub(crate) interrupt: Interrupt,
}

impl Context {
    /// The cell's engine; `None` for experiments without cells for engines.
    pub fn engine(&self) -> Option<EngineName> {
        self.engine
    }

    /// The cell's mode; `None` for experiments without cells for modes.
    pub fn mode(&self) -> Option<Mode> {
        self.mode
    }

    /// Returns a copy of this context with a mode, for an experiment without cells for modes.
    pub fn in_mode(&self, mode: Mode) -> Context {
        Context { mode: Some(mode), ..self.clone() }
    }

    /// Whether this is the first disk of a comparison, or any disk of another run. A comparison
    /// measures its appendix only there.
    pub fn is_on_first_disk(&self) -> bool {
        self.appendix.is_measured()
    }

    /// Returns a file name that consists of `name` and the cell's engine, mode, file system and
    /// round.
    pub fn file_name(&self, name: &str) -> String {
        let engine = self.engine.map_or("none", EngineName::name);
        let mode = self.mode.map_or("none", Mode::name);
        file_name(&format!("{name}.{engine}.{mode}.{}.r{}", self.file_system, self.round))
    }

    /// The cell's mode as the library takes it; `device` where the experiment has none.
    pub fn durability(&self) -> Durability {
        self.mode.unwrap_or(Mode::Device).durability()
    }

    /// Checks for an interrupt. Every loop must call this at least once a second.
    ///
    /// # Errors
    /// [`ExperimentError::Interrupted`] after Ctrl-C.
    pub fn check(&self) -> Result<(), ExperimentError> {
        if self.interrupt.is_set() { Err(ExperimentError::Interrupted) } else { Ok(()) }
    }

    /// A bar that shows itself when the task takes longer than two seconds.
    pub fn progress(&self, total: u64, what: &str) -> Task {
        self.terminal.task(total, what)
    }

    /// Tells the user something at once.
    pub fn tell(&self, text: &str) {
        self.terminal.tell(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_end_is_the_cause_of_what_fails_then() {
        let lost = || ExperimentError::Wrong("the connection is lost".to_owned());
        let endings = Endings::default();
        assert_eq!(endings.explain(lost()).to_string(), "wrong: the connection is lost");
        endings.add("the server has ended".to_owned());
        let text = endings.explain(lost()).to_string();
        assert_eq!(text, "wrong: the server has ended (wrong: the connection is lost)");
        let said = endings.explain(ExperimentError::Wrong("the server has ended".to_owned()));
        assert_eq!(said.to_string(), "wrong: the server has ended");
    }
}
