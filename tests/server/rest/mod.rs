//! The REST port.

mod read;
mod write;
