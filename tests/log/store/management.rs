//! Opening stores, and creating, configuring and deleting their logs.

use std::time::{Duration, UNIX_EPOCH};

use uringlog::{Codec, Durability, Engine, Error, Offset, PartitionSpec, StoreOptions, TopicName};

use super::*;

#[test]
fn logs_options_and_log_starts_outlive_the_store() {
    let directory = directory();
    let options = LogOptions::new()
        .retention(Duration::MAX)
        .retention_bytes(5 * MIB)
        .segment_bytes(2 * MIB)
        .segment_age(Duration::from_secs(60))
        .max_batch_bytes(MIB)
        .compression(Codec::Zstd)
        .durability(Durability::PageCache);
    let store = open(directory.path());
    let log = create(&store, "kept", options.clone());
    append_numbers(&log, 0..10);
    log.delete_before(4).wait().expect("deleted");
    log.delete_before(2).wait().expect("nothing to do");
    assert_eq!(log.delete_before(11).wait(), Err(Error::BeyondEnd { offset: 11, end: 10 }));
    append_numbers(&create(&store, "gone", LogOptions::new()), 0..1);
    store.delete("gone").wait().expect("deleted");
    drop(store);

    let store = Store::open_with(&directory, StoreOptions::new().threads(3)).wait().expect("opens");
    assert_eq!(store.list().wait(), Ok(vec!["kept".to_owned()]));
    let log = store.open_or_create("kept", LogOptions::new().compact(true)).wait().expect("opens");
    assert_eq!((log.options(), log.start(), log.end()), (options, 4, 10));
    assert_eq!(offsets(&read_all(&log)), [4, 5, 6, 7, 8, 9]);
    assert_eq!(log.offset_at(UNIX_EPOCH).wait(), Ok(Some(4)));
    assert_eq!(log.read(3, 1).wait(), Err(Error::Overtaken { offset: 3, start: 4 }));
}

#[test]
fn by_default_no_age_deletes_a_record() {
    let directory = directory();
    let store = open(directory.path());
    let week = Duration::from_secs(7 * 86_400);
    let kept = create(&store, "kept", LogOptions::new());
    let expiring = create(&store, "expiring", LogOptions::new().retention(week));
    for log in [&kept, &expiring] {
        log.append(Record::new("old").with_time(UNIX_EPOCH + week)).wait().expect("stored");
    }
    eventually("retention", || expiring.start() == 1);
    assert_eq!(offsets(&read_all(&kept)), [0]);
}

#[test]
fn a_name_gives_the_same_log_until_that_is_deleted() {
    let directory = directory();
    let store = open(directory.path());
    let calls = [(); 2].map(|()| store.open_or_create("log", LogOptions::new()));
    let [one, other] = calls.map(|call| call.wait().expect("a log"));
    append_numbers(&one, 0..2);
    append_numbers(&other, 2..3);
    let again = store.create("log", LogOptions::new()).wait();
    assert_eq!(again.err(), Some(Error::AlreadyExists("log".to_owned())));

    store.delete("log").wait().expect("deleted");
    let not_found = Some(Error::NotFound("log".to_owned()));
    assert_eq!(store.delete("log").wait().err(), not_found);
    assert_eq!(store.log("log").wait().err(), not_found);
    append_numbers(&create(&store, "log", LogOptions::new()), 0..2);
    assert_eq!(one.append(Record::new("stale")).wait().err(), not_found);
    assert_eq!(one.delete_before(1).wait().err(), not_found);
}

#[test]
fn bad_names_and_options_are_refused() {
    let directory = directory();
    let store = open(directory.path());
    let long = "x".repeat(250);
    for name in ["", "..", "../up", "a b", "ü", "__consumer_offsets", "__cluster_metadata", &long]
    {
        let refused = store.create(name, LogOptions::new()).wait();
        assert_eq!(refused.err(), Some(Error::InvalidName(name.to_owned())));
    }
    let refused = store.create("log", LogOptions::new().segment_bytes(100)).wait();
    assert!(matches!(refused, Err(Error::InvalidOption(_))));
    create(&store, &long[1..], LogOptions::new());
    store.delete(&long[1..]).wait().expect("the longest name can be deleted");
    create(&store, "a.b", LogOptions::new());
    let refused = store.open_or_create("a_b", LogOptions::new()).wait();
    assert!(matches!(refused, Err(Error::NameCollision { existing, .. }) if existing == "a.b"));
    assert_eq!(store.list().wait(), Ok(vec!["a.b".to_owned()]));
    for options in [StoreOptions::new().threads(0), StoreOptions::new().pin_to([1 << 20])] {
        let refused = Store::open_with(directory.path().join("other"), options).wait();
        assert!(matches!(refused, Err(Error::InvalidOption(_))));
    }
}

