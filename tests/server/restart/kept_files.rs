//! Data directories as people keep them: linked, copied, restored, read-only, with strangers in
//! them. Either every record is served, or the cause is named and nothing is touched.

use std::path::PathBuf;
use std::process::Command;

use crate::host::places::{assert_says, by_nobody, can_change_user, public_binary};
use crate::mounting::can_mount;
use crate::support::batch::{consume, large, of, sequenced};
use crate::support::files::{contents, names};
use crate::support::process::{Broker, Launch, SharedDirectory, directory};
use crate::support::{ENGINES, wait};

const RECORDS: usize = 30;
const SEGMENTS: &[(&str, &str)] = &[("internal.segment.bytes", "1024")];
const STORAGE_ERROR: i16 = 56;

/// `data` with the topic `t` in several segments, and `disk` beside it.
struct Kept {
    top: SharedDirectory,
    launch: Launch,
}

impl Kept {
    fn new(engine: &str, is_killed: bool) -> Kept {
        let top = directory();
        let launch = Launch::at(engine, &top.path().join("data")).journal(true);
        let broker = launch.start();
        broker.connect().create("t", 1, SEGMENTS);
        let broker = broker.stop().1.start();
        let mut client = broker.connect();
        for number in 0..RECORDS {
            client.accepted("t", 0, of(&[format!("record {number}")]));
        }
        drop(client);
        broker.await_written();
        let launch = if is_killed { broker.kill() } else { broker.stop().1 };
        std::fs::create_dir(top.path().join("disk")).expect("it is ours");
        Kept { top, launch }
    }

    /// What its keeper does in `data`; `$first` and `$last` are segments.
    fn shell(&self, script: &str) {
        let named = "first=$(ls t-0/*.log | head -1); last=$(ls t-0/*.log | tail -1)";
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("{named}; {script}")])
            .env("disk", self.top.path().join("disk"));
        let ran = shell.current_dir(self.launch.place()).output().expect("a shell");
        assert!(ran.status.success(), "{script}: {ran:?}");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.launch.place().join(name)
    }

    /// All records are there, one more is taken, and a stop is in order. Returns the log.
    fn assert_serves(&self, broker: Broker) -> String {
        let mut client = broker.connect();
        assert_eq!(client.produce("t", 0, of(&["more"])).error_code, 0, "{}", broker.output());
        assert_eq!(consume(&mut client, "t", 0, 0).len(), RECORDS + 1, "{}", broker.output());
        drop(client);
        let (stopped, _) = broker.stop();
        assert!(stopped.status.success(), "{}", stopped.output);
        assert!(!stopped.output.contains("ERROR"), "{}", stopped.output);
        stopped.output
    }

    /// Exit status and output of an offline tool, run in `data`.
    fn tool(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let ran = self.launch.command(arguments).current_dir(self.launch.place()).output();
        let ran = ran.expect("it runs");
        (ran.status.code(), String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into())
    }
}

/// Each engine, one after a stop and one after a kill.
fn both() -> impl Iterator<Item = Kept> {
    ENGINES.into_iter().zip([false, true]).map(|(engine, is_killed)| Kept::new(engine, is_killed))
}

#[test]
fn links_copies_and_edited_text_are_served_whole() {
    let scripts = [
        "mv t-0/* $disk; ln -s $disk/* t-0",
        "mv * $disk; ln -s $disk/* .",
        "cd ..; mv data $disk; ln -s disk/data",
        "cd ..; mv data $disk; cp -r --sparse=never $disk/data .; touch -d 1999-01-01 data/*/*",
        r"sed -i '1s/^/\xef\xbb\xbf/; s/$/\r\n\r/' meta.properties *-checkpoint t-0/[lp]*",
    ];
    for script in scripts {
        for kept in both() {
            kept.shell(script);
            let output = kept.assert_serves(kept.launch.start());
            let is_expected =
                |line: &str| line.contains(" recover") || line.contains("io_uring is refused");
            let is_complaint = |line: &str| line.contains("WARN") && !is_expected(line);
            assert!(!output.lines().any(is_complaint), "{script}: {output}");
            let (status, output) = kept.tool(&["verify", "."]);
            assert_eq!(status, Some(0), "{script}: {output}");
        }
    }
}

