//! The bucket of the tiered topics, as the settings name it.

use std::path::Path;
use std::time::Duration;

use super::forward_settings::{HUB, TOKEN_URL};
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
        let url = self.value(LOCATION)?;
        Location::of(Path::new(url)).unwrap_or(None)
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
            values: names.filter_map(|name| Some((name, self.given_text(name)?))).collect(),
            reread_keys: Some(Box::new(move || config.reread_keys())),
        };
        Bucket::open_with(location, configured)
    }

    /// The intervals and the limits of tiered storage.
    pub fn tier_options(&self) -> TierOptions {
        let number = |name| -> u64 {
            self.value(name).and_then(|text| text.parse().ok()).expect("the setting has a default")
        };
        let upload_rate = number(UPLOAD_RATE);
        let is_rate_limited = upload_rate != i64::MAX.unsigned_abs();
        TierOptions {
            interval: Duration::from_millis(number(INTERVAL)),
            delete_delay: Duration::from_millis(number(DELETE_DELAY)),
            upload_bytes_per_second: is_rate_limited.then_some(upload_rate),
            memory_bytes: number(MEMORY),
        }
    }

    /// Derives `uringlog.remote` from Kafka's names if necessary, and checks it.
    pub(super) fn resolve_remote(&mut self, notes: &mut Notes) -> Result<(), ConfigFault> {
        let is_enabled = self.given_text(ENABLE).map(|value| value == "true");
        // `name` is the setting from which the URL comes.
        let (name, url) = match (self.value(LOCATION), self.given_text(BUCKET), is_enabled) {
            (Some(_), _, Some(false)) => {
                let why = format!("it is false, but {LOCATION} names a bucket; remove one of them");
                return Err(self.fault(ENABLE, &why));
            }
            (Some(url), ..) => {
                self.warn_of_bucket(notes, &format!("{LOCATION} beats it"));
                (LOCATION, url.to_owned())
            }
            (None, Some(bucket), Some(true)) if bucket.contains([':', '/']) => {
                return Err(self.fault(BUCKET, &format!("write only the name, and see {PREFIX}")));
            }
            (None, Some(bucket), Some(true)) => {
                (BUCKET, format!("s3://{bucket}/{}", self.value(PREFIX).unwrap_or_default()))
            }
            (None, None, Some(true)) => {
                let why = format!(
                    "no bucket is named; set {LOCATION}=s3://BUCKET/PREFIX, or remove this \
                     setting. In both cases, {NO_TAKEOVER}"
                );
                return Err(self.fault(ENABLE, &why));
            }
            (None, ..) => {
                self.warn_of_bucket(notes, &format!("{ENABLE} is not true"));
                return Ok(());
            }
        };

        let text = match Location::of(Path::new(&url)) {
            Ok(Some(location)) => location.to_string(),
            Ok(None) => return Err(self.fault(name, "write s3://BUCKET/PREFIX")),
            Err(error) => return Err(self.fault(name, &error.to_string())),
        };
        if is_enabled.is_some() {
            let warning = format!("{NO_TAKEOVER}. Give uringlog a prefix that Kafka does not use");
            notes.warn(&self.origin(ENABLE), warning);
        }
        self.given.insert(LOCATION, Value { text, origin: self.origin(name) });
        Ok(())
    }

    /// Warns that Kafka's settings for the bucket have no effect, if they are given.
    fn warn_of_bucket(&self, notes: &mut Notes, why: &str) {
        for name in [BUCKET, PREFIX].into_iter().filter(|name| self.given_text(name).is_some()) {
            notes.warn(&self.origin(name), format!("{name} has no effect, {why}"));
        }
    }

    /// The given value of a setting, unless it is empty. Defaults don't count.
    pub(super) fn given_text(&self, name: &str) -> Option<String> {
        self.given.get(name).map(|value| value.text.clone()).filter(|text| !text.is_empty())
    }

    /// The current keys for the bucket. A key from the configuration file is read again, and so are
    /// its placeholders.
    fn reread_keys(&self) -> Keys {
        KEYS.map(|name| {
            let current = match &self.given.get(name)?.origin {
                // A pipe cannot be read again.
                Origin::File { path, .. } if path.is_file() => {
                    let sources = Sources { file: Some(path.to_path_buf()), ..Sources::default() };
                    ServerConfig::review(&sources).config.given_text(name)
                }
                _ => None,
            };
            current.or_else(|| self.given_text(name))
        })
    }
}

/// Whether a setting was written for Kafka's tiered storage while nothing switches that on. Such a
/// setting never keeps the server from starting.
pub(super) fn is_left_over(setting: &Given, settings: &[Given]) -> bool {
    let enables_tiering = |other: &Given| match other.name.as_str() {
        ENABLE => other.value.eq_ignore_ascii_case("true"),
        LOCATION | "remote" => true,
        _ => false,
    };
    let prefixes = ["rsm.config.", "remote.log.manager.", "log.local.retention."];
    let is_for_tiering = prefixes.iter().any(|prefix| setting.name.starts_with(prefix))
        || (setting.name == ENABLE && setting.value.is_empty());
    setting.is_for_kafka && is_for_tiering && !settings.iter().any(enables_tiering)
}

/// Whether a value looks like a URL with a login or a signature, and so must not be shown.
pub(super) fn may_contain_keys(name: &str, value: &str) -> bool {
    [LOCATION, BUCKET, ENDPOINT, HUB, TOKEN_URL].contains(&name) && value.contains(['@', '?'])
}
