//! The servers that the report compares. Each has one name in all tables and pictures.

use crate::engines::server;

/// A server or library that the page compares with others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Contender {
    /// The name in the recorded figures.
    pub engine: &'static str,
    /// The name on the page.
    pub label: &'static str,
    /// The explanation of that name, in Markdown.
    pub meaning: &'static str,
}

/// Two contenders, of which `one` is judged against `other`.
#[derive(Clone, Copy)]
pub struct Pair {
    pub one: Contender,
    pub other: Contender,
}

pub const URINGLOG: Contender = Contender {
    engine: "uring",
    label: "uringlog",
    meaning: "The server as it comes: it uses io_uring, and syncs before each acknowledgement.",
};
pub const DIRECT: Contender = Contender {
    engine: "plain-direct",
    label: "direct plain files",
    meaning: "uringlog with ordinary system calls, direct I/O, and syncs on a pool of threads. It \
              runs like this where io_uring is refused, as in a default container.",
};
const BUFFERED: Contender = Contender {
    engine: "plain-pool",
    label: "buffered plain files",
    meaning: "uringlog with ordinary system calls, writes through the page cache, and syncs on a \
              pool of threads.",
};
const ONE_THREAD: Contender = Contender {
    engine: "plain-file",
    label: "one-thread plain files",
    meaning: "uringlog with ordinary system calls, writes through the page cache, and syncs on the \
              shard's own thread (`--engine plain-file`).",
};
const UNCACHED: Contender = Contender {
    engine: "plain-no-write-cache",
    label: "uncached plain files",
    meaning: "Buffered plain files without uringlog's write cache.",
};
/// The opponent of io_uring. No figure is recorded under this contender's engine: it stands for the
/// first of [`PLAIN_FILES`] that took part, so no result has a say in the choice.
pub const OPPONENT: Contender = Contender {
    engine: "opponent",
    label: "uringlog without io_uring",
    meaning: "The same server on *plain files*, that is, with ordinary system calls.",
};
/// Like [`OPPONENT`], but each row chooses the configuration that did best in it.
pub const BEST_PLAIN: Contender = Contender {
    engine: "best-plain",
    label: "the best plain files",
    meaning: "In each row, the configuration of plain files with the best median. This choice is \
              made after the run, so noise favours it.",
};
pub const SYNCING_KAFKA: Contender = Contender {
    engine: "kafka",
    label: "Kafka with syncs",
    meaning: "Apache Kafka with `flush.messages=1`: it syncs before each acknowledgement.",
};
pub const URINGLOG_NO_SYNC: Contender = Contender {
    engine: server::URING_NO_SYNC,
    label: "uringlog without syncs",
    meaning: "uringlog with `--durability page-cache`.",
};
pub const SPLICE: Contender = Contender {
    engine: server::URING_SPLICE,
    label: "page cache and splice",
    meaning: "uringlog with `uringlog.reads=splice`, which reads nothing directly.",
};
pub const COPY: Contender = Contender {
    engine: server::URING_COPY,
    label: "page cache and copy",
    meaning: "The same, with a `uringlog.splice.bytes.min` that no response reaches.",
};
pub const KAFKA_NO_SYNC: Contender = Contender {
    engine: server::KAFKA_NO_SYNC,
    label: "Kafka without syncs",
    meaning: "Apache Kafka's default: it acknowledges a record that is only in the page cache.",
};
pub const FLOOR: Contender = Contender {
    engine: server::FLOOR,
    label: "a minimal broker",
    meaning: "A program that only receives, checks, syncs and stores batches. It shows the \
              least CPU time that a durable broker needs.",
};

pub const PLAIN_FILES: [Contender; 4] = [DIRECT, BUFFERED, ONE_THREAD, UNCACHED];
/// The columns of the page's tables. The appendix has all [`SERVERS`].
pub const MAIN: [Contender; 4] = [URINGLOG, OPPONENT, SYNCING_KAFKA, KAFKA_NO_SYNC];
/// A table leaves out the servers that did not take part.
pub const SERVERS: [Contender; 11] = [
    URINGLOG,
    SPLICE,
    COPY,
    DIRECT,
    BUFFERED,
    ONE_THREAD,
    UNCACHED,
    SYNCING_KAFKA,
    URINGLOG_NO_SYNC,
    KAFKA_NO_SYNC,
    FLOOR,
];

pub const AGAINST_PLAIN: Pair = URINGLOG.against(OPPONENT);
pub const AGAINST_BEST_PLAIN: Pair = URINGLOG.against(BEST_PLAIN);
pub const BOTH_WITH_SYNCS: Pair = URINGLOG.against(SYNCING_KAFKA);
pub const BOTH_WITHOUT_SYNCS: Pair = URINGLOG_NO_SYNC.against(KAFKA_NO_SYNC);
pub const BOTH_BY_DEFAULT: Pair = URINGLOG.against(KAFKA_NO_SYNC);

impl Contender {
    /// Returns a library, whose own name needs no explanation.
    pub const fn library(name: &'static str) -> Contender {
        Contender { engine: name, label: name, meaning: "" }
    }

    pub const fn against(self, other: Contender) -> Pair {
        Pair { one: self, other }
    }
}

impl Pair {
    pub fn label(self) -> String {
        format!("{} against {}", self.one.label, self.other.label)
    }
}

/// Returns the page's name for a recorded engine.
pub fn label_of(engine: &str) -> &str {
    SERVERS.iter().find(|server| server.engine == engine).map_or(engine, |server| server.label)
}
