//! The engines that a cell can have.

use std::fmt;
use std::str::FromStr;

use uringlog::{EngineKind, RuntimeKind};

/// An implementation of the log that can be measured.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EngineName {
    /// uringlog on io_uring.
    Uring,
    /// uringlog by system calls on the shard's thread.
    PlainFile,
    /// The plain-file engine with syncs on a pool of threads; only as a server.
    PlainPool,
    /// Like `PlainPool`, but segments are written with `O_DIRECT` on other threads.
    PlainDirect,
    /// Like `PlainPool`, but each batch goes straight to the page cache, as in Kafka.
    PlainNoWriteCache,
    /// Apache Kafka, started by `scripts/kafka`.
    Kafka,
}

impl EngineName {
    /// All engines, including the variants of the plain-file engine.
    pub const KNOWN: &'static [EngineName] = &[
        EngineName::Uring,
        EngineName::PlainFile,
        EngineName::PlainPool,
        EngineName::PlainDirect,
        EngineName::PlainNoWriteCache,
        EngineName::Kafka,
    ];
    /// The engines that most experiments on servers compare.
    pub const SERVERS: &'static [EngineName] = &[
        EngineName::Uring,
        EngineName::PlainFile,
        EngineName::PlainPool,
        EngineName::PlainDirect,
        EngineName::Kafka,
    ];
    /// The three distinct engines, without the variants of the plain-file engine.
    pub const ALL: &'static [EngineName] =
        &[EngineName::Uring, EngineName::PlainFile, EngineName::Kafka];
    /// The engines that can also run as a library.
    pub const OURS: &'static [EngineName] = &[EngineName::Uring, EngineName::PlainFile];

    /// Whether the report's main tables show the engine. Its appendix has all.
    pub fn is_main(self) -> bool {
        matches!(self, EngineName::Uring | EngineName::PlainDirect | EngineName::Kafka)
    }

    /// Returns the name that the command line and the figures use.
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

    /// Returns the server settings that turn the plain-file engine into this variant.
    pub fn settings(self) -> &'static [(&'static str, &'static str)] {
        const POOL: (&str, &str) = ("uringlog.plain.syncs", "pool");
        match self {
            EngineName::Uring | EngineName::PlainFile | EngineName::Kafka => &[],
            EngineName::PlainPool => &[POOL],
            EngineName::PlainDirect => &[POOL, ("uringlog.plain.writes", "direct")],
            EngineName::PlainNoWriteCache => &[POOL, ("uringlog.write.cache.bytes.max", "0")],
        }
    }

    /// Returns the library's engine and the runtime that it needs, or `None` for a server-only
    /// engine.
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
