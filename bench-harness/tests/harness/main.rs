//! The harness as its user runs it.

mod costs;
mod layers;
mod loads;
mod phenomena;
mod reports;
mod runs;
mod support;
