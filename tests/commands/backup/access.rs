//! The owners and permissions of the files that the offline tools leave.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{PROGRAM, Place, produce};

const SERVICE: u32 = 54_341;

/// A folder and everything in it, each with its owner and mode.
fn all_below(folder: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let mut all = vec![(folder.to_owned(), folder.metadata().expect("it is there"))];
    for entry in fs::read_dir(folder).into_iter().flatten() {
        all.extend(all_below(&entry.expect("an entry").path()));
    }
    all
}

#[track_caller]
fn check_all(folder: &Path, holds: impl Fn(&fs::Metadata) -> bool) {
    for (path, found) in all_below(folder) {
        assert!(holds(&found), "{path:?}: user {}, mode {:o}", found.uid(), found.mode());
    }
}

#[test]
fn root_leaves_files_that_the_owner_can_use_under_any_umask() {
    let place = Place::new();
    if place.path("").metadata().expect("it is there").uid() != 0 {
        crate::skip::skip("only root can give files away");
        return;
    }
    drop(place.filled(3));
    place.shell(&format!(
        "rm data/.lock; mkdir prepared; chown -R {SERVICE}:{SERVICE} data prepared"
    ));
    for (line, made) in [
        ("repair data --to repaired", "repaired"),
        ("backup data copy", "copy"),
        ("recover data --shards 1", "data"),
        ("repair data --in-place", "data.before-repair"),
        ("recover data --shards 1", "data"),
        ("cluster found data", "data"),
        ("cluster leave data", "data"),
        ("restore copy restored", "restored"),
        ("restore roots prepared", "prepared"),
    ] {
        if made == "prepared" {
            place.shell("cp -r copy roots");
        }
        place.shell(&format!("umask 777; {PROGRAM} {line}"));
        check_all(&place.path(made), |found| {
            let needed = if found.is_dir() { 0o700 } else { 0o600 };
            found.uid() == SERVICE && found.mode() & needed == needed
        });
    }
}

#[test]
fn a_copy_is_no_more_readable_than_its_source_is_today() {
    let place = Place::backed_up();
    // The second backup reuses the files of the first.
    place.shell("find data -type f -exec chmod 600 {} +");
    place.shell(&format!("umask 0; {PROGRAM} backup data copy; {PROGRAM} repair data --to mended"));
    for copy in ["copy", "mended"] {
        check_all(&place.path(copy), |found| found.is_dir() || found.mode() & 0o077 == 0);
    }
}

#[test]
fn a_backup_keeps_out_whom_a_directory_above_its_source_keeps_out() {
    let place = Place::backed_up();
    place.shell("chmod 755 . data; mkdir -m 700 private; mv data private");
    place.say("backup private/data other").fine();
    assert_eq!(place.path("other").metadata().expect("it is there").mode() & 0o777, 0o700);
}

#[test]
fn a_backup_warns_of_a_password_that_was_unset() {
    const NAME: &str = "listener.name.plaintext.ssl.keystore.password";
    let place = Place::new();
    let server = place.filled(1);
    let warnings = || place.back_up("")["warnings"].to_string();
    assert_eq!(warnings(), "[]");
    fs::write(place.path("secret"), format!("{NAME}=hunter2\n")).expect("ours");
    server.fine(&format!("config set broker/1 --file {}", place.path("secret").display()));
    assert!(warnings().contains(NAME));
    server.fine(&format!("config unset broker/1 {NAME}"));
    produce(&server, "t", "more\n");
    assert!(warnings().contains(NAME));
    place.shell("grep -rq hunter2 copy");
}
