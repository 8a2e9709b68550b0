//! Apache Kafka's rules for broker settings that are changed at run time.
//!
//! A controller stores any value, and an Apache broker applies all stored values or none. So the
//! broker that gets the request is the only one that can keep a bad value out of the metadata log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::ServerConfig;
use super::cluster_settings::CORDONED;
use super::dynamic::{self, ASSIGNMENT_INTERVAL, CLEANER_MEMORY, DynamicError};
use super::value::{Kind, ValueError, items};
use super::{listeners, prefixed, topic};

type Stored = BTreeMap<String, String>;

/// The prefix of the names in which `cluster reassign --throttle` records a broker's earlier rates.
/// No broker reads them, and Apache brokers accept them.
pub const THROTTLE_RECORD: &str = "reassignment.";

const CLEANER_THREADS: &str = "log.cleaner.threads";
const REAUTH: &str = "connections.max.reauth.ms";

/// Kafka's thread pools with their default sizes. One change may at most halve or double a pool.
const POOLS: [(&str, i64); 6] = [
    ("background.threads", 10),
    (CLEANER_THREADS, 1),
    ("num.io.threads", 8),
    ("num.network.threads", 3),
    ("num.recovery.threads.per.data.dir", 2),
    ("num.replica.fetchers", 1),
];

/// A change of the settings that a cluster stores for this broker, or for all brokers.
#[derive(Clone, Copy, Debug)]
pub struct ClusterChange<'a> {
    /// This broker's settings before the change.
    pub server: &'a ServerConfig,
    /// This broker's data directory.
    pub directory: &'a Path,
    /// Whether the cluster's defaults change.
    pub is_for_all: bool,
    /// The stored values after the change.
    pub after: &'a Stored,
    /// The names to which the request gives a value.
    pub written: &'a [String],
}

/// The reason why Kafka refuses a value that this server's own table accepts.
#[derive(Debug, thiserror::Error)]
enum KafkaRefusal {
    #[error("it has white space that is not ASCII")]
    UnicodeWhitespace,
    #[error("an item is empty")]
    EmptyItem,
    #[error("write HOST:NUMBER, without brackets")]
    NotAHostLimit,
    #[error("write * or {}", .data_directory.display())]
    ForeignDirectory { data_directory: PathBuf },
    #[error(transparent)]
    Value(#[from] ValueError),
}

impl ClusterChange<'_> {
    /// Applies the rules that don't depend on an Apache broker's own configuration.
    ///
    /// # Errors
    /// The first value or combination that Kafka refuses, or that this broker could not obey.
    pub fn check(&self) -> Result<(), DynamicError> {
        for (name, value) in self.values() {
            self.check_value(name, value)?;
        }
        // Faults that are stored already may be deleted one by one.
        if self.written.is_empty() && self.conflict(self.before()).is_some() {
            return Ok(());
        }
        match self.conflict(self.after) {
            Some(conflict) => Err(DynamicError::Contradiction(conflict)),
            None => Ok(()),
        }
    }

    /// Applies the other rules, for a change that no Apache broker has validated. Kafka's defaults
    /// stand in for a broker's configuration, unless the change `concerns_apache` brokers.
    ///
    /// # Errors
    /// The first new value that Kafka refuses, or that only Kafka could judge.
    pub fn check_alone(&self, concerns_apache: bool) -> Result<(), DynamicError> {
        let is_new = |(name, value): &(&String, &String)| self.before().get(*name) != Some(*value);
        for (name, value) in self.values().filter(is_new) {
            if !self.is_for_all && name.starts_with(THROTTLE_RECORD) {
                continue;
            }
            let pool = POOLS.iter().find(|(pool_name, _)| pool_name == name);
            let depends_on_file =
                pool.is_some() || [CLEANER_MEMORY, ASSIGNMENT_INTERVAL].contains(&name.as_str());
            if self.is_foreign(name) || (concerns_apache && depends_on_file) {
                return Err(DynamicError::Contradiction(self.unverifiable(name)));
            }
            let Some((_, default)) = pool else { continue };
            let old = stored_number(self.server, name).unwrap_or(*default);
            let least = (old / 2).max(1);
            let most = old.saturating_mul(2);
            if !value.trim().parse().is_ok_and(|threads: i64| (least..=most).contains(&threads)) {
                let why = format!("one change may at most halve or double the {old} threads");
                return Err(invalid(name, value, why));
            }
        }
        Ok(())
    }

    fn values(&self) -> impl Iterator<Item = (&String, &String)> {
        self.written.iter().filter_map(|name| self.after.get_key_value(name))
    }

    fn before(&self) -> &Stored {
        if self.is_for_all { &self.server.layers.all } else { &self.server.layers.own }
    }

    fn is_foreign(&self, name: &str) -> bool {
        matches!(
            dynamic::check_one(self.server, name, ""),
            Err(DynamicError::Unknown { .. } | DynamicError::Unsupported { .. })
        )
    }

    fn unverifiable(&self, name: &str) -> String {
        let why = match dynamic::check_one(self.server, name, "") {
            Err(error @ DynamicError::Unknown { hint: Some(_), .. }) => error.to_string(),
            _ if self.is_for_all => "It needs validation by a running Apache Kafka broker".into(),
            _ => "This broker would not obey it".into(),
        };
        format!("Cannot update these configs dynamically: [{name}]. {why}")
    }

