//! A store removes nothing that it did not make.

use std::fs;

use uringlog::{Durability, Engine, LogOptions, PartitionSpec, TopicName};

use super::{create, directory, open};

#[test]
fn other_folders_and_an_engines_empty_log_survive_every_opening() {
    let root = directory();
    let spec = PartitionSpec::new(TopicName::new("empty").expect("valid"), Durability::Device);
    Engine::run(root.path(), async |engine| Ok(engine.create(spec).await.map(drop)?))
        .expect("made");
    let deleted = format!("old-0.{}-delete/notes", "a".repeat(32));
    let folders = ["worker-0", &deleted].map(|name| root.path().join(name));
    for folder in &folders {
        fs::create_dir_all(folder).expect("made");
    }

    for _ in 0..2 {
        assert_eq!(open(root.path()).list().wait().expect("it is open"), ["empty"]);
        for folder in &folders {
            assert_eq!(fs::read_dir(folder).expect("it is still there").count(), 0);
        }
        fs::remove_file(root.path().join(".kafka_cleanshutdown")).expect("the store was closed");
    }
}

#[test]
fn deleting_a_log_leaves_other_files_in_its_folder() {
    let root = directory();
    let store = open(root.path());
    create(&store, "events", LogOptions::new());
    fs::write(root.path().join("events-0/consumer.checkpoint"), "mine").expect("written");
    store.delete("events").wait().expect("it exists");

    let mut paths = fs::read_dir(root.path()).expect("listed").flatten().map(|entry| entry.path());
    let folder = paths.find(|path| path.to_string_lossy().ends_with("-delete")).expect("it stays");
    let names = fs::read_dir(folder).expect("listed").flatten().map(|entry| entry.file_name());
    assert_eq!(Vec::from_iter(names), ["consumer.checkpoint"]);
}