/// Moves files to `$disk`, and gives a launch that mounts them back; `None` where none may mount.
fn mounted(kept: &Kept, moving: &str, mounting: &str) -> Option<Launch> {
    if !can_mount() {
        return None;
    }
    kept.shell(moving);
    let script = format!("cd $0; {mounting}; exec \"$@\"");
    let place = kept.launch.place().display().to_string();
    Some(kept.launch.clone().wrapped(["unshare", "--mount", "sh", "-ec", &script, &place]))
}

#[test]
fn bind_mounts_are_served_whole() {
    let files = "for it in ../disk/*; do mount --bind $it t-0/${it##*/}; done";
    let cases = [
        ("mv * .lock $disk", "mount --bind ../disk ."),
        ("mv t-0/* $disk", "mount --bind ../disk t-0"),
        ("mv $first $last $disk; touch $first $last", files),
    ];
    for (moving, mounting) in cases {
        for kept in both() {
            let Some(launch) = mounted(&kept, moving, mounting) else { return };
            kept.assert_serves(launch.start());
        }
    }
}

#[test]
fn a_folder_that_is_a_mount_point_outlasts_its_topic_and_the_cause_is_named() {
    let kept = Kept::new("auto", false);
    let Some(launch) = mounted(&kept, "mv t-0/* $disk", "mount --bind ../disk t-0") else { return };
    let broker = launch.start();
    broker.connect().delete("t");
    wait::until("it is named", || broker.output().contains("resource busy (errno 16)"));
    let (stopped, _) = broker.stop();
    assert!(stopped.status.success(), "{}", stopped.output);
    kept.shell("test -s $disk/00000000000000000000.log");
    launch.start().connect().create("other", 1, &[]);
}

#[test]
fn strangers_and_copies_are_named_and_stay_as_they_are() {
    for kept in both() {
        kept.shell(
            "cp -r t-0 T-0; truncate -s 0 T-0/*.log; mkdir lost+found t-0/old; mkfifo t-0/pipe; \
             ln -s /nowhere gone-7; echo mine | tee t-0/notes.tmp $first.bak server.log",
        );
        let copy = contents(&kept.path("T-0"));
        let output = kept.assert_serves(kept.launch.start());
        assert_says(&output, &["T-0", "gone-7", ".log.bak", "left alone: 4"]);
        assert!(contents(&kept.path("T-0")) == copy, "the journal is not replayed into a copy");
        kept.shell("test -s t-0/notes.tmp -a -s $first.bak -a -p t-0/pipe -a -L gone-7");
        let (status, output) = kept.tool(&["verify", "."]);
        assert_eq!(status, Some(2), "{output}");
        assert_says(&output, &["gone-7", "notes.tmp"]);
    }
}

#[test]
fn what_hides_records_is_named_and_all_is_there_when_it_is_put_right() {
    let cases = [
        ("mv t-0 $disk; ln -s /nowhere t-0", "rm t-0; mv $disk/t-0 .", "t-0"),
        ("mv t-0 $disk; mkdir t-0", "rmdir t-0; mv $disk/t-0 .", "is empty"),
        ("mv t-0 $disk; mkdir -p t-0/lost+found", "rmdir t-0/* t-0; mv $disk/t-0 .", "is empty"),
        ("mv t-0 x; mkdir t-0; mv x t-0; touch t-0/.keep", "mv t-0/x/* t-0", "is empty"),
        ("gzip $last", "gunzip t-0/*.gz", "a compressed segment"),
        ("gzip t-0/0*", "gunzip t-0/*.gz", "a compressed segment"),
        ("mv $last $disk; ln -s /nowhere $last", "test -L $last; mv $disk/* t-0", "leads nowhere"),
        ("mv $last ${last%log}LOG", "x=$(ls t-0/*.LOG); mv $x ${x%LOG}log", "another case"),
    ];
    for (change, undo, words) in cases {
        assert_offline(change, undo, words);
        // The newest records are in the journal only, and must wait there.
        let killed = Kept::new("plain-file", true);
        killed.shell(&format!("truncate -s -100 $last; {change}"));
        assert_says(&killed.launch.refusal(), &[words, "shard-0.journal"]);
        killed.shell(undo);
        killed.assert_serves(killed.launch.start());
    }
    assert_offline("mv t-0 T-0", "mv -T T-0 t-0", "rename that");
    assert_offline(
        "gzip $last; mv $last.gz $last",
        "mv $last $last.gz; gunzip $last",
        "compressed",
    );
    let misnamed = "cp $first t-0/00000000000000000099.log";
    assert_offline(misnamed, "cmp $first $last; rm $last", "its name says");
    assert_offline("echo text > $first.swap", "rm $first.swap", "is to replace");
}

