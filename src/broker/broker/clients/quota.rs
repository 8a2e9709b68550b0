//! Quotas on the byte rates of clients: how much a client may send or fetch, and how long it has to
//! wait after exceeding that. The module is pure, so the time is an argument.
//!
//! The arithmetic is that of Kafka's `ClientQuotaManager`, `Rate` and `SampledStat`. The rate is
//! the sum over a window of samples, divided by the time that the window covers. The wait is as
//! long as the rate needs to fall back to the quota. All connections of a client count together.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::broker::metadata::settings::Quotas;
use crate::format::kraft_users::QuotaEntity;
use crate::units::usize_of;

/// Kafka's names of the parts of an entity.
pub mod part {
    /// A user.
    pub const USER: &str = "user";
    /// The name that a client gives itself.
    pub const CLIENT_ID: &str = "client-id";
    /// An address.
    pub const IP: &str = "ip";
}

/// Bytes a second that producers may send.
pub const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";

/// Bytes a second that consumers may fetch.
pub const CONSUMER_BYTE_RATE: &str = "consumer_byte_rate";

/// The time that one sample covers: Kafka's `quota.window.size.seconds`.
const WINDOW_MS: u64 = 1_000;

/// The samples that make up a rate, including the current one: Kafka's `quota.window.num`.
const SAMPLES: u64 = 11;

/// The most clients that are counted at a time. Beyond that, the client that has been silent
/// longest is forgotten.
const METERS_MAX: usize = 10_000;

/// A client that was silent for so long is forgotten.
const SILENT_MS: u64 = 3_600_000;

/// The quota of a client, and who shares it.
#[derive(Clone, PartialEq, Debug)]
pub struct Limit {
    /// Which rate is limited: [`PRODUCER_BYTE_RATE`] or [`CONSUMER_BYTE_RATE`].
    pub key: &'static str,
    /// Bytes a second.
    pub rate: f64,
    /// The clients that are counted together.
    pub shared_by: Arc<Owner>,
}

/// The clients that share a rate. An empty name stands for all users, or for all client ids.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Owner {
    /// The user's name.
    pub user: String,
    /// The client id.
    pub client_id: String,
}

impl Limit {
    /// The most bytes that a client can transfer at once without being certain to wait
    /// (`ClientQuotaManager#maxValueInQuotaWindow`).
    pub fn at_once(&self) -> f64 {
        self.rate * seconds((SAMPLES - 1) * WINDOW_MS)
    }

    fn meter_key(&self) -> MeterKey {
        (self.key, self.shared_by.clone())
    }
}

/// Finds the quota that applies to a client, by Kafka's precedence. Returns `None` if none is set.
pub fn limit(
    quotas: &BTreeMap<QuotaEntity, Quotas>,
    user: &str,
    client_id: &str,
    key: &'static str,
) -> Option<Limit> {
    let this_user = (part::USER, Some(user));
    let this_client = (part::CLIENT_ID, Some(client_id));
    let any_user = (part::USER, None);
    let any_client = (part::CLIENT_ID, None);
    let by_precedence: [&[(&str, Option<&str>)]; 8] = [
        &[this_user, this_client],
        &[this_user, any_client],
        &[this_user],
        &[any_user, this_client],
        &[any_user, any_client],
        &[any_user],
        &[this_client],
        &[any_client],
    ];

    for parts in by_precedence {
        let entity: QuotaEntity =
            parts.iter().map(|&(kind, name)| (kind.to_owned(), name.map(str::to_owned))).collect();
        let Some(&rate) = quotas.get(&entity).and_then(|rates| rates.get(key)) else { continue };

        // An entity without a user counts all users together, and likewise for client ids.
        let has_part = |kind| parts.iter().any(|&(part_kind, _)| part_kind == kind);
        let user = if has_part(part::USER) { user } else { "" };
        let client_id = if has_part(part::CLIENT_ID) { client_id } else { "" };
        let owner = Owner { user: user.to_owned(), client_id: client_id.to_owned() };
        return Some(Limit { key, rate, shared_by: Arc::new(owner) });
    }
    None
}

/// One client's samples of one kind of rate.
#[derive(Clone, Debug)]
struct Meter {
    /// A ring buffer, in which `current` is the index of the newest sample.
    samples: Vec<Sample>,
    current: usize,
    wait: Option<Wait>,
}

