//! A backup is never replaced by a worse one, and ordinary changes of the source are no reason to
//! refuse.

use std::fs;

use super::{FIRST_SEGMENT, MANIFEST, Place, lines, produce, wait_until};
use crate::serving::Serving;

const FIXED_ID: &str = "--set uringlog.cluster.id=AAAAAAAAQACAAAAAAAAAZw";
const QUICK: &str = "--set log.initial.task.delay.ms=0 --set log.retention.check.interval.ms=20 \
                     --set log.cleaner.backoff.ms=20 --set log.cleaner.dedupe.buffer.size=2000000";

impl Place {
    /// Asserts that the backup of `source` is refused for this reason, and that nothing changes.
    #[track_caller]
    fn refuses(&self, source: &str, reason: &str) {
        let before = self.tree("copy");
        let refusal = self.say(&format!("backup {source} copy --quiet")).failed();
        assert!(refusal.contains(reason) && refusal.contains("--accept-loss"), "{refusal}");
        assert!(self.tree("copy") == before);
        assert!(!self.path("copy.uringlog-partial").exists());
    }

    /// Overrides a refusal, after which the next run needs no option.
    #[track_caller]
    fn overrides_once(&self, source: &str) {
        let accepted = self.say(&format!("backup {source} copy --accept-loss"));
        assert!(accepted.err.contains("the backup is replaced although"), "{accepted:?}");
        accepted.fine();
        self.say(&format!("backup {source} copy")).fine();
    }
}

/// A server on `data` whose topic `t` has three segments of 20 records.
fn with_segments(place: &Place) -> Serving {
    let server = place.serve("data");
    server.fine("topic create t --partitions 1 --config internal.segment.bytes=30000");
    for mark in ["a", "b", "c"] {
        server.feed("produce t --batch-bytes 25000", lines(mark, 20).as_bytes());
    }
    assert!(place.path("data/t-0/00000000000000000040.log").exists());
    server
}

#[test]
fn a_new_directory_of_the_same_cluster_is_refused_and_the_advice_loses_nothing() {
    let place = Place::new();
    let server = place.serve(&format!("data {FIXED_ID}"));
    produce(&server, "t", &lines("a", 10));
    place.back_up("");
    drop(server);
    place.shell("rm -r data");
    let server = place.serve(&format!("data {FIXED_ID}"));
    produce(&server, "t", &lines("b", 20));
    place.refuses("data", "another data directory");
    place.say("backup data other").fine();
    assert_eq!(place.restored(), lines("a", 10));
    place.say("restore other new").fine();
    assert_eq!(place.serve("new").fine("consume t"), lines("b", 20));
    place.overrides_once("data");
    assert_eq!(place.restored(), lines("b", 20));
}

#[test]
fn the_advice_for_another_clusters_backup_keeps_it() {
    let place = Place::new();
    let server = place.filled(3);
    place.back_up("");
    drop(server);
    place.shell("rm -r data");
    let _server = place.filled(1);
    let refusal = place.say("backup data copy").failed();
    assert!(refusal.contains("uringlog restore") && !refusal.contains("remove"), "{refusal}");
    assert_eq!(place.restored(), lines("a", 3));
}

#[test]
fn a_destination_that_was_served_is_refused() {
    let place = Place::new();
    drop(place.filled(1));
    place.back_up("");
    let served = place.serve_as_earlier_release("copy");
    produce(&served, "t", "newer\n");
    drop(served);
    place.refuses("data", "a server has run on the backup");
    // The records are in the commit journal, which the advice of `restore` gets them from.
    assert!(place.say("restore copy new").failed().contains("uringlog backup copy COPY"));
    place.say("backup copy recovered").fine();
    place.say("restore recovered new").fine();
    assert_eq!(place.serve("new").fine("consume t"), lines("a", 1) + "newer\n");

    place.say("recover copy --shards 1").fine();
    place.refuses("data", "a server has run on the backup");
    assert_eq!(place.restored(), lines("a", 1) + "newer\n");
    // Apache Kafka leaves no file of its own at the root.
    place.shell("cd copy; rm -f boot-id durable-points shard-*.journal");
    place.refuses("data", "has records that no backup put there");
    place.overrides_once("data");
    assert_eq!(place.restored(), lines("a", 1));
}

#[test]
fn an_old_copy_is_refused_also_when_it_has_grown_past_the_backup() {
    let place = Place::new();
    place.stop(place.filled(5), "data");
    place.shell("cp -a data old");
    let server = place.serve("data");
    produce(&server, "t", &lines("b", 5));
    server.fine("topic create later --partitions 1");
    place.back_up("");
    place.refuses("old", "__cluster_metadata-0 ends at offset");
    place.refuses("old", "t-0 ends at offset 5 in the source, and at 10");

    let old = place.serve("old");
    produce(&old, "t", &lines("c", 5));
    produce(&old, "t", &lines("d", 50));
    old.fine("topic create other --partitions 5");
    place.refuses("old", "t-0 has other records at offset 5");
    drop(old);
    place.refuses("old", "__cluster_metadata-0 has other records");
    // Without the manifest the backup's files are compared.
    place.shell(&format!("echo > copy/{MANIFEST}"));
    place.refuses("old", "t-0 has other records at offset 5");
    place.back_up("");
}