#[test]
fn a_compressed_copy_hides_nothing_when_its_segment_is_there_or_was_deleted() {
    let kept = Kept::new("auto", false);
    kept.shell("gzip -k $last; touch t-0/00000000000000000001.log.gz");
    assert_says(&kept.assert_serves(kept.launch.start()), &["left alone: 2"]);
}

#[test]
fn nothing_is_written_through_a_link_to_a_file_of_another_kind() {
    let indexes = "${first%log}index ${first%log}txnindex ${last%log}index ${last%log}timeindex \
                   ${last%log}txnindex t-0/00000000000000000031.snapshot t-0/leader-*";
    let others = "shard-0.journal.tmp commit-journals.tmp in-place.journal.tmp uringlog-reserve \
                  appended.journal.tmp boot-id.tmp t-0/room.tmp $first.cleaned $first.deleted";
    for names in [indexes, others] {
        for kept in both() {
            kept.shell(&format!("for it in {names}; do ln -sf $disk/notes.txt $it; done"));
            kept.shell("seq 1000 > $disk/notes.txt");
            // Another length has the journal made anew.
            kept.assert_serves(kept.launch.clone().set("journal.bytes=33554432").start());
            kept.shell("seq 1000 | cmp - $disk/notes.txt");
        }
    }
    let large = "truncate -s 1T $disk/image; ln -sf $disk/image ${last%log}index";
    assert_offline(large, "rm ${last%log}index", "a file of another kind");
}

#[test]
fn a_chain_of_links_counts_by_its_end_and_a_link_without_a_segment_just_goes() {
    for kept in both() {
        kept.shell("seq 1000 > $disk/notes.txt; ln -s notes.txt $disk/between.index");
        kept.shell("ln -sf $disk/between.index ${last%log}index");
        kept.shell("truncate -s 1T $disk/image; ln -s $disk/image t-0/00000000000000000001.index");
        kept.assert_serves(kept.launch.start());
        kept.shell("seq 1000 | cmp - $disk/notes.txt");
    }
}

#[test]
fn a_link_to_a_file_of_the_same_partition_does_not_destroy_it() {
    assert_offline("ln -sr $first $first.swap", "rm $first.swap", "a link to another name");
    for kept in both() {
        kept.shell("ln -srf ${first%log}timeindex ${last%log}timeindex");
        kept.assert_serves(kept.launch.start());
        kept.shell("test ! -L ${last%log}timeindex");
    }
}

#[test]
fn indexes_that_vanish_before_their_first_use_fail_no_fetch() {
    for kept in ENGINES.map(|engine| Kept::new(engine, false)) {
        let broker = kept.launch.start();
        assert_eq!(broker.connect().end("t", 0), RECORDS as i64);
        kept.shell("rm ${first%log}*index");
        kept.assert_serves(broker);
    }
}

#[test]
fn an_empty_file_with_the_name_of_a_swap_replaces_no_segment() {
    for kept in both() {
        kept.shell("touch $first.swap ${first%log}txnindex.swap $last.swap");
        kept.shell(&format!("touch t-0/{:020}.log.swap t-0/{:020}.log.swap", 1, RECORDS - 1));
        kept.assert_serves(kept.launch.start());
        kept.shell("test ! -e ${first%log}txnindex");
    }
}

