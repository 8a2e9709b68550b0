//! `repair` on the directory of a killed server, whose journal still holds records.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::damage::losses::{BATCH_BYTES, epoch, filled, flip, folder, offsets, reported, segment};
use crate::support::files::contents;
use crate::support::process::{Launch, directory};
use crate::support::{batch, wait};

/// The last segment has a flipped bit and lacks its end; the journal has both.
fn crashed(within: &Path) -> Launch {
    let launch = Launch::new("auto").shards(1).journal(true).set("uringlog.sync.interval.ms=0");
    let launch = filled(&launch.in_directory(&within.join("data"))).kill();
    flip(&launch, 42, 900);
    segment(&launch, 40).set_len(9_000).expect("it is ours");
    launch
}

fn repair(launch: &Launch, words: &[&str]) -> (Option<i32>, String) {
    let within = launch.place().parent().expect("it lies in a temporary one");
    let done = launch.command(&["repair"]).args(words).current_dir(within).output();
    let done = done.expect("it runs");
    (done.status.code(), String::from_utf8([done.stdout, done.stderr].concat()).expect("text"))
}

#[test]
fn what_the_journal_has_is_not_lost() {
    for (words, result, kept) in [
        (&["data", "--to", "copy"][..], "copy", "data"),
        (&["data", "--in-place"], "data", "data.before-repair"),
        (&["data/topic-0", "--in-place"], "data", "data.before-repair"),
        (&["data/topic-0/..", "--in-place"], "data", "data.before-repair"),
        (&["data/topic-0/../topic-0", "--in-place"], "data", "data.before-repair"),
        (&["links/topic-0", "--in-place"], "data", "links.before-repair"),
    ] {
        let within = directory();
        let launch = crashed(within.path());
        fs::create_dir(within.path().join("links")).expect("it is ours");
        symlink("../data/topic-0", within.path().join("links/topic-0")).expect("it is ours");
        let originals = |name: &str| {
            let names = ["shard-0.journal", "commit-journals", "topic-0/00000000000000000040.log"];
            names.map(|file| fs::read(within.path().join(name).join(file)).expect("it is there"))
        };
        let before = originals("data");
        let (status, said) = repair(&launch, words);
        assert_eq!(status, Some(0), "{said}");
        assert!(originals(kept) == before, "{words:?}");
        let launch = launch.in_directory(&within.path().join(result));
        assert_eq!(offsets(&launch.start(), 0), Vec::from_iter(0..45));
        assert_eq!(reported(&folder(&launch)), [""; 0]);
    }
}

#[test]
fn a_journal_that_cannot_be_used_is_named_and_the_original_stays() {
    let within = directory();
    let launch = crashed(within.path());
    let (status, said) = repair(&launch, &["data/topic-0", "--to", "single"]);
    assert!(status == Some(1) && said.contains("records that this copy lacks"), "{said}");
    fs::remove_file(launch.place().join("shard-0.journal")).expect("it is ours");
    let before = contents(launch.place());
    for words in [&["data", "--in-place"][..], &["data", "--to", "copy"]] {
        let (status, said) = repair(&launch, words);
        assert!(status == Some(2) && said.contains("shard-0.journal"), "{said}");
        assert!(contents(launch.place()) == before, "{words:?}");
    }
    fs::remove_file(within.path().join("copy/commit-journals")).expect("as it is advised");
    assert_eq!(repair(&launch, &["copy", "--in-place"]).0, Some(1));
    assert!(!within.path().join("data.before-repair").exists(), "it would bar the next try");
}

#[test]
fn what_the_journal_cannot_place_is_a_loss_that_consumers_learn_of() {
    let within = directory();
    let launch = crashed(within.path());
    // The first batch of a segment goes past the journal.
    segment(&launch, 40).set_len(0).expect("it is ours");
    let (status, said) = repair(&launch, &["data", "--in-place"]);
    assert_eq!(status, Some(1), "{said}");
    assert_eq!(reported(launch.place()), ["journal null null"]);
    let broker = launch.start();
    assert_eq!((offsets(&broker, 0).len(), epoch(&broker)), (40, 1));
}

