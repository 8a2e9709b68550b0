//! The harness as its user runs it.

mod loads;
mod phenomena;
mod reports;
mod runs;
mod support;
