//! Apache Kafka's rules for broker settings that are changed at run time.
//!
//! A controller stores any value, and an Apache broker applies all stored values or none. So the
//! broker that gets the request is the only one that can keep a bad value out of the metadata log.

use std::collections::BTreeMap;
use std::path::Path;

use super::ServerConfig;
use super::cluster_settings::CORDONED;
use super::dynamic::{self, ASSIGNMENT_INTERVAL, CLEANER_MEMORY, DynamicError};
use super::value::{Kind, items};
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

impl ClusterChange<'_> {
    /// Applies the rules that don't depend on an Apache broker's own configuration.
    ///
    /// # Errors
    /// The first value or combination that Kafka refuses, or that this broker could not obey.
    pub fn check(&self) -> Result<(), DynamicError> {
        self.values().try_for_each(|(name, value)| self.check_value(name, value))?;
        // Faults that are stored already may be deleted one by one.
        if self.written.is_empty() && self.conflict(self.before()).is_some() {
            return Ok(());
        }
        self.conflict(self.after).map_or(Ok(()), |it| Err(DynamicError::Contradiction(it)))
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
            let pool = POOLS.iter().find(|it| it.0 == name);
            let depends_on_file =
                pool.is_some() || [CLEANER_MEMORY, ASSIGNMENT_INTERVAL].contains(&name.as_str());
            if self.is_foreign(name) || (concerns_apache && depends_on_file) {
                return Err(DynamicError::Contradiction(self.unverifiable(name)));
            }
            let Some((_, default)) = pool else { continue };
            let old = stored_number(self.server, name).unwrap_or(*default);
            let least = (old / 2).max(1);
            let most = old.saturating_mul(2);
            if !value.trim().parse().is_ok_and(|it: i64| (least..=most).contains(&it)) {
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
        if let Some(fixed) = [REAUTH, "advertised.listeners"].into_iter().find(|it| *it == name) {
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
        self.check_as_kafka(name, value).map_err(|why| invalid(name, value, why))
    }

    /// Covers the values that this server's own table takes and Kafka doesn't.
    fn check_as_kafka(&self, name: &str, value: &str) -> Result<(), String> {
        let require = |holds: bool, why: &str| if holds { Ok(()) } else { Err(why.to_owned()) };
        let kind = self.server.setting(name).map(|it| it.kind);
        if !matches!(kind, Some(Kind::Text | Kind::Password)) {
            let is_odd = |it: char| it.is_whitespace() && !it.is_ascii();
            require(!value.contains(is_odd), "it has white space that is not ASCII")?;
        }
        if kind.is_some_and(Kind::is_list) && !value.trim().is_empty() {
            require(items(value).count() == value.split(',').count(), "an item is empty")?;
        }
        match prefixed::split(name).map_or(name, |it| it.base) {
            CLEANER_THREADS | "max.connections" | "max.connection.creation.rate" => {
                Kind::INT_POSITIVE.check(value).map(drop)
            }
            "max.connections.per.ip.overrides" => {
                require(items(value).all(is_host_limit), "write HOST:NUMBER, without brackets")
            }
            "ssl.keystore.type" | "ssl.truststore.type" => {
                let types = Kind::OneOf(&["JKS", "JCEKS", "PKCS12", "PEM"]);
                types.check(&value.to_ascii_uppercase()).map(drop)
            }
            CORDONED => {
                let own = [Some(self.directory), self.server.directory.as_deref()];
                let is_own = items(value).all(|it| own.contains(&Some(Path::new(it))));
                let why = format!("write * or {}", self.directory.display());
                require(is_own || value.trim() == "*", &why)
            }
            _ => Ok(()),
        }
    }

    /// The first contradiction that these stored values add to the configuration file's. Defaults
    /// must also hold for the brokers that lack this broker's own values.
    fn conflict(&self, stored: &Stored) -> Option<String> {
        let layers = &self.server.layers;
        let none = Stored::new();
        let of = |all: &Stored, own: &Stored| conflicts(&self.server.changed(all, own));
        let found = match self.is_for_all {
            true => [of(stored, &none), of(stored, &layers.own)].concat(),
            false => of(&layers.all, stored),
        };
        let of_file = of(&none, &none);
        found.into_iter().find(|it| !of_file.contains(it))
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
                || ["ssl.", "sasl.", "principal."].iter().any(|it| name.starts_with(it))
        }
    }
}

fn conflicts(config: &ServerConfig) -> Vec<String> {
    let mut found = Vec::from_iter(config.contradictions().iter().map(ToString::to_string));
    let threads = stored_number(config, CLEANER_THREADS).unwrap_or(1).max(1);
    if stored_number(config, CLEANER_MEMORY).unwrap_or(128 << 20) / threads <= 1 << 20 {
        found.push(format!("{CLEANER_MEMORY} must be above 1 MiB for each of {CLEANER_THREADS}"));
    }
    for name in ["retention.ms", "retention.bytes"] {
        let whole = topic::server_value(config, name).and_then(|it| it.parse::<i64>().ok());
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
    stored.or(config.given.get(name).map(|it| &it.text))?.trim().parse().ok()
}

fn is_host_limit(item: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-%._:".contains(it);
    item.rsplit_once(':').is_some_and(|(host, limit)| {
        host.trim().chars().all(is_allowed) && Kind::INT_NOT_NEGATIVE.check(limit).is_ok()
    })
}

fn invalid(name: &str, value: &str, why: String) -> DynamicError {
    DynamicError::Value { name: name.to_owned(), value: value.to_owned(), why }
}