#[test]
fn the_journals_of_a_further_crash_are_kept_apart() {
    let within = directory();
    let mut launch = crashed(within.path());
    let backup = within.path().join("data.before-repair");
    for (name, journals) in [("topic-0", ""), ("__cluster_metadata-0", "journals.2")] {
        let mut command = launch.command(&["repair", ".", "--in-place"]);
        let done = command.current_dir(launch.place().join(name)).output().expect("it runs");
        assert!(done.status.success(), "{done:?}");
        assert!(backup.join(name).join("partition.metadata").exists());
        assert!(backup.join(journals).join("shard-0.journal").exists());
        launch = launch.start().kill();
    }
}

#[test]
fn a_partition_that_was_repaired_without_its_journal_serves_and_the_journal_is_kept() {
    let within = directory();
    let launch = crashed(within.path());
    assert_eq!(repair(&launch, &["data/topic-0", "--to", "single"]).0, Some(1));
    fs::remove_dir_all(folder(&launch)).expect("it is ours");
    fs::rename(within.path().join("single/topic-0"), folder(&launch)).expect("it is ours");
    assert_eq!(offsets(&launch.start(), 40), [40, 41, 43]);
    assert_eq!(reported(launch.place()), ["journal null null"]);
    assert!(launch.place().join("shard-0.journal.damaged-1").exists());
}

#[test]
fn a_lost_end_is_reported_by_the_repair_and_again_only_if_it_is_lost_again() {
    for (words, result, without, more) in [
        (&["data", "--to", "copy"][..], "copy", "durable-points", 0),
        (&["data", "--in-place"], "data", "recovery-point-offset-checkpoint", 0),
        (&["data/topic-0", "--in-place"], "data", "boot-id", 99),
    ] {
        let within = directory();
        let launch = Launch::new("auto").in_directory(&within.path().join("data"));
        filled(&launch).stop();
        fs::remove_file(launch.place().join(without)).expect("it is there");
        segment(&launch, 40).set_len(3 * BATCH_BYTES + more).expect("it is ours");
        let (status, said) = repair(&launch, words);
        assert!(status == Some(1) && said.contains("43 to before 45 are gone"), "{said}");
        assert_eq!(repair(&launch, &[result, "--to", "again"]).0, Some(0));
        let launch = launch.in_directory(&within.path().join(result));
        for times in [1_u8, 2] {
            let broker = launch.start();
            assert_eq!(broker.connect().accepted("topic", 0, batch::of(&["new"; 2])), 43);
            wait::until("the epoch is raised", || epoch(&broker) == i32::from(times));
            assert_eq!(reported(&folder(&launch)), ["truncated 43 45"].repeat(times.into()));
            broker.stop();
            // A time so much later has begun a segment.
            segment(&launch, 43).set_len(0).expect("it is ours");
        }
    }
}

#[test]
fn verify_of_one_partition_names_the_journals() {
    let within = directory();
    let launch = crashed(within.path());
    let names_them = || {
        let done = launch.command(&["verify"]).arg(folder(&launch)).output().expect("it runs");
        String::from_utf8(done.stdout).expect("text").contains("commit journals may hold")
    };
    assert!(names_them());
    launch.start().stop();
    assert!(!names_them());
}

#[test]
fn the_checkpoint_of_a_deleted_namesake_shows_no_loss() {
    let within = directory();
    let launch = crashed(within.path());
    let data = within.path().join("data");
    fs::write(data.join("recovery-point-offset-checkpoint"), "0\n1\ntopic 0 99\n").expect("ours");
    assert_eq!(repair(&launch, &["data", "--to", "alone"]).0, Some(1));
    fs::create_dir(data.join(format!("topic-0.{:032}-delete", 7))).expect("it is ours");
    assert_eq!(repair(&launch, &["data", "--to", "beside"]).0, Some(0));
}
