//! The harness's error type, and traits that add to an I/O error the action that failed.

use std::io;
use std::path::{Path, PathBuf};

/// Why an experiment could not be carried out.
#[derive(Debug, thiserror::Error)]
pub enum ExperimentError {
    /// The command line is invalid, or names something that does not exist.
    #[error("{0}")]
    Usage(String),
    /// The experiment cannot run on this machine, for the given reason. This is not a failure.
    #[error("skipped: {0}")]
    Skipped(String),
    /// The harness received SIGINT (Ctrl-C) or SIGTERM.
    #[error("interrupted")]
    Interrupted,
    /// An operation on a file or folder failed.
    #[error("cannot {doing} {}: {source}", .path.display())]
    Path { doing: &'static str, path: PathBuf, source: io::Error },
    /// The engine could not be opened, or stopped serving.
    #[error(transparent)]
    Engine(#[from] uringlog::EngineError),
    /// A batch was refused, or lost.
    #[error(transparent)]
    Append(#[from] uringlog::AppendError),
    /// Records can't be read.
    #[error(transparent)]
    Read(#[from] uringlog::ReadError),
    /// A system call failed.
    #[error("{doing}: {source}")]
    Io { doing: &'static str, source: io::Error },
    /// The broker refused, or could not be reached.
    #[error(transparent)]
    Client(#[from] uringlog::client::ClientError),
    /// A check failed, or a process under test misbehaved.
    #[error("wrong: {0}")]
    Wrong(String),
}

/// Names what was being done when a call failed.
pub trait Doing<T> {
    /// Turns the error into a [`ExperimentError::Io`].
    fn doing(self, doing: &'static str) -> Result<T, ExperimentError>;
}

impl<T, E: Into<io::Error>> Doing<T> for Result<T, E> {
    fn doing(self, doing: &'static str) -> Result<T, ExperimentError> {
        self.map_err(|source| ExperimentError::Io { doing, source: source.into() })
    }
}

/// Names the file or folder that a call was about.
pub trait DoingTo<T> {
    /// Turns the error into a [`ExperimentError::Path`].
    fn doing_to(self, doing: &'static str, path: &Path) -> Result<T, ExperimentError>;
}

impl<T, E: Into<io::Error>> DoingTo<T> for Result<T, E> {
    fn doing_to(self, doing: &'static str, path: &Path) -> Result<T, ExperimentError> {
        self.map_err(|source| ExperimentError::Path {
            doing,
            path: path.into(),
            source: source.into(),
        })
    }
}
