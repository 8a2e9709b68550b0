//! The REST port.

mod write;