#[test]
fn an_empty_file_with_the_name_of_a_swap_replaces_no_index_or_snapshot() {
    for kept in both() {
        let files = "${first%log}timeindex ${last%log}snapshot";
        kept.shell(&format!(
            "md5sum {files} > $disk/sums; for f in {files}; do touch $f.swap; done"
        ));
        kept.assert_serves(kept.launch.start());
        kept.shell("md5sum -c $disk/sums");
    }
}

#[test]
fn segments_between_two_swaps_stay() {
    for kept in both() {
        kept.shell(
            "test $(ls t-0/*.log | wc -l) -gt 2; cp $first $first.swap; cp $last $last.swap",
        );
        kept.assert_serves(kept.launch.start());
    }
}

#[test]
fn verify_tells_what_a_kill_leaves_from_what_keeps_a_partition_offline() {
    let cases = [
        ("mv $first $first.deleted", true, "waits for its removal"),
        ("i=${first%log}index; mv $i $i.swap", true, "about to replace"),
        ("truncate -s 0 ${first%log}*", true, "are in no segment"),
        ("echo junk > $first.swap", false, "no whole batch"),
        ("ln -s $PWD/$first $first.swap", false, "is a link"),
        ("ln -s gone ${first%log}index.swap", false, "is a link"),
    ];
    for (script, passes, said) in cases {
        let kept = Kept::new("auto", false);
        kept.shell(script);
        let (status, output) = kept.tool(&["verify", "."]);
        assert_eq!(status == Some(0), passes, "{script}: {output}");
        assert_says(&output, &[said]);
    }
}

#[test]
fn verify_says_of_a_quarantine_and_a_dangling_link_what_the_server_does() {
    let kept = Kept::new("auto", false);
    kept.shell("echo torn > $first.quarantine; ln -sf $disk/gone ${first%log}index");
    let (status, output) = kept.tool(&["verify", "."]);
    assert_ne!(status, Some(0), "{output}");
    assert_says(&output, &["bytes that a recovery has set aside", "leads nowhere"]);
    assert!(!output.contains("built anew"), "{output}");
}

#[test]
fn verify_misses_index_entries_only_where_stops_do_not_explain_it() {
    let kept = Kept::new("auto", false);
    let mut broker = kept.launch.start();
    broker.connect().create("quiet", 1, &[]);
    broker.connect().create("busy", 1, &[]);
    for seed in 0..3 {
        broker.connect().accepted("quiet", 0, of(&["one"]));
        for _ in 0..3 {
            broker.connect().accepted("busy", 0, large(seed, 5_000));
        }
        broker = broker.stop().1.start();
    }
    broker.stop();
    kept.shell("truncate -s 0 busy-0/*.index");
    let (_, output) = kept.tool(&["verify", "."]);
    let notes = Vec::from_iter(output.lines().filter(|line| line.contains("no entry")));
    assert!(matches!(notes[..], [note] if note.contains("busy-0")), "{output}");
}

#[test]
fn the_offline_tools_name_compressed_segments_too() {
    let kept = Kept::new("auto", false);
    kept.shell("gzip t-0/0*");
    for command in [&["verify", "."][..], &["repair", ".", "--in-place"]] {
        let (status, output) = kept.tool(command);
        assert_ne!(status, Some(0), "{output}");
        assert_says(&output, &["a compressed segment"]);
    }
}

#[test]
fn segments_that_overlap_are_named_and_not_cut() {
    let stale = "t-0/00000000000000000005.log";
    let cases = [
        (format!("rm t-0/*.index; touch {stale}"), format!("rm {stale}")),
        // As a compaction merges segments, with the old ones left in a backup.
        (
            "cp $first $disk; cat t-0/*.log > x; cp x $first; printf '\\35' | \
             dd of=${first%log}timeindex bs=1 seek=11 conv=notrunc"
                .to_owned(),
            "cmp x $first; mv $disk/* t-0".to_owned(),
        ),
    ];
    for (change, undo) in cases {
        assert_offline(&change, &undo, "has offsets of the next segment");
    }
}

