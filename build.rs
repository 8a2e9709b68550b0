//! Tells `src/main.rs` where to read the commit that `--version` names.
//!
//! Cargo compiles the whole library again whenever this script runs again, so the script must not
//! watch the commit. It names a file instead, git's log of HEAD, and `main.rs` includes that: a new
//! commit then costs the linking of the program. Where there is no such log (a packaged crate, an
//! archive built with `URINGLOG_COMMIT=...`) a file of one line in the same form stands in.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-env-changed=URINGLOG_COMMIT");
    let given = env::var("URINGLOG_COMMIT").ok().filter(|commit| !commit.is_empty());
    let log = match given.or_else(packaged_commit) {
        Some(commit) => stand_in(&commit),
        None => checkout_log().unwrap_or_else(|| stand_in("")),
    };
    // Cargo also passes the variable to programs that it runs, so it must not look like a setting.
    println!("cargo::rustc-env=GIT_HEAD_LOG={}", log.display());
}

/// What `cargo package` has noted.
fn packaged_commit() -> Option<String> {
    let json = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(json.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

/// The log of this checkout, as seen from `src`.
fn checkout_log() -> Option<PathBuf> {
    // A file that no commit touches and that goes when the repository does. Without one the sources
    // may lie inside somebody else's repository, whose commit isn't ours.
    let marks = [".git", ".git/description", ".git/config"];
    let mark = marks.into_iter().find(|mark| Path::new(mark).is_file())?;
    println!("cargo::rerun-if-changed={mark}");
    let commit = rev_parse(&["HEAD"])?;
    let log = rev_parse(&["--git-path", "logs/HEAD"])?;
    let text = fs::read_to_string(&log).unwrap_or_default();
    if text.lines().last().and_then(|line| line.split(' ').nth(1)) == Some(&commit) {
        return Some(Path::new("..").join(log));
    }
    // This git keeps no log.
    for moving in ["HEAD", "index"] {
        println!("cargo::rerun-if-changed={}", rev_parse(&["--git-path", moving])?);
    }
    Some(stand_in(&commit))
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn stand_in(commit: &str) -> PathBuf {
    let path = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it")).join("head-log");
    fs::write(&path, format!("0 {commit}\n")).expect("OUT_DIR is ours");
    path
}