#[test]
fn a_restored_directory_continues_its_backup_and_an_older_restore_does_not() {
    let place = Place::new();
    let server = place.serve("data");
    server.fine("topic create t --partitions 1 --config internal.segment.bytes=3000");
    produce(&server, "t", &lines("a", 2));
    place.back_up("");
    place.say("restore copy old").fine();
    produce(&server, "t", &lines("b", 2));
    place.back_up("");
    drop(server);

    // No batch is left that both have, so only the manifest of the restore tells.
    let old = place.serve(&format!("old {QUICK}"));
    for mark in ["c", "d"] {
        produce(&old, "t", &lines(mark, 2));
    }
    old.fine("topic trim t --before 4");
    place.refuses("old", "restored from an older backup, in which t-0 ended at offset 2");

    place.shell("rm -r data");
    place.say("restore copy data").fine();
    place.back_up("");
    let server = place.serve("data");
    for (mark, start) in [("e", 4), ("f", 6)] {
        produce(&server, "t", &lines(mark, 2));
        server.fine(&format!("topic trim t --before {start}"));
        place.back_up("");
    }
    assert_eq!(place.restored(), lines("f", 2));
}

#[test]
fn a_source_that_has_lost_files_is_refused_stopped_and_running() {
    let place = Place::new();
    place.stop(with_segments(&place), "data");
    place.back_up("");
    let middle = "t-0/00000000000000000020";
    let last = "t-0/00000000000000000040";
    for (damage, stopped, running) in [
        ("rm -r t-0".to_owned(), "t-0 is missing", "t-0 ends at offset 0"),
        ("rm t-0/*".to_owned(), "t-0 is missing", "t-0 is missing"),
        (format!("rm {last}.*"), "t-0 ends at offset 40", "t-0 ends at offset 40"),
        (format!("truncate -s 100 {last}.log"), "t-0 ends at offset 40", "t-0 ends at offset 40"),
        ("rm -r __cluster_metadata-0".to_owned(), "metadata-0 is missing", "__cluster_metadata-0"),
    ] {
        place.shell(&format!("rm -rf worse; cp -a data worse; cd worse; {damage}"));
        place.refuses("worse", stopped);
        place.refuses("worse --allow-damage", stopped);
        let _server = place.serve("worse");
        place.refuses("worse", running);
    }
    place.shell(&format!("rm data/{middle}.*"));
    place.refuses("data", "t-0 lacks offsets 20 to before 40");
    assert_eq!(place.restored().lines().count(), 60);
    place.overrides_once("data");
}

#[test]
fn a_lost_partition_is_refused_even_if_the_backup_is_older_than_it() {
    let place = Place::new();
    let server = place.filled(1);
    place.back_up("");
    produce(&server, "later", "one\n");
    place.stop(server, "data");
    place.shell("rm -r data/later-0");
    place.refuses("data", "later-0 is missing");
}

#[test]
fn a_reported_loss_refuses_until_it_is_overridden_once() {
    let place = Place::new();
    let server = with_segments(&place);
    place.back_up("");
    place.stop(server, "data");
    for (round, segment) in ["00", "20"].into_iter().enumerate() {
        place.flip(&format!("data/t-0/000000000000000000{segment}.log"), 5_000);
        let server = place.serve("data");
        assert_eq!(server.fine("consume t").lines().count(), 40 - 19 * round);
        wait_until("the report", || {
            let report = fs::read_to_string(place.path("data/t-0/lost.jsonl"));
            report.is_ok_and(|text| text.lines().count() == round + 1)
        });
        produce(&server, "t", "more\n");
        place.refuses("data", "t-0 has reported a loss: damaged");
        place.stop(server, "data");
        place.refuses("data", "t-0 has reported a loss: damaged");
        place.overrides_once("data");
    }
}

#[test]
fn allowed_damage_does_not_replace_records_that_the_backup_has_sound() {
    let place = Place::new();
    let server = place.filled(30);
    place.back_up("");
    produce(&server, "t", "more\n");
    place.stop(server, "data");
    place.flip(&format!("data/{FIRST_SEGMENT}"), 15_000);
    place.refuses("data --allow-damage", "t-0 lacks offsets");
    assert_eq!(place.restored(), lines("a", 30));
}

