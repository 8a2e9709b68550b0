//! The types that the runner and the experiments share. A *cell* is one call of an [`Experiment`],
//! for the engine, mode, file system and round that its [`Context`] names.

mod appendix;
mod context;
mod engine;
mod experiment;
mod mode;
pub mod rounds;

pub use appendix::Appendix;
pub use context::{Context, Endings, Interrupt};
pub use engine::EngineName;
pub use experiment::Experiment;
pub use mode::Mode;
