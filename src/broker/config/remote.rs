//! The bucket of the tiered topics, as the settings name it.

use std::path::Path;
use std::time::Duration;

use super::remote_settings::{
    BUCKET, DELETE_DELAY, ENABLE, INTERVAL, LOCATION, MEMORY, PREFIX, UPLOAD_RATE,
};
use super::source::{Given, Origin};
use super::{ConfigFault, Notes, ServerConfig, Sources, Value};
use crate::bucket::configured::{
    Configured, ENCRYPTION, ENDPOINT, INSTANCE_ROLE, KEYS, KEYS_FILE, Keys, PATH_STYLE, REGION,
};
use crate::bucket::{Bucket, BucketError, Location};
use crate::tiered::TierOptions;

const NO_TAKEOVER: &str = "records that Apache Kafka has moved to tiered storage are not taken \
                           over, and their partitions stay offline";

impl ServerConfig {
    /// The bucket and the prefix of the tiered topics, if the settings name them.
    pub fn remote(&self) -> Option<Location> {
        Location::of(Path::new(self.value(LOCATION)?)).ok()?
    }

    /// A client with the endpoint and the keys that the server would use. It sends nothing.
    ///
    /// # Errors
    /// As [`Bucket::open`].
    pub fn open_bucket(&self, location: &Location) -> Result<Bucket, BucketError> {
        let names = [ENDPOINT, REGION, PATH_STYLE, KEYS_FILE, INSTANCE_ROLE, ENCRYPTION];
        let names = names.into_iter().chain(KEYS);
        let config = self.clone();
        let configured = Configured {
            values: names.filter_map(|name| Some((name, self.nonempty(name)?))).collect(),
            reread_keys: Some(Box::new(move || config.reread_keys())),
        };
        Bucket::open_with(location, configured)
    }

    /// The intervals and the limits of tiered storage.
    pub fn tier_options(&self) -> TierOptions {
        let number = |name| -> u64 {
            self.value(name).and_then(|text| text.parse().ok()).expect("the setting has a default")
        };
        TierOptions {
            interval: Duration::from_millis(number(INTERVAL)),
            delete_delay: Duration::from_millis(number(DELETE_DELAY)),
            upload_bytes_per_second: match number(UPLOAD_RATE) {
                rate if rate == i64::MAX.unsigned_abs() => None,
                rate => Some(rate),
            },
            memory_bytes: number(MEMORY),
        }
    }

    /// Derives `uringlog.remote` from Kafka's names if necessary, and checks it.
    pub(super) fn resolve_remote(&mut self, notes: &mut Notes) -> Option<ConfigFault> {
        let switch = self.nonempty(ENABLE).map(|text| text == "true");
        let (name, url) = match (self.value(LOCATION), self.nonempty(BUCKET), switch) {
            (Some(_), _, Some(false)) => {
                let why = format!("it is false, but {LOCATION} names a bucket; remove one of them");
                return Some(self.fault(ENABLE, &why));
            }
            (Some(url), ..) => {
                self.warn_of_bucket(notes, &format!("{LOCATION} beats it"));
                (LOCATION, url.to_owned())
            }
            (None, Some(bucket), Some(true)) if bucket.contains([':', '/']) => {
                return Some(self.fault(BUCKET, &format!("write only the name, and see {PREFIX}")));
            }
            (None, Some(bucket), Some(true)) => {
                (BUCKET, format!("s3://{bucket}/{}", self.value(PREFIX).unwrap_or_default()))
            }
            (None, None, Some(true)) => {
                let why = format!(
                    "no bucket is named; set {LOCATION}=s3://BUCKET/PREFIX, or remove this \
                     setting. In both cases, {NO_TAKEOVER}"
                );
                return Some(self.fault(ENABLE, &why));
            }
            (None, ..) => {
                self.warn_of_bucket(notes, &format!("{ENABLE} is not true"));
                return None;
            }
        };
        let text = match Location::of(Path::new(&url)) {
            Ok(Some(location)) => location.to_string(),
            Ok(None) => return Some(self.fault(name, "write s3://BUCKET/PREFIX")),
            Err(error) => return Some(self.fault(name, &error.to_string())),
        };
        if switch.is_some() {
            let warning = format!("{NO_TAKEOVER}. Give uringlog a prefix that Kafka does not use");
            notes.warn(&self.origin(ENABLE), warning);
        }
        self.given.insert(LOCATION, Value { text, origin: self.origin(name) });
        None
    }

    fn warn_of_bucket(&self, notes: &mut Notes, why: &str) {
        for name in [BUCKET, PREFIX].into_iter().filter(|name| self.nonempty(name).is_some()) {
            notes.warn(&self.origin(name), format!("{name} has no effect, {why}"));
        }
    }

    fn nonempty(&self, name: &str) -> Option<String> {
        self.given.get(name).map(|value| value.text.clone()).filter(|text| !text.is_empty())
    }

    /// The keys, with those from the configuration file as that file and its placeholders are now.
    fn reread_keys(&self) -> Keys {
        KEYS.map(|name| {
            let current = match &self.given.get(name)?.origin {
                // A pipe cannot be read again.
                Origin::File { path, .. } if path.is_file() => {
                    let sources = Sources { file: Some(path.to_path_buf()), ..Sources::default() };
                    ServerConfig::review(&sources).config.nonempty(name)
                }
                _ => None,
            };
            current.or_else(|| self.nonempty(name))
        })
    }
}

/// Whether a setting was written for Kafka's tiered storage while nothing switches that on. Such a
/// setting never keeps the server from starting.
pub(super) fn is_left_over(setting: &Given, all: &[Given]) -> bool {
    let switches_on = |other: &Given| match other.name.as_str() {
        ENABLE => other.value.eq_ignore_ascii_case("true"),
        name => matches!(name, LOCATION | "remote"),
    };
    let families = ["rsm.config.", "remote.log.manager.", "log.local.retention."];
    let is_of_tiering = families.iter().any(|family| setting.name.starts_with(family))
        || (setting.name == ENABLE && setting.value.is_empty());
    setting.is_kafkas && is_of_tiering && !all.iter().any(switches_on)
}

/// Whether a value looks like a URL with a login or a signature, and so must not be shown.
pub(super) fn may_hold_keys(name: &str, value: &str) -> bool {
    [LOCATION, BUCKET, ENDPOINT].contains(&name) && value.contains(['@', '?'])
}
