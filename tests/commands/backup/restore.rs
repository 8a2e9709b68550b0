//! `uringlog restore`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use super::{FIRST_SEGMENT, Place, lines, produce};
use crate::serving::{PROGRAM, said};

#[test]
fn the_backup_stays_as_it_is_and_the_copy_shares_no_file_with_it() {
    let place = Place::new();
    let _server = place.filled(100);
    place.back_up("");
    place.shell("echo node.id=1 > copy/server.properties; chmod -R a-w copy");
    let before = place.tree("copy");
    let summary = place.say("restore copy new/data").fine();
    assert!(summary.starts_with("new/data: restored 2 partitions"), "{summary}");
    let [original, copy] = ["copy", "new/data"]
        .map(|name| place.path(name).join(FIRST_SEGMENT).metadata().expect("it is there"));
    assert!(original.ino() != copy.ino() && original.mtime_nsec() == copy.mtime_nsec());
    assert!(place.path("new/data/server.properties").exists());
    let restored = place.serve("new/data");
    produce(&restored, "t", "newer\n");
    assert_eq!(restored.fine("consume t"), lines("a", 100) + "newer\n");
    assert!(place.tree("copy") == before);
    place.shell("chmod -R u+w copy");
}

#[test]
fn a_read_only_mount_is_restored_into_an_empty_mount_point() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount"]);
        command
    };
    if !unshare().arg("true").output().is_ok_and(|output| output.status.success()) {
        crate::skip::skip("this user may not make a mount namespace");
        return;
    }
    let place = Place::new();
    let _server = place.filled(3);
    place.back_up("");
    let script = format!(
        "mkdir -p disk/lost+found mounted; mount --bind disk mounted; mount --bind copy copy; \
         mount -o remount,bind,ro copy; ! touch copy/probe; {PROGRAM} restore copy mounted"
    );
    let mut namespace = unshare();
    namespace.args(["sh", "-ec", &script]).current_dir(place.path(""));
    said(namespace, b"").fine();
    assert!(!place.path("copy/probe").exists());
    assert_eq!(place.serve("disk").fine("consume t"), lines("a", 3));
}

#[test]
fn only_an_empty_directory_is_filled_and_only_from_a_backup() {
    let place = Place::new();
    let server = place.filled(1);
    place.back_up("");
    produce(&server, "t", "newer\n");
    place.stop(server, "data");
    place.shell("mkdir hidden; touch hidden/.keep");
    let before = place.tree("");
    for (arguments, reason) in [
        ("copy data", "is not empty"),
        ("copy hidden", "it has .keep"),
        ("data copy", "is no backup"),
        ("copy copy/inside", "inside the backup"),
        ("absent new", "cannot read absent"),
    ] {
        let refusal = place.say(&format!("restore {arguments}")).failed();
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert!(place.tree("") == before && !place.path("new").exists());
    // The advice is to rename the directory, which keeps its newer records.
    place.shell("mv data former");
    place.say("restore copy data").fine();
    assert_eq!(place.serve("former").fine("consume t"), lines("a", 1) + "newer\n");
    let _served = place.serve_as_earlier_release("copy");
    assert!(place.say("restore copy new").failed().contains("is in use"));
}

#[test]
fn a_damaged_backup_is_restored_only_when_that_is_asked_for() {
    let place = Place::new();
    let _server = place.filled(30);
    place.back_up("");
    let write = |at| format!("printf X | dd of={FIRST_SEGMENT} bs=1 seek={at} conv=notrunc");
    for (damage, named) in [
        ("rm -r t-0".to_owned(), "t-0 is missing"),
        ("rm t-0/0*".to_owned(), FIRST_SEGMENT),
        (format!("truncate -s 0 {FIRST_SEGMENT}"), "has 0 of"),
        ("rm t-0/partition.metadata".to_owned(), "has lost its topic id"),
        ("echo > uringlog-backup.json".to_owned(), "uringlog-backup.json is damaged"),
        ("sed -i s/604800000/604800001/ uringlog-settings.json".to_owned(), "settings.json"),
        // No batch's checksum covers its leader epoch.
        (write(15), FIRST_SEGMENT),
        (write(15_000), FIRST_SEGMENT),
    ] {
        place.shell(&format!("rm -rf bad; cp -a copy bad; cd bad; {damage}"));
        let refusal = place.say("restore bad new").failed();
        assert!(refusal.contains("is damaged") && refusal.contains(named), "{refusal}");
        assert!(!place.path("new").exists());
    }
    place.say("restore bad new --allow-damage").fine();
    assert_eq!(place.say("repair new --in-place").code, Some(1));
    let records = place.serve("new").fine("consume t");
    let all = lines("a", 30);
    assert!(
        (15..30).contains(&records.lines().count())
            && records.lines().all(|line| all.contains(line))
    );
}

#[test]
fn an_interrupted_restore_is_no_data_directory_and_can_be_run_again() {
    let place = Place::new();
    let _server = place.filled(200);
    place.back_up("");
    // SIGXFSZ ends it in the middle of the segment.
    place.shell(&format!("ulimit -c 0; ulimit -f 100; ! {PROGRAM} restore copy new"));
    let copied = place.path("new").join(FIRST_SEGMENT).metadata().expect("it has begun").len();
    assert!(copied < 200_000);
    let before = place.tree("new");
    for command in ["serve --listen 127.0.0.1:0 --dir new", "recover new", "backup new other"] {
        let refusal = place.say(command).failed();
        assert!(refusal.contains("`uringlog restore` has not finished"), "{refusal}");
    }
    assert!(place.tree("new") == before);
    fs::write(place.path("new/notes"), "keep").expect("ours");
    assert!(place.say("restore copy new").failed().contains("it has notes"));
    place.shell("rm new/notes");
    place.say("restore copy new").fine();
    assert_eq!(place.serve("new").fine("consume t"), lines("a", 200));
}

#[test]
fn a_restore_that_fails_leaves_nothing() {
    let place = Place::new();
    let _server = place.filled(200);
    place.back_up("");
    place.shell(&format!("trap '' XFSZ; ulimit -f 100; ! {PROGRAM} restore copy new"));
    assert!(!place.path("new").exists());
}

#[test]
fn a_backup_of_an_earlier_release_is_restored_protected_and_continued() {
    let place = Place::new();
    place.unpack_released_backup();
    place.shell("cp -a copy unchanged");
    place.say("restore copy data").fine();
    let server = place.serve("data");
    let records = "{\"t\":\"2020-03-01\"}\n{\"t\":\"2020-03-02\"}\n";
    assert_eq!(server.fine("consume t"), records);
    produce(&server, "t", "three\n");
    place.back_up("");
    assert_eq!(place.restored(), format!("{records}three\n"));

    place.shell("cp -a unchanged worse; rm -r worse/t-0");
    assert!(place.say("backup worse unchanged").failed().contains("t-0 is missing"));
}

#[test]
fn founding_and_leaving_a_cluster_keep_the_backup_usable() {
    let place = Place::new();
    place.stop(place.filled(3), "data");
    place.back_up("");
    place.say("cluster found data").fine();
    place.say("backup data copy").fine();
    assert!(place.say("restore copy new").fine().contains("uringlog cluster leave"));
    place.say("cluster leave new").fine();
    assert_eq!(place.serve("new").fine("consume t"), lines("a", 3));
    place.say("backup new copy").fine();
}