    fn check_value(&self, name: &str, value: &str) -> Result<(), DynamicError> {
        if let Some(fixed) =
            [REAUTH, "advertised.listeners"].into_iter().find(|fixed_name| *fixed_name == name)
        {
            return Err(DynamicError::Fixed(fixed));
        }
        if self.is_for_all && is_per_broker(name) {
            return Err(DynamicError::Contradiction(format!(
                "Cannot update these configs at default cluster level, broker id must be \
                 specified: [{name}]"
            )));
        }
        if self.is_foreign(name) {
            return Ok(());
        }
        if name != CLEANER_THREADS {
            dynamic::check_one(self.server, name, value)?;
        }
        self.check_as_kafka(name, value).map_err(|why| invalid(name, value, why.to_string()))
    }

    /// Covers the values that this server's own table takes and Kafka doesn't.
    fn check_as_kafka(&self, name: &str, value: &str) -> Result<(), KafkaRefusal> {
        let kind = self.server.setting(name).map(|setting| setting.kind);
        let is_free_text = matches!(kind, Some(Kind::Text | Kind::Password));
        let is_unicode_space = |letter: char| letter.is_whitespace() && !letter.is_ascii();
        if !is_free_text && value.contains(is_unicode_space) {
            return Err(KafkaRefusal::UnicodeWhitespace);
        }
        let has_items = kind.is_some_and(Kind::is_list) && !value.trim().is_empty();
        if has_items && items(value).count() != value.split(',').count() {
            return Err(KafkaRefusal::EmptyItem);
        }

        match prefixed::split(name).map_or(name, |parts| parts.base) {
            CLEANER_THREADS | "max.connections" | "max.connection.creation.rate" => {
                Kind::INT_POSITIVE.check(value)?;
            }
            "max.connections.per.ip.overrides" if !items(value).all(is_host_limit) => {
                return Err(KafkaRefusal::NotAHostLimit);
            }
            "ssl.keystore.type" | "ssl.truststore.type" => {
                let types = Kind::OneOf(&["JKS", "JCEKS", "PKCS12", "PEM"]);
                types.check(&value.to_ascii_uppercase())?;
            }
            CORDONED => {
                let directories = [Some(self.directory), self.server.directory.as_deref()];
                let is_own = items(value).all(|path| directories.contains(&Some(Path::new(path))));
                if !is_own && value.trim() != "*" {
                    let data_directory = self.directory.to_owned();
                    return Err(KafkaRefusal::ForeignDirectory { data_directory });
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The first contradiction that these stored values add to the configuration file's. Defaults
    /// must also hold for the brokers that lack this broker's own values.
    fn conflict(&self, stored: &Stored) -> Option<String> {
        let layers = &self.server.layers;
        let none = Stored::new();
        let conflicts_with = |all: &Stored, own: &Stored| conflicts(&self.server.changed(all, own));
        let with_stored = if self.is_for_all {
            [conflicts_with(stored, &none), conflicts_with(stored, &layers.own)].concat()
        } else {
            conflicts_with(&layers.all, stored)
        };
        let of_file = conflicts_with(&none, &none);
        with_stored.into_iter().find(|conflict| !of_file.contains(conflict))
    }
}

/// Whether Kafka refuses and ignores a name among the cluster's defaults.
pub(super) fn is_per_broker(name: &str) -> bool {
    const FOR_ALL: [&str; 3] =
        ["max.connections", "max.connection.creation.rate", "num.network.threads"];
    match prefixed::split(name) {
        Some(parts) => parts.mechanism.is_some() || !FOR_ALL.contains(&parts.base),
        None => {
            name == CORDONED
                || listeners::NAMES.contains(&name)
                || ["ssl.", "sasl.", "principal."].iter().any(|prefix| name.starts_with(prefix))
        }
    }
}

fn conflicts(config: &ServerConfig) -> Vec<String> {
    let mut found: Vec<_> = config.contradictions().iter().map(ToString::to_string).collect();
    let threads = stored_number(config, CLEANER_THREADS).unwrap_or(1).max(1);
    if stored_number(config, CLEANER_MEMORY).unwrap_or(128 << 20) / threads <= 1 << 20 {
        found.push(format!("{CLEANER_MEMORY} must be above 1 MiB for each of {CLEANER_THREADS}"));
    }
    for name in ["retention.ms", "retention.bytes"] {
        let whole = topic::server_value(config, name).and_then(|text| text.parse::<i64>().ok());
        let local = stored_number(config, &format!("log.local.{name}"));
        if let Some((whole, local)) = whole.zip(local)
            && 0 <= whole
            && (local == -1 || whole < local)
        {
            found.push(format!("log.local.{name} ({local}) exceeds log.{name} ({whole})"));
        }
    }
    if config.value("max.connections.per.ip") == Some("0")
        && config.value("max.connections.per.ip.overrides") == Some("")
    {
        found.push("max.connections.per.ip=0 needs max.connections.per.ip.overrides".to_owned());
    }
    found
}

/// The number that an Apache broker in this one's place would have been given.
fn stored_number(config: &ServerConfig, name: &str) -> Option<i64> {
    let stored = config.layers.own.get(name).or(config.layers.all.get(name));
    stored.or(config.given.get(name).map(|setting| &setting.text))?.trim().parse().ok()
}

fn is_host_limit(item: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-%._:".contains(letter);
    item.rsplit_once(':').is_some_and(|(host, limit)| {
        host.trim().chars().all(is_allowed) && Kind::INT_NOT_NEGATIVE.check(limit).is_ok()
    })
}

fn invalid(name: &str, value: &str, why: String) -> DynamicError {
    DynamicError::Value { name: name.to_owned(), value: value.to_owned(), why }
}