#[test]
fn retention_deletion_and_compaction_are_no_reason_to_refuse() {
    let place = Place::new();
    let server = place.serve(&format!("data {QUICK}"));
    let small = "--partitions 1 --config internal.segment.bytes=3000";
    server.fine(&format!("topic create expired trimmed gone anew {small}"));
    server.fine(&format!("topic create t {small} --config cleanup.policy=compact"));
    server.fine("config set topic/t min.compaction.lag.ms=1000000 min.cleanable.dirty.ratio=0");
    let keyed = |keys: [&str; 2]| {
        let input = keys.map(|key| format!("{key}:{}", lines(key, 1))).concat();
        server.feed("produce t -K :", input.as_bytes());
    };
    for topic in ["expired", "trimmed", "gone", "anew"] {
        produce(&server, topic, &lines("a", 2));
    }
    keyed(["x", "y"]);
    keyed(["x", "z"]);
    place.back_up("");

    keyed(["x", "y"]);
    keyed(["v", "w"]);
    server.fine("config set topic/t min.compaction.lag.ms=0");
    server.fine("config set topic/expired retention.ms=1");
    server.fine("topic trim trimmed --before 2");
    server.fine("topic delete gone anew");
    server.fine("topic create anew --partitions 1");
    produce(&server, "anew", "one\n");
    wait_until("retention", || server.is_emptied("expired"));
    wait_until("compaction", || server.fine("consume t").lines().count() == 5);
    place.shell("cp -a copy before");
    place.back_up("");
    drop(server);
    for _ in ["killed", "stopped"] {
        place.shell("rm -r copy; cp -a before copy");
        place.back_up("");
        place.say("recover data --shards 1").fine();
    }
    assert_eq!(place.restored().lines().count(), 5);
}

/// After a power cut in page-cache mode a recovery raises the leader epochs, in the metadata log.
/// The backup's recovery and the server's own write different batches at the same offsets.
#[test]
fn what_the_recovery_of_a_killed_servers_copy_appends_is_no_reason_to_refuse() {
    let place = Place::new();
    let server = place.serve("data");
    server.fine("topic create t --partitions 1 --config flush.messages=1000000");
    produce(&server, "t", "one\n");
    drop(server);
    place.shell("echo another > data/boot-id");
    for _ in 0..2 {
        place.back_up("");
        let manifest = fs::read_to_string(place.path("copy").join(MANIFEST)).expect("it is there");
        assert!(manifest.contains("source_end"), "{manifest}");
    }
    let _server = place.serve("data");
    place.back_up("");
}

#[test]
fn a_copied_or_restored_source_that_lacks_a_middle_segment_is_refused() {
    let place = Place::new();
    place.stop(with_segments(&place), "data");
    place.back_up("");
    place.say("restore copy restored").fine();
    let middle = "t-0/00000000000000000020";
    for source in ["data", "restored"] {
        for damage in [format!("rm {middle}.*"), format!("truncate -s 0 {middle}.log")] {
            place.shell(&format!("rm -rf worse; cp -a {source} worse; cd worse; {damage}"));
            place.refuses("worse", "t-0 lacks offsets 20 to before 40");
        }
    }
}

#[test]
fn the_gaps_of_a_topic_that_was_compacted_earlier_are_no_reason_to_refuse() {
    let place = Place::new();
    let server = place.serve(&format!("data {QUICK}"));
    server.fine("topic create t --partitions 1 --config internal.segment.bytes=3000");
    for keys in [["a", "b"], ["x", "y"], ["x", "y"], ["v", "w"]] {
        let input = keys.map(|key| format!("{key}:{}", lines(key, 1))).concat();
        server.feed("produce t -K :", input.as_bytes());
    }
    place.back_up("");
    server.fine("config set topic/t cleanup.policy=compact min.cleanable.dirty.ratio=0");
    wait_until("compaction", || server.fine("consume t").lines().count() == 6);
    let checkpoint = place.path("data/cleaner-offset-checkpoint");
    wait_until("its end", || {
        fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains("t 0 6"))
    });
    server.fine("config set topic/t cleanup.policy=delete");
    place.stop(server, "data");
    place.stop(place.serve("data"), "data");
    place.shell("cp -a copy before; cp -a data moved");
    place.say("backup moved before").fine();
    let _server = place.serve("data");
    place.back_up("");
    assert_eq!(place.restored().lines().count(), 6);
}

#[test]
fn each_topic_that_the_new_backup_drops_is_named_once() {
    let place = Place::new();
    let server = place.filled(1);
    server.fine("topic create gone anew --partitions 2");
    place.back_up("");
    server.fine("topic delete gone anew");
    server.fine("topic create anew --partitions 2");
    let said = place.say("backup data copy --quiet");
    for (topic, count) in [("gone", 1), ("anew", 1), ("t", 0)] {
        let warning = format!("topic {topic} of the previous backup is dropped");
        assert_eq!(said.err.matches(&warning).count(), count, "{said:?}");
    }
    said.fine();
    assert_eq!(place.back_up("")["warnings"], serde_json::json!([]));
}

#[test]
fn offsets_that_were_given_out_again_after_a_loss_are_not_blamed_on_an_old_copy_alone() {
    let place = Place::new();
    place.stop(place.filled(2), "data");
    place.back_up("");
    place.shell("rm -r data/t-0");
    let server = place.serve("data");
    produce(&server, "t", &lines("b", 5));
    place.refuses("data", "the source has lost records, or is an old copy");
}
