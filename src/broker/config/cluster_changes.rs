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

/// Settings that the metadata log stores, by name.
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
enum KafkaValueError {
    #[error("it has white space that is not ASCII")]
    NonAsciiWhiteSpace,
    #[error("an item is empty")]
    EmptyItem,
    #[error("write HOST:NUMBER, without brackets")]
    InvalidHostLimit,
    #[error("write * or {}", .data_directory.display())]
    OtherDirectory { data_directory: PathBuf },
    #[error(transparent)]
    Value(#[from] ValueError),
}

impl ClusterChange<'_> {
    /// Applies the rules that don't depend on an Apache broker's own configuration.
    ///
    /// # Errors
    /// The first value or combination that Kafka refuses, or that this broker could not obey.
    pub fn check(&self) -> Result<(), DynamicError> {
        for (name, value) in self.written_values() {
            self.check_value(name, value)?;
        }

        // Faults that are stored already may be deleted one by one.
        let only_deletes = self.written.is_empty();
        if only_deletes && self.first_conflict(self.before()).is_some() {
            return Ok(());
        }
        match self.first_conflict(self.after) {
            Some(conflict) => Err(DynamicError::Contradiction(conflict)),
            None => Ok(()),
        }
    }

    /// Applies the remaining rules to a change that no Apache broker has validated.
    ///
    /// These rules depend on a broker's configuration file, for which Kafka's defaults stand in.
    /// If the change `concerns_apache` brokers, whose files are unknown, such a value is refused.
    ///
    /// # Errors
    /// The first new value that Kafka refuses, or that only Kafka could judge.
    pub fn check_alone(&self, concerns_apache: bool) -> Result<(), DynamicError> {
        for (name, value) in self.written_values() {
            let is_unchanged = self.before().get(name) == Some(value);
            let is_throttle_record = !self.is_for_all && name.starts_with(THROTTLE_RECORD);
            if is_unchanged || is_throttle_record {
                continue;
            }

            let pool = POOLS.iter().find(|(pool_name, _)| pool_name == name);
            let depends_on_file =
                pool.is_some() || [CLEANER_MEMORY, ASSIGNMENT_INTERVAL].contains(&name.as_str());
            if self.is_foreign(name) || (concerns_apache && depends_on_file) {
                return Err(DynamicError::Contradiction(self.unverifiable_message(name)));
            }

            let Some((_, default_threads)) = pool else { continue };
            let threads = stored_number(self.server, name).unwrap_or(*default_threads);
            let allowed = (threads / 2).max(1)..=threads.saturating_mul(2);
            if !value.trim().parse::<i64>().is_ok_and(|number| allowed.contains(&number)) {
                let why = format!("one change may at most halve or double the {threads} threads");
                return Err(DynamicError::invalid(name, value, why));
            }
        }
        Ok(())
    }

    fn written_values(&self) -> impl Iterator<Item = (&String, &String)> {
        self.written.iter().filter_map(|name| self.after.get_key_value(name))
    }

    /// The stored values before the change.
    fn before(&self) -> &Stored {
        let layers = &self.server.layers;
        if self.is_for_all { &layers.all_brokers } else { &layers.this_broker }
    }

    /// Whether this server has no setting of that name.
    fn is_foreign(&self, name: &str) -> bool {
        matches!(
            dynamic::check_setting(self.server, name, ""),
            Err(DynamicError::Unknown { .. } | DynamicError::Unsupported { .. })
        )
    }

    fn unverifiable_message(&self, name: &str) -> String {
        let why = match dynamic::check_setting(self.server, name, "") {
            Err(error @ DynamicError::Unknown { hint: Some(_), .. }) => error.to_string(),
            _ if self.is_for_all => "It needs validation by a running Apache Kafka broker".into(),
            _ => "This broker would not obey it".into(),
        };
        format!("Cannot update these configs dynamically: [{name}]. {why}")
    }

