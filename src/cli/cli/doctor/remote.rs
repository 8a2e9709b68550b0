//! `doctor --remote`: tries each kind of request that backups and tiered topics send to a bucket,
//! on a temporary object.

use std::error::Error;

use super::Lines;
use crate::bucket::{Bucket, Location};
use crate::config::ServerConfig;
use crate::units::u64_of;

const PROBES: &str = "uringlog-backup/probes/";

/// The outcome of trying a bucket or a hub.
#[derive(Clone, Default, Debug)]
pub struct Remote {
    /// `bucket` or `hub`.
    pub(super) subject: &'static str,
    /// The report's lines about it.
    pub(super) lines: String,
    /// The cause and the remedy, if it is not usable.
    pub(super) failure: Option<String>,
    /// Its warnings, as the report prints them.
    pub(super) warnings: Vec<String>,
}

impl Remote {
    /// Joins the outcomes. The verdict names the first that has failed.
    pub(super) fn and(mut self, other: Remote) -> Remote {
        self.lines += &other.lines;
        self.warnings.extend(other.warnings);
        match (&mut self.failure, other.failure) {
            (Some(first), Some(second)) => *first += &format!("\nerror: {second}"),
            (None, failure) => return Remote { subject: other.subject, failure, ..self },
            (Some(_), None) => {}
        }
        self
    }
}

pub(super) fn examine(config: &ServerConfig, location: &Location) -> Remote {
    let mut out = Lines(String::new());
    out.line("bucket", &location.to_string());
    // Without tiered storage only backups use the bucket, and they read no server's settings.
    let opened = match config.remote() {
        Some(_) => config.open_bucket(location),
        None => Bucket::open(location),
    };
    let outcome = opened.map_err(Box::from).and_then(|bucket| {
        let outcome = probe(&bucket);
        out.line("  endpoint", &bucket.endpoint());
        out.line("  credentials", &format!("from {}", bucket.credentials_source()));
        outcome
    });
    out.line("  probe", if outcome.is_ok() { "put, get, list and delete work" } else { "FAILED" });
    let failure = outcome.err().map(|error| error.to_string());
    Remote { subject: "bucket", lines: out.0, failure, warnings: Vec::new() }
}

fn probe(bucket: &Bucket) -> Result<(), Box<dyn Error>> {
    let key = format!("{PROBES}{}", uuid::Uuid::new_v4().simple());
    bucket.put(&key, key.as_bytes())?;
    let read = read_back(bucket, &key);
    let deleted = bucket.delete(&key);
    read?;
    deleted?;
    // Backups and servers read keys that may not exist, and some stores deny such a read.
    let absent = format!("{key}-absent");
    if bucket.get(&absent, 0)?.is_some() {
        let why = format!(
            "{}: the store returned an object that does not exist; name the endpoint of its S3 API",
            bucket.location()
        );
        return Err(why.into());
    }
    Ok(())
}

fn read_back(bucket: &Bucket, key: &str) -> Result<(), Box<dyn Error>> {
    let verb = if bucket.get(key, u64_of(key.len()))?.as_deref() != Some(key.as_bytes()) {
        "return"
    } else if bucket.get_range(key, 1..9)?.as_deref() != key.as_bytes().get(1..9) {
        "return a range of"
    } else if !bucket.list(PROBES)?.iter().any(|object| object.key == key) {
        "list"
    } else {
        return Ok(());
    };
    let why = format!(
        "{}: the store did not {verb} the object that it had just accepted; use a store with \
         read-after-write consistency, without a caching proxy",
        bucket.location()
    );
    Err(why.into())
}