#[test]
fn the_journal_is_not_replayed_into_another_partitions_folder() {
    let cases = [
        ("mv u-1 $disk; ln -s u-0 u-1", "rm u-1; mv $disk/u-1 ."),
        ("mv u-0 x; mv u-1 u-0; mv x u-1", "mv u-0 x; mv u-1 u-0; mv x u-1"),
        ("mv u-1/*.log $disk; ln u-0/*.log u-1", "rm u-1/*.log; mv $disk/*.log u-1"),
    ];
    for (change, undo) in cases {
        let kept = Kept::new("auto", false);
        let launch = kept.launch.clone().set("uringlog.sync.interval.ms=0");
        let broker = launch.start();
        broker.connect().create("u", 2, &[]);
        broker.connect().accepted("u", 0, of(&[[0; 1000]]));
        broker.connect().accepted("u", 1, of(&["first"]));
        let broker = broker.stop().1.start();
        broker.connect().accepted("u", 1, of(&["second"]));
        broker.kill();
        let records = || std::fs::read(kept.path("u-0/00000000000000000000.log")).expect("a log");
        let before = records();
        kept.shell(change);
        assert_says(&launch.start().stop().0.output, &["u-1 is offline", "folders are mixed up"]);
        kept.shell(undo);
        assert!(records() == before, "{change}");
        assert_eq!(consume(&mut launch.start().connect(), "u", 1, 0).len(), 2);
    }
}

#[test]
fn a_journal_is_kept_when_the_newest_segment_is_gone() {
    let kept = Kept::new("auto", false);
    let broker = kept.launch.clone().set("uringlog.sync.interval.ms=0").start();
    broker.connect().accepted("t", 0, of(&["newest"]));
    broker.kill();
    kept.shell("rm $last");
    let output = kept.launch.start().stop().0.output;
    assert_says(&output, &["offset 30 of", "kept as shard-0.journal.damaged-1"]);
}