#[test]
fn a_directory_has_one_store_at_a_time_and_a_process_may_have_several() {
    let first = directory();
    let second = directory();
    let stores = [open(first.path()), open(second.path())];
    let refused = Store::open(first.path().join(".")).wait();
    assert!(matches!(refused, Err(Error::Locked { pid, .. }) if pid == std::process::id()));
    for store in &stores {
        append_numbers(&create(store, "log", LogOptions::new()), 0..2);
    }
    drop(stores);
    // An opening that is given up leaves the directory free.
    drop(Store::open(&first));
    assert_eq!(open(first.path()).log("log").wait().map(|log| log.end()), Ok(2));
}

#[test]
fn a_directory_of_a_server_or_of_a_newer_release_is_refused_unchanged() {
    for (name, content) in [("meta.properties", "version=1\n"), ("uringlog-store", "2\n")] {
        let directory = directory();
        std::fs::write(directory.path().join(name), content).expect("written");
        let refused = Store::open(&directory).wait();
        assert!(matches!(refused, Err(Error::NotAStore { reason, .. }) if reason.contains(name)));
        let entries = std::fs::read_dir(&directory).expect("readable").flatten();
        assert!(entries.map(|entry| entry.file_name()).all(|file| file == name || file == ".lock"));
    }
}

#[test]
fn a_damaged_config_stops_its_log_alone_and_the_advice_loses_no_record() {
    let directory = directory();
    let store = open(directory.path());
    for name in ["damaged", "sound"] {
        append_numbers(&create(&store, name, LogOptions::new()), 0..2);
    }
    drop(store);
    let config = directory.path().join("damaged-0/uringlog-config");
    let text = std::fs::read_to_string(&config).expect("a config");
    std::fs::write(&config, text.replace("retention.ms=-1", "retention.ms=1")).expect("written");

    let store = open(directory.path());
    let refused = store.open_or_create("damaged", LogOptions::new()).wait();
    assert!(matches!(refused, Err(Error::Io(message)) if message.contains("uringlog-config")));
    append_numbers(&store.log("sound").wait().expect("it opens"), 2..3);
    drop(store);
    std::fs::remove_file(config).expect("removed");
    let store = open(directory.path());
    assert_eq!(offsets(&read_all(&store.log("damaged").wait().expect("it opens"))), [0, 1]);
}

#[test]
fn a_creation_that_a_crash_has_interrupted_leaves_no_log() {
    let directory = directory();
    create(&open(directory.path()), "late", LogOptions::new());
    std::fs::remove_file(directory.path().join("late-0/uringlog-config")).expect("removed");
    std::fs::create_dir(directory.path().join("early-0")).expect("created");
    let store = open(directory.path());
    assert_eq!(store.list().wait(), Ok(Vec::new()));
    append_numbers(&create(&store, "late", LogOptions::new()), 0..1);
}

#[test]
fn a_folder_of_other_files_is_no_log_and_stays_as_it_is() {
    let directory = directory();
    let folder = directory.path().join("photos-0");
    std::fs::create_dir(&folder).expect("created");
    std::fs::write(folder.join("cat.jpg"), "a cat").expect("written");
    let store = open(directory.path());
    assert_eq!(store.delete("photos").wait(), Err(Error::NotFound("photos".to_owned())));
    assert!(matches!(store.create("photos", LogOptions::new()).wait(), Err(Error::Io(_))));
    let entries = std::fs::read_dir(folder).expect("it is there").flatten();
    assert_eq!(Vec::from_iter(entries.map(|entry| entry.file_name())), ["cat.jpg"]);
}

#[test]
fn a_copied_folder_is_not_mixed_up_with_its_original() {
    let directory = directory();
    append_numbers(&create(&open(directory.path()), "log", LogOptions::new()), 0..2);
    let original = directory.path().join("log-0");
    let copy = directory.path().join("copy-0");
    std::fs::create_dir(&copy).expect("created");
    for entry in std::fs::read_dir(original).expect("a folder").flatten() {
        std::fs::copy(entry.path(), copy.join(entry.file_name())).expect("copied");
    }
    let refused = open(directory.path()).log("copy").wait();
    assert!(matches!(refused, Err(Error::Io(message)) if message.contains("move the copy")));
    std::fs::remove_dir_all(copy).expect("removed");
    assert_eq!(open(directory.path()).log("log").wait().map(|log| log.end()), Ok(2));
}

#[test]
fn an_engine_opens_a_partition_once_and_a_store_takes_it_over() {
    let directory = directory();
    let written = Engine::run(directory.path(), async |engine| {
        let spec = PartitionSpec::new(TopicName::new("log")?, Durability::Device);
        let open = || engine.open_or_create(spec.clone());
        let (first, concurrent) = tokio::try_join!(open(), open())?;
        for (offset, partition) in (0..).zip([first, concurrent, open().await?]) {
            assert_eq!(partition.append_record(None, b"value").await?, Offset(offset));
        }
        assert_eq!(engine.partitions().len(), 1);
        Ok(())
    });
    written.expect("the engine runs");
    let store = open(directory.path());
    let expiring = LogOptions::new().retention(Duration::ZERO);
    let log = store.open_or_create("log", expiring).wait().expect("it opens");
    assert_eq!((log.options(), offsets(&read_all(&log))), (LogOptions::new(), vec![0, 1, 2]));
}
