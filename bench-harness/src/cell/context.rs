//! What an experiment gets to know of the cell that it is to carry out.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use uringlog::Durability;

use super::{EngineName, Mode};
use crate::failure::{Doing, ExperimentError};
use crate::parameters::{Parameters, Scale};
use crate::record::output::file_name;
use crate::terminal::{Task, Terminal};

/// Set by Ctrl-C and SIGTERM; a second one ends the program at once.
#[derive(Clone, Debug, Default)]
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// From now on signals are caught.
    pub fn listen() -> Result<Interrupt, ExperimentError> {
        let interrupt = Interrupt::default();
        for signal in [libc::SIGINT, libc::SIGTERM] {
            // In this order: the first signal finds the flag unset, and sets it.
            signal_hook::flag::register_conditional_shutdown(signal, 130, interrupt.0.clone())
                .doing("listen to signals")?;
            signal_hook::flag::register(signal, interrupt.0.clone()).doing("listen to signals")?;
        }
        Ok(interrupt)
    }

    /// Whether to stop.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// How servers of the cell ended that nobody had told to: what a request says then, that its
/// connection is lost, is only what follows from it.
#[derive(Clone, Debug, Default)]
pub struct Endings(Arc<Mutex<Vec<String>>>);

impl Endings {
    /// A server has ended, in words.
    pub fn add(&self, how: String) {
        self.0.lock().expect("nobody panics with it").push(how);
    }

    /// The failure with its cause, when a server's end is that and the failure doesn't say so.
    pub fn explain(&self, failure: ExperimentError) -> ExperimentError {
        let endings = self.0.lock().expect("nobody panics with it");
        let said = failure.to_string();
        match endings.first() {
            Some(how) if !said.contains(how.as_str()) => {
                ExperimentError::Wrong(format!("{how} ({said})"))
            }
            _ => failure,
        }
    }
}

/// A cell, and the means to carry it out.
#[derive(Clone)]
pub struct Context {
    /// What can be set, with its values.
    pub parameters: Parameters,
    /// How large the run is.
    pub scale: Scale,
    /// All that the run was asked for, for an experiment that compares them within one cell.
    pub engines: Vec<EngineName>,
    /// 0 and up.
    pub round: u32,
    /// The seed of all random choices.
    pub seed: u64,
    /// Label of the file system under test.
    pub file_system: String,
    /// An empty folder on it, removed when the cell is over.
    pub folder: PathBuf,
    /// Where servers' logs go: on a full disk under test they would be lost.
    pub logs: PathBuf,
    /// Servers that ended by themselves are told to it.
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

    /// The cell as a part of files' names.
    pub fn file_name(&self, name: &str) -> String {
        let engine = self.engine.map_or("none", EngineName::name);
        let mode = self.mode.map_or("none", Mode::name);
        file_name(&format!("{name}.{engine}.{mode}.{}.r{}", self.file_system, self.round))
    }

    /// The cell's mode as the library takes it; `device` where the experiment has none.
    pub fn durability(&self) -> Durability {
        self.mode.unwrap_or(Mode::Device).durability()
    }

    /// To be asked in every loop, at least once a second.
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