/// A wait during which the REST port holds a client's requests back.
#[derive(Clone, Copy, Debug)]
struct Wait {
    until_ms: u64,
    /// The quota from which the wait was computed.
    quota: f64,
}

/// A client's measured rate.
struct Rate {
    bytes_per_second: f64,
    /// The time over which the bytes were counted.
    window_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    start_ms: u64,
    last_ms: u64,
    sum: f64,
}

impl Sample {
    fn at(now_ms: u64) -> Sample {
        Sample { start_ms: now_ms, last_ms: now_ms, sum: 0.0 }
    }
}

impl Meter {
    fn new(now_ms: u64) -> Meter {
        Meter { samples: vec![Sample::at(now_ms)], current: 0, wait: None }
    }

    fn record(&mut self, value: f64, now_ms: u64) {
        let sample_age_ms = now_ms.saturating_sub(self.samples[self.current].start_ms);
        if WINDOW_MS <= sample_age_ms {
            // The ring has one more sample than a rate, because the oldest may reach into the
            // window.
            self.current = (self.current + 1) % usize_of(SAMPLES + 1);
            match self.samples.get_mut(self.current) {
                Some(sample) => *sample = Sample::at(now_ms),
                None => self.samples.push(Sample::at(now_ms)),
            }
        }

        let sample = &mut self.samples[self.current];
        sample.sum += value;
        sample.last_ms = now_ms;
    }

    /// Resets the samples that have expired, and computes the rate from all samples.
    fn rate(&mut self, now_ms: u64) -> Rate {
        for sample in &mut self.samples {
            if SAMPLES * WINDOW_MS <= now_ms.saturating_sub(sample.last_ms) {
                *sample = Sample::at(now_ms);
            }
        }

        let sum: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        let start_ms = self.samples.iter().map(|sample| sample.start_ms).min().unwrap_or(now_ms);
        let elapsed_ms = now_ms.saturating_sub(start_ms);
        // If there are too few samples, the missing ones count as empty.
        let missing_samples = (SAMPLES - 1).saturating_sub(elapsed_ms / WINDOW_MS);
        let window_ms = (elapsed_ms + missing_samples * WINDOW_MS).max(1);
        Rate { bytes_per_second: sum / seconds(window_ms), window_ms }
    }

    fn last_ms(&self) -> u64 {
        self.samples[self.current].last_ms
    }
}

fn seconds(ms: u64) -> f64 {
    std::time::Duration::from_millis(ms).as_secs_f64()
}

