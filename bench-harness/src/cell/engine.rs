//! The engines that a cell can have.

use std::fmt;
use std::str::FromStr;

use uringlog::{EngineKind, RuntimeKind};

/// What keeps the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EngineName {
    /// uringlog on io_uring.
    Uring,
    /// uringlog by system calls on the shard's thread.
    PlainFile,
    /// The plain-file engine with syncs on a pool of threads; only as a server.
    PlainPool,
    /// With the pool, and segments are written with `O_DIRECT` on other threads.
    PlainDirect,
    /// With the pool, and each batch goes straight to the page cache, as in Kafka.
    PlainNoWriteCache,
    /// Apache Kafka, started by `scripts/kafka`.
    Kafka,
}

impl EngineName {
    /// Every one that there is.
    pub const KNOWN: &'static [EngineName] = &[
        EngineName::Uring,
        EngineName::PlainFile,
        EngineName::PlainPool,
        EngineName::PlainDirect,
        EngineName::PlainNoWriteCache,
        EngineName::Kafka,
    ];
    /// Those that most experiments over the wire compare.
    pub const SERVERS: &'static [EngineName] =
        &[EngineName::Uring, EngineName::PlainFile, EngineName::PlainPool, EngineName::Kafka];
    /// Every one that keeps its files in a way of its own.
    pub const ALL: &'static [EngineName] =
        &[EngineName::Uring, EngineName::PlainFile, EngineName::Kafka];
    /// Those that are libraries, too.
    pub const OURS: &'static [EngineName] = &[EngineName::Uring, EngineName::PlainFile];

    /// As the command line and the figures name it.
    pub fn name(self) -> &'static str {
        match self {
            EngineName::Uring => "uring",
            EngineName::PlainFile => "plain-file",
            EngineName::PlainPool => "plain-pool",
            EngineName::PlainDirect => "plain-direct",
            EngineName::PlainNoWriteCache => "plain-no-write-cache",
            EngineName::Kafka => "kafka",
        }
    }

    /// What makes this variant of the plain-file engine.
    pub fn settings(self) -> &'static [(&'static str, &'static str)] {
        const POOL: (&str, &str) = ("uringlog.plain.syncs", "pool");
        match self {
            EngineName::Uring | EngineName::PlainFile | EngineName::Kafka => &[],
            EngineName::PlainPool => &[POOL],
            EngineName::PlainDirect => &[POOL, ("uringlog.plain.writes", "direct")],
            EngineName::PlainNoWriteCache => &[POOL, ("uringlog.write.cache.bytes.max", "0")],
        }
    }

    /// The library's engine, and the runtime that its thread needs, if it is one.
    pub fn of_library(self) -> Option<(EngineKind, RuntimeKind)> {
        match self {
            EngineName::Uring => Some((EngineKind::Ring, RuntimeKind::Uring)),
            EngineName::PlainFile => Some((EngineKind::PlainFile, RuntimeKind::Tokio)),
            EngineName::PlainPool
            | EngineName::PlainDirect
            | EngineName::PlainNoWriteCache
            | EngineName::Kafka => None,
        }
    }
}

impl fmt::Display for EngineName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for EngineName {
    type Err = String;

    fn from_str(text: &str) -> Result<EngineName, String> {
        let found = EngineName::KNOWN.iter().find(|engine| engine.name() == text);
        found.copied().ok_or_else(|| {
            let known: Vec<_> = EngineName::KNOWN.iter().map(|engine| engine.name()).collect();
            format!("unknown engine {text}; there are: {}", known.join(", "))
        })
    }
}