    fn check_value(&self, name: &str, value: &str) -> Result<(), DynamicError> {
        if let Some(fixed) =
            [REAUTH, "advertised.listeners"].into_iter().find(|fixed| *fixed == name)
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
            dynamic::check_setting(self.server, name, value)?;
        }
        self.check_as_kafka(name, value).map_err(|error| DynamicError::invalid(name, value, error))
    }

    /// Refuses the values that this server's own table accepts and Kafka doesn't.
    fn check_as_kafka(&self, name: &str, value: &str) -> Result<(), KafkaValueError> {
        let kind = self.server.setting(name).map(|setting| setting.kind);
        let is_free_text = matches!(kind, Some(Kind::Text | Kind::Password));
        let is_non_ascii_space = |letter: char| letter.is_whitespace() && !letter.is_ascii();
        if !is_free_text && value.contains(is_non_ascii_space) {
            return Err(KafkaValueError::NonAsciiWhiteSpace);
        }
        let has_empty_item = value.split(',').any(|item| item.trim().is_empty());
        if kind.is_some_and(Kind::is_list) && !value.trim().is_empty() && has_empty_item {
            return Err(KafkaValueError::EmptyItem);
        }

        match prefixed::base_name(name) {
            CLEANER_THREADS | "max.connections" | "max.connection.creation.rate" => {
                Kind::INT_POSITIVE.check(value)?;
            }
            "max.connections.per.ip.overrides" if !items(value).all(is_host_limit) => {
                return Err(KafkaValueError::InvalidHostLimit);
            }
            "ssl.keystore.type" | "ssl.truststore.type" => {
                let types = Kind::OneOf(&["JKS", "JCEKS", "PKCS12", "PEM"]);
                types.check(&value.to_ascii_uppercase())?;
            }
            CORDONED if value.trim() != "*" && !self.lists_only_data_directory(value) => {
                let data_directory = self.directory.to_owned();
                return Err(KafkaValueError::OtherDirectory { data_directory });
            }
            _ => {}
        }
        Ok(())
    }

    fn lists_only_data_directory(&self, list: &str) -> bool {
        let configured = self.server.directory.as_deref();
        items(list).map(Path::new).all(|path| path == self.directory || Some(path) == configured)
    }

    /// The first contradiction that the `stored` values cause, and that the configuration file
    /// doesn't have by itself.
    fn first_conflict(&self, stored: &Stored) -> Option<String> {
        let layers = &self.server.layers;
        let nothing = Stored::new();
        let conflicts_with = |all_brokers: &Stored, this_broker: &Stored| {
            conflicts(&self.server.changed(all_brokers, this_broker))
        };

        let stored_conflicts = if self.is_for_all {
            // The defaults must also hold for the brokers that lack this broker's own values.
            [conflicts_with(stored, &nothing), conflicts_with(stored, &layers.this_broker)].concat()
        } else {
            conflicts_with(&layers.all_brokers, stored)
        };
        let file_conflicts = conflicts_with(&nothing, &nothing);
        stored_conflicts.into_iter().find(|conflict| !file_conflicts.contains(conflict))
    }
}

/// Whether a setting can be stored only for a single broker. Among the cluster's defaults, Kafka
/// refuses such a name, and ignores it if it is stored there anyway.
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

/// A message for each contradiction in a configuration, by this server's rules and by Kafka's.
fn conflicts(config: &ServerConfig) -> Vec<String> {
    let mut messages: Vec<String> =
        config.contradictions().iter().map(ToString::to_string).collect();

    let cleaner_threads = stored_number(config, CLEANER_THREADS).unwrap_or(1).max(1);
    let cleaner_bytes = stored_number(config, CLEANER_MEMORY).unwrap_or(128 << 20);
    if cleaner_bytes / cleaner_threads <= 1 << 20 {
        messages
            .push(format!("{CLEANER_MEMORY} must be above 1 MiB for each of {CLEANER_THREADS}"));
    }

    for name in ["retention.ms", "retention.bytes"] {
        let total = topic::server_value(config, name).and_then(|text| text.parse::<i64>().ok());
        let Some(total) = total else { continue };
        let Some(local) = stored_number(config, &format!("log.local.{name}")) else { continue };
        // A value of -1 means no limit.
        if total >= 0 && (local == -1 || local > total) {
            messages.push(format!("log.local.{name} ({local}) exceeds log.{name} ({total})"));
        }
    }

    if config.value("max.connections.per.ip") == Some("0")
        && config.value("max.connections.per.ip.overrides") == Some("")
    {
        messages.push("max.connections.per.ip=0 needs max.connections.per.ip.overrides".to_owned());
    }
    messages
}

/// The number that an Apache broker in this one's place would have been given.
fn stored_number(config: &ServerConfig, name: &str) -> Option<i64> {
    let stored = config.layers.this_broker.get(name).or(config.layers.all_brokers.get(name));
    let given = config.given.get(name).map(|value| &value.text);
    stored.or(given)?.trim().parse().ok()
}

/// Whether an item of `max.connections.per.ip.overrides` is `HOST:NUMBER`.
fn is_host_limit(item: &str) -> bool {
    let Some((host, limit)) = item.rsplit_once(':') else { return false };
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-%._:".contains(letter);
    host.trim().chars().all(is_allowed) && Kind::INT_NOT_NEGATIVE.check(limit).is_ok()
}