#[test]
fn a_sealed_segment_that_was_emptied_is_reported_once() {
    let kept = Kept::new("auto", false);
    kept.shell(": > $first");
    for _ in 0..2 {
        let broker = kept.launch.start();
        let to = consume(&mut broker.connect(), "t", 0, 0)[0].0;
        broker.stop();
        let report = std::fs::read_to_string(kept.path("t-0/lost.jsonl")).expect("it is told");
        assert_eq!(report.lines().count(), 1, "{report}");
        assert_says(&report, &[&format!(r#""missing","from_offset":0,"to_offset":{to},"#)]);
    }
}

#[test]
fn the_producers_of_a_folder_that_is_taken_over_make_no_batch_a_duplicate() {
    let batch = |producer, value: &str| sequenced((producer, 0), 0, &[value.to_owned()]);
    for kept in both() {
        let broker = kept.launch.start();
        let old = [0, 1, 2].map(|number| broker.connect().accepted("t", 0, batch(number, "old")));
        assert_eq!(old, [30, 31, 32]);
        broker.stop();
        kept.shell("cp -r t-0 u-0; rm u-0/partition.metadata");
        let broker = kept.launch.start();
        broker.connect().create("u", 1, &[]);
        assert_eq!(broker.connect().accepted("u", 0, batch(0, "new")), 33);
        let broker = broker.kill().start();
        assert_eq!(broker.connect().accepted("u", 0, batch(1, "new")), 34);
        let broker = broker.stop().1.start();
        let new = [2, 0].map(|number| broker.connect().accepted("u", 0, batch(number, "new")));
        assert_eq!(new, [35, 33], "a true duplicate still is one");
        broker.stop();
        let (status, output) = kept.tool(&["verify", "."]);
        assert_eq!(status, Some(0), "{output}");
    }
}

fn assert_offline(change: &str, undo: &str, words: &str) {
    let kept = Kept::new("uring", false);
    kept.shell(change);
    let broker = kept.launch.start();
    assert_eq!(
        broker.connect().produce("t", 0, of(&["more"])).error_code,
        STORAGE_ERROR,
        "{change}"
    );
    assert_says(&broker.stop().0.output, &["t-0 is offline", words]);
    kept.shell(undo);
    kept.assert_serves(kept.launch.start());
}

#[test]
fn read_only_files_are_served_and_a_new_segment_follows() {
    if !can_change_user() {
        return;
    }
    for (engine, marker) in ENGINES.into_iter().zip(["rm .kafka_cleanshutdown", ":"]) {
        let kept = Kept::new(engine, false);
        kept.shell(&format!("{marker}; cp t-0/*.log $disk; chown 65534 . .lock *-0"));
        kept.shell("mkdir -m 700 lost+found closed-0");
        let launch = kept.launch.clone().binary(public_binary(&kept.top)).wrapped(by_nobody());
        let broker = launch.start();
        assert_eq!(broker.gauge("journal_serving"), 1);
        assert_says(&kept.assert_serves(broker), &["closed-0"]);
        kept.shell("for log in $(ls $disk); do cmp $disk/$log t-0/$log; done");
    }
}

#[test]
fn a_deleted_topic_that_was_restored_is_kept_and_can_be_taken_over() {
    let kept = Kept::new("uring", false);
    kept.shell(r"printf '0\n2\n0 0\n7 29\n' > t-0/leader-epoch-checkpoint; cp -a t-0 $disk");
    let broker = kept.launch.start();
    broker.connect().delete("t");
    broker.kill();
    kept.shell(r"cp -a $disk/t-0 .; printf '0\n1\nt 0 99\n' > log-start-offset-checkpoint");
    let broker = kept.launch.start();
    let mut client = broker.connect();
    client.create("t", 1, &[]);
    assert_eq!(client.end("t", 0), 0);
    let strays = names(kept.launch.place(), |name| name.ends_with("-stray"));
    wait::until("the log names it", || broker.output().contains(&strays[0]));
    assert_says(&broker.output(), &["no topic of this broker", "remove its partition.metadata"]);
    client.delete("t");
    kept.shell("diff -r $disk/t-0 *-stray; mv *-stray t-0; rm t-0/partition.metadata");
    client.create("t", 1, &[]);
    let told = client.try_metadata(Some("t")).expect("an answer");
    assert_eq!(told.topics[0].partitions[0].leader_epoch, 7);
    drop(client);
    kept.assert_serves(broker);
}

#[test]
fn a_topic_that_cannot_be_made_costs_no_records_and_fills_no_log() {
    let kept = Kept::new("plain-file", false);
    kept.shell(
        "touch file-0; cp -r t-0 u-0; rm u-0/p*; cp -r u-0 u-1; echo x > u-1/partition.metadata",
    );
    let broker = kept.launch.start();
    let mut client = broker.connect();
    assert_eq!(client.try_create("file", 1, &[]), STORAGE_ERROR);
    client.create("u", 2, &[]);
    assert_eq!(consume(&mut client, "u", 0, 0).len(), RECORDS);
    let output = broker.stop().0.output;
    assert!(output.contains("u-1 is offline") && !output.contains("file-0"), "{output}");
}

#[test]
fn repair_follows_links_keeps_times_and_makes_up_no_topic_id() {
    let kept = Kept::new("plain-file", false);
    kept.shell("rm t-0/partition.metadata; mv t-0/* $disk; ln -s $disk/* t-0; mkfifo pipe");
    kept.shell("touch -d 1999-01-01 $first $disk/then");
    let place = kept.launch.place().to_str().expect("ASCII");
    for how in [&["--to", "../copy"][..], &["--in-place"]] {
        let (status, output) = kept.tool(&[&["repair", place], how].concat());
        assert_eq!(status, Some(0), "{output}");
    }
    kept.shell("test ! -e t-0/partition.metadata; test ! ../copy/$first -nt $disk/then");
    kept.assert_serves(kept.launch.start());
}
