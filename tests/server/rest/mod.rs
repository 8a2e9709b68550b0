//! The REST port.

mod gate;
mod read;
mod write;
