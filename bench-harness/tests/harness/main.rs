//! The harness as its user runs it.

mod costs;
mod host;
mod layers;
mod loads;
mod phenomena;
mod reports;
mod runs;
#[path = "../../../tests/data/skip.rs"]
mod skip;
mod support;
