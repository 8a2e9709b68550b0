//! Seeded fuzzing of whatever reads bytes from outside; tests/fuzz/README.md has the targets.

// The means.
mod dice;
mod mutate;
mod runner;

// Inputs.
mod damage;
mod records;
mod requests;
mod session;

// Targets.
mod batches;
mod broker;
mod cluster;
mod configuration;
mod files;
mod ingest;
mod internal_topics;
mod recovery;
mod security;

/// In memory where there is such a place: no target is about the device.
fn scratch() -> tempfile::TempDir {
    let made = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    made.expect("a temporary directory")
}
