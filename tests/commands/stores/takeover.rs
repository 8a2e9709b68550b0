//! `uringlog serve` on a store.

use std::fs;
use std::net::TcpListener;

use uringlog::{Error, LogOptions, Store};

use super::{MARKER, Place, assert_has, fill, retention};

const CONFIG: &str = "store/orders-0/uringlog-config";

fn assert_library_refuses(place: &Place) {
    crate::panics::forbid();
    let opened = Store::open(place.path("store")).wait();
    assert!(matches!(opened, Err(Error::NotAStore { .. })), "{:?}", opened.err());
}

#[test]
fn logs_become_topics_that_go_on_and_outlast_a_kill() {
    let place = Place::with_closed_store();
    drop(place.assert_serves_whole("store"));
    let server = place.assert_serves_whole("store");
    server.feed("produce orders", b"next\n");
    assert_eq!(server.json_lines("consume orders")[6]["offset"], 10);
    drop(server);
    assert_library_refuses(&place);
    place.say("recover store --shards 1").fine();
    assert_has(&place.say("verify store").fine(), "0 findings");
}

#[test]
fn a_log_without_a_config_is_never_deleted_and_other_folders_stay() {
    let place = Place::with_closed_store();
    fs::remove_file(place.path("store/events-0/uringlog-config")).expect("it is there");
    fs::create_dir(place.path("store/half-made-0")).expect("it is ours");
    fs::rename(place.path("store/state-0"), place.path("store/state-3")).expect("it is there");
    let server = place.serve("store");
    assert_eq!(retention(&server, "events"), ["delete", "-1", "-1"]);
    assert_eq!(server.fine("consume events"), "events 0\nevents 1\nevents 2\n");
    server.feed("produce half-made", b"first\n");
    assert_eq!(server.fine("consume half-made"), "first\n");
    assert!(!server.fine("topic list").contains("state"));
    assert!(place.path("store/state-3/00000000000000000000.log").exists());
}

#[test]
fn a_takeover_that_ends_before_its_checkpoints_is_resumed() {
    let place = Place::with_sample("killed");
    let obstacle = place.path("store/log-start-offset-checkpoint.new");
    fs::create_dir(&obstacle).expect("it is ours");
    assert_has(&place.refusal(""), "log-start-offset-checkpoint");
    fs::remove_dir(obstacle).expect("it is there");
    assert_library_refuses(&place);
    for line in ["recover store", "backup store copy"] {
        assert_has(&place.say(line).failed(), "a server has begun to take over");
    }
    place.assert_serves_whole("store");
}

#[test]
fn a_takeover_that_ends_between_two_configs_keeps_the_log_starts() {
    let place = Place::with_closed_store();
    let left = [place.path("store").join(MARKER), place.path("store/state-0/uringlog-config")];
    let contents = left.clone().map(|path| fs::read(path).expect("it is there"));
    drop(place.serve("store"));
    for (path, bytes) in left.iter().zip(contents) {
        fs::write(path, bytes).expect("it is ours");
    }
    place.assert_serves_whole("store");
    assert!(!left[1].exists());
}

#[test]
fn a_start_that_is_refused_leaves_the_store_to_the_library() {
    let place = Place::new();
    let store = fill(&place.path("store"));
    assert_has(&place.refusal(""), "is held by process");
    store.close().wait().expect("it closes");
    let controller = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let join = format!("--node-id 4 --join {}", controller.local_addr().expect("it is bound"));
    assert_has(&place.refusal(&join), "serve it standalone first");
    assert_has(&place.refusal("--set log.retention.ms=soon"), "log.retention.ms");
    assert_has(&place.refusal("--set uringlog.partitions.max=2"), "its limit is 2");
    assert_has(&place.say("recover store").failed(), "it is a store of the library");
    place.assert_opens_whole("store");
}

#[test]
fn names_that_collide_as_topics_are_refused() {
    let place = Place::new();
    let store = place.open("store");
    store.create("a.b", LogOptions::new()).wait().expect("a new log");
    store.close().wait().expect("it closes");
    fs::create_dir(place.path("store/a_b-0")).expect("it is ours");
    assert_has(&place.refusal(""), "a_b-0 cannot be a topic: Topic 'a_b' collides");
    assert!(!place.path("store/meta.properties").exists());
}

#[test]
fn an_unusable_file_is_named_by_serve_verify_and_backup() {
    let place = Place::with_closed_store();
    let check = |name: &str, words: &str| {
        let verified = place.say("verify store");
        assert_eq!(verified.code, Some(1), "{verified:?}");
        for text in [verified.out, place.refusal(""), place.say("backup store copy").failed()] {
            assert_has(&text, name);
            assert_has(&text, words);
        }
    };
    for name in [CONFIG, "store/uringlog-store"] {
        place.damage(name);
        check(name, "it is damaged");
        place.damage(name);
    }
    let own = fs::read(place.path(CONFIG)).expect("it is there");
    fs::copy(place.path("store/state-0/uringlog-config"), place.path(CONFIG)).expect("it is ours");
    check(CONFIG, "another topic id");
    fs::write(place.path(CONFIG), own).expect("it is ours");
    place.assert_opens_whole("store");
}

/// The sample has a config of version 2. Its program appended "a" to "e", and was killed just after
/// it had begun to cut the log at offset 2. The journal still has all five records.
#[test]
fn a_cut_that_had_begun_is_completed_by_the_library_and_by_a_server() {
    let place = Place::unpack("store-2-cutting");
    let store = place.open("store");
    let log = store.log("raft").wait().expect("it is there");
    assert_eq!(log.end(), 2);
    assert_eq!(log.options(), LogOptions::new().truncatable(true).max_bytes(1 << 20));

    let place = Place::unpack("store-2-cutting");
    let server = place.serve("store");
    server.feed("produce raft", b"next\n");
    assert_eq!(server.fine("consume raft"), "a\nb\nnext\n");
    assert!(!place.path("store/raft-0/lost.jsonl").exists());
}
