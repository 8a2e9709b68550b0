//! What the runner and an experiment share. A cell is one call of an [`Experiment`]: for one
//! engine, tier, file system and round, which its [`Context`] names.

mod context;
mod engine;
mod experiment;
pub mod rounds;
mod tier;

pub use context::{Context, Endings, Interrupt};
pub use engine::EngineName;
pub use experiment::Experiment;
pub use tier::Tier;
