//! The parameter that chooses between the library and the wire.

use crate::cell::Context;
use crate::parameters::{Parameter, choice};

/// A parameter of every experiment that can reach a log in both ways.
pub const THROUGH: Parameter = choice(
    "through",
    &["both", "library", "wire"],
    "by what the log is reached; Kafka by the wire only",
);

/// Whether the cell's engine is a library, and [`THROUGH`] asks for it as one.
pub fn uses_library(context: &Context) -> bool {
    let is_library = context.engine().is_some_and(|engine| engine.of_library().is_some());
    is_library && context.parameters.choice("through") != "wire"
}
