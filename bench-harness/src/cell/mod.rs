//! What the runner and an experiment share. A cell is one call of an [`Experiment`]: for one
//! engine, mode, file system and round, which its [`Context`] names.

mod context;
mod engine;
mod experiment;
mod mode;
pub mod rounds;

pub use context::{Context, Endings, Interrupt};
pub use engine::EngineName;
pub use experiment::Experiment;
pub use mode::Mode;
