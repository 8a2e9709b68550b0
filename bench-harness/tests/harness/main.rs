//! The harness as its user runs it.

mod costs;
mod host;
mod inputs;
mod layers;
mod loads;
mod pauses;
mod phenomena;
#[expect(dead_code, reason = "this program has no use for `runnable`")]
#[path = "../../../tests/support/refusal.rs"]
mod refusal;
mod reports;
mod runs;
#[path = "../../../tests/support/skip.rs"]
mod skip;
mod support;
