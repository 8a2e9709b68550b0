//! The definition of a setting, and lookups in the tables of server settings and topic configs.
//!
//! Names, ranges and defaults are Kafka's, except as docs/compatibility.md says. Our own settings
//! begin with `uringlog.`.

use super::cluster_settings::JOIN;
use super::forward_settings::{HUB, HUB_SECURITY};
use super::server_settings::SERVER;
use super::topic_settings::TOPIC;
use super::unsupported::UNSUPPORTED;
use super::value::Kind;
use super::{listeners, refusals};

/// One setting of the server.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The dotted name.
    pub name: &'static str,
    /// The type and the range of the values.
    pub kind: Kind,
    /// The default; `None` for null.
    pub default: Option<&'static str>,
    /// The description for users, in a sentence or two.
    pub text: &'static str,
}

/// One config of topics.
#[derive(Clone, Copy, Debug)]
pub struct TopicSetting {
    /// The dotted name.
    pub name: &'static str,
    /// The type and the range of the values.
    pub kind: Kind,
    /// The server's settings that give this config its default, the strongest first.
    pub synonyms: &'static [Synonym],
    /// The default where no setting of the server gives one; `None` for null.
    pub default: Option<&'static str>,
    /// The description for users.
    pub text: &'static str,
    /// Whether the config is left out of lists unless it is set.
    pub is_hidden: bool,
}

/// A setting of the server that gives a topic config its default.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Synonym {
    /// The dotted name.
    pub name: &'static str,
    /// The factor from this setting's unit to the topic config's, such as 60,000 from minutes to
    /// milliseconds.
    pub factor: i64,
}

// Values that a topic config and its server setting share.
pub(super) const CLEANUP: Kind = Kind::AnyOf(&["compact", "delete"]);
pub(super) const COMPRESSION: Kind =
    Kind::OneOf(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]);
pub(super) const TIMESTAMP_TYPE: Kind = Kind::OneOf(&["CreateTime", "LogAppendTime"]);
pub(super) const SEGMENT_BYTES: Kind = Kind::Int(1 << 20, i32::MAX);
pub(super) const INDEX_BYTES: Kind = Kind::Int(4, i32::MAX);
pub(super) const LZ4_LEVEL: Kind = Kind::Int(1, 17);
pub(super) const ZSTD_LEVEL: Kind = Kind::Int(-131_072, 22);
pub(super) const LOCAL_RETENTION: Kind = Kind::Long(-2, i64::MAX);
/// The range of a count of replicas on a standalone server, which has only one replica.
pub(super) const ONE: Kind = Kind::Int(1, 1);

/// The server's setting of that name.
pub fn server(name: &str) -> Option<&'static Setting> {
    server_settings().find(|setting| setting.name == name)
}

/// All settings of a standalone server.
pub(super) fn server_settings() -> impl Iterator<Item = &'static Setting> {
    SERVER.iter().chain(HUB_SECURITY)
}

/// Another way to write `log.flush.interval.messages`, in the words of `--durability`.
pub(super) const DURABILITY: &str = "uringlog.durability";

/// The name of the setting that `name` stands for. `name` may also be an older name of the setting,
/// or the name of its command-line option.
pub(super) fn canonical_name(name: &str) -> Option<&'static str> {
    let setting = match name {
        "durability" | DURABILITY => return Some(DURABILITY),
        "broker.id" => server("node.id"),
        "http-token-file" => server("uringlog.metrics.token.file"),
        "forward" | "uringlog.forward" => server(HUB),
        "dir" | "uringlog.dir" => server("log.dirs"),
        "listen" | "advertise" | "http" | "rest" | "remote" | "shards" | "engine" => {
            server(&format!("uringlog.{name}"))
        }
        _ => server(name),
    };
    setting.map(|setting| setting.name)
}

/// Whether Kafka or this server knows the name.
pub(super) fn is_known(name: &str) -> bool {
    canonical_name(name).is_some() || unsupported(name).is_some() || refusals::rule(name).is_some()
}

/// Names that must not be misspelt unnoticed.
pub(super) fn important_names() -> impl Iterator<Item = &'static str> {
    let others = [DURABILITY, JOIN, "broker.id", "delete.topic.enable"];
    let names = server_settings().map(|setting| setting.name);
    names.chain(listeners::NAMES.iter().copied()).chain(others)
}

/// The topic config of that name.
pub fn topic_setting(name: &str) -> Option<&'static TopicSetting> {
    TOPIC.iter().find(|setting| setting.name == name)
}

/// The reason why a name that Kafka knows isn't supported; `None` if Kafka doesn't know it either.
pub fn unsupported(name: &str) -> Option<&'static str> {
    let matches = |pattern: &str| {
        let is_prefix = pattern.ends_with('.');
        if is_prefix { name.starts_with(pattern) && name != pattern } else { name == pattern }
    };
    let (_, reason) = UNSUPPORTED.iter().find(|(pattern, _)| matches(pattern))?;
    Some(reason)
}

/// The entry of `names` that is most similar to `name`, if any is similar enough.
pub fn nearest(name: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    /// A guess with a lower similarity would mislead more than it helps.
    const SIMILARITY_MIN: f64 = 0.6;
    let name = name.to_ascii_lowercase();
    names
        .map(|known| (strsim::normalized_damerau_levenshtein(&name, known), known))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(left, _), (right, _)| left.total_cmp(right))
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_default_is_in_its_range_and_every_synonym_exists() {
        for setting in SERVER {
            if let Some(default) = setting.default {
                assert_eq!(setting.kind.check(default).as_deref(), Ok(default), "{}", setting.name);
            }
        }
        for setting in TOPIC {
            for synonym in setting.synonyms {
                assert!(server(synonym.name).is_some(), "{}", synonym.name);
            }
            let last = setting.synonyms.last().map(|synonym| server(synonym.name));
            let default = last.flatten().map_or(setting.default, |setting| setting.default);
            assert!(default.is_some() || setting.is_hidden, "{}", setting.name);
        }
    }

    #[test]
    fn names_are_unique_and_supported_ones_are_not_unsupported() {
        let names: BTreeSet<_> = SERVER.iter().map(|setting| setting.name).collect();
        assert_eq!(names.len(), SERVER.len());
        let names: BTreeSet<_> = TOPIC.iter().map(|setting| setting.name).collect();
        assert_eq!(names.len(), TOPIC.len());
        // A prefix may cover names that are supported: those are looked up first.
        for (pattern, _) in UNSUPPORTED {
            assert!(server(pattern).is_none(), "{pattern}");
        }
        assert_eq!(unsupported("ssl.provider"), Some("it belongs to Java's TLS"));
        assert_eq!(unsupported("sasl.login."), None);
        assert_eq!(unsupported("log.segment.byte"), None);
    }

    #[test]
    fn guesses_are_near() {
        let guess = |name| nearest(name, SERVER.iter().map(|setting| setting.name));
        assert_eq!(guess("log.segment.byte"), Some("log.segment.bytes"));
        assert_eq!(guess("log.retension.ms"), Some("log.retention.ms"));
        assert_eq!(guess("LOG.SEGMENT.BYTES"), Some("log.segment.bytes"));
        assert_eq!(guess("colour"), None);
    }
}
