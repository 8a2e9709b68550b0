//! A program outgrows the library: the commands on a store, and its takeover by a server.

mod takeover;
mod tools;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;
use uringlog::format::partition_metadata;
use uringlog::{LogOptions, Record, Store};

use crate::serving::{PROGRAM, Said, Serving, said};

const MARKER: &str = "uringlog-store";
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The name, the start and the end of each log that [`fill`] makes.
const LOGS: [(&str, u64, u64); 3] = [("events", 0, 3), ("orders", 4, 10), ("state", 0, 2)];

/// A temporary directory in which the commands run. The store is its folder `store`.
struct Place(tempfile::TempDir);

impl Place {
    fn new() -> Place {
        Place(tempfile::tempdir().expect("a temporary directory"))
    }

    fn with_closed_store() -> Place {
        let place = Place::new();
        fill(&place.path("store")).close().wait().expect("it closes");
        place
    }

    /// The samples are stores of format 1 that [`fill`] has left: `closed` and `killed`. The
    /// segments of `killed` were emptied, so that only its journal has the records.
    fn with_sample(name: &str) -> Place {
        Place::unpack(&format!("store-1-{name}"))
    }

    fn unpack(name: &str) -> Place {
        let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/samples");
        let file = fs::File::open(samples.join(format!("{name}.tar.zst"))).expect("there");
        let place = Place::new();
        let mut archive = tar::Archive::new(zstd::Decoder::new(file).expect("zstd"));
        archive.unpack(place.0.path()).expect("a whole archive");
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn open(&self, name: &str) -> Store {
        Store::open(self.path(name)).wait().expect("it is a store")
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(line.split_whitespace()).current_dir(self.0.path()).env_remove("RUST_LOG");
        command
    }

    fn say(&self, line: &str) -> Said {
        said(self.command(line), b"")
    }

    fn serve(&self, name: &str) -> Serving {
        let command = self.command(&serve_line(name));
        Serving::spawn(command, tempfile::tempdir().expect("a temporary directory"))
    }

    /// The message of a server that does not start on the store.
    fn refusal(&self, options: &str) -> String {
        self.say(&format!("{} --shards 1 {options}", serve_line("store"))).failed()
    }

    /// Changes a byte of a file.
    fn damage(&self, name: &str) {
        let mut bytes = fs::read(self.path(name)).expect(name);
        bytes[0] ^= 2;
        fs::write(self.path(name), bytes).expect(name);
    }

    /// Checks that the library finds the records of [`fill`] in a directory.
    fn assert_opens_whole(&self, name: &str) {
        let store = self.open(name);
        for (name, start, end) in LOGS {
            let log = store.log(name).wait().expect(name);
            assert_eq!((log.start(), log.end()), (start, end), "{name}");
            let records = log.read(start, 100).wait().expect(name);
            let found = Vec::from_iter(records.into_iter().filter_map(|record| record.value));
            assert_eq!(found, values(name, start, end));
            assert_eq!(log.options(), options(name));
        }
        store.close().wait().expect("it closes");
    }

    /// Checks that a server has the logs of [`fill`] as topics, with the ids that they had.
    fn assert_serves_whole(&self, directory: &str) -> Serving {
        let ids = LOGS.map(|(name, ..)| {
            let path = self.path(&format!("{directory}/{name}-0/partition.metadata"));
            partition_metadata::parse(&fs::read(path).expect(name)).expect(name).to_string()
        });
        let server = self.serve(directory);
        for ((name, start, end), id) in LOGS.into_iter().zip(ids) {
            let consumed = server.fine(&format!("consume {name}"));
            assert_eq!(Vec::from_iter(consumed.lines()), values(name, start, end));
            let described = server.fine(&format!("topic describe {name}"));
            assert!(
                described.starts_with(&format!("topic {name} ({id}), 1 partition")),
                "{described}"
            );
        }
        let century_ms = CENTURY.as_millis().to_string();
        assert_eq!(retention(&server, "orders"), ["delete", "-1", "-1"]);
        assert_eq!(retention(&server, "events"), ["delete", &century_ms, "5000000"]);
        assert_eq!(retention(&server, "state"), ["compact", "-1", "-1"]);
        assert!(!self.path(directory).join(MARKER).exists());
        assert!(!self.path(directory).join("orders-0/uringlog-config").exists());
        server
    }
}

/// Makes the [`LOGS`]. A server's default retention would delete their records, which are of 2020.
fn fill(path: &Path) -> Store {
    crate::panics::forbid();
    let store = Store::open(path).wait().expect("a new store");
    let time = UNIX_EPOCH + Duration::from_secs(1_600_000_000);
    for (name, start, end) in LOGS {
        let log = store.open_or_create(name, options(name)).wait().expect(name);
        for (offset, value) in (0..).zip(values(name, 0, end)) {
            log.append(Record::new(&value).with_key(&value).with_time(time)).wait().expect(name);
            if offset == start {
                log.delete_before(start).wait().expect(name);
            }
        }
    }
    store
}

fn options(name: &str) -> LogOptions {
    match name {
        "events" => LogOptions::new().retention(CENTURY).retention_bytes(5_000_000),
        "state" => LogOptions::new().compact(true),
        _ => LogOptions::new(),
    }
}

fn values(name: &str, start: u64, end: u64) -> Vec<String> {
    (start..end).map(|offset| format!("{name} {offset}")).collect()
}

/// Retention runs at once, so that a topic without its own would lose its records.
fn serve_line(name: &str) -> String {
    format!(
        "serve --listen 127.0.0.1:0 --dir {name} --set uringlog.reserve.bytes=0 --set \
         log.initial.task.delay.ms=0"
    )
}

/// The topic's own cleanup policy, and its retention by time and by size.
fn retention(server: &Serving, topic: &str) -> [Value; 3] {
    let described = server.json(&format!("topic describe {topic}"));
    let configs = &described[0]["configs"];
    ["cleanup.policy", "retention.ms", "retention.bytes"].map(|name| configs[name].clone())
}

#[track_caller]
fn assert_has(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in: {text}");
}

#[test]
fn samples_of_format_1_open_whole_in_the_library_and_in_a_server() {
    for name in ["closed", "killed"] {
        Place::with_sample(name).assert_opens_whole("store");
        Place::with_sample(name).assert_serves_whole("store");
    }
}