/// The kind of a rate, and the clients that share it.
type MeterKey = (&'static str, Arc<Owner>);

/// Counts the bytes that clients have sent or fetched.
#[derive(Debug, Default)]
pub struct Meters {
    clients: HashMap<MeterKey, Meter>,
}

/// Caches the clients' quotas for one version of the settings, so that a request need not search
/// all levels of precedence.
#[derive(Debug, Default)]
pub struct Limits {
    version: u64,
    /// The quotas by kind of rate, user and client id.
    known: HashMap<&'static str, HashMap<String, HashMap<String, Option<Limit>>>>,
    /// The number of cached results.
    count: usize,
}

impl Limits {
    /// Finds the quota that applies to a user's client in this version of the settings. Returns
    /// `None` if none is set.
    pub fn limit(
        &mut self,
        quotas: &BTreeMap<QuotaEntity, Quotas>,
        version: u64,
        key: &'static str,
        user: &str,
        client_id: &str,
    ) -> Option<Limit> {
        if self.version != version || METERS_MAX <= self.count {
            *self = Limits { version, ..Limits::default() };
        }

        let by_user = self.known.entry(key).or_default();
        if let Some(known) = by_user.get(user).and_then(|by_client| by_client.get(client_id)) {
            return known.clone();
        }

        let quota = limit(quotas, user, client_id, key);
        let by_client = by_user.entry(user.to_owned()).or_default();
        by_client.insert(client_id.to_owned(), quota.clone());
        self.count += 1;
        quota
    }
}

impl Meters {
    /// Counts bytes of a client. Returns the milliseconds that the client has to wait, which are 0
    /// if it is within its quota.
    pub fn record(&mut self, limit: &Limit, bytes: u64, now_ms: u64) -> u64 {
        let bytes = as_f64(bytes);
        let meter = self.meter(limit, now_ms);
        meter.record(bytes, now_ms);

        let rate = meter.rate(now_ms);
        if rate.bytes_per_second <= limit.rate {
            return 0;
        }
        wait_ms(&rate, limit.rate)
    }

    /// Notes a wait that is not enforced by muting a connection, as on the REST port.
    pub fn note_wait(&mut self, limit: &Limit, wait_ms: u64, now_ms: u64) {
        let until_ms = self.wait_end_ms(limit).max(now_ms.saturating_add(wait_ms));
        self.meter(limit, now_ms).wait = Some(Wait { until_ms, quota: limit.rate });
    }

    /// The end of the wait that [`Meters::note_wait`] has noted. It is 0 if there was none, or if
    /// the quota has changed since.
    pub fn wait_end_ms(&self, limit: &Limit) -> u64 {
        let Some(meter) = self.clients.get(&limit.meter_key()) else { return 0 };
        match meter.wait {
            Some(wait) if wait.quota == limit.rate => wait.until_ms,
            _ => 0,
        }
    }

    /// Subtracts bytes that were counted but not sent.
    pub fn take_back(&mut self, limit: &Limit, bytes: u64, now_ms: u64) {
        self.meter(limit, now_ms).record(-as_f64(bytes), now_ms);
    }

    fn meter(&mut self, limit: &Limit, now_ms: u64) -> &mut Meter {
        let key = limit.meter_key();
        if METERS_MAX <= self.clients.len() && !self.clients.contains_key(&key) {
            self.make_room(now_ms);
        }
        self.clients.entry(key).or_insert_with(|| Meter::new(now_ms))
    }

    /// Forgets the clients that have been silent for [`SILENT_MS`]. If that frees nothing, it
    /// forgets the client that has been silent longest.
    fn make_room(&mut self, now_ms: u64) {
        self.clients.retain(|_, meter| now_ms.saturating_sub(meter.last_ms()) < SILENT_MS);
        if self.clients.len() < METERS_MAX {
            return;
        }
        if let Some((key, _)) = self.clients.iter().min_by_key(|(_, meter)| meter.last_ms()) {
            let key = key.clone();
            self.clients.remove(&key);
        }
    }
}

/// The time for which a client has to be silent so that its rate falls to the quota.
fn wait_ms(rate: &Rate, quota: f64) -> u64 {
    let wait_seconds = (rate.bytes_per_second - quota) / quota * seconds(rate.window_ms);
    let Ok(wait) = std::time::Duration::try_from_secs_f64(wait_seconds.max(0.0)) else {
        return u64::MAX;
    };
    let rounded_ms = (wait.as_micros() + 500) / 1_000;
    u64::try_from(rounded_ms).unwrap_or(u64::MAX)
}

/// Converts without a cast. The result is exact up to 2^53, which is far more than a frame has.
fn as_f64(bytes: u64) -> f64 {
    let high = u32::try_from(bytes >> 32).unwrap_or(u32::MAX);
    let low = u32::try_from(bytes & u64::from(u32::MAX)).unwrap_or(u32::MAX);
    f64::from(high) * 4_294_967_296.0 + f64::from(low)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::u64_of;

    const ANONYMOUS: &str = "ANONYMOUS";

    /// Parts of an entity, and its rate.
    type Entity<'a> = (&'a [(&'a str, Option<&'a str>)], f64);

    fn quotas(entities: &[Entity<'_>]) -> BTreeMap<QuotaEntity, Quotas> {
        let entity = |(parts, rate): &Entity<'_>| {
            let parts =
                parts.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned)));
            (parts.collect(), Quotas::from([(PRODUCER_BYTE_RATE.to_owned(), *rate)]))
        };
        entities.iter().map(entity).collect()
    }

    fn found(entities: &[Entity<'_>], client: &str) -> Option<(f64, String)> {
        let limit = limit(&quotas(entities), ANONYMOUS, client, PRODUCER_BYTE_RATE)?;
        Some((limit.rate, format!("{}/{}", limit.shared_by.user, limit.shared_by.client_id)))
    }

    #[test]
    fn the_most_specific_quota_goes() {
        let user = ("user", Some(ANONYMOUS));
        let any_user = ("user", None);
        let client = ("client-id", Some("c"));
        let any_client = ("client-id", None);
        let all: &[Entity<'_>] = &[
            (&[user, client], 1.0),
            (&[user, any_client], 2.0),
            (&[user], 3.0),
            (&[any_user, client], 4.0),
            (&[any_user, any_client], 5.0),
            (&[any_user], 6.0),
            (&[client], 7.0),
            (&[any_client], 8.0),
        ];
        let expected = [
            "ANONYMOUS/c",
            "ANONYMOUS/c",
            "ANONYMOUS/",
            "ANONYMOUS/c",
            "ANONYMOUS/c",
            "ANONYMOUS/",
            "/c",
            "/c",
        ];
        for (from, shared) in expected.into_iter().enumerate() {
            let rate = all[from].1;
            assert_eq!(found(&all[from..], "c"), Some((rate, shared.to_owned())));
        }
        assert_eq!(found(&[], "c"), None);
        assert_eq!(found(&all[6..7], "other"), None);
        assert_eq!(found(&[(&[("ip", None)], 1.0)], "c"), None);
    }

    fn client(rate: f64) -> Limit {
        Limit {
            key: PRODUCER_BYTE_RATE,
            rate,
            shared_by: Arc::new(Owner { user: String::new(), client_id: "c".to_owned() }),
        }
    }

    #[test]
    fn a_client_waits_until_its_rate_is_back_at_the_quota() {
        let mut meters = Meters::default();
        let limit = client(1_000.0);
        // Ten seconds count at the beginning, as if they had been quiet: 10,000 bytes are free.
        assert_eq!(meters.record(&limit, 10_000, 0), 0);
        // 20,000 bytes in ten seconds are twice the quota: ten seconds more bring it back.
        assert_eq!(meters.record(&limit, 10_000, 0), 10_000);
        assert_eq!(meters.record(&limit, 0, 5_000), 10_000, "half of the window is still empty");
        assert_eq!(meters.record(&limit, 0, 20_001), 0, "the window has passed");
    }

    #[test]
    fn what_is_taken_back_doesnt_count() {
        let mut meters = Meters::default();
        let limit = client(1_000.0);
        let limit = Limit { key: CONSUMER_BYTE_RATE, ..limit };
        assert_eq!(meters.record(&limit, 30_000, 0), 20_000);
        meters.take_back(&limit, 30_000, 0);
        assert_eq!(meters.record(&limit, 10_000, 0), 0);
        assert_eq!(limit.at_once(), 10_000.0);
    }

    #[test]
    fn clients_are_counted_apart_and_within_a_limit() {
        let mut meters = Meters::default();
        for number in 0..u64_of(METERS_MAX) + 5 {
            let shared_by = Arc::new(Owner { user: String::new(), client_id: number.to_string() });
            let limit = Limit { key: PRODUCER_BYTE_RATE, rate: 1.0, shared_by };
            assert_eq!(meters.record(&limit, 10, number), 0);
        }
        assert_eq!(meters.clients.len(), METERS_MAX);
    }

    #[test]
    fn a_quota_is_looked_for_once_in_each_version_of_the_settings() {
        let mut limits = Limits::default();
        let client = ("client-id", Some("c"));
        let before = quotas(&[(&[client], 1.0)]);
        let after = quotas(&[(&[client], 2.0)]);
        let mut rate = |quotas: &BTreeMap<_, _>, version, client: &str| {
            let limit = limits.limit(quotas, version, PRODUCER_BYTE_RATE, ANONYMOUS, client);
            limit.map(|limit| limit.rate)
        };
        assert_eq!(rate(&before, 1, "c"), Some(1.0));
        assert_eq!(rate(&after, 1, "c"), Some(1.0), "the version is what tells");
        assert_eq!(rate(&after, 2, "c"), Some(2.0));
        for number in 0..=METERS_MAX {
            assert_eq!(rate(&after, 2, &number.to_string()), None);
        }
        assert!(limits.known[PRODUCER_BYTE_RATE][ANONYMOUS].len() <= METERS_MAX);
    }

    #[test]
    fn a_steady_rate_at_the_quota_never_waits() {
        let mut meters = Meters::default();
        let limit = client(1_000.0);
        for ms in (0..60_000).step_by(100) {
            let wait = meters.record(&limit, 90, ms);
            assert_eq!(wait, 0, "at {ms}");
        }
        let waits: u64 = (60_000..120_000)
            .step_by(100)
            .map(|ms| meters.record(&limit, 150, ms))
            .filter(|wait| 0 < *wait)
            .count()
            .try_into()
            .expect("small");
        assert!(400 < waits, "{waits} of 600 at half again the quota");
    }
}
