//! Reports tests that this host cannot run. libtest counts a test that returns early as passed, so
//! `scripts/test` subtracts those that it finds in the file `TEST_SKIPS`.

use std::fs::File;
use std::io::Write;

/// Reports that the calling test, or a part of it, cannot run. Call it on the test's own thread.
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().expect("libtest names a test's thread, and no other may skip");
    let name = format!("{}::{test}", env!("CARGO_CRATE_NAME"));
    // libtest captures `eprintln!`, but not this.
    let notice = format!("skipped: {name}: {reason}\n");
    std::io::stderr().write_all(notice.as_bytes()).expect("stderr is open");
    if let Some(path) = std::env::var_os("TEST_SKIPS") {
        let mut file = File::options().create(true).append(true).open(path).expect("TEST_SKIPS");
        let line = format!("{name}\t{reason}\tlibtest\n");
        file.write_all(line.as_bytes()).expect("TEST_SKIPS is writable");
    }
}
