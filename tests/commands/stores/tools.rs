//! The offline commands on a store, which stays one.

use uringlog::Record;

use super::{Place, assert_has, fill};

#[test]
fn a_closed_store_is_verified_dumped_explained_and_repaired() {
    let place = Place::with_closed_store();
    assert_has(&place.say("verify store --deep").fine(), "0 findings, 0 notes");
    let dump = "dump store/orders-0/00000000000000000000.log --print-data-log";
    assert_has(&place.say(dump).fine(), "orders 9");
    assert_has(&place.say("explain store/orders-0").fine(), "by time: never");
    place.say("repair store --to mended").fine();
    place.assert_opens_whole("mended");
    place.assert_opens_whole("store");
}

#[test]
fn a_store_without_logs_is_verified_and_backed_up() {
    let place = Place::new();
    place.open("store").close().wait().expect("it closes");
    assert_has(&place.say("verify store").fine(), "0 partitions");
    place.say("backup store copy").fine();
    place.say("restore copy new").fine();
    assert_eq!(place.open("new").list().wait(), Ok(Vec::new()));
}

#[test]
fn a_restored_backup_is_a_store_for_the_library_and_for_a_server() {
    let place = Place::with_closed_store();
    let backed_up = place.say("backup store copy --quiet");
    assert_eq!(backed_up.err, "");
    assert_has(&backed_up.fine(), "backup of a closed store, 3 partitions");
    assert_has(&place.say("verify copy --deep").fine(), "0 findings, 0 notes");
    assert_has(&place.say("restore copy opened").fine(), "It is a store");
    place.assert_opens_whole("opened");
    place.say("restore copy served").fine();
    place.assert_serves_whole("served");
}

#[test]
fn a_second_backup_has_the_new_records_and_log_start() {
    let place = Place::with_closed_store();
    place.say("backup store copy").fine();
    let store = place.open("store");
    let log = store.log("orders").wait().expect("it is there");
    log.append(Record::new("next")).wait().expect("appended");
    log.delete_before(9).wait().expect("deleted");
    store.close().wait().expect("it closes");
    place.say("backup store copy").fine();
    place.say("restore copy new").fine();
    assert_eq!(place.serve("new").fine("consume orders"), "orders 9\nnext\n");
}

#[test]
fn another_store_does_not_replace_a_backup() {
    let place = Place::with_closed_store();
    place.say("backup store copy").fine();
    fill(&place.path("other")).close().wait().expect("it closes");
    assert_has(&place.say("backup other copy").failed(), "orders-0 is missing in the source");
}

#[test]
fn a_store_that_is_open_or_was_killed_is_not_backed_up() {
    let place = Place::with_sample("killed");
    assert_has(&place.say("backup store copy").failed(), "was not closed in order");
    assert_has(&place.say("verify store").out, "when it opens and closes the store");
    let store = place.open("store");
    assert_has(&place.say("backup store copy").failed(), "a program has open");
    assert!(!place.path("copy").exists());
    store.close().wait().expect("it closes");
    place.say("backup store copy").fine();
    place.say("restore copy new").fine();
    place.assert_opens_whole("new");
}
