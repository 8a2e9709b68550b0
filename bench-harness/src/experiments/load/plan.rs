//! The description of a load.

use std::time::Duration;

use uringlog::client::Acks;

use super::send;
use crate::engines::batches;
use crate::engines::server::tls::Certificate;
use crate::measure::u64_of;

/// The kind of request that the connections send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Batches, until they are acknowledged.
    Produce,
    /// Reads at offsets spread over what the partitions hold.
    Fetch,
    /// Batches, until a consumer that follows has them.
    EndToEnd,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Produce => "produce",
            Kind::Fetch => "fetch",
            Kind::EndToEnd => "end-to-end",
        }
    }
}

/// How fast requests are sent.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    /// Open loop: this many requests a second, whether or not they are answered.
    Rate(f64),
    /// Closed loop: a request is sent as soon as one is answered, with as many in flight as the
    /// connections allow. The load ends after `requests_max` requests at the latest.
    Closed { requests_max: u64 },
}

/// Which partitions a connection serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// One partition: the connection's number modulo the partition count.
    OnePartition,
    /// Round-robin, every partition whose number modulo the connection count is the connection's
    /// number, and at least one. These partitions must have the same leader.
    ItsShare,
    /// All partitions round-robin, from a different start for each connection. Records have keys.
    /// This is for producers only.
    Keyed,
}

/// Describes a load: its requests, their destination, their rate and its duration.
#[derive(Clone, Debug)]
pub struct Plan {
    pub kind: Kind,
    /// Host and port of any broker.
    pub bootstrap: String,
    /// Whether `bootstrap` is known to lead all partitions, so that it is asked for no metadata.
    /// Only producers can do without metadata.
    pub is_direct: bool,
    /// The certificate of `bootstrap`, if that speaks TLS. Only direct producers in a closed loop
    /// can use it, and they cannot be idempotent.
    pub certificate: Option<Certificate>,
    /// The topic. If it is missing it is created with `topic_settings`, which have Kafka's names.
    pub topic: String,
    pub topic_settings: Vec<(String, String)>,
    pub partitions: i32,
    pub pace: Pace,
    pub connections: i32,
    pub reach: Reach,
    /// Requests under way on one connection.
    pub in_flight: usize,
    /// The batches in a Produce request, each for the connection's next partition. More than one
    /// needs acknowledgements.
    pub request_batches: usize,
    pub batch_records: usize,
    /// The size of a record's value; [`send::STAMP_BYTES`] at least.
    pub record_bytes: usize,
    pub acks: Acks,
    /// Whether each connection is an idempotent producer. That needs one batch in a request, and at
    /// most five requests in flight.
    pub is_idempotent: bool,
    /// Whether each produced batch says when it was due, for consumers outside the run.
    pub is_stamped: bool,
    /// Bytes that one fetch may bring.
    pub fetch_bytes: i32,
    /// The length of the warm-up. Requests that are due within it don't count.
    pub warm_up: Duration,
    /// The length of the time after the warm-up. Requests that are due within it count.
    pub counted: Duration,
    /// Whether latencies are kept by time, for a picture of them.
    pub is_sliced: bool,
}

/// The time limit of `Plan::fill`, long enough that the number of requests ends the load instead.
const FILL_MAX: Duration = Duration::from_secs(3600);

impl Plan {
    /// Returns a minimal plan, at full speed and of zero length. Callers set what they mean to
    /// vary.
    pub fn new(kind: Kind, bootstrap: &str, topic: &str) -> Plan {
        Plan {
            kind,
            bootstrap: bootstrap.to_owned(),
            is_direct: false,
            certificate: None,
            topic: topic.to_owned(),
            topic_settings: Vec::new(),
            partitions: 1,
            pace: Pace::Closed { requests_max: u64::MAX },
            connections: 1,
            reach: Reach::ItsShare,
            in_flight: 64,
            request_batches: 1,
            batch_records: 1,
            record_bytes: send::STAMP_BYTES,
            acks: Acks::All,
            is_idempotent: false,
            is_stamped: false,
            fetch_bytes: 1 << 20,
            warm_up: Duration::ZERO,
            counted: Duration::ZERO,
            is_sliced: true,
        }
    }

    /// The limit on requests, if the load consists of the cheap [producers](super::closed).
    pub(super) fn closed_producers_limit(&self) -> Option<u64> {
        let Pace::Closed { requests_max } = self.pace else { return None };
        let is_plain = self.kind == Kind::Produce && self.acks != Acks::None && !self.is_stamped;
        is_plain.then_some(requests_max)
    }

    /// The time of the schedule, warm-up included.
    pub fn length(&self) -> Duration {
        self.warm_up + self.counted
    }

    /// The size of one batch whose records have no keys.
    pub fn batch_bytes(&self) -> u64 {
        batches::length(u64_of(self.batch_records), u64_of(self.record_bytes))
    }

    /// A plan that writes `requests_max` of this plan's batches flat out, for fetches to read.
    pub fn fill(&self, requests_max: u64) -> Plan {
        Plan {
            kind: Kind::Produce,
            pace: Pace::Closed { requests_max },
            acks: Acks::All,
            warm_up: Duration::ZERO,
            counted: FILL_MAX,
            ..self.clone()
        }
    }
}
